//! Key-value backend on redb: one file, one writer thread, reads on the caller's thread.
//!
//! Owns the file, its format and its writer. A write is acknowledged when it is on disk. Waiting writes are committed
//! together, with one sync for all of them. Reads use a snapshot that the writer replaces after each commit, before it
//! acknowledges the writes. So a read is a lookup without a transaction, and sees every acknowledged write. After a
//! failed write, for example on a full disk, redb also refuses reads, so the writer reopens the file.

mod copy;
mod error;
mod identity;
mod tables;
mod writer;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use redb::{Builder, Database, ReadableDatabase, ReadableTable as _, StorageBackend, TableError};
use weft_capabilities::KeyValueError;
use weft_capabilities::ordered::{Ordered, Watchers, Write, Written};

pub use crate::copy::verify;
pub use crate::error::OpenError;
pub use crate::identity::{read_identity, write_identity};
use crate::tables::{FORMAT_EXPIRING, FORMAT_KEY, FORMAT_PLAIN, KEYS, META, Reading};
use crate::writer::Writer;

/// The default size of the page cache. redb's own default is a gigabyte, although the system caches the file, too.
const CACHE_BYTES_DEFAULT: usize = 16 << 20;

/// The keys as of one commit.
type Snapshot = ArcSwapOption<Reading>;

/// Options for opening a file.
#[derive(Debug, Clone, Copy)]
pub struct RedbOptions {
    /// The size of the page cache in bytes, for reads and writes together.
    pub cache_bytes: usize,
}

impl Default for RedbOptions {
    fn default() -> Self {
        Self {
            cache_bytes: CACHE_BYTES_DEFAULT,
        }
    }
}

/// Reopens a file after an error of the disk.
struct Reopener {
    /// The file's path, for errors and logs.
    path: PathBuf,
    open: Box<dyn FnMut() -> Result<Database, OpenError> + Send>,
}

/// A key-value store in one file. Implements [`weft_capabilities::KeyValue`] by [`Ordered`].
pub struct RedbKeyValue {
    snapshot: Arc<Snapshot>,
    writer: Writer,
    watchers: Watchers,
}

impl RedbKeyValue {
    /// Opens the file at `path`, or creates it. Repairs it first if the last process that used it was killed.
    ///
    /// # Errors
    /// [`OpenError`], which names the file and says what to do.
    pub fn open(path: &Path, options: RedbOptions) -> Result<Self, OpenError> {
        let io = |source| OpenError::io(path, source);
        if !path.try_exists().map_err(io)? {
            make(path, options)?;
        }
        let database = builder(options)
            .create(path)
            .map_err(|source| OpenError::of(path, source))?;
        let opened = path.to_owned();
        let reopener = Reopener {
            path: path.to_owned(),
            open: Box::new(move || {
                let database = builder(options).open(&opened);
                database.map_err(|source| OpenError::of(&opened, source))
            }),
        };
        Self::of_database(database, reopener)
    }

    /// Opens the storage that `backend` returns. Calls `backend` again after each write error. Errors use `name` as the
    /// path.
    ///
    /// # Errors
    /// Same as [`RedbKeyValue::open`].
    pub fn open_backend<B: StorageBackend>(
        mut backend: impl FnMut() -> B + Send + 'static,
        name: &str,
        options: RedbOptions,
    ) -> Result<Self, OpenError> {
        let path = PathBuf::from(name);
        let named = path.clone();
        let mut open = move || {
            let database = builder(options).create_with_backend(backend());
            database.map_err(|source| OpenError::of(&named, source))
        };
        let database = open()?;
        let reopener = Reopener {
            path,
            open: Box::new(open),
        };
        Self::of_database(database, reopener)
    }

    /// The namespace and the name of each app that has keys. Blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn apps(&self) -> Result<std::collections::BTreeSet<(String, String)>, KeyValueError> {
        // A key begins with both names, each followed by a NUL byte. They are empty for a shared key.
        let mut apps = std::collections::BTreeSet::new();
        let mut after = "\x01".to_owned();
        loop {
            let mut next = None;
            Ordered::scan(self, after.as_bytes(), &[u8::MAX], &mut |key| {
                let mut names = key
                    .split(|byte| *byte == 0)
                    .map(|name| String::from_utf8(name.to_vec()).ok());
                next = names.next().flatten().zip(names.next().flatten());
                next.is_none()
            })?;
            let Some((namespace, app)) = next else {
                return Ok(apps);
            };
            after = format!("{namespace}\0{app}\x01");
            apps.insert((namespace, app));
        }
    }

    fn of_database(database: Database, reopener: Reopener) -> Result<Self, OpenError> {
        let path = reopener.path.clone();
        match prepare(&database).map_err(|source| OpenError::failed(&path, source))? {
            None => return Err(OpenError::Foreign { path }),
            Some(found) if found > FORMAT_EXPIRING => return Err(OpenError::Newer { path, found }),
            Some(_) => {}
        }
        let first = Reading::of(&database).map_err(|source| OpenError::failed(&path, source))?;
        let snapshot = Arc::new(ArcSwapOption::from_pointee(first));
        let watchers = Watchers::default();
        let writer = Writer::start(database, reopener, snapshot.clone(), watchers.clone());
        let writer = writer.map_err(|source| OpenError::io(&path, source))?;
        Ok(Self {
            snapshot,
            writer,
            watchers,
        })
    }
}

