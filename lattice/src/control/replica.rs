//! A copy of another host's control store, in memory.
//!
//! The copy implements [`ControlStore`] for reads and watches, and stays readable while the controllers are
//! unavailable. It rejects changes, which have to go to a controller. [`follow`] keeps it up to date. When its records
//! are replaced by another history, it increments a generation in the high bits of its indexes, so the indexes that
//! readers see never decrease.

mod follow;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use parking_lot::RwLock;
use tokio::sync::watch;

use self::follow::AllRecords;
pub use self::follow::{FOLLOW_WAIT, FollowResult, answer, fetch, follow};
use super::history::History;
use super::{
    CommitError, ControlStore, Entry, Event, Index, Origin, Position, RANGE_LEN_MAX, ReadError, TakeOver,
    Transaction, Watch,
};
use crate::control::messages::{Records, RecordsReply};
use crate::envelope::EnvelopeError;

/// A copy. Clones share it.
#[derive(Clone)]
pub struct Replica(Arc<Inner>);

struct Inner {
    copy: RwLock<Copy>,
    history: Arc<History>,
    moving: watch::Sender<Index>,
}

#[derive(Default)]
struct Copy {
    /// Which store was copied, and up to which commit.
    position: Position,
    entries: BTreeMap<String, Entry>,
    /// The stores that the copied one replaced.
    replaced: Vec<(String, Index)>,
    /// The number of voters of the copied store; 0 if it is unknown.
    voters: usize,
    /// How often another store, or an older state of the same one, replaced the entries.
    generation: u64,
}

impl Copy {
    /// The index that readers of this copy see: the store's own, unless the copy had another store's records before.
    fn moment(&self) -> Index {
        self.position.index.in_generation(self.generation)
    }
}

impl Default for Replica {
    fn default() -> Self {
        Self::of(Copy::default())
    }
}

impl Replica {
    fn of(copy: Copy) -> Self {
        let index = copy.moment();
        Self(Arc::new(Inner {
            copy: RwLock::new(copy),
            history: Arc::new(History::new(index)),
            moving: watch::channel(index).0,
        }))
    }

    /// Reads a copy that [`Replica::to_bytes`] wrote.
    ///
    /// # Errors
    /// If the bytes are something else.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let mut copy = Copy::default();
        let mut is_read = false;
        let mut rest = bytes.clone();

        while rest.len() > 4 {
            let len = u32::from_be_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
            if rest.len() < 4 + len {
                return Err(EnvelopeError::Malformed);
            }
            let page = RecordsReply::decode(&rest.slice(4..4 + len))?;
            rest = rest.slice(4 + len..);

            let Records::Page {
                at,
                entries,
                replaced,
                voters,
                ..
            } = page.records
            else {
                return Err(EnvelopeError::Malformed);
            };

            copy.position = Position {
                store: page.store,
                epoch: page.epoch,
                index: at,
            };
            (copy.replaced, copy.voters) = (replaced, voters);
            is_read = true;
            copy.entries
                .extend(entries.into_iter().map(|entry| (entry.key.clone(), entry)));
        }

