//! Checks that commands, flags, the admin API, manifests, wire messages and metrics lose nothing that the last
//! release had. Manifests are checked against all releases, because a rollback parses a stored manifest.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::schema::{Comparison, Flow};
use super::{last_release, read, releases};
use crate::support::weft;

#[test]
fn admin_api_stays_compatible_with_the_last_release() {
    let new: Value = serde_json::from_str(include_str!("../../../../../docs/openapi.json")).unwrap();
    let release = last_release();
    let old: Value = serde_json::from_str(&read(&release, "openapi.json")).unwrap();
    let mut comparison = Comparison::new(&old, &new);
    comparison.operations();
    assert_eq!(comparison.lost, [""; 0], "{}", release.display());
}

#[test]
fn manifest_fields_stay_compatible_with_released_builds() {
    let new: Value = serde_json::from_slice(&weft(&["schema"]).stdout).unwrap();
    for release in releases() {
        let old: Value = serde_json::from_str(&read(&release, "manifest.schema.json")).unwrap();
        let mut comparison = Comparison::new(&old, &new);
        comparison.schema("", &old, &new, Flow::In);
        assert_eq!(comparison.lost, [""; 0], "{}", release.display());
    }
}

/// The options and subcommands of each command, from its shell completion script.
fn commands(script: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut commands = BTreeMap::new();
    let mut name = "";
    for line in script.lines().map(str::trim) {
        if let Some(command) = line.strip_suffix(')').filter(|line| line.starts_with("weft")) {
            name = command;
        } else if let Some(options) = line.strip_prefix("opts=\"") {
            commands.insert(name, options.trim_end_matches('"').split(' ').collect());
        }
    }
    commands
}

#[test]
fn commands_keep_the_options_of_the_last_release() {
    let script = String::from_utf8(weft(&["completions", "bash"]).stdout).unwrap();
    let new = commands(&script);
    let release = last_release();
    let script = read(&release, "commands.bash");
    let old = commands(&script);
    assert!(old.len() > 20, "{old:?}");
    for (name, options) in old {
        let now = new
            .get(name)
            .unwrap_or_else(|| panic!("the command {name} is missing"));
        let lost: Vec<_> = options.difference(now).collect();
        assert_eq!(lost, [&""; 0], "{name}");
    }
}

/// The table rows and code blocks of `text` that list bytes.
fn vectors(text: &str) -> BTreeSet<&str> {
    let is_hex = |word: &str| word.len() == 2 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let has_bytes = |cell: &str| {
        let cell = cell.trim().trim_matches('`');
        !cell.is_empty() && cell.split(' ').all(is_hex)
    };
    let rows = text
        .lines()
        .filter(|line| line.starts_with('|') && line.split('|').any(has_bytes));
    let blocks = text
        .split("```hex ")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    rows.chain(blocks).collect()
}

/// Other tests check that the document matches the bytes that are written and read.
#[test]
fn wire_messages_keep_the_bytes_of_the_last_release() {
    let new = vectors(include_str!("../../../../../lattice/wire.md"));
    let release = last_release();
    let text = read(&release, "wire.md");
    let old = vectors(&text);
    assert!(old.len() > 80, "{}", old.len());
    let lost: Vec<_> = old.difference(&new).collect();
    assert_eq!(lost, [&""; 0], "{}", release.display());
}

/// The name at `/metrics`, the kind, unit and attributes of each metric, from its row in the document.
fn metrics(text: &str) -> BTreeMap<&str, (Vec<&str>, BTreeSet<&str>)> {
    let rows = text
        .lines()
        .filter(|line| line.starts_with("| `weft.") || line.starts_with("| `http."));
    rows.map(|line| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let attributes = cells[5].split(", ").filter(|name| !name.is_empty());
        (cells[1], (cells[2..5].to_vec(), attributes.collect()))
    })
    .collect()
}

/// Another test checks that the document matches the metrics that are emitted.
#[test]
fn metrics_keep_the_names_units_and_attributes_of_the_last_release() {
    let new = metrics(include_str!("../../../../../docs/reference/metrics.md"));
    let release = last_release();
    let text = read(&release, "metrics.md");
    let old = metrics(&text);
    assert!(old.len() > 60, "{}", old.len());
    for (name, (form, attributes)) in old {
        let (now, attributes_now) = new.get(name).unwrap_or_else(|| panic!("{name} is missing"));
        assert_eq!(&form, now, "{name}");
        assert!(
            attributes.is_subset(attributes_now),
            "{name}: {attributes:?}, {attributes_now:?}"
        );
    }
}
