//! Keys with a TTL, in a real file.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::join_all;
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, ReadableTableMetadata as _, TableDefinition,
};
use weft_capabilities::{KeyUpdate, KeyValue, conformance};

use super::{bucket, open};

const HOUR: Duration = Duration::from_secs(3_600);

async fn set(store: &dyn KeyValue, key: &str, ttl: Duration) {
    let value = vec![1; 100].into();
    store
        .update(&bucket(), key, KeyUpdate::Set { value, ttl })
        .await
        .unwrap();
}

/// The format of a closed file, and the number of its keys.
fn format_and_len(path: &Path) -> (u64, u64) {
    let database = Database::open(path).unwrap();
    let reading = database.begin_read().unwrap();
    let meta = reading
        .open_table(TableDefinition::<&str, u64>::new("meta"))
        .unwrap();
    let keys = reading
        .open_table(TableDefinition::<&[u8], &[u8]>::new("keys"))
        .unwrap();
    (meta.get("format").unwrap().unwrap().value(), keys.len().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn expires_single_keys() {
    let folder = tempfile::tempdir().unwrap();
    conformance::key_expiry(&open(&folder.path().join("store")).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ttls_survive_a_restart_and_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let [original, backup] = ["original", "backup"].map(|name| folder.path().join(name));
    let store = open(&original).unwrap();
    let short = Duration::from_millis(300);
    store.set(&bucket(), "plain", "v".into()).await.unwrap();
    set(&store, "long", HOUR).await;
    set(&store, "short", short).await;
    store.copy_to(&backup, &|_| Ok(())).unwrap();
    drop(store);
    tokio::time::sleep(short).await;
    for path in [original, backup] {
        assert_eq!(
            format_and_len(&path).0,
            2,
            "a version without expiry must refuse the file"
        );
        let store = open(&path).unwrap();
        let keys = store.list_keys(&bucket(), None, 10).await.unwrap().keys;
        assert_eq!(keys, ["long", "plain"]);
        let left = store.time_left(&bucket(), &keys).await.unwrap();
        assert!(
            left[0].is_some_and(|left| left > HOUR / 2 && left < HOUR) && left[1].is_none(),
            "{left:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_keys_leave_the_file_without_further_writes() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store");
    let store = open(&path).unwrap();
    store.set(&bucket(), "plain", "v".into()).await.unwrap();
    // More keys than one commit removes.
    for round in 0..5 {
        let keys: Vec<_> = (0..500).map(|n| format!("{round}-{n}")).collect();
        join_all(keys.iter().map(|key| set(&store, key, Duration::from_secs(1)))).await;
    }
    drop(store);
    let until = Instant::now() + Duration::from_secs(60);
    while format_and_len(&path) != (2, 1) {
        assert!(Instant::now() < until, "{:?}", format_and_len(&path));
        let _store = open(&path).unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}
