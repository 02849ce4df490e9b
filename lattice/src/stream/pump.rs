//! The two tasks of a host's streams: one delivers received frames, the other sends credits and resets.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::Shared;
use crate::envelope::Frame;
use crate::subject::Subject;
use crate::transport::{Subscription, Transport};

/// How often streams are checked for keep-alives and silence.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Delivers each frame to its stream. This never waits, because credit limits the data that a stream can hold.
pub(super) async fn receive(shared: Arc<Shared>, mut frames: Subscription) {
    let mut check = tokio::time::interval(CHECK_INTERVAL);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // `biased`, so that a simulation is reproducible from its seed.
            biased;
            frame = frames.next() => {
                let Some(frame) = frame else { return };
                deliver(&shared, &frame);
            }
            _ = check.tick() => {
                let now = Instant::now();
                shared.ends().iter().for_each(|end| end.check_liveness(now));
            }
        }
    }
}

fn deliver(shared: &Shared, frame: &Bytes) {
    let Ok(frame) = Frame::decode(frame) else {
        shared.strays.fetch_add(1, Relaxed);
        return;
    };
    // Release the table's lock before the stream processes the frame.
    let end = shared.table().get(&(frame.stream, frame.side.other())).cloned();
    match end {
        Some(end) => end.receive(frame.number, frame.kind),
        None => {
            shared.strays.fetch_add(1, Relaxed);
        }
    }
}

pub(super) async fn send(
    transport: Arc<dyn Transport>,
    mut control_frames: mpsc::Receiver<(Subject, Bytes)>,
) {
    while let Some((subject, frame)) = control_frames.recv().await {
        // A lost credit is repeated, and the other end notices a lost reset by timeout.
        let _ = transport.publish(&subject, frame).await;
    }
}
