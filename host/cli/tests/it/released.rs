//! Compatibility with released builds: later builds open the data that a released one wrote, and keep serving programs
//! that were written against the last one. `tests/released` has a folder for each such build, named by its commit, with the
//! script that made it.

pub(crate) mod data;
mod formats;
mod joined;
mod lattices;
mod older_hosts;
mod operations;
mod programs;
mod schema;
mod stores;
mod triggers;

use std::path::{Path, PathBuf};

/// The folders of all releases.
pub(crate) fn releases() -> Vec<PathBuf> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let all = std::fs::read_dir(all).unwrap();
    let folders: Vec<_> = all
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .collect();
    assert!(!folders.is_empty());
    folders
}

/// The folder of the last release, whose programs must keep working.
fn last_release() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/f9c6442a")
}

/// The folders of the releases that have the file or folder `name`.
pub(crate) fn releases_with(name: &str) -> Vec<PathBuf> {
    let mut found = releases();
    found.retain(|release| release.join(name).exists());
    assert!(!found.is_empty(), "no release has {name}");
    found
}

/// Reads a file of a release.
fn read(release: &Path, name: &str) -> String {
    let path = release.join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
