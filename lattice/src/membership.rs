//! Membership: which hosts are alive.
//!
//! Each host keeps a [`View`] of all hosts. The view is a state machine that takes the time and messages, and returns
//! messages and changes. `driver.rs` runs it. The details that a host announces are opaque bytes here.
//!
//! Each host sends a heartbeat a second to its region's leader: the first host by rank, with controllers before others.
//! Once a second the leader publishes a digest to all hosts, with what changed. If its digests stop, the second host
//! takes over, and then the next. So the number of a host's messages does not grow with the number of hosts. Every commit
//! changes a few bytes in the details of every host, so a digest carries such a change as a patch. A host that has missed a
//! digest cannot apply later patches. It requests a full digest at once, and the leader answers at once.
//!
//! The leader checks its connection by receiving its own heartbeat. Other hosts check theirs by receiving digests, and
//! also subscribe to their own heartbeats if a digest is late. A host that receives neither is isolated, and never
//! marks other hosts as failed. When it reconnects or becomes the leader, all timeouts restart, because its own outage
//! says nothing about other hosts. When a leader's term ends, a full digest from the next leader replaces the statuses
//! that it determined.

mod driver;
mod region;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

pub use self::driver::{Membership, MembershipError, MembershipStats};
use self::region::{DigestStatus, Region};
pub use crate::envelope::Standing;
use crate::envelope::{Digest, Heartbeat, Record};
use crate::subject::Address;

/// How often a host sends a heartbeat, and a region leader a digest.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// A host without a heartbeat for this long is suspect.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_secs(3);

/// A host without a heartbeat for this long is gone.
pub(crate) const GONE_AFTER: Duration = Duration::from_secs(6);

/// A host without its own heartbeat or another's digest for this long is isolated.
pub(crate) const ISOLATED_AFTER: Duration = Duration::from_secs(2);

/// After a late digest, a host subscribes to its own heartbeat for this long. Digests that arrive close to the host's
/// tick alternate between early and late, and the subscription should not flap with them.
const SELF_CHECK_DURATION: Duration = Duration::from_secs(10);

/// How long the second host by rank waits for a digest before it takes over. Each further rank waits a second longer.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(2);

/// The highest rank that lengthens this wait: if so many hosts are gone at once, the order matters less.
const TAKE_OVER_RANK_MAX: u32 = 6;

/// Regions in the view; digests of more are dropped.
const REGIONS_MAX: usize = 256;

/// How long a starting host waits for the digest that tells it which hosts there are.
pub const JOIN_WAIT: Duration = Duration::from_secs(3);

/// The membership as one host sees it.
pub struct View {
    me: Record,
    region: String,
    number: u64,
    /// When this host last received its own heartbeat or, unless it is the region leader, a digest.
    last_received: Duration,
    isolated: bool,
    /// When this host last found that neither its own heartbeat nor a digest had arrived in time.
    last_late: Duration,
    regions: BTreeMap<String, Region>,
    /// Regions of which a full digest is to be requested.
    incomplete_regions: BTreeSet<String>,
    subscription: HeartbeatSubscription,
    /// The state of this host as the region leader; `None` if it is not.
    term: Option<Term>,
    /// The number of this host's last digest.
    digests_sent: u64,
    /// When the last digest arrived that keeps this host from taking over. Initially derived from the start time.
    last_leader_digest: Duration,
}

/// One term as the region leader.
struct Term {
    /// The entries that the digests of this term have added up to.
    published: BTreeMap<Address, Record>,
    /// Whether the next digest has all hosts.
    full_digest_due: bool,
    /// When the last full digest was published.
    full_digest_at: Duration,
    /// Until when one request for a full digest is answered without waiting for the next tick. A leader that was paused must tick
    /// first, because its term may have ended.
    answers_until: Duration,
}

/// The heartbeats that a host subscribes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatSubscription {
    /// No heartbeats, because digests are arriving.
    Nothing,
    /// Only the host's own heartbeats.
    Own,
    /// The heartbeats of all hosts in the region, including the host's own.
    All,
}

