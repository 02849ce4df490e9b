//! Ensures that only one process runs under a host's name.
//!
//! A host's name, its raft id and its stores are all in its data folder. Two processes on copies of one folder would share
//! a vote, and each would accept writes to its own files. The folder's lock cannot prevent that on two machines.
//!
//! Before a host announces itself, it asks on the subject of its name whether another process answers, and refuses to start
//! if one does. That misses a process that is paused or cut off, so the hosts also watch the member
//! list: when two live processes with one name meet, the one that started later stops.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_api::ops;
use weft_api::protocol::HOST_TARGET;
use weft_lattice::envelope::Standing;
use weft_lattice::rpc::Client;
use weft_lattice::subject::SubjectError;

use crate::Mesh;
use weft_control_plane::view::Member;

/// How often the member list is searched for another process with this host's name.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long that process may take to report its uptime.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// Uptimes are reported in whole seconds, and arrive late. Two processes whose uptimes differ by less than this count as
/// equally old, and the one with the higher address stops.
const SAME_AGE_S: u64 = 2;

/// Another process runs under this host's name.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "another process is already running as the host `{name}` (at the lattice address {address}), and two processes with one \
     identity would lose changes; stop that process first, or, if this data folder is a copy, start this host with an empty \
     data folder and a --name of its own"
)]
pub struct DuplicateHost {
    name: String,
    address: String,
}

/// The age of this process, and an earlier process with the same host name.
pub(crate) struct IdentityState {
    /// When this process started.
    started: Instant,
    /// The earlier process with this host's identity, once one was found.
    duplicate: watch::Sender<Option<DuplicateHost>>,
}

impl IdentityState {
    pub(crate) fn new(started: Instant) -> Self {
        Self {
            started,
            duplicate: watch::Sender::new(None),
        }
    }
}

/// Finds another process that runs under this host's name.
#[derive(Clone, Copy)]
pub struct Identity<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl Identity<'_> {
    /// Returns the other process that answers on the subject of this host's name, if there is one.
    pub(crate) async fn find_duplicate(self, client: &Client) -> Result<Option<DuplicateHost>, SubjectError> {
        let subject = self.mesh.settings.subjects.identity(self.mesh.name.as_str())?;
        let answered = client
            .call(&client.subject_targets(subject), self.mesh.find(HOST_TARGET))
            .await;
        Ok(answered.ok().map(|answer| DuplicateHost {
            name: self.mesh.name.to_string(),
            address: String::from_utf8_lossy(&answer.body).into_owned(),
        }))
    }

    /// Watches for an earlier process with this host's name, and reports it through [`Self::duplicate_found`].
    pub(crate) async fn watch_identity(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let members = self.mesh.members();
            let own = self.mesh.address().unwrap_or_default();
            let others = members.iter().filter(|member| {
                member.host.name == self.mesh.name.as_str()
                    && member.host.address.as_str() != own
                    && member.standing == Standing::Alive
            });
            let earlier = others.map(async |other| self.is_earlier(other, &own).await.then_some(other));
            if let Some(other) = join_all(earlier).await.into_iter().flatten().next() {
                return self.set_duplicate(DuplicateHost {
                    name: self.mesh.name.to_string(),
                    address: other.host.address.to_string(),
                });
            }
        }
    }

    /// Whether `other` answers and started before this process. A previous run of this host does not answer.
    async fn is_earlier(self, other: &Member, own_address: &str) -> bool {
        let answered = timeout(
            ANSWER_WAIT,
            self.mesh.peers().ask_run(other, &ops::GET_HOST.request()),
        )
        .await;
        let Some(uptime_s) = answered.ok().flatten().and_then(|host| host.uptime_s) else {
            return false;
        };
        let own_uptime_s = self.mesh.identity.started.elapsed().as_secs();
        if uptime_s.abs_diff(own_uptime_s) <= SAME_AGE_S {
            return other.host.address.as_str() < own_address;
        }
        uptime_s > own_uptime_s
    }

    pub(crate) fn set_duplicate(self, duplicate: DuplicateHost) {
        tracing::error!(error = %duplicate, "this host is stopping because another process has its identity");
        self.mesh.identity.duplicate.send_replace(Some(duplicate));
    }

    /// Waits until this host has to stop, because an earlier process has its identity.
    pub async fn duplicate_found(self) -> DuplicateHost {
        let mut duplicate = self.mesh.identity.duplicate.subscribe();
        loop {
            if let Some(found) = duplicate.borrow_and_update().clone() {
                return found;
            }
            // The sender is part of `self`, so this cannot fail.
            duplicate.changed().await.ok();
        }
    }
}
