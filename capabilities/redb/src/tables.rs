//! The tables of a file, as readers and the writer see them.
//!
//! A key with a TTL also has an entry in [`EXPIRY`] and in [`DUE`]. It counts as deleted from the time in those entries
//! on, and the writer removes it soon afterwards. Times are read from the wall clock, because they must outlast the
//! process.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use redb::{
    Database, ReadOnlyTable, ReadableDatabase as _, ReadableTable, ReadableTableMetadata as _, StorageError,
    TableDefinition, TableError, WriteTransaction,
};
use weft_capabilities::KeyValueError;
use weft_capabilities::key_value::expiry::{Expiry, millis};
use weft_capabilities::ordered::Table;

/// The keys of all buckets. A bucket is a prefix, so their number does not matter.
pub(crate) const KEYS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("keys");
/// When each key with a TTL expires, in milliseconds since 1970.
const EXPIRY: TableDefinition<'_, &[u8], u64> = TableDefinition::new("expiry");
/// The entries of [`EXPIRY`] in the order of their times.
const DUE: TableDefinition<'_, (u64, &[u8]), ()> = TableDefinition::new("due");
/// Metadata of the file.
pub(crate) const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
/// The entry of [`META`] with the file's format.
pub(crate) const FORMAT_KEY: &str = "format";
/// The format of a file in which no key has had a TTL.
pub(crate) const FORMAT_PLAIN: u64 = 1;
/// The format of a file in which a key has had a TTL.
pub(crate) const FORMAT_EXPIRING: u64 = 2;

pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

fn due_in(expiry: &impl ReadableTable<&'static [u8], u64>, key: &[u8]) -> Result<Option<u64>, StorageError> {
    Ok(expiry.get(key)?.map(|due| due.value()))
}

/// The tables as of one commit.
pub(crate) struct Reading {
    pub(crate) keys: ReadOnlyTable<&'static [u8], &'static [u8]>,
    /// `None` if no key has a TTL, so that reads of such a store need one lookup.
    expiry: Option<ReadOnlyTable<&'static [u8], u64>>,
    /// When the next key expires.
    pub(crate) first_due: Option<u64>,
}

impl Reading {
    pub(crate) fn of(database: &Database) -> Result<Self, redb::Error> {
        let transaction = database.begin_read()?;
        let first_due = match transaction.open_table(DUE) {
            Ok(due) => due.first()?.map(|(entry, _)| entry.value().0),
            Err(TableError::TableDoesNotExist(_)) => None,
            Err(error) => return Err(error.into()),
        };
        Ok(Self {
            keys: transaction.open_table(KEYS)?,
            expiry: first_due.map(|_| transaction.open_table(EXPIRY)).transpose()?,
            first_due,
        })
    }

    /// When a key expires or has expired, if it has a TTL.
    pub(crate) fn due(&self, key: &[u8]) -> Result<Option<u64>, StorageError> {
        self.expiry
            .as_ref()
            .map_or(Ok(None), |expiry| due_in(expiry, key))
    }

    pub(crate) fn is_expired(&self, key: &[u8]) -> Result<bool, StorageError> {
        let Some(first_due) = self.first_due else {
            return Ok(false);
        };
        let now = now_ms();
        Ok(first_due <= now && self.due(key)?.is_some_and(|due| due <= now))
    }

    pub(crate) fn time_left(&self, key: &[u8]) -> Result<Option<Duration>, StorageError> {
        let left = self.due(key)?.map(|due| due.saturating_sub(now_ms()));
        Ok(left.filter(|left| *left > 0).map(Duration::from_millis))
    }
}

/// The tables during a write transaction.
pub(crate) struct Writing<'t> {
    transaction: &'t WriteTransaction,
    keys: redb::Table<'t, &'static [u8], &'static [u8]>,
    /// `None` as long as no key has a TTL.
    expiring: Option<Expiring<'t>>,
    /// When the transaction began. It uses one time, so that a key cannot expire between two steps of a write.
    now: u64,
}

struct Expiring<'t> {
    expiry: redb::Table<'t, &'static [u8], u64>,
    due: redb::Table<'t, (u64, &'static [u8]), ()>,
}

impl<'t> Expiring<'t> {
    fn open(transaction: &'t WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            expiry: transaction.open_table(EXPIRY)?,
            due: transaction.open_table(DUE)?,
        })
    }
}

