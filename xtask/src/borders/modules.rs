//! Tests that the top-level modules of the large crates form layers: no module depends on itself through others.
//!
//! A module depends on those that its code names in a path from the crate's root. Comments and unit tests do not count.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::Graph;
use crate::project::Project;

const CRATES: [&str; 7] = [
    "compose",
    "host/cli",
    "host/control-plane",
    "host/engine",
    "host/operations",
    "host/runtime",
    "host/server",
];

/// A dependency that closes a cycle, but is allowed because the design requires it.
struct Inherent {
    folder: &'static str,
    from: &'static str,
    to: &'static str,
    reason: &'static str,
}

const INHERENT: [Inherent; 3] = [
    Inherent {
        folder: "host/runtime",
        from: "store",
        to: "bindings",
        reason: "wasmtime gives host functions the data of their store, and that data holds their resources",
    },
    Inherent {
        folder: "host/runtime",
        from: "invocation",
        to: "snapshot",
        reason: "an invocation holds its snapshot, whose actors own the instances in which invocations run",
    },
    Inherent {
        folder: "host/runtime",
        from: "loader",
        to: "call",
        reason: "a component's imports are linked to calls of other actors, and such a call loads their components",
    },
];

/// The files of Rust in `source` and its folders.
pub(super) fn files_in(source: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(source).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| {
        if path.is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    });
    files
        .filter(|file| file.extension().is_some_and(|extension| extension == "rs"))
        .collect()
}

/// Maps each top-level module of the crate in `source` to the modules that it depends on.
fn graph_of(source: &Path) -> Graph {
    let mut graph = Graph::new();
    for path in files_in(source) {
        let module = path.strip_prefix(source).unwrap().with_extension("");
        let module: Vec<_> = module.iter().map(|part| part.to_str().unwrap()).collect();
        if !matches!(module[..], ["lib" | "main"] | [.., "tests"]) {
            let mut used = names_from_root(&fs::read_to_string(&path).unwrap(), module.len());
            used.remove(module[0]);
            graph.entry(module[0].to_owned()).or_default().extend(used);
        }
    }
    graph
}

/// The lines of a file that come before its inline tests.
pub(super) fn without_tests(text: &str) -> impl Iterator<Item = &str> {
    let is_test_module = |line: &str| line.ends_with("mod tests {") && !line.starts_with(' ');
    text.lines().take_while(move |line| !is_test_module(line))
}

/// The first name in each path from the crate's root, for the text of a file that is `depth` modules below that root.
fn names_from_root(text: &str, depth: usize) -> BTreeSet<String> {
    let code: String = without_tests(text)
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let Some(list) = path.strip_prefix('{') else {
            names.insert(first_name(path));
            continue;
        };
        names.insert(first_name(list));
        let mut nesting = 0;
        for (at, letter) in list.char_indices() {
            match letter {
                '{' => nesting += 1,
                '}' if nesting == 0 => break,
                '}' => nesting -= 1,
                ',' if nesting == 0 => drop(names.insert(first_name(&list[at + 1..]))),
                _ => {}
            }
        }
    }
    // A list may end with a comma.
    names.remove("");
    names
}

fn first_name(path: &str) -> String {
    let letters = path.trim_start().chars();
    letters
        .take_while(|letter| letter.is_alphanumeric() || *letter == '_')
        .collect()
}

#[test]
fn modules_of_the_large_crates_have_no_cycles_but_the_inherent_ones() {
    let project = Project::find().unwrap();
    for folder in CRATES {
        let mut graph = graph_of(&project.root().join(folder).join("src"));
        for (module, used) in &graph {
            // A re-export in the crate root would hide which module a name comes from.
            let hidden = used.iter().find(|name| !graph.contains_key(*name));
            assert_eq!(
                hidden, None,
                "{folder}: {module} must name this by the module that defines it"
            );
        }
        let inherent = || INHERENT.iter().filter(|inherent| inherent.folder == folder);
        for Inherent { from, to, .. } in inherent() {
            assert!(
                graph.get_mut(*from).unwrap().remove(*to),
                "{from} does not use {to}: remove that exception"
            );
        }
        for Inherent { from, to, reason, .. } in inherent() {
            assert!(
                super::path(&graph, to, from).is_some(),
                "{from} -> {to} closes no cycle: remove the exception that {reason}"
            );
        }
        assert_eq!(
            cycles(&graph),
            [""; 0],
            "{folder}: move what these modules share into a module below them"
        );
    }
}

/// A cycle for each dependency that is part of one.
fn cycles(graph: &Graph) -> Vec<String> {
    let edges = graph
        .iter()
        .flat_map(|(from, used)| used.iter().map(move |to| (from, to)));
    edges
        .filter_map(|(from, to)| Some(format!("{from} -> {}", super::path(graph, to, from)?)))
        .collect()
}

#[test]
fn a_cycle_is_found_in_each_form_of_a_path() {
    let top = "use crate::{b, c::{self, X}, d,};\n// crate::comment\nfn f() { super::e::g() }\nmod tests {\n    use crate::test;\n}";
    let below = "use super::sibling;\nuse super::super::a::Y;";
    let graph = Graph::from([
        ("a".to_owned(), names_from_root(top, 1)),
        ("c".to_owned(), names_from_root(below, 2)),
    ]);
    assert_eq!(Vec::from_iter(&graph["a"]), ["b", "c", "d", "e"]);
    assert_eq!(cycles(&graph), ["a -> c -> a", "c -> a -> c"]);
}
