//! Finds the stores in the folder of providers, and makes staging folders beside them.
//!
//! A staging folder is on the same file system as its store, so that hard links and renames work between the two.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use walkdir::WalkDir;
use weft_compose::ProviderName;

use super::refused;

/// No provider's name begins with a dot.
const PREFIX: &str = ".staging-";
/// Bytes that a copy must leave free, so that the stores on the same disk can still be written.
const RESERVE: u64 = 32 << 20;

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

/// The most bytes that a copy of the store `path` needs. A folder is mirrored by hard links, which need none.
pub(super) fn copy_len(path: &Path) -> u64 {
    let files = [path.to_owned(), path.with_extension("sqlite3-wal")];
    let files = files.iter().filter_map(|path| path.metadata().ok());
    files.filter(fs::Metadata::is_file).map(|file| file.len()).sum()
}

/// Checks that the disk of the existing `path` has room for `len` more bytes.
pub(super) fn check_room(path: &Path, len: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(path)?;
    let (available, needed) = (
        disk.f_bavail.saturating_mul(disk.f_frsize),
        len.saturating_add(RESERVE),
    );
    if available < needed {
        return Err(refused(format!(
            "a temporary copy of the store needs {} MiB on the disk of {}, and {} MiB are available: free some space \
             on that disk",
            needed.div_ceil(1 << 20),
            path.display(),
            available >> 20
        )));
    }
    Ok(())
}

/// Creates a staging folder for `len` bytes beside the store `path`, which need not exist.
pub(super) fn create(path: &Path, len: u64) -> io::Result<TempDir> {
    let folder = path.parent().ok_or(io::ErrorKind::NotFound)?;
    fs::create_dir_all(folder)?;
    check_room(folder, len)?;
    tempfile::Builder::new().prefix(PREFIX).tempdir_in(folder)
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
