//! Runs seeded exchanges on one host and across two, and compares what the client and the actor saw.
//!
//! These differences are accepted:
//! - The host chooses between `content-length` and chunks for a response without a length, and a body may arrive in other pieces.
//! - A forwarded request gets its `100 Continue` before the actor reads the body.
//! - An actor that writes to a reader that has left learns of that later, by up to a window.
//! - The arguments and the result of a function must each fit into one NATS message.

mod client;
mod observer;
mod plan;

use std::ops::Range;
use std::process::Command;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use weft_servers::Nats;

use self::client::Seen;
use self::observer::Observer;
use self::plan::{BODY_MAX, Plan};
use crate::support::guests::{CALLEE, CALLER, SCRIPTED};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, command, released_command};

/// The headers of a response that may differ.
const ACCEPTED_HEADERS: [&str; 3] = ["content-length", "date", "transfer-encoding"];
/// A pause that outlasts the silence after which a stream is reset, but not the time that a client has for reading.
const LONG_PAUSE_MS: u64 = 22_000;

/// Two hosts. Both run the clients of actors, and only the second runs their targets.
struct Pair {
    lattice: Lattice,
    observer: Observer,
}

impl Pair {
    async fn of([front, back]: [Command; 2]) -> Self {
        let nats = Nats::start("");
        let observer = Observer::start().await;
        let start = |mut program: Command, args: &[&str]| {
            program.args(["host", "--nats", &nats.url()]).args(args);
            Weft::spawn(program, Arc::new(tempfile::tempdir().unwrap()))
        };
        let hosts = vec![
            start(front, &["--name", "h1", "--controller"]),
            start(back, &["--name", "h2", "--label", "at=back"]),
        ];
        let lattice = Lattice { nats, hosts };
        lattice.wait_for_members(2).await;
        let [scripted, caller, callee] = [SCRIPTED, CALLER, CALLEE].map(component);
        let on_back = "placement: { hostLabels: { at: back } }";
        let target = |ignores: bool| {
            format!(
                "{{ component: {scripted}, {on_back}, limits: {{ requestBody: {BODY_MAX}B, ignoreClientAbort: {ignores} }},
                    links: {{ wasi:http/outgoing-handler: {{ allow: ['http://{}'] }} }} }}",
                observer.address
            )
        };
        let app = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: compared
actors:
  target: {}
  ignoring: {}
  relay: {{ component: {scripted}, limits: {{ timeout: 2m }}, links: {{ wasi:http/outgoing-handler: {{ actor: target }} }} }}
  caller: {{ component: {caller}, links: {{ test:call: {{ actor: callee }} }} }}
  callee: {{ component: {callee}, {on_back}, links: {{ test:call: {{ actor: callee }} }} }}
routes: [{{ actor: target, path: /target }}, {{ actor: ignoring, path: /ignoring }}, {{ actor: relay, path: /relay }}, {{ actor: caller }}]
",
            target(false),
            target(true)
        ));
        lattice.deploy(&app).await;
        Self { lattice, observer }
    }

    async fn across(&self, plan: &Plan) -> Seen {
        client::run(plan, self.lattice.hosts[0].http, &self.observer).await
    }

    async fn on_one_host(&self, plan: &Plan) -> Seen {
        client::run(plan, self.lattice.hosts[1].http, &self.observer).await
    }
}

/// Runs `differs` for each seed, and fails with the differences that it returns.
async fn assert_none(
    seeds: Range<u64>,
    at_once: usize,
    long_pause_ms: u64,
    differs: impl AsyncFn(&Plan) -> Option<String>,
) {
    let found = stream::iter(seeds.clone()).map(async |seed| {
        let plan = Plan::of_seed(seed, long_pause_ms);
        differs(&plan)
            .await
            .map(|difference| format!("seed {seed}: {plan:?}\n{difference}"))
    });
    let found: Vec<_> = found
        .buffer_unordered(at_once)
        .filter_map(std::future::ready)
        .collect()
        .await;
    let count = found.len();
    let first = found[..found.len().min(40)].join("\n");
    assert!(
        found.is_empty(),
        "{count} of the exchanges {seeds:?} differ:\n{first}"
    );
}

async fn compare(seeds: Range<u64>, at_once: usize, long_pause_ms: u64) {
    let pair = Pair::of([command(), command()]).await;
    assert_none(seeds, at_once, long_pause_ms, async |plan| {
        let (one, two) = tokio::join!(pair.on_one_host(plan), pair.across(plan));
        (one != two || !one.is_complete()).then(|| format!("  on one host: {one:?}\n  on two hosts: {two:?}"))
    })
    .await;
    for host in &pair.lattice.hosts {
        host.wait_until_idle().await;
    }
}

/// The run takes minutes, and so outlasts every expiry of the protocol.
#[tokio::test]
#[ignore = "takes minutes: run `cargo xtask soak --only mesh`"]
async fn ten_thousand_exchanges_end_alike() {
    compare(0..10_000, 32, LONG_PAUSE_MS).await;
}

#[tokio::test]
#[ignore = "needs a released `weft`: `cargo xtask soak --only releases` runs it"]
async fn released_host_on_either_side_breaks_no_exchange() {
    let before = Pair::of([released_command(), released_command()]).await;
    let mixed = [
        ("caller", Pair::of([released_command(), command()]).await),
        ("callee", Pair::of([command(), released_command()]).await),
    ];
    assert_none(0..1_000, 48, 100, async |plan| {
        let expected = before.on_one_host(plan).await;
        if before.across(plan).await != expected {
            return None;
        }
        for (side, pair) in &mixed {
            let seen = pair.across(plan).await;
            // One new host can repair an exchange that released hosts get wrong even on one host.
            if seen == expected || seen == mixed[0].1.on_one_host(plan).await {
                continue;
            }
            // Some exchanges of released hosts depend on a race that they lose only under load, and must not count as working.
            let repeated = stream::iter(0..500)
                .map(|_| before.across(plan))
                .buffer_unordered(12);
            if repeated.all(|again| std::future::ready(again == expected)).await {
                return Some(format!(
                    "  released hosts: {expected:?}\n  released {side}: {seen:?}"
                ));
            }
        }
        None
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn exchanges_end_alike_on_one_host_and_on_two() {
        compare(0..300, 8, 100).await;
    }
}
