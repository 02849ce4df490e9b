//! Copies a database with SQLite's backup API while it is in use, and checks such a copy.
//!
//! A plain copy of the file would lack the rows that are still in the write-ahead log.

use std::io;
use std::path::Path;

use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags};

/// Pages that are copied between two reports of progress.
const STEP_PAGES: i32 = 1_024;

/// Copies the database `from`, as of one commit, to the new file `to`. Each page keeps its position in the file.
///
/// This blocks, and calls `progress` with the bytes that were copied so far.
///
/// # Errors
/// The error of SQLite, or the first error of `progress`.
pub fn copy(from: &Path, to: &Path, progress: &dyn Fn(u64) -> io::Result<()>) -> io::Result<()> {
    let source = Connection::open_with_flags(from, OpenFlags::SQLITE_OPEN_READ_ONLY);
    copy_from(&source.map_err(io::Error::other)?, to, progress)
}

/// Like [`copy`], through an open connection.
pub(crate) fn copy_from(
    source: &Connection,
    to: &Path,
    progress: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    let failed = io::Error::other::<rusqlite::Error>;
    // The read transaction fixes the commit. Without it, each write of an actor would restart the copy.
    let _reading = source.unchecked_transaction().map_err(failed)?;
    source
        .query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))
        .map_err(failed)?;
    let page_len: u32 = source
        .query_row("PRAGMA page_size", [], |row| row.get(0))
        .map_err(failed)?;
    let mut target = Connection::open(to).map_err(failed)?;
    target.execute_batch("PRAGMA synchronous = OFF").map_err(failed)?;
    let backup = Backup::new(source, &mut target).map_err(failed)?;
    loop {
        let step = backup.step(STEP_PAGES).map_err(failed)?;
        let pages = backup.progress();
        progress(u64::from(pages.pagecount.abs_diff(pages.remaining)) * u64::from(page_len))?;
        match step {
            StepResult::Done => return Ok(()),
            StepResult::More => {}
            _ => return Err(io::Error::other("another process has locked the database")),
        }
    }
}

/// Checks that the closed file `path` is an undamaged database.
///
/// # Errors
/// An error that describes the problem with the file.
pub fn verify(path: &Path) -> io::Result<()> {
    let check = || {
        let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        database.execute_batch("PRAGMA trusted_schema = OFF; PRAGMA ignore_check_constraints = ON")?;
        database.query_row("PRAGMA integrity_check(1)", [], |row| row.get::<_, String>(0))
    };
    match check().map_err(io::Error::other)? {
        found if found == "ok" => Ok(()),
        found => Err(io::Error::other(found)),
    }
}
