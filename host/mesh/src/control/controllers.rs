//! Connects this host's control store to the other controllers.
//!
//! The stores exchange Raft messages over a dedicated NATS connection. This module must not know how Raft reaches
//! agreement.
//!
//! A controller that belongs to no store polls the member list. It joins the store of the other controllers if they
//! have one. Otherwise, the controller whose name sorts first creates the store, after `--bootstrap-expect` controllers
//! have appeared. If that controller has a copy of a store that had a single voter, it continues from the copy. In all
//! other cases where records exist, it waits for the old controllers or for an operator. Two stores with records are
//! never merged, and [`crate::control::control_store`] reports the conflict.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use weft_capabilities::{Backoff, error_chain};
use weft_control::{NodeId, Peers, Status, Store};
use weft_control_plane::view::{LatticeSettings, Member};
use weft_lattice::control::messages::{Records, RecordsReply, RecordsRequest};
use weft_lattice::control::{ControlStore as _, Index, Relation, TakeOver};
use weft_lattice::envelope::Standing;
use weft_lattice::membership::JOIN_WAIT;
use weft_lattice::transport::nats::{NatsTransport, Role};
use weft_lattice::transport::{Transport as _, TransportError};
use weft_runtime::group::HostGroup;

use crate::Mesh;
use crate::control::control_store::OwnRecords;
use crate::control::records::records_call;

/// Capacity of the outgoing and the incoming queue of Raft messages. Raft resends lost messages.
const MESSAGES_MAX: usize = 512;

/// How often a controller without a store looks for one.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the first controller of a lattice waits for others that start at the same moment. Each controller listens
/// before it asks for other hosts, so at least one of two controllers hears the other.
const FIRST_WAIT: Duration = Duration::from_millis(300);

/// How long a change waits for the election of a leader: several times its usual duration.
const LEADER_WAIT: Duration = Duration::from_secs(8);

/// How long a message that was too large stays a condition. The store sends it again at least once a second.
const OVERSIZED_SHOWN: Duration = Duration::from_secs(5);

/// First and longest wait before the connection is made again.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The next action of a controller that has no store.
enum NextStep {
    /// Join the store of this controller.
    Join(NodeId),
    /// Make a store.
    Form,
    /// Continue the store of a controller that is gone, with the copy that this host has.
    TakeOver,
    /// Look again later.
    Wait,
}

/// Sends messages to other controllers through a queue.
struct Sender {
    queue: mpsc::Sender<(NodeId, Bytes)>,
    transport: NatsTransport,
    members: crate::MemberList,
}

impl Peers for Sender {
    fn send(&self, to: NodeId, message: Bytes) {
        // If the queue is full, the message is dropped, and Raft resends it.
        self.queue.try_send((to, message)).ok();
    }

    fn message_len_max(&self) -> usize {
        let members = self.members.load();
        let limits = members
            .iter()
            .filter(|member| member.host.controller)
            .filter_map(|member| member.details.max_payload);
        limits.fold(self.transport.payload_len_max(), usize::min)
    }
}

