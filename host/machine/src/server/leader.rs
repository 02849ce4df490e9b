//! The rounds of a server. Each round fetches the newest roster, and on the leader also takes the next step of each join and eviction.
//!
//! The roster has the stage of each member, and every step can be repeated, so another leader can continue at any moment:
//!
//! - `Leaving`: the vote and the replicas move to other servers.
//! - `Stopping`: the machine finishes its requests and stops.
//! - `Revoked`: the servers confirm the revocation, and whatever is left of the member is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::{HostName, key};
use weft_control_plane::events::BY_LATTICE;
use weft_os::clock::seconds_now;

use super::ServerState;
use super::situation::Situation;
use crate::error::{Error, Result, not_yet};
use crate::nats::system::{System, peer_id};
use crate::roster::{Member, Role, Stage};

const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The pause between rounds while nothing changes. A leader wakes the other servers after each change.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// For this time after the start of a stage, rounds follow each other quickly. Afterwards, the wait becomes a condition.
const STAGE_TIME_S: u64 = 120;

/// The findings of the last round.
#[derive(Default)]
pub(crate) struct Waits {
    /// The reason why the join or the eviction of each member waits. Only the leader knows that.
    pub(super) of_members: BTreeMap<String, String>,
    /// The reasons of the leader's conditions, by member or invitation.
    pub(crate) faults: BTreeMap<String, String>,
    pub(super) working: BTreeSet<String>,
    /// The leader, for a server that has left the controllers.
    pub(super) reported_leader: Option<String>,
}

/// Since when this leader has seen something.
#[derive(Default)]
struct Durations(BTreeMap<String, Instant>);

impl Durations {
    /// Notes the current `names`, and returns those that have been noted for longer than `limit`.
    fn exceeding<'a>(&mut self, names: impl Iterator<Item = &'a String>, limit: Duration) -> Vec<String> {
        self.0 = names
            .map(|name| {
                (
                    name.clone(),
                    self.0.get(name).copied().unwrap_or_else(Instant::now),
                )
            })
            .collect();
        self.0
            .iter()
            .filter(|(_, since)| since.elapsed() > limit)
            .map(|(name, _)| name.clone())
            .collect()
    }
}

#[derive(Default)]
struct Memory {
    absent: Durations,
    disconnected: Durations,
}

impl ServerState {
    /// Runs until it is dropped.
    pub(crate) async fn run_rounds(self: Arc<Self>) {
        let mut memory = Memory::default();
        loop {
            let is_busy = match self.lead(&mut memory).await {
                Ok(is_busy) => is_busy,
                Err(error) => {
                    tracing::debug!(%error, "this server takes no step of a join or an eviction");
                    memory = Memory::default();
                    self.waits.lock().faults.clear();
                    self.survey().await;
                    false
                }
            };

            sleep(PAUSE_MIN).await;
            if !is_busy {
                let _ = timeout(IDLE_PAUSE, self.wake.notified()).await;
            }
        }
    }

    /// Runs one round of the leader, and returns whether the next round should follow at once.
    async fn lead(&self, memory: &mut Memory) -> Result<bool> {
        // This changes the roster only after a start or a recovery.
        self.change(BY_LATTICE, |_| {
            Ok("the list of members follows a new control store".to_owned())
        })
        .await?;
        let situation = self.situation().await?;
        let roster = &situation.roster;
        self.delete_records_of_evicted(&situation).await?;

        let mut waits = BTreeMap::new();
        for (name, member) in &roster.members {
            if let Err(reason) = self.advance(name, member, &situation).await {
                waits.insert(name.clone(), reason.to_string());
            }
        }
        if let Some(growth) = situation.next_growth() {
            self.change(BY_LATTICE, |now| {
                let is_current = now.servers().eq(roster.servers()) && now.jetstream == roster.jetstream;
                Ok(if is_current {
                    growth.apply(now, seconds_now())
                } else {
                    String::new()
                })
            })
            .await?;
        }
        self.evict_absent(&situation, &mut memory.absent).await?;

        let is_busy = waits.keys().any(|name| !is_overdue(&roster.members[name]))
            || situation.check_no_restart().is_err();
        let mut found = self.waits.lock();
        found.faults = faults(&situation, &waits, &mut memory.disconnected);
        found.working = situation
            .reports
            .keys()
            .filter(|name| situation.works(name))
            .cloned()
            .collect();
        found.of_members = waits;
        Ok(is_busy)
    }

