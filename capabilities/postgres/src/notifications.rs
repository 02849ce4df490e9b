//! Listens for the notifications that announce new jobs, on one connection outside the pool.
//!
//! The connection is opened for the first subscriber, and closed soon after the last one has left. A pooler hands its server
//! connections to other clients between transactions, so there are no notifications behind a pooler.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::broadcast;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::sql::jobs::CHANNEL;

use crate::connect::Connector;
use crate::session::Session;

/// How often the listener checks its connection, or tries to open one. Hosts also poll for jobs, so this need not be short.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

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
