//! Reads a project's lock file, to find native code among the dependencies of its packages, and versions that are too old.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{Obstacles, Runtime, Subject, pattern};

/// A package with one of these dependencies loads native code.
const LOADERS: &str =
    "bindings nan node-addon-api node-gyp-build node-pre-gyp prebuild-install @mapbox/node-pre-gyp";
/// Weft replaces these packages, or they work without their native code. The SDKs have the same lists.
const HARMLESS_IN_NODE: &str = "argon2 bcrypt bufferutil fsevents pg-native utf-8-validate";
pub(super) const HARMLESS_IN_PYTHON: &str = "asyncpg gunicorn psycopg psycopg2 psycopg2_binary psycopg_binary psycopg_c \
    psycopg_pool uwsgi argon2_cffi_bindings bcrypt uvicorn cffi cryptography greenlet httptools orjson ujson uvloop watchfiles \
    bitarray black charset_normalizer coverage frozenlist markupsafe msgpack multidict propcache protobuf pydantic pydantic_core \
    pyyaml simplejson sqlalchemy tomli websockets wrapt yarl";

/// The oldest versions that run in an actor's Python.
const OLDEST: [(&str, &str); 6] = [
    ("fastapi", "0.100"),
    ("flask", "2.3.3"),
    ("marshmallow", "3.15"),
    ("pydantic", "2"),
    ("sqlalchemy", "2"),
    ("werkzeug", "2.3.5"),
];

/// The packages of a lock file by their names. All versions of a package share an entry.
type Graph = BTreeMap<String, Package>;
type Reader = fn(&str) -> Graph;

#[derive(Default)]
struct Package {
    dependencies: BTreeSet<String>,
    is_native: bool,
}

impl Package {
    /// Adds a dependency of a package for Node.js.
    fn add(&mut self, name: &str, is_optional: bool) {
        self.is_native |=
            name.contains("linux-x64") || !is_optional && LOADERS.split(' ').any(|loader| loader == name);
        if !is_optional {
            self.dependencies.insert(name.to_owned());
        }
    }

    fn add_from_json(&mut self, entry: &Value) {
        for (key, is_optional) in [("dependencies", false), ("optionalDependencies", true)] {
            for name in entry[key].as_object().into_iter().flat_map(|names| names.keys()) {
                self.add(name, is_optional);
            }
        }
    }
}

pub(super) fn check(subject: &Subject<'_>, obstacles: &mut Obstacles) {
    let (graph, harmless, language) = match subject.build.runtime {
        Runtime::Node => (of_node(subject.folder), HARMLESS_IN_NODE, "plain JavaScript"),
        Runtime::Python => {
            check_versions(subject.folder, obstacles);
            (of_python(subject.folder), HARMLESS_IN_PYTHON, "pure Python")
        }
    };
    let remedy = format!("contains native code: use a package in {language}, or an actor in Rust");

    for (name, place) in &subject.code.packages {
        if obstacles.has_package(name) {
            continue;
        }
        match native_package(&graph, name, harmless) {
            Some(native) if native == name => obstacles.add_package(place.clone(), name, &remedy),
            Some(native) => {
                obstacles.add_package(place.clone(), name, &format!("needs {native}, which {remedy}"))
            }
            None => {}
        }
    }
}

/// Returns a package with native code among `name` and all that it needs.
fn native_package<'g>(graph: &'g Graph, name: &'g str, harmless: &str) -> Option<&'g str> {
    let mut seen = BTreeSet::from_iter(harmless.split_whitespace());
    let mut waiting = vec![name];

    while let Some(name) = waiting.pop() {
        match graph.get(name).filter(|_| seen.insert(name)) {
            Some(package) if package.is_native => return Some(name),
            Some(package) => waiting.extend(package.dependencies.iter().map(String::as_str)),
            None => {}
        }
    }
    None
}

/// Returns an empty string for a missing file. PowerShell writes the output of `pip freeze` as UTF-16.
fn text_of(file: &Path) -> String {
    let bytes = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes).replace('\0', "");
    text.trim_start_matches(['\u{feff}', char::REPLACEMENT_CHARACTER])
        .to_owned()
}

/// Reads the nearest lock file, which may belong to a workspace.
fn of_node(folder: &Path) -> Graph {
    let formats: [(&str, Reader); 4] = [
        ("package-lock.json", of_npm),
        ("pnpm-lock.yaml", |text| of_indented(text, 2)),
        ("yarn.lock", |text| of_indented(text, 0)),
        ("bun.lock", of_bun),
    ];

    let folder = folder.canonicalize().unwrap_or_default();
    let mut files = folder
        .ancestors()
        .flat_map(|folder| formats.map(|(name, read)| (folder.join(name), read)));
    let found = files.find(|(file, _)| file.is_file());
    found
        .map(|(file, read)| read(&text_of(&file)))
        .unwrap_or_default()
}

fn of_npm(text: &str) -> Graph {
    let lock: Value = serde_json::from_str(text).unwrap_or_default();
    let mut graph = Graph::new();

    for (path, entry) in lock["packages"].as_object().into_iter().flatten() {
        if let Some((_, name)) = path.rsplit_once("node_modules/") {
            graph.entry(name.to_owned()).or_default().add_from_json(entry);
        }
    }
    graph
}

