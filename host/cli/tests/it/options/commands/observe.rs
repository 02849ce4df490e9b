//! The filters of logs, traces, recordings and statistics, and the options of `weft spy` and `weft console`.

use std::fs;
use std::net::SocketAddr;

use serde_json::Value;
use weft_servers::{eventually, free_port, when};

use super::{Running, fields, listed, run, words};
use crate::calls::link_options::Work;
use crate::support::guests::{FAULT, HELLO, LOGGER};
use crate::support::lattice::{Lattice, one};
use crate::support::{Weft, assert_has, empty, over_unix, request, send};

/// The lines of the guest `logger` that `weft logs` prints with these flags, as a list.
async fn logged(host: &Weft, flags: &str) -> Value {
    let printed = run(host, &format!("logs {flags} --output json")).await;
    let lines = printed
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["context"] == "logger").collect()
}

#[tokio::test]
async fn log_lines_are_selected_by_level_time_and_invocation() {
    let host = Weft::start(&[LOGGER], &[]);
    host.get("/logging").await;
    host.cli_until(&["logs"], "level critical").await;
    let first = fields(&logged(&host, "").await, "root_id");

    assert_eq!(
        fields(&logged(&host, "--level info").await, "level"),
        ["ERROR", "ERROR", "INFO", "WARN"]
    );
    assert_eq!(
        fields(&logged(&host, "--level warn").await, "level"),
        ["ERROR", "ERROR", "WARN"]
    );
    assert_eq!(
        fields(&logged(&host, "--level error").await, "level"),
        ["ERROR", "ERROR"]
    );

    let between = jiff::Timestamp::now();
    host.get("/logging").await;
    eventually("both requests are logged", async || {
        when(fields(&logged(&host, "--since 1h").await, "root_id"), |ids| {
            ids.len() == 2 * first.len()
        })
    })
    .await;

    let second = fields(&logged(&host, &format!("--since {between}")).await, "root_id");
    assert!(
        second.len() == first.len() && !second.contains(&first[0]),
        "{second:?}"
    );
    let of_first = logged(&host, &format!("--invocation {}", first[0])).await;
    assert_eq!(fields(&of_first, "root_id"), first);

    // The command also filters the lines itself, so only the API shows what the host selects.
    let socket = host.data.path().join("admin.sock");
    let selected = over_unix(&socket, &format!("/v1/logs?level=error&since={between}"));
    assert_eq!(selected.matches("a message of level").count(), 2, "{selected}");
}

/// A host on which the app `fault` has recorded a slow request and a failure, and the app `hello` a request with a
/// credential.
async fn with_three_requests() -> Weft {
    let host = Weft::start(&[], &[]);
    for name in [HELLO, FAULT] {
        let app = one(name, name);
        let more = format!("record: 100%\nroutes: [{{ actor: {name}, path: /{name}, stripPrefix: true }}]");
        let overlay = app.beside("more.yaml", more);
        host.cli(&["deploy", &app.arg(), "--overlay", overlay.to_str().unwrap()])
            .await;
    }

    let signed_in = request("GET", "/hello").header("authorization", "Bearer sesame");
    assert_eq!(
        send(host.http, signed_in.body(empty()).unwrap()).await.status,
        200
    );
    assert_eq!(host.get("/fault/sleep?ms=100").await.status, 200);
    assert_eq!(host.get("/fault/trap").await.status, 500);

    for kind in ["traces", "recordings"] {
        eventually("all requests are listed", async || {
            when(
                fields(&host.api(&format!("/v1/{kind}"))[kind], "actor"),
                |actors| actors.len() == 3,
            )
        })
        .await;
    }
    host
}

#[tokio::test]
async fn traces_and_recordings_are_selected_by_name_outcome_duration_and_number() {
    let host = with_three_requests().await;

    for line in ["traces hello", "traces --actor hello", "recordings hello"] {
        assert_eq!(
            listed(&host, line, "actor").await,
            ["default/hello/hello"],
            "{line}"
        );
    }
    assert_eq!(listed(&host, "traces --failed", "is_error").await, ["true"]);
    assert_eq!(listed(&host, "recordings --failed", "call").await, ["GET /trap"]);
    for line in ["traces --limit 2", "recordings --limit 2"] {
        assert_eq!(listed(&host, line, "actor").await.len(), 2, "{line}");
    }

    assert_has(
        &listed(&host, "traces fault --over 50ms", "outcome")
            .await
            .join(" "),
        "ok",
    );
    assert!(listed(&host, "traces --over 90s", "outcome").await.is_empty());
}

#[tokio::test]
async fn replay_writes_credentials_and_omits_details_only_on_request() {
    let host = with_three_requests().await;
    let id = listed(&host, "recordings hello", "id").await.remove(0);

    assert_has(&run(&host, &format!("replay {id}")).await, "authorization");
    let verdict = run(&host, &format!("replay {id} --quiet")).await;
    assert_eq!(verdict.lines().count(), 1, "{verdict}");

    for (flags, is_kept) in [
        ("--download", false),
        ("--keep-credentials --download", true),
        ("--save", false),
        ("--keep-credentials --save", true),
    ] {
        let folder = tempfile::tempdir().unwrap();
        host.cli(
            &[
                vec!["replay", id.as_str()],
                words(flags),
                vec![folder.path().to_str().unwrap()],
            ]
            .concat(),
        )
        .await;

        let files = fs::read_dir(folder.path()).unwrap();
        let written: String = files
            .filter_map(|file| fs::read_to_string(file.unwrap().path()).ok())
            .collect();
        assert_eq!(written.contains("sesame"), is_kept, "{flags}: {written}");
    }
}

