//! The control store: ordered keys with byte values, transactions and watches.
//!
//! This module defines the interface ([`ControlStore`]), the limits, and the copies on hosts that are not controllers
//! ([`Replica`]). The crate `weft-control` implements the replicated store. Keys and values are opaque here: `compose`
//! defines their meaning.
//!
//! A [`Transaction`] checks conditions on keys and then applies its operations atomically. Each transaction that
//! changes a key gets the next [`Index`]. To follow the store, read a range and then watch from the index that the
//! range returned.

mod history;
pub mod messages;
mod origin;
pub mod replica;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use self::history::{History, Watch, WatchError};
pub use self::origin::{EPOCHS_MAX, Origin, Position, REPLACED_MAX, Relation};
pub use self::replica::Replica;

/// The longest key, in bytes.
pub const KEY_LEN_MAX: usize = 512;

/// The maximum length of a value, in bytes. Larger data is stored as an artifact, and the record holds its digest.
pub const VALUE_LEN_MAX: usize = 64 << 10;

/// The most operations of one transaction, and the most comparisons.
pub const OPS_MAX: usize = 1_000;

/// The longest transaction, in bytes of its keys and values: it must fit into one message between voters.
pub const TRANSACTION_LEN_MAX: usize = 768 << 10;

/// The most bytes that the encoding adds to a key and its value in a message.
pub const ROW_OVERHEAD: usize = 24;

/// Returns how many bytes of records fit into a message of `message_len_max` bytes, beside its envelope.
#[must_use]
pub fn room_in_message(message_len_max: usize) -> usize {
    message_len_max - (message_len_max / 4).min(4 << 10)
}

/// The longest name of a sender, in bytes.
pub(crate) const SENDER_LEN_MAX: usize = 256;

/// The most entries that one [`ControlStore::range`] returns. For more, call it again with the last key.
pub const RANGE_LEN_MAX: usize = 1_000;

/// Whether a key or a key prefix belongs to the journal, which records past events instead of desired state. Journal
/// keys begin with `~` and sort last. A range returns them only if its prefix also begins with `~`, so copies and
/// archives never contain them.
#[must_use]
pub fn is_journal(key: &str) -> bool {
    key.starts_with('~')
}

/// The index of a commit. It rises by one with each transaction that changed something; 0 is the empty store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Index(pub u64);

/// The number of low bits of an index that the store uses. A copy counts in the higher bits how often its records were
/// replaced by another history, so that its watchers never confuse the indexes of two stores. At one commit per
/// microsecond, a store fills the low bits in nine years.
const STORE_BITS: u32 = 48;

impl Index {
    /// Returns the index without the generation of a copy. The result can be compared between hosts.
    #[must_use]
    pub fn of_store(self) -> Self {
        Self(self.0 & ((1 << STORE_BITS) - 1))
    }

    /// Returns this index for a copy whose records were replaced by another history `generation` times.
    fn in_generation(self, generation: u64) -> Self {
        Self(generation << STORE_BITS | self.0)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Bytes,
    /// The commit that last wrote it; [`Expected::Modified`] compares with this.
    pub modified: Index,
}

/// The id of a transaction, chosen by its sender. A duplicate is not applied again and gets the first result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CommandId(pub u128);

impl CommandId {
    /// Generates an id.
    pub fn random() -> Self {
        Self(rand::random())
    }
}

/// A condition on a key, without which a transaction is not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The key.
    pub key: String,
    /// The expected state of the key.
    pub expected: Expected,
}

/// The state in which a key must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// The key does not exist: used to claim it.
    Absent,
    /// The key was last written by this commit: used to avoid lost updates.
    Modified(Index),
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("absent"),
            Self::Modified(index) => write!(f, "at commit {index}"),
        }
    }
}

/// One operation of a transaction. Operations apply in order; the last one on a key wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Puts a value. It counts as a change even if the value is the same.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: Bytes,
    },
    /// Deletes a key. If it does not exist, nothing changes.
    Delete {
        /// The key.
        key: String,
    },
}

impl Op {
    /// The key of the operation.
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    /// The value that it puts; `None` if it deletes the key.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put { value, .. } => Some(value),
            Self::Delete { .. } => None,
        }
    }
}

