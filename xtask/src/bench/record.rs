//! Measures the processor time that recording adds to the [`handler`].

use serde_json::{Value, json};

use super::http::{self, Load};
use super::process::Kind;
use super::{Row, Subjects, handler, measured, median};
use crate::hosts::free_address;

/// Stands for the build that `--before` names, without recording.
const BEFORE: &str = "before";
/// Each setting with its baseline, its target, and the highest ratio that meets the target.
const PAIRS: [(&str, &str, &str, Option<f64>); 3] = [
    ("off", BEFORE, "at most 1.02 times", Some(1.02)),
    ("failures", "off", "at most 1.1 times", Some(1.1)),
    ("1%", "off", "", None),
];

pub(super) fn measure(subjects: &Subjects, rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    let mut raw = json!({});
    for (setting, baseline, reach, ratio_max) in PAIRS {
        if baseline == BEFORE && subjects.before.is_none() {
            continue;
        }
        eprintln!("Measuring `record: {setting}`, {} rounds", subjects.rounds());
        let (mut with, mut without) = (Vec::new(), Vec::new());
        for _ in 0..subjects.rounds() {
            without.push(load(subjects, baseline)?);
            with.push(load(subjects, setting)?);
        }
        let ratio = median(
            std::iter::zip(&with, &without)
                .map(|(with, without)| with.cpu_us_per_request / without.cpu_us_per_request)
                .collect(),
        );
        rows.push(Row {
            what: format!("the handler with `record: {setting}`, processor time"),
            weft: http::figure(&with),
            baseline: format!("{baseline} {}", http::figure(&without)),
            ratio: Some(ratio),
            reach,
            met: ratio_max.map(|max| ratio <= max),
        });
        raw[setting] = json!({ "weft": http::rounds(&with), "baseline": http::rounds(&without) });
    }
    Ok(raw)
}

fn load(subjects: &Subjects, setting: &str) -> anyhow::Result<Load> {
    let (mut app, manifest, address) = (
        handler::app(subjects),
        subjects.scratch.join("record.yaml"),
        free_address()?,
    );
    let program = match &subjects.before {
        Some(before) if setting == BEFORE => before,
        _ => {
            app["record"] = setting.into();
            &subjects.weft
        }
    };
    std::fs::write(&manifest, app.to_string())?;
    let up = subjects.up(&manifest, address, &format!("record-{setting}"));
    handler::load(
        subjects,
        Kind::Weft,
        measured(program).args(up.get_args()),
        address,
    )
}
