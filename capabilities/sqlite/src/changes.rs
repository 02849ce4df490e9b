//! Logs the keys that the writer changes, through SQLite's preupdate hook.
//!
//! Unlike a trigger, the hook also sees the rows that `INSERT OR REPLACE` deletes, and it leaves nothing in the file. It fires
//! before the commit, so requests go through the writer's queue and run between transactions. The log is in memory, and ends
//! if it overflows or the process stops.

use std::collections::{HashMap, VecDeque};
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rusqlite::ffi;
use weft_capabilities::sql::changes::{Changes, ENTRIES_MAX, LogId, LogRequest};
use weft_capabilities::sql::{SqlError, SqlValue};

use crate::connection::Connection;
use crate::snapshot::Snapshot;

/// The most memory of a log, which suffices for about 300,000 keys. A copy fetches the entries every second.
const BYTES_MAX: usize = 32 << 20;
/// The longest key that is logged, so that a read fits into a result. A longer key forces a new scan.
const KEY_BYTES_MAX: usize = 4 << 10;

/// Changes with the schema, and whenever another connection commits. Scripts use such a connection.
const VERSION: &str =
    "SELECT schema_version || ' ' || data_version FROM pragma_schema_version, pragma_data_version";

type Shared = Mutex<Option<Log>>;
type ReadValue = unsafe extern "C" fn(*mut ffi::sqlite3, c_int, *mut *mut ffi::sqlite3_value) -> c_int;

/// The log of a connection. A new log replaces the log of a former leader.
pub(crate) struct ChangeLog<'c> {
    connection: &'c Connection,
    log: Arc<Shared>,
}

struct Log {
    id: LogId,
    /// A random string that distinguishes this log from a lost log with the same id.
    start: String,
    /// The positions of the key's columns in each logged table.
    tables: HashMap<String, Vec<c_int>>,
    entries: VecDeque<Entry>,
    /// The number of entries that have been acknowledged.
    removed: usize,
    bytes: usize,
}

type Entry = (String, Vec<SqlValue>);

impl<'c> ChangeLog<'c> {
    pub(crate) fn new(connection: &'c Connection) -> Self {
        Self {
            connection,
            log: Arc::default(),
        }
    }

    pub(crate) fn perform(&self, id: LogId, request: LogRequest) -> rusqlite::Result<Changes> {
        match request {
            LogRequest::Add { table, key } => self.add(id, table, &key)?,
            LogRequest::Read { receipt } => return self.read(id, &receipt),
            LogRequest::Remove => drop(self.log.lock().take_if(|log| log.id == id)),
        }

        let exists = self.log.lock().is_some();
        self.set_hook(exists);
        Ok(Changes::default())
    }

    /// Begins a snapshot of `table`, unless the log is gone or has too many entries of it.
    pub(crate) fn snapshot(
        &self,
        id: LogId,
        table: String,
        key: Vec<String>,
    ) -> Result<Option<Snapshot>, SqlError> {
        let logged = self.log.lock().as_ref().filter(|log| log.id == id).map(|log| {
            let entries = log.entries.iter().filter(|(name, _)| *name == table);
            Vec::from_iter(entries.take(ENTRIES_MAX).map(|(_, key)| key.clone()))
        });

        logged
            .filter(|logged| logged.len() < ENTRIES_MAX)
            .map(|logged| Snapshot::begin(self.connection, table, key, logged))
            .transpose()
    }

    fn add(&self, id: LogId, table: String, key: &[String]) -> rusqlite::Result<()> {
        let position = "SELECT cid FROM pragma_table_xinfo(?1) WHERE name = ?2";
        let positions = key.iter().map(|column| self.value(position, [&table, column]));
        let positions = positions.collect::<Result<_, _>>()?;
        let start = self.value("SELECT hex(randomblob(8))", [])?;

        let mut log = self.log.lock();
        log.take_if(|log| log.id != id);
        let log = log.get_or_insert_with(|| Log {
            id,
            start,
            tables: HashMap::new(),
            entries: VecDeque::new(),
            removed: 0,
            bytes: 0,
        });
        log.tables.insert(table, positions);
        Ok(())
    }

    fn read(&self, id: LogId, receipt: &str) -> rusqlite::Result<Changes> {
        let version: String = self.value(VERSION, [])?;
        let mut log = self.log.lock();
        let Some(log) = log.as_mut().filter(|log| log.id == id) else {
            return Ok(Changes::default());
        };

        let acknowledged = receipt
            .strip_prefix(&log.start)
            .and_then(|count| count.parse().ok());
        while acknowledged.is_some_and(|count| log.removed < count)
            && let Some(entry) = log.entries.pop_front()
        {
            log.removed += 1;
            log.bytes -= bytes_of(&entry);
        }

        let entries: Vec<_> = log.entries.iter().take(ENTRIES_MAX).cloned().collect();
        let version = format!("{} {version}", log.start);
        Ok(Changes {
            versions: log
                .tables
                .keys()
                .map(|table| (table.clone(), version.clone()))
                .collect(),
            receipt: format!("{}{}", log.start, log.removed + entries.len()),
            entries,
        })
    }