    async fn advance(&self, name: &str, member: &Member, situation: &Situation) -> Result<()> {
        let (next, message) = match member.stage {
            Stage::Active => return Ok(()),
            Stage::Joining => return situation.check_started(name),
            Stage::Leaving => {
                situation.check_moved(name)?;
                self.move_replicas(member, situation).await?;
                self.release_vote(name, member, situation).await?;
                (Stage::Stopping, "has handed its work over, and stops")
            }
            Stage::Stopping if situation.runs(name) || situation.finishing.contains(name) => {
                not_yet!("{name} finishes its requests, and stops")
            }
            Stage::Stopping => (Stage::Revoked, "is revoked"),
            Stage::Revoked => return self.remove(name, member, situation).await,
        };

        self.change(BY_LATTICE, |roster| {
            roster.advance(name, next, seconds_now());
            Ok(format!("{name} {message}"))
        })
        .await
    }

    async fn remove(&self, name: &str, member: &Member, situation: &Situation) -> Result<()> {
        self.release_vote(name, member, situation).await?;
        situation.check_applied(situation.roster.version)?;
        if situation.hosts.contains_key(name) && member.role.is_machine() {
            not_yet!("the host {name} is being disconnected");
        }
        self.remove_from_stores(member, situation).await?;

        self.change(BY_LATTICE, |roster| {
            roster.members.remove(name);
            Ok(format!("{name} is evicted"))
        })
        .await
    }

    fn system(&self) -> Result<System> {
        let system = self.nats.borrow().system.clone();
        system.ok_or_else(|| Error::NotYet(format!("the NATS server of {} is starting", self.name)))
    }

    async fn move_replicas(&self, member: &Member, situation: &Situation) -> Result<()> {
        let Some(nats) = member
            .nats
            .as_ref()
            .filter(|_| situation.roster.cluster_of(&member.region).is_some())
        else {
            return Ok(());
        };

        let groups = situation.stream_groups();
        let left = Vec::from_iter(
            groups
                .iter()
                .flatten()
                .filter(|group| group.peers.contains(&peer_id(&nats.name))),
        );
        if !left.is_empty() && !situation.can_replicate() {
            not_yet!(
                "the replicas can move only while all other servers of the region {} run, and at least three",
                member.region
            );
        }
        if left.iter().any(|group| !group.is_moving) {
            self.system()?.evacuate(&nats.name).await?;
        }
        if !left.is_empty() {
            not_yet!(
                "the replicas move to other servers (streams left: {})",
                left.len()
            );
        }
        situation.check_replicated()
    }

    async fn remove_from_stores(&self, member: &Member, situation: &Situation) -> Result<()> {
        let Some(nats) = member
            .nats
            .as_ref()
            .filter(|_| situation.roster.cluster_of(&member.region).is_some())
        else {
            return Ok(());
        };

        let Some(meta) = situation.meta_group() else {
            not_yet!("the replicated stores elect their leaders");
        };
        if meta.peers.contains(&peer_id(&nats.name)) {
            self.system()?.remove(&nats.name).await?;
            not_yet!("the replicated stores replace the server");
        }
        if situation.can_replicate() {
            situation.check_replicated()
        } else {
            Ok(())
        }
    }

    /// Removes a server from the controllers. Its vote goes to a learner, from the same region if possible.
    async fn release_vote(&self, name: &str, member: &Member, situation: &Situation) -> Result<()> {
        let store = self.led_store()?;
        let status = store.status().borrow().clone();
        let leaving = Vec::from_iter(
            status
                .members
                .iter()
                .filter(|known| known.name == name)
                .map(|known| known.id),
        );
        if leaving.is_empty() {
            return Ok(());
        }

        let learners = situation.roster.active_servers().filter_map(|(name, server, _)| {
            let learner = status
                .members
                .iter()
                .find(|known| known.name == *name && known.is_active == Some(true))?;
            let is_fit = learner.role == weft_control::Role::Learner && !learner.is_learning();
            is_fit.then_some((server.region != member.region, learner.id))
        });
        let votes = status.voters().any(|voter| voter.name == name);
        let successor = learners
            .filter(|_| votes)
            .min_by_key(|(is_far, _)| *is_far)
            .map(|(_, id)| id);

        let staying = Vec::from_iter(status.voters().filter(|voter| voter.name != name));
        let running = staying
            .iter()
            .filter(|voter| voter.is_active == Some(true))
            .count();
        let added = usize::from(successor.is_some());
        if running + added <= (staying.len() + added) / 2 {
            not_yet!("without {name}, the controllers would have no majority");
        }

        if name != self.name {
            store.replace(&leaving, successor.as_slice()).await;
        } else if staying.is_empty() {
            store.replace(&[], successor.as_slice()).await;
        } else {
            store.hand_over().await;
        }
        not_yet!("{name} leaves the controllers")
    }

