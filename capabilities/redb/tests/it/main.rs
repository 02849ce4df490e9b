//! Tests of the backend on a real file, which is how a host uses it.
#![cfg(test)]

mod buckets;
mod expiry;
mod power_loss;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::{fs, io};

use bytes::Bytes;
use redb::backends::FileBackend;
use redb::{BackendError, Database, StorageBackend, TableDefinition};
use weft_capabilities::{Bucket, KeyValue, KeyValueError, conformance};
use weft_redb::{OpenError, RedbKeyValue, RedbOptions};

fn open(path: &std::path::Path) -> Result<RedbKeyValue, OpenError> {
    RedbKeyValue::open(path, RedbOptions::default())
}

fn bucket() -> Bucket {
    Bucket::scoped("default", "shop", "items")
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let count = AtomicU32::new(0);
    conformance::key_value(|| {
        let name = count.fetch_add(1, Ordering::Relaxed).to_string();
        Arc::new(open(&folder.path().join(name)).unwrap())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_watches() {
    let folder = tempfile::tempdir().unwrap();
    let count = AtomicU32::new(0);
    conformance::key_watches(|| {
        let name = count.fetch_add(1, Ordering::Relaxed).to_string();
        Arc::new(open(&folder.path().join(name)).unwrap())
    })
    .await;
}

#[tokio::test]
async fn acknowledged_redb_writes_survive_close_and_drop() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    for n in 0..4 {
        let store = open(&path).unwrap();
        assert_eq!(store.increment(&bucket(), "n", 1).await.unwrap(), n + 1);
        if n % 2 == 0 {
            store.close().await;
        }
    }
}

#[tokio::test]
async fn closed_store_releases_its_file_even_while_handles_remain() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let old = open(&path).unwrap();
    assert!(matches!(open(&path), Err(OpenError::Locked { .. })));
    old.set(&bucket(), "k", "v".into()).await.unwrap();
    old.close().await;
    let new = open(&path).unwrap();
    assert_eq!(new.get(&bucket(), "k").await.unwrap().unwrap(), "v");
    assert!(matches!(
        old.get(&bucket(), "k").await,
        Err(KeyValueError::Closed)
    ));
}

#[tokio::test]
async fn cancelled_write_completes_before_the_store_closes() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let store = open(&path).unwrap();
    let bucket = bucket();
    for n in 0..20 {
        let key = n.to_string();
        let mut write = store.set(&bucket, &key, Bytes::new());
        assert!(futures::poll!(&mut write).is_pending());
    }
    store.close().await;
    let keys = open(&path)
        .unwrap()
        .list_keys(&bucket, None, 100)
        .await
        .unwrap()
        .keys;
    assert_eq!(keys.len(), 20);
}

#[test]
fn says_what_is_wrong_with_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);

    fs::write(at("foreign"), "SQLite format 3\0".repeat(1_000)).unwrap();
    assert!(matches!(open(&at("foreign")), Err(OpenError::Foreign { .. })));
    fs::write(at("short"), "x").unwrap();
    assert!(matches!(open(&at("short")), Err(OpenError::Foreign { .. })));

    drop(open(&at("cut")).unwrap());
    let whole = fs::read(at("cut")).unwrap();
    fs::write(at("cut"), &whole[..whole.len() / 2]).unwrap();
    let error = open(&at("cut")).err().unwrap();
    assert!(
        matches!(error, OpenError::Damaged { .. } | OpenError::Failed { .. }),
        "{error:?}"
    );

    let newer = Database::create(at("newer")).unwrap();
    let transaction = newer.begin_write().unwrap();
    let meta = TableDefinition::<&str, u64>::new("meta");
    transaction.open_table(meta).unwrap().insert("format", 3).unwrap();
    transaction.commit().unwrap();
    drop(newer);
    let error = open(&at("newer")).err().unwrap();
    assert!(matches!(error, OpenError::Newer { found: 3, .. }), "{error:?}");
    assert!(error.to_string().contains("use the version that wrote the file"));

    assert!(matches!(
        open(&at("no/such/folder")),
        Err(OpenError::Failed { .. })
    ));
}

/// A file on a disk that is temporarily full.
#[derive(Debug)]
struct OnFullDisk {
    file: FileBackend,
    is_full: Arc<AtomicBool>,
}

impl StorageBackend for OnFullDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.is_full.load(Ordering::Relaxed) && len > self.file.len()? {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }
}

/// Regression: after its disk had been full for a moment, a store refused all writes, and reads of uncached keys, until
/// its host was restarted.
#[tokio::test]
async fn redb_store_on_a_full_disk_stays_readable_and_recovers() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let is_full = Arc::new(AtomicBool::new(false));
    let told = is_full.clone();
    let backend = move || {
        let mut options = fs::OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        OnFullDisk {
            file: FileBackend::new(options.open(&path).unwrap()),
            is_full: told.clone(),
        }
    };
    let options = RedbOptions {
        cache_bytes: 64 << 10,
    };
    let store = RedbKeyValue::open_backend(backend, "a", options).unwrap();
    let bucket = bucket();
    let large = Bytes::from(vec![b'x'; 1 << 20]);
    let mut answered = Vec::new();
    for _ in 0..3 {
        is_full.store(true, Ordering::Relaxed);
        // Fill the store until the file would have to grow.
        let refused = loop {
            let key = format!("{:03}", answered.len());
            match store.set(&bucket, &key, large.clone()).await {
                Ok(()) => answered.push(key),
                Err(error) => break error,
            }
            assert!(answered.len() < 100, "the disk was never full");
        };
        assert!(matches!(refused, KeyValueError::Full { .. }), "{refused:?}");
        for key in &answered {
            assert_eq!(store.get(&bucket, key).await.unwrap().unwrap(), large);
        }
        is_full.store(false, Ordering::Relaxed);
        let key = format!("{:03}", answered.len());
        store.set(&bucket, &key, large.clone()).await.unwrap();
        answered.push(key);
    }
    let keys = store.list_keys(&bucket, None, 1_000).await.unwrap().keys;
    assert_eq!(keys, answered);
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn full_disk_refuses_only_writes() {
        if let Some(disk) = weft_servers::small_disk(16) {
            conformance::full_key_value(&open(&disk.join("store")).unwrap()).await;
        }
    }
}
