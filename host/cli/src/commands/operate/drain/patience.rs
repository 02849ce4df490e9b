//! Decides how long a drain waits for actors to start on their new hosts.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use weft_api::{Hosts, ops};

use super::{DETECTION_DELAY, START_MAX};
use crate::client::admin::AdminClient;
use crate::failure::Failure;
use crate::output::print_stderr;

/// The limit while other hosts compile. Each JavaScript or Python actor can take a minute.
const COMPILING_MAX: Duration = Duration::from_mins(15);

/// One wait of a drain.
pub(super) struct Patience<'a> {
    drained: &'a str,
    started: Instant,
    /// The time after the start at which another host was last seen compiling.
    compiled_until: Duration,
    announced: BTreeSet<String>,
}

impl<'a> Patience<'a> {
    pub(super) fn new(drained: &'a str) -> Self {
        Self {
            drained,
            started: Instant::now(),
            compiled_until: Duration::ZERO,
            announced: BTreeSet::new(),
        }
    }

    /// Returns whether the drain should give up, and tells the user which hosts are compiling.
    pub(super) fn has_ended(&mut self, client: &AdminClient) -> Result<bool, Failure> {
        let waited = self.started.elapsed();
        if waited < DETECTION_DELAY {
            return Ok(false);
        }

        let Hosts { mut hosts, .. } = client.get_with_retries(&ops::LIST_HOSTS.request())?;
        hosts.retain(|host| {
            host.host != self.drained && host.seen.as_ref().is_some_and(|seen| seen.pending_components > 0)
        });
        for host in hosts {
            self.compiled_until = waited;
            if self.announced.insert(host.host.clone()) {
                print_stderr(&format!(
                    "weft: {} is compiling, which can take minutes",
                    host.host
                ));
            }
        }
        Ok(waited >= limit(self.compiled_until))
    }
}

fn limit(compiled_until: Duration) -> Duration {
    (compiled_until + START_MAX).min(COMPILING_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compiling_extends_the_wait_up_to_a_limit() {
        for (compiled_until, expected) in [(0, 2), (5, 7), (14, 15)] {
            assert_eq!(
                limit(Duration::from_mins(compiled_until)),
                Duration::from_mins(expected)
            );
        }
    }
}
