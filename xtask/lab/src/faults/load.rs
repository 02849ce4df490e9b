//! Requests to one host at a constant rate, by a process of `xtask/load`.

use std::io::Read as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

/// A path of the guest `hello`.
pub(super) const PATH: &str = "/plain";
const RATE_PER_S: &str = "50";
const CONNECTIONS: &str = "8";
/// weft-load gives up a request after 30 s.
const END_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// A load generator that runs until [`Load::end`]. It also stops when xtask exits, because that closes its input.
pub(super) struct Load(Child);

/// The requests that were answered with 200, and all others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Requests {
    pub(super) served: u64,
    pub(super) unserved: u64,
}

impl Load {
    pub(super) fn start(program: &Path, host: SocketAddr) -> anyhow::Result<Self> {
        Self::of_path(program, host, PATH)
    }

    pub(super) fn of_path(program: &Path, host: SocketAddr, path: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command.args(["steady", &host.to_string(), path, RATE_PER_S, CONNECTIONS]);
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let child = started.with_context(|| format!("failed to start {}", program.display()))?;
        Ok(Self(child))
    }

    /// Sends no more requests, and waits for the answers to the last ones.
    pub(super) fn end(mut self) -> anyhow::Result<Requests> {
        drop(self.0.stdin.take());
        let started = Instant::now();
        while self.0.try_wait()?.is_none() {
            let seconds = END_LIMIT.as_secs();
            ensure!(
                started.elapsed() < END_LIMIT,
                "weft-load did not end within {seconds} s"
            );
            thread::sleep(POLL);
        }
        let mut text = String::new();
        let mut output = self.0.stdout.take().context("weft-load has no output")?;
        output.read_to_string(&mut text)?;
        let found: Value = serde_json::from_str(&text).context("failed to read what weft-load found")?;
        Ok(requests(&found))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn requests(found: &Value) -> Requests {
    let unanswered = found["unanswered"].as_u64().unwrap_or_default();
    let mut requests = Requests {
        served: 0,
        unserved: unanswered,
    };
    for (status, latencies) in found["statuses"].as_object().into_iter().flatten() {
        let count = latencies["count"].as_u64().unwrap_or_default();
        match status.as_str() {
            "200" => requests.served += count,
            _ => requests.unserved += count,
        }
    }
    requests
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_request_without_a_200_counts_as_unserved() {
        let found = json!({
            "statuses": { "200": { "count": 7 }, "404": { "count": 1 }, "503": { "count": 2 } },
            "unanswered": 4,
        });
        let expected = Requests {
            served: 7,
            unserved: 7,
        };
        assert_eq!(requests(&found), expected);
    }
}
