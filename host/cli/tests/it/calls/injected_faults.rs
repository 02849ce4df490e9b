//! `weft fault`: delays and failures on links to actors and providers.

use weft_servers::eventually;

use super::link_options::{Work, text};
use crate::support::{Weft, assert_has, empty, request, send};

const WORK: &str = "test:resilient/work";

#[tokio::test]
async fn fault_fails_calls_with_the_chosen_kind_and_is_a_condition_until_it_is_stopped() {
    let host = Weft::app(&Work::with("onFailure: error").file(), &[]);
    for kind in ["Unavailable", "Overloaded", "Timeout", "Trap"] {
        host.cli(&["fault", "front", WORK, "--fail", "100%", "--as", kind])
            .await;
        assert_has(&text(&host, "/call/typed").await, &format!("FailureKind::{kind}"));
    }
    assert_has(
        &host.cli(&["get", "conditions"]).await,
        "100% of the calls fail as `trap`",
    );
    assert_has(&host.cli(&["get", "faults"]).await, "100% trap");
    host.cli(&["fault", "front", "--stop"]).await;
    assert_eq!(text(&host, "/call/typed").await, "Ok(42)");
    assert!(!host.cli(&["get", "conditions"]).await.contains("fault"));
}

#[tokio::test]
async fn fault_fails_its_share_of_the_operations_of_one_capability() {
    let host = Weft::app(&Work::with("").file(), &[]);
    host.cli(&["fault", "front", "wasi:keyvalue", "--fail", "50%"])
        .await;
    let mut failures = 0;
    for _ in 0..200 {
        let reply = host.get("/kv/get?key=k").await;
        failures += usize::from(reply.text().contains("injected with `weft fault`"));
    }
    assert!((50..150).contains(&failures), "{failures}");
    host.cli(&[
        "fault",
        "front",
        "weft:sql",
        "--fail",
        "100%",
        "--as",
        "overloaded",
    ])
    .await;
    assert_has(&text(&host, "/enqueue?end=commit").await, "Busy");
    assert_eq!(
        text(&host, "/call/typed?how=flaky-0-k").await,
        "Ok(42)",
        "other actors are not affected"
    );
}

#[tokio::test]
async fn fault_with_a_header_affects_only_the_nested_calls_of_such_requests() {
    let host = Weft::app(&Work::with("onFailure: error").file(), &[]);
    host.cli(&[
        "fault",
        "front",
        WORK,
        "--fail",
        "100%",
        "--header",
        "X-Chaos: on",
    ])
    .await;
    host.cli(&[
        "fault",
        "back",
        "wasi:keyvalue",
        "--fail",
        "100%",
        "--header",
        "x-store",
    ])
    .await;
    let call = async |name: &str, value: &str| {
        let asked = request("GET", "/call/typed?how=flaky-0-k").header(name, value);
        send(host.http, asked.body(empty()).unwrap())
            .await
            .text()
            .to_owned()
    };
    // These failures must not open the circuit for other requests.
    for _ in 0..20 {
        assert_has(&call("x-chaos", "on").await, "FailureKind::Unavailable");
    }
    assert_eq!(call("x-chaos", "off").await, "Ok(42)");
    host.cli(&["fault", "front", "--stop"]).await;
    for _ in 0..20 {
        assert_has(&call("x-store", "any").await, "FailureKind::Trap");
    }
    assert_eq!(call("x-other", "on").await, "Ok(42)");
}

#[tokio::test]
async fn fault_that_would_have_no_effect_is_refused() {
    let host = Weft::app(&Work::with("").file(), &[]);
    for (args, expected) in [
        (
            &["test:resilient/wrok", "--fail", "1%"][..],
            "its links: test:resilient/work",
        ),
        (&["wasi:keyvalue/stor", "--fail", "1%"], "makes no calls"),
        (&["wasi:blobstore", "--fail", "1%"], "makes no calls"),
        (&["wasi:sockets", "--fail", "1%"], "can't be injected"),
        (&[WORK, "--fail", "0%"], "no effect"),
        (&[WORK, "--fail", "20"], "percent sign"),
        (&[WORK, "--fail", "1%", "--for", "25h"], "24 hours"),
        (&[WORK, "--stop"], "no such fault"),
    ] {
        let refused = host.try_cli(&[&["fault", "front"], args].concat()).await;
        assert!(!refused.status.success(), "{args:?}");
        assert_has(&String::from_utf8_lossy(&refused.stderr), expected);
    }
    assert_eq!(host.api("/v1/faults")["faults"], serde_json::json!([]));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn delay_counts_towards_the_timeout_and_a_fault_ends_automatically() {
        let host = Weft::app(&Work::with("timeout: 2s, onFailure: error").file(), &[]);
        host.cli(&["fault", "front", WORK, "--delay", "1h", "--for", "1h"])
            .await;
        assert_has(&text(&host, "/call/typed").await, "FailureKind::Timeout");
        host.cli(&["fault", "front", WORK, "--fail", "100%", "--for", "1s"])
            .await;
        let events = host.cli_until(&["events"], "has ended").await;
        assert_has(&events, "calls are delayed by 1h");
        eventually("calls succeed", async || {
            text(&host, "/call/typed").await == "Ok(42)"
        })
        .await;
    }
}
