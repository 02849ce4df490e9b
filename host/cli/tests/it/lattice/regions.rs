//! Actors and their data in two regions that are 80 ms apart. NATS and the controller `eu-1` are in `eu`.

mod conduit;
mod lattice_stores;
mod machines;
mod standbys;
mod store_health;

use std::io::Write as _;
use std::time::Duration;

use serde_json::json;
use weft_servers::{Nats, Proxy, eventually, when};

use super::controllers::fresh;
use crate::support::guests::SQL;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Reply, Weft, assert_has, full, get, request, send};

const ROUND_TRIP: Duration = Duration::from_millis(80);

/// Prints a figure, and adds it to the file from which `cargo xtask bench` reads it. `baseline` has the same unit.
fn report(what: &str, (value, unit): (f64, &str), baseline: Option<(&str, f64)>, target: Option<f64>) {
    eprintln!("{what}: {value:.1} {unit}");
    if let Some(path) = std::env::var_os("WEFT_FIGURES") {
        let line =
            json!({ "what": what, "value": value, "unit": unit, "baseline": baseline, "target": target })
                .to_string()
                + "\n";
        std::fs::File::options()
            .append(true)
            .open(path)
            .unwrap()
            .write_all(line.as_bytes())
            .unwrap();
    }
}

fn distant(port: u16) -> Proxy {
    Proxy::with_delay(port, ROUND_TRIP / 2)
}

/// Starts `eu-1` and `us-1`, each with its environment variables. The proxy is the network between them.
async fn two_regions([of_eu, of_us]: [&[(&str, &str)]; 2]) -> (Lattice, Proxy) {
    let nats = Nats::start("");
    let line = distant(nats.port());
    let far = format!("nats://127.0.0.1:{}", line.port());
    let first = fresh();
    let hosts = vec![
        Weft::host_with(
            &nats.url(),
            "eu-1",
            &["--controller", "--label", "region=eu"],
            of_eu,
            first,
        ),
        Weft::host_with(&far, "us-1", &["--label", "region=us"], of_us, fresh()),
    ];
    let lattice = Lattice { nats, hosts };
    lattice.wait_for_members(2).await;
    (lattice, line)
}

fn ledger(placement: &str, store: &str) -> AppFile {
    AppFile::new(&format!(
        "apiVersion: weft/v1
name: ledger
actors: {{ api: {{ component: {}, links: {{ 'weft:sql': {{ provider: db }} }}, placement: {{ {placement} }} }} }}
providers: {{ db: {{ capability: sql, {store} }} }}
routes: [{{ actor: api, cors: {{ origins: ['*'], headers: [x-read] }} }}]",
        component(SQL)
    ))
}

async fn query(host: &Weft, method: &str, headers: &[(&str, &str)], statement: &str) -> Reply {
    let head = request(method, "/query").header("x-read", "1");
    let head = headers
        .iter()
        .fold(head, |head, (name, value)| head.header(*name, *value));
    send(
        host.http,
        head.body(full(json!({ "sql": statement }).to_string())).unwrap(),
    )
    .await
}

async fn plan_warnings(host: &Weft, app: &AppFile) -> String {
    let output = host.try_cli(&["plan", &app.arg()]).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

async fn until_placed_on(host: &Weft, name: &str) {
    let placed = || host.api("/v1/actors")["actors"][0]["placed_on"].clone();
    eventually(name, async || when(placed(), |hosts| *hosts == json!([name]))).await;
}

/// The sum of a host's series of `metric` whose labels contain `part`.
async fn count(host: &Weft, metric: &str, part: &str) -> u64 {
    let page = get(host.monitor, "/metrics").await;
    let series = page
        .text()
        .lines()
        .filter(|line| line.starts_with(metric) && line.contains(part));
    series
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

async fn far_operations(host: &Weft) -> u64 {
    count(host, "weft_capability_operations_total", "\"far\"").await
}

/// The round trips between the regions so far, if all requests arrive in `us`.
async fn round_trips(lattice: &Lattice) -> u64 {
    let eu = &lattice.hosts[0];
    let us = &lattice.hosts[1];
    let forwarded = count(eu, "weft_invocation_duration_seconds_count", "/api\"").await;
    forwarded + far_operations(eu).await + far_operations(us).await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_store_starts_in_the_region_to_which_its_actor_is_confined() {
    let (lattice, _line) = two_regions([&[]; 2]).await;
    let eu = &lattice.hosts[0];
    let confined = "hostLabels: { region: us }";
    for (placement, store, warning) in [
        (
            confined,
            "backend: sqlite, host: eu-1",
            "crosses from there to eu",
        ),
        (
            "near: db",
            "backend: postgres, config: { url: 'postgres://app@127.0.0.1:1/db' }",
            "`near` has no effect",
        ),
        (
            "",
            "backend: postgres, region: EU, config: { url: 'postgres://app@127.0.0.1:1/db' }",
            "the label region=EU",
        ),
        (
            "",
            "backend: postgres, config: { url: 'host=127.0.0.1 port=1 load_balance_hosts=random' }",
            "`load_balance_hosts` has no effect",
        ),
    ] {
        assert_has(&plan_warnings(eu, &ledger(placement, store)).await, warning);
    }
    lattice.deploy(&ledger(confined, "backend: sqlite")).await;
    assert_eq!(eu.api("/v1/providers")["providers"][0]["host"], "us-1");
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn far_actor_is_reported_and_follows_its_store_once_it_is_placed_near() {
        let (mut lattice, _line) = two_regions([&[]; 2]).await;
        let eu = &lattice.hosts[0];
        let us = &lattice.hosts[1];
        let everywhere = ledger("", "backend: sqlite");
        let near = ledger("near: db", "backend: sqlite");
        let advice = "add `placement: { near: db }`";
        assert_has(&plan_warnings(eu, &everywhere).await, advice);
        lattice.deploy(&everywhere).await;
        for _ in 0..30 {
            assert_eq!(query(us, "POST", &[], "SELECT 2").await.status, 200);
        }
        assert_eq!(round_trips(&lattice).await, 30);
        // On a busy machine, the far operations may take less than half of the actor's time at first.
        eventually("the doctor gives the advice", async || {
            for _ in 0..10 {
                assert_eq!(query(us, "POST", &[], "SELECT 2").await.status, 200);
            }
            let said = String::from_utf8(eu.try_cli(&["doctor"]).await.stdout).unwrap();
            when(said, |said| said.contains(advice))
        })
        .await;

        assert!(!plan_warnings(eu, &near).await.contains("crosses"));
        lattice.deploy(&near).await;
        until_placed_on(us, "eu-1").await;
        lattice.cli(&["provider", "move", "ledger/db", "--to", "us-1"]);
        until_placed_on(eu, "us-1").await;
        assert_eq!(eu.api("/v1/providers")["providers"][0]["region"], "us");
        lattice.hosts.remove(1).kill();
        let actor = || lattice.hosts[0].api("/v1/actors")["actors"][0].clone();
        eventually("the actor runs in eu", async || {
            when(actor(), |actor| actor["placed_on"][0] == "eu-1")
        })
        .await;
    }
}
