//! The task of a host that has joined: it follows the reports of other hosts, and publishes its own details.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use weft_capabilities::error_chain;
use weft_compose::HostName;
use weft_control_plane::view::members::{Reports, Suspicion, position};
use weft_control_plane::view::{Details, Member};
use weft_lattice::envelope::Standing;
use weft_lattice::membership::Member as Report;
use weft_lattice::subject::{Address, HOST_NAMESPACE};
use weft_lattice::transport::{Served as Serving, Transport as _};
use weft_runtime::group::View;

use super::{JoinContext, Joined, SUBSCRIBE_TIMEOUT, payload_len_max};
use crate::Mesh;

/// How often this host checks whether its details have changed, and for how long other hosts have been silent.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Maintains the member list and publishes this host's details after it has joined.
pub(crate) struct Participant {
    mesh: Arc<Mesh>,
    pub(super) joined: Arc<Joined>,
    /// Calls are served as long as these are held.
    serving: Vec<Serving>,
    /// The details that this host has published last.
    details: Details,
    /// The members that count as gone, although no host of their region can report that.
    lost: BTreeSet<Address>,
}

impl Participant {
    pub(super) fn new(mesh: Arc<Mesh>, joined: Arc<Joined>, serving: Vec<Serving>) -> Self {
        Self {
            mesh,
            joined,
            serving,
            details: Details::default(),
            lost: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self, links: &JoinContext, stop: &CancellationToken) {
        let list = self.mesh.roster.members.clone();
        let (mut reports, present) = Reports::subscribe(&self.joined.membership, &list);
        self.update_members(&present);

        let mut stopping = self.mesh.is_stopping.subscribe();
        let mut progress = links.progress.clone();
        let mut upkeep = tokio::time::interval(UPKEEP_INTERVAL);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                batch = reports.next(&list) => self.update_members(&batch),
                _ = upkeep.tick() => {
                    self.publish_details(links);
                    self.keep_up(links).await;
                }
                _ = stopping.changed() => self.publish_details(links),
                moved = progress.changed() => match moved {
                    Ok(()) => self.publish_details(links),
                    Err(_) => break,
                },
            }
            self.offer_to_commands().await;
        }

