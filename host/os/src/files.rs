//! Writes files atomically, and creates folders that only this user can access.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Writes `bytes` at `offset` into a part of `file` that is still empty. Blocks of zeros are skipped, so that they take no space.
///
/// # Errors
/// If the file can't be written.
pub fn write_with_holes(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    const ZEROS: [u8; 4096] = [0; 4096];

    let mut start = 0;
    for (at, block) in (0..).step_by(ZEROS.len()).zip(bytes.chunks(ZEROS.len())) {
        if block == ZEROS {
            file.write_all_at(&bytes[start..at], offset + start as u64)?;
            start = at + block.len();
        }
    }
    file.write_all_at(&bytes[start..], offset + start as u64)
}

/// Creates a folder (0700) if it does not exist.
///
/// # Errors
/// See [`DirBuilder::create`].
pub fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Reads a file, after creating it with `content` if it does not exist.
///
/// The content is written to a temporary file and renamed, so that a crash leaves either no file or a complete one.
///
/// # Errors
/// If the file can be neither read nor created.
pub fn write_once(
    path: &Path,
    mode: u32,
    content: impl FnOnce() -> io::Result<Vec<u8>>,
) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        read => return read,
    }
    let content = content()?;
    let beside = path.with_extension("new");
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(mode)
        .open(&beside)?;
    file.write_all(&content)?;
    file.sync_all()?;
    fs::rename(&beside, path)?;
    sync_folder(path)?;
    Ok(content)
}

/// Writes a file atomically: to a temporary file, which is synced and renamed. A file at `path` is always complete.
///
/// # Errors
/// If the file can't be written or synced.
pub fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside = path.with_added_extension(format!("{}.part", std::process::id()));
    let mut file = File::create(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&beside, path)?;
    sync_folder(path)
}

/// Renames a file or folder by appending `.before`, and a number if that name is taken. Returns the new path.
///
/// # Errors
/// If it can't be renamed.
pub fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let kept = free_name(&path.with_added_extension("before"));
    rename_with_log(path, &kept)?;
    Ok(kept)
}

/// Returns `wanted`, or `wanted` with a number at its end if a file of that name exists.
pub fn free_name(wanted: &Path) -> PathBuf {
    let numbered = (1_u32..).map(|number| wanted.with_added_extension(number.to_string()));
    let mut names = std::iter::once(wanted.to_owned()).chain(numbered);
    names
        .find(|path| !path.exists())
        .unwrap_or_else(|| wanted.to_owned())
}

/// Renames a closed store durably. If SQLite left a write-ahead log beside it, the log is renamed too, because it may
/// contain committed rows and must never be applied to another file of the old name.
///
/// # Errors
/// If a file can't be renamed.
pub fn rename_with_log(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    rename_log(from, to)
}

/// Renames only the write-ahead log of the store `from`, if there is one.
pub fn rename_log(from: &Path, to: &Path) -> io::Result<()> {
    for suffix in ["-wal", "-shm"] {
        let [from, to] = [from, to].map(|path| [path.as_os_str(), suffix.as_ref()].join(OsStr::new("")));
        match fs::rename(from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    sync_folder(to)
}

/// Syncs the parent folder of `path`, so that a rename to `path` survives a power loss.
///
/// # Errors
/// If the folder can't be opened or synced.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// 32 bytes from the system's random number generator.
///
/// # Errors
/// If the system provides none.
pub fn random_key() -> io::Result<Vec<u8>> {
    let mut key = vec![0; 32];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    Ok(key)
}
