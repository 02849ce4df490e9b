//! The operations on messages. A handler counts each message under its body.

use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::servers::Backend;
use super::{Client, Round};
use crate::support::lattice::Lattice;

/// How long the last message may take to be handled. The pauses between its retries double.
const DELIVERY_MAX: Duration = Duration::from_secs(90);

/// A message that a client has tried to publish.
#[derive(Clone)]
pub(super) struct Published {
    app: &'static str,
    body: String,
    pub(super) is_acknowledged: bool,
    /// Whether its handler fails until the end of the round.
    is_failing: bool,
}

/// The subject and the group of the subscription. Every variant covers the published subject.
pub(super) fn subscription(backend: Backend, variant: u64) -> String {
    let subject = ["orders.created", "orders.*", "orders.>"][usize::try_from(variant % 3).unwrap()];
    // While the group changes, both groups receive messages. That would break "at most once".
    let group = if backend.stores_messages() { variant % 2 } else { 0 };
    format!("subject: '{subject}', group: group{group}")
}

/// Publishes a message, and returns whether that has succeeded.
pub(super) async fn act(client: Client<'_>, backend: Backend, random: &mut StdRng) -> bool {
    let Client { round, app, .. } = client;
    let body = format!("s{}m{}", round.seed, round.number());
    let is_failing = backend.stores_messages() && random.random_ratio(1, 10);
    if is_failing {
        // The handler cannot increment this value.
        client
            .until_ok("PUT", &format!("/counts/heard/{body}"), "broken")
            .await;
    }
    let is_acknowledged = client
        .ok("POST", "/publish/orders.created", body.clone())
        .await
        .is_some();
    round.published.lock().push(Published {
        app,
        body,
        is_acknowledged,
        is_failing,
    });
    sleep(Duration::from_millis(50)).await;
    is_acknowledged
}

/// How often the app of `client` has handled each message.
async fn counts(client: Client<'_>, messages: &[&Published]) -> Vec<u64> {
    let mut counts = Vec::new();
    for some in messages.chunks(100) {
        let keys = Vec::from_iter(some.iter().map(|message| message.body.as_str())).join(",");
        let lines = client
            .until_ok("GET", &format!("/counts/many?bucket=heard&keys={keys}"), "")
            .await;
        counts.extend(lines.lines().map(|line| {
            line.split_once('=')
                .map_or(0, |(_, count)| count.parse().unwrap())
        }));
    }
    counts
}

pub(super) async fn check(round: &Round, backend: Backend, lattice: &Lattice) {
    let published = round.published.lock().clone();
    for message in published.iter().filter(|message| message.is_failing) {
        let client = Client {
            round,
            app: message.app,
            host: 0,
        };
        client
            .until_ok("DELETE", &format!("/counts/heard/{}", message.body), "")
            .await;
    }
    for client in Client::of_apps(round) {
        let app = client.app;
        let (own, foreign): (Vec<_>, Vec<_>) = published.iter().partition(|message| message.app == app);
        if backend.stores_messages() {
            wait_until_handled(client, own, lattice).await;
        } else {
            let counts = counts(client, &own).await;
            if counts.iter().any(|count| *count > 1) {
                round.violate(&format!("{app} has handled a message twice"));
            }
        }
        if counts(client, &foreign).await.iter().any(|count| *count > 0) {
            round.violate(&format!("{app} has handled a message of the other app"));
        }
    }
}

async fn wait_until_handled(client: Client<'_>, mut waiting: Vec<&Published>, lattice: &Lattice) {
    let until = Instant::now() + DELIVERY_MAX;
    waiting.retain(|message| message.is_acknowledged);
    while !waiting.is_empty() && Instant::now() < until {
        let mut counts = counts(client, &waiting).await.into_iter();
        waiting.retain(|_| counts.next() == Some(0));
        sleep(Duration::from_millis(250)).await;
    }
    if waiting.is_empty() {
        return;
    }
    let actor = format!("{}/main", client.app);
    let dead = lattice.hosts[0]
        .try_cli(&["get", "messages", &actor, "--payloads", "--output", "json"])
        .await;
    let dead = String::from_utf8_lossy(&dead.stdout);
    waiting.retain(|message| !dead.contains(&format!("\"{}\"", message.body)));
    if let Some(first) = waiting.first() {
        let lost = format!(
            "{} acknowledged messages are neither handled nor dead",
            waiting.len()
        );
        client
            .round
            .violate(&format!("{lost}, such as {} of {}", first.body, client.app));
    }
}
