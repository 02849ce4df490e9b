//! Key-value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use weft_capabilities::{
    Bucket, Changes, KeyUpdate, KeyValue, KeyValueError, MemoryKeyValue, Swap, Watch, conformance,
};
use weft_nats::{BackupFile, BucketOptions, NatsKeyValue, NatsOptions};
use weft_servers::{Nats, Proxy};

use super::{LONG, ask, bare, bucket, open, open_at, retry_while_unavailable};

/// The largest value needs this.
const LARGE: &str = "max_payload: 9MB";

#[tokio::test(flavor = "multi_thread")]
async fn lists_its_buckets_and_their_keys() {
    let server = Nats::start_with_jetstream("");
    conformance::key_value_buckets(&open(&NatsOptions::new(server.url()))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expires_single_keys() {
    let server = Nats::start_with_jetstream("");
    let options = NatsOptions::new(server.url());
    conformance::key_expiry(&open(&options)).await;
    let ttl = std::time::Duration::from_secs(7_200);
    let bucket = BucketOptions {
        name: "with-ttl".to_owned(),
        ttl: Some(ttl),
        ..BucketOptions::default()
    };
    conformance::key_expiry_within_store_ttl(&NatsKeyValue::open(&options, bucket).unwrap(), ttl).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_the_size_of_its_stream() {
    let server = Nats::start_with_jetstream("");
    let store = NatsKeyValue::open(&NatsOptions::new(server.url()), BucketOptions::default()).unwrap();
    store
        .set(
            &Bucket::scoped("default", "shop", "b"),
            "k",
            vec![1; 5_000].into(),
        )
        .await
        .unwrap();
    assert!((5_000..6_000).contains(&store.usage().await.unwrap().bytes));
}

#[tokio::test(flavor = "multi_thread")]
async fn key_watches() {
    let server = Nats::start_with_jetstream("");
    let count = AtomicU32::new(0);
    conformance::key_watches(|| {
        let bucket = BucketOptions {
            name: format!("bucket-{}", count.fetch_add(1, Ordering::Relaxed)),
            ..BucketOptions::default()
        };
        Arc::new(NatsKeyValue::open(&NatsOptions::new(server.url()), bucket).unwrap())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_watch_redelivers_changes_until_handled_even_after_a_pause() {
    redelivers_changes(1, 1).await;
    redelivers_changes(2, 0).await;
}

/// `markers` is the number of messages that a delete leaves while no key is watched.
async fn redelivers_changes(history: u64, markers: usize) {
    let server = Nats::start_with_jetstream("");
    crate::deletes::create_plain_bucket(&server, history).await;
    let store = open_at(server.url());
    let watch = async || store.watch(&bucket(), Watch::new("", "g")).await.unwrap();
    let next = async |changes: &mut Changes| {
        let change = tokio::time::timeout(LONG, changes.next()).await;
        change.expect("no change was notified").expect("the watch ended")
    };
    store.set(&bucket(), "old", "v".into()).await.unwrap();
    store.delete(&bucket(), "old").await.unwrap();
    let client = bare(&server).await;
    let subjects = async || {
        let info = ask(
            &client,
            "STREAM.INFO.KV_weft",
            serde_json::json!({ "subjects_filter": ">" }),
        )
        .await;
        info["state"]["subjects"]
            .as_object()
            .map_or(0, |subjects| subjects.len())
    };
    assert_eq!(subjects().await, markers);
    let mut changes = watch().await;
    store.set(&bucket(), "k", "1".into()).await.unwrap();
    let change = next(&mut changes).await;
    assert_eq!((change.attempt, change.is_retried_on_failure()), (1, true));
    change.nak(Duration::from_millis(1)).await.unwrap();
    let change = next(&mut changes).await;
    assert_eq!((change.attempt, change.key.as_str()), (2, "k"));
    change.ack().await.unwrap();
    drop(changes);
    store.set(&bucket(), "k", "2".into()).await.unwrap();
    store.delete(&bucket(), "k").await.unwrap();
    store.set(&bucket(), "l", "1".into()).await.unwrap();
    let mut changes = watch().await;
    let mut told = Vec::new();
    for _ in 0..2 {
        let change = next(&mut changes).await;
        told.push((change.key.clone(), change.value.is_some()));
        change.ack().await.unwrap();
    }
    // The first watch may have returned one of them.
    told.sort();
    assert_eq!(told, [("k".to_owned(), false), ("l".to_owned(), true)]);
    assert!(
        (2..=2 + markers).contains(&subjects().await),
        "the key and the marker or tombstone"
    );
    // Another host finds out that keys are watched.
    let other = open_at(server.url());
    other.delete(&bucket(), "l").await.unwrap();
    let change = next(&mut changes).await;
    assert_eq!((change.key.as_str(), change.value.is_some()), ("l", false));
    change.ack().await.unwrap();
    store.set(&bucket(), "l", "1".into()).await.unwrap();
    let keys = store.list_keys(&bucket(), None, 10).await.unwrap().keys;
    assert_eq!(keys, ["l"]);
    let change = next(&mut changes).await;
    assert_eq!(change.key, "l");
    // A watch that ends returns its unsettled changes, so that the next one need not wait for their timeout.
    store.set(&bucket(), "m", "1".into()).await.unwrap();
    drop((change, changes));
    let mut changes = watch().await;
    let mut told = Vec::new();
    for _ in 0..2 {
        let change = tokio::time::timeout(Duration::from_secs(20), changes.next()).await;
        let change = change.expect("the change was not redelivered in time").unwrap();
        told.push(change.key.clone());
        change.ack().await.unwrap();
    }
    told.sort();
    assert_eq!(told, ["l", "m"]);
}

/// Regression test: the limit was checked before a watch was set up, but the watch was only counted afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn concurrently_started_nats_watches_respect_the_limit() {
    const WATCHES_MAX: usize = 256;
    let server = Nats::start_with_jetstream("");
    let options = NatsOptions {
        timeout: LONG,
        ..NatsOptions::new(server.url())
    };
    let store = open(&options);
    let bucket = bucket();
    let watch = || store.watch(&bucket, Watch::new("", "g"));
    // It creates the consumer, which the others share.
    let first = watch().await.unwrap();
    let others = futures::future::join_all((0..WATCHES_MAX + 7).map(|_| watch())).await;
    let (watches, refused): (Vec<_>, Vec<_>) = others.into_iter().partition(Result::is_ok);
    assert_eq!((watches.len(), refused.len()), (WATCHES_MAX - 1, 8));
    for error in refused.into_iter().filter_map(Result::err) {
        assert!(error.to_string().contains("limit of 256 watches"), "{error}");
    }
    drop((first, watches));
    retry_while_unavailable(async || watch().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ttl_expires_keys_and_a_bucket_with_another_ttl_is_reported() {
    let server = Nats::start_with_jetstream("");
    let ttl = Duration::from_secs(1);
    let open = |ttl| {
        let bucket = BucketOptions {
            ttl,
            ..BucketOptions::default()
        };
        NatsKeyValue::open(&NatsOptions::new(server.url()), bucket).unwrap()
    };
    conformance::key_value_expiry(&open(Some(ttl)), ttl).await;
    // Without a TTL, the store accepts the bucket as it is.
    open(None).set(&bucket(), "k", "v".into()).await.unwrap();
    let other = open(Some(ttl * 2));
    let refused = once_it_is_refused(&other).await;
    assert!(refused.contains("keeps values for 1s, not for 2s"), "{refused}");
}

/// The error of a store whose bucket can't be used.
async fn once_it_is_refused(store: &NatsKeyValue) -> String {
    let tries = async {
        loop {
            let refused = store.get(&bucket(), "k").await.unwrap_err().to_string();
            if refused.contains("bucket") {
                return refused;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LONG, tries).await.unwrap()
}

#[tokio::test]
async fn keys_can_be_read_by_other_nats_clients() {
    let server = Nats::start_with_jetstream("");
    let store = open_at(server.url());
    store.set(&bucket(), "item-1", "a rug".into()).await.unwrap();
    let client = bare(&server).await;
    let subject = "$JS.API.DIRECT.GET.KV_weft.$KV.weft.default.shop.items.item-1";
    let found = client.request(subject, "".into()).await.unwrap();
    assert_eq!(found.payload, "a rug");

    // Other clients delete by a marker. It is no value, and a new value may follow it.
    let mut headers = async_nats::HeaderMap::new();
    headers.insert("KV-Operation", "DEL");
    let subject = "$KV.weft.default.shop.items.item-1";
    client
        .request_with_headers(subject, headers, "".into())
        .await
        .unwrap();
    assert_eq!(store.get(&bucket(), "item-1").await.unwrap(), None);
    let swap = store
        .compare_and_swap(&bucket(), "item-1", None, "another".into())
        .await;
    assert_eq!(swap.unwrap(), Swap::Done);
    assert_eq!(store.get(&bucket(), "item-1").await.unwrap().unwrap(), "another");
}

#[tokio::test]
async fn value_over_the_servers_limit_is_refused_naming_the_limit() {
    let server = Nats::start_with_jetstream("max_payload: 64KB");
    let store = open_at(server.url());
    let error = store
        .set(&bucket(), "k", vec![7; 70_000].into())
        .await
        .unwrap_err();
    let is_told =
        matches!(&error, KeyValueError::TooLarge { len: 70_000, len_max, .. } if *len_max == 64 << 10);
    assert!(is_told, "{error:?}");
}

#[tokio::test]
async fn full_key_value_bucket_reports_that_it_is_full() {
    let server = Nats::start_with_jetstream("");
    let client = bare(&server).await;
    let config = serde_json::json!({
        "name": "KV_weft",
        "subjects": ["$KV.weft.>"],
        "max_msgs_per_subject": 1,
        "max_bytes": 4_096,
        "discard": "new",
        "allow_direct": true,
    });
    ask(&client, "STREAM.CREATE.KV_weft", config).await;
    let store = open_at(server.url());
    let error = store
        .set(&bucket(), "k", vec![7; 8_000].into())
        .await
        .unwrap_err();
    assert!(
        matches!(error, KeyValueError::Full { bytes_max: 4_096 }),
        "{error:?}"
    );
    store.set(&bucket(), "k", "v".into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_of_one_key_lose_no_change() {
    let server = Nats::start_with_jetstream("");
    open_at(server.url()).increment(&bucket(), "n", 0).await.unwrap();

    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let store = open_at(server.url());
        tasks.spawn(async move {
            let mut done = 0;
            for _ in 0..50 {
                match store.increment(&bucket(), "n", 1).await {
                    Ok(_) => done += 1,
                    Err(KeyValueError::Overloaded) => {}
                    Err(error) => panic!("{error:?}"),
                }
            }
            done
        });
    }
    let done: i64 = tasks.join_all().await.into_iter().sum();
    assert!(done > 0, "no increment succeeded");
    assert_eq!(
        open_at(server.url()).increment(&bucket(), "n", 0).await.unwrap(),
        done
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn loses_no_acknowledged_write_when_the_server_is_killed_under_load() {
    let mut server = Nats::start_with_jetstream("");
    let store = Arc::new(open_at(server.url()));
    store.set(&bucket(), "n", "0".into()).await.unwrap();
    let mut tasks = JoinSet::new();
    for task in 0..8 {
        let store = store.clone();
        tasks.spawn(async move {
            let mut done = 0;
            let mut unknown = 0;
            while done < 100 {
                // Deleted keys stay deleted, too.
                let key = format!("{task}-{done}");
                let turn = async {
                    store.increment(&bucket(), "n", 1).await?;
                    done += 1;
                    store.set(&bucket(), &key, "v".into()).await?;
                    store.delete(&bucket(), &key).await?;
                    assert!(!store.exists(&bucket(), &key).await?, "{key} still exists");
                    Ok(())
                };
                match turn.await {
                    Ok(()) => {}
                    Err(KeyValueError::Unavailable(_)) => {
                        unknown += 1;
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                    Err(error) => panic!("{error:?}"),
                }
            }
            (done, unknown)
        });
    }
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        server.kill();
        server.restart();
        retry_while_unavailable(async || store.get(&bucket(), "n").await).await;
    }
    let counts = tokio::time::timeout(LONG, tasks.join_all()).await.unwrap();
    let done: i64 = counts.iter().map(|(done, _)| done).sum();
    let unknown: i64 = counts.iter().map(|(_, unknown)| unknown).sum();
    let sum = store.increment(&bucket(), "n", 0).await.unwrap();
    assert!(
        (done..=done + unknown).contains(&sum),
        "{done} <= {sum} <= {}",
        done + unknown
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_calls_end_at_their_timeout_during_a_network_outage_and_recover() {
    let server = Nats::start_with_jetstream("");
    let proxy = Proxy::to(server.port());
    let options = NatsOptions {
        timeout: Duration::from_millis(300),
        ..NatsOptions::new(format!("nats://127.0.0.1:{}", proxy.port()))
    };
    let store = open(&options);
    retry_while_unavailable(async || store.set(&bucket(), "k", "v".into()).await).await;
    proxy.cut();
    for _ in 0..5 {
        let cut = tokio::time::timeout(LONG, store.get(&bucket(), "k"))
            .await
            .unwrap();
        assert!(matches!(cut, Err(KeyValueError::Unavailable(_))), "{cut:?}");
    }
    proxy.heal();
    let value = retry_while_unavailable(async || store.get(&bucket(), "k").await).await;
    assert_eq!(value.unwrap(), "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_operations_over_the_limit_are_refused_while_the_server_is_suspended() {
    let server = Nats::start_with_jetstream("");
    let options = NatsOptions {
        timeout: Duration::from_millis(500),
        ..NatsOptions::new(server.url())
    };
    let store = Arc::new(open(&options));
    retry_while_unavailable(async || store.set(&bucket(), "k", "v".into()).await).await;
    server.freeze();
    let mut tasks = JoinSet::new();
    for _ in 0..3_000 {
        let store = store.clone();
        tasks.spawn(async move { store.get(&bucket(), "k").await });
    }
    let answers = tokio::time::timeout(LONG, tasks.join_all()).await.unwrap();
    let overloaded = answers
        .iter()
        .filter(|answer| matches!(answer, Err(KeyValueError::Overloaded)))
        .count();
    assert!(overloaded > 0, "no operation was refused");
    assert!(answers.iter().all(|answer| matches!(
        answer,
        Err(KeyValueError::Overloaded | KeyValueError::Unavailable(_))
    )));
    server.thaw();
    retry_while_unavailable(async || store.get(&bucket(), "k").await).await;
}

#[tokio::test]
async fn a_server_that_was_never_there_is_unavailable_at_once() {
    let store = open_at(format!("nats://127.0.0.1:{}", weft_servers::free_port()));
    for _ in 0..3 {
        let error = store.get(&bucket(), "k").await.unwrap_err();
        assert!(matches!(error, KeyValueError::Unavailable(_)), "{error:?}");
    }
}

#[tokio::test]
async fn server_without_jetstream_is_reported() {
    let server = Nats::start("");
    let error = open_at(server.url()).get(&bucket(), "k").await.unwrap_err();
    assert!(
        matches!(&error, KeyValueError::Unavailable(text) if text.contains("JetStream is off")),
        "{error:?}"
    );
}

#[tokio::test]
async fn more_replicas_than_servers_are_refused_with_the_reason() {
    let server = Nats::start_with_jetstream("");
    let bucket_options = BucketOptions {
        replicas: 3,
        ..BucketOptions::default()
    };
    let store = NatsKeyValue::open(&NatsOptions::new(server.url()), bucket_options).unwrap();
    let error = store.get(&bucket(), "k").await.unwrap_err();
    assert!(
        matches!(&error, KeyValueError::Unavailable(text) if text.contains("replicas")),
        "{error:?}"
    );
}

#[tokio::test]
async fn existing_stream_that_is_no_key_value_bucket_is_not_used() {
    let server = Nats::start_with_jetstream("");
    let config = serde_json::json!({ "name": "KV_weft", "subjects": ["$KV.weft.>"] });
    ask(&bare(&server).await, "STREAM.CREATE.KV_weft", config).await;
    let error = open_at(server.url()).get(&bucket(), "k").await.unwrap_err();
    assert!(
        matches!(&error, KeyValueError::Unavailable(text) if text.contains("not a key-value bucket")),
        "{error:?}"
    );
}

#[tokio::test]
async fn deleted_bucket_is_created_again() {
    let server = Nats::start_with_jetstream("");
    let store = open_at(server.url());
    store.set(&bucket(), "k", "v".into()).await.unwrap();
    let gone = ask(
        &bare(&server).await,
        "STREAM.DELETE.KV_weft",
        serde_json::json!({}),
    )
    .await;
    assert_eq!(gone["success"], true);
    let value = retry_while_unavailable(async || store.get(&bucket(), "k").await).await;
    assert_eq!(value, None);
    store.set(&bucket(), "k", "w".into()).await.unwrap();
}

#[tokio::test]
async fn nats_increment_accepts_the_same_number_texts_as_other_backends() {
    let server = Nats::start_with_jetstream("");
    let store = open_at(server.url());
    for (before, sum) in [("+5", 6), ("007", 8), ("-0", 1), ("-012", -11), ("000", 1)] {
        store.set(&bucket(), "n", before.into()).await.unwrap();
        assert_eq!(store.increment(&bucket(), "n", 1).await.unwrap(), sum, "{before}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_key_is_not_read_from_a_lagging_mirror() {
    const KEYS: usize = 20;
    let server = Nats::start_with_jetstream("");
    crate::deletes::create_plain_bucket(&server, 2).await;
    let store = open_at(server.url());
    for n in 0..KEYS {
        store.set(&bucket(), &n.to_string(), "v".into()).await.unwrap();
    }
    let client = bare(&server).await;
    // It answers direct gets like the bucket, and does not replicate purges.
    let mirror = serde_json::json!({
        "name": "MIRROR", "mirror": { "name": "KV_weft" }, "mirror_direct": true, "max_msgs_per_subject": 1,
    });
    let made = ask(&client, "STREAM.CREATE.MIRROR", mirror).await;
    assert!(made["error"].is_null(), "{made}");
    let copied = async || {
        ask(&client, "STREAM.INFO.MIRROR", serde_json::json!({})).await["state"]["messages"].as_u64()
    };
    weft_servers::eventually("all keys are copied", async || {
        copied().await == Some(KEYS as u64)
    })
    .await;
    for n in 0..KEYS {
        let key = n.to_string();
        store.delete(&bucket(), &key).await.unwrap();
        for _ in 0..5 {
            assert_eq!(store.get(&bucket(), &key).await.unwrap(), None, "{key} came back");
        }
    }
    assert_eq!(
        copied().await,
        Some(KEYS as u64),
        "the mirror has deleted them, too"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_tells_the_ttl_of_a_bucket_from_the_ttl_of_a_key() {
    let server = Nats::start_with_jetstream("");
    let bucket = Bucket::shared("b");
    let open = |name: &str| {
        let bucket = BucketOptions {
            name: name.to_owned(),
            ttl: Some(Duration::from_secs(7_200)),
            ..BucketOptions::default()
        };
        NatsKeyValue::open(&NatsOptions::new(server.url()), bucket).unwrap()
    };
    let keys = ["own", "of-bucket"].map(str::to_owned);
    let set = |ttl| KeyUpdate::Set {
        value: "1".into(),
        ttl,
    };
    let copy = async |from: &dyn KeyValue, to: &dyn KeyValue| {
        for (key, timed) in keys
            .iter()
            .zip(from.get_with_time_left(&bucket, &keys).await.unwrap())
        {
            let left = timed.expires.unwrap() - tokio::time::Instant::now();
            to.update(&bucket, key, set(left)).await.unwrap();
        }
    };
    let first = open("0");
    first
        .update(&bucket, "own", set(Duration::from_secs(600)))
        .await
        .unwrap();
    first.set(&bucket, "of-bucket", "1".into()).await.unwrap();
    // The second backup is made of restored keys.
    for (from, to) in [("0", "1"), ("1", "2")] {
        let file = Arc::new(MemoryKeyValue::default());
        copy(&open(from).for_backup(BackupFile::Written(file.clone())), &*file).await;
        copy(&*file, &open(to).for_backup(BackupFile::Restored(file.clone()))).await;
        let left = open(to).time_left(&bucket, &keys).await.unwrap();
        assert!(
            matches!(left[..], [Some(own), None] if own.as_secs() <= 600),
            "{left:?}"
        );
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn passes_the_conformance_suite() {
        let server = Nats::start_with_jetstream(LARGE);
        let count = AtomicU32::new(0);
        conformance::key_value(|| {
            let bucket = BucketOptions {
                name: format!("bucket-{}", count.fetch_add(1, Ordering::Relaxed)),
                ..BucketOptions::default()
            };
            Arc::new(NatsKeyValue::open(&NatsOptions::new(server.url()), bucket).unwrap())
        })
        .await;
    }

    /// For a bucket with several replicas, only the leader is asked, by another request.
    #[tokio::test(flavor = "multi_thread")]
    async fn conformance_suite_passes_without_direct_access_to_the_stream() {
        let server = Nats::start_with_jetstream(LARGE);
        let client = bare(&server).await;
        for n in 0..20 {
            let config = serde_json::json!({
                "name": format!("KV_bucket-{n}"),
                "subjects": [format!("$KV.bucket-{n}.>")],
                "max_msgs_per_subject": 1,
                "storage": "memory",
                "num_replicas": 1,
                "allow_direct": false,
            });
            let made = ask(&client, &format!("STREAM.CREATE.KV_bucket-{n}"), config).await;
            assert!(made.get("error").is_none(), "{made}");
        }
        let count = AtomicU32::new(0);
        conformance::key_value(|| {
            let bucket = BucketOptions {
                name: format!("bucket-{}", count.fetch_add(1, Ordering::Relaxed)),
                ..BucketOptions::default()
            };
            Arc::new(NatsKeyValue::open(&NatsOptions::new(server.url()), bucket).unwrap())
        })
        .await;
        assert!(count.into_inner() <= 20, "a bucket was made by the backend");
    }

    /// JetStream lists 100,000 subjects at once, and more in sections.
    #[tokio::test(flavor = "multi_thread")]
    async fn listing_returns_more_keys_than_one_server_page() {
        const KEYS: usize = 100_300;
        let server = Nats::start_with_jetstream("");
        let options = NatsOptions {
            timeout: LONG,
            ..NatsOptions::new(server.url())
        };
        let store = open(&options);
        store.set(&bucket(), "other", "v".into()).await.unwrap();
        let client = bare(&server).await;
        for n in 0..KEYS {
            let subject = format!("$KV.weft.default.shop.many.{n:06}");
            client.publish(subject, "".into()).await.unwrap();
        }
        let many = Bucket::scoped("default", "shop", "many");
        let last = format!("{:06}", KEYS - 1);
        retry_while_unavailable(async || {
            if store.exists(&many, &last).await? {
                Ok(())
            } else {
                Err(KeyValueError::Unavailable(String::new()))
            }
        })
        .await;
        for (after, first) in [(None, 0), (Some("050000"), 50_001), (Some("100289"), 100_290)] {
            let page = store.list_keys(&many, after, 500).await.unwrap();
            let expected: Vec<_> = (first..KEYS).take(500).map(|n| format!("{n:06}")).collect();
            assert_eq!(page.keys, expected);
            assert_eq!(page.cursor.is_some(), first + 500 < KEYS);
        }
    }
}
