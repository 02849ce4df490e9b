//! Whether a server can be reached: the reason if not, the pause before the next attempt, and the log lines.
//!
//! The caller decides when to connect: [`crate::supervised`] keeps one connection up, and a pool connects on demand.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::Backoff;

/// The first pause after a failed attempt to connect.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest pause. It is short so that a server that has recovered is used again within seconds.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The state of a server, based on the attempts to connect to it.
pub struct Reachability<R> {
    /// The name of the server in log lines.
    server: &'static str,
    logs: bool,
    outage: Option<Outage<R>>,
}

struct Outage<R> {
    /// The reason of the last attempt that failed.
    reason: R,
    backoff: Backoff,
    /// The earliest time for the next attempt.
    until: Instant,
}

impl<R: PartialEq + fmt::Display> Reachability<R> {
    /// Creates the state of a server that has not been tried yet. `logs` enables the log lines.
    pub fn new(server: &'static str, logs: bool) -> Self {
        Self {
            server,
            logs,
            outage: None,
        }
    }

    /// Records that an attempt to connect succeeded.
    pub fn connected(&mut self) {
        if self.outage.take().is_some() && self.logs {
            tracing::info!("{} is reachable again", self.server);
        }
    }

    /// Records that an attempt to connect failed or the connection was lost, and returns when to try again. The pause
    /// grows with each failure, but failures of concurrent attempts count as one.
    pub fn failed(&mut self, reason: R) -> Instant {
        let now = Instant::now();
        let before = self.outage.take();
        if self.logs && before.as_ref().is_none_or(|before| before.reason != reason) {
            tracing::warn!(%reason, "{} can't be reached", self.server);
        }
        let (mut backoff, until) = match before {
            Some(before) => (before.backoff, before.until),
            None => (Backoff::new(BACKOFF_MIN, BACKOFF_MAX), now),
        };
        let until = if now < until {
            until
        } else {
            now + backoff.next_pause()
        };
        self.outage = Some(Outage {
            reason,
            backoff,
            until,
        });
        until
    }

    /// The reason of the last failure, if no attempt has succeeded since.
    pub fn reason(&self) -> Option<&R> {
        self.outage.as_ref().map(|outage| &outage.reason)
    }

    /// Like [`Self::reason`], but returns `None` once it is time to try again.
    pub fn pause(&self) -> Option<&R> {
        let outage = self.outage.as_ref()?;
        (Instant::now() < outage.until).then_some(&outage.reason)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep_until;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_failures_count_once_and_later_ones_prolong_the_pause() {
        let mut server = Reachability::<&str>::new("the server of a test", false);
        assert_eq!((server.reason(), server.pause()), (None, None));
        let until = server.failed("a");
        assert_eq!(server.failed("b"), until);
        assert_eq!((server.reason(), server.pause()), (Some(&"b"), Some(&"b")));
        sleep_until(until).await;
        assert_eq!((server.reason(), server.pause()), (Some(&"b"), None));
        let mut until = until;
        for _ in 0..10 {
            until = server.failed("c");
            assert_eq!(server.pause(), Some(&"c"));
            sleep_until(until).await;
        }
        // The jitter halves a pause at most.
        let last = server.failed("c") - until;
        assert!(last >= BACKOFF_MAX / 2, "{last:?}");
        server.connected();
        assert_eq!((server.reason(), server.pause()), (None, None));
        let now = Instant::now();
        assert!(server.failed("a") - now < BACKOFF_MIN * 2, "it starts anew");
    }
}