        self.leave().await;
    }

    fn publish_details(&mut self, links: &JoinContext) {
        let max_payload = payload_len_max(self.joined.transports.each_ref());
        let details = self.mesh.details(links, max_payload);
        if details == self.details {
            return;
        }

        if let Err(error) = self.joined.membership.set_details(details.to_bytes()) {
            tracing::warn!(
                error = error_chain(&error),
                "failed to publish this host's status to the lattice"
            );
        }
        self.details = details;
    }

    /// Does the work that depends on the time, or that may have failed before.
    async fn keep_up(&mut self, links: &JoinContext) {
        self.update_members(&[]);
        let members = self.mesh.members();
        self.update_lost(&members);
        self.update_losses(&members, &members);

        self.mesh.clients.continuations.sweep();
        self.mesh.earlier.drop_unneeded(&members);

        let [_, calls, _] = &self.joined.transports;
        self.joined.server.set_reply_len_max(calls.payload_len_max());
        let desired = links.progress.borrow().desired.clone();
        self.mesh.serve_namespaces(&desired).await;
    }

    /// Lets commands find this controller only while it can serve them.
    async fn offer_to_commands(&self) {
        let joined = &self.joined;
        let [_, calls, _] = &self.joined.transports;
        let is_wanted = self.mesh.controllers().store().is_some()
            && !joined.clients.lock().is_empty()
            && !self.mesh.controllers().gives_way();
        if !is_wanted {
            joined.discovery.lock().take();
        } else if joined.discovery.lock().is_none() {
            let serving =
                joined
                    .server
                    .serve_scoped(calls, self.mesh.settings.subjects.controller(), HOST_NAMESPACE);
            // A subscription that fails is tried again within a second.
            let served = tokio::time::timeout(SUBSCRIBE_TIMEOUT, serving).await;
            *joined.discovery.lock() = served.ok().and_then(Result::ok);
        }
    }

    /// Applies a batch of reports to the member list, and to everything that follows from the list.
    fn update_members(&mut self, reports: &[Report]) {
        for report in reports
            .iter()
            .filter(|report| report.address != self.joined.address)
        {
            // The report of a lost host may only repeat that it is suspect.
            if report.standing != Standing::Suspect || !self.lost.contains(&report.address) {
                self.set_standing(&report.address, report.standing);
            }
        }

        let evicted = self.mesh.roster.evicted.lock().clone();
        let suspicion = Suspicion {
            is_isolated: self.joined.is_isolated(),
            evicted: &evicted,
        };
        let update = self.mesh.roster.members.update(reports, &suspicion);
        if !reports.is_empty() {
            tracing::debug!(
                reports = reports.len(),
                parsed = update.parsed,
                "updated the members"
            );
        }

        if let Some(before) = update.replaced {
            self.follow_roles(&before, &self.mesh.members());
        }
    }

    /// Updates what depends on which hosts there are, and on their roles.
    fn follow_roles(&mut self, before: &[Member], members: &[Member]) {
        // Only an evicted host vanishes without a report, but ending a host's work twice does no harm.
        let addresses = before.iter().map(|member| &member.host.address);
        for absent in addresses.filter(|address| position(members, address).is_none()) {
            self.set_standing(absent, Standing::Gone);
        }

        let limit = |member: &Member| Some((member.host.address.clone(), member.details.max_payload?));
        let limits = members.iter().filter_map(limit).collect();
        self.joined.client.set_payload_limits(limits);

        self.update_groups(members);
        self.update_lost(members);
        self.update_losses(before, members);

        self.mesh.roster.remember_mount_ids(members);

        // At first, this host sees only itself.
        if let Some(fault) = self.mesh.control_fault().filter(|_| !before.is_empty()) {
            tracing::warn!(fault, "the control store has a problem");
        }
        self.mesh.providers().update_provider_locations();
    }

    /// Points the groups of actors, and the group of controllers, to the hosts that accept calls.
    fn update_groups(&self, members: &[Member]) {
        let own = &self.joined.address;
        let others = members.iter().filter(|member| {
            member.host.address != *own
                && member.standing != Standing::Leaving
                && member.unsupported().is_none()
        });
        let controllers = usable_controllers(others.clone());

        // Otherwise, a host with the controller's name would be asked for the records in its place.
        let is_controller = |name: &str| controllers.iter().any(|controller| controller.as_str() == name);
        let neighbours = others
            .map(|member| &member.host)
            .filter(|host| host.controller || !is_controller(&host.name));
        self.mesh.roster.groups.update(Some(View::new(
            self.joined.client.clone(),
            self.joined.streams.clone(),
            neighbours.cloned(),
            position(members, own).map(|at| members[at].host.clone()),
        )));

        let group =
            (!controllers.is_empty()).then(|| self.mesh.group(HOST_NAMESPACE, Some(Arc::new(controllers))));
        *self.mesh.roster.controller.lock() = group;
    }

    fn set_standing(&self, host: &Address, standing: Standing) {
        self.joined.client.set_standing(host, standing);
        if standing == Standing::Gone {
            self.end_work_of(host);
        }
    }

    /// Ends the calls, streams and sessions of a host that is gone.
    fn end_work_of(&self, host: &Address) {
        self.joined.server.peer_gone(host);
        self.joined.streams.peer_gone(host);
        self.mesh.providers().provider_user_gone(host);
    }

    /// Treats the members that are lost as gone, until they are heard from again.
    fn update_lost(&mut self, members: &[Member]) {
        let before = std::mem::take(&mut self.lost);
        for member in members {
            let address = &member.host.address;
            if member.is_lost() {
                self.joined.client.set_standing(address, Standing::Gone);
                if !before.contains(address) {
                    self.end_work_of(address);
                }
                self.lost.insert(address.clone());
            } else if before.contains(address) {
                self.joined.client.set_standing(address, member.standing);
            }
        }
    }

    fn update_losses(&self, before: &[Member], members: &[Member]) {
        let evicted = self.mesh.roster.evicted.lock();
        let mut losses = self.mesh.roster.losses.lock();
        losses.update(before, members);
        losses.retain(|name| !evicted.contains(name));
    }

    /// Reports that this host has gone, and closes its connections.
    async fn leave(self) {
        // Other hosts reset this host's streams when they get the report, so it must not overtake the last frames.
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.joined.membership.set_standing(Standing::Gone);
        // The heartbeat that reports it must be sent before the connection is closed.
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.mesh.joined.store(None);
        self.mesh.clients.continuations.clear();
        self.mesh.roster.groups.update(None);
        drop(self.serving);
        self.joined.namespaces.lock().await.clear();
        drop(self.joined.take_clients());
        for transport in &self.joined.transports {
            transport.close().await;
        }
    }
}

/// The names of the controllers that have a store. An impaired controller counts only if all are impaired.
fn usable_controllers<'a>(members: impl Iterator<Item = &'a Member> + Clone) -> BTreeSet<HostName> {
    let with_store = members.filter(|member| member.host.controller && member.details.is_member);
    let are_all_impaired = with_store.clone().all(|member| member.details.is_impaired);

    with_store
        .filter(|member| are_all_impaired || !member.details.is_impaired)
        .filter_map(|member| member.host.name.parse().ok())
        .collect()
}