/// Changes that are applied atomically.
#[derive(Debug, Clone)]
pub struct Transaction {
    /// The id. Sending the same transaction again is safe if the result was lost.
    pub id: CommandId,
    /// The name of the sender, for display to operators.
    pub by: String,
    /// The conditions. All are checked before anything is changed.
    pub compare: Vec<Compare>,
    /// The changes.
    pub ops: Vec<Op>,
}

impl Transaction {
    /// An empty transaction with a random id.
    pub fn by(sender: impl Into<String>) -> Self {
        Self {
            id: CommandId::random(),
            by: sender.into(),
            compare: Vec::new(),
            ops: Vec::new(),
        }
    }

    /// Requires `key` to be in the state `expected`.
    #[must_use]
    pub fn expect(mut self, key: impl Into<String>, expected: Expected) -> Self {
        let key = key.into();
        self.compare.push(Compare { key, expected });
        self
    }

    /// Puts a value.
    #[must_use]
    pub fn put(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.ops.push(Op::Put {
            key: key.into(),
            value: value.into(),
        });
        self
    }

    /// Deletes a key.
    #[must_use]
    pub fn delete(mut self, key: impl Into<String>) -> Self {
        self.ops.push(Op::Delete { key: key.into() });
        self
    }

    /// Checks the limits of this module.
    ///
    /// # Errors
    /// [`CommitError::EmptyKey`] and [`CommitError::TooLarge`].
    pub fn check(&self) -> Result<(), CommitError> {
        within(
            "the name of the transaction's author",
            self.by.len(),
            SENDER_LEN_MAX,
        )?;
        within("the transaction's list of operations", self.ops.len(), OPS_MAX)?;
        within(
            "the transaction's list of comparisons",
            self.compare.len(),
            OPS_MAX,
        )?;
        let mut len = 0;
        for key in self.compare.iter().map(|compare| compare.key.as_str()) {
            len += key.len();
            check_key(key)?;
        }
        for op in &self.ops {
            let key = op.key();
            let value_len = op.value().map_or(0, Bytes::len);
            len += key.len() + value_len;
            check_key(key)?;
            if value_len > VALUE_LEN_MAX {
                within(&format!("the value of `{key}`"), value_len, VALUE_LEN_MAX)?;
            }
        }
        within("the transaction", len, TRANSACTION_LEN_MAX)
    }
}

fn within(subject: &str, len: usize, max: usize) -> Result<(), CommitError> {
    if len <= max {
        return Ok(());
    }
    Err(CommitError::TooLarge {
        subject: subject.to_owned(),
        len,
        max,
    })
}

fn check_key(key: &str) -> Result<(), CommitError> {
    if key.is_empty() {
        return Err(CommitError::EmptyKey);
    }
    if key.len() > KEY_LEN_MAX {
        let start = key.floor_char_boundary(64);
        within(&format!("the key `{}...`", &key[..start]), key.len(), KEY_LEN_MAX)?;
    }
    Ok(())
}

/// The changes of one commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The index of the commit.
    pub index: Index,
    /// The sender.
    pub by: String,
    /// The changes, each key once, in the order of the keys.
    pub changes: Vec<Change>,
}

impl Event {
    /// Whether it changes nothing but the [journal](is_journal).
    #[must_use]
    pub fn is_journal_only(&self) -> bool {
        self.changes.iter().all(|change| is_journal(&change.key))
    }

    /// Applies the changes to a copy of all entries. Applying them twice, in order, gives the same entries.
    pub(crate) fn apply_to(&self, entries: &mut BTreeMap<String, Entry>) {
        for change in &self.changes {
            match &change.value {
                Some(value) => {
                    let entry = Entry {
                        key: change.key.clone(),
                        value: value.clone(),
                        modified: self.index,
                    };
                    entries.insert(change.key.clone(), entry);
                }
                None => drop(entries.remove(&change.key)),
            }
        }
    }
}

/// A key that changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Bytes>,
}

/// An operator's request that a store replace other stores. Copies of the replaced stores then follow the new store.
#[derive(Debug, Clone, Default)]
pub struct TakeOver {
    /// The ids of the replaced stores, each with the last index up to which it is replaced.
    pub replaced: Vec<(String, Index)>,
    /// The new entries; `None` keeps the store's current entries.
    pub entries: Option<Vec<Entry>>,
    /// The new index will be greater than both this index and the store's current index.
    pub beyond: Index,
    /// The conditions, without which nothing is replaced.
    pub compare: Vec<Compare>,
}

