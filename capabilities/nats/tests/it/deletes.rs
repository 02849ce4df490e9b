//! Deleted keys stay deleted, and listings leave them out.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use weft_capabilities::{KeyUpdate, KeyValue, Swap, Watch, conformance};
use weft_servers::eventually;

use super::*;

/// The configuration of a server with the user `narrow`, who may not create consumers.
const NARROW_USER: &str = r#"no_auth_user: wide
    authorization { users: [{ user: wide, password: p },
        { user: narrow, password: p, permissions: { publish: { deny: "$JS.API.CONSUMER.>" } } }] }"#;

/// Creates the default bucket without the settings for markers. With a `history` above 1, it can never have them.
pub(crate) async fn create_plain_bucket(server: &Nats, history: u64) {
    let config = json!({
        "name": "KV_weft", "subjects": ["$KV.weft.>"], "max_msgs_per_subject": history, "allow_direct": true, "allow_rollup_hdrs": true,
    });
    let created = ask(&bare(server).await, "STREAM.CREATE.KV_weft", config).await;
    assert!(created["error"].is_null(), "{created}");
}

async fn listed(store: &dyn KeyValue) -> Vec<String> {
    retry_while_unavailable(async || store.list_keys(&bucket(), None, 1_000).await)
        .await
        .keys
}

