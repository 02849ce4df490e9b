//! Keeps keys in the table `weft_keys`, which the first call creates.
//!
//! Names are compared as bytes, because the default collations ignore letter case. Times come from the server's clock. An expired
//! row counts as absent until a later write removes it.

use std::cell::Cell;
use std::collections::HashMap;

use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, Params, Value};

use crate::errors::{DEADLOCK, NO_SUCH_TABLE, ends_connection, number, reason};
use crate::exports::weft::backend::buckets;
use crate::exports::weft::provider::key_value::{Error, Guest, Limit, Page, Swap};
use crate::{Backend, connection};

const CREATE: &str = "CREATE TABLE IF NOT EXISTS weft_keys (bucket VARBINARY(768), name VARBINARY(1024), value LONGBLOB NOT NULL, \
    expires_ms BIGINT, PRIMARY KEY (bucket, name), KEY (expires_ms)) ENGINE = InnoDB ROW_FORMAT = DYNAMIC";
const NOW: &str = "CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS SIGNED)";
const BATCH_LEN_MAX: usize = 16 << 20;
/// How often a write is tried that the server has rolled back because of a deadlock.
const ATTEMPTS: usize = 8;
/// One of this many writes removes expired rows, and up to ten times as many.
const WRITES_PER_CLEANING: u32 = 100;

thread_local!(static WRITES: Cell<u32> = const { Cell::new(0) });

/// The stored state of a key that exists.
#[derive(Clone, PartialEq)]
struct Entry {
    value: Vec<u8>,
    ttl_ms: Option<u64>,
}

fn is_live() -> String {
    format!("(expires_ms IS NULL OR expires_ms > {NOW})")
}

fn marks(each: &str, count: usize) -> String {
    vec![each; count].join(", ")
}

fn params(bucket: &str, keys: &[String]) -> Params {
    let keys = keys.iter().map(String::as_str);
    Vec::from_iter([bucket].into_iter().chain(keys).map(Value::from)).into()
}

fn failed(error: mysql_async::Error) -> Error {
    if ends_connection(&error) {
        Error::Unavailable(reason(&error))
    } else {
        Error::Failed(error.to_string())
    }
}

/// Repeats `work` only after the two errors after which the server has changed nothing.
fn attempt<T>(work: impl Fn() -> mysql_async::Result<T>) -> Result<T, Error> {
    for _ in 1..ATTEMPTS {
        match work() {
            Err(error) if number(&error) == Some(DEADLOCK) => {}
            Err(error) if number(&error) == Some(NO_SUCH_TABLE) => {
                connection::run(async |connection| connection.query_drop(CREATE).await).map_err(failed)?;
            }
            result => return result.map_err(failed),
        }
    }
    work().map_err(failed)
}

fn read<T: FromRow + Send + 'static>(text: &str, params: Params) -> Result<Vec<T>, Error> {
    attempt(|| connection::run_repeatable(async |connection| connection.exec(text, params.clone()).await))
}

fn write(text: &str, params: Params) -> Result<(), Error> {
    remove_expired();
    attempt(|| {
        connection::check()?;
        connection::run(async |connection| connection.exec_drop(text, params.clone()).await)
    })
}

/// A failure does no harm, because another write tries again.
fn remove_expired() {
    if WRITES
        .replace(WRITES.get().wrapping_add(1))
        .is_multiple_of(WRITES_PER_CLEANING)
    {
        let text = format!(
            "DELETE FROM weft_keys WHERE expires_ms <= {NOW} LIMIT {}",
            10 * WRITES_PER_CLEANING
        );
        let _ = connection::run(async |connection| connection.query_drop(text).await);
    }
}

/// Reads the `column` of several keys in one statement, so that it sees a batch of writes as a whole.
fn read_many<T>(column: &str, bucket: &str, keys: &[String]) -> Result<Vec<Option<T>>, Error>
where
    T: Clone,
    (Vec<u8>, T): FromRow + Send + 'static,
{
    if keys.is_empty() {
        return Ok(Vec::new());
    }

    let text = format!(
        "SELECT name, {column} FROM weft_keys WHERE bucket = ? AND name IN ({}) AND {}",
        marks("?", keys.len()),
        is_live()
    );
    let found = HashMap::<Vec<u8>, T>::from_iter(read(&text, params(bucket, keys))?);
    Ok(keys
        .iter()
        .map(|key| found.get(key.as_bytes()).cloned())
        .collect())
}