    fn value<T: rusqlite::types::FromSql>(
        &self,
        query: &str,
        params: impl rusqlite::Params,
    ) -> rusqlite::Result<T> {
        self.connection
            .unrestricted(|sqlite| sqlite.query_row(query, params, |row| row.get(0)))
    }

    fn set_hook(&self, is_on: bool) {
        let sqlite = &self.connection.sqlite;
        let context = Arc::as_ptr(&self.log).cast_mut().cast();
        // SAFETY: The handle is open, and only this thread uses it. `context` stays valid while the hook is set, because
        // `drop` removes the hook before `self.log` is freed.
        unsafe { ffi::sqlite3_preupdate_hook(sqlite.handle(), is_on.then_some(note_change), context) };

        // A `DELETE` without a condition that was prepared earlier would bypass the hook.
        sqlite.flush_prepared_statement_cache();
    }
}

impl Drop for ChangeLog<'_> {
    fn drop(&mut self) {
        self.set_hook(false);
    }
}

fn bytes_of((table, key): &Entry) -> usize {
    size_of::<Entry>() + table.len() + key.iter().map(SqlValue::len).sum::<usize>()
}

/// The preupdate hook.
unsafe extern "C" fn note_change(
    context: *mut c_void,
    handle: *mut ffi::sqlite3,
    operation: c_int,
    _database: *const c_char,
    table: *const c_char,
    _old_row_id: i64,
    _new_row_id: i64,
) {
    // SAFETY: `context` is the pointer that `set_hook` has given, and SQLite passes the table's name as a C string.
    let (shared, table) = unsafe {
        (
            &*context.cast::<Shared>(),
            CStr::from_ptr(table).to_string_lossy(),
        )
    };
    let mut shared = shared.lock();
    let Some(log) = shared.as_mut() else { return };
    let Some(positions) = log.tables.get(&*table) else {
        return;
    };

    let readers: &[ReadValue] = match operation {
        ffi::SQLITE_INSERT => &[ffi::sqlite3_preupdate_new],
        ffi::SQLITE_DELETE => &[ffi::sqlite3_preupdate_old],
        _ => &[ffi::sqlite3_preupdate_old, ffi::sqlite3_preupdate_new],
    };
    let key_by = |read: &ReadValue| {
        // SAFETY: This is the hook of `handle`, and `readers` contains only the functions that fit the operation.
        let values = positions.iter().map(|at| unsafe { value_of(handle, *read, *at) });
        let key = values.collect::<Option<Vec<_>>>();
        key.filter(|key| key.iter().map(SqlValue::len).sum::<usize>() <= KEY_BYTES_MAX)
            .unwrap_or_default()
    };
    let mut keys: Vec<_> = readers.iter().map(key_by).collect();
    keys.dedup();

    for key in keys {
        let entry = (table.to_string(), key);
        log.bytes += bytes_of(&entry);
        log.entries.push_back(entry);
    }
    shared.take_if(|log| log.bytes > BYTES_MAX);
}

/// Reads a column of the row that changes. Returns `None` if the value cannot identify a row.
///
/// # Safety
/// The caller must be the preupdate hook of `handle`, during an operation for which SQLite permits `read`.
unsafe fn value_of(handle: *mut ffi::sqlite3, read: ReadValue, at: c_int) -> Option<SqlValue> {
    let mut value = ptr::null_mut();
    // SAFETY: SQLite checks the range of `at`. After a success, `value` is valid until the hook returns. Its content is
    // fetched before its length, as SQLite requires, and is copied before any further call.
    unsafe {
        if read(handle, at, &raw mut value) != ffi::SQLITE_OK {
            return None;
        }
        let bytes = |content: *const u8| match usize::try_from(ffi::sqlite3_value_bytes(value)).ok()? {
            0 => Some(Vec::new()),
            len => (!content.is_null()).then(|| std::slice::from_raw_parts(content, len).to_vec()),
        };

        Some(match ffi::sqlite3_value_type(value) {
            ffi::SQLITE_INTEGER => SqlValue::Integer(ffi::sqlite3_value_int64(value)),
            ffi::SQLITE_FLOAT => SqlValue::Real(ffi::sqlite3_value_double(value)),
            ffi::SQLITE_TEXT => {
                SqlValue::Text(String::from_utf8(bytes(ffi::sqlite3_value_text(value))?).ok()?)
            }
            ffi::SQLITE_BLOB => SqlValue::Blob(Bytes::from(bytes(ffi::sqlite3_value_blob(value).cast())?)),
            _ => return None,
        })
    }
}