/// An action that the driver has to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Publish this heartbeat of this host in the named region.
    SendHeartbeat(String, Heartbeat),
    /// Publish this digest of this host's region.
    PublishDigest(Digest),
    /// Subscribe to these heartbeats before the next one is sent.
    Subscribe(HeartbeatSubscription),
    /// The status or the details of a host have changed.
    Changed(Member),
}

/// A host in the view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The host's address.
    pub address: Address,
    /// The host's region.
    pub region: String,
    /// The host's status.
    pub standing: Standing,
    /// The details that the host announces.
    pub details: Bytes,
    /// Whether it is a controller.
    pub controller: bool,
}

impl View {
    /// Creates the view of a host that starts at `now`. All times here count from the same arbitrary moment.
    pub fn new(address: Address, region: &str, controller: bool, details: Bytes, now: Duration) -> Self {
        Self {
            me: Record {
                address,
                standing: Standing::Alive,
                edition: 1,
                details,
                controller,
            },
            region: region.to_owned(),
            number: 0,
            last_received: now,
            isolated: false,
            last_late: now,
            regions: BTreeMap::new(),
            incomplete_regions: BTreeSet::from([region.to_owned()]),
            subscription: HeartbeatSubscription::Own,
            term: None,
            digests_sent: 0,
            last_leader_digest: now + JOIN_WAIT.saturating_sub(TAKE_OVER_AFTER),
        }
    }

    /// Changes the details that this host announces.
    pub fn set_details(&mut self, details: Bytes) {
        if self.me.details != details {
            self.me.details = details;
            self.me.edition += 1;
        }
    }

    /// This host is leaving, or with [`Standing::Gone`] has left.
    pub fn set_standing(&mut self, standing: Standing) {
        self.me.standing = standing;
    }

    /// Whether this host is isolated.
    pub(crate) fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// Whether this host is the leader of its region.
    pub(crate) fn is_region_leader(&self) -> bool {
        self.term.is_some()
    }

    /// All known hosts including this one, except those that are gone.
    pub fn members(&self) -> Vec<Member> {
        let others = self
            .regions
            .iter()
            .flat_map(|(name, region)| region.members(name));
        let mut members: Vec<_> = others
            .filter(|member| member.address != self.me.address && member.standing != Standing::Gone)
            .collect();
        members.push(self.own_member());
        members.sort_by(|a, b| a.address.cmp(&b.address));
        members
    }

    fn own_member(&self) -> Member {
        member(&self.region, &self.me, self.me.standing)
    }

    /// Called every second.
    pub fn tick(&mut self, now: Duration) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.number += 1;

        let silence = now.saturating_sub(self.last_received);
        self.isolated = silence > ISOLATED_AFTER;
        if silence > HEARTBEAT {
            self.last_late = now;
        }

        let wants_all = if self.isolated {
            self.term = None;
            false
        } else {
            self.update_leadership(now)
        };
        let subscription = if wants_all {
            HeartbeatSubscription::All
        } else if now.saturating_sub(self.last_late) < SELF_CHECK_DURATION {
            HeartbeatSubscription::Own
        } else {
            HeartbeatSubscription::Nothing
        };

        if subscription != self.subscription {
            self.subscription = subscription;
            // Before the heartbeat is sent, so that this host receives it.
            effects.push(Effect::Subscribe(subscription));
        }

        effects.push(Effect::SendHeartbeat(
            self.region.clone(),
            self.heartbeat_for(&self.region),
        ));
        for region in self
            .incomplete_regions
            .iter()
            .filter(|region| **region != self.region)
        {
            effects.push(Effect::SendHeartbeat(region.clone(), self.heartbeat_for(region)));
        }

        if self.isolated {
            return effects;
        }

        for (name, region) in &mut self.regions {
            if *name != self.region {
                region.check_timeouts(name, now, &mut effects);
            }
        }

        if let Some(term) = &mut self.term {
            term.answers_until = now + HEARTBEAT;
            self.update_statuses(now, &mut effects);
            effects.extend(self.publish_digest(now));
        }

