//! Rollouts, probes, placements and schedules in manifests and records.

use std::collections::BTreeMap;

use weft_compose::deploy::rollout;
use weft_compose::{CurrentApp, parse, plan};

const APP: &str = "\
apiVersion: weft/v1
name: shop
rollout: { steps: [0.5%, 10%], each: 1m, maxErrors: 2%, maxP99: 200ms, affinity: 'header:x-user' }
actors:
  front:
    component: sha256:0000000000000000000000000000000000000000000000000000000000000000
    probe: GET /health
    placement: { hosts: 2, spread: zone, hostLabels: { region: eu }, prefer: { disk: ssd } }
schedules:
  - { actor: front, name: daily, every: '0 7 * * 1-5', timezone: Europe/Oslo, call: POST /daily, missed: run }
";

#[test]
fn other_spellings_and_the_canonical_text_give_the_same_manifest() {
    let manifest = parse("app.yaml", APP).unwrap();
    let spellings = [
        ("0.5%", "'0,50 %'"),
        ("1m", "60s"),
        ("header:x-user", "Header: X-User"),
        ("GET /", "/"),
        ("POST", "post"),
        ("0 7", " 0  7"),
        ("Oslo", "OSLO"),
        ("run", "Run"),
    ];
    for text in spellings
        .map(|(from, to)| APP.replace(from, to))
        .iter()
        .chain([&manifest.to_yaml()])
    {
        assert_eq!(parse("app.yaml", text).unwrap(), manifest, "{text}");
    }
}

#[test]
fn mistakes_are_reported_with_their_line_and_what_was_expected() {
    for (from, to, line, expected) in [
        ("10%", "10", 3, "with a percent sign"),
        ("10%", "0.1%", 3, "increasing percentages"),
        ("header:x-user", "ip", 3, "`address`"),
        ("GET /health", "health", 7, "`GET /health`"),
        ("hosts: 2", "hosts: 0", 8, "900"),
        ("0 7 * * 1-5", "5m", 10, "*/5 * * * *"),
        ("Europe/Oslo", "../../etc/passwd", 10, "IANA"),
        ("missed: run", "missed: all", 10, "`skip`"),
    ] {
        let faults = parse("app.yaml", &APP.replace(from, to)).unwrap_err();
        let [fault] = &faults.listed[..] else {
            panic!("{faults}")
        };
        assert!(
            fault.span.line == line && fault.kind.to_string().contains(expected),
            "{faults}"
        );
    }
}

/// Later builds must read these records.
#[test]
fn records_have_a_stable_form_and_give_the_manifest_back() {
    let manifest = parse("deployed", APP).unwrap();
    let deploy = |current| {
        plan(
            &manifest,
            &BTreeMap::new(),
            &BTreeMap::new(),
            current,
            &BTreeMap::new(),
            "uid:0",
            "then",
        )
        .unwrap()
    };
    let new = CurrentApp::new(manifest.app.value.clone());
    let first = deploy(&new);
    let entries = first
        .puts
        .iter()
        .map(|(key, value)| (key.as_str(), 1, &value[..]));
    let (current, _) = CurrentApp::read(new.name.clone(), entries).unwrap();
    assert_eq!(current.manifest().unwrap(), manifest);
    assert!(deploy(&current).is_empty());

    let begun = rollout::begin(
        &current,
        (&manifest, &BTreeMap::new()),
        deploy(&current),
        (false, false),
        ("uid:0", "then"),
    );
    let records = first
        .puts
        .iter()
        .chain(begun.puts.iter().filter(|(key, _)| key.starts_with("rollout/")));
    let lines: Vec<_> = records
        .map(|(key, value)| format!("{key} {}", String::from_utf8_lossy(value)))
        .collect();
    insta::assert_snapshot!(lines.join("\n"));
}
