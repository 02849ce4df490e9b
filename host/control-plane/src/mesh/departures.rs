//! Remembers the versions of hosts that have just gone, because a host that restarts usually returns with the same version.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a host may take to restart, with its machine.
const REMEMBERED_FOR: Duration = Duration::from_mins(5);

/// The level of each host that has gone, and the time of its departure.
#[derive(Default)]
pub(super) struct Departures {
    present: BTreeMap<String, u32>,
    gone: BTreeMap<String, (u32, Instant)>,
}

impl Departures {
    /// `present` has the level of each member that has reported its version.
    pub(super) fn update(&mut self, present: BTreeMap<String, u32>) {
        let before = std::mem::replace(&mut self.present, present);
        let now = Instant::now();
        self.gone
            .extend(before.into_iter().map(|(name, level)| (name, (level, now))));
        self.gone
            .retain(|name, (_, since)| !self.present.contains_key(name) && since.elapsed() < REMEMBERED_FOR);
    }

    pub(super) fn lowest_level(&self) -> Option<u32> {
        let recent = self
            .gone
            .values()
            .filter(|(_, since)| since.elapsed() < REMEMBERED_FOR);
        recent.map(|(level, _)| *level).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn host_counts_until_it_returns_or_has_been_gone_for_five_minutes() {
        let mut departures = Departures::default();
        let mut after = |present: &[(&str, u32)]| {
            departures.update(
                present
                    .iter()
                    .map(|(name, level)| ((*name).to_owned(), *level))
                    .collect(),
            );
            departures.lowest_level()
        };
        assert_eq!(after(&[("a", 4), ("b", 3), ("c", 2)]), None);
        assert_eq!(after(&[("a", 4)]), Some(2));
        assert_eq!(after(&[("a", 4), ("c", 4)]), Some(3));
        tokio::time::advance(REMEMBERED_FOR).await;
        assert_eq!(departures.lowest_level(), None);
    }
}
