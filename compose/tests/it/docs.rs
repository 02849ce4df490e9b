//! Parses the manifests in the documentation.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde_json::Value;
use weft_compose::parse;
use weft_compose::schema::json_schema;
use weft_compose::units::{parse_duration, parse_size};

/// The YAML blocks of a document, each with its first line's number and without the indentation of its fence.
fn blocks(text: &str) -> Vec<(usize, String)> {
    let mut blocks = Vec::new();
    let mut open: Option<(usize, usize, String)> = None;
    for (n, line) in text.lines().enumerate() {
        let fence = line.trim_start();
        match &mut open {
            None if fence == "```yaml" => open = Some((n + 2, line.len() - fence.len(), String::new())),
            Some(_) if fence == "```" => blocks.extend(open.take().map(|(n, _, block)| (n, block))),
            Some((_, indent, block)) => {
                block.push_str(line.get(*indent..).unwrap_or_default());
                block.push('\n');
            }
            None => {}
        }
    }
    assert!(open.is_none(), "a block has no end");
    blocks
}

/// The names that are values of `key`, as in `{ provider: store }`. Names in other apps are skipped.
fn named<'a>(block: &'a str, key: &str) -> BTreeSet<&'a str> {
    let after = block.split(key).skip(1);
    let names = after.map(|rest| rest.split([',', ' ', '}', '\n']).next().unwrap_or_default());
    names
        .filter(|name| !name.is_empty() && !name.contains('/'))
        .collect()
}

/// Completes a fragment to a manifest: adds the head, the actor of its links, and their targets.
fn completed(block: &str) -> String {
    if block.starts_with("apiVersion:") {
        return block.to_owned();
    }
    let mut text = "apiVersion: weft/v1\nname: example\n".to_owned();
    // The documents abbreviate digests.
    let block = block.replace("sha256:4be1ff1a...", &format!("sha256:{}", "4b".repeat(32)));
    let Some(links) = block.strip_prefix("    links:\n") else {
        return text + &block;
    };
    write!(
        text,
        "actors:\n  example:\n    component: example.wasm\n    links:\n{links}"
    )
    .unwrap();
    for actor in named(links, "actor: ") {
        writeln!(text, "  {actor}: {{ component: {actor}.wasm }}").unwrap();
    }
    text += "providers:\n";
    for provider in named(links, "provider: ") {
        writeln!(text, "  {provider}: {{ capability: key-value, backend: memory }}").unwrap();
    }
    text
}

#[test]
fn every_manifest_in_the_documentation_is_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = fs::read_dir(root.join("docs")).unwrap();
    let documents = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).into_iter().flatten());
    let documents = documents.map(|entry| entry.unwrap().path());
    let mut read = BTreeSet::new();
    for path in documents.chain([root.join("README.md")]) {
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        for (line, block) in blocks(&fs::read_to_string(&path).unwrap()) {
            // These are settings of a host, not a manifest.
            if name == "lattice.md" && block.starts_with("nats: ") {
                continue;
            }
            let text = completed(&block);
            if let Err(faults) = parse(&name, &text) {
                panic!("the example at {name}:{line} is wrong: {faults}\n{text}");
            }
            read.insert((name.clone(), line));
        }
    }
    for (name, len_min) in [
        ("apps.md", 5),
        ("key-value.md", 3),
        ("sql.md", 2),
        ("blob-store.md", 3),
        ("messaging.md", 3),
        ("http-client.md", 1),
        ("secrets.md", 1),
        ("providers.md", 1),
    ] {
        let len = read.iter().filter(|(of, _)| of == name).count();
        assert!(len >= len_min, "{name} has {len} examples");
    }
}

/// The cells of the table below a heading, row by row.
fn table<'a>(text: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    let (_, section) = text.split_once(&format!("\n{heading}\n")).unwrap();
    let is_row = |line: &&str| line.starts_with('|');
    let rows = section
        .lines()
        .skip_while(|line| !is_row(line))
        .take_while(is_row);
    let cells = |row: &'a str| {
        row.trim_matches('|')
            .split('|')
            .map(str::trim)
            .collect::<Vec<_>>()
    };
    rows.skip(2).map(cells).collect()
}

/// Both ends of a range such as `1 to 1,000,000` or `64KiB to 16GiB`, in milliseconds or bytes.
fn ends(range: &str) -> Option<[u64; 2]> {
    let end = |text: &str| {
        let text = text.replace(',', "");
        match parse_duration(&text) {
            Some(time) => u64::try_from(time.as_millis()).unwrap(),
            None => parse_size(&text).unwrap(),
        }
    };
    let (from, to) = range.split_once(" to ")?;
    Some([end(from), end(to)])
}

#[test]
fn the_documented_limits_have_the_defaults_and_ranges_of_the_schema() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/build/apps.md");
    let page = fs::read_to_string(page).unwrap();
    let schema = json_schema();
    let actor = &schema["properties"]["actors"]["additionalProperties"];
    let limits = actor["properties"]["limits"]["properties"].as_object().unwrap();
    let mut documented = BTreeSet::new();
    for row in table(&page, "### Limits") {
        let [key, _flag, default, range, _bounds] = row[..] else {
            panic!("{row:?}");
        };
        let key = key.trim_matches('`');
        let limit = &limits[key];
        let about = limit["description"].as_str().unwrap();
        assert!(about.contains(&format!("Default: {default}.")), "{key}: {about}");
        let expected = match (&limit["minimum"], &limit["maximum"]) {
            (Value::Null, _) => about.split_once("Range: ").map(|(_, range)| range.to_owned()),
            (min, max) => Some(format!("{min} to {max}")),
        };
        let expected = expected.and_then(|range| ends(range.trim_end_matches('.')));
        assert_eq!(ends(range), expected, "{key}");
        documented.insert(key);
    }
    assert_eq!(documented, limits.keys().map(String::as_str).collect());
}