/// Creates a file under a temporary name and renames it to `path`, because redb can't open a half-created file.
fn make(path: &Path, options: RedbOptions) -> Result<(), OpenError> {
    let io = |source| OpenError::io(path, source);
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    let unfinished = Path::new(&unfinished);
    match std::fs::remove_file(unfinished) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(io(error)),
        _ => {}
    }
    let database = builder(options)
        .create(unfinished)
        .map_err(|source| OpenError::of(path, source))?;
    prepare(&database).map_err(|source| OpenError::failed(path, source))?;
    drop(database);
    std::fs::rename(unfinished, path).map_err(io)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    // The rename is only durable when the folder is synced.
    File::open(folder.unwrap_or(Path::new(".")))
        .and_then(|folder| folder.sync_all())
        .map_err(io)
}

fn builder(options: RedbOptions) -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(options.cache_bytes);
    builder
}

/// Creates the tables of a new file. Returns the file's format; `None` if it is another program's database.
fn prepare(database: &Database) -> Result<Option<u64>, redb::Error> {
    let reading = database.begin_read()?;
    match reading.open_table(META) {
        Ok(meta) => return Ok(meta.get(FORMAT_KEY)?.map(|format| format.value())),
        Err(TableError::TableDoesNotExist(_)) if reading.list_tables()?.next().is_none() => {}
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    }
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    transaction.open_table(META)?.insert(FORMAT_KEY, FORMAT_PLAIN)?;
    transaction.open_table(KEYS)?;
    transaction.commit()?;
    Ok(Some(FORMAT_PLAIN))
}

impl Ordered for RedbKeyValue {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        let snapshot = self.snapshot.load();
        let table = snapshot.as_ref().ok_or(KeyValueError::Closed)?;
        if table.is_expired(key).map_err(error::storage)? {
            return Ok(None);
        }
        let value = table.keys.get(key).map_err(error::storage)?;
        Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn contains(&self, key: &[u8]) -> Result<bool, KeyValueError> {
        let snapshot = self.snapshot.load();
        let table = snapshot.as_ref().ok_or(KeyValueError::Closed)?;
        let is_stored = table.keys.get(key).map_err(error::storage)?.is_some();
        Ok(is_stored && !table.is_expired(key).map_err(error::storage)?)
    }

    fn read_time_left(&self, key: &[u8]) -> Result<Option<Duration>, KeyValueError> {
        let snapshot = self.snapshot.load();
        let table = snapshot.as_ref().ok_or(KeyValueError::Closed)?;
        table.time_left(key).map_err(error::storage)
    }

    fn scan(
        &self,
        after: &[u8],
        before: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), KeyValueError> {
        let snapshot = self.snapshot.load_full().ok_or(KeyValueError::Closed)?;
        // A cursor after the bucket's last key makes an empty range, on which redb would panic.
        if after < before {
            for entry in snapshot.keys.range(after..before).map_err(error::storage)? {
                let (key, _) = entry.map_err(error::storage)?;
                let is_skipped =
                    key.value() == after || snapshot.is_expired(key.value()).map_err(error::storage)?;
                if !is_skipped && !visit(key.value()) {
                    break;
                }
            }
        }
        Ok(())
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Written, KeyValueError>> {
        self.writer.write(write).boxed()
    }

    fn write_copy(&self, path: &Path, progress: &dyn Fn(u64) -> io::Result<()>) -> io::Result<()> {
        let keys = self
            .snapshot
            .load_full()
            .ok_or_else(|| io::Error::other(KeyValueError::Closed))?;
        copy::write(&keys, path, progress).map_err(io::Error::other)
    }

    fn watchers(&self) -> &Watchers {
        &self.watchers
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.writer.close().boxed()
    }
}