    /// Deletes the tokens of the admin API that evicted members have created, and the records of their hosts. An import can bring
    /// these records back, so each round looks for them.
    async fn delete_records_of_evicted(&self, situation: &Situation) -> Result<()> {
        let deployer = &self.host()?.deployer;
        let desired = deployer.desired().await?;
        let roster = &situation.roster;
        let mut change = Change::default();

        for (name, token) in &desired.tokens {
            if token
                .member
                .as_ref()
                .is_some_and(|member| roster.revoked.contains_key(&member.key))
            {
                change.deletes.push(key::token(name));
                change
                    .summary
                    .push(Sign::Removed, format!("token {name}"), Vec::new());
            }
        }

        let is_evicted = |host: &&HostName| {
            roster
                .members
                .get(host.as_str())
                .is_none_or(|member| member.stage == Stage::Revoked)
                && roster
                    .revoked
                    .values()
                    .any(|revoked| revoked.name == host.as_str())
        };
        for host in BTreeSet::from_iter(
            desired
                .gone
                .keys()
                .chain(desired.cordons.keys())
                .filter(is_evicted),
        ) {
            change.deletes.extend([key::gone(host), key::cordon(host)]);
            change
                .summary
                .push(Sign::Removed, format!("host {host}"), Vec::new());
        }

        change.deletes.truncate(weft_lattice::control::OPS_MAX / 2);
        if !change.is_empty() {
            deployer.commit(&change, None, BY_LATTICE).await?;
        }
        Ok(())
    }

    /// Evicts the temporary hosts that have been absent for the lifetime of their logins.
    async fn evict_absent(&self, situation: &Situation, absent: &mut Durations) -> Result<()> {
        let roster = &situation.roster;
        // The hosts of a region that is cut off are not absent.
        let is_visible = |region: &str| {
            let mut servers = roster
                .active_servers()
                .filter(|(_, server, _)| server.region == region)
                .peekable();
            servers.peek().is_none() || servers.any(|(name, ..)| situation.check_connected(name).is_ok())
        };
        // The absence of a revoked host must not count against the host that joins with its name next.
        let candidates = roster.members.iter().filter(|(name, member)| {
            member.role == Role::TemporaryHost
                && member.stage != Stage::Revoked
                && !situation.runs(name)
                && !situation.stores.contains_key(*name)
                && is_visible(&member.region)
        });

        let limit = roster.lifetime_of(&Role::TemporaryHost).unwrap_or(Duration::MAX);
        let names = absent.exceeding(candidates.map(|(name, _)| name), limit);
        if names.is_empty() {
            return Ok(());
        }

        self.change(BY_LATTICE, |roster| {
            for name in &names {
                let key = roster
                    .members
                    .get(name)
                    .filter(|member| member.stage != Stage::Revoked)
                    .map(|member| member.key.clone());
                roster.advance(name, Stage::Revoked, seconds_now());
                if let Some(revocation) = key.and_then(|key| roster.revoked.get_mut(&key)) {
                    revocation.was_absent = true;
                }
            }
            Ok(format!(
                "these absent temporary hosts are revoked: {}",
                names.join(", ")
            ))
        })
        .await
    }
}

fn is_overdue(member: &Member) -> bool {
    seconds_now() > member.since + STAGE_TIME_S
}

/// The reasons of the leader's conditions.
fn faults(
    situation: &Situation,
    waits: &BTreeMap<String, String>,
    disconnected: &mut Durations,
) -> BTreeMap<String, String> {
    /// Longer than the restart of a NATS server.
    const DISCONNECTED_MAX: Duration = Duration::from_secs(60);
    const EXPIRY_NOTICE_S: u64 = 14 * 86_400;

    let roster = &situation.roster;
    let running = roster.active_servers().filter(|(name, ..)| situation.runs(name));
    let mut faults = BTreeMap::from_iter(running.filter_map(|(name, _, nats)| {
        let reason = situation.check_connected(name).err()?;
        Some((
            name.clone(),
            format!(
                "{reason}: check its log, and that all servers reach its TCP ports {:?}",
                nats.address.ports()
            ),
        ))
    }));
    let lasting = disconnected.exceeding(faults.keys(), DISCONNECTED_MAX);
    faults.retain(|name, _| lasting.contains(name));

    for (name, reason) in waits
        .iter()
        .filter(|(name, _)| is_overdue(&roster.members[*name]))
    {
        let fault = if roster.members[name].stage == Stage::Joining {
            format!(
                "its join is incomplete ({reason}): repeat `weft lattice join` on that machine, or run `weft lattice evict {name}`"
            )
        } else {
            format!("its eviction is incomplete, and continues automatically: {reason}")
        };
        faults.insert(name.clone(), fault);
    }

    for (name, invitation) in roster.open_invitations(seconds_now()) {
        let notice_s = EXPIRY_NOTICE_S.min(invitation.expires.saturating_sub(invitation.created) / 4);
        if invitation.uses_left.is_none() && seconds_now() + notice_s > invitation.expires {
            let remedy = format!(
                "give new machines a token of `weft lattice invite host --reusable`, and then run `weft lattice evict {name}`"
            );
            faults.insert(name.clone(), format!("the reusable token expires soon: {remedy}"));
        }
    }
    faults
}
