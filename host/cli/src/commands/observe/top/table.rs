//! The tables of `weft top`: their rows, order and cells.

use std::borrow::Borrow;

use clap::ValueEnum;
use weft_api::{Stats, StatsRow};
use weft_observability::trace::service_name;

use crate::table::{micros, or_dash, text};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum View {
    Apps,
    Actors,
    Routes,
    Calls,
    Providers,
    Hosts,
    /// Held connections, and the messages that were pushed to them.
    Push,
    /// The routes of the apps' frameworks, functions and triggers, and where their time goes.
    Endpoints,
    /// SQL statements without their values.
    Statements,
    /// Servers outside the lattice.
    Servers,
}

/// The columns, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Sort {
    Name,
    Calls,
    Rate,
    Errors,
    P50,
    P95,
    P99,
    /// Invocations that are running.
    InFlight,
    /// Calls that wait for a free instance.
    Queued,
    /// Calls that were rejected because the actor was overloaded.
    Shed,
    Instances,
    /// Connections that hosts hold.
    Connections,
    /// The sum of the durations.
    Time,
    /// The mean duration.
    Mean,
    /// The executions of a statement in each invocation that runs it.
    Repeats,
    /// Requests with a 4xx status.
    Rejected,
    /// The id of a recent request, for `weft trace`.
    #[value(skip)]
    Example,
    /// Where the time of an endpoint goes.
    #[value(skip)]
    Parts,
    /// The text of a statement.
    #[value(skip)]
    Statement,
}

/// The word for `value` on the command line.
pub(super) fn word(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|value| value.get_name().to_owned())
        .unwrap_or_default()
}

impl Sort {
    fn number(self, row: &StatsRow) -> Option<f64> {
        Some(match self {
            Self::Name | Self::Example | Self::Parts | Self::Statement => return None,
            Self::Time => row.total_ms,
            Self::Mean => row.total_ms / row.calls.max(1) as f64,
            Self::Repeats => row.calls as f64 / row.invocations?.max(1) as f64,
            Self::Calls => row.calls as f64,
            Self::Rate => row.rate,
            Self::Errors => row.errors as f64 * 100.0 / row.calls.max(1) as f64,
            Self::P50 => row.p50_ms?,
            Self::P95 => row.p95_ms?,
            Self::P99 => row.p99_ms?,
            Self::InFlight => row.load?.in_flight as f64,
            Self::Queued => row.load?.queued as f64,
            Self::Rejected => row.rejected.unwrap_or_default() as f64,
            Self::Shed => row.shed as f64,
            Self::Connections => row.connections? as f64,
            Self::Instances => row.load?.instances as f64,
        })
    }
}

/// Shows an interpolated percentile as the upper bound of its bucket, because the buckets tell no more.
fn percentile(millis: f64) -> String {
    let bounds = weft_observability::metrics::CALL_NANOS
        .iter()
        .map(|nanos| *nanos as f64 / 1e6);
    let mut above = bounds.skip_while(|bound| *bound < millis);

    match (above.next(), above.next()) {
        (Some(bound @ ..1e3), _) => format!("≤{bound} ms"),
        (Some(bound), Some(_)) => format!("≤{} s", bound / 1e3),
        // The last bound also stands for all longer durations.
        _ => ">15 min".to_owned(),
    }
}

/// The most parts of an endpoint's time that a row names.
const PARTS_MAX: usize = 4;

/// Describes the largest parts of an endpoint's time, such as `71% shop/db, 29% own code`.
fn parts_of(row: &StatsRow) -> String {
    let described = row.parts.iter().filter_map(|part| {
        let percent = 100.0 * part.total_ms / row.total_ms;
        let name = match (&part.name, part.kind.as_str()) {
            (Some(name), _) => service_name(name),
            (None, "own") => "own code",
            (None, kind) => kind,
        };
        let far = if part.is_far { " (another region)" } else { "" };
        (percent >= 1.0).then(|| format!("{:.0}% {name}{far}", percent.min(100.0)))
    });
    text(&Vec::from_iter(described.take(PARTS_MAX)).join(", "))
}

impl View {
    /// Whether the rows come only with the parameter `details`.
    pub(super) fn needs_details(self) -> bool {
        matches!(self, Self::Endpoints | Self::Statements)
    }

    /// The column by which the rows are sorted, unless the user chooses another.
    pub(super) fn default_sort(self) -> Sort {
        if self.needs_details() {
            Sort::Time
        } else {
            Sort::Errors
        }
    }