/// Bun writes each package into one line, as `"KEY": ["NAME@VERSION", "", { ... }, "DIGEST"],`.
fn of_bun(text: &str) -> Graph {
    let mut graph = Graph::new();

    for (_, entry) in text.lines().filter_map(|line| line.split_once(": ")) {
        let entry: Value = serde_json::from_str(entry.trim_end().trim_end_matches(',')).unwrap_or_default();
        if let Some(id) = entry[0].as_str() {
            graph
                .entry(name_in(id).to_owned())
                .or_default()
                .add_from_json(&entry[2]);
        }
    }
    graph
}

/// Reads the formats of pnpm and Yarn, in which each package begins at `indentation`.
fn of_indented(text: &str, indentation: usize) -> Graph {
    let mut graph = Graph::new();
    let mut package = "";
    let mut section = "";

    for line in text.lines() {
        let Some(word) = line.split_whitespace().next() else {
            continue;
        };
        let word = word.trim_matches(['\'', '"', ':', ',', '/']);

        match (line.len() - line.trim_start().len()).checked_sub(indentation) {
            Some(0) => package = name_in(word),
            Some(2) => section = word,
            Some(4) if ["dependencies", "optionalDependencies"].contains(&section) => {
                graph
                    .entry(package.to_owned())
                    .or_default()
                    .add(word, section != "dependencies");
            }
            _ => {}
        }
    }
    graph
}

/// The name in `NAME@VERSION`. A name can begin with that sign too.
fn name_in(id: &str) -> &str {
    let end = id.match_indices('@').find(|(at, _)| *at > 0);
    end.map_or(id, |(at, _)| &id[..at])
}

fn normalized(name: &str) -> String {
    name.to_lowercase().replace(['-', '.'], "_")
}

/// Reads the formats of uv, Poetry and PDM.
fn of_python(folder: &Path) -> Graph {
    let mut graph = Graph::new();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();

    for file in ["uv.lock", "poetry.lock", "pdm.lock"] {
        let lock: Value = toml::from_str(&text_of(&folder.join(file))).unwrap_or_default();
        for entry in list(&lock["package"]) {
            let package = graph
                .entry(normalized(entry["name"].as_str().unwrap_or_default()))
                .or_default();

            let files = [list(&entry["wheels"]), list(&entry["files"])].concat();
            let names = files
                .iter()
                .filter_map(|file| file["url"].as_str().or(file["file"].as_str()));
            let wheels = Vec::from_iter(names.filter(|name| name.contains(".whl")));
            package.is_native = !wheels.is_empty() && !wheels.iter().any(|wheel| wheel.contains("-any.whl"));

            package
                .dependencies
                .extend(required_in_python(&entry["dependencies"]));
        }
    }
    graph
}

/// Returns the dependencies that a package has on every platform and without extras.
fn required_in_python(dependencies: &Value) -> Vec<String> {
    let is_required = |entry: &Value| {
        ["marker", "markers", "optional"]
            .iter()
            .all(|key| entry.get(key).is_none())
    };

    let of_poetry = dependencies.as_object().into_iter().flatten();
    let of_poetry = of_poetry.filter_map(|(name, entry)| is_required(entry).then_some(name.as_str()));
    let of_others = dependencies
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|entry| match entry.as_str() {
            Some(line) => line
                .split(['<', '>', '=', '~', '!', '[', ' '])
                .next()
                .filter(|_| !line.contains(';')),
            None => entry["name"].as_str().filter(|_| is_required(entry)),
        });
    of_poetry.chain(of_others).map(normalized).collect()
}

/// Finds the pinned versions that are too old, in the files that the build would install from.
fn check_versions(folder: &Path, obstacles: &mut Obstacles) {
    let files: &[_] = if folder.join("requirements.txt").is_file() {
        &["requirements.txt"]
    } else {
        &["pyproject.toml", "uv.lock", "poetry.lock", "pdm.lock", "Pipfile"]
    };
    let numbers =
        |version: &str| Vec::from_iter(version.split('.').map_while(|part| part.parse::<u32>().ok()));

    for file in files {
        let text = text_of(&folder.join(file));
        for (name, oldest) in OLDEST {
            let pin = pattern(&format!(
                r#"(?im)(?:^[ \t]*|["']){name}(?:(?:\[.*?\])? *==| = "(?:==)?|"\s+version = ") *(\d[\d.]*\d)(?:[^\d.*]|$)"#
            ));

            if let Some(found) = pin
                .captures(&text)
                .filter(|found| numbers(&found[1]) < numbers(oldest))
            {
                let line = text[..found.get_match().start()].matches('\n').count() + 1;
                let reason = format!(
                    "{} does not run in an actor, which has Python 3.15: use {oldest} or newer, and upgrade the other packages with it",
                    &found[1]
                );
                obstacles.add_package(format!("{file}:{line}"), name, &reason);
            }
        }
    }
}
