//! Metrics of rollouts, placements, schedules and capacity.
//!
//! Converts numbers that the host counts elsewhere. They are read at each collection.

use std::sync::Arc;

use super::catalog::{CAPACITY_HOSTS_WANTED, PLACEMENT_UNMET, ROLLOUT_CALLS, ROLLOUT_STEP, SCHEDULE_RUNS};
use super::snapshot::{Family, Point, PointValue, Value};
use crate::attributes::*;

/// The number of rollouts, and of regions, that have series: the first ones by name.
const SERIES_MAX: usize = 256;

/// The numbers as one host knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleReport {
    /// The rollouts in progress.
    pub rollouts: Vec<RolloutReport>,
    /// Actors with fewer hosts than wanted.
    pub unmet_placements: u64,
    /// Ticks of schedules by outcome.
    pub schedule_runs: [(&'static str, u64); 3],
    /// Wanted hosts by region.
    pub hosts_wanted: Vec<(Arc<str>, u64)>,
}

/// A rollout in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutReport {
    /// `namespace/app`.
    pub app: Arc<str>,
    /// Its step from 1, or 0 before the first.
    pub step: u64,
    /// Calls of the new revision by outcome.
    pub calls: [(&'static str, u64); 2],
}

impl LifecycleReport {
    /// Converts to metrics; `point` adds the common fields.
    pub(super) fn families(
        &self,
        point: impl Fn(Vec<(&'static str, Value)>, PointValue) -> Point,
    ) -> [Family; 5] {
        let number = |attributes, value| point(attributes, PointValue::Number(value));
        let app = |rollout: &RolloutReport| (WEFT_APP, Value::Shared(rollout.app.clone()));
        let outcome = |name| (WEFT_OUTCOME, Value::Static(name));
        let rollouts = || self.rollouts.iter().take(SERIES_MAX);
        let steps = rollouts().map(|one| number(vec![app(one)], one.step));
        let calls = rollouts().flat_map(|one| {
            one.calls
                .map(|(name, count)| number(vec![app(one), outcome(name)], count))
        });
        let runs = self
            .schedule_runs
            .map(|(name, count)| number(vec![outcome(name)], count));
        let regions = self.hosts_wanted.iter().take(SERIES_MAX);
        let wanted =
            regions.map(|(region, hosts)| number(vec![(WEFT_REGION, Value::Shared(region.clone()))], *hosts));
        [
            (&ROLLOUT_STEP, steps.collect()),
            (&ROLLOUT_CALLS, calls.collect()),
            (&PLACEMENT_UNMET, vec![number(vec![], self.unmet_placements)]),
            (&SCHEDULE_RUNS, runs.into()),
            (&CAPACITY_HOSTS_WANTED, wanted.collect()),
        ]
        .map(|(description, points)| Family { description, points })
    }
}