        effects
    }

    fn heartbeat_for(&self, region: &str) -> Heartbeat {
        Heartbeat {
            address: self.me.address.clone(),
            number: self.number,
            edition: self.me.edition,
            details: self.me.details.clone(),
            controller: self.me.controller,
            region: self.region.clone(),
            standing: self.me.standing,
            wants_all: self.incomplete_regions.contains(region),
        }
    }

    /// The rank of `address` among the possible leaders of this region, from 0.
    fn rank_of(&self, address: &Address) -> u32 {
        let own = self.regions.get(&self.region);
        let others = own.into_iter().flat_map(Region::ranked);
        let me = (self.me.standing == Standing::Alive).then_some((!self.me.controller, &self.me.address));
        let all = others.filter(|(_, other)| **other != self.me.address).chain(me);

        let ranked = all.clone().find(|(_, other)| *other == address);
        let rank = ranked.map(|ranked| all.filter(|other| *other < ranked).count());
        rank.and_then(|rank| u32::try_from(rank).ok()).unwrap_or(u32::MAX)
    }

    /// Begins or ends this host's term. Returns whether it must receive all heartbeats: the first by rank does so
    /// before it publishes.
    fn update_leadership(&mut self, now: Duration) -> bool {
        let rank = self.rank_of(&self.me.address);
        let waits = HEARTBEAT * rank.saturating_sub(1).min(TAKE_OVER_RANK_MAX);
        let since_digest = now.saturating_sub(self.last_leader_digest);
        let may_lead = self.me.standing != Standing::Gone;
        let is_first = may_lead && rank == 0;
        let takes_over = since_digest > TAKE_OVER_AFTER + waits;
        let leads = is_first && self.has_joined(since_digest)
            || may_lead && takes_over
            || self.reports_own_departure();
        match (leads, self.term.is_some()) {
            (true, false) => {
                self.own_region().begin_term(now);
                self.term = Some(Term {
                    published: BTreeMap::new(),
                    full_digest_due: true,
                    full_digest_at: now,
                    answers_until: Duration::ZERO,
                });
            }
            (false, true) => self.term = None,
            _ => {}
        }
        leads || is_first
    }

    /// Whether this host must publish its own departure, because no other host of its region may remain to do that.
    fn reports_own_departure(&self) -> bool {
        let mut alive = self
            .regions
            .get(&self.region)
            .into_iter()
            .flat_map(Region::ranked);
        let is_last = alive.all(|(_, address)| *address == self.me.address);

        match self.me.standing {
            // The first digest of a successor ends this term.
            Standing::Leaving => self.term.is_some(),
            Standing::Gone => is_last && !self.incomplete_regions.contains(&self.region),
            Standing::Alive | Standing::Suspect => false,
        }
    }

    /// Whether this host knows the others of its region, or has waited long enough for a digest of them.
    fn has_joined(&self, since_digest: Duration) -> bool {
        !self.incomplete_regions.contains(&self.region) || since_digest > TAKE_OVER_AFTER
    }

    fn own_region(&mut self) -> &mut Region {
        self.regions.entry(self.region.clone()).or_default()
    }

    /// Updates this region's statuses from heartbeats.
    fn update_statuses(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.incomplete_regions.remove(&self.region);
        let name = self.region.clone();
        let me = self.me.address.clone();
        self.own_region().update_statuses(&name, &me, now, effects);
    }

    /// The digest of what changed since the last one of this term; `None` if this host is not the region leader.
    fn publish_digest(&mut self, now: Duration) -> Option<Effect> {
        let term = self.term.as_mut()?;
        let mut digest = Digest {
            by: self.me.address.clone(),
            region: self.region.clone(),
            number: self.digests_sent,
            all: std::mem::take(&mut term.full_digest_due),
            hosts: Vec::new(),
            patches: Vec::new(),
        };
        if digest.all {
            term.full_digest_at = now;
        }

        let known = self
            .regions
            .get(&self.region)
            .into_iter()
            .flat_map(Region::records);
        let others = known.filter(|record| record.address != self.me.address);
        let before = std::mem::take(&mut term.published);
        for record in others.chain([&self.me]) {
            let published = before.get(&record.address);
            if digest.all {
                digest
                    .hosts
                    .extend((record.standing != Standing::Gone).then(|| record.clone()));
            } else if published != Some(record) {
                // Receivers forget a host that is gone, so they could not patch its entry.
                let base = published.filter(|base| base.standing != Standing::Gone);
                match base.and_then(|base| record.patch_from(base)) {
                    Some(patch) => digest.patches.push(patch),
                    None => digest.hosts.push(record.clone()),
                }
            }
            term.published.insert(record.address.clone(), record.clone());
        }

        // Counted over all terms, so that receivers recognize a late digest of an earlier term.
        self.digests_sent += digest.step();
        digest.number = self.digests_sent;
        Some(Effect::PublishDigest(digest))
    }

    /// Records that this host received its own heartbeat or, which proves as much, another's digest.
    fn record_own_heartbeat(&mut self, now: Duration) {
        if std::mem::take(&mut self.isolated) || now.saturating_sub(self.last_received) > ISOLATED_AFTER {
            // Heartbeats missed meanwhile don't mean that hosts failed.
            self.regions
                .values_mut()
                .for_each(|region| region.restart_timeouts(now));
            self.last_leader_digest = self.last_leader_digest.max(now);
        }
        self.last_received = now;
    }

    /// Applies a heartbeat of this host, or of another if this one subscribes to it.
    pub fn apply_heartbeat(&mut self, beat: Heartbeat, now: Duration) -> Vec<Effect> {
        let mut effects = Vec::new();
        if beat.address == self.me.address {
            self.record_own_heartbeat(now);
            return effects;
        }

        let wants_all = beat.wants_all;
        if self.subscription == HeartbeatSubscription::All && beat.region == self.region {
            let name = self.region.clone();
            // The first host by rank relies on digests until its term begins, because until then nothing would time out
            // a status that it took from a heartbeat.
            let follows = self.term.is_none() && !self.incomplete_regions.contains(&name);
            self.own_region()
                .apply_heartbeat(&name, beat, follows, now, &mut effects);
        }

        if wants_all && let Some(term) = &mut self.term {
            term.full_digest_due = true;
            if now < std::mem::take(&mut term.answers_until) {
                effects.extend(self.publish_digest(now));
            }
        }
        effects
    }

    /// Applies a digest of this region or another.
    pub fn apply_digest(&mut self, digest: Digest, now: Duration) -> Vec<Effect> {
        let mut effects = Vec::new();
        let known = self.regions.contains_key(&digest.region) || self.regions.len() < REGIONS_MAX;
        if digest.by == self.me.address || !known {
            return effects;
        }

        let own = digest.region == self.region;
        if own && self.rank_of(&digest.by) < self.rank_of(&self.me.address) {
            self.last_leader_digest = now;
            self.term = None;
        } else if own && self.term.is_none() {
            // The region has a leader, though one of lower rank.
            self.last_leader_digest = self.last_leader_digest.max(now);
        }

        if own && self.term.is_none() {
            // A digest proves that a follower is connected. Only the leader, which marks hosts as failed, needs to
            // receive its own heartbeat.
            self.record_own_heartbeat(now);
        }

        // A leader uses another host's digest only to learn about hosts that it does not know yet.
        let leads = own && self.term.is_some();
        let name = digest.region.clone();
        let me = self.me.address.clone();
        let status = self.regions.entry(name.clone()).or_default().apply_digest(
            &name,
            own.then_some(&me),
            digest,
            leads,
            now,
            &mut effects,
        );

        match status {
            DigestStatus::All => {
                self.incomplete_regions.remove(&name);
            }
            DigestStatus::Missed => {
                if self.incomplete_regions.insert(name.clone()) {
                    let request = self.heartbeat_for(&name);
                    effects.push(Effect::SendHeartbeat(name, request));
                }
            }
            // A digest that was missed earlier is still missing.
            DigestStatus::Follows => {}
        }

        effects
    }
}

fn member(region: &str, record: &Record, standing: Standing) -> Member {
    Member {
        address: record.address.clone(),
        region: region.to_owned(),
        standing,
        details: record.details.clone(),
        controller: record.controller,
    }
}

#[cfg(test)]
#[path = "membership/tests.rs"]
mod tests;
