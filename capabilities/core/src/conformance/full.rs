//! The rule for a store that is full: it refuses writes, and nothing else.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::blob_store::{created, get};
use crate::messaging::Listen;
use crate::refusal::REFUSES_WRITES;
use crate::{
    BlobError, BlobStore, Bucket, KeyValue, KeyValueError, Listing, Message, Messaging, MessagingError,
    Object, Scope,
};

const VALUE_LEN: usize = 64 << 10;
/// The store of a test must be full before it has this many values.
const VALUES_MAX: usize = 1_024;
/// More refusals than any count of failures after which a client would give up on its server.
const REFUSALS: usize = 20;
/// The longest wait for freed room.
const LONG: Duration = Duration::from_secs(60);

fn value() -> Bytes {
    vec![7; VALUE_LEN].into()
}

/// Writes numbered values until `write` was refused many times. Returns the numbers that were stored.
async fn fill<E: Debug>(
    write: impl AsyncFn(usize) -> Result<(), E>,
    is_full: impl Fn(&E) -> bool,
) -> Vec<usize> {
    let mut stored = Vec::new();
    for n in 0..VALUES_MAX {
        match write(n).await {
            Ok(()) => stored.push(n),
            Err(error) => assert!(
                is_full(&error),
                "the error does not say that the store is full: {error:?}"
            ),
        }

        if n + 1 - stored.len() == REFUSALS {
            assert!(!stored.is_empty(), "the store has accepted nothing");
            return stored;
        }
    }
    panic!("the store never became full");
}

async fn until_written<E>(write: impl AsyncFn(usize) -> Result<(), E>) {
    let written = async {
        while write(VALUES_MAX).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(
        timeout(LONG, written).await.is_ok(),
        "the emptied store refuses writes"
    );
}

/// Fills an empty store that is limited to some megabytes.
///
/// # Panics
/// If the backend breaks the rule.
pub async fn full_key_value(store: &dyn KeyValue) {
    let bucket = Bucket::scoped("default", "shop", "items");
    let write = async |n: usize| store.set(&bucket, &n.to_string(), value()).await;
    let stored = fill(&write, |error| match error {
        KeyValueError::Unavailable(reason) => reason.starts_with(REFUSES_WRITES),
        error => matches!(error, KeyValueError::Full { .. }),
    })
    .await;

    let listed = store.list_keys(&bucket, None, VALUES_MAX).await.unwrap();
    assert_eq!(listed.keys.len(), stored.len());
    for key in &listed.keys {
        assert_eq!(store.get(&bucket, key).await.unwrap(), Some(value()));
    }

    let (first, others) = listed.keys.split_first().unwrap();
    store.delete(&bucket, first).await.unwrap();
    assert!(!store.exists(&bucket, first).await.unwrap());
    store.delete_many(&bucket, others).await.unwrap();
    until_written(&write).await;
}

/// Fills an empty store that is limited to some megabytes.
///
/// # Panics
/// If the backend breaks the rule.
pub async fn full_blob_store(store: &dyn BlobStore) {
    let container = created(store).await;
    let object = |n: usize| container.object(&n.to_string()).unwrap();
    let write = async |n: usize| {
        let object = object(n);
        let mut writer = store.write(Some(&object)).await?;
        writer.write(value()).await?;
        writer.commit(&object).await
    };
    let stored = fill(&write, |error| matches!(error, BlobError::Full)).await;
    let stored: Vec<Object> = stored.into_iter().map(object).collect();

    let listed = store.list_objects(&container, Listing::default()).await.unwrap();
    assert_eq!(listed.names.len(), stored.len());
    for object in &stored {
        assert_eq!(get(store, object, 0..u64::MAX).await.unwrap(), value());
    }

    store.delete_objects(&stored[..1]).await.unwrap();
    assert!(matches!(
        store.object_info(&stored[0]).await,
        Err(BlobError::NoSuchObject)
    ));
    store.delete_objects(&stored[1..]).await.unwrap();
    until_written(&write).await;
}

/// Fills a broker that stores some megabytes of messages for its groups.
///
/// # Panics
/// If the backend breaks the rule.
pub async fn full_broker(broker: &dyn Messaging) {
    let scope = Scope::scoped("default", "shop");
    let mut subscription = broker
        .subscribe(&scope, Listen::to("a").in_group("g"))
        .await
        .unwrap();
    let write = async |_: usize| broker.publish(&scope, Message::new("a", value())).await;
    let stored = fill(&write, |error| matches!(error, MessagingError::Overloaded)).await;

    for _ in stored {
        let delivery = timeout(LONG, subscription.next()).await.unwrap().unwrap();
        delivery.ack().await.unwrap();
    }
    until_written(&write).await;
}
