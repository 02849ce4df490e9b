//! Detects and resolves disagreement between hosts about which control store is current.
//!
//! One control store must never silently replace another. Each host reports the id of the store that its records come
//! from. A host keeps its records if they come from another store, or from a history that the controller's store does
//! not contain. A controller does not serve an empty store while other hosts have records. Both sides report a
//! condition until an operator chooses the records for all hosts with [`Records::restore`] or [`Records::reset`].

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;
use weft_api::TakenOver;
use weft_control::Store;
use weft_control_plane::view::Member;
use weft_lattice::control::{CommitError, ControlStore as _, Index, Position, Replica, TakeOver, replica};
use weft_lattice::envelope::{Failure, Standing};
use weft_lattice::membership::JOIN_WAIT;

use crate::Mesh;
use crate::control::records::records_call;

/// The function that returns a host's own copy, and not the controller's records.
pub(crate) const COPY: &str = "copy";

/// The remedy that conditions about conflicting records suggest.
const REMEDY: &str = "run `weft controller restore` to load the newest copy from a host into the controller, or `weft \
    controller reset` to discard the records of all other hosts in favor of the controller's";

/// The records of this host.
pub enum OwnRecords {
    /// The control store, where changes are made.
    Store(Store),
    /// A copy.
    Copy(Replica),
}

impl OwnRecords {
    fn position(&self) -> Position {
        match self {
            Self::Copy(copy) => copy.position(),
            Self::Store(store) => {
                let origin = store.origin();
                let index = store.index();
                Position {
                    store: origin.store.clone(),
                    epoch: origin.epoch_of(index),
                    index,
                }
            }
        }
    }
}

/// [`Records::restore`] or [`Records::reset`] failed.
#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    /// This host has only a copy.
    #[error("this host does not have the control store")]
    NoController,
    /// All hosts have the same records.
    #[error(
        "all hosts already have the same records as this controller: there is nothing to take over; if hosts are still connecting, try again once `weft get hosts` lists them"
    )]
    Nothing,
    /// The store is in use, so the other host's records may be left over from an old store.
    #[error(
        "this control store is not empty, and {0} follows it: run `weft controller reset` to overwrite the records on \
         all hosts with the controller's, or pass --from HOST to overwrite the controller's records with that host's"
    )]
    InUse(String),
    /// It is not clear which records are meant.
    #[error(
        "hosts have records of several control stores ({0}): pass --from HOST to choose the host to copy from"
    )]
    Several(String),
    /// The named host is unavailable, or its records do not differ from the controller's.
    #[error(
        "host `{0}` is not in the lattice, or has the same records as the controller: `weft get conditions` lists the \
         hosts with different records"
    )]
    Unknown(String),
    /// The copy could not be fetched.
    #[error("failed to get the records of {host}: {reason}")]
    Fetch {
        /// The host that has it.
        host: String,
        /// The reason.
        reason: String,
    },
    /// The store did not accept the records.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// A host's records, and how current they are.
#[derive(Default)]
pub(crate) struct RecordsState {
    /// The control store, or the copy of it.
    pub(crate) own: OnceLock<OwnRecords>,
    /// The controller's store, if this host refuses its records.
    refused: Mutex<Option<String>>,
    /// Whether this host has caught up with the control store since it started.
    pub(crate) has_caught_up: AtomicBool,
}

