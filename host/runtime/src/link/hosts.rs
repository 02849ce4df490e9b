//! Chooses the host for each attempt of a call through a link with options.
//!
//! An attempt avoids the hosts whose circuits are open, and prefers a host that has not failed during this call. Among the
//! remaining hosts, the usual order of [`weft_lattice::rpc`] applies.

use std::sync::Arc;
use std::time::Instant;

use weft_providers::breaker::Breaker;

use crate::error::CallError;
use crate::group::{GroupClient, RemoteActor};

/// Stands for the caller's own host. No host has such a name.
const THIS_HOST: &str = "this host";

/// The hosts of the attempts of one call.
pub struct HostChoice<'a> {
    /// The link's circuit breaker, if it applies to this call.
    pub(super) breaker: Option<&'a Breaker>,
    /// The name of the actor, the provider or the server.
    pub(super) destination: &'a str,
    /// The hosts whose attempts have failed, the latest last.
    pub(super) failed: Vec<String>,
    /// The hosts that the current attempt may use. `None` allows all hosts.
    allowed: Option<Vec<String>>,
    runs_here: bool,
    /// The other hosts to which the current attempt was sent.
    reach: Option<Arc<GroupClient>>,
    /// Whether the circuit breaker has rejected the current attempt.
    pub(super) is_cut_off: bool,
}

impl<'a> HostChoice<'a> {
    pub(super) fn new(breaker: Option<&'a Breaker>, destination: &'a str) -> Self {
        Self {
            breaker,
            destination,
            failed: Vec::new(),
            allowed: None,
            runs_here: false,
            reach: None,
            is_cut_off: false,
        }
    }

    /// Forgets the previous attempt.
    pub(super) fn begin(&mut self, now: Instant) {
        (self.allowed, self.runs_here, self.reach) = (None, false, None);
        self.is_cut_off = self
            .breaker
            .is_some_and(|breaker| !breaker.admits(self.destination, now));
    }

    /// The name of the circuit of `host`. An attempt that has reached no host counts for the destination as a whole.
    pub(super) fn circuit(&self, host: Option<&str>) -> String {
        match host {
            Some(host) => format!("{} on {host}", self.destination),
            None => self.destination.to_owned(),
        }
    }

    /// Chooses among this host, if the actor `is_here`, and `others`. Returns whether the attempt runs on this host, which it
    /// usually does if `prefers_here` is set. Returns `None` if the circuits of all hosts are open.
    pub(crate) fn choose(
        &mut self,
        is_here: bool,
        others: Option<&RemoteActor>,
        prefers_here: bool,
    ) -> Option<bool> {
        let breaker = self.breaker.filter(|breaker| !breaker.is_empty());
        if breaker.is_some() || !self.failed.is_empty() {
            let reach = others.and_then(|others| others.hosts.reach());
            let names = reach
                .iter()
                .flat_map(|reach| &*reach.names)
                .map(|(name, _)| name.as_str());
            let all = Vec::from_iter(is_here.then_some(THIS_HOST).into_iter().chain(names));
            let best = self.best_of(&all, breaker, Instant::now());
            self.is_cut_off = best.is_empty() && !all.is_empty();
            self.allowed = (!all.is_empty()).then_some(best);
        }
        self.runs_here = is_here && self.allows(THIS_HOST) && (prefers_here || !self.allows_others());
        (!self.is_cut_off).then_some(self.runs_here)
    }

    /// Whether one of the hosts of `remote` has not failed during this call, and has a closed circuit.
    pub(crate) fn may_work(&self, remote: &RemoteActor) -> bool {
        let breaker = self.breaker.filter(|breaker| !breaker.is_empty());
        let is_open =
            |host| breaker.is_some_and(|breaker| breaker.is_open(&self.circuit(Some(host)), Instant::now()));
        let reach = remote.hosts.reach();
        let mut names = reach.iter().flat_map(|reach| &*reach.names);
        names.any(|(name, _)| !self.failed.contains(name) && !is_open(name))
    }

    fn best_of(&self, all: &[&str], breaker: Option<&Breaker>, now: Instant) -> Vec<String> {
        let is_open =
            |host: &&str| breaker.is_some_and(|breaker| breaker.is_open(&self.circuit(Some(host)), now));
        let (open, closed): (Vec<&str>, Vec<&str>) = all.iter().copied().partition(is_open);
        // A retry is not spent on a trial while another host may work.
        if (self.failed.is_empty() || closed.is_empty())
            && let Some(breaker) = breaker
            && let Some(tried) = open
                .iter()
                .find(|host| breaker.admits(&self.circuit(Some(host)), now))
        {
            return vec![(*tried).to_owned()];
        }
        let last_failure = |host: &str| self.failed.iter().rposition(|failed| failed == host);
        let earliest = closed.iter().map(|host| last_failure(host)).min();
        let best = closed
            .into_iter()
            .filter(|host| Some(last_failure(host)) == earliest);
        best.map(str::to_owned).collect()
    }

    fn allows(&self, host: &str) -> bool {
        self.allowed
            .as_ref()
            .is_none_or(|allowed| allowed.iter().any(|own| own == host))
    }

    /// Whether the attempt may go to another host.
    pub(crate) fn allows_others(&self) -> bool {
        self.allowed
            .as_ref()
            .is_none_or(|allowed| allowed.iter().any(|host| host != THIS_HOST))
    }

    /// How the attempt reaches those hosts of `remote` that it may use.
    ///
    /// # Errors
    /// If no host that runs the actor is known.
    pub fn reach(&mut self, remote: &RemoteActor) -> Result<Arc<GroupClient>, CallError> {
        self.runs_here = false;
        let all = remote.reach()?;
        let is_allowed = |address: &_| {
            self.allowed.is_none()
                || all
                    .names
                    .iter()
                    .any(|(name, own)| own == address && self.allows(name))
        };
        let reach = Arc::new(GroupClient {
            client: all.client.clone(),
            streams: all.streams.clone(),
            targets: all.targets.narrowed(is_allowed),
            names: all.names.clone(),
        });
        Ok(self.reach.insert(reach).clone())
    }

    /// The host of the current attempt, if the attempt was given to one.
    pub(super) fn host(&self) -> Option<&str> {
        let Some(reach) = &self.reach else {
            return self.runs_here.then_some(THIS_HOST);
        };
        let address = reach.targets.last_tried()?;
        reach
            .names
            .iter()
            .find_map(|(name, own)| (own == address).then_some(name.as_str()))
    }
}
