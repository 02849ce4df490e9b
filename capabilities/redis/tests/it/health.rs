//! Servers that are full, read-only or slow, or that lose their connections.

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
