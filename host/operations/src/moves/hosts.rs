//! Finds the hosts that take part in a move, and asks them what they have applied. Heartbeats report that too, but seconds
//! later, and writes wait meanwhile.

use std::collections::BTreeSet;

use futures::future::join_all;
use weft_api::{ByName, Hosts, ops};
use weft_compose::HostName;
use weft_compose::capability::is_single_host;
use weft_compose::migration::{BackendConfig, MigrationRecord};
use weft_control_plane::view::{LatticeView, Member};
use weft_lattice::control::Index;
use weft_lattice::envelope::Standing;

use super::Mover;

/// Processes of hosts, as names and addresses.
pub(super) type Runs = BTreeSet<(String, String)>;

impl Mover {
    /// The home of the backend `of`, unless that is this host.
    pub(super) fn other_home(&self, of: &BackendConfig) -> Option<HostName> {
        let mesh = self.mesh.as_ref().filter(|_| is_single_host(&of.backend))?;
        mesh.homes()
            .home_of(of.host.as_ref())
            .filter(|home| *home != *mesh.name())
    }

    /// The address of the target host, if that is another host and is running.
    pub(super) fn run_of_target(&self, record: &MigrationRecord) -> Option<String> {
        let home = self.other_home(&record.to)?;
        let members = self.mesh.as_ref()?.members();
        let mut there = members.iter().filter(|member| member.standing != Standing::Gone);
        let target = there.find(|member| member.host.name == home.as_str())?;
        Some(target.host.address.to_string())
    }

    /// Returns the other hosts that write to the old backend directly. This host is omitted, because the pass ends if
    /// this host stops. Adds hosts that are shutting down to `left`.
    pub(super) fn runs(&self, record: &MigrationRecord, left: &mut BTreeSet<HostName>) -> Runs {
        let home = self.other_home(&record.from);
        let Some(mesh) = self
            .mesh
            .as_ref()
            .filter(|_| home.is_some() || !is_single_host(&record.from.backend))
        else {
            return Runs::new();
        };
        let own = mesh.address();
        let members = mesh.members();
        let others = members.iter().filter(|member| {
            Some(member.host.address.as_str()) != own.as_deref()
                && member.standing != Standing::Gone
                && home.as_ref().is_none_or(|home| member.host.name == home.as_str())
        });
        for member in others.clone() {
            if let Ok(name) = member.host.name.parse::<HostName>() {
                match member.standing {
                    Standing::Leaving => left.insert(name),
                    _ => left.remove(&name),
                };
            }
        }
        others
            .map(|member| (member.host.name.clone(), member.host.address.to_string()))
            .collect()
    }

    /// The hosts of `record` that are neither among `runs` nor have shut down cleanly.
    pub(super) fn missing_hosts(
        &self,
        record: &MigrationRecord,
        runs: &Runs,
        left: &BTreeSet<HostName>,
    ) -> Vec<HostName> {
        // This host is listed for the next leader, but is never among its own runs.
        let own = self.mesh.as_ref().map(|mesh| mesh.name());
        let is_missing = |host: &&HostName| {
            own != Some(*host) && !runs.iter().any(|(name, _)| name == host.as_str()) && !left.contains(*host)
        };
        record.hosts.iter().filter(is_missing).cloned().collect()
    }

    /// The hosts that the record of a new pass would name.
    pub(super) fn writing_hosts(
        &self,
        record: &MigrationRecord,
        runs: &Runs,
        left: &BTreeSet<HostName>,
    ) -> BTreeSet<HostName> {
        let mut hosts = record.hosts.clone();
        hosts.extend(runs.iter().filter_map(|(name, _)| name.parse().ok()));

        // If this host is cut off, it keeps writing to a shared backend, so the next leader must wait for it.
        if let Some(mesh) = &self.mesh
            && !is_single_host(&record.from.backend)
        {
            hosts.insert(mesh.name().clone());
        }
        &hosts - left
    }

    /// Whether every running host has applied the commit `index`.
    pub(super) async fn is_applied(&self, index: Index) -> bool {
        let own = self.progress.borrow().applied >= index;
        let Some(mesh) = self.mesh.as_ref().filter(|_| own) else {
            return own;
        };
        if mesh.fault().is_some() {
            // The member list may be incomplete, so unseen hosts may still be writing.
            return false;
        }
        let address = mesh.address();
        let members = mesh.members();
        let others = members.iter().filter(|member| {
            Some(member.host.address.as_str()) != address.as_deref() && member.standing != Standing::Gone
        });
        let asked = others.map(async |member| {
            member.details.applied >= index.0
                || applied_index(&**mesh, member)
                    .await
                    .is_some_and(|at| at >= index.0)
        });
        join_all(asked).await.into_iter().all(|has| has)
    }

    /// Checks that the target host has opened the new store. Until then, calls to that host may not reach the new
    /// store.
    pub(super) async fn has_target(&self, record: &MigrationRecord, index: Index) -> Result<(), String> {
        let (Some(mesh), Some(host)) = (&self.mesh, &record.to.host) else {
            return Ok(());
        };
        let members = mesh.members();
        let mut named = members.iter().filter(|member| member.host.name == host.as_str());
        let Some(member) = named.next().filter(|_| *host != *mesh.name()) else {
            return Ok(());
        };
        match applied_index(&**mesh, member).await {
            Some(at) if at >= index.0 => Ok(()),
            _ => Err(format!("{host} has not opened the new store yet")),
        }
    }
}

/// The index that a host has applied, according to the host itself.
async fn applied_index(mesh: &dyn LatticeView, member: &Member) -> Option<u64> {
    let name = member.host.name.parse().ok()?;
    let answer: Hosts = mesh
        .ask(&name, &ops::LIST_HOSTS.query(&ByName::new(&name)))
        .await?;
    let host = answer.hosts.into_iter().next()?;
    // The response of another run under the same name says nothing about this run.
    let address = host.lattice?.address?;
    (address == member.host.address.as_str()).then(|| host.seen.map(|seen| seen.applied_index))?
}
