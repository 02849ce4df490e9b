//! Recognizes expired values that a crash of the server has brought back.
//!
//! After a crash, nats-server rebuilds a stream from its files, which can still contain expired values. It takes the pending expiries
//! from an older snapshot, so it never removes those values again. Readers therefore treat such a value as absent.

use std::time::{Duration, Instant};

use async_nats::HeaderMap;
use jiff::Timestamp;

use super::expiry::Due;
use crate::jetstream::{Stored, StreamInfo};

/// A healthy server removes an expired value within this time.
const MARGIN: Duration = Duration::from_secs(1);

/// The time that the server reported in its latest description of the stream.
#[derive(Clone, Copy)]
pub(super) struct ServerClock {
    /// `None` if the server is too old to tell its time. Such a server has no TTLs for single messages either.
    told: Option<Timestamp>,
    heard: Instant,
}

impl ServerClock {
    pub(super) fn of(info: &StreamInfo) -> Self {
        Self {
            told: info.ts.parse().ok(),
            heard: Instant::now(),
        }
    }

    /// Whether a message that the leader has returned is revived.
    pub(super) fn is_revived_at_leader(self, message: &Stored) -> bool {
        self.is_overdue(|name| message.header(name), || message.time.parse().ok())
    }

    /// Whether a message with these headers is revived. `stored_at` returns the server's time of the write.
    pub(super) fn is_revived(self, headers: &HeaderMap, stored_at: impl Fn() -> Option<Timestamp>) -> bool {
        self.is_overdue(|name| Some(headers.get(name)?.as_str()), stored_at)
    }

    /// The clocks of the hosts and of the server must agree, so that one wrong clock cannot release a lock early.
    fn is_overdue<'h>(
        self,
        header: impl Fn(&str) -> Option<&'h str>,
        stored_at: impl Fn() -> Option<Timestamp>,
    ) -> bool {
        let due = header(Due::HEADER).or_else(|| header(Due::RESTORED_HEADER));
        let is_due_for_host = due.and_then(Due::parse).is_some_and(|due| due.left().is_zero());

        let is_due_for_server = || {
            let seconds = header("Nats-TTL")?.trim().trim_end_matches('s').parse().ok()?;
            let lifetime = Duration::from_secs(seconds).checked_add(MARGIN)?;
            let now = self.told?.checked_add(self.heard.elapsed()).ok()?;
            Some(stored_at()?.checked_add(lifetime).ok()? < now)
        };

        is_due_for_host && is_due_for_server() == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_revived_only_if_both_clocks_say_that_it_has_expired() {
        let clock = ServerClock {
            told: "2001-01-01T01:00:00Z".parse().ok(),
            heard: Instant::now(),
        };
        let past = "Weft-Expires: 1";
        let future = "Weft-Expires: 99999999999999";

        for (due, ttl, is_revived) in [
            (past, "60s", true),
            (past, "60", true),
            ("Weft-Restored-Until: 1", "60s", true),
            (past, "7200s", false),
            (past, "never", false),
            (past, "18446744073709551615s", false),
            (future, "60s", false),
            ("Other: 1", "60s", false),
        ] {
            let message = Stored {
                sequence: 1,
                subject: "key".to_owned(),
                time: "2001-01-01T00:00:00Z".to_owned(),
                headers: format!("NATS/1.0\r\n{due}\r\nNats-TTL: {ttl}\r\n\r\n"),
                payload: "value".into(),
            };
            assert_eq!(clock.is_revived_at_leader(&message), is_revived, "{due}, {ttl}");
        }
    }
}
