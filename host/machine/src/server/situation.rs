//! A server's view of the lattice at one moment, and the questions that several decisions ask about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_compose::HostName;
use weft_compose::capability::has_files;
use weft_control_plane::desired::Desired;
use weft_control_plane::view::Member;
use weft_lattice::envelope::Standing;
use weft_mesh::Mesh;

use super::ServerState;
use super::survey::Report;
use crate::error::{Result, not_yet};
use crate::nats::system::{Group, peer_id};
use crate::roster::{NatsServer, QUORUM_SIZE, Roster};

#[derive(Default)]
pub(super) struct Situation {
    pub(super) roster: Arc<Roster>,
    /// The reports of the servers that have answered.
    pub(super) reports: BTreeMap<String, Report>,
    /// The hosts that run, each with whether it serves all of its actors.
    pub(super) hosts: BTreeMap<String, bool>,
    /// The running hosts that were drained, and may stop at any moment.
    pub(super) drained: BTreeSet<String>,
    /// The hosts that take no new calls, and finish their last requests.
    pub(super) finishing: BTreeSet<String>,
    pub(super) voters: BTreeSet<String>,
    pub(super) learners: BTreeSet<String>,
    /// The providers whose files are on each host.
    pub(super) stores: BTreeMap<String, Vec<String>>,
    /// The deleted providers whose files are on each host.
    pub(super) leftovers: BTreeMap<String, Vec<String>>,
}

impl ServerState {
    pub(super) async fn situation(&self) -> Result<Situation> {
        self.situation_with(self.survey().await).await
    }

    pub(super) async fn situation_with(&self, reports: BTreeMap<String, Report>) -> Result<Situation> {
        let host = self.host()?;
        let Some(serving) = host.mesh.serving_hosts() else {
            not_yet!("the host {} cannot see the other hosts yet", self.name);
        };

        let controllers = host.mesh.controllers();
        let status = controllers.status().unwrap_or_default();
        let voters = BTreeSet::from_iter(status.voters().map(|voter| voter.name.clone()));
        let members = host.mesh.members();
        let finishing = members
            .iter()
            .filter(|member| member.standing == Standing::Leaving);
        let mut situation = Situation {
            finishing: finishing.map(|member| member.host.name.clone()).collect(),
            roster: self.roster(),
            reports,
            learners: &BTreeSet::from_iter(status.members.iter().map(|member| member.name.clone())) - &voters,
            voters,
            ..Situation::default()
        };

        let desired = if controllers.leads() {
            host.deployer.desired().await?
        } else {
            host.deployer.progress().desired
        };
        situation.add_hosts(&serving, &desired);
        situation.add_stores(&host.mesh, &desired);
        Ok(situation)
    }
}

impl Situation {
    fn add_hosts(&mut self, serving: &BTreeMap<HostName, Member>, desired: &Desired) {
        for (name, member) in serving {
            let is_ready = member.details.starting_at.is_none()
                && (member.details.applied > 0 || desired.apps.is_empty());
            self.hosts.insert(name.to_string(), is_ready);

            let drained_run = desired.cordons.get(name).and_then(|cordon| cordon.run.as_deref());
            if drained_run == Some(member.host.address.as_str()) {
                self.drained.insert(name.to_string());
            }
        }
    }

    fn add_stores(&mut self, mesh: &Mesh, desired: &Desired) {
        for provider in desired
            .providers
            .values()
            .filter(|provider| has_files(&provider.backend))
        {
            if let Some(home) = mesh.homes().home_of(provider.host.as_ref()) {
                self.stores
                    .entry(home.to_string())
                    .or_default()
                    .push(provider.name.to_string());
            }
        }

        for (name, home) in desired
            .homes
            .iter()
            .filter(|(name, _)| !desired.providers.contains_key(*name))
        {
            self.leftovers
                .entry(home.host.to_string())
                .or_default()
                .push(name.to_string());
        }
    }

    pub(super) fn nats_of(&self, name: &str) -> Option<&NatsServer> {
        self.roster.members.get(name)?.nats.as_ref()
    }

    /// Whether the server has answered, and its NATS server works.
    pub(super) fn works(&self, name: &str) -> bool {
        self.reports.get(name).is_some_and(|report| report.applied > 0)
    }

    /// Whether there is any sign that the machine's host or its NATS server runs.
    pub(super) fn runs(&self, name: &str) -> bool {
        let is_heard = |nats: &NatsServer| {
            self.reports
                .values()
                .any(|report| report.hears.contains(&nats.name))
        };
        self.reports.contains_key(name)
            || self.hosts.contains_key(name)
            || self.nats_of(name).is_some_and(is_heard)
    }

    /// Checks that the NATS server of `name` exchanges messages with all other servers that work.
    pub(super) fn check_connected(&self, name: &str) -> Result<()> {
        let Some(report) = self.reports.get(name).filter(|_| self.works(name)) else {
            not_yet!("{}", self.describe_silence(name));
        };

        let mut others = self.roster.active_servers();
        match others.find(|(other, _, nats)| self.works(other) && !report.hears.contains(&nats.name)) {
            Some((other, ..)) => not_yet!("the NATS servers of {name} and {other} are not connected"),
            None => Ok(()),
        }
    }

    fn describe_silence(&self, name: &str) -> String {
        match self.reports.get(name).map(|report| &report.fault) {
            None => format!("the server {name} does not answer"),
            Some(None) => format!("the NATS server of {name} is loading its configuration"),
            Some(Some(fault)) => format!("on {name}, {fault}"),
        }
    }

