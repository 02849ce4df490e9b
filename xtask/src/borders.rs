//! Tests that no crate has a dependency that the table "Crates" in ARCHITECTURE.md forbids.
//!
//! Dependencies come from the manifests of the project's crates and from the lock file. So the tests need neither network
//! nor a build. [`modules`] tests the layers inside the large crates.

mod modules;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

use crate::project::Project;

/// The forbidden direct and indirect dependencies of the crates in each folder. A trailing `*` matches any suffix. The
/// first row whose folder contains the crate applies.
const BORDERS: &[(&str, &[&str])] = &[
    (
        "compose",
        &[
            "futures*",
            "hyper*",
            "mio",
            "tokio*",
            "wasmparser",
            "wasmtime*",
            "weft-*",
            "wit-parser",
        ],
    ),
    ("lattice/util", &["weft-*"]),
    (
        "lattice/control",
        &["wasmparser", "wasmtime*", "weft-compose", "wit-parser"],
    ),
    (
        "lattice",
        &[
            "raft",
            "redb",
            "wasmparser",
            "wasmtime*",
            "weft-compose",
            "wit-parser",
        ],
    ),
    ("capabilities/secrets", &["weft-*"]),
    ("xtask/servers", &["weft-*"]),
    (
        "capabilities",
        &["wasmparser", "wasmtime*", "weft-compose", "wit-parser"],
    ),
    (
        "observability",
        &["axum", "wasmparser", "wasmtime*", "wit-parser"],
    ),
    ("host/os", &["wasmtime*", "weft-*"]),
    ("host/engine", &["axum", "clap", "weft-lattice", "weft-providers"]),
    ("host/providers", &["axum", "clap", "wasmtime*", "weft-api"]),
    (
        "host/values",
        &["axum", "clap", "weft-api", "weft-engine", "weft-providers"],
    ),
    ("host/runtime", &["axum", "clap", "weft-api", "weft-ingress"]),
    (
        "host/ingress",
        &["axum", "clap", "weft-control", "weft-control-plane"],
    ),
    ("host/control-plane", &["axum", "clap", "weft-mesh"]),
    ("host/mesh", &["axum", "clap", "weft-operations"]),
    (
        "host/checks",
        &["axum", "clap", "weft-control", "weft-control-plane"],
    ),
    ("host/folder", &["axum", "clap", "weft-api", "weft-runtime"]),
    ("host/authority", &["clap", "tokio*", "wasmtime*"]),
    ("host/https", &["axum", "clap", "weft-host"]),
    ("host/machine", &["axum", "clap", "weft-host"]),
    ("host/operations", &["axum", "clap", "weft-host"]),
    (
        "host/web",
        &["axum", "clap", "wasmparser", "wasmtime*", "weft-lattice"],
    ),
    ("host/api", &["futures*", "tokio*", "wasmtime*"]),
    ("host/project", &["axum", "clap", "weft-host"]),
    ("host/server", &["clap", "weft"]),
    ("host/cli", &[]),
    ("xtask", &[]),
];

/// The most lines of Rust in a crate's `src`, without its tests. A larger crate takes too long to compile after each change.
const CRATE_LINES_MAX: usize = 30_000;

/// Pairs of a crate and a dependency that only test features enable. The lock file lists these dependencies too.
const ONLY_IN_TESTS: &[(&str, &str)] = &[("tonic", "axum")];

/// The names of the crates that each crate depends on. Versions of a crate are taken together.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Parses the dependencies in a lock file, which does not distinguish dev-dependencies.
fn locked(text: &str) -> Graph {
    let mut graph = Graph::new();
    for package in text.split("[[package]]").skip(1) {
        let mut lines = package.lines();
        let name = lines.find_map(|line| line.strip_circumfix("name = \"", '"'));
        // `"NAME",`, or `"NAME VERSION",` if there are several versions.
        let dependencies = lines.filter_map(|line| line.strip_prefix(" \"")?.split([' ', '"']).next());
        let known = graph.entry(name.unwrap().to_owned()).or_default();
        known.extend(dependencies.map(str::to_owned));
    }
    graph
}

