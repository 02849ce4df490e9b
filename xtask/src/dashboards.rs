//! Generates `observability/dashboards/` from the panels in [`panels`]. `mesh::prometheus` in the tests of `weft` runs
//! their queries.

mod panels;

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::project::Project;

struct Dashboard {
    name: &'static str,
    title: &'static str,
    /// The dashboard's selector in addition to the job: the variable's name, and the metric and label that supply its
    /// values.
    variable: Option<[&'static str; 3]>,
    /// Panels that stand side by side.
    rows: Vec<Vec<Panel>>,
}

struct Panel {
    kind: Kind,
    title: &'static str,
    /// The panel's description, which tells the operator what to do if the values look wrong.
    advice: &'static str,
    /// Legend, unit and query of each series or column.
    queries: Vec<(&'static str, &'static str, String)>,
}

enum Kind {
    /// A single number, with thresholds. Each threshold is a lowest value and its color.
    Stat(&'static [(f64, &'static str)]),
    Graph,
    Table,
}

/// The placeholders in queries, and the label filters that they expand to.
const FILTERS: [(&str, &str); 5] = [
    ("{JOB", r#"{job="$job""#),
    ("{HOST", r#"{job="$job", instance="$host""#),
    ("{APP", r#"{job="$job", weft_app="$app""#),
    ("{ACTORS", r#"{job="$job", weft_actor=~"$app/.+""#),
    (" FAILED}", r#" weft_outcome!~"ok|cancelled"}"#),
];

fn datasource() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn expanded(query: &str) -> String {
    FILTERS.iter().fold(query.to_owned(), |query, (short, labels)| {
        query.replace(short, labels)
    })
}

/// Makes a query ignore the last values of a host that has died. A store keeps pushed values for five minutes.
fn only_recent(query: &str) -> String {
    let of_piece = |piece: &str, rest: &str| {
        let (before, labels) = piece.rsplit_once('{').filter(|_| !rest.starts_with('['))?;
        let start = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let selector = format!("{}{{{labels}", &before[start.len()..]);
        Some(format!(
            "{start}({selector} and present_over_time({selector}[3m]))"
        ))
    };
    let (mut whole, mut rest) = (String::new(), query);
    while let Some(end) = rest.find('}') {
        let piece;
        (piece, rest) = rest.split_at(end + 1);
        whole += of_piece(piece, rest).as_deref().unwrap_or(piece);
    }
    whole + rest
}

impl Panel {
    fn json(&self, id: usize, position: &Value) -> Value {
        let is_graph = matches!(self.kind, Kind::Graph);
        let targets = self
            .queries
            .iter()
            .zip('A'..)
            .map(|((legend, _, query), letter)| {
                json!({
                    "refId": letter,
                    "datasource": datasource(),
                    "expr": only_recent(&expanded(query)),
                    "legendFormat": legend,
                    "exemplar": is_graph && query.starts_with("histogram_quantile"),
                    "format": if matches!(self.kind, Kind::Table) { "table" } else { "time_series" },
                    "instant": !is_graph,
                    "range": is_graph,
                })
            });
        // Grafana assumes a scrape interval of 15 s. With 60 s, a rate over the default window would have no data. The
        // window is at least four times the minimum interval of the query.
        let targets = targets.map(|mut target| {
            target["interval"] = "1m".into();
            target
        });
        let mut panel = json!({
            "id": id,
            "title": self.title,
            "description": self.advice,
            "gridPos": position,
            "datasource": datasource(),
            "targets": targets.collect::<Value>(),
            "fieldConfig": { "defaults": { "unit": self.queries[0].1, "min": 0 }, "overrides": [] },
        });
        match self.kind {
            Kind::Stat(colors) => {
                // Grafana shows missing data in the first color.
                let steps = colors
                    .iter()
                    .map(|(from, color)| json!({ "value": from, "color": color }));
                let steps: Value = [json!({ "value": null, "color": "text" })]
                    .into_iter()
                    .chain(steps)
                    .collect();
                panel["type"] = "stat".into();
                panel["fieldConfig"]["defaults"]["thresholds"] =
                    json!({ "mode": "absolute", "steps": steps });
                panel["options"] = json!({ "graphMode": "none", "reduceOptions": { "calcs": ["last"] } });
            }
            Kind::Graph => {
                panel["type"] = "timeseries".into();
                panel["options"] = json!({ "tooltip": { "mode": "multi", "sort": "desc" } });
            }
            Kind::Table => {
                let columns = self.queries.iter().zip('A'..).map(|((name, unit, _), letter)| {
                    let field = if self.queries.len() == 1 { "Value".to_owned() } else { format!("Value #{letter}") };
                    json!({
                        "matcher": { "id": "byName", "options": field },
                        "properties": [{ "id": "displayName", "value": name }, { "id": "unit", "value": unit }],
                    })
                });
                panel["type"] = "table".into();
                panel["fieldConfig"] =
                    json!({ "defaults": { "unit": "string" }, "overrides": columns.collect::<Value>() });
                panel["transformations"] = json!([
                    { "id": "merge", "options": {} },
                    { "id": "organize", "options": { "excludeByName": { "Time": true }, "renameByName": self.headers() } },
                ]);
            }
        }
        panel
    }

    /// The column header for each label that the queries mention, such as `Feature level` for `weft_feature_level`.
    fn headers(&self) -> Value {
        let lists = self
            .queries
            .iter()
            .flat_map(|(_, _, query)| query.split("by (").skip(1));
        let labels = lists
            .filter_map(|rest| rest.split(')').next())
            .flat_map(|list| list.split(", "));
        let header = |label: &str| {
            let mut words = label.trim_start_matches("weft_").replace('_', " ");
            words[..1].make_ascii_uppercase();
            (label.to_owned(), Value::from(words))
        };
        labels
            .filter(|label| !label.is_empty() && *label != "le")
            .map(header)
            .collect()
    }
}

impl Dashboard {
    fn json(&self) -> Value {
        let (mut panels, mut y) = (Vec::new(), 0);
        for row in &self.rows {
            let (w, h) = (
                24 / row.len(),
                if matches!(row[0].kind, Kind::Stat(_)) {
                    4
                } else {
                    8
                },
            );
            for (column, panel) in row.iter().enumerate() {
                panels.push(panel.json(
                    panels.len() + 1,
                    &json!({ "x": column * w, "y": y, "w": w, "h": h }),
                ));
            }
            y += h;
        }
        let mut variables =
            vec![json!({ "name": "datasource", "type": "datasource", "query": "prometheus" })];
        for [name, series, label] in [["job", "weft_build_info", "job"]]
            .into_iter()
            .chain(self.variable)
        {
            let query = format!("label_values({}, {label})", expanded(series));
            variables.push(json!({ "name": name, "type": "query", "datasource": datasource(), "query": query, "refresh": 2, "sort": 1 }));
        }
        json!({
            "uid": format!("weft-{}", self.name),
            "title": format!("Weft / {}", self.title),
            "tags": ["weft"],
            "schemaVersion": 42,
            "graphTooltip": 1,
            "refresh": "30s",
            "time": { "from": "now-1h", "to": "now" },
            "links": [{ "type": "dashboards", "title": "Weft", "tags": ["weft"], "keepTime": true, "includeVars": true }],
            "templating": { "list": variables },
            "annotations": { "list": self.annotations() },
            "panels": panels,
        })
    }

    fn annotations(&self) -> Value {
        let of = if self.name == "app" { "APP" } else { "JOB" };
        let events = |kinds| {
            format!(
                r#"max by (weft_kind, weft_app) (weft_event_time_seconds{{{of}, weft_kind=~"{kinds}"}}) * 1000"#
            )
        };
        let marks = [
            (
                "Deploys",
                "blue",
                "{{weft_kind}} {{weft_app}}",
                events("app|rollout"),
            ),
            ("Rollbacks", "red", "rollback of {{weft_app}}", events("rollback")),
            (
                "Drains",
                "orange",
                "drain of {{instance}}",
                r#"weft_host_state{JOB, weft_state="draining"} == 1"#.to_owned(),
            ),
        ];
        let mark = |(name, color, title, query): (_, _, _, String)| {
            json!({
                "name": name,
                "enable": true,
                "iconColor": color,
                "datasource": datasource(),
                "expr": expanded(&query),
                "step": "15s",
                "titleFormat": title,
                "useValueForTime": query.contains("event_time"),
            })
        };
        marks.into_iter().map(mark).collect()
    }
}

fn path(project: &Project, dashboard: &Dashboard) -> PathBuf {
    let file = format!("observability/dashboards/{}.json", dashboard.name);
    project.root().join(file)
}

/// Writes the files of all dashboards.
pub(crate) fn run(project: &Project) -> anyhow::Result<()> {
    for dashboard in panels::dashboards() {
        let path = path(project, &dashboard);
        fs::write(&path, format!("{:#}\n", dashboard.json()))
            .with_context(|| format!("failed to write {}", path.display()))?;
        eprintln!("wrote {}", path.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_selectors_without_a_range_get_a_limit_of_age() {
        assert_eq!(
            only_recent("max(a_b{x}) / rate(c{y}[5m])"),
            "max((a_b{x} and present_over_time(a_b{x}[3m]))) / rate(c{y}[5m])"
        );
    }

    #[test]
    fn dashboards_are_up_to_date() {
        let project = Project::find().unwrap();
        for dashboard in panels::dashboards() {
            let stored = fs::read_to_string(path(&project, &dashboard)).unwrap_or_default();
            assert!(
                serde_json::from_str::<Value>(&stored).ok() == Some(dashboard.json()),
                "the dashboard {} differs from its panels: run `cargo xtask dashboards`",
                dashboard.name
            );
        }
    }
}