    /// Checks that each running server has applied the roster of `version`.
    pub(super) fn check_applied(&self, version: u64) -> Result<()> {
        let has_applied = |name: &str| {
            self.reports
                .get(name)
                .is_some_and(|report| report.applied >= version)
        };
        match self
            .roster
            .servers()
            .find(|(name, ..)| self.runs(name) && !has_applied(name))
        {
            Some((name, ..)) => not_yet!("{}", self.describe_silence(name)),
            None => Ok(()),
        }
    }

    /// Whether the controllers keep a majority if the hosts `gone` stop.
    pub(super) fn has_majority_without(&self, gone: &BTreeSet<String>) -> bool {
        let left = self
            .voters
            .difference(gone)
            .filter(|name| self.hosts.contains_key(*name));
        left.count() > self.voters.len() / 2
    }

    /// The active servers in the region of the replicated stores.
    pub(super) fn store_servers(&self) -> Vec<&String> {
        let in_region = self
            .roster
            .active_servers()
            .filter(|(_, member, _)| self.roster.cluster_of(&member.region).is_some());
        in_region.map(|(name, ..)| name).collect()
    }

    /// The group of all JetStream servers, if it has a leader.
    pub(super) fn meta_group(&self) -> Option<&Group> {
        self.reports
            .values()
            .find_map(|report| report.replicas.as_ref()?.meta.as_ref())
    }

    /// The groups of all streams. A stream without a leader has `None`.
    pub(super) fn stream_groups(&self) -> Vec<Option<&Group>> {
        let mut groups = BTreeMap::new();
        for replicas in self
            .reports
            .values()
            .filter_map(|report| report.replicas.as_ref())
        {
            for (name, group) in &replicas.streams {
                let known = groups.entry(name).or_insert(None);
                *known = known.or(group.as_ref());
            }
        }
        groups.into_values().collect()
    }

    /// Whether the replicated stores keep working if the servers `gone` stop.
    pub(super) fn stores_work_without(&self, gone: &BTreeSet<String>) -> bool {
        let gone = BTreeSet::from_iter(
            gone.iter()
                .filter_map(|name| Some(peer_id(&self.nats_of(name)?.name))),
        );
        let keeps_majority = |group: &Group| group.current.difference(&gone).count() > group.peers.len() / 2;

        let mut groups = self.stream_groups().into_iter().chain([self.meta_group()]);
        self.roster.jetstream.region.is_none() || groups.all(|group| group.is_some_and(keeps_majority))
    }

    /// Checks that each stream has all of its replicas.
    pub(super) fn check_replicated(&self) -> Result<()> {
        let is_complete = |group: &Group| !group.is_moving && group.current == group.peers;
        let has_servers = self
            .meta_group()
            .is_some_and(|meta| meta.current.len() >= QUORUM_SIZE);

        if !has_servers
            || !self
                .stream_groups()
                .into_iter()
                .all(|group| group.is_some_and(is_complete))
        {
            not_yet!("the replicated stores do not have all of their replicas yet");
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::nats::system::Replicas;
    use crate::roster::tests::with_servers;

    /// A lattice with the servers of `list`, of which those in `down` do not run. The first three vote, and have one stream if they are
    /// in the region `eu`.
    pub(in crate::server) fn lattice(list: &str, down: &str) -> Situation {
        let mut roster = with_servers(list);
        let in_region = |roster: &Roster| {
            Vec::from_iter(
                roster
                    .servers()
                    .filter(|(_, member, _)| member.region == "eu")
                    .map(|(name, _, nats)| (name.clone(), peer_id(&nats.name))),
            )
        };
        let peers = in_region(&roster);
        roster.jetstream.region = (peers.len() >= QUORUM_SIZE).then(|| "eu".to_owned());

        let group = |count: usize| {
            let peers = peers.iter().take(count);
            let group = Group {
                peers: peers.clone().map(|(_, id)| id.clone()).collect(),
                current: peers
                    .filter(|(name, _)| !down.contains(name))
                    .map(|(_, id)| id.clone())
                    .collect(),
                is_moving: false,
            };
            (group.current.len() > group.peers.len() / 2).then_some(group)
        };
        let replicas = Replicas {
            meta: group(usize::MAX),
            streams: [("keys".to_owned(), group(QUORUM_SIZE))].into(),
            ..Replicas::default()
        };
        let running = || roster.servers().filter(|(name, ..)| !down.contains(*name));
        let report = Report {
            applied: 1,
            hears: running().map(|(.., nats)| nats.name.clone()).collect(),
            replicas: Some(replicas),
            ..Report::default()
        };

        let voters = if roster.members.len() < QUORUM_SIZE {
            1
        } else {
            QUORUM_SIZE
        };
        Situation {
            reports: running()
                .map(|(name, ..)| (name.clone(), report.clone()))
                .collect(),
            hosts: running().map(|(name, ..)| (name.clone(), true)).collect(),
            voters: roster.members.keys().take(voters).cloned().collect(),
            learners: roster.members.keys().skip(voters).cloned().collect(),
            roster: Arc::new(roster),
            ..Situation::default()
        }
    }

    #[test]
    fn server_must_confirm_a_change_as_long_as_anyone_hears_it() {
        assert!(lattice("eu=a eu=b eu=c", "c").check_applied(1).is_ok());
        assert!(lattice("eu=a eu=b eu=c", "c").check_applied(2).is_err());

        let mut with_frozen_host = lattice("eu=a eu=b eu=c", "");
        with_frozen_host.reports.remove("c");
        with_frozen_host.hosts.remove("c");
        assert!(with_frozen_host.check_applied(1).is_err());
    }
}
