//! A client that makes one small change after another, and notes which were acknowledged.
//!
//! Each change sets the quota of a new namespace, so that a later change cannot hide a lost change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::hosts::{Admin, Host};

/// How long the client waits for a host before it makes the next change through another one.
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// The client, which runs until it is dropped.
pub(super) struct Client {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// The data folders of the hosts that are asked in turn, by name.
    hosts: Mutex<BTreeMap<String, PathBuf>>,
    is_over: AtomicBool,
    acknowledged: Mutex<Vec<Acknowledged>>,
    /// The error of the most recent failed change.
    refusal: Mutex<String>,
}

/// A change that a host has acknowledged.
pub(super) struct Acknowledged {
    pub(super) namespace: String,
    pub(super) at: Instant,
}

impl Client {
    /// Starts a client that asks no host yet. Its namespaces begin with `prefix`.
    pub(super) fn start(prefix: String) -> Self {
        let shared = Arc::<Shared>::default();
        let of_thread = shared.clone();
        let thread = thread::spawn(move || of_thread.make_changes(&prefix));
        Self {
            shared,
            thread: Some(thread),
        }
    }

    /// Uses the host with this data folder.
    pub(super) fn add(&self, host: &str, data: PathBuf) {
        lock(&self.shared.hosts).insert(host.to_owned(), data);
    }

    /// Stops using a host. Returns its data folder, if it was used.
    pub(super) fn remove(&self, host: &str) -> Option<PathBuf> {
        lock(&self.shared.hosts).remove(host)
    }

    /// How many changes have been acknowledged.
    pub(super) fn count(&self) -> usize {
        lock(&self.shared.acknowledged).len()
    }

    /// The error of the most recent failed change.
    pub(super) fn refusal(&self) -> String {
        lock(&self.shared.refusal).clone()
    }

    /// Makes no more changes, and returns the acknowledged ones in their order.
    pub(super) fn end(mut self) -> Vec<Acknowledged> {
        self.stop();
        std::mem::take(&mut *lock(&self.shared.acknowledged))
    }

    fn stop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn make_changes(&self, prefix: &str) {
        for number in 0_usize.. {
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
            let host = {
                let hosts = lock(&self.hosts);
                hosts.values().nth(number % hosts.len().max(1)).cloned()
            };
            if let Some(data) = host {
                let namespace = format!("{prefix}-{number}");
                match change(&data, &namespace) {
                    Ok(()) => {
                        let at = Instant::now();
                        lock(&self.acknowledged).push(Acknowledged { namespace, at });
                    }
                    Err(error) => *lock(&self.refusal) = format!("{error:#}"),
                }
            }
            thread::sleep(PAUSE);
        }
    }
}

fn change(data: &Path, namespace: &str) -> anyhow::Result<()> {
    let quota = json!({ "namespace": namespace, "messages_per_s": 1 });
    let mut admin = Admin::connect(data, PATIENCE)?;
    admin.ask("PUT", "/v1/quotas", &quota).map(drop)
}

/// Returns the `changes` that are missing on `host`.
pub(super) fn missing(host: &Host, changes: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
    let listed = host.ask("GET", "/v1/quotas", &Value::Null)?;
    let quotas = listed["quotas"].as_array().context("the answer has no quotas")?;
    let there: BTreeSet<_> = quotas
        .iter()
        .filter_map(|quota| quota["namespace"].as_str())
        .collect();
    let missing = changes.iter().filter(|change| !there.contains(change.as_str()));
    Ok(missing.cloned().collect())
}

/// The longest time between two of these changes.
pub(super) fn longest_gap(acknowledged: &[Acknowledged]) -> Duration {
    let gaps = acknowledged.windows(2).map(|pair| pair[1].at - pair[0].at);
    gaps.max().unwrap_or_default()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_is_between_two_neighbours() {
        let start = Instant::now();
        let acknowledged = |seconds| Acknowledged {
            namespace: String::new(),
            at: start + Duration::from_secs(seconds),
        };
        let all: Vec<_> = [0, 1, 5, 6, 8].map(acknowledged).into();
        assert_eq!(longest_gap(&all), Duration::from_secs(4));
        assert_eq!(longest_gap(&all[..1]), Duration::ZERO);
    }
}
