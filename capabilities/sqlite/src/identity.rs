//! Reads and writes the id and the epoch of a closed database.
//!
//! They are two fields of the file's header, so no table or row has them, and no statement of an actor can reach them. The
//! id is the `application_id`. The epoch is added to the suggested size of the page cache, which SQLite keeps through
//! backups and `VACUUM`, and which the backend overrides on each of its connections.

use std::io;
use std::path::Path;

use rusqlite::{Connection, OpenFlags};

/// SQLite's default size of the page cache. A file that suggests no larger cache has no epoch.
const CACHE_PAGES: i64 = 2_000;

/// The id and the epoch in the closed database `path`, if it has them.
///
/// # Errors
/// If the file cannot be read.
pub fn read_identity(path: &Path) -> io::Result<Option<[u32; 2]>> {
    let read = || {
        let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        let id: i32 = database.query_row("PRAGMA application_id", [], |row| row.get(0))?;
        let pages: i64 = database.query_row("PRAGMA default_cache_size", [], |row| row.get(0))?;
        let epoch = u32::try_from(pages - CACHE_PAGES).unwrap_or_default();
        Ok::<_, rusqlite::Error>((id != 0 && epoch != 0).then_some([id.cast_unsigned(), epoch]))
    };
    read().map_err(io::Error::other)
}

/// Writes an id and an epoch into the closed database `path`, which is created if necessary.
///
/// # Errors
/// If the file cannot be written.
pub fn write_identity(path: &Path, [id, epoch]: [u32; 2]) -> io::Result<()> {
    let statements = format!(
        "PRAGMA synchronous = FULL; BEGIN IMMEDIATE; PRAGMA application_id = {}; PRAGMA default_cache_size = {}; COMMIT",
        id.cast_signed(),
        CACHE_PAGES + i64::from(epoch)
    );
    let written = Connection::open(path).and_then(|database| database.execute_batch(&statements));
    written.map_err(io::Error::other)
}
