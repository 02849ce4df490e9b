//! Listing of buckets.

use weft_capabilities::conformance;
use weft_redb::{RedbKeyValue, RedbOptions};

#[tokio::test(flavor = "multi_thread")]
async fn redb_lists_the_buckets_of_an_app() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbKeyValue::open(&folder.path().join("a.redb"), RedbOptions::default()).unwrap();
    conformance::key_value_buckets(&store).await;
}
