//! Parses the manifests in the documentation.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use weft_compose::parse;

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
    if block.starts_with("routes:") && !block.contains("\nactors:") && block.contains("actor: ") {
        text += "actors:\n";
        for actor in BTreeSet::from_iter(named(&block, "actor: ")) {
            writeln!(text, "  {actor}: {{ component: {actor}.wasm }}").unwrap();
        }
    }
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
            if name == "own-nats.md" && block.starts_with("nats: ") {
                continue;
            }
            // This is an overlay, which the drill of that page deploys.
            if name == "production.md" && block.starts_with("routes:\n  \"*\"") {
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
