//! Finds the stores in the folder of providers, and makes staging folders beside them.
//!
//! A staging folder is on the same file system as its store, so that hard links and renames work between the two.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use walkdir::WalkDir;
use weft_compose::ProviderName;
use weft_providers::room;

/// No provider's name begins with a dot.
const PREFIX: &str = ".staging-";

/// The entries of all folders `NAMESPACE/APP` below `folder`.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = WalkDir::new(folder).follow_links(true).min_depth(3).max_depth(3);
    entries.into_iter().flatten().map(walkdir::DirEntry::into_path)
}

/// The stores below `folder`, each with its provider and backend.
pub(super) fn stores(folder: &Path) -> impl Iterator<Item = (ProviderName, &'static str, PathBuf)> {
    entries(folder).filter_map(move |path| {
        let (name, extension) = path.strip_prefix(folder).ok()?.to_str()?.rsplit_once('.')?;
        let backend = match extension {
            "redb" => "redb",
            "sqlite3" => "sqlite",
            // The blob stores on servers have such a folder too, but only for unfinished objects.
            "blobs" if path.join("objects").is_dir() => "fs",
            _ => return None,
        };
        Some((name.parse().ok()?, backend, path))
    })
}

/// Deletes the staging folders of an earlier run.
pub(super) fn delete_leftovers(folder: &Path) {
    let is_staging = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
    };
    for path in entries(folder).filter(is_staging) {
        if let Err(error) = fs::remove_dir_all(&path) {
            tracing::warn!(path = %path.display(), %error, "failed to delete the leftovers of an interrupted backup or restore");
        }
    }
}

/// Creates a staging folder for `len` bytes beside the store `path`, which need not exist.
pub(super) fn create(path: &Path, len: u64) -> io::Result<TempDir> {
    let folder = path.parent().ok_or(io::ErrorKind::NotFound)?;
    fs::create_dir_all(folder)?;
    room::check(folder, len)?;
    tempfile::Builder::new().prefix(PREFIX).tempdir_in(folder)
}

/// Creates the staging folder for the copy of the store `path` that is sent to its next home.
pub(super) fn create_for_move(path: &Path) -> io::Result<TempDir> {
    // The system's temporary folder is shared with other users.
    let mut builder = tempfile::Builder::new();
    builder
        .prefix(PREFIX)
        .permissions(fs::Permissions::from_mode(0o700));
    builder.tempdir_in(room::folder_for_move(path)?)
}

/// Makes everything in a staging folder durable, and the folders above it, which may be new.
pub(super) fn sync(staging: &Path) -> io::Result<()> {
    for entry in WalkDir::new(staging) {
        File::open(entry?.path())?.sync_all()?;
    }
    staging
        .ancestors()
        .skip(1)
        .take(4)
        .try_for_each(|folder| File::open(folder)?.sync_all())
}
