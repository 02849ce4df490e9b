//! Servers that are full, read-only or slow, or that lose their connections.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use weft_capabilities::refusal::REFUSES_WRITES;

use super::*;

fn behind(proxy: &Proxy) -> RedisKeyValue {
    let mut options = RedisOptions::new(format!("redis://{}", proxy.address()));
    options.timeout = conformance::SLOW_TIMEOUT;
    RedisKeyValue::open(&options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn full_server_refuses_only_writes() {
    let server = Redis::start_with(&["--maxmemory", "8mb"]);
    conformance::full_key_value(&open(server.url())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_are_repeated_on_a_new_connection() {
    let server = Redis::start();
    let proxy = Proxy::to(server.port());
    conformance::key_value_repeats_reads(&behind(&proxy), || proxy.cut(), || proxy.reset_and_heal()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_succeeds_once_on_a_connection_that_the_server_had_closed() {
    let server = Redis::start();
    let store = open(server.url());

    for sum in 1..=3 {
        assert_eq!(store.increment(&bucket(), "n", 1).await.unwrap(), sum);
        server.cli(&["client", "kill", "type", "normal"]);
        // A write that races with the close has an unknown outcome, and rightly fails.
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

#[tokio::test]
async fn server_older_than_redis_7_is_named_and_still_serves() {
    let server = Redis::start();
    assert_eq!(open(server.url()).unsupported_server().await.unwrap(), None);

    // This relay changes the version in the answers of the real server.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let relaying = async {
        let mut relays = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            relays.spawn(relay_as_redis_6(client, server.port()));
        }
    };
    let checking = async {
        let store = open(url);
        let reason = store.unsupported_server().await.unwrap().unwrap();
        assert!(reason.contains("requires Redis 7"), "{reason}");
        store.set(&bucket(), "k", "v".into()).await.unwrap();
    };

    tokio::select! {
        () = checking => {}
        () = relaying => panic!("the relay has stopped"),
    }
}

async fn relay_as_redis_6(client: TcpStream, port: u16) -> std::io::Result<()> {
    const FIELD: &[u8] = b"redis_version:";
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(("127.0.0.1", port)).await?.into_split();

    let answers = async {
        let mut bytes = Vec::with_capacity(1 << 16);
        while from_server.read_buf(&mut bytes).await? > 0 {
            if let Some(at) = bytes.windows(FIELD.len()).position(|part| part == FIELD) {
                bytes[at + FIELD.len()] = b'6';
            }
            to_client.write_all(&bytes).await?;
            bytes.clear();
        }
        Ok(())
    };
    tokio::try_join!(answers, tokio::io::copy(&mut from_client, &mut to_server)).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_answers_reads_between_refused_writes() {
    let server = Redis::start();
    let store = open(server.url());
    store.set(&bucket(), "k", "v".into()).await.unwrap();
    server.cli(&["replicaof", "127.0.0.1", &weft_servers::free_port().to_string()]);

    for _ in 0..50 {
        let refused = store.set(&bucket(), "k", "w".into()).await.unwrap_err();
        assert!(refused.to_string().contains(REFUSES_WRITES), "{refused}");
        assert_eq!(store.get(&bucket(), "k").await.unwrap().unwrap(), "v");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn counter_loses_a_ttl_that_its_provider_no_longer_has() {
    let server = Redis::start();
    let mut options = RedisOptions::new(server.url());
    options.ttl = Some(LONG);
    RedisKeyValue::open(&options)
        .unwrap()
        .increment(&bucket(), "n", 1)
        .await
        .unwrap();
    let name = server.cli(&["keys", "*n"]);
    let ttl = || server.cli(&["ttl", name.trim()]).trim().parse::<i64>().unwrap();
    assert!(ttl() > 0);

    open(server.url()).increment(&bucket(), "n", 1).await.unwrap();
    assert_eq!(ttl(), -1);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_server_gets_the_whole_timeout() {
        let server = Redis::start();
        let proxy = Proxy::to(server.port());
        conformance::slow_key_value(&behind(&proxy), || proxy.cut(), || proxy.heal()).await;
    }
}
