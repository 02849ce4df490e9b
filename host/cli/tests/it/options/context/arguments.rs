//! The times and time limits that guests pass to the interfaces of the host.

use std::time::SystemTime;

use weft_servers::{eventually, when};

use super::wait_until_subscribed;
use crate::support::apps::component;
use crate::support::guests::{MESSENGER, RESILIENT};
use crate::support::{AppFile, Weft};

const HOUR_MS: u64 = 3_600_000;

#[tokio::test]
async fn keys_expire_and_jobs_are_due_when_the_guest_says() {
    let resilient = component(RESILIENT);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  web:
    component: {resilient}
    links:
      test:resilient/work: {{ actor: web, queue: db }}
      weft:sql: {{ provider: db }}
      wasi:keyvalue: {{ provider: keys }}
providers:
  db: {{ capability: sql, backend: sqlite }}
  keys: {{ capability: key-value, backend: memory }}
routes: [{{ actor: web }}]
"
    ));
    let host = Weft::app(&app, &[]);

    for (function, key, hours) in [
        ("set", "a", 1_u64),
        ("set-if-equal", "a", 2),
        ("expire", "a", 3),
        ("set-if-absent", "b", 4),
        ("increment", "c", 5),
    ] {
        let ttl_ms = hours * HOUR_MS;
        host.get(&format!(
            "/kv/{function}?key={key}&value=1&expected=1&ttl={ttl_ms}"
        ))
        .await;

        let left = host.get(&format!("/kv/time-left?key={key}")).await;
        let left_ms: u64 = left.text().parse().unwrap_or_default();
        assert!(
            left_ms.abs_diff(ttl_ms) < HOUR_MS / 2,
            "{function}: {}",
            left.text()
        );
    }

    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000;
    for at_ms in [now_ms - HOUR_MS, now_ms + HOUR_MS] {
        assert_eq!(
            host.get(&format!("/enqueue?how=nothing&at={at_ms}")).await.text(),
            "ended"
        );
    }
    eventually("only the later job is left", async || {
        when(host.api("/v1/jobs"), |listed| {
            let queue = &listed["queues"][0];
            queue["scheduled"] == 1 && queue["ready"] == 0 && queue["running"] == 0
        })
    })
    .await;
}

#[tokio::test]
async fn request_by_message_ends_at_the_timeout_that_the_guest_gives() {
    let messenger = component(MESSENGER);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  messenger:
    component: {messenger}
    links: {{ wasmcloud:messaging: {{ provider: events }}, wasi:keyvalue: {{ provider: keys }} }}
providers:
  keys: {{ capability: key-value, backend: memory }}
  events: {{ capability: messaging, backend: lattice }}
routes: [{{ actor: messenger }}]
subscriptions: [{{ actor: messenger, provider: events, subject: orders }}]
"
    ));
    let host = Weft::app(&app, &[]);
    wait_until_subscribed(&host).await;

    let patient = host
        .send("POST", "/request/orders?timeout=30000", "slow:100")
        .await;
    assert_eq!(patient.text(), "SLOW:100");
    let hasty = host.send("POST", "/request/orders?timeout=50", "slow:8000").await;
    assert_eq!(hasty.text(), "no answer on `orders` in time");
}
