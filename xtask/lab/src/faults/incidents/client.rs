//! A client that buys at a constant rate, however long the answers take, and notes which purchases were good.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::faults::checkout::purchase;

const INTERVAL: Duration = Duration::from_millis(160);
/// Like a person or a load balancer, the client gives up long before the deadline of an actor.
const PATIENCE: Duration = Duration::from_secs(8);

/// The client, which ends when this is dropped.
pub(super) struct Client {
    running: Sender<()>,
    thread: JoinHandle<Requests>,
}

/// The start and the result of each purchase.
pub(super) struct Requests(Vec<(Instant, anyhow::Result<()>)>);

impl Client {
    pub(super) fn start(hosts: Vec<SocketAddr>) -> Self {
        let (running, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut buying = Vec::new();
            for host in hosts.into_iter().cycle() {
                if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                buying.push(thread::spawn(move || (Instant::now(), purchase(host, PATIENCE))));
            }
            Requests(buying.into_iter().map(joined).collect())
        });
        Self { running, thread }
    }

    /// Starts no further purchase, and waits for the others.
    pub(super) fn finish(self) -> Requests {
        drop(self.running);
        joined(self.thread)
    }
}

fn joined<T>(thread: JoinHandle<T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Requests {
    /// The percentage of good purchases, of all or of those that began at `since` or later.
    pub(super) fn good_percent(&self, since: Option<Instant>) -> f64 {
        let counted = Vec::from_iter(self.0.iter().filter(|(began, _)| Some(*began) >= since));
        let good = counted.iter().filter(|(_, result)| result.is_ok()).count();
        100.0 * good as f64 / counted.len() as f64
    }

    pub(super) fn first_failure(&self) -> Option<&anyhow::Error> {
        self.0.iter().find_map(|(_, result)| result.as_ref().err())
    }
}