async fn messages(server: &Nats) -> u64 {
    let info = ask(&bare(server).await, "STREAM.INFO.KV_weft", json!({})).await;
    info["state"]["messages"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_bucket_without_markers_gets_them_unless_it_has_a_history() {
    for (history, markers) in [(1, 1), (5, 0)] {
        let server = Nats::start_with_jetstream("");
        create_plain_bucket(&server, history).await;
        let store = open_at(server.url());

        for value in ["old", "new"] {
            store.set(&bucket(), "k", value.into()).await.unwrap();
        }
        store.delete(&bucket(), "k").await.unwrap();

        assert!(listed(&store).await.is_empty());
        assert_eq!(messages(&server).await, markers, "history of {history}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_has_every_key_although_all_are_being_overwritten() {
    let server = Nats::start_with_jetstream("");
    let store = open(&NatsOptions {
        timeout: LONG,
        ..NatsOptions::new(server.url())
    });
    let keys: Vec<_> = (0..50).map(|n| format!("{n:02}")).collect();
    let write = async || {
        store
            .set_many(
                &bucket(),
                keys.iter().map(|key| (key.clone(), "v".into())).collect(),
            )
            .await
            .unwrap()
    };
    write().await;
    let writes = async {
        loop {
            write().await;
        }
    };
    let listings = async {
        for _ in 0..30 {
            assert_eq!(listed(&store).await, keys);
        }
    };
    tokio::select! {
        () = writes => {}
        () = listings => {}
    }
}

/// Regression test: a listing continued with a consumer that counted the messages of an abandoned pull as delivered.
#[tokio::test(flavor = "multi_thread")]
async fn listing_is_complete_although_the_connection_stalls() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let server = Nats::start_with_jetstream("");
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = server.port();
    let url = format!("nats://{}", relay.local_addr().unwrap());
    let forward = async {
        let (mut from_client, mut to_client) = relay.accept().await?.0.into_split();
        let (mut from_server, mut to_server) = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await?
            .into_split();
        let replies = async {
            let mut buffer = [0; 4_096];
            let mut parts_of_listing = 0;
            while let len @ 1.. = from_server.read(&mut buffer).await? {
                parts_of_listing +=
                    usize::from(buffer[..len].windows(13).any(|text| text == b"Nats-Msg-Size"));
                if parts_of_listing == 3 {
                    parts_of_listing += 1;
                    tokio::time::sleep(Duration::from_millis(1_500)).await;
                }
                to_client.write_all(&buffer[..len]).await?;
            }
            Ok(())
        };
        tokio::try_join!(tokio::io::copy(&mut from_client, &mut to_server), replies)
    };
    let list = async {
        let store = open(&NatsOptions {
            timeout: LONG,
            ..NatsOptions::new(url)
        });
        let keys: Vec<_> = (0..900).map(|n| format!("{n:03}")).collect();
        let entries = keys.iter().map(|key| (key.clone(), "v".into())).collect();
        store.set_many(&bucket(), entries).await.unwrap();
        assert_eq!(listed(&store).await, keys);
    };
    tokio::select! {
        () = list => {}
        ended = forward => panic!("{ended:?}"),
    }
}

mod slow {
    use super::*;

    /// Regression test: a purged key had its first value again after a crash (nats-server#8505).
    #[tokio::test(flavor = "multi_thread")]
    async fn removed_key_stays_gone_after_a_crash() {
        let mut server = Nats::start_with_jetstream(NARROW_USER);
        let store = open_at(server.url());
        let narrow = open_at(server.url().replace("//", "//narrow:p@"));
        let keys = ["first", "deleted", "compared", "expired", "last"];
        for value in ["old", "new"] {
            for key in keys {
                store.set(&bucket(), key, value.into()).await.unwrap();
            }
        }
        // The markers expire after a second, so that the test does not wait for them.
        let client = bare(&server).await;
        let mut config = ask(&client, "STREAM.INFO.KV_weft", json!({})).await["config"].take();
        config["subject_delete_marker_ttl"] = 1_000_000_000.into();
        assert!(ask(&client, "STREAM.UPDATE.KV_weft", config).await["error"].is_null());
        store.delete(&bucket(), "deleted").await.unwrap();
        let ttl = Duration::from_secs(1);
        for (key, update) in [
            (
                "compared",
                KeyUpdate::DeleteIf {
                    expected: "new".into(),
                },
            ),
            ("expired", KeyUpdate::Expire { ttl }),
        ] {
            store.update(&bucket(), key, update).await.unwrap();
        }
        for _ in 0..2 {
            // The expired key keeps one message, which is its reminder or a host's marker.
            eventually("the server's marker expires", async || {
                messages(&server).await <= 5
            })
            .await;
            server.kill();
            server.restart();
            // The server notices expired messages about half a second after its start.
            eventually("the expired key is gone", async || {
                store
                    .exists(&bucket(), "expired")
                    .await
                    .is_ok_and(|exists| !exists)
            })
            .await;
            for store in [&store, &narrow] {
                assert_eq!(listed(store).await, ["first", "last"]);
                assert_eq!(store.get(&bucket(), "deleted").await.unwrap(), None);
            }
        }
    }

    /// Regression test: a marker expired and its file was removed, while the deleted value stayed in a file with live values.
    #[tokio::test(flavor = "multi_thread")]
    async fn deleted_key_stays_gone_after_a_crash_although_an_older_file_has_its_value() {
        let mut server = Nats::start_with_jetstream("");
        let store = open(&NatsOptions {
            timeout: LONG,
            ..NatsOptions::new(server.url())
        });
        let fill = async |key: &str| store.set(&bucket(), key, vec![0; 900_000].into()).await.unwrap();
        let begin_other_files = async || {
            for _ in 0..12 {
                fill("padding").await;
            }
        };

        for key in ["deleted", "compared"] {
            store.set(&bucket(), key, "earlier".into()).await.unwrap();
        }
        for number in 0..6 {
            fill(&format!("live{number}")).await;
        }
        begin_other_files().await;

        let client = bare(&server).await;
        let mut config = ask(&client, "STREAM.INFO.KV_weft", json!({})).await["config"].take();
        config["subject_delete_marker_ttl"] = 1_000_000_000.into();
        assert!(ask(&client, "STREAM.UPDATE.KV_weft", config).await["error"].is_null());
        store.delete(&bucket(), "deleted").await.unwrap();
        let expected = "earlier".into();
        store
            .update(&bucket(), "compared", KeyUpdate::DeleteIf { expected })
            .await
            .unwrap();

        // The markers of Weft 0.5 expire after 20 s.
        for seconds in [0, 23, 0] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            begin_other_files().await;
        }
        server.kill();
        server.restart();

        let mut keys = listed(&store).await;
        keys.retain(|key| !key.starts_with("live"));
        assert_eq!(keys, ["padding"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn expired_key_stays_gone_if_the_server_crashes_after_it_has_saved_its_state() {
        let mut server = Nats::start_with_jetstream(NARROW_USER);
        let store = open_at(server.url());
        let expiring = |seconds| KeyUpdate::Set {
            value: "held".into(),
            ttl: Duration::from_secs(seconds),
        };
        store.update(&bucket(), "alive", expiring(3_600)).await.unwrap();
        store.set(&bucket(), "session", "earlier".into()).await.unwrap();

        // The group of this watch has no member until after the crash.
        let watch = async || store.watch(&bucket(), Watch::new("l", "group")).await;
        drop(watch().await.unwrap());
        server.stop();
        server.restart();
        retry_while_unavailable(async || store.exists(&bucket(), "alive").await).await;

        // The markers expire after a second, so that the test does not wait for them.
        let client = bare(&server).await;
        let mut config = ask(&client, "STREAM.INFO.KV_weft", json!({})).await["config"].take();
        config["subject_delete_marker_ttl"] = 1_000_000_000.into();
        assert!(ask(&client, "STREAM.UPDATE.KV_weft", config).await["error"].is_null());
        for key in ["lock", "session"] {
            store.update(&bucket(), key, expiring(1)).await.unwrap();
        }
        // Because of its earlier value, the session keeps one message, which is its reminder or a host's marker.
        eventually("the keys and the server's markers expire", async || {
            messages(&server).await == 2
        })
        .await;

        // A running server saves its state every two minutes. The next write makes that state outdated.
        server.stop();
        server.restart();
        retry_while_unavailable(async || store.set(&bucket(), "later", "v".into()).await).await;
        server.kill();
        server.restart();

        let narrow = open_at(server.url().replace("//", "//narrow:p@"));
        for store in [&store, &narrow] {
            assert_eq!(listed(store).await, ["alive", "later"]);
            assert_eq!(store.get(&bucket(), "session").await.unwrap(), None);
            assert_eq!(
                store.time_left(&bucket(), &["lock".to_owned()]).await.unwrap(),
                [None]
            );
        }

        // The group has missed the changes of `lock` and `later`.
        let mut changes = retry_while_unavailable(watch).await;
        let first = tokio::time::timeout(LONG, changes.next()).await;
        assert_eq!(first.unwrap().unwrap().key, "later");

        let taken = store
            .compare_and_swap(&bucket(), "lock", None, "new".into())
            .await;
        assert_eq!(taken.unwrap(), Swap::Done);
        assert_eq!(store.get(&bucket(), "lock").await.unwrap().unwrap(), "new");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replicated_bucket_passes_the_conformance_suite() {
        let servers = Nats::start_cluster_with_jetstream("", |_| "max_payload: 9MB".to_owned());
        let options = NatsOptions {
            timeout: LONG,
            ..NatsOptions::new(servers[0].url())
        };
        let count = std::sync::atomic::AtomicU32::new(0);
        let open = || {
            let bucket = BucketOptions {
                name: format!("b{}", count.fetch_add(1, Relaxed)),
                replicas: 3,
                ..BucketOptions::default()
            };
            Arc::new(NatsKeyValue::open(&options, bucket).unwrap()) as Arc<dyn KeyValue>
        };
        let first = open();
        retry_while_unavailable(async || first.set(&bucket(), "k", "v".into()).await).await;
        conformance::key_value(open).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn server_writes_no_markers_into_a_replicated_bucket_because_they_could_erase_a_write() {
        let servers = Nats::start_cluster_with_jetstream("", |_| String::new());
        let client = bare(&servers[0]).await;
        let config = json!({
            "name": "KV_weft", "subjects": ["$KV.weft.>"], "max_msgs_per_subject": 1, "num_replicas": 3,
            "allow_rollup_hdrs": true, "allow_msg_ttl": true, "subject_delete_marker_ttl": 20_000_000_000_u64,
        });
        let create = async || {
            client
                .request("$JS.API.STREAM.CREATE.KV_weft", config.to_string().into())
                .await
        };
        eventually("the bucket exists", async || {
            create()
                .await
                .is_ok_and(|reply| reply.payload.ends_with(b"true}"))
        })
        .await;
        let store = open_at(servers[0].url());
        retry_while_unavailable(async || store.set(&bucket(), "k", "v".into()).await).await;
        store.delete(&bucket(), "k").await.unwrap();
        let info = ask(&client, "STREAM.INFO.KV_weft", json!({})).await;
        assert_eq!(info["config"].get("subject_delete_marker_ttl"), None);
        let marker = json!({ "seq": info["state"]["last_seq"] });
        let marker = ask(&client, "STREAM.MSG.GET.KV_weft", marker).await;
        // These are the headers `KV-Operation: DEL`, without a TTL, in Base64.
        assert_eq!(
            marker["message"]["hdrs"],
            "TkFUUy8xLjANCktWLU9wZXJhdGlvbjogREVMDQoNCg=="
        );
    }
}
