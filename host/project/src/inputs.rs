//! Reads and writes the list of files that a compiler has read for a component or a program.
//!
//! Cargo writes that list beside its output, as a rule for `make` in a file that ends in `.d`. `weft compile` does the same.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ignore::WalkBuilder;
use ignore::overrides::OverrideBuilder;

use crate::failure::Failure;
use crate::{Project, sdk};

/// The files that configure the compilation of the Rust sources in their folder and below. Cargo does not list them.
const CARGO_SETTINGS: [&str; 6] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo/config.toml",
    ".cargo/config",
    "rust-toolchain.toml",
    "rust-toolchain",
];

/// The last part of a pattern in a list. A pattern also stands for files that are new or that `.gitignore` names.
pub(crate) const ALL_BELOW: &str = "**";

/// Returns the files and folders from which `output` was last built, or `None` if the compiler has left no list.
pub(crate) fn of(project: &Project, output: &Path) -> Option<BTreeSet<PathBuf>> {
    let listed = listed_for(output)?;
    let folder = project.path(".").canonicalize().ok()?;
    let generated = output.parent()?.canonicalize().ok()?;
    let mut inputs = BTreeSet::new();
    for path in listed.iter().map(|path| folder.join(path)) {
        // The stamp has its own digest of the SDK.
        if path.starts_with(&generated) || path.iter().any(|part| part == sdk::FOLDER) {
            continue;
        }
        if path.extension().is_some_and(|extension| extension == "rs") {
            for above in path.ancestors().skip(1) {
                inputs.extend(CARGO_SETTINGS.map(|name| above.join(name)));
            }
        }
        if path.ends_with(ALL_BELOW) {
            inputs.extend(matching(&path).into_iter().flatten());
        } else {
            inputs.insert(path);
        }
    }
    let in_project = |path: PathBuf| project.path(path.trim_prefix(&folder));
    Some(inputs.into_iter().map(in_project).collect())
}

/// Returns the files that a pattern matches, with or without its last part.
fn matching(pattern: &Path) -> Option<Vec<PathBuf>> {
    let root = pattern.ancestors().find(|above| above.is_dir())?;
    let below = format!("/{}", pattern.strip_prefix(root).ok()?.display());
    let mut wanted = OverrideBuilder::new(root);
    wanted.add(&below).ok()?;
    wanted.add(below.trim_end_matches("/**")).ok()?;
    let mut walk = WalkBuilder::new(root);
    walk.standard_filters(false).overrides(wanted.build().ok()?);
    let paths = walk.build().flatten().map(ignore::DirEntry::into_path);
    Some(paths.filter(|path| path.is_file()).collect())
}

/// Returns the paths in the list beside `output`.
pub(crate) fn listed_for(output: &Path) -> Option<Vec<PathBuf>> {
    parse(&fs::read_to_string(output.with_extension("d")).ok()?)
}

/// Writes the list beside `output`.
pub(crate) fn write(output: &Path, inputs: &[PathBuf]) -> Result<(), Failure> {
    let escaped = |path: &Path| path.to_string_lossy().replace(' ', r"\ ");
    let words = Vec::from_iter(inputs.iter().map(|path| escaped(path)));
    let rule = format!("{}: {}\n", escaped(output), words.join(" "));
    sdk::write(&output.with_extension("d"), &rule)
}

fn parse(rule: &str) -> Option<Vec<PathBuf>> {
    // No path contains a NUL.
    let line = rule.lines().next()?.replace(r"\ ", "\0");
    let words = line
        .split_once(": ")?
        .1
        .split(' ')
        .filter(|word| !word.is_empty());
    Some(words.map(|word| word.replace('\0', " ").into()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_files_and_the_content_of_folders() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("[app]");
        fs::create_dir_all(root.join("dist/css")).unwrap();
        for file in ["a.html", "b.go", "dist/css/c.css"] {
            fs::write(root.join(file), "").unwrap();
        }
        fs::write(root.join(".gitignore"), "*").unwrap();
        let style = "dist/css/c.css";
        for (pattern, file) in [
            ("*.html", "a.html"),
            ("dist", style),
            ("dist/*", style),
            ("d*", style),
        ] {
            let found = matching(&root.join(pattern).join(ALL_BELOW)).unwrap();
            assert_eq!(found, [root.join(file)], "{pattern}");
        }
    }

    #[test]
    fn paths_with_spaces_and_colons_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        let output = folder.path().join("my: app/api.wasm");
        let inputs = ["/a b/c: d.rs", "e.go"].map(PathBuf::from);
        write(&output, &inputs).unwrap();
        assert_eq!(listed_for(&output).unwrap(), inputs);
    }
}
