//! Instances of WASI 0.3 that serve several requests, in turn or at once.

use futures::future::join_all;
use weft_servers::eventually;

use super::{ask, serve, service};

#[tokio::test]
async fn instance_serves_as_many_at_once_as_the_manifest_says() {
    let weft = serve(&service("limits: { reuse: 4, instanceConcurrency: 4 }", ""));
    assert_eq!(
        join_all((0..12).map(|_| ask(&weft, "/count/4", ""))).await,
        ["4"; 12]
    );
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn idle_instance_is_reused_up_to_its_limit() {
    for sharing in [1, 2] {
        let weft = serve(&service(
            &format!("limits: {{ reuse: 3, instanceConcurrency: {sharing}, concurrency: 1 }}"),
            "",
        ));
        for count in ["1", "2", "3", "1"] {
            assert_eq!(ask(&weft, "/count", "").await, count);
        }
    }
}

#[tokio::test]
async fn trap_ends_the_requests_of_its_instance_and_no_others() {
    let weft = serve(&service("limits: { reuse: 99, instanceConcurrency: 2 }", ""));
    let waiting = async |count| {
        eventually("requests wait", async || {
            weft.log().matches(" waits").count() == count
        })
        .await
    };
    let second_instance = async {
        waiting(2).await;
        let (beside, trapped) = tokio::join!(weft.get("/count/9"), async {
            waiting(3).await;
            weft.get("/trap").await
        });
        assert_eq!([beside.problem().1, trapped.problem().1], ["trap"; 2]);
        weft.wait_until_live(1).await;
    };
    tokio::select! {
        reply = weft.get("/count/9") => panic!("{reply:?}"),
        reply = weft.get("/count/9") => panic!("{reply:?}"),
        () = second_instance => {}
    }
    // Its requests were abandoned, so it is not reused.
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn calls_belong_to_the_request_that_makes_them() {
    let weft = serve(&service("limits: { reuse: 99, instanceConcurrency: 4 }", ""));
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let traced = async {
        weft.wait_for_log("request 1 waits").await;
        let request = crate::support::request("GET", "/call/a")
            .header("traceparent", format!("00-{trace}-b7ad6b7169203331-01"));
        crate::support::send(weft.http, request.body(crate::support::empty()).unwrap()).await
    };
    assert_eq!(tokio::join!(ask(&weft, "/count/2", ""), traced).0, "2");
    for function in ["echo.text", "echo.bytes"] {
        weft.cli_until(&["trace", trace], function).await;
    }
}
