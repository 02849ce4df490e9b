//! The list of the lattice's hosts, with their parsed details.
//!
//! Every commit changes the details of every host, so an update must cost what has changed. It parses only the details that differ,
//! and replaces those members in place. The list is built again only if a host has come or gone, or has another role.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use weft_compose::release::UnsupportedHost;
use weft_lattice::envelope::Standing;
use weft_lattice::membership::{Member as Report, Membership};
use weft_lattice::rpc::Locality;
use weft_lattice::subject::Address;
use weft_runtime::group::RemoteHost;

use super::{Details, locality_of};

/// How long a silent host is suspect before its own region reports it gone.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// A host of the lattice.
#[derive(Debug, Clone)]
pub struct Member {
    /// The host's name, address and region, for calls.
    pub host: RemoteHost,
    /// Its membership state.
    pub standing: Standing,
    /// The details that it reports about itself.
    pub details: Details,
    /// Since when it is suspect, while this host is not isolated.
    suspect_since: Option<Instant>,
    /// The bytes from which `details` were parsed.
    encoded_details: Bytes,
}

impl Member {
    /// A member that is alive.
    pub fn alive(host: RemoteHost, details: Details) -> Self {
        Self {
            host,
            standing: Standing::Alive,
            details,
            suspect_since: None,
            encoded_details: Bytes::new(),
        }
    }

    /// Whether the member has been suspect for long enough to count as gone. Membership leaves the hosts of a lost
    /// region suspect, because only a host in that region can report them gone.
    pub fn is_lost(&self) -> bool {
        self.suspect_since
            .is_some_and(|since| since.elapsed() >= LOST_AFTER)
    }

    /// Whether the member is neither leaving nor lost.
    pub fn is_available(&self) -> bool {
        self.standing != Standing::Leaving && !self.is_lost()
    }

    /// The error, if the member's details have arrived and name a version that is too old.
    pub fn unsupported(&self) -> Option<UnsupportedHost> {
        UnsupportedHost::of(&self.host.name, &self.details.version)
    }

    fn reported(report: &Report, mut details: Details) -> Self {
        details.applied = details.starting_at.unwrap_or(details.applied);
        let host = RemoteHost {
            name: details.name.clone(),
            address: report.address.clone(),
            place: Locality {
                region: report.region.clone(),
                ..locality_of(&details.labels)
            },
            controller: report.controller && !details.is_former_controller,
            serves: details.applied > 0 && details.starting_at.is_none(),
            is_starting: details.starting_at.is_some(),
        };

        Self {
            host,
            standing: report.standing,
            details,
            suspect_since: None,
            encoded_details: report.details.clone(),
        }
    }

    /// Whether both have the same effect on what a host derives from the whole list, such as the groups that it calls.
    fn has_role_of(&self, other: &Self) -> bool {
        let own = &self.details;
        let others = &other.details;
        self.host == other.host
            && self.standing == other.standing
            && own.is_impaired == others.is_impaired
            && own.is_member == others.is_member
            && own.home == others.home
            && own.level == others.level
            && own.http == others.http
            && own.max_payload == others.max_payload
            && own.mount_id == others.mount_id
    }
}

/// The members, ordered by name and address. Clones share the list, and one task updates it.
#[derive(Clone, Default)]
pub struct MemberList(Arc<Mutex<Arc<Vec<Member>>>>);

/// What decides about suspect members, besides their reports.
pub struct Suspicion<'a> {
    /// An isolated host cannot tell for how long another host has been silent.
    pub is_isolated: bool,
    /// The hosts that count as gone as soon as they are suspect, because no host of their region may be left to report that.
    pub evicted: &'a BTreeSet<String>,
}

/// The work of one update.
pub struct Update {
    /// The number of details that were parsed.
    pub parsed: usize,
    /// The previous list, if the list was built again.
    pub replaced: Option<Arc<Vec<Member>>>,
}

impl MemberList {
    pub fn load(&self) -> Arc<Vec<Member>> {
        self.0.lock().clone()
    }

