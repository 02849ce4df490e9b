//! Asks the other hosts what they have applied. Heartbeats report it too, but seconds later, and writes wait meanwhile.

use futures::future::join_all;
use weft_api::Hosts;
use weft_compose::migration::MigrationRecord;
use weft_control_plane::mesh::{LatticeView, Member};
use weft_lattice::control::Index;
use weft_lattice::envelope::Standing;

use super::Migrator;

impl Migrator {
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
        let (address, members) = (mesh.address(), mesh.members());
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
    let answer: Hosts = mesh.ask(&name, &format!("/v1/hosts?name={name}")).await?;
    let host = answer.hosts.into_iter().next()?;
    // The response of another run under the same name says nothing about this run.
    let address = host.lattice?.address?;
    (address == member.host.address.as_str()).then(|| host.seen.map(|seen| seen.applied_index))?
}
