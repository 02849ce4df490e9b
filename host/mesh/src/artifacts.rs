//! Transfer of components between hosts.
//!
//! A host requests a component from a few nearby hosts first, and then from the controllers, which store every deployed
//! component. It tries all other hosts last, because the controller may be down and one of them stores the second copy.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use weft_api::protocol::HOST_TARGET;
use weft_engine::component::description::Description;
use weft_engine::digest::Digest;
use weft_lattice::artifact::ArtifactDigest;
use weft_lattice::envelope::Standing;
use weft_lattice::rpc::{Call, Locality};
use weft_lattice::subject::Address;
use weft_runtime::artifact::{Fetch, FetchFailure};
use weft_runtime::group::RemoteHost;

use crate::serve::service::DESCRIPTIONS;
use crate::{Mesh, api_call};

/// How many nearby hosts are asked before the controllers. Most hosts have a component that is in use.
const NEAR_MAX: usize = 3;
/// Hosts that are asked to store a second copy while a client waits for its push.
const REPLICA_CANDIDATES_MAX: usize = 8;

/// Hosts that are asked for a description at once, so that a silent host delays nothing.
const ASKED_AT_ONCE: usize = 6;
/// How long hosts may take to send a description. The reconciler waits meanwhile, and asks again later.
const DESCRIPTION_WAIT: Duration = Duration::from_secs(1);

/// Why no other host has taken a copy of a component.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// This host cannot reach the others.
    #[error("this host has not joined the lattice yet")]
    NotJoined,
    /// The reason of each host that was asked.
    #[error("{}", .0.join("; "))]
    Refused(Vec<String>),
}

/// Fetches components from the other hosts.
pub struct FetchFromHosts(pub Arc<Mesh>);

impl Fetch for FetchFromHosts {
    fn fetch(&self, digest: Digest) -> BoxFuture<'static, Result<(), FetchFailure>> {
        let mesh = self.0.clone();
        async move {
            let joined = mesh
                .joined
                .load_full()
                .ok_or("this host has not joined the lattice yet")?;
            // A host that has just joined has its records before it knows all other hosts.
            mesh.wait_for_hosts().await;
            loop {
                let was_new = mesh.is_new();
                let asked = mesh.artifacts().sources();
                let fetched = joined
                    .artifacts()
                    .fetch(ArtifactDigest(digest.to_bytes()), &asked)
                    .await;
                let Err(error) = fetched else { return Ok(()) };
                let knows_more = || {
                    mesh.artifacts()
                        .sources()
                        .iter()
                        .any(|host| !asked.contains(host))
                };
                if !was_new || !mesh.wait_while_joining(knows_more).await {
                    return Err(error.into());
                }
            }
        }
        .boxed()
    }

    fn describe(&self, digest: Digest) -> BoxFuture<'_, Option<Description>> {
        let mesh = &self.0;
        let members = mesh.members();
        let able = members
            .iter()
            .filter(|member| member.host.name != mesh.name.as_str() && !member.is_lost());
        let deadline = Instant::now() + DESCRIPTION_WAIT;
        let ask = move |host: Address| async move {
            let reach = mesh.host(&host.host().parse().ok()?).reach()?;
            let call = Call {
                interface: DESCRIPTIONS.to_owned(),
                function: "get".to_owned(),
                body: digest.to_string().into(),
                deadline,
                ..api_call(HOST_TARGET, mesh.name.as_str())
            };
            let answer = reach.client.call(&reach.targets, call).await.ok()?;
            serde_json::from_slice::<Description>(&answer.body).ok()
        };
        let hosts = stream::iter(in_order(able.map(|member| &member.host), &mesh.place()));
        let mut answers = hosts
            .map(ask)
            .buffer_unordered(ASKED_AT_ONCE)
            .filter_map(std::future::ready);
        async move { timeout_at(deadline, answers.next()).await.ok()? }.boxed()
    }
}

/// Finds the hosts that have a component, and gives components a second copy.
#[derive(Clone, Copy)]
pub struct ArtifactCopies<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl ArtifactCopies<'_> {
    /// The other hosts, in the order in which to request a component.
    pub(crate) fn sources(self) -> Vec<Address> {
        let members = self.mesh.members();
        let own = self.mesh.address();
        let others = members
            .iter()
            .filter(|member| Some(member.host.address.as_str()) != own.as_deref())
            .filter(|member| matches!(member.standing, Standing::Alive | Standing::Leaving));
        in_order(others.map(|member| &member.host), &self.mesh.place())
    }

    /// Copies a component to a second host, so that the loss of one host loses nothing. Returns that host's name, or
    /// `None` if this host is alone.
    ///
    /// # Errors
    /// Returns the reasons as a message if no other host accepted the copy.
    pub async fn replicate(self, digest: Digest) -> Result<Option<String>, CopyError> {
        self.mesh.wait_for_hosts().await;
        let mut others = self.sources();
        others.truncate(REPLICA_CANDIDATES_MAX);
        let taken = self.copy(ArtifactDigest(digest.to_bytes()), &others).await?;
        Ok(taken.map(|host| host.host().to_owned()))
    }

    /// Copies a component to the first of `others` that accepts it; `None` if there are none.
    pub(crate) async fn copy(
        self,
        digest: ArtifactDigest,
        others: &[Address],
    ) -> Result<Option<Address>, CopyError> {
        let Some(joined) = self.mesh.joined.load_full() else {
            return Err(CopyError::NotJoined);
        };
        let mut refused = Vec::new();
        for other in others {
            match joined.artifacts().replicate(digest, other).await {
                Ok(()) => return Ok(Some(other.clone())),
                Err(error) => refused.push(error.to_string()),
            }
        }
        if refused.is_empty() {
            return Ok(None);
        }
        Err(CopyError::Refused(refused))
    }
}

fn in_order<'h>(hosts: impl Iterator<Item = &'h RemoteHost>, place: &Locality) -> Vec<Address> {
    let mut hosts: Vec<_> = hosts.collect();
    hosts.sort_by_key(|host| (host.place.region != place.region, host.place.zone != place.zone));
    let (controllers, others): (Vec<_>, Vec<_>) = hosts.into_iter().partition(|host| host.controller);
    let (near, rest) = others.split_at(others.len().min(NEAR_MAX));
    let all = near.iter().chain(&controllers).chain(rest);
    all.map(|host| host.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_are_requested_from_near_hosts_first_and_then_from_controllers() {
        let host = |name: &str, region: &str| RemoteHost {
            name: name.to_owned(),
            address: Address::new(name, 1).unwrap(),
            place: Locality {
                region: region.to_owned(),
                zone: String::new(),
            },
            controller: name == "c",
            serves: true,
            is_starting: false,
        };
        let hosts = [
            host("c", "us"),
            host("far1", "us"),
            host("a", "eu"),
            host("b", "eu"),
            host("d", "eu"),
            host("e", "eu"),
        ];
        let place = hosts[2].place.clone();
        let order: Vec<_> = in_order(hosts.iter(), &place)
            .iter()
            .map(|address| address.host().to_owned())
            .collect();
        assert_eq!(order, ["a", "b", "d", "c", "e", "far1"]);
    }
}