/// Compares this host's records with the records of other hosts, and restores or resets them.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl Records<'_> {
    /// Sets the records of this host. Must be called once, before it joins.
    pub fn set(self, records: OwnRecords) {
        // A second call would be a defect of the host's assembly, and is ignored.
        let _ = self.mesh.records.own.set(records);
    }

    /// The store and the commit that this host's records come from.
    pub(crate) fn position(self) -> Position {
        self.mesh
            .records
            .own
            .get()
            .map(OwnRecords::position)
            .unwrap_or_default()
    }

    /// Sets the store whose records this host refuses; `None` if it follows the controller's.
    pub(crate) fn set_refused(self, store: Option<&str>) {
        let mut refused = self.mesh.records.refused.lock();
        if refused.as_deref() != store {
            *refused = store.map(str::to_owned);
            drop(refused);
            if let Some(fault) = self.records_fault() {
                tracing::error!(
                    fault,
                    "refused the controller's records because they conflict with this host's copy"
                );
            }
        }
    }

    /// The store whose records this host refuses.
    pub(crate) fn refused(self) -> Option<String> {
        let refused = self.mesh.records.refused.lock();
        refused.clone()
    }

    /// The other hosts whose records do not come from this control store.
    pub(crate) fn others_with_records(self, store: &Store) -> Vec<Member> {
        let is_empty = store.index() == Index(0);
        let members = self.mesh.members();
        let others = members.iter().filter(|member| {
            // A member with this host's name may be its previous run, whose end was not detected yet.
            let is_available =
                member.host.name != self.mesh.name.as_str() && member.standing != Standing::Leaving;
            let details = &member.details;
            is_available && (details.refuses.is_some() || is_empty && details.applied > 0)
        });
        others.cloned().collect()
    }

    /// A host that has the records of this control store.
    fn follower_of(self, store: &Store) -> Option<String> {
        let members = self.mesh.members();
        let id = &store.origin().store;
        let mut others = members.iter().filter(|member| {
            member.host.name != self.mesh.name.as_str() && member.standing != Standing::Leaving
        });
        let found = others.find(|member| {
            let details = &member.details;
            details.refuses.is_none() && details.store.as_ref() == Some(id)
        });
        found.map(|member| member.host.name.clone())
    }

    /// Why this host does not serve its control store: it is empty, and others have records.
    pub fn empty_store_fault(self) -> Option<String> {
        let Some(OwnRecords::Store(store)) = self.mesh.records.own.get() else {
            return None;
        };
        // A controller that joins other controllers receives their records.
        if store.index() != Index(0) || self.mesh.controllers().joins() {
            return None;
        }
        let others = self.others_with_records(store);
        let first = others.first()?;
        let more = others.len() - 1;
        Some(format!(
            "the control store of this controller ({}) is empty, but {}{} has records of {} (commit {}): changes are \
             blocked, and the hosts keep their records; {REMEDY}",
            store.origin().store,
            first.host.name,
            if more == 0 {
                String::new()
            } else {
                format!(" (and {more} more)")
            },
            first.details.store_text(),
            first.details.applied,
        ))
    }

    /// Like [`Self::empty_store_fault`], but first waits until the other hosts are known, because hosts with records
    /// may not have reported yet just after startup.
    pub async fn settled_empty_store_fault(self) -> Option<String> {
        let is_empty = matches!(self.mesh.records.own.get(), Some(OwnRecords::Store(store)) if store.index() == Index(0));
        if is_empty
            && !self.mesh.roster.was_first.load(Relaxed)
            && let Some(joined) = self.mesh.joined.load_full()
        {
            let known_at = joined.since + JOIN_WAIT;
            while Instant::now() < known_at && self.empty_store_fault().is_none() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        self.empty_store_fault()
    }

    /// Describes the conflict if the hosts do not all follow the same control store.
    pub(crate) fn records_fault(self) -> Option<String> {
        match self.mesh.records.own.get()? {
            OwnRecords::Copy(copy) => {
                let theirs = self.refused()?;
                let Position { store, index, .. } = copy.position();
                Some(format!(
                    "this host has records of the control store {store} (commit {index}) that are not in the history \
                     of the controller's store {theirs}: this host keeps its records, and applies no changes; \
                     {REMEDY}"
                ))
            }
            OwnRecords::Store(store) => self.empty_store_fault().or_else(|| {
                let others = self.others_with_records(store);
                let named = others.iter().map(|member| {
                    let details = &member.details;
                    format!(
                        "{} has records of {} (commit {})",
                        member.host.name,
                        details.store_text(),
                        details.applied
                    )
                });
                let named: Vec<_> = named.collect();

                (!named.is_empty()).then(|| {
                    format!(
                        "some hosts do not accept the records of this control store ({}): {}; `weft controller reset` \
                         overwrites the records on all hosts with the controller's, and `weft controller restore \
                         --from HOST` overwrites the controller's records with that host's",
                        store.origin().store,
                        named.join(", ")
                    )
                })
            }),
        }
    }

    /// Replaces the contents of this host's control store with the newest copy on another host, or with the copy on the
    /// host `from`. A store that has records and followers is replaced only if `from` is given.
    ///
    /// # Errors
    /// [`TakeOverError`]; nothing was changed.
    pub async fn restore(self, from: Option<&str>) -> Result<TakenOver, TakeOverError> {
        let Some(OwnRecords::Store(store)) = self.mesh.records.own.get() else {
            return Err(TakeOverError::NoController);
        };
        if from.is_none()
            && store.index() > Index(0)
            && let Some(host) = self.follower_of(store)
        {
            return Err(TakeOverError::InUse(host));
        }

        let mut others = self.others_with_records(store);
        let hosts = others.iter().map(|member| member.host.name.clone()).collect();
        if let Some(from) = from {
            others.retain(|member| member.host.name == from);
            if others.is_empty() {
                return Err(TakeOverError::Unknown(from.to_owned()));
            }
        }

        let stores: BTreeSet<_> = others.iter().map(|member| member.details.store.clone()).collect();
        if stores.len() > 1 {
            let named = others
                .iter()
                .map(|member| format!("{}: {}", member.host.name, member.details.store_text()));
            return Err(TakeOverError::Several(named.collect::<Vec<_>>().join(", ")));
        }

        let newest = others.iter().max_by_key(|member| member.details.applied);
        let newest = newest.ok_or(TakeOverError::Nothing)?;
        let copy = self
            .copy_of(newest)
            .await
            .map_err(|reason| TakeOverError::Fetch {
                host: newest.host.name.clone(),
                reason,
            })?;

        let wanted = copy.take_over();
        let records = wanted.entries.as_ref().map_or(0, Vec::len);
        let index = store.take_over(wanted).await?;
        tracing::warn!(from = newest.host.name, records, %index, "replaced the control store's records with a copy from another host");

        Ok(TakenOver {
            from: Some(newest.host.name.clone()),
            records: records as u64,
            hosts,
            index: index.0,
        })
    }

    /// Makes all hosts take the records of this host's control store, whatever they have.
    ///
    /// # Errors
    /// [`TakeOverError`]; nothing was changed.
    pub async fn reset(self) -> Result<TakenOver, TakeOverError> {
        let Some(OwnRecords::Store(store)) = self.mesh.records.own.get() else {
            return Err(TakeOverError::NoController);
        };
        let others = self.others_with_records(store);
        let beyond = others.iter().map(|member| member.details.applied).max();
        let beyond = Index(beyond.ok_or(TakeOverError::Nothing)?);
        let replaced = others
            .iter()
            .map(|member| (member.details.store.clone().unwrap_or_default(), Index(u64::MAX)));
        let wanted = TakeOver {
            replaced: replaced.collect(),
            beyond,
            ..TakeOver::default()
        };
        let index = store.take_over(wanted).await?;
        let hosts = others.iter().map(|member| member.host.name.clone()).collect();
        tracing::warn!(?hosts, %index, "replacing the records of other hosts with this control store's records");
        let records = self.count_of(store).await;
        Ok(TakenOver {
            from: None,
            records: records as u64,
            hosts,
            index: index.0,
        })
    }

    async fn count_of(self, store: &Store) -> usize {
        let all = weft_control_plane::desired::read_all(store, &[""]).await;
        all.map_or(0, |(entries, _)| entries.len())
    }

    /// Fetches the copy that another host has.
    pub(crate) async fn copy_of(self, member: &Member) -> Result<Replica, String> {
        let group = self.mesh.host(
            &member
                .host
                .name
                .parse()
                .map_err(|_| "the host has no valid name".to_owned())?,
        );
        let reach = group.reach().ok_or("the host can't be reached")?;
        let call = |body: Bytes, wait: Duration| {
            let call = records_call(self.mesh, COPY, body, wait);
            let reach = reach.clone();
            async move {
                let answer = reach.client.call(&reach.targets, call).await?;
                Ok::<_, Failure>(answer.body)
            }
            .boxed()
        };
        replica::fetch(call).await.map_err(|error| error.to_string())
    }
}