/// The names in the rows of `weft top`, in their order.
async fn top(host: &Weft, flags: &str) -> Vec<String> {
    let table = run(host, &format!("top --once --window 1h {flags}")).await;
    table
        .lines()
        .skip(1)
        .map(|row| row.split("  ").next().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn statistics_follow_their_view_order_filter_and_window() {
    let host = Weft::app(&Work::with("onFailure: error").file(), &[]);
    let stats = |query: &str| host.api(&format!("/v1/stats?window_s=3600&{query}"));

    // `back` has the only error, and `front` has more calls.
    host.get("/call/text?how=trap").await;
    host.get("/kv/get?key=a").await;
    eventually("all calls are counted", async || {
        when(stats(""), |all| {
            all["apps"][0]["calls"] == 3 && all["routes"][0]["calls"] == 2
        })
    })
    .await;

    for (flags, rows) in [
        ("", "work/back, work/front"),
        ("--sort calls", "work/front, work/back"),
        ("--sort rate", "work/front, work/back"),
        ("--filter fro", "work/front"),
        ("apps", "work"),
        ("routes", "/ → work/front"),
        ("calls", "work/front → work/back"),
        ("providers --filter keys", "work/keys"),
        ("hosts", host.ready["host"].as_str().unwrap()),
        ("push", ""),
    ] {
        assert_eq!(top(&host, flags).await.join(", "), rows, "{flags}");
    }
    for (flags, names) in [
        ("--sort errors", "default/work/back default/work/front"),
        ("--sort calls", "default/work/front default/work/back"),
        ("--filter fro", "default/work/front"),
    ] {
        let printed = run(&host, &format!("top --window 1h --output json {flags}")).await;
        let printed: Value = serde_json::from_str(&printed).unwrap();
        let rows = printed["actors"].as_array().unwrap().iter();
        assert_eq!(
            Vec::from_iter(rows.flat_map(|row| row["name"].as_str())),
            words(names),
            "{flags}"
        );
    }
    assert_has(&host.cli_fails(3, &words("top --once --window 2h")).await, "3600");

    assert_eq!(fields(&stats("limit=1")["actors"], "name"), ["default/work/back"]);
    assert_eq!(
        fields(&stats("name=default/work/front")["actors"], "name"),
        ["default/work/front"]
    );
    assert!(fields(&stats("until=1000000")["routes"], "name").is_empty());

    let sampled = |query: &str| -> u64 {
        let calls = fields(&stats(query)["history"], "calls");
        calls.iter().map(|count| count.parse::<u64>().unwrap()).sum()
    };
    assert!(stats("")["history"].is_null());
    assert_eq!(sampled("history=true"), 3);
    assert_eq!(sampled("history=true&providers=true"), 1);
}

#[tokio::test]
async fn spy_ends_after_its_count_or_duration_and_refuses_too_high_a_rate() {
    let host = Weft::start(&[HELLO], &[]);
    let mut timed = Running::start(&host, "spy hello --duration 1s");
    let mut counted = Running::start(&host, "spy hello --count 1");

    counted.until("watching").await;
    host.get("/").await;
    counted.until_success().await;
    timed.until_success().await;

    assert_has(
        &host
            .cli_fails(3, &words("spy hello --rate 101 --duration 1s"))
            .await,
        "100",
    );
}

#[tokio::test]
async fn console_listens_on_its_address_and_answers_only_for_allowed_names() {
    let host = Weft::start(&[], &[]);
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let console = Running::start(
        &host,
        &format!("console --no-open --listen {address} --allow-host console.test"),
    );
    console.until(&format!("http://{address}/")).await;

    for (name, status) in [("console.test", 200), ("other.test", 403)] {
        let page = http::Request::get("/")
            .header("host", name)
            .body(empty())
            .unwrap();
        assert_eq!(send(address, page).await.status, status, "{name}");
    }
}

#[tokio::test]
async fn name_selects_one_controller_or_region_in_each_format() {
    let lattice = Lattice::of(1).await;
    let first = &lattice.hosts[0];
    let _second = Weft::host(
        &lattice.nats.url(),
        "h2",
        &["--controller", "--label", "region=east"],
        tempfile::tempdir().unwrap().into(),
    );
    eventually("both controllers and regions are known", async || {
        let controllers = first.api("/v1/controllers");
        when((controllers, first.api("/v1/capacity")), |(list, capacity)| {
            list["controllers"][1].is_object() && capacity["regions"]["east"].is_object()
        })
    })
    .await;

    for (kind, field, name, other) in [
        ("controllers", "controllers", "h2", "h1"),
        ("capacity", "regions", "east", "default"),
    ] {
        let table = run(first, &format!("get {kind} {name}")).await;
        let json = lattice.json(&["get", kind, name])[field].to_string();
        for printed in [table, json] {
            assert!(printed.contains(name) && !printed.contains(other), "{printed}");
        }
        assert_has(&first.cli_fails(3, &["get", kind, "nobody"]).await, "`nobody`");
    }
}