    /// Applies a batch of reports, of which the last one of each host counts.
    pub fn update(&self, reports: &[Report], suspicion: &Suspicion<'_>) -> Update {
        let before = self.load();
        let latest = BTreeMap::from_iter(reports.iter().map(|report| (&report.address, report)));

        let mut parsed = 0;
        let mut changed = Vec::new();
        let mut keeps_roles = !before.iter().any(|member| suspicion.changes(member));
        for report in latest.values() {
            let known = position(&before, &report.address).map(|at| &before[at]);
            if report.standing == Standing::Gone {
                keeps_roles &= known.is_none();
                continue;
            }

            let details = match known {
                Some(known) if known.encoded_details == report.details => known.details.clone(),
                _ => {
                    parsed += 1;
                    Details::of(&report.details, report.address.host())
                }
            };
            let mut member = Member::reported(report, details);
            member.suspect_since = known.and_then(|known| known.suspect_since);
            keeps_roles &= known.is_some_and(|known| known.has_role_of(&member));
            changed.push(member);
        }

        if keeps_roles {
            // The list is copied only if another reader still holds it.
            drop(before);
            self.replace_in_place(changed);
            return Update {
                parsed,
                replaced: None,
            };
        }

        let unchanged = before
            .iter()
            .filter(|member| !latest.contains_key(&member.host.address));
        let mut members = Vec::from_iter(unchanged.cloned().chain(changed));
        members.retain(|member| !suspicion.drops(member));
        for member in &mut members {
            let since = member.suspect_since.unwrap_or_else(Instant::now);
            member.suspect_since = suspicion.counts_silence_of(member).then_some(since);
        }
        members.sort_by(|a, b| order(&a.host.address).cmp(&order(&b.host.address)));

        *self.0.lock() = Arc::new(members);
        Update {
            parsed,
            replaced: Some(before),
        }
    }

    fn replace_in_place(&self, changed: Vec<Member>) {
        let mut members = self.0.lock();
        for member in changed {
            if let Some(at) = position(&members, &member.host.address) {
                Arc::make_mut(&mut members)[at] = member;
            }
        }
    }
}

impl Suspicion<'_> {
    fn counts_silence_of(&self, member: &Member) -> bool {
        member.standing == Standing::Suspect && !self.is_isolated
    }

    fn drops(&self, member: &Member) -> bool {
        member.standing == Standing::Suspect && self.evicted.contains(&member.host.name)
    }

    fn changes(&self, member: &Member) -> bool {
        self.drops(member) || self.counts_silence_of(member) != member.suspect_since.is_some()
    }
}

fn order(address: &Address) -> (&str, &Address) {
    (address.host(), address)
}

/// The position of a run in the list of members.
pub fn position(members: &[Member], address: &Address) -> Option<usize> {
    members
        .binary_search_by(|member| order(&member.host.address).cmp(&order(address)))
        .ok()
}

/// The reports that the membership receives, in batches.
pub struct Reports {
    membership: Membership,
    changes: Receiver<Arc<[Report]>>,
}

impl Reports {
    /// Subscribes, and returns the batch that brings `list` up to date.
    pub fn subscribe(membership: &Membership, list: &MemberList) -> (Self, Vec<Report>) {
        let (present, changes) = membership.subscribe();

        let addresses = BTreeSet::from_iter(present.iter().map(|report| &report.address));
        let known = list.load();
        let absent = known
            .iter()
            .filter(|member| !addresses.contains(&member.host.address));
        let mut batch = Vec::from_iter(absent.map(|member| Report {
            address: member.host.address.clone(),
            region: member.host.place.region.clone(),
            standing: Standing::Gone,
            details: Bytes::new(),
            controller: member.host.controller,
        }));
        batch.extend(present);

        let membership = membership.clone();
        (Self { membership, changes }, batch)
    }

    /// Waits for a report, and returns it together with all others that are waiting. It is safe to cancel.
    pub async fn next(&mut self, list: &MemberList) -> Vec<Report> {
        let mut batch = match self.changes.recv().await {
            Ok(reports) => reports.to_vec(),
            Err(RecvError::Lagged(_)) => return self.catch_up(list),
            Err(RecvError::Closed) => return std::future::pending().await,
        };

        for _ in 0..self.changes.len() {
            match self.changes.try_recv() {
                Ok(reports) => batch.extend_from_slice(&reports),
                Err(TryRecvError::Lagged(_)) => return self.catch_up(list),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        batch
    }

    fn catch_up(&mut self, list: &MemberList) -> Vec<Report> {
        let (reports, batch) = Self::subscribe(&self.membership, list);
        *self = reports;
        batch
    }
}
