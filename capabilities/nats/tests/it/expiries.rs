//! An expired key does not get an earlier value back when the server crashes (nats-server#8505).

use serde_json::json;
use weft_capabilities::{KeyUpdate, KeyValue, Watch};
use weft_nats::Storage;
use weft_servers::eventually;

use super::*;

const SHORT: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

async fn update(store: &NatsKeyValue, key: &str, update: KeyUpdate) {
    store.update(&bucket(), key, update).await.unwrap();
}

async fn set_expiring(store: &NatsKeyValue, key: &str, ttl: Duration) {
    let value = "1".into();
    update(store, key, KeyUpdate::Set { value, ttl }).await;
}

/// The number of subjects that match `filter` after the bucket's prefix.
async fn subjects(server: &Nats, filter: &str) -> u64 {
    let question = json!({ "subjects_filter": format!("$KV.weft.{filter}") });
    let info = ask(&bare(server).await, "STREAM.INFO.KV_weft", question).await;
    info["total"].as_u64().unwrap()
}

async fn reminders(server: &Nats) -> u64 {
    subjects(server, "=due.>").await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_write_that_shortens_the_life_of_a_key_leaves_a_reminder() {
    let server = Nats::start_with_jetstream("");
    let store = open_at(server.url());

    for _ in 0..3 {
        set_expiring(&store, "session", HOUR).await;
        update(&store, "session", KeyUpdate::Expire { ttl: HOUR }).await;
        update(&store, "counter", KeyUpdate::Increment { delta: 1, ttl: HOUR }).await;
        store.increment(&bucket(), "counter", 1).await.unwrap();
    }
    assert_eq!(reminders(&server).await, 0);

    set_expiring(&store, "session", HOUR / 2).await;
    assert_eq!(reminders(&server).await, 1);

    let listed = store.list_keys(&bucket(), None, 10).await.unwrap();
    assert_eq!(listed.keys, ["counter", "session"]);
    assert_eq!(store.apps().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_in_memory_gets_no_reminders() {
    let server = Nats::start_with_jetstream("");
    let in_memory = BucketOptions {
        storage: Storage::Memory,
        ..BucketOptions::default()
    };
    let store = NatsKeyValue::open(&NatsOptions::new(server.url()), in_memory).unwrap();

    store.set(&bucket(), "session", "0".into()).await.unwrap();
    update(&store, "session", KeyUpdate::Expire { ttl: HOUR }).await;
    set_expiring(&store, "session", HOUR / 2).await;

    assert_eq!(subjects(&server, ">").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_full_bucket_can_be_renewed_and_shortened() {
    let server = Nats::start_with_jetstream("");
    let small = BucketOptions {
        bytes_max: Some(16 << 10),
        ..BucketOptions::default()
    };
    let store = NatsKeyValue::open(&NatsOptions::new(server.url()), small).unwrap();
    let set = async |number: u32, ttl| {
        let value = "1".into();
        let key = format!("{number:04}");
        store.update(&bucket(), &key, KeyUpdate::Set { value, ttl }).await
    };

    let mut stored = 0;
    while set(stored, HOUR).await.is_ok() {
        stored += 1;
    }
    assert!(matches!(set(stored, HOUR).await, Err(KeyValueError::Full { .. })));

    for ttl in [HOUR, HOUR / 2] {
        for number in 0..stored {
            set(number, ttl).await.unwrap();
        }
    }
}

mod slow {
    use super::*;

    /// The keys that have a value without a TTL, or with a long one, and then expire.
    const SHORTENED: [&str; 7] = [
        "set",
        "expired",
        "swapped",
        "incremented",
        "deleted",
        "long",
        "extended",
    ];

    fn open_patiently(server: &Nats, replicas: usize) -> NatsKeyValue {
        let options = NatsOptions {
            timeout: Duration::from_secs(10),
            ..NatsOptions::new(server.url())
        };
        let bucket = BucketOptions {
            replicas,
            ..BucketOptions::default()
        };
        NatsKeyValue::open(&options, bucket).unwrap()
    }

    async fn fill(store: &NatsKeyValue, key: &str) {
        let other = Bucket::scoped("default", "shop", "padding");
        store.set(&other, key, vec![0; 900_000].into()).await.unwrap();
    }

    async fn begin_other_files(store: &NatsKeyValue) {
        for _ in 0..12 {
            fill(store, "replaced").await;
        }
    }

    /// Writes the first values into a file that the server keeps, because most of it stays alive.
    async fn write_earlier_values(store: &NatsKeyValue) {
        retry_while_unavailable(async || store.set(&bucket(), "kept", "0".into()).await).await;
        for key in SHORTENED {
            match key {
                "long" => set_expiring(store, key, HOUR).await,
                _ => store.set(&bucket(), key, "0".into()).await.unwrap(),
            }
        }

        for number in 0..6 {
            fill(store, &format!("live{number}")).await;
        }
        begin_other_files(store).await;
    }

    async fn shorten_lives(store: &NatsKeyValue) {
        let swap = |expected: Option<&'static str>| KeyUpdate::Swap {
            expected: expected.map(Into::into),
            new: "1".into(),
            ttl: SHORT,
        };

        set_expiring(store, "set", SHORT).await;
        set_expiring(store, "long", SHORT).await;
        update(store, "expired", KeyUpdate::Expire { ttl: SHORT }).await;
        update(store, "swapped", swap(Some("0"))).await;
        update(
            store,
            "incremented",
            KeyUpdate::Increment { delta: 1, ttl: SHORT },
        )
        .await;

        store.delete(&bucket(), "deleted").await.unwrap();
        update(store, "deleted", swap(None)).await;

        // This key is still alive when its first reminder is due.
        set_expiring(store, "extended", SHORT).await;
        set_expiring(store, "extended", Duration::from_secs(13)).await;
    }

    /// Lets the server's own markers expire after `seconds`, so that a test does not wait for them. 0 turns them off.
    async fn shorten_markers(server: &Nats, seconds: u64) {
        let client = bare(server).await;
        let mut config = ask(&client, "STREAM.INFO.KV_weft", json!({})).await["config"].take();
        config["subject_delete_marker_ttl"] = (seconds * 1_000_000_000).into();
        assert!(ask(&client, "STREAM.UPDATE.KV_weft", config).await["error"].is_null());
    }

    async fn listed(store: &NatsKeyValue) -> Vec<String> {
        let page = retry_while_unavailable(async || store.list_keys(&bucket(), None, 100).await).await;
        page.keys
    }

    async fn assert_that_a_crash_revives_nothing(servers: &mut [Nats]) {
        let store = open_patiently(&servers[0], servers.len());
        write_earlier_values(&store).await;
        if let [server] = servers {
            shorten_markers(server, 1).await;
        }

        shorten_lives(&store).await;
        begin_other_files(&store).await;
        eventually("the keys have expired, and no reminder is left", async || {
            listed(&store).await == ["kept"] && reminders(&servers[0]).await == 0
        })
        .await;
        tokio::time::sleep(2 * SHORT).await;
        begin_other_files(&store).await;

        servers.iter_mut().for_each(Nats::kill);
        servers.iter_mut().for_each(Nats::restart);

        assert_eq!(listed(&store).await, ["kept"]);
        for key in SHORTENED {
            let value = retry_while_unavailable(async || store.get(&bucket(), key).await).await;
            assert_eq!(value, None, "{key}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn earlier_values_stay_gone_after_the_crash_of_a_single_server() {
        assert_that_a_crash_revives_nothing(&mut [Nats::start_with_jetstream("")]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn earlier_values_stay_gone_after_the_crash_of_all_replicas() {
        let mut servers = Nats::start_cluster_with_jetstream("", |_| String::new());
        assert_that_a_crash_revives_nothing(&mut servers).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_removes_the_values_that_a_crash_has_revived_while_no_host_was_running() {
        let mut server = Nats::start_with_jetstream("");
        let store = open_patiently(&server, 1);
        for key in ["kept", "set"] {
            store.set(&bucket(), key, "0".into()).await.unwrap();
        }
        set_expiring(&store, "set", Duration::from_secs(5)).await;
        drop(store);

        // A replicated stream has no markers of the server either.
        shorten_markers(&server, 0).await;
        eventually("the key has expired", async || {
            subjects(&server, "*.*.*.set").await == 0
        })
        .await;
        server.kill();
        server.restart();

        let question = json!({ "last_by_subj": "$KV.weft.default.shop.items.set" });
        let last = ask(&bare(&server).await, "STREAM.MSG.GET.KV_weft", question).await;
        assert_eq!(last["message"]["data"], "MA==", "the crash has not revived 0");

        let store = open_patiently(&server, 1);
        eventually("the revived value is gone", async || {
            store.get(&bucket(), "set").await.unwrap().is_none()
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn reminder_spares_later_values_and_its_marker_is_no_change_for_watches() {
        let server = Nats::start_with_jetstream("");
        let store = open_patiently(&server, 1);
        for key in ["expired", "permanent", "extended"] {
            store.set(&bucket(), key, "0".into()).await.unwrap();
            set_expiring(&store, key, SHORT).await;
        }
        store.set(&bucket(), "permanent", "1".into()).await.unwrap();
        set_expiring(&store, "extended", HOUR).await;
        let mut changes = store.watch(&bucket(), Watch::new("", "group")).await.unwrap();

        eventually("only the extended key has a reminder", async || {
            reminders(&server).await == 1 && subjects(&server, "=due.*.*.*.*.*.extended").await == 1
        })
        .await;
        assert_eq!(listed(&store).await, ["extended", "permanent"]);

        store.set(&bucket(), "later", "1".into()).await.unwrap();
        let first = tokio::time::timeout(LONG, changes.next()).await;
        assert_eq!(first.unwrap().unwrap().key, "later");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn marker_goes_when_the_earlier_value_would_have_expired() {
        let server = Nats::start_with_jetstream("");
        let store = open_patiently(&server, 1);
        set_expiring(&store, "session", Duration::from_secs(20)).await;
        shorten_markers(&server, 1).await;
        set_expiring(&store, "session", SHORT).await;

        eventually("the reminder is handled", async || reminders(&server).await == 0).await;
        assert_eq!(subjects(&server, ">").await, 1);
        assert_eq!(
            store.time_left(&bucket(), &["session".into()]).await.unwrap(),
            [None]
        );

        eventually("the stream is empty", async || subjects(&server, ">").await == 0).await;
    }
}
