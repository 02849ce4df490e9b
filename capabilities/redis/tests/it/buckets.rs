//! Listing buckets.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use weft_capabilities::{Bucket, KeyValue, KeyValueError, conformance};
use weft_redis::{RedisKeyValue, RedisOptions};
use weft_servers::Redis;

#[tokio::test(flavor = "multi_thread")]
async fn redis_lists_the_buckets_of_an_app_among_foreign_keys() {
    let server = Redis::start();
    let store = RedisKeyValue::open(&RedisOptions::new(server.url())).unwrap();
    server.cli(&["zadd", "weft:{default/shop/}a}:k", "0", "not ours"]);
    server.cli(&["set", "weft:{default/shop/b}:k", "not ours either"]);
    conformance::key_value_buckets(&store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_reports_its_memory_and_its_limit() {
    let server = Redis::start_with(&["--maxmemory", "50000000"]);
    let store = RedisKeyValue::open(&RedisOptions::new(server.url())).unwrap();
    let before = store.usage().await.unwrap();
    store
        .set(
            &Bucket::scoped("default", "shop", "b"),
            "k",
            vec![1; 500_000].into(),
        )
        .await
        .unwrap();
    assert!(store.usage().await.unwrap().bytes > before.bytes + 400_000);
    assert_eq!(before.bytes_max, Some(50_000_000));
}

/// Reads a command: an array of byte strings. `None` at the end of the connection.
async fn command(stream: &mut BufReader<TcpStream>) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut missing = 1;
    while missing > 0 {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok().filter(|len| *len > 0)?;
        let (kind, len) = line.trim_end().split_at(1);
        let len: usize = len.parse().unwrap();
        if kind == "*" {
            missing = len;
            continue;
        }
        let mut word = vec![0; len + "\r\n".len()];
        stream.read_exact(&mut word).await.ok()?;
        words.push(word);
        missing -= 1;
    }
    Some(words)
}

/// A server whose keys never end: each `SCAN` returns a cursor for the next one.
async fn endless(listener: TcpListener) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        while let Some(words) = command(&mut stream).await {
            let answer = if words[0].starts_with(b"SCAN") {
                "*2\r\n$1\r\n7\r\n*0\r\n"
            } else {
                "+OK\r\n"
            };
            tokio::time::sleep(Duration::from_millis(1)).await;
            if stream.write_all(answer.as_bytes()).await.is_err() {
                break;
            }
        }
    }
}

/// Regression test: each `SCAN` had a time limit, but the listing as a whole had none.
#[tokio::test]
async fn endless_redis_scan_ends_with_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = RedisOptions {
        timeout: Duration::from_millis(100),
        ..RedisOptions::new(format!("redis://{}", listener.local_addr().unwrap()))
    };
    let store = RedisKeyValue::open(&options).unwrap();
    let listing = async {
        loop {
            match store.buckets(None).await {
                Err(KeyValueError::Unavailable(text)) if text.contains("listing the provider's buckets") => {
                    return;
                }
                // On a busy machine, a single answer may be late.
                Err(KeyValueError::Unavailable(_)) => tokio::time::sleep(Duration::from_millis(5)).await,
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::select! {
        () = endless(listener) => {}
        ended = tokio::time::timeout(Duration::from_secs(60), listing) => ended.expect("the listing never ends"),
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn redis_listing_has_each_of_thousands_of_buckets_once() {
        let server = Redis::start();
        let store = RedisKeyValue::open(&RedisOptions::new(server.url())).unwrap();
        for n in 0..3_000 {
            let bucket = Bucket::scoped("default", "shop", &n.to_string());
            store.set(&bucket, "k", "v".into()).await.unwrap();
        }
        let told = store.buckets(Some(("default", "shop"))).await.unwrap();
        assert_eq!(told.len(), 3_000);
    }
}
