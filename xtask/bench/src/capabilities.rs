//! Measures reads from a store. The guest `bench` makes a hundred reads in one invocation. The baseline makes the same
//! reads directly with the store's crate, and keeps redb's table and SQLite's prepared statement open.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use redb::{ReadableDatabase as _, ReadableTable as _};
use rusqlite::Connection;
use serde_json::{Value, json};
use wasmtime::error::Context as _;
use wasmtime::{Result, ensure};
use weft_capabilities::key_value::Bucket;
use weft_compose::Capability;
use weft_compose::LinkTarget;
use weft_compose::encoding::VERSION;
use weft_compose::record::ProviderRecord;
use weft_providers::Provider;

use crate::rounds::{Pairs, round, us};
use crate::weft::{Link, Providers, Target, Weft, provider_name};

pub(crate) const INTERFACE: &str = "weft:bench/measure";
/// All rows fit into the stores' caches, so the disk is not measured.
const ROWS: u32 = 10_000;
const READS: u32 = 100;
const KEYS: redb::TableDefinition<'_, &[u8], &[u8]> = redb::TableDefinition::new("keys");
const CACHE_BYTES: usize = 16 << 20;

pub(crate) async fn measure(weft: &Weft, data: &Path, rounds: usize) -> Result<Value> {
    let folder = data.join("bench");
    std::fs::create_dir_all(&folder)?;
    let providers = Providers::from([
        open("keys", Capability::KeyValue, "redb", &[], &folder)?,
        open("rows", Capability::Sql, "sqlite", &[], &folder)?,
    ]);
    let links = [
        link("bench", "wasi:keyvalue", "keys")?,
        link("bench", "weft:sql", "rows")?,
    ];
    let guests = vec![("bench", weft.load("bench").await?)];
    let state = weft.state(guests, &links, &providers)?;
    let target = |name| Target::new(weft, &state, "bench", (INTERFACE, name));
    let rows: u32 = target("fill")?.call((ROWS,)).await?;
    ensure!(rows == ROWS, "the guest stored {rows} rows");

    let gets = target("gets")?;
    let selects = target("selects")?;
    let redb = Redb::new(&folder)?;
    let sqlite = Sqlite::new(&folder)?;
    let mut key_value = Pairs::default();
    let mut sql = Pairs::default();
    let picks = Picks::default();
    for _ in 0..rounds {
        key_value.add(
            round(async || each(redb.read(&picks.next())?)).await?,
            round(async || each(gets.call((picks.next(),)).await?)).await?,
        );
        sql.add(
            round(async || each(sqlite.read(&picks.next())?)).await?,
            round(async || each(selects.call((picks.next(),)).await?)).await?,
        );
    }
    for provider in providers.values() {
        provider.close().await;
    }
    Ok(json!({ "redb_get_us": key_value.report(), "sqlite_select_us": sql.report() }))
}

/// Converts the total nanoseconds of all reads to microseconds per read.
fn each(nanos: u64) -> Result<Vec<f64>> {
    Ok(vec![us(nanos) / f64::from(READS)])
}

pub(crate) fn open(
    name: &str,
    capability: Capability,
    backend: &str,
    config: &[(&str, &str)],
    folder: &Path,
) -> Result<(weft_compose::ProviderName, Arc<Provider>)> {
    let record = ProviderRecord {
        v: VERSION,
        name: provider_name(name)?,
        revision: 1,
        capability,
        backend: backend.to_owned(),
        config: config
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect(),
        allow_from: Vec::new(),
        command: None,
        host: None,
        has_files: false,
        database: None,
        region: None,
        backup: None,
        exports: Default::default(),
    };
    let provider = Provider::open(&record, folder)?;
    Ok((record.name, Arc::new(provider)))
}

pub(crate) fn link(guest: &'static str, interface: &'static str, provider: &str) -> Result<Link<'static>> {
    let target = LinkTarget::Provider {
        name: provider_name(provider)?,
        bucket: None,
        shared: false,
    };
    Ok((guest, interface, target))
}

/// Generates row numbers in a scattered order, so that a store cannot benefit from locality.
#[derive(Default)]
struct Picks(Cell<u32>);

impl Picks {
    /// A prime that does not divide [`ROWS`], so that all rows are used.
    const STEP: u32 = 7_919;

    fn next(&self) -> Vec<u32> {
        let picks = (0..READS).map(|_| self.0.replace((self.0.get() + Self::STEP) % ROWS));
        picks.collect()
    }
}

fn key(row: u32) -> String {
    format!("row-{row:08}")
}

fn value(row: u32) -> String {
    format!("{row:0100}")
}

struct Redb {
    keys: redb::ReadOnlyTable<&'static [u8], &'static [u8]>,
    // Dropped after the table.
    _database: redb::Database,
}

impl Redb {
    fn new(folder: &Path) -> Result<Self> {
        let database = redb::Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(folder.join("bare.redb"))?;
        let writing = database.begin_write()?;
        {
            let mut keys = writing.open_table(KEYS)?;
            for row in 0..ROWS {
                keys.insert(&stored_key(row)?[..], value(row).as_bytes())?;
            }
        }
        writing.commit()?;
        Ok(Self {
            keys: database.begin_read()?.open_table(KEYS)?,
            _database: database,
        })
    }

    /// The duration of all reads in nanoseconds.
    fn read(&self, rows: &[u32]) -> Result<u64> {
        let keys: Vec<_> = rows.iter().map(|row| stored_key(*row)).collect::<Result<_>>()?;
        let started = Instant::now();
        for key in &keys {
            let value = self.keys.get(&key[..])?.map(|value| value.value().to_vec());
            ensure!(value.is_some_and(|value| value.len() == 100), "a key is missing");
        }
        nanos(started)
    }
}

/// A key that is as long as the actor's key is in the store.
fn stored_key(row: u32) -> Result<Vec<u8>> {
    Ok(Bucket::scoped("bench", "bench", "default").key(&key(row))?)
}

struct Sqlite(Connection);

impl Sqlite {
    fn new(folder: &Path) -> Result<Self> {
        let mut sqlite = Connection::open(folder.join("bare.sqlite3"))?;
        sqlite.execute_batch(
            "pragma journal_mode = wal; \
             create table if not exists rows (key text primary key, value text not null) without rowid",
        )?;
        let writing = sqlite.transaction()?;
        for row in 0..ROWS {
            writing.execute(
                "insert or replace into rows values (?1, ?2)",
                (key(row), value(row)),
            )?;
        }
        writing.commit()?;
        Ok(Self(sqlite))
    }

    /// The duration of all reads in nanoseconds.
    fn read(&self, rows: &[u32]) -> Result<u64> {
        let keys: Vec<_> = rows.iter().map(|row| key(*row)).collect();
        let mut select = self.0.prepare_cached("select value from rows where key = ?1")?;
        let started = Instant::now();
        for key in &keys {
            let value: String = select.query_row([key], |row| row.get(0))?;
            ensure!(value.len() == 100, "a row is missing");
        }
        nanos(started)
    }
}

pub(crate) fn nanos(since: Instant) -> Result<u64> {
    u64::try_from(since.elapsed().as_nanos()).context("a round took centuries")
}