/// Lets `change` edit a key while its row is locked.
fn update<T>(
    bucket: &str,
    key: &str,
    change: impl Fn(&mut Option<Entry>) -> Result<T, Error>,
) -> Result<T, Error> {
    let edit = async |connection: &mut Conn| {
        // An absent key gets an expired row, because only a row can be locked without blocking its neighbours.
        let lock = "INSERT INTO weft_keys VALUES (?, ?, '', 0) ON DUPLICATE KEY UPDATE name = name";
        connection.exec_drop(lock, (bucket, key)).await?;
        let select = format!(
            "SELECT value, expires_ms, {NOW} FROM weft_keys WHERE bucket = ? AND name = ? FOR UPDATE"
        );
        let row = connection.exec_first(select, (bucket, key)).await?;
        let (value, expires_ms, now): (Vec<u8>, Option<u64>, u64) = row.unwrap_or((Vec::new(), Some(0), 0));

        let ttl_ms = expires_ms.map(|at| at.saturating_sub(now));
        let before = (ttl_ms != Some(0)).then_some(Entry { value, ttl_ms });
        let mut after = before.clone();
        let result = change(&mut after);

        if result.is_ok() && after != before {
            let (value, expires_ms) = after.map_or((Vec::new(), Some(0)), |entry| {
                (entry.value, entry.ttl_ms.map(|ttl| now + ttl))
            });
            let store = "UPDATE weft_keys SET value = ?, expires_ms = ? WHERE bucket = ? AND name = ?";
            connection
                .exec_drop(store, (value, expires_ms, bucket, key))
                .await?;
        }
        connection.query_drop("COMMIT").await?;
        Ok(result)
    };

    remove_expired();
    attempt(|| {
        connection::begin("READ COMMITTED")?;
        connection::run(edit).inspect_err(|_| connection::reset())
    })?
}

fn add(entry: &mut Option<Entry>, delta: i64, new_ttl_ms: Option<u64>) -> Result<i64, Error> {
    let parse = |value: &[u8]| {
        str::from_utf8(value)
            .ok()
            .filter(|text| !text.starts_with('+'))?
            .parse::<i64>()
            .ok()
    };
    let before = entry.as_ref().map_or(Some(0), |entry| parse(&entry.value));
    let sum = before
        .ok_or(Error::NotANumber)?
        .checked_add(delta)
        .ok_or(Error::OutOfRange)?;

    *entry = Some(Entry {
        value: sum.to_string().into_bytes(),
        ttl_ms: entry.as_ref().and_then(|entry| entry.ttl_ms).or(new_ttl_ms),
    });
    Ok(sum)
}

fn swap(entry: &mut Option<Entry>, expected: Option<&Vec<u8>>, new: Option<Entry>) -> Swap {
    let current = entry.as_ref().map(|entry| &entry.value);
    if current != expected {
        return Swap::Changed(current.cloned());
    }
    *entry = new;
    Swap::Done
}

impl Guest for Backend {
    fn get(bucket: String, key: String) -> Result<Option<Vec<u8>>, Error> {
        Ok(read_many("value", &bucket, &[key])?.pop().flatten())
    }

    fn set(bucket: String, key: String, value: Vec<u8>) -> Result<(), Error> {
        Self::set_many(bucket, vec![(key, value)])
    }

    fn delete(bucket: String, key: String) -> Result<(), Error> {
        Self::delete_many(bucket, vec![key])
    }

    fn exists(bucket: String, key: String) -> Result<bool, Error> {
        Ok(read_many::<u8>("1", &bucket, &[key])?.pop().flatten().is_some())
    }

    fn list_keys(bucket: String, cursor: Option<String>, limit: u64) -> Result<Page, Error> {
        let limit = limit.clamp(1, 1_000);
        let text = format!(
            "SELECT name FROM weft_keys WHERE bucket = ? AND name > ? AND {} ORDER BY name LIMIT ?",
            is_live()
        );
        let mut keys: Vec<String> = read(&text, (bucket, cursor.unwrap_or_default(), limit + 1).into())?;

        let has_more = keys.len() as u64 > limit;
        keys.truncate(limit as usize);
        let cursor = keys.last().filter(|_| has_more).cloned();
        Ok(Page { keys, cursor })
    }

