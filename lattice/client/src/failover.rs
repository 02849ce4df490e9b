//! Leaves a server that announces lame duck mode, before it closes its connections.
//!
//! The client opens a second connection, repeats all subscriptions on it, and then sends all new messages over it. The
//! first connection stays open until the cluster knows the new subscriptions, and until the requests that arrived on it
//! are answered.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::Shared;
use crate::connect::{Connection, Connector};

/// The pause between attempts while no other server answers.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a round trip, which never ends if the user may not publish to its inbox. Senders wait meanwhile.
const BARRIER_WAIT: Duration = Duration::from_millis(500);
/// How long senders wait for the old server to pass on their last messages. NATS keeps their order only within one
/// connection, and does not tell when other servers have them.
const SEND_PAUSE: Duration = Duration::from_millis(100);
/// How long both connections are subscribed: twice the time in which a subscription reaches another continent.
const OVERLAP: Duration = Duration::from_millis(500);
/// How much later than on the old connection a message may arrive on the new one.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);
/// The longest wait for requests of the old connection: the default `lame_duck_duration`, by which its server has ended.
const LINGER_MAX: Duration = Duration::from_secs(120);
const LINGER_POLL: Duration = Duration::from_millis(50);

pub(crate) async fn run(connector: Connector, shared: Arc<Shared>) {
    let mut lingering = JoinSet::new();
    loop {
        while lingering.try_join_next().is_some() {}
        let old = shared.current.load_full();
        // This can't fail, because the connection owns the sender.
        let _ = old
            .status
            .is_lame_duck
            .subscribe()
            .wait_for(|is_lame_duck| *is_lame_duck)
            .await;
        let known = timeout(BARRIER_WAIT, old.servers()).await.unwrap_or_default();
        // A server in lame duck mode accepts no connections, so it can stay in the list.
        match connector.connect(known).await {
            Ok(new) => {
                replace(&shared, &old, Arc::new(new), &connector.settings.inbox).await;
                lingering.spawn(linger(old));
            }
            Err(error) => {
                tracing::warn!(%error, "the NATS server is in lame duck mode, and connecting to another server failed");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn replace(shared: &Shared, old: &Arc<Connection>, new: Arc<Connection>, inbox: &str) {
    let moving = {
        let subscriptions = shared.subscriptions.lock().await;
        let moving = subscriptions.repeat_on(&new).await;
        old.status.is_replaced.store(true, Relaxed);
        shared.current.store(new.clone());
        moving
    };
    // Wait for the old server, so that no new message overtakes a message that was sent earlier.
    barrier(old, inbox).await;
    sleep(SEND_PAUSE).await;
    new.open();
    let (from, to) = (old.client.server_info(), new.client.server_info());
    tracing::info!(
        from = from.server_name,
        to = to.server_name,
        "left a NATS server that is in lame duck mode"
    );
    sleep(OVERLAP).await;
    moving.leave(old, barrier(old, inbox)).await;
    sleep(DUPLICATE_WINDOW).await;
    barrier(&new, inbox).await;
    moving.finish();
}

/// Closes a connection once nobody holds it for a reply.
async fn linger(old: Arc<Connection>) {
    let until = Instant::now() + LINGER_MAX;
    while Arc::strong_count(&old) > 1 && old.is_connected() && Instant::now() < until {
        sleep(LINGER_POLL).await;
    }
    old.status.is_closed.store(true, Relaxed);
    let closed = async {
        old.flush().await;
        old.drain().await;
    };
    let _ = timeout(BARRIER_WAIT, closed).await;
}

/// Waits until the server has processed all that was sent on a connection.
pub(crate) async fn barrier(connection: &Connection, inbox: &str) {
    let (client, subject) = (
        &connection.client,
        format!("{inbox}.{:016x}.left", rand::random::<u64>()),
    );
    let round_trip = async {
        let mut own = client.subscribe(subject.clone()).await.ok()?;
        client.publish(subject, Default::default()).await.ok()?;
        own.next().await
    };
    let _ = timeout(BARRIER_WAIT, round_trip).await;
}
