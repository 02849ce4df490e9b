//! Adds up the calls of a rollout, including those that hosts counted before they restarted.
//!
//! Each host counts in memory. A revision that crashes its hosts would otherwise erase the evidence against itself. The
//! leader therefore remembers the last counts of each process, and stores them in the journal once a call has gone wrong.

use std::collections::BTreeMap;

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

/// The counts of one rollout.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Evidence {
    /// The start of the rollout, which identifies it.
    at: String,
    /// The calls of the new and of the current revision, by host and by the id of its counters.
    processes: BTreeMap<String, [Counts; 2]>,
    /// The number of bad calls in the stored record.
    #[serde(skip)]
    stored_bad: u64,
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
            let (new, current) = (host, &host.baseline);
            let counts = [
                (new.calls, new.errors, new.slow),
                (current.calls, current.errors, current.slow),
            ]
            .map(|(calls, errors, slow)| Counts { calls, errors, slow });
            let process = format!("{:.16}/{:x}", host.host, host.counters);
            // Hosts of older versions have no id, so their names must stay whole.
            let process = if host.counters == 0 {
                host.host.clone()
            } else {
                process
            };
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

    /// Stores the counts if more calls have gone wrong since they were last stored.
    pub(super) async fn store(
        &mut self,
        control: &dyn ControlStore,
        app: &AppName,
    ) -> Result<(), CommitError> {
        let bad = self
            .processes
            .values()
            .map(|[new, _]| new.errors.saturating_add(new.slow));
        let bad = bad.fold(0, u64::saturating_add);
        if bad > self.stored_bad {
            control
                .commit(Transaction::by(BY_LATTICE).put(key(app), encode(self)))
                .await?;
            self.stored_bad = bad;
        }
        Ok(())
    }

    /// Deletes the stored counts of a rollout that has ended.
    pub(super) async fn delete(self, control: &dyn ControlStore, app: &AppName) -> Result<(), CommitError> {
        if self.stored_bad > 0 {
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