        if rest.is_empty() && is_read {
            Ok(Self::of(copy))
        } else {
            Err(EnvelopeError::Malformed)
        }
    }

    /// Serializes the copy for a start without the other host: pages, each after its length in four bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let copy = self.0.copy.read();
        let entries: Vec<Entry> = copy.entries.values().cloned().collect();
        let mut bytes = Vec::new();
        let mut pages = entries.chunks(RANGE_LEN_MAX).peekable();
        let mut first = true;
        while first || pages.peek().is_some() {
            first = false;
            let page = RecordsReply {
                store: copy.position.store.clone(),
                epoch: copy.position.epoch,
                relation: None,
                records: Records::Page {
                    at: copy.position.index,
                    entries: pages.next().unwrap_or_default().to_vec(),
                    more: pages.peek().is_some(),
                    replaced: copy.replaced.clone(),
                    voters: copy.voters,
                },
            };
            let page = page.encode();
            // A page of the longest values is 64 MiB, which fits.
            bytes.extend(u32::try_from(page.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend(page);
        }
        bytes
    }

    /// The position that was copied.
    pub fn position(&self) -> Position {
        self.0.copy.read().position.clone()
    }

    /// Sets the number of voters of the copied store, unless `voters` is 0. Returns whether the number changed.
    pub fn set_voters(&self, voters: usize) -> bool {
        let mut copy = self.0.copy.write();
        let has_changed = voters != 0 && copy.voters != voters;
        if has_changed {
            copy.voters = voters;
        }
        has_changed
    }

    /// Returns all entries, the origin of the copied store, and its index.
    pub fn as_is(&self) -> (Vec<Entry>, Origin, Index) {
        let origin = Origin::clone(&self.origin());
        let copy = self.0.copy.read();
        (
            copy.entries.values().cloned().collect(),
            origin,
            copy.position.index,
        )
    }

    /// Returns the [`TakeOver`] with which a store continues from this copy. It replaces the copied store and every
    /// store that the copied store replaced, so that all their copies follow.
    pub fn take_over(&self) -> TakeOver {
        let copy = self.0.copy.read();
        let Position { store, index, .. } = &copy.position;
        TakeOver {
            replaced: copy
                .replaced
                .iter()
                .cloned()
                .chain([(store.clone(), *index)])
                .collect(),
            entries: Some(copy.entries.values().cloned().collect()),
            beyond: *index,
            compare: Vec::new(),
        }
    }

    /// Copies `store`, for a former controller that now follows another controller.
    ///
    /// # Errors
    /// If the store can't be read.
    pub async fn of_store(store: &dyn ControlStore) -> Result<Self, ReadError> {
        let mut entries = BTreeMap::new();
        let mut after = None::<String>;
        loop {
            let (page, index) = store.range("", after.as_deref(), RANGE_LEN_MAX).await?;
            after = page.last().map(|entry| entry.key.clone());
            entries.extend(page.into_iter().map(|entry| (entry.key.clone(), entry)));
            if after.is_none() {
                let origin = store.origin();
                return Ok(Self::of(Copy {
                    position: Position {
                        store: origin.store.clone(),
                        epoch: origin.epoch_of(index),
                        index,
                    },
                    entries,
                    replaced: origin.replaced.clone(),
                    voters: origin.voters,
                    generation: 0,
                }));
            }
        }
    }

    /// Replaces all entries with `all`. Watches have to read everything again.
    fn replace(&self, all: AllRecords) {
        let AllRecords {
            position,
            entries,
            replaced,
            voters,
        } = all;
        let moment = {
            let mut copy = self.0.copy.write();
            let old = &copy.position;
            let continues_history =
                old.store.is_empty() || old.store == position.store && position.index > old.index;
            *copy = Copy {
                position,
                entries,
                replaced,
                voters,
                generation: copy.generation + u64::from(!continues_history),
            };
            let moment = copy.moment();
            self.0.history.reset(moment);
            moment
        };
        self.0.moving.send_replace(moment);
    }

    /// Applies `events`, of which the last belongs to `epoch`. Returns false at the first gap in their indexes.
    fn apply(&self, events: &[Arc<Event>], epoch: u64) -> bool {
        let moment = {
            let mut copy = self.0.copy.write();
            for event in events {
                if event.index.0 != copy.position.index.0 + 1 {
                    return false;
                }
                event.apply_to(&mut copy.entries);
                copy.position.index = event.index;
                let index = copy.moment();
                self.0.history.push(Event {
                    index,
                    ..Event::clone(event)
                });
            }
            copy.position.epoch = epoch;
            copy.moment()
        };
        self.0.moving.send_replace(moment);
        true
    }
}

impl ControlStore for Replica {
    fn sync(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        let reason = "this host has only a read-only copy, which may be stale".to_owned();
        future::ready(Err(ReadError::Unavailable(reason))).boxed()
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, ReadError>> {
        future::ready(Ok(self.0.copy.read().entries.get(key).cloned())).boxed()
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<Entry>, Index), ReadError>> {
        let copy = self.0.copy.read();
        let begin = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let found = copy
            .entries
            .range::<str, _>((begin, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit.min(RANGE_LEN_MAX))
            .map(|(_, entry)| entry.clone());
        future::ready(Ok((found.collect(), copy.moment()))).boxed()
    }

    fn commit(&self, _: Transaction) -> BoxFuture<'_, Result<Index, CommitError>> {
        let reason = "this host has only a read-only copy, and changes must go to a controller".to_owned();
        future::ready(Err(CommitError::Unavailable(reason))).boxed()
    }

    fn watch(&self, from: Index) -> Result<Watch, ReadError> {
        Ok(Watch::new(
            self.0.history.clone(),
            self.0.moving.subscribe(),
            from,
        ))
    }

    fn origin(&self) -> Arc<Origin> {
        let copy = self.0.copy.read();
        Arc::new(Origin {
            store: copy.position.store.clone(),
            epochs: vec![(Index(0), copy.position.epoch)],
            replaced: copy.replaced.clone(),
            voters: copy.voters,
        })
    }
}
