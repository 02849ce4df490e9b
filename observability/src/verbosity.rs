//! The apps whose log level or sampling is raised for a limited time.
//!
//! Like the log filter, this state belongs to the process. While no app is listed, a request pays for one atomic load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::SystemTime;

use arc_swap::ArcSwapOption;
use tracing::Level;

/// The name of an event that is logged whatever the filter says, because [`logs`] has admitted it.
pub const RAISED_LINE: &str = "raised line";

static IS_USED: AtomicBool = AtomicBool::new(false);
static BY_APP: ArcSwapOption<BTreeMap<String, Raised>> = ArcSwapOption::const_empty();

/// The log level and the sampling of an app, which add to the filter and the sampler.
#[derive(Debug, Clone, Copy)]
pub struct Raised {
    /// The most detailed level at which the lines of its actors are logged.
    pub level: Option<Level>,
    /// The share of its requests that is sampled, from 0 to 1.
    pub sampled_share: f64,
    pub until: SystemTime,
}

/// Replaces the list of apps, which are given by their full names.
pub fn set(apps: impl IntoIterator<Item = (String, Raised)>) {
    let apps = BTreeMap::from_iter(apps);
    IS_USED.store(!apps.is_empty(), Relaxed);
    BY_APP.store(Some(Arc::new(apps)));
}

/// Whether a line of `actor` is logged although the filter discards it.
pub fn logs(actor: &str, level: Level) -> bool {
    IS_USED.load(Relaxed)
        && of(actor)
            .and_then(|raised| raised.level)
            .is_some_and(|shown| level <= shown)
}

/// Whether an invocation of `actor` is sampled whatever the sampler says. All hosts decide alike for one `request`.
#[inline]
pub(crate) fn samples(actor: &str, request: u128) -> bool {
    IS_USED.load(Relaxed) && of(actor).is_some_and(|raised| position(request) < raised.sampled_share)
}

/// A number from 0 up to 1, from random bits of an id.
fn position(request: u128) -> f64 {
    f64::from((request >> 64) as u32) / (f64::from(u32::MAX) + 1.0)
}

#[cold]
fn of(actor: &str) -> Option<Raised> {
    let (app, _) = actor.rsplit_once('/')?;
    let raised = *BY_APP.load().as_ref()?.get(app)?;
    (SystemTime::now() < raised.until).then_some(raised)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_the_listed_app_is_raised_and_only_until_its_time_is_up() {
        let ended = Raised {
            level: Some(Level::DEBUG),
            sampled_share: 0.25,
            until: SystemTime::now(),
        };
        let lasting = Raised {
            until: ended.until + Duration::from_hours(1),
            ..ended
        };
        set([
            ("team/lasting".to_owned(), lasting),
            ("team/ended".to_owned(), ended),
        ]);
        let sampled = |actor| (0..10_000).filter(|_| samples(actor, rand::random())).count();

        assert!(logs("team/lasting/api", Level::DEBUG) && !logs("team/lasting/api", Level::TRACE));
        // The range has six standard deviations on each side.
        assert!((2_240..=2_760).contains(&sampled("team/lasting/api")));
        for actor in ["team/ended/api", "team/lasting-2/api", "other/lasting/api"] {
            assert!(!logs(actor, Level::DEBUG) && sampled(actor) == 0, "{actor}");
        }
    }
}
