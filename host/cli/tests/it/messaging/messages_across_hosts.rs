//! Messages between actors on different hosts.

use weft_servers::{eventually, when};

use crate::support::AppFile;
use crate::support::guests::MESSENGER;
use crate::support::lattice::{Lattice, component};

/// An app with `sender`, served at `/`, and `reader`, which handles `orders.*`.
fn post() -> AppFile {
    let guest = component(MESSENGER);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: post
actors:
  sender: &messenger
    component: {guest}
    links: {{ wasmcloud:messaging: {{ provider: events }}, wasi:keyvalue: {{ provider: counts }} }}
  reader: *messenger
providers:
  events: {{ capability: messaging, backend: lattice }}
  counts: {{ capability: key-value, backend: memory }}
routes:
  - {{ actor: sender }}
subscriptions:
  - {{ provider: events, subject: orders.*, actor: reader }}
"
    ))
}

impl Lattice {
    async fn publish(&self, host: usize, body: &str) {
        let reply = self.hosts[host]
            .send("POST", "/publish/orders.created", body.to_owned())
            .await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    async fn wait_until_heard(&self, body: &str, expected: &str) {
        let path = format!("/heard/{body}");
        eventually(&format!("{path} is {expected}"), async || {
            when(self.hosts[0].get(&path).await.text().to_owned(), |heard| {
                heard == expected
            })
        })
        .await;
    }
}

#[tokio::test]
async fn message_published_on_one_host_is_handled_once_by_any_host_of_the_actor() {
    let mut lattice = Lattice::of(3).await;
    lattice.deploy(&post()).await;
    lattice.place("sender", "h1").await;
    lattice.place("reader", "h2").await;
    // The former hosts run the reader for a moment longer, and may lose a message at the instant when they stop listening.
    for former in [&lattice.hosts[0], &lattice.hosts[2]] {
        eventually("the reader has left", async || {
            former.api("/v1/actors?name=reader")["actors"][0]["applied_revision"].is_null()
        })
        .await;
    }
    lattice.settle().await;

    lattice.publish(0, "one").await;
    lattice.wait_until_heard("one", "1 orders.created").await;
    let answered = lattice.hosts[0]
        .send("POST", "/request/orders.get", "hello")
        .await;
    assert_eq!((answered.status, answered.text()), (200, "HELLO"));

    // Each message is handled once, however many hosts run the actor, also while hosts come and go.
    lattice.place("reader", "h3").await;
    for n in 0..20 {
        lattice.publish(0, &format!("n{n}")).await;
    }
    for n in 0..20 {
        lattice
            .wait_until_heard(&format!("n{n}"), "1 orders.created")
            .await;
    }
    let leaving = lattice.hosts.pop().unwrap();
    for n in 20..40 {
        lattice.publish(0, &format!("n{n}")).await;
    }
    tokio::task::spawn_blocking(move || leaving.stop()).await.unwrap();
    for n in 40..60 {
        lattice.publish(0, &format!("n{n}")).await;
    }
    for n in 20..60 {
        lattice
            .wait_until_heard(&format!("n{n}"), "1 orders.created")
            .await;
    }
}
