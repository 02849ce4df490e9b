//! What this host knows about schedules beyond their records: the runs in progress, and the schedules that a clock blocks.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use parking_lot::Mutex;
use weft_compose::{ActorName, ScheduleName};

/// Shared by the leader, the invoker and the reconciler's conditions.
#[derive(Default)]
pub struct ScheduleState {
    /// The number of runs of each actor that this host is executing or waiting for.
    running: Mutex<BTreeMap<ActorName, usize>>,
    /// Each schedule whose last tick lies in the future, with that tick and the time at which this was noticed.
    blocked: Mutex<BTreeMap<ScheduleName, (Timestamp, u64)>>,
}

/// Counts a run until it is dropped.
pub(crate) struct RunningSchedule<'a>(&'a ScheduleState, ActorName);

impl ScheduleState {
    pub(crate) fn begin_run(&self, actor: &ActorName) -> RunningSchedule<'_> {
        *self.running.lock().entry(actor.clone()).or_default() += 1;
        RunningSchedule(self, actor.clone())
    }

    /// The actors that have a run in progress.
    pub fn running(&self) -> Vec<String> {
        self.running.lock().keys().map(ToString::to_string).collect()
    }

    /// Notes the tick in the future that blocks a schedule, or that there is none.
    pub fn set_blocked(&self, name: &ScheduleName, until: Option<Timestamp>) {
        let mut blocked = self.blocked.lock();
        match until {
            Some(until) => drop(
                blocked
                    .entry(name.clone())
                    .or_insert((until, Timestamp::now().as_second().unsigned_abs())),
            ),
            None => drop(blocked.remove(name)),
        }
    }

    /// Forgets the blocked schedules, because only the leader knows whether they still are.
    pub fn clear_blocked(&self) {
        self.blocked.lock().clear();
    }

    /// The blocked schedules among those that are `deployed`, each with its tick in the future and the time at which
    /// that was noticed.
    pub fn blocked<'d>(
        &self,
        deployed: impl Iterator<Item = &'d ScheduleName>,
    ) -> BTreeMap<ScheduleName, (Timestamp, u64)> {
        let mut blocked = self.blocked.lock();
        if !blocked.is_empty() {
            let deployed: BTreeSet<_> = deployed.collect();
            blocked.retain(|name, _| deployed.contains(name));
        }
        blocked.clone()
    }
}

impl Drop for RunningSchedule<'_> {
    fn drop(&mut self) {
        let mut running = self.0.running.lock();
        match running.get_mut(&self.1) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(running.remove(&self.1)),
        }
    }
}
