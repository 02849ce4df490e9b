//! Sends and receives the notifications that announce new jobs.
//!
//! A notification is sent after the job's transaction, because Postgres commits all transactions that contain a `NOTIFY`
//! one at a time. The listener has one connection outside the pool.
//!
//! That connection is opened for the first subscriber, and closed soon after the last one has left. A pooler hands its server
//! connections to other clients between transactions, so there are no notifications behind a pooler.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::SqlValue;
use weft_capabilities::sql::execution::Effect;
use weft_capabilities::sql::jobs::CHANNEL;

use crate::connect::Connector;
use crate::pool::Pool;
use crate::session::{Lease, Session};

/// How often the listener checks its connection, or tries to open one. Hosts also poll for jobs, so this need not be short.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a notification may take. By then, other hosts have found the job by polling.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends notifications from one task. All jobs for an actor that arrive during one notification share the next.
#[derive(Default)]
pub(crate) struct Announcer {
    /// The actors that wait for their notification, or `None` while no task runs.
    pending: Mutex<Option<BTreeSet<String>>>,
}

impl Announcer {
    pub(crate) fn announce(self: &Arc<Self>, actor: &str, connector: &Connector, pool: &Arc<Pool>) {
        if connector.is_pooler() {
            return;
        }
        let mut pending = self.pending.lock();
        let has_task = pending.is_some();
        pending.get_or_insert_default().insert(actor.to_owned());
        drop(pending);
        if !has_task {
            drop(connector.spawn(self.clone().send_pending(pool.clone())));
        }
    }

    async fn send_pending(self: Arc<Self>, pool: Arc<Pool>) {
        let statement = format!("SELECT pg_notify('{CHANNEL}', $1)");
        while let Some(actor) = self.next() {
            let deadline = Instant::now() + ANNOUNCE_TIMEOUT;
            // A notification that fails is not repeated, because hosts also poll.
            if let Ok(session) = pool.get(deadline).await {
                let (mut lease, params) = (Lease::new(session), [SqlValue::Text(actor)]);
                drop(
                    lease
                        .run_alone(&statement, &params, Effect::Changes, deadline)
                        .await,
                );
            }
        }
    }

    /// Takes the next actor. If there is none, the task must end.
    fn next(&self) -> Option<String> {
        let mut pending = self.pending.lock();
        let next = pending.as_mut()?.pop_first();
        if next.is_none() {
            *pending = None;
        }
        next
    }
}

#[derive(Default)]
pub(crate) struct Listener {
    is_started: AtomicBool,
    stop: CancellationToken,
}

impl Listener {
    pub(crate) fn subscribe(&self, connector: &Arc<Connector>) -> broadcast::Receiver<String> {
        let receiver = connector.notifications.subscribe();
        if !self.is_started.swap(true, Relaxed) {
            let listening = self
                .stop
                .clone()
                .run_until_cancelled_owned(listen(connector.clone()));
            drop(connector.spawn(listening));
        }
        receiver
    }

    pub(crate) fn close(&self) {
        self.stop.cancel();
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.close();
    }
}

async fn listen(connector: Arc<Connector>) {
    let mut session: Option<Session> = None;
    loop {
        if connector.notifications.receiver_count() == 0 || connector.is_pooler() {
            session = None;
        } else if let Some(open) = &session {
            if open.is_closed() || timeout(CHECK_INTERVAL, open.ask()).await != Ok(true) {
                session = None;
                continue;
            }
        } else if let Ok(open) = connector.clone().session().await
            && !connector.is_pooler()
            && let Ok(Ok(())) = timeout(CHECK_INTERVAL, open.own(&format!("LISTEN {CHANNEL}"))).await
        {
            session = Some(open);
        }
        sleep(CHECK_INTERVAL).await;
    }
}