/// This host's view of the controllers that share the control store.
#[derive(Clone, Copy)]
pub struct Controllers<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl<'a> Controllers<'a> {
    /// The control store, if this host is a controller and has not been removed from the controllers.
    pub fn store(self) -> Option<&'a Store> {
        self.own_store().filter(|_| !self.is_removed())
    }

    /// Whether this host was removed from the controllers. It continues as an ordinary host until it is restarted.
    pub(crate) fn is_removed(self) -> bool {
        self.own_store()
            .is_some_and(|store| is_removed(&store.status().borrow()))
    }

    fn own_store(self) -> Option<&'a Store> {
        match self.mesh.records.own.get()? {
            OwnRecords::Store(store) => Some(store),
            OwnRecords::Copy(_) => None,
        }
    }

    /// This controller's view of the other controllers, or `None` if this host is not a controller.
    pub fn status(self) -> Option<Status> {
        self.store().map(|store| store.status().borrow().clone())
    }

    /// Whether this host is the leader, which orders changes and runs the tasks that run once per lattice.
    pub fn leads(self) -> bool {
        self.store()
            .is_some_and(|store| store.status().borrow().is_leader())
    }

    /// The host to which this host forwards changes: the leader, or any controller if this host has no working store.
    /// Waits for an election, and returns `None` if there is no such host.
    pub async fn leader(self) -> Option<Arc<HostGroup>> {
        let Some(store) = self
            .store()
            .filter(|store| store.status().borrow().fault.is_none())
        else {
            return self.controller_with_store().await;
        };
        let impaired = async {
            while !self.gives_way() {
                sleep(POLL_INTERVAL).await;
            }
        };
        // The last known leader may be down. A sync succeeds only with a live leader, and only if this copy can be written.
        tokio::select! {
            biased;
            () = impaired => return self.mesh.controller(),
            synced = tokio::time::timeout(LEADER_WAIT, store.sync()) => {
                if !matches!(synced, Ok(Ok(_))) {
                    return self.mesh.controller().filter(|_| self.gives_way());
                }
            }
        }
        let name = store.status().borrow().leader_name()?.parse().ok()?;
        Some(self.mesh.host(&name))
    }

    /// The controllers that have a store. In a new lattice, a controller is ready before its next report says so, and a change waits
    /// for that report.
    async fn controller_with_store(self) -> Option<Arc<HostGroup>> {
        self.mesh.wait_for_controller().await;

        let deadline = Instant::now() + LEADER_WAIT;
        while self.mesh.awaits_first_store() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        self.mesh.controller()
    }

    /// Whether this controller's copy of the store cannot be written, so that its records fall behind.
    pub fn is_impaired(self) -> bool {
        self.store()
            .is_some_and(|store| store.status().borrow().fault.is_some() || store.disk_failure().is_some())
    }

    /// Whether this controller should leave requests to the others, because it is impaired or has no store, and another
    /// controller works. If no controller works, each answers, so that a command can report the reason.
    pub(crate) fn gives_way(self) -> bool {
        let is_unfit =
            self.is_impaired() && !self.leads() || self.status().is_some_and(|status| !status.is_member());
        let works = |other: &Member| {
            other.standing == Standing::Alive && other.details.is_member && !other.details.is_impaired
        };
        is_unfit && self.other_controllers().iter().any(works)
    }

    /// Whether the records can be changed even if this host can't write them.
    pub(crate) fn can_spare_this_host(self) -> bool {
        self.status().is_none_or(|status| {
            status.voters().count() >= 3
                || !status.voters().any(|voter| voter.name == self.mesh.name.as_str())
        })
    }

    /// Whether this controller belongs to no store, and another controller has a store that it can join.
    pub(crate) fn joins(self) -> bool {
        let is_member = self.status().is_none_or(|status| status.is_member());
        !is_member
            && self
                .other_controllers()
                .iter()
                .any(|other| other.details.is_member)
    }

    /// A controller without a store, which waits for an operator.
    pub fn empty_controller(self) -> Option<Arc<HostGroup>> {
        let others = self.other_controllers();
        Some(self.mesh.host(&others.first()?.host.name.parse().ok()?))
    }

    /// The number of voters that the controllers of `store` report, or 0 if none of them is running.
    pub(crate) fn voters_of(self, store: &str) -> usize {
        let members = self.mesh.members();
        let told = members
            .iter()
            .filter(|member| member.details.store.as_deref() == Some(store));
        told.filter_map(|member| member.details.voters)
            .max()
            .unwrap_or_default()
    }

    /// The other hosts that are controllers, apart from those that are leaving or lost.
    fn other_controllers(self) -> Vec<Member> {
        let members = self.mesh.members();
        let others = members.iter().filter(|member| {
            member.host.controller && member.host.name != self.mesh.name.as_str() && member.is_available()
        });
        others.cloned().collect()
    }

    /// Why the controllers don't work together as they should, if so.
    pub(crate) fn controllers_fault(self) -> Option<String> {
        let store = self.store()?;
        let status = self.status()?;
        if let Some(fault) = &status.fault {
            return Some(format!(
                "this controller has stopped participating in Raft: {fault}"
            ));
        }

        let own = &store.origin().store;
        let others = self.other_controllers();
        if !status.is_member() {
            if store.index() > Index(0) && store.origin().voters > 1 && !self.joins() {
                return Some(
                    "none of the controllers of this host's control store can be reached: start them; only if all of \
                     them are permanently lost, and not just cut off, stop this host, run `weft controller recover`, \
                     and start it again"
                        .to_owned(),
                );
            }

            // If other hosts have records, an empty controller waits for an operator, which `records_fault` reports.
            let running = others.len() + 1;
            let expected = self.mesh.settings.bootstrap_expect;
            if running < expected && !self.joins() && self.mesh.records().empty_store_fault().is_none() {
                if self.mesh.settings.is_joined() {
                    return Some(
                        "this server waits for the control store of the other servers: start them".to_owned(),
                    );
                }
                return Some(format!(
                    "a new lattice accepts changes once {expected} controllers are running (bootstrap-expect), and this host \
                     sees {running}: start the others; only if all machines were lost and you want to import an archive, \
                     restart this host with --bootstrap-expect 1"
                ));
            }

            return self
                .joins()
                .then(|| "this controller has not joined the other controllers yet".to_owned());
        }

        if let Some(other) = others
            .iter()
            .find(|member| member.details.is_member && member.details.store.as_ref() != Some(own))
        {
            return Some(format!(
                "{} has another control store ({}) than this host ({own}), and neither store is empty: if one of the \
                 two controllers has just stopped, this clears within a minute; if both are running, restart the \
                 controller with the unwanted store without --controller, then run `weft controller reset` to \
                 overwrite its records with the other controller's",
                other.host.name,
                other.details.store_text()
            ));
        }

        if status.leader.is_none() {
            if self.is_electing() {
                return Some(
                    "waiting for the controllers to elect a leader: changes are delayed until then"
                        .to_owned(),
                );
            }

            let names: Vec<_> = status.members.iter().map(|member| member.name.as_str()).collect();
            return Some(format!(
                "no majority of the controllers ({}) can be reached: hosts keep serving, but nothing can be changed; \
                 start the controllers again, or see `{} --help`",
                names.join(", "),
                if self.mesh.settings.is_joined() {
                    "weft lattice recover"
                } else {
                    "weft controller recover"
                }
            ));
        }

        None
    }

    /// Whether this controller knows no leader, although a majority of the voters is running.
    pub(crate) fn is_electing(self) -> bool {
        let Some(status) = self
            .status()
            .filter(|status| status.is_member() && status.leader.is_none())
        else {
            return false;
        };
        let members = self.mesh.members();
        let is_running = |name: &str| {
            let mut alive = members.iter().filter(|member| member.standing == Standing::Alive);
            self.mesh.name.as_str() == name
                || alive.any(|member| member.host.controller && member.host.name == name)
        };
        let voters = status
            .members
            .iter()
            .filter(|member| member.role != weft_control::Role::Learner);
        !self.mesh.is_isolated()
            && 2 * voters.clone().filter(|voter| is_running(&voter.name)).count() > voters.count()
    }

    /// Describes a recent failure to write the control store, which can still be read.
    pub(crate) fn full_disk(self) -> Option<String> {
        let cause = self.store()?.disk_failure()?;
        Some(format!(
            "the control store of this host could not be written in the last minute ({cause}): check the free disk \
             space in the host's data folder"
        ))
    }

    /// Says that a message to another controller does not fit into a NATS message. That happens only if the limit was
    /// lowered after the change was accepted, or if the stored change is from a release that did not check it.
    pub(crate) fn oversized_message(self) -> Option<String> {
        let (at, len, len_max) = *self.mesh.faults.oversized.load_full()?;
        (at.elapsed() < OVERSIZED_SHOWN).then(|| {
            format!(
                "a change of {len} bytes cannot be sent to the other controllers, because NATS accepts only {len_max} bytes \
                 in a message, and later changes wait behind it: set `max_payload` of the NATS servers to 1MB or more"
            )
        })
    }

    /// Describes a controller that the leader cannot reach. The other controllers still work, so this is not a
    /// [`fault`](Mesh::fault) of this host.
    pub(crate) fn silent_controller(self) -> Option<String> {
        let status = self.status()?;
        let others = self.other_controllers();
        // Check the member list too, because a new leader has not heard from every controller yet.
        let is_available = |member: &weft_control::Member| {
            let mut alive = others.iter().filter(|other| other.standing == Standing::Alive);
            alive.any(|other| other.host.name == member.name) && successor(&status, member).is_none()
        };
        let mut silent = status.members.iter().filter(|member| !is_available(member));
        silent.find_map(|member| silence(&status, member, &self.mesh.settings))
    }

    /// Runs this controller's tasks until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let Some(store) = self.own_store().cloned() else {
            return;
        };
        let part = async {
            tokio::join!(
                self.find_store(&store),
                self.exchange(&store),
                self.catch_up(&store)
            );
        };
        // A controller must not vote before it has checked that no other process has its identity, or after it has
        // found such a process.
        let part = async {
            while self.mesh.joined.load().is_none() {
                sleep(POLL_INTERVAL).await;
            }
            part.await;
        };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = self.mesh.identity().duplicate_found() => {}
            () = part => {}
        }
    }

    /// Waits until this controller has applied every change that was acknowledged before it started.
    async fn catch_up(self, store: &Store) {
        let mut status = store.status();
        while status.wait_for(Status::is_member).await.is_ok() {
            if store.sync().await.is_ok() {
                self.mesh.records.has_caught_up.store(true, Relaxed);
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Finds a store for a controller that has none, or whose store was replaced. Never returns.
    async fn find_store(self, store: &Store) {
        if self.is_removed() {
            // It was removed, and started as a controller again.
            store.abandon().await;
        }

        loop {
            let status = store.status().borrow().clone();
            if status.members.is_empty() {
                match self.next_step(store) {
                    NextStep::Join(peer) => store.join(peer).await,
                    NextStep::Form => store.form().await,
                    NextStep::TakeOver => {
                        let origin = store.origin();
                        let index = store.index();
                        tracing::warn!(
                            store = origin.store,
                            %index,
                            "no other controller was found: this host takes over the control store, starting from its \
                             copy of the records"
                        );

                        let replaced = origin
                            .replaced
                            .iter()
                            .cloned()
                            .chain([(origin.store.clone(), index)]);
                        let wanted = TakeOver {
                            replaced: replaced.collect(),
                            ..TakeOver::default()
                        };
                        if let Err(error) = store.take_over(wanted).await {
                            tracing::warn!(%error, "failed to take over the control store: retrying");
                        }
                    }
                    NextStep::Wait => {}
                }

                sleep(POLL_INTERVAL).await;
                continue;
            }

            if self.is_replaced(&status).await {
                tracing::warn!(
                    store = store.origin().store,
                    "another control store replaces this host's store: this host joins the new store, and copies the \
                     old store to control.redb.before"
                );
                store.abandon().await;
            }
            sleep(POLL_INTERVAL * 10).await;
        }
    }

    fn next_step(self, store: &Store) -> NextStep {
        let Some(joined) = self.mesh.joined.load_full() else {
            return NextStep::Wait;
        };

        let has_own_name = |member: &&Member| {
            member.host.name == self.mesh.name.as_str() && member.host.address != joined.address
        };
        if self.mesh.members().iter().any(|member| has_own_name(&member)) {
            // The member is this host's previous run, or another host that was given the same name by mistake.
            return NextStep::Wait;
        }

        let others = self.other_controllers();
        let node = |member: &Member| u64::from_str_radix(member.details.node.as_deref()?, 16).ok();
        if let Some(peer) = others
            .iter()
            .filter(|member| member.details.is_member)
            .find_map(node)
        {
            return NextStep::Join(NodeId(peer));
        }

        // A lost controller may only be cut off, so this host must not start a second store.
        let members = self.mesh.members();
        if members
            .iter()
            .any(|member| member.host.controller && member.is_lost())
        {
            return NextStep::Wait;
        }

        let known_after = if self.mesh.was_first() {
            FIRST_WAIT
        } else {
            JOIN_WAIT
        };
        // If other hosts have records, they come from a lost store, and an operator must decide how to continue.
        let is_known = joined.since + known_after <= Instant::now();
        let is_first = others
            .iter()
            .all(|member| *member.host.name > *self.mesh.name.as_str());
        let is_complete = others.len() + 1 >= self.mesh.settings.bootstrap_expect;
        if !(is_known && is_first && is_complete) {
            return NextStep::Wait;
        }

        if store.index() > Index(0) {
            // This host has a copy from controllers that are gone. It takes over only if there was a single controller.
            return match store.origin().voters {
                0 | 1 => NextStep::TakeOver,
                _ => NextStep::Wait,
            };
        }

        if self.mesh.records().others_with_records(store).is_empty() {
            NextStep::Form
        } else {
            NextStep::Wait
        }
    }

    /// Whether another controller has a store that replaces this host's: at an operator's command, or because both were
    /// made at the same moment and this one is still empty.
    async fn is_replaced(self, status: &Status) -> bool {
        let own = self.mesh.records().position();
        let others = self.other_controllers();
        let other = others.iter().find(|member| {
            member.details.is_member && member.details.store.as_deref() != Some(own.store.as_str())
        });
        let Some(other) = other else {
            return false;
        };

        if own.index == Index(0) {
            // If both stores are empty, the store of the host whose name sorts first is kept.
            return status.members.len() == 1
                && (other.details.applied > 0 || *other.host.name < *self.mesh.name.as_str());
        }

        let request = RecordsRequest {
            copy: own,
            page: None,
            at_once: true,
        };
        let Some(reach) = other
            .host
            .name
            .parse()
            .ok()
            .and_then(|name| self.mesh.host(&name).reach())
        else {
            return false;
        };

        let call = records_call(self.mesh, "follow", request.encode(), Duration::from_secs(2));
        let answered = reach.client.call(&reach.targets, call).await;
        let reply = answered
            .ok()
            .and_then(|answer| RecordsReply::decode(&answer.body).ok());
        reply.is_some_and(|reply| {
            reply.relation == Some(Relation::Replaced) && matches!(reply.records, Records::Forgotten)
        })
    }

    /// Carries messages between this store and the other controllers' stores. It uses a dedicated connection, so that
    /// calls do not delay the messages. Never returns.
    async fn exchange(self, store: &Store) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            match self.exchange_once(store).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::warn!(error, "failed to connect to the other controllers: retrying");
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Returns when the connection is closed, or the store has another id.
    async fn exchange_once(self, store: &Store) -> Result<(), String> {
        let text = |error: &dyn std::error::Error| error_chain(error);
        let settings = self.mesh.settings.nats(self.mesh.name.as_str(), Role::Control);
        let transport = NatsTransport::connect(&settings)
            .await
            .map_err(|error| text(&error))?;

        let mut status = store.status();
        let node = status.borrow_and_update().node;
        let node = node.ok_or("the control store has not started")?;
        let subjects = &self.mesh.settings.subjects;
        let own = subjects.raft(&node.to_string()).map_err(|error| text(&error))?;
        let mut incoming = transport
            .subscribe(own, MESSAGES_MAX)
            .await
            .map_err(|error| text(&error))?;

        let (queue, mut outgoing) = mpsc::channel(MESSAGES_MAX);
        store.connect(Box::new(Sender {
            queue,
            transport: transport.clone(),
            members: self.mesh.roster.members.clone(),
        }));

        let receive = async {
            while let Some(message) = incoming.next().await {
                store.receive(message);
            }
        };

        let send = async {
            while let Some((to, message)) = outgoing.recv().await {
                let to = to.to_string();
                let Ok(subject) = subjects.raft(&to) else {
                    continue;
                };

                let members = self.mesh.members();
                let receivers = members
                    .iter()
                    .filter(|member| member.details.node.as_ref() == Some(&to));
                let limits = receivers.filter_map(|member| member.details.max_payload);
                let len = message.len();
                let len_max = limits.fold(transport.payload_len_max(), usize::min);
                if len > len_max {
                    self.mesh
                        .faults
                        .oversized
                        .store(Some(Arc::new((Instant::now(), len, len_max))));
                    continue;
                }

                match transport.publish(&subject, message).await {
                    // It is sent again once the connection is back.
                    Ok(()) | Err(TransportError::Disconnected | TransportError::Full) => {}
                    Err(error) => {
                        tracing::warn!(
                            error = text(&error),
                            "failed to send a Raft message to another controller"
                        )
                    }
                }
            }
        };

        let renamed = status.wait_for(|status| status.node != Some(node));
        tokio::select! {
            () = receive => {}
            () = send => {}
            _ = renamed => {}
        }

        transport.close().await;
        Ok(())
    }
}

fn is_removed(status: &Status) -> bool {
    !status.members.is_empty() && !status.is_member()
}

/// The learner as which the host of `member` has joined again, because it has lost its copy of the store.
fn successor<'s>(status: &'s Status, member: &weft_control::Member) -> Option<&'s weft_control::Member> {
    status
        .members
        .iter()
        .find(|other| other.name == member.name && other.id != member.id && other.is_active == Some(true))
}

/// Returns a message with a remedy if the leader cannot reach `member`. Only the leader has that information.
pub fn silence(status: &Status, member: &weft_control::Member, lattice: &LatticeSettings) -> Option<String> {
    let name = &member.name;
    let replaced = match member.role {
        _ if member.is_active != Some(false) => return None,
        _ if successor(status, member).is_some() => {
            return Some(format!(
                "the controller {name} has returned with an empty data folder, and its former copy of the control store \
                 still counts as a member: run `weft controller replace {name} {name}`"
            ));
        }
        _ if lattice.is_joined() => format!("run `weft lattice evict {name} --lost`, and join a new server"),
        weft_control::Role::Learner => format!("run `weft controller remove {name}`"),
        weft_control::Role::Voter => {
            let mut others = status.members.iter().filter(|other| other.name != *name);
            match others
                .find(|other| other.role == weft_control::Role::Learner && other.is_active == Some(true))
            {
                Some(learner) => format!("run `weft controller replace {name} {}`", learner.name),
                None => format!(
                    "start another host with --controller, then `weft controller replace {name} NEW-HOST`"
                ),
            }
        }
    };
    Some(format!(
        "the controller {name} can't be reached: start it again; if it is permanently lost, {replaced}"
    ))
}
