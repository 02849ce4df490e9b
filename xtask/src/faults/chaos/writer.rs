//! A client that writes one new key after another through an actor, and notes which writes were acknowledged.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::hosts::{Host, request};

const PAUSE: Duration = Duration::from_millis(50);

/// The client, which runs until it is ended or dropped.
pub(super) struct Writer {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Vec<u64>>,
}

impl Writer {
    pub(super) fn start(host: SocketAddr) -> Self {
        let (running, ended) = mpsc::channel();
        let thread = thread::spawn(move || {
            let keys =
                (0..u64::MAX).take_while(|_| ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout));
            keys.filter(|key| request(host, "PUT", &format!("/default/{key}"), &key.to_string()).is_ok())
                .collect()
        });
        Self { running, thread }
    }

    /// Returns the keys of the acknowledged writes.
    pub(super) fn end(self) -> anyhow::Result<Vec<u64>> {
        drop(self.running);
        self.thread
            .join()
            .map_err(|_| anyhow::anyhow!("the writer panicked"))
    }
}

/// Reads each key. Fails if the store does not answer.
pub(super) fn count_lost(host: &Host, keys: &[u64]) -> anyhow::Result<usize> {
    let mut lost = 0;
    for key in keys {
        let read = || match request(host.http, "GET", &format!("/default/{key}"), "") {
            Err(error) if error.to_string().contains("no such key") => Ok(String::new()),
            other => other,
        };
        lost += usize::from(host.wait_until("the store answers", read)? != key.to_string());
    }
    Ok(lost)
}
