//! The client's messages on control subjects. A background task sends cancels and probes silent hosts, and a call that
//! waits for long asks its host whether it is still running.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::client::Shared;
use super::peer::Peer;
use crate::envelope::{Control, ControlReply, InvocationId};
use crate::transport::TransportError;

/// How often hosts are checked. A host that stops is probed at the third check and ejected three checks later, so
/// within a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A host is probed if calls in flight have waited for this long without any reply from it.
const SILENCE_MAX_MS: u64 = 250;

/// The timeout of a probe. It can be short, because the reply involves no guest code.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(350);

/// How often an ejected host is probed.
const EJECTED_PROBE_INTERVAL_MS: u64 = 1_000;

/// The most probes and cancels in flight at once.
const IN_FLIGHT_MAX: usize = 1_024;

/// The pause before each question about a call that has no reply yet.
const ASK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a question may take. It is longer than a probe's timeout, because a late answer is still useful.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns when the host has said twice in a row that the call `id` is not running. A NATS server that fails takes the messages
/// that it holds with it, and neither end learns of that. One answer is not enough, because the reply may be on its way.
/// A call that can move to another host passes the time that it has `left`, to be asked about early enough.
pub(super) async fn until_lost(shared: &Shared, peer: &Peer, id: InvocationId, left: Option<Duration>) {
    let Some(control) = &peer.control else {
        return std::future::pending().await;
    };
    let mut was_absent = false;
    loop {
        tokio::time::sleep(left.map_or(ASK_INTERVAL, |left| (left / 4).clamp(PROBE_TIMEOUT, ASK_INTERVAL)))
            .await;
        let question = Control {
            cancel: None,
            ask: Some(id),
        };
        let reply = shared
            .transport
            .request(control, question.encode(), ASK_TIMEOUT)
            .await;
        match reply
            .ok()
            .and_then(|reply| ControlReply::decode(&reply).ok()?.running)
        {
            Some(false) if was_absent => return,
            Some(running) => was_absent = !running,
            None => {}
        }
    }
}

/// Returns when the host is ejected and does not answer one more probe either. A busy or distant host can miss a short probe.
pub(super) async fn until_silent(shared: &Shared, peer: &Peer, deadline: Instant) {
    let Some(control) = &peer.control else {
        return std::future::pending().await;
    };
    loop {
        peer.until_ejected().await;
        let left = deadline.saturating_duration_since(Instant::now());
        let wait = (left / 4).clamp(PROBE_TIMEOUT, ASK_TIMEOUT);
        match shared
            .transport
            .request(control, Control::default().encode(), wait)
            .await
        {
            Err(TransportError::Timeout { .. } | TransportError::NoResponders(_)) if peer.is_ejected() => {
                return;
            }
            _ => tokio::time::sleep(PROBE_TIMEOUT).await,
        }
    }
}

/// Probes the host after each `pause`, until any probe gets an answer from it or from NATS. An earlier probe may only be slow.
pub(super) async fn until_answering(shared: &Shared, peer: &Peer, pause: Duration) {
    let Some(control) = &peer.control else { return };
    let mut probes = FuturesUnordered::new();
    loop {
        let request = Control::default().encode();
        probes.push(shared.transport.request(control, request, ASK_TIMEOUT));

        match tokio::time::timeout(pause, probes.next()).await {
            Err(_) | Ok(Some(Err(TransportError::Timeout { .. }))) => {}
            Ok(_) => return,
        }
    }
}

pub(super) async fn run(shared: Arc<Shared>, mut cancels: mpsc::Receiver<(Arc<Peer>, InvocationId)>) {
    let mut in_flight = FuturesUnordered::new();
    let mut check = tokio::time::interval(CHECK_INTERVAL);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let room = in_flight.len() < IN_FLIGHT_MAX;
        tokio::select! {
            // `biased`, so that a simulation is reproducible from its seed.
            biased;
            Some(()) = in_flight.next() => {}
            cancel = cancels.recv(), if room => {
                let Some((peer, id)) = cancel else { return };
                shared.counters.cancels.fetch_add(1, Relaxed);
                in_flight.push(probe(shared.clone(), peer, Some(id)));
            }
            _ = check.tick() => {
                let now = shared.clock.now_ms();
                let peers = shared.peers().into_iter().filter(|peer| peer.needs_probe(now));
                for peer in peers.take(IN_FLIGHT_MAX.saturating_sub(in_flight.len())) {
                    in_flight.push(probe(shared.clone(), peer, None));
                }
            }
        }
    }
}

/// Probes a host, or sends it a cancel, which it answers in the same way.
async fn probe(shared: Arc<Shared>, peer: Arc<Peer>, cancel: Option<InvocationId>) {
    let Some(control) = &peer.control else { return };
    let request = Control { cancel, ask: None }.encode();
    let reply = shared.transport.request(control, request, PROBE_TIMEOUT).await;
    match reply {
        Ok(reply) => {
            if let Ok(reply) = ControlReply::decode(&reply) {
                peer.record_reply(reply.load, reply.leaving, shared.clock.now_ms());
            }
        }
        Err(TransportError::Timeout { .. } | TransportError::NoResponders(_)) => {
            if cancel.is_none() && peer.eject() {
                shared.counters.ejected.fetch_add(1, Relaxed);
            }
        }
        // Other errors say nothing about the peer.
        Err(_) => {}
    }
}

impl Peer {
    /// Whether to probe it now, which is then recorded.
    fn needs_probe(&self, now_ms: u64) -> bool {
        if self.control.is_none() {
            return false;
        }
        let since = now_ms.saturating_sub(self.last_probe_ms(now_ms));
        if self.is_ejected() {
            return since >= EJECTED_PROBE_INTERVAL_MS && self.record_probe(now_ms);
        }
        let silent = self
            .silent_ms(now_ms)
            .is_some_and(|silent| silent >= SILENCE_MAX_MS);
        silent && since >= SILENCE_MAX_MS && self.record_probe(now_ms)
    }
}
