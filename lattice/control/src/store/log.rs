//! The log as the raft library reads it.
//!
//! Owns the entries that another controller may still need, in memory; the file has them too, for a restart. So reads of
//! the library never fail. The node writes both.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use raft::eraftpb::{Entry, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};
use redb::{Database, ReadTransaction, ReadableDatabase as _};

use super::state::Consensus;

/// Applied entries that stay for controllers that are behind, at least. Those further behind get a snapshot.
const KEPT_LEN: usize = 2_000;

/// The most bytes of applied entries that stay.
const KEPT_BYTES: usize = 8 << 20;

/// The log, and what else the algorithm keeps.
pub(super) struct Log {
    db: Arc<Database>,
    /// As it is in the file.
    pub(super) consensus: Consensus,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The entry before the first one: its index and term.
    before: (u64, u64),
    /// Set while tables are written: a snapshot would then not fit the applied index.
    pub(super) is_writing: bool,
    /// Snapshots that others pull.
    outgoing: RefCell<BTreeMap<u64, Outgoing>>,
}

/// A snapshot for one controller.
pub(super) struct Outgoing {
    pub(super) index: u64,
    /// Sees the tables as they were when it began, and keeps their pages in the file.
    pub(super) txn: ReadTransaction,
    /// Ticks since it was asked for a page.
    pub(super) idle: u32,
    /// Whether it replaces wrong entries only, without the library's knowledge.
    pub(super) is_offer: bool,
}

fn len_of(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + 32
}

impl Log {
    pub(super) fn new(db: Arc<Database>, consensus: Consensus, entries: Vec<Entry>) -> Self {
        Self {
            db,
            before: consensus.deleted,
            bytes: entries.iter().map(len_of).sum(),
            consensus,
            entries: entries.into(),
            is_writing: false,
            outgoing: RefCell::default(),
        }
    }

    fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    fn at(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.before.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.before.0 {
            return Some(self.before.1);
        }
        self.at(index).map(|entry| entry.term)
    }

    /// Adds entries that were written, in the place of those that they replace.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        if let Some(first) = entries.first() {
            while self.last() >= first.index {
                let Some(replaced) = self.entries.pop_back() else {
                    break;
                };
                self.bytes -= len_of(&replaced);
            }
        }
        self.bytes += entries.iter().map(len_of).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Starts anew after a snapshot at this index and term.
    pub(super) fn reset(&mut self, at: (u64, u64)) {
        self.entries.clear();
        self.bytes = 0;
        self.before = at;
    }

    /// Drops entries up to and including `index`, which must have been applied.
    pub(super) fn drop_to(&mut self, index: u64) {
        while self.before.0 < index
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= len_of(&entry);
            self.before = (entry.index, entry.term);
        }
    }

    /// The last entry that nobody needs any more, with its term, once it is worth deleting. `is_only` if there is no other
    /// controller.
    pub(super) fn deletable(&self, applied: u64, is_only: bool) -> Option<(u64, u64)> {
        let known = usize::try_from(applied.saturating_sub(self.before.0)).unwrap_or(usize::MAX);
        let last = if is_only {
            applied
        } else if known >= 2 * KEPT_LEN {
            applied - KEPT_LEN as u64
        } else if self.bytes >= 2 * KEPT_BYTES {
            // Half of the entries is about half of the bytes.
            self.before.0 + known as u64 / 2
        } else {
            return None;
        };
        let term = self.term_of(last)?;
        (last > self.consensus.deleted.0).then_some((last, term))
    }

    /// Opens the tables as they are for a controller with wrong entries. Returns the entry of the log that they are at;
    /// `None` if it gets a snapshot already.
    pub(super) fn offer(&self, to: u64) -> Option<u64> {
        let has_one = self.outgoing.borrow().contains_key(&to);
        if has_one { None } else { self.open(to, true) }
    }

    fn open(&self, to: u64, is_offer: bool) -> Option<u64> {
        let index = self.consensus.applied;
        let outgoing = Outgoing {
            index,
            txn: self.db.begin_read().ok()?,
            idle: 0,
            is_offer,
        };
        self.outgoing.borrow_mut().insert(to, outgoing);
        Some(index)
    }

    pub(super) fn outgoing(&mut self) -> &mut BTreeMap<u64, Outgoing> {
        self.outgoing.get_mut()
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        let Consensus {
            hard_state, members, ..
        } = &self.consensus;
        Ok(RaftState::new(hard_state.clone(), members.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let max = max_size.into().unwrap_or(u64::MAX);
        let (mut found, mut len) = (Vec::new(), 0);
        for index in low..high {
            let entry = self.at(index).ok_or(Error::Store(StorageError::Unavailable))?;
            len += len_of(entry) as u64;
            if len > max && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> Result<u64> {
        let error = if index < self.before.0 {
            StorageError::Compacted
        } else {
            StorageError::Unavailable
        };
        self.term_of(index).ok_or(Error::Store(error))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        let later = || Error::Store(StorageError::SnapshotTemporarilyUnavailable);
        let Consensus { applied, members, .. } = &self.consensus;
        if self.is_writing || *applied < request_index.max(1) {
            return Err(later());
        }
        let term = self.term_of(*applied).ok_or_else(later)?;
        self.open(to, false).ok_or_else(later)?;
        let mut snapshot = Snapshot::default();
        let about = snapshot.mut_metadata();
        (about.index, about.term) = (*applied, term);
        about.set_conf_state(members.conf.clone());
        Ok(snapshot)
    }
}