/// The dependencies of a workspace crate, without its dev-dependencies.
fn dependencies(package: &serde_json::Value) -> BTreeSet<String> {
    let all = package["dependencies"].as_array().unwrap().iter();
    let used = all.filter(|dependency| dependency["kind"] != "dev");
    used.map(|dependency| dependency["name"].as_str().unwrap().to_owned())
        .collect()
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

/// The shortest path of dependencies from `start` to a crate that matches `pattern`.
fn path(graph: &Graph, start: &str, pattern: &str) -> Option<String> {
    let mut seen = BTreeSet::from([start]);
    let mut paths = VecDeque::from([vec![start]]);
    while let Some(path) = paths.pop_front() {
        let dependencies = path.last().and_then(|last| graph.get(*last));
        for next in dependencies.into_iter().flatten() {
            if !seen.insert(next) {
                continue;
            }
            let mut longer = path.clone();
            longer.push(next);
            if matches(pattern, next) {
                return Some(longer.join(" -> "));
            }
            paths.push_back(longer);
        }
    }
    None
}

#[test]
fn no_crate_depends_on_what_it_must_not_know() {
    let project = Project::find().unwrap();
    let metadata = project.metadata(project.root()).unwrap();
    let root = Path::new(metadata["workspace_root"].as_str().unwrap());
    let packages = metadata["packages"].as_array().unwrap();
    let mut graph = locked(&fs::read_to_string(root.join("Cargo.lock")).unwrap());
    for package in packages {
        graph.insert(
            package["name"].as_str().unwrap().to_owned(),
            dependencies(package),
        );
    }
    for (name, dependency) in ONLY_IN_TESTS {
        let removed = graph.get_mut(*name).unwrap().remove(*dependency);
        assert!(removed, "{name} does not use {dependency}: remove that exception");
    }

    let mut broken = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap();
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let manifest = manifest.strip_prefix(root).unwrap();
        let border = BORDERS.iter().find(|(folder, _)| manifest.starts_with(folder));
        let (_, forbidden) = border.unwrap_or_else(|| panic!("{name} has no row in BORDERS"));
        broken.extend(forbidden.iter().filter_map(|pattern| path(&graph, name, pattern)));
    }
    assert_eq!(broken, [""; 0], "these crates have forbidden dependencies");

    for pattern in BORDERS.iter().flat_map(|(_, forbidden)| *forbidden) {
        let is_known = graph.keys().any(|name| matches(pattern, name));
        assert!(is_known, "{pattern} forbids nothing, because no crate matches it");
    }
}

#[test]
fn no_crate_outgrows_its_limit() {
    let project = Project::find().unwrap();
    let metadata = project.metadata(project.root()).unwrap();
    for package in metadata["packages"].as_array().unwrap() {
        let source = Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src");
        let files = modules::files_in(&source).into_iter();
        let lines: usize = files
            .filter(|file| {
                !file
                    .strip_prefix(&source)
                    .unwrap()
                    .with_extension("")
                    .iter()
                    .any(|part| part == "tests")
            })
            .map(|file| modules::without_tests(&fs::read_to_string(file).unwrap()).count())
            .sum();
        assert!(
            lines <= CRATE_LINES_MAX,
            "{} has {lines} lines: split it",
            package["name"]
        );
    }
}

#[test]
fn a_forbidden_dependency_is_found_through_other_crates() {
    let graph = locked(
        r#"
[[package]]
name = "runtime"
version = "0.1.0"
dependencies = [
 "api",
 "store 0.2.0",
]

[[package]]
name = "store"
version = "0.1.0"

[[package]]
name = "store"
version = "0.2.0"
source = "registry+https://example.com"
dependencies = [
 "clap_builder",
 "runtime",
]
"#,
    );
    let found = path(&graph, "runtime", "clap*");
    assert_eq!(found.as_deref(), Some("runtime -> store -> clap_builder"));
    assert_eq!(path(&graph, "runtime", "clap"), None);
    assert_eq!(path(&graph, "api", "clap*"), None);
}
