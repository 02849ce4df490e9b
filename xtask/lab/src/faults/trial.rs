//! Observes how one failure affects the users of the lattice.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::changes::{self, Client};
use super::load::{Load, Requests};
use super::testbed::Testbed;

/// How long everything works before the failure, and after it.
const CALM: Duration = Duration::from_secs(1);
/// The number of changes that must be acknowledged before the failure, and again after it.
const CHANGES_MIN: usize = 5;

/// A failure in progress, and the clients that observe it.
pub(super) struct Trial<'t> {
    pub(super) testbed: &'t mut Testbed,
    /// The load generator of each healthy host.
    loads: BTreeMap<String, Load>,
    requests: Requests,
    /// Makes changes through the healthy hosts.
    client: Client,
    /// Makes changes through the failed hosts, because a change that they acknowledge must not be lost either.
    client_of_failed: Client,
    began: Option<Instant>,
    lasted: Duration,
}

/// The observations of one trial.
pub(super) struct Observed {
    /// The time from the beginning of the failure until its cause was gone.
    pub(super) lasted: Duration,
    /// The longest time without an acknowledged change.
    pub(super) without_changes: Duration,
    /// The number of requests to healthy hosts that were answered with 200.
    pub(super) served: u64,
    /// The number of requests to healthy hosts that failed.
    pub(super) unserved: u64,
    /// The acknowledged changes.
    pub(super) changes: Vec<String>,
}

impl<'t> Trial<'t> {
    /// Begins to use all hosts, and returns once changes are acknowledged. `number` distinguishes the changes of trials.
    pub(super) fn begin(testbed: &'t mut Testbed, number: usize) -> anyhow::Result<Self> {
        let mut trial = Self {
            testbed,
            loads: BTreeMap::new(),
            requests: Requests::default(),
            client: Client::start(format!("w{number}")),
            client_of_failed: Client::start(format!("f{number}")),
            began: None,
            lasted: Duration::ZERO,
        };
        for name in trial.testbed.names() {
            trial.put_to_use(&name)?;
        }
        trial.wait_for_changes()?;
        thread::sleep(CALM);
        Ok(trial)
    }

    /// Moves the regular clients off the hosts in `names`. Call this right before making those hosts fail. `names` is
    /// empty if the failure does not target a host.
    pub(super) fn begin_failure(&mut self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            if let Some(load) = self.loads.remove(*name) {
                self.count(load)?;
            }
            if let Some(data) = self.client.remove(name) {
                self.client_of_failed.add(name, data);
            }
        }
        self.began.get_or_insert_with(Instant::now);
        Ok(())
    }

    /// Resumes using the hosts in `names`. Call this when the cause of the failure has been removed.
    pub(super) fn end_failure(&mut self, names: &[&str]) -> anyhow::Result<()> {
        self.lasted = self.began.map_or(Duration::ZERO, |began| began.elapsed());
        names.iter().try_for_each(|name| self.put_to_use(name))
    }

    /// Waits until everything works again, and returns what was noticed.
    pub(super) fn end(mut self) -> anyhow::Result<Observed> {
        self.wait_for_changes()?;
        self.testbed.wait_until_whole()?;
        thread::sleep(CALM);
        for load in std::mem::take(&mut self.loads).into_values() {
            self.count(load)?;
        }
        let changes = self.client.end();
        let without_changes = changes::longest_gap(&changes);
        let of_failed = self.client_of_failed.end();
        let all = changes.into_iter().chain(of_failed);
        Ok(Observed {
            lasted: self.lasted,
            without_changes,
            served: self.requests.served,
            unserved: self.requests.unserved,
            changes: all.map(|change| change.namespace).collect(),
        })
    }

    fn put_to_use(&mut self, name: &str) -> anyhow::Result<()> {
        let host = self.testbed.host(name)?;
        let load = Load::start(&self.testbed.programs.load, host.http)?;
        self.loads.insert(name.to_owned(), load);
        self.client_of_failed.remove(name);
        self.client.add(name, host.data.clone());
        Ok(())
    }

    fn count(&mut self, load: Load) -> anyhow::Result<()> {
        let Requests { served, unserved } = load.end()?;
        self.requests.served += served;
        self.requests.unserved += unserved;
        Ok(())
    }

    fn wait_for_changes(&self) -> anyhow::Result<()> {
        let before = self.client.count();
        let observer = self.testbed.observer()?;
        observer.wait_until("changes are acknowledged", || {
            let more = self.client.count() - before;
            ensure!(more >= CHANGES_MIN, "{}", self.client.refusal());
            Ok(())
        })
    }
}