    pub(super) fn rows<'a>(self, stats: &'a Stats, sort: Sort, filter: &str) -> Vec<&'a StatsRow> {
        let all = match self {
            Self::Apps => &stats.apps,
            Self::Actors => &stats.actors,
            Self::Routes => &stats.routes,
            Self::Calls => &stats.calls,
            Self::Servers => &stats.servers,
            Self::Providers => &stats.providers,
            Self::Hosts => &stats.hosts,
            Self::Push => &stats.push,
            Self::Endpoints => &stats.endpoints,
            Self::Statements => &stats.statements,
        };
        let mut rows = Vec::from_iter(all);
        self.arrange(&mut rows, Some(sort), filter);
        rows
    }

    /// Filters this view's rows in `stats`. Without `sort`, they keep the order of the host's answer.
    pub(super) fn select(self, stats: &mut Stats, sort: Option<Sort>, filter: &str) {
        let rows = match self {
            Self::Apps => &mut stats.apps,
            Self::Actors => &mut stats.actors,
            Self::Routes => &mut stats.routes,
            Self::Calls => &mut stats.calls,
            Self::Servers => &mut stats.servers,
            Self::Providers => &mut stats.providers,
            Self::Hosts => &mut stats.hosts,
            Self::Push => &mut stats.push,
            Self::Endpoints => &mut stats.endpoints,
            Self::Statements => &mut stats.statements,
        };
        self.arrange(rows, sort, filter);
    }

    fn arrange<R: Borrow<StatsRow>>(self, rows: &mut Vec<R>, sort: Option<Sort>, filter: &str) {
        let filter = service_name(filter).to_lowercase();
        rows.retain(|row| self.name(row.borrow()).to_lowercase().contains(&filter));
        let Some(sort) = sort else { return };

        // Sort by name first, so that equal rows keep their order from one refresh to the next.
        rows.sort_by_cached_key(|row| self.name(row.borrow()));
        let number = |row: &R| sort.number(row.borrow()).unwrap_or(-1.0);
        rows.sort_by(|a, b| number(b).total_cmp(&number(a)));
    }

    pub(super) fn columns(self) -> &'static [Sort] {
        match self {
            Self::Apps | Self::Actors | Self::Hosts => &Sort::value_variants()[..=Sort::Instances as usize],
            Self::Push => &[
                Sort::Name,
                Sort::Connections,
                Sort::Calls,
                Sort::Rate,
                Sort::Errors,
            ],
            Self::Endpoints => &[
                Sort::Name,
                Sort::Calls,
                Sort::Errors,
                Sort::P95,
                Sort::Time,
                Sort::Example,
                Sort::Parts,
            ],
            Self::Statements => &[
                Sort::Name,
                Sort::Calls,
                Sort::Errors,
                Sort::Mean,
                Sort::Time,
                Sort::Repeats,
                Sort::Example,
                Sort::Statement,
            ],
            Self::Routes | Self::Servers => &[
                Sort::Name,
                Sort::Calls,
                Sort::Rate,
                Sort::Errors,
                Sort::Rejected,
                Sort::P50,
                Sort::P95,
                Sort::P99,
            ],
            Self::Calls | Self::Providers => &Sort::value_variants()[..=Sort::P99 as usize],
        }
    }

    pub(super) fn header(self, sorted: Option<Sort>) -> Vec<String> {
        let name = |column: &Sort| match (self, column) {
            (Self::Push, Sort::Calls) => "MESSAGES".to_owned(),
            (Self::Push, Sort::Errors) => "DROPPED".to_owned(),
            (_, Sort::Example) => "EXAMPLE".to_owned(),
            (_, Sort::Parts) => "WHERE THE TIME GOES".to_owned(),
            (_, Sort::Statement) => "STATEMENT".to_owned(),
            _ => word(column).to_uppercase(),
        };
        let title = |column: &Sort| name(column) + if sorted == Some(*column) { "▼" } else { "" };
        self.columns().iter().map(title).collect()
    }

    pub(super) fn cells(self, row: &StatsRow) -> Vec<String> {
        let cell = |column: &Sort| match (column, column.number(row)) {
            (Sort::Name, _) if self == Self::Statements => text(service_name(&row.name)),
            (Sort::Name, _) => self.name(row),
            (Sort::Example, _) => or_dash(row.example.as_deref().and_then(|id| id.get(..16))),
            (Sort::Parts, _) => parts_of(row),
            (Sort::Statement, _) => text(row.target.as_deref().unwrap_or_default()),
            (Sort::Repeats, Some(mean)) if row.loops > Some(0) => format!("{mean:.1} (loop)"),
            (Sort::Repeats, Some(mean)) => format!("{mean:.1}"),
            (Sort::Rate, Some(rate)) => format!("{rate:.1}/s"),
            (Sort::Errors, Some(percent)) if row.errors > 0 => format!("{} ({percent:.1}%)", row.errors),
            (Sort::P50 | Sort::P95 | Sort::P99, Some(millis)) => percentile(millis),
            (Sort::Mean | Sort::Time, Some(millis)) => micros(millis * 1e3),
            (_, number) => or_dash(number),
        };
        self.columns().iter().map(cell).collect()
    }

    pub(super) fn name(self, row: &StatsRow) -> String {
        let name = service_name(&row.name);
        text(&match (self, &row.target) {
            (Self::Routes, Some(route)) => format!("{route} → {name}"),
            (Self::Endpoints | Self::Statements, Some(target)) => format!("{name} {target}"),
            (_, Some(callee)) => format!("{name} → {}", service_name(callee)),
            (_, None) => name.to_owned(),
        })
    }
}
