//! Adds up the calls of a rollout, including those that hosts counted before they restarted.
//!
//! Each host counts in memory. A revision that crashes its hosts would otherwise erase the evidence against itself. The
//! leader therefore remembers the last counts of each process, and stores them in the journal once a call has gone wrong.
//! It also stores which hosts take part in a rehearsal, because a host that stops takes its recordings away.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_api::RolloutHost;
use weft_compose::AppName;
use weft_compose::encoding::{decode, encode};
use weft_compose::journal::EVIDENCE;
use weft_compose::rollout::{Counts, RolloutRecord};
use weft_lattice::control::{CommitError, ControlStore, Transaction};

use crate::events::BY_LATTICE;

/// The number of processes that are remembered, which keeps the record far below the store's limit for a value.
const PROCESSES_MAX: usize = 400;
/// The number of hosts of a rehearsal that are remembered, for the same reason.
const REHEARSING_MAX: usize = 100;

/// The counts of one rollout.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Evidence {
    /// The start of the rollout, which identifies it.
    at: String,
    /// The calls of the new and of the current revision, by host and by the id of its counters.
    processes: BTreeMap<String, [Counts; 2]>,
    /// The hosts that have taken part in the rehearsal.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    rehearsing: BTreeSet<String>,
    /// The number of bad calls and of rehearsing hosts in the stored record.
    #[serde(skip)]
    stored_count: u64,
}

impl Evidence {
    /// Reads what earlier leaders have stored about `rollout`.
    pub(super) async fn read(control: &dyn ControlStore, app: &AppName, rollout: &RolloutRecord) -> Self {
        let entry = control.get(&key(app)).await.ok().flatten();
        let stored = entry.and_then(|entry| decode::<Self>(&entry.key, &entry.value).ok());
        stored
            .filter(|stored| stored.is_of(rollout))
            .unwrap_or_else(|| Self {
                at: rollout.at.clone(),
                ..Self::default()
            })
    }

    pub(super) fn is_of(&self, rollout: &RolloutRecord) -> bool {
        self.at == rollout.at
    }

    /// Adds the current reports. Returns the calls of the new revision and those of the current revision.
    pub(super) fn add(&mut self, hosts: &[RolloutHost]) -> [Counts; 2] {
        let mut unremembered = Vec::new();
        for host in hosts
            .iter()
            .filter(|host| host.calls > 0 || host.baseline.calls > 0)
        {
            let new = host;
            let current = &host.baseline;
            let counts = [
                (new.calls, new.errors, new.slow),
                (current.calls, current.errors, current.slow),
            ]
            .map(|(calls, errors, slow)| Counts { calls, errors, slow });
            let process = format!("{:.16}/{:x}", host.host, host.counters);
            if self.processes.len() < PROCESSES_MAX || self.processes.contains_key(&process) {
                self.processes.insert(process, counts);
            } else {
                unremembered.push(counts);
            }
        }
        let all = self.processes.values().chain(&unremembered);
        all.fold(Default::default(), |[new, current], [more_new, more_current]| {
            [new + *more_new, current + *more_current]
        })
    }

    /// Notes the present `hosts` of a rollout that awaits its rehearsal. Returns the hosts that took part before, and have left.
    pub(super) fn left_during_rehearsal(
        &mut self,
        rollout: &RolloutRecord,
        hosts: &[RolloutHost],
    ) -> Vec<String> {
        if !rollout.awaits_rehearsal() {
            return Vec::new();
        }
        let present = BTreeSet::from_iter(hosts.iter().map(|host| host.host.clone()));
        let room = REHEARSING_MAX.saturating_sub(self.rehearsing.len());
        let new = Vec::from_iter(present.difference(&self.rehearsing).take(room).cloned());
        self.rehearsing.extend(new);
        self.rehearsing.difference(&present).cloned().collect()
    }

    /// Stores the record if more calls have gone wrong, or more hosts rehearse, since it was last stored.
    pub(super) async fn store(
        &mut self,
        control: &dyn ControlStore,
        app: &AppName,
    ) -> Result<(), CommitError> {
        let bad = self
            .processes
            .values()
            .map(|[new, _]| new.errors.saturating_add(new.slow));
        let count = bad.fold(self.rehearsing.len() as u64, u64::saturating_add);
        if count > self.stored_count {
            control
                .commit(Transaction::by(BY_LATTICE).put(key(app), encode(self)))
                .await?;
            self.stored_count = count;
        }
        Ok(())
    }

    /// Deletes the stored counts of a rollout that has ended.
    pub(super) async fn delete(self, control: &dyn ControlStore, app: &AppName) -> Result<(), CommitError> {
        if self.stored_count > 0 {
            control
                .commit(Transaction::by(BY_LATTICE).delete(key(app)))
                .await?;
        }
        Ok(())
    }
}

fn key(app: &AppName) -> String {
    format!("{EVIDENCE}{app}")
}