/// Why a write failed.
pub(crate) enum Failed {
    /// Only this write is refused.
    Refused(KeyValueError),
    /// The file failed, and so does the whole transaction.
    Storage(redb::Error),
}

impl From<KeyValueError> for Failed {
    fn from(error: KeyValueError) -> Self {
        Self::Refused(error)
    }
}

impl From<StorageError> for Failed {
    fn from(error: StorageError) -> Self {
        Self::Storage(error.into())
    }
}

impl<'t> Writing<'t> {
    /// Opens the tables. `has_ttls` says whether any key has a TTL.
    pub(crate) fn open(transaction: &'t WriteTransaction, has_ttls: bool) -> Result<Self, redb::Error> {
        Ok(Self {
            transaction,
            keys: transaction.open_table(KEYS)?,
            expiring: has_ttls.then(|| Expiring::open(transaction)).transpose()?,
            now: now_ms(),
        })
    }

    fn due(&self, key: &[u8]) -> Result<Option<u64>, StorageError> {
        self.expiring
            .as_ref()
            .map_or(Ok(None), |tables| due_in(&tables.expiry, key))
    }

    /// Sets a key's value, and the time at which it expires.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], due: Option<u64>) -> Result<(), redb::Error> {
        self.keys.insert(key, value)?;
        self.clear_due(key)?;
        if let Some(due) = due {
            let tables = match &mut self.expiring {
                Some(tables) => tables,
                none => none.insert(Expiring::open(self.transaction)?),
            };
            tables.expiry.insert(key, due)?;
            tables.due.insert((due, key), ())?;
        }
        Ok(())
    }

    /// Removes a key's TTL, and returns the time at which the key would have expired.
    fn clear_due(&mut self, key: &[u8]) -> Result<Option<u64>, StorageError> {
        let Some(tables) = &mut self.expiring else {
            return Ok(None);
        };
        let due = tables.expiry.remove(key)?.map(|due| due.value());
        if let Some(due) = due {
            tables.due.remove((due, key))?;
        }
        Ok(due)
    }

    /// Removes at most `len_max` expired keys. Returns whether more are left.
    pub(crate) fn remove_expired(&mut self, len_max: usize) -> Result<bool, StorageError> {
        let Some(tables) = &mut self.expiring else {
            return Ok(false);
        };
        for _ in 0..len_max {
            let first = tables.due.first()?.map(|(entry, _)| {
                let (due, key) = entry.value();
                (due, key.to_vec())
            });
            let Some((due, key)) = first.filter(|(due, _)| *due <= self.now) else {
                return Ok(false);
            };
            tables.due.remove((due, &key[..]))?;
            tables.expiry.remove(&key[..])?;
            self.keys.remove(&key[..])?;
        }
        Ok(true)
    }

    /// Closes the tables, and records the format that the file now has.
    pub(crate) fn finish(self) -> Result<(), redb::Error> {
        if let Some(tables) = &self.expiring
            && !tables.due.is_empty()?
        {
            let mut meta = self.transaction.open_table(META)?;
            if meta
                .get(FORMAT_KEY)?
                .is_none_or(|stored| stored.value() != FORMAT_EXPIRING)
            {
                meta.insert(FORMAT_KEY, FORMAT_EXPIRING)?;
            }
        }
        Ok(())
    }
}

impl Table for Writing<'_> {
    type Error = Failed;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failed> {
        if self.due(key)?.is_some_and(|due| due <= self.now) {
            return Ok(None);
        }
        Ok(self
            .keys
            .get(key)?
            .map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn has_ttl(&self, key: &[u8]) -> Result<bool, Failed> {
        Ok(self.due(key)?.is_some_and(|due| due > self.now))
    }

    fn set(&mut self, entries: &[(Vec<u8>, Bytes)], expiry: Expiry) -> Result<(), Failed> {
        for (key, value) in entries {
            let due = match expiry {
                Expiry::Default => None,
                Expiry::Keep => self.due(key)?.filter(|due| *due > self.now),
                Expiry::After(ttl) => Some(self.now.saturating_add(millis(ttl))),
            };
            self.put(key, value, due).map_err(Failed::Storage)?;
        }
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, Failed> {
        let is_expired = self.clear_due(key)?.is_some_and(|due| due <= self.now);
        Ok(self.keys.remove(key)?.is_some() && !is_expired)
    }
}