    fn increment(bucket: String, key: String, delta: i64) -> Result<i64, Error> {
        update(&bucket, &key, |entry| add(entry, delta, None))
    }

    fn compare_and_swap(
        bucket: String,
        key: String,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
    ) -> Result<Swap, Error> {
        let new = Entry { value, ttl_ms: None };
        update(&bucket, &key, |entry| {
            Ok(swap(entry, expected.as_ref(), Some(new.clone())))
        })
    }

    fn get_many(bucket: String, keys: Vec<String>) -> Result<Vec<Option<Vec<u8>>>, Error> {
        // The values may not even fit into the actor's memory.
        let lens = read_many::<usize>("LENGTH(value)", &bucket, &keys)?;
        let len = lens.into_iter().flatten().fold(0, usize::saturating_add);
        if len > BATCH_LEN_MAX {
            return Err(Error::TooLarge(Limit {
                what: "batch".to_owned(),
                len: len as u64,
                max: BATCH_LEN_MAX as u64,
            }));
        }
        read_many("value", &bucket, &keys)
    }

    fn set_many(bucket: String, mut entries: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        if entries.is_empty() {
            return Ok(());
        }

        // Two batches that lock their rows in the same order cannot deadlock. The last entry of a key still wins.
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        let text = format!(
            "INSERT INTO weft_keys VALUES {} ON DUPLICATE KEY UPDATE value = VALUES(value), expires_ms = NULL",
            marks("(?, ?, ?, NULL)", entries.len())
        );
        let values = entries
            .into_iter()
            .flat_map(|(key, value)| [Value::from(&bucket), key.into(), value.into()]);
        write(&text, Vec::from_iter(values).into())
    }

    fn delete_many(bucket: String, keys: Vec<String>) -> Result<(), Error> {
        if keys.is_empty() {
            return Ok(());
        }
        let text = format!(
            "DELETE FROM weft_keys WHERE bucket = ? AND name IN ({})",
            marks("?", keys.len())
        );
        write(&text, params(&bucket, &keys))
    }

    fn set_expiring(bucket: String, key: String, value: Vec<u8>, ttl_ms: u64) -> Result<(), Error> {
        let text = format!(
            "INSERT INTO weft_keys VALUES (?, ?, ?, {NOW} + ?) ON DUPLICATE KEY UPDATE value = VALUES(value), expires_ms = VALUES(expires_ms)"
        );
        write(&text, (bucket, key, value, ttl_ms).into())
    }

    fn swap_expiring(
        bucket: String,
        key: String,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        ttl_ms: u64,
    ) -> Result<bool, Error> {
        let new = Entry {
            value,
            ttl_ms: Some(ttl_ms),
        };
        let swapped = update(&bucket, &key, |entry| {
            Ok(swap(entry, expected.as_ref(), Some(new.clone())))
        })?;
        Ok(matches!(swapped, Swap::Done))
    }

    fn increment_expiring(bucket: String, key: String, delta: i64, ttl_ms: u64) -> Result<i64, Error> {
        update(&bucket, &key, |entry| add(entry, delta, Some(ttl_ms)))
    }

    fn expire(bucket: String, key: String, ttl_ms: u64) -> Result<bool, Error> {
        update(&bucket, &key, |entry| {
            Ok(entry.as_mut().map(|entry| entry.ttl_ms = Some(ttl_ms)).is_some())
        })
    }

    fn delete_if(bucket: String, key: String, expected: Vec<u8>) -> Result<bool, Error> {
        let swapped = update(&bucket, &key, |entry| Ok(swap(entry, Some(&expected), None)))?;
        Ok(matches!(swapped, Swap::Done))
    }

    fn time_left(bucket: String, keys: Vec<String>) -> Result<Vec<Option<u64>>, Error> {
        let left = read_many::<Option<u64>>(&format!("expires_ms - {NOW}"), &bucket, &keys)?;
        Ok(left.into_iter().map(Option::flatten).collect())
    }
}

impl buckets::Guest for Backend {
    fn list_buckets(prefix: String) -> Result<Vec<String>, Error> {
        // No text contains this byte, so it sorts behind each bucket with the prefix.
        let end = [prefix.as_bytes(), &[0xff]].concat();
        let text = format!(
            "SELECT DISTINCT bucket FROM weft_keys WHERE bucket >= ? AND bucket < ? AND {} ORDER BY bucket",
            is_live()
        );
        read(&text, (prefix, end).into())
    }
}