/// Why a transaction was not applied, or may not have been.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CommitError {
    /// A condition did not hold. Nothing was changed.
    #[error("`{key}` was expected to be {expected}, but is {}: read it again and retry", found_text(*.found))]
    Conflict {
        /// The first key whose condition did not hold.
        key: String,
        /// The expected state.
        expected: Expected,
        /// The commit that last wrote it; `None` if absent.
        found: Option<Index>,
    },
    /// A key is empty.
    #[error("the transaction contains an empty key, which the control store does not allow")]
    EmptyKey,
    /// A limit of this module was exceeded. Nothing was changed.
    #[error("{subject} has length {len}, but the limit is {max}: make it smaller or split it")]
    TooLarge {
        /// The part that is too large.
        subject: String,
        /// Its length, in bytes or elements.
        len: usize,
        /// The limit, in the same unit.
        max: usize,
    },
    /// Too many transactions are queued, or there is no quorum. Nothing was changed.
    #[error("the control store is unavailable: {0}; try again later")]
    Unavailable(String),
    /// The transaction was proposed, but a quorum did not confirm it in time. It may still be applied, so read the keys
    /// again or retry with the same id.
    #[error(
        "no majority of the controllers confirmed the change in time, but it may still be applied: check whether it \
         took effect before you retry"
    )]
    Unconfirmed,
    /// The storage failed. Whether the transaction was applied is known once it works again: retry with the same id.
    #[error("the control store's storage failed: check the disk and its free space, and try again")]
    Storage(#[source] StorageError),
    /// The store was closed.
    #[error("the control store is closed because the host is stopping")]
    Closed,
}

fn found_text(found: Option<Index>) -> String {
    found.map_or_else(|| "absent".to_owned(), |index| format!("at commit {index}"))
}

/// Why a read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// The storage failed.
    #[error("the control store's storage failed: check the disk")]
    Storage(#[from] StorageError),
    /// No voter could determine the last commit.
    #[error("the control store is unavailable: {0}; try again later")]
    Unavailable(String),
}

/// A storage error. It is reference-counted, because one failed write fails every transaction in its group.
#[derive(Debug, Clone, thiserror::Error)]
#[error(transparent)]
pub struct StorageError(Arc<dyn Error + Send + Sync>);

impl StorageError {
    /// Wraps an error of the storage engine.
    pub fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self(Arc::new(error))
    }
}

/// A control store, shared by its clones and users. Every method may be called from any task.
///
/// Reads return this host's local state, even while it is disconnected, so they may be stale. Call [`sync`](Self::sync)
/// before a read on which a change depends.
pub trait ControlStore: Send + Sync + 'static {
    /// Waits until reads on this host see every commit that any controller acknowledged before this call.
    fn sync(&self) -> BoxFuture<'_, Result<(), ReadError>>;

    /// The entry of `key`.
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, ReadError>>;

    /// The entries whose keys start with `prefix` and come after the key `after`, in order, at most `limit` (and
    /// [`RANGE_LEN_MAX`]). All are read at the returned index, after which a watch can continue.
    fn range<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<Entry>, Index), ReadError>>;

    /// Applies `transaction` and returns the index after it, once it is durable. If it changes nothing, that is the
    /// index before it.
    ///
    /// Dropping the future does not cancel a transaction that was sent.
    fn commit(&self, transaction: Transaction) -> BoxFuture<'_, Result<Index, CommitError>>;

    /// Returns the result of a recently applied transaction. A copy always returns `None`.
    ///
    /// # Errors
    /// If the store can't be read.
    fn result_of(&self, id: CommandId) -> Result<Option<Result<Index, CommitError>>, ReadError> {
        let _ = id;
        Ok(None)
    }

    /// Every change after `from`, in order. Reading a range and watching from its index misses nothing.
    fn watch(&self, from: Index) -> Result<Watch, ReadError>;

    /// The store's id and epochs. The epochs cover every commit that an earlier read has returned.
    fn origin(&self) -> Arc<Origin>;
}
