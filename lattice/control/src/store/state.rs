//! The redb tables of a control store, and the state machine that applies transactions to them.
//!
//! The file holds three groups of tables: the records with their index and origin, the results of recent commands, and
//! the Raft state with its log. [`Tables::apply`] returns the stored result for a repeated command. Otherwise it checks
//! the conditions, changes the records and stores the result. It is deterministic, so every controller that applies the
//! log ends up with identical records. This module knows nothing about threads, queues or messages.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use redb::{
    Database, Durability, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable,
    ReadableTableMetadata as _, Table, TableDefinition, TableError, WriteTransaction,
};

use raft::eraftpb::{ConfState, Entry as LogEntry, HardState};
use weft_lattice::control::{
    Change, CommitError, Compare, EPOCHS_MAX, Entry, Event, Expected, Index, Op, Origin, RANGE_LEN_MAX,
    REPLACED_MAX, ROW_OVERHEAD, TakeOver, Transaction, is_journal,
};

use super::codec::{MemberChanges, decode_entry, encode_entry};
use super::digest::Digest;
use super::snapshot::{Head, ROWS_MAX, Received};

/// The file format of a store with one controller.
const FORMAT_SINGLE: u64 = 1;

/// The file format of a replicated store. It locks out versions without Raft, which would change the file without the
/// other controllers.
const FORMAT_SHARED: u64 = 2;

/// The newest format that this version reads.
pub(super) const FORMAT: u64 = FORMAT_SHARED;

/// The number of results that are kept to detect duplicates. A sender stops retrying long before its result is evicted.
pub(super) const ANSWERS_MAX: u64 = 10_000;

/// Counters and other numbers, under the keys that are defined below.
const NUMBERS: TableDefinition<&str, u64> = TableDefinition::new("weft-control");
const FORMAT_NUMBER: &str = "format";
/// The index after the last commit.
const INDEX: &str = "index";
/// The number of voters of the store from which the records were copied. Used while this controller has no group.
const COPIED_VOTERS: &str = "copied-voters";
/// The number of transactions that ever got a result.
const ANSWERED: &str = "answered";

/// The commit that last wrote a key, and the value.
const ENTRIES: TableDefinition<&str, (u64, &[u8])> = TableDefinition::new("entries");

/// A conflict: the key, the expected commit and the actual commit. `None` stands for an absent key.
type ConflictRow<'a> = (&'a str, Option<u64>, Option<u64>);

/// The index after a command, and its conflict if it had a conflict.
type AnswerRow<'a> = (u64, Option<ConflictRow<'a>>);

/// The last results, by command.
const ANSWERS: TableDefinition<u128, AnswerRow<'static>> = TableDefinition::new("answers");

/// The commands in the order of their results, to find the oldest result.
const ANSWER_ORDER: TableDefinition<u64, u128> = TableDefinition::new("answer-order");

/// The store's id, under [`STORE`]. Stores of Weft 0.1.0 have neither this table nor the next two.
const NAMES: TableDefinition<&str, &str> = TableDefinition::new("names");
const STORE: &str = "store";
/// The host with the files of the lattice's providers: the first controller. Missing in stores of earlier builds.
const HOME: &str = "home";

/// The epochs, by the index after which each began; see [`Origin`].
const EPOCHS: TableDefinition<u64, u64> = TableDefinition::new("epochs");

/// The stores that this store replaced, each with the last index up to which it was replaced.
const REPLACED: TableDefinition<&str, u64> = TableDefinition::new("replaced");

/// The persistent Raft state, by name. Stores from before replication have neither this table nor the next two.
const CONSENSUS: TableDefinition<&str, u64> = TableDefinition::new("consensus");
/// This controller's Raft node id.
const NODE: &str = "node";
const TERM: &str = "term";
const VOTE: &str = "vote";
const COMMIT: &str = "commit";
/// The index of the last log entry that was applied to the tables.
const APPLIED: &str = "applied";
/// The index of the last entry that was compacted from the log. The next key holds its term.
const DELETED: &str = "deleted";
const DELETED_TERM: &str = "deleted-term";
/// Whether raft-rs leaves the current joint configuration automatically.
const AUTO_LEAVE: &str = "auto-leave";

/// The log, by index: only entries that another controller may still need.
const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");

/// The controllers: their roles as bits, and their names.
const MEMBERS: TableDefinition<u64, (u8, &str)> = TableDefinition::new("members");
const VOTER: u8 = 1;
const LEARNER: u8 = 2;
/// A voter in the outgoing half of a joint configuration.
const OUTGOING: u8 = 4;
/// A voter that becomes a learner when the joint configuration ends.
const LEARNER_NEXT: u8 = 8;

type Result<T, E = redb::Error> = std::result::Result<T, E>;

/// The result of a transaction.
pub(super) type Answer = Result<Index, CommitError>;

/// Why a database can't be used as a control store.
pub(super) enum Unusable {
    Foreign,
    Newer(u64),
    Storage(redb::Error),
}

/// Creates the tables of an empty store, unless the database has any.
pub(super) fn initialize(db: &Database) -> Result<()> {
    let txn = begin(db)?;
    if txn.list_tables()?.next().is_some() {
        return Ok(txn.abort()?);
    }
    let tables = Tables::open(&txn)?;
    tables.close()?;
    txn.open_table(NUMBERS)?.insert(FORMAT_NUMBER, FORMAT_SINGLE)?;
    name(&txn, &new_id())?;
    Ok(txn.commit()?)
}

/// Generates a random store id.
fn new_id() -> String {
    format!("{:016x}", super::random_id())
}

fn name(txn: &WriteTransaction, id: &str) -> Result<()> {
    txn.open_table(NAMES)?.insert(STORE, id)?;
    txn.open_table(EPOCHS)?;
    txn.open_table(REPLACED)?;
    Ok(())
}

/// The store's history. A store without an id gets `id`.
pub(super) fn origin(db: &Database, id: &str) -> Result<Origin> {
    let is_named = match db.begin_read()?.open_table(NAMES) {
        Ok(_) => true,
        Err(TableError::TableDoesNotExist(_)) => false,
        Err(error) => return Err(error.into()),
    };
    if !is_named {
        let txn = begin(db)?;
        name(&txn, id)?;
        txn.commit()?;
    }
    origin_in(&db.begin_read()?)
}

fn origin_in(txn: &ReadTransaction) -> Result<Origin> {
    let store = txn.open_table(NAMES)?.get_owned(STORE)?;
    let mut epochs = Vec::new();
    for row in txn.open_table(EPOCHS)?.iter()? {
        let (after, epoch) = row?;
        epochs.push((Index(after.value()), epoch.value()));
    }
    let mut replaced = Vec::new();
    for row in txn.open_table(REPLACED)?.iter()? {
        let (store, last) = row?;
        replaced.push((store.value().to_owned(), Index(last.value())));
    }
    Ok(Origin {
        store: store.map_or_else(String::new, |store| store.value().to_owned()),
        epochs,
        replaced,
        voters: voters_in(txn)?,
    })
}

fn voters_in(txn: &ReadTransaction) -> Result<usize> {
    let members = match txn.open_table(MEMBERS) {
        Ok(members) => members,
        Err(TableError::TableDoesNotExist(_)) => return Ok(1),
        Err(error) => return Err(error.into()),
    };
    let mut voters = 0;
    for row in members.iter()? {
        voters += usize::from(row?.1.value().0 & VOTER != 0);
    }
    if voters == 0 {
        // This controller has not joined a group, so report the voters of the store that the records came from.
        let copied = number(&txn.open_table(NUMBERS)?, COPIED_VOTERS)?;
        voters = usize::try_from(copied).unwrap_or(usize::MAX);
    }
    Ok(voters)
}

/// Stores the number of voters of the store that the records came from, for a controller without a group.
pub(super) fn set_copied_voters(txn: &WriteTransaction, voters: usize) -> Result<()> {
    txn.open_table(NUMBERS)?.insert(COPIED_VOTERS, voters as u64)?;
    Ok(())
}

/// Records that `epoch` begins after the commit `after`.
pub(super) fn begin_epoch(txn: &WriteTransaction, after: Index, epoch: u64) -> Result<()> {
    let mut epochs = txn.open_table(EPOCHS)?;
    epochs.insert(after.0, epoch)?;
    if epochs.len()? > EPOCHS_MAX as u64 {
        epochs.pop_first()?;
    }
    Ok(())
}

/// Replaces other stores as [`TakeOver`] says, so that all entries belong to `epoch`. Returns the new index.
pub(super) fn take_over(txn: &WriteTransaction, wanted: &TakeOver, epoch: u64) -> Result<Index> {
    let index = {
        let mut numbers = txn.open_table(NUMBERS)?;
        let own = number(&numbers, INDEX)?;
        let index = own.max(wanted.beyond.0) + 1;
        numbers.insert(INDEX, index)?;

        let mut names = txn.open_table(NAMES)?;
        let before = names.get(STORE)?.map(|store| store.value().to_owned());
        names.insert(STORE, new_id().as_str())?;

        let mut replaced = txn.open_table(REPLACED)?;
        // This store also replaces its own previous id, so that existing copies keep following it.
        let own = before.iter().map(|store| (store.as_str(), own));
        let others = wanted
            .replaced
            .iter()
            .map(|(store, last)| (store.as_str(), last.0));
        for (store, last) in own.chain(others) {
            let known = replaced.get(store)?.map_or(0, |known| known.value());
            replaced.insert(store, last.max(known))?;
        }

        while replaced.len()? > REPLACED_MAX as u64 {
            replaced.pop_first()?;
        }

        index
    };

    if let Some(records) = &wanted.entries {
        txn.delete_table(ENTRIES)?;
        let mut entries = txn.open_table(ENTRIES)?;
        for Entry { key, value, modified } in records {
            entries.insert(key.as_str(), (modified.0, value.as_ref()))?;
        }

        // The stored results refer to the records that were just replaced.
        txn.delete_table(ANSWERS)?;
        txn.delete_table(ANSWER_ORDER)?;
        txn.open_table(ANSWERS)?;
        txn.open_table(ANSWER_ORDER)?;
    }

    txn.delete_table(EPOCHS)?;
    begin_epoch(txn, Index(0), epoch)?;
    Ok(Index(index))
}

/// The index of the store, if `db` is one of a known format.
pub(super) fn check(db: &Database) -> Result<Index, Unusable> {
    let storage = |error: redb::Error| Unusable::Storage(error);
    let txn = db.begin_read().map_err(|error| storage(error.into()))?;
    let numbers = match txn.open_table(NUMBERS) {
        Ok(numbers) => numbers,
        Err(TableError::Storage(error)) => return Err(storage(error.into())),
        Err(_) => return Err(Unusable::Foreign),
    };
    match number(&numbers, FORMAT_NUMBER).map_err(storage)? {
        0 => Err(Unusable::Foreign),
        format if format > FORMAT => Err(Unusable::Newer(format)),
        _ => number(&numbers, INDEX).map(Index).map_err(storage),
    }
}

/// Begins a transaction that is durable when its commit returns, and that makes opening after a crash fast.
pub(super) fn begin(db: &Database) -> Result<WriteTransaction> {
    let mut txn = db.begin_write()?;
    txn.set_durability(Durability::Immediate)?;
    txn.set_quick_repair(true);
    Ok(txn)
}

/// Begins a transaction that needs one fsync instead of two. If it is the last transaction before a crash, opening has
/// to read the whole file. Used for log appends, because callers wait for them.
pub(super) fn begin_append(db: &Database) -> Result<WriteTransaction> {
    let mut txn = db.begin_write()?;
    txn.set_durability(Durability::Immediate)?;
    Ok(txn)
}

/// Begins a transaction without an fsync, which a crash loses unless a durable transaction follows. Used to apply
/// entries that the log can replay.
pub(super) fn begin_unsynced(db: &Database) -> Result<WriteTransaction> {
    let mut txn = db.begin_write()?;
    txn.set_durability(Durability::None)?;
    Ok(txn)
}

pub(super) fn get(db: &Database, key: &str) -> Result<Option<Entry>> {
    let entries = db.begin_read()?.open_table(ENTRIES)?;
    Ok(entries.get(key)?.map(|row| entry(key, row.value())))
}

pub(super) fn range(
    db: &Database,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<(Vec<Entry>, Index)> {
    let txn: ReadTransaction = db.begin_read()?;
    let index = Index(number(&txn.open_table(NUMBERS)?, INDEX)?);
    let start = match after {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let entries: ReadOnlyTable<&str, (u64, &[u8])> = txn.open_table(ENTRIES)?;
    let mut found = Vec::new();
    for row in entries
        .range((start, Bound::Unbounded))?
        .take(limit.min(RANGE_LEN_MAX))
    {
        let (key, value) = row?;
        if !key.value().starts_with(prefix) || is_journal(key.value()) != is_journal(prefix) {
            break;
        }
        found.push(entry(key.value(), value.value()));
    }
    Ok((found, index))
}

fn entry(key: &str, (modified, value): (u64, &[u8])) -> Entry {
    Entry {
        key: key.to_owned(),
        value: Bytes::copy_from_slice(value),
        modified: Index(modified),
    }
}

fn number(numbers: &impl ReadableTable<&'static str, u64>, name: &str) -> Result<u64> {
    Ok(numbers.get(name)?.map_or(0, |row| row.value()))
}

/// Sets the host with the files of the lattice's providers.
pub(super) fn set_home(txn: &WriteTransaction, host: &str) -> Result<()> {
    txn.open_table(NAMES)?.insert(HOME, host)?;
    Ok(())
}

/// The host with the files of the lattice's providers; empty if it was never set.
pub(super) fn home(db: &Database) -> Result<String> {
    home_in(&db.begin_read()?)
}

fn home_in(txn: &ReadTransaction) -> Result<String> {
    let home = txn.open_table(NAMES)?.get_owned(HOME)?;
    Ok(home.map_or_else(String::new, |home| home.value().to_owned()))
}

/// The Raft state that a node needs in order to restart.
#[derive(Debug, Clone, Default)]
pub(super) struct Consensus {
    pub(super) node: u64,
    pub(super) hard_state: HardState,
    pub(super) applied: u64,
    /// The last deleted entry of the log: its index and term.
    pub(super) deleted: (u64, u64),
    pub(super) members: Members,
}

impl Consensus {
    /// Forms a group with this node as the only voter. Log entry 1 counts as applied and compacted, and stands for the
    /// current contents of the tables. Any controller that joins therefore starts with a snapshot.
    pub(super) fn form(&mut self, name: &str) {
        (self.applied, self.deleted) = (1, (1, 1));
        (self.hard_state.term, self.hard_state.commit) = (1, 1);
        self.members = Members::only(self.node, name);
    }
}

/// The controllers, and which of them vote.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Members {
    pub(super) conf: ConfState,
    pub(super) names: BTreeMap<u64, String>,
}

impl Members {
    /// Only `node`, which votes.
    pub(super) fn only(node: u64, name: &str) -> Self {
        let conf = ConfState {
            voters: vec![node],
            ..Default::default()
        };
        Self {
            conf,
            names: BTreeMap::from([(node, name.to_owned())]),
        }
    }

    /// Maps each node id to the bits of its roles.
    fn roles(&self) -> BTreeMap<u64, u8> {
        let mut roles = BTreeMap::new();
        let ConfState {
            voters,
            learners,
            voters_outgoing,
            learners_next,
            ..
        } = &self.conf;
        for (nodes, bit) in [
            (voters, VOTER),
            (learners, LEARNER),
            (voters_outgoing, OUTGOING),
            (learners_next, LEARNER_NEXT),
        ] {
            for node in nodes {
                *roles.entry(*node).or_default() |= bit;
            }
        }
        roles
    }

    /// Sets the configuration `conf` that resulted from `changes`, and takes the names of new members from `changes`.
    pub(super) fn change(&mut self, conf: ConfState, changes: MemberChanges) {
        self.conf = conf;
        let roles = self.roles();
        for (_, node, name) in changes.0 {
            if !name.is_empty() {
                self.names.insert(node, name);
            }
        }
        self.names.retain(|node, _| roles.contains_key(node));
    }

    /// Whether `node` is the only controller.
    pub(super) fn is_sole_member(&self, node: u64) -> bool {
        let roles = self.roles();
        roles.len() == 1 && roles.get(&node) == Some(&VOTER)
    }
}

/// Reads the Raft state and the log. Returns `None` if the file has no Raft state yet.
pub(super) fn consensus(db: &Database) -> Result<Option<(Consensus, Vec<LogEntry>)>> {
    let txn = db.begin_read()?;
    let numbers = match txn.open_table(CONSENSUS) {
        Ok(numbers) => numbers,
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let number = |name: &str| number(&numbers, name);

    let mut members = members_in(&txn)?;
    members.conf.auto_leave = number(AUTO_LEAVE)? != 0;
    let log = log_in(&txn)?;

    let hard_state = HardState {
        term: number(TERM)?,
        vote: number(VOTE)?,
        commit: number(COMMIT)?,
        ..Default::default()
    };
    let consensus = Consensus {
        node: number(NODE)?,
        hard_state,
        applied: number(APPLIED)?,
        deleted: (number(DELETED)?, number(DELETED_TERM)?),
        members,
    };
    Ok(Some((consensus, log)))
}

/// Reads the names and roles of the members, but not `auto_leave`, which another table stores.
fn members_in(txn: &ReadTransaction) -> Result<Members> {
    let mut members = Members::default();
    for row in txn.open_table(MEMBERS)?.iter()? {
        let (node, member) = row?;
        let node = node.value();
        let (bits, name) = member.value();

        let ConfState {
            voters,
            learners,
            voters_outgoing,
            learners_next,
            ..
        } = &mut members.conf;
        for (nodes, bit) in [
            (voters, VOTER),
            (learners, LEARNER),
            (voters_outgoing, OUTGOING),
            (learners_next, LEARNER_NEXT),
        ] {
            if bits & bit != 0 {
                nodes.push(node);
            }
        }

        members.names.insert(node, name.to_owned());
    }

    Ok(members)
}

/// Reads all entries of the Raft log, in the order of their indexes.
fn log_in(txn: &ReadTransaction) -> Result<Vec<LogEntry>> {
    let mut log = Vec::new();
    for row in txn.open_table(LOG)?.iter()? {
        let (index, entry) = row?;
        let damaged = || redb::Error::Corrupted(format!("the log's entry {}", index.value()));
        log.push(decode_entry(index.value(), entry.value()).ok_or_else(damaged)?);
    }

    Ok(log)
}

/// The entries of the log that are not applied, up to the first that is missing or damaged.
pub(super) fn unapplied(txn: &WriteTransaction) -> Result<Vec<LogEntry>> {
    let applied = number(&txn.open_table(CONSENSUS)?, APPLIED)?;
    let log = txn.open_table(LOG)?;
    let mut entries = Vec::new();
    for index in applied.saturating_add(1)..u64::MAX {
        match log.get(index)?.and_then(|row| decode_entry(index, row.value())) {
            Some(entry) => entries.push(entry),
            None => break,
        }
    }
    Ok(entries)
}

/// Writes the Raft state. With `has_new_members`, also writes the members and the file format for their number.
pub(super) fn save(txn: &WriteTransaction, consensus: &Consensus, has_new_members: bool) -> Result<()> {
    let Consensus {
        node,
        hard_state,
        applied,
        deleted,
        members,
    } = consensus;

    {
        let mut numbers = txn.open_table(CONSENSUS)?;
        for (name, number) in [
            (NODE, *node),
            (TERM, hard_state.term),
            (VOTE, hard_state.vote),
            (COMMIT, hard_state.commit),
            (APPLIED, *applied),
            (DELETED, deleted.0),
            (DELETED_TERM, deleted.1),
        ] {
            numbers.insert(name, number)?;
        }
        if has_new_members {
            numbers.insert(AUTO_LEAVE, u64::from(members.conf.auto_leave))?;
        }
    }

    if !has_new_members {
        return Ok(());
    }

    txn.delete_table(MEMBERS)?;
    let roles = members.roles();
    let mut table = txn.open_table(MEMBERS)?;
    for (node, bits) in &roles {
        let name = members.names.get(node).map_or("", String::as_str);
        table.insert(node, (*bits, name))?;
    }

    let format = if roles.len() > 1 {
        FORMAT_SHARED
    } else {
        FORMAT_SINGLE
    };
    txn.open_table(NUMBERS)?.insert(FORMAT_NUMBER, format)?;
    txn.open_table(LOG)?;
    Ok(())
}

/// Appends `entries` to the log, after deleting those that they replace.
pub(super) fn append(txn: &WriteTransaction, entries: &[LogEntry]) -> Result<()> {
    let Some(first) = entries.first() else {
        return Ok(());
    };
    let mut log = txn.open_table(LOG)?;
    log.retain_in(first.index.., |_, _| false)?;
    for entry in entries {
        log.insert(entry.index, &*encode_entry(entry))?;
    }
    Ok(())
}

/// Deletes the log up to and including `last`.
pub(super) fn delete_log(txn: &WriteTransaction, last: u64) -> Result<()> {
    let mut log = txn.open_table(LOG)?;
    log.retain_in(..=last, |_, _| false)?;
    Ok(())
}

/// A result in the table [`ANSWERS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StoredAnswer {
    pub(super) id: u128,
    pub(super) index: u64,
    /// The key, the expected commit and the actual commit.
    pub(super) conflict: Option<(String, Option<u64>, Option<u64>)>,
}

/// Reads the metadata of a snapshot.
pub(super) fn head(txn: &ReadTransaction) -> Result<Head> {
    let numbers = txn.open_table(NUMBERS)?;
    let mut names = Vec::new();
    for row in txn.open_table(MEMBERS)?.iter()? {
        let (node, member) = row?;
        names.push((node.value(), member.value().1.to_owned()));
    }
    Ok(Head {
        index: Index(number(&numbers, INDEX)?),
        answered: number(&numbers, ANSWERED)?,
        origin: origin_in(txn)?,
        home: home_in(txn)?,
        names,
    })
}

/// Returns the results that follow result number `after`, until their size reaches `len_max` bytes.
pub(super) fn answers_after(
    txn: &ReadTransaction,
    after: Option<u64>,
    len_max: usize,
) -> Result<Vec<(u64, StoredAnswer)>> {
    let order = txn.open_table(ANSWER_ORDER)?;
    let answers = txn.open_table(ANSWERS)?;
    let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
    let mut found = Vec::new();
    let mut len = 0;
    for row in order.range((begin, Bound::Unbounded))? {
        let (number, id) = row?;
        let Some(answer) = answers.get(id.value())? else {
            continue;
        };
        let (index, conflict) = answer.value();
        let conflict = conflict.map(|(key, expected, found)| (key.to_owned(), expected, found));
        // The rest of a row has at most this length.
        len += 64 + conflict.as_ref().map_or(0, |(key, ..)| key.len());
        let answer = StoredAnswer {
            id: id.value(),
            index,
            conflict,
        };
        found.push((number.value(), answer));
        if len >= len_max || found.len() >= ROWS_MAX {
            break;
        }
    }
    Ok(found)
}

/// Returns the entries after the key `after` that fit into `len_max` bytes, at least one, and whether others may follow.
pub(super) fn entries_after(
    txn: &ReadTransaction,
    after: Option<&str>,
    len_max: usize,
) -> Result<(Vec<Entry>, bool)> {
    let entries = txn.open_table(ENTRIES)?;
    let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
    let mut found = Vec::new();
    let mut len = 0;
    for row in entries.range((begin, Bound::Unbounded))? {
        let (key, value) = row?;
        let entry = entry(key.value(), value.value());
        len += ROW_OVERHEAD + entry.key.len() + entry.value.len();
        if len > len_max && !found.is_empty() || found.len() >= ROWS_MAX {
            return Ok((found, true));
        }
        found.push(entry);
    }
    Ok((found, false))
}

/// All entries.
pub(super) fn entries(db: &Database) -> Result<Vec<Entry>> {
    let entries = db.begin_read()?.open_table(ENTRIES)?;
    let rows = entries.iter()?.map(|row| {
        let (key, row) = row?;
        Ok(entry(key.value(), row.value()))
    });
    rows.collect()
}

/// The digest of all entries.
pub(super) fn digest(db: &Database) -> Result<Digest> {
    let mut digest = Digest::default();
    for row in db.begin_read()?.open_table(ENTRIES)?.iter()? {
        let (key, row) = row?;
        let (modified, value) = row.value();
        digest.add(key.value(), modified, value);
    }
    Ok(digest)
}

/// Changes a value without going through the log, to simulate corruption.
#[cfg(test)]
pub(super) fn damage(db: &Database, key: &str) -> Result<()> {
    let txn = begin(db)?;
    txn.open_table(ENTRIES)?.insert(key, (1, &b"damaged"[..]))?;
    Ok(txn.commit()?)
}

/// Replaces the records, the results and the origin with the contents of a snapshot.
pub(super) fn replace(txn: &WriteTransaction, received: &Received) -> Result<()> {
    let Received {
        head,
        answers,
        entries,
    } = received;

    {
        let mut numbers = txn.open_table(NUMBERS)?;
        numbers.insert(INDEX, head.index.0)?;
        numbers.insert(ANSWERED, head.answered)?;
        txn.open_table(NAMES)?.insert(STORE, head.origin.store.as_str())?;
    }
    set_home(txn, &head.home)?;

    txn.delete_table(EPOCHS)?;
    let mut epochs = txn.open_table(EPOCHS)?;
    for (after, epoch) in &head.origin.epochs {
        epochs.insert(after.0, epoch)?;
    }

    txn.delete_table(REPLACED)?;
    let mut replaced = txn.open_table(REPLACED)?;
    for (store, last) in &head.origin.replaced {
        replaced.insert(store.as_str(), last.0)?;
    }

    txn.delete_table(ANSWERS)?;
    txn.delete_table(ANSWER_ORDER)?;
    let mut table = txn.open_table(ANSWERS)?;
    let mut order = txn.open_table(ANSWER_ORDER)?;
    for (number, StoredAnswer { id, index, conflict }) in answers {
        let conflict = conflict.as_ref();
        let conflict = conflict.map(|(key, expected, found)| (key.as_str(), *expected, *found));
        table.insert(id, (*index, conflict))?;
        order.insert(number, id)?;
    }

    txn.delete_table(ENTRIES)?;
    let mut table = txn.open_table(ENTRIES)?;
    for Entry { key, value, modified } in entries {
        table.insert(key.as_str(), (modified.0, value.as_ref()))?;
    }

    Ok(())
}

/// The result that a transaction got, if it is still known.
pub(super) fn answer(db: &Database, id: u128) -> Result<Option<Answer>> {
    let answers = db.begin_read()?.open_table(ANSWERS)?;
    Ok(answers.get(id)?.map(|row| answer_of(row.value())))
}

fn answer_of((index, conflict): AnswerRow<'_>) -> Answer {
    match conflict {
        None => Ok(Index(index)),
        Some((key, expected, found)) => Err(CommitError::Conflict {
            key: key.to_owned(),
            expected: expected.map_or(Expected::Absent, |index| Expected::Modified(Index(index))),
            found: found.map(Index),
        }),
    }
}

/// The tables, open while a group of transactions is written.
pub(super) struct Tables<'t> {
    numbers: Table<'t, &'static str, u64>,
    entries: Table<'t, &'static str, (u64, &'static [u8])>,
    answers: Table<'t, u128, AnswerRow<'static>>,
    answer_order: Table<'t, u64, u128>,
    index: u64,
    answered: u64,
    /// The digest of the records. The caller sets the initial value, and each applied transaction updates it.
    pub(super) digest: Digest,
}

impl<'t> Tables<'t> {
    pub(super) fn open(txn: &'t WriteTransaction) -> Result<Self> {
        let numbers = txn.open_table(NUMBERS)?;
        Ok(Self {
            entries: txn.open_table(ENTRIES)?,
            answers: txn.open_table(ANSWERS)?,
            answer_order: txn.open_table(ANSWER_ORDER)?,
            index: number(&numbers, INDEX)?,
            answered: number(&numbers, ANSWERED)?,
            numbers,
            digest: Digest::default(),
        })
    }

    /// Writes the numbers that changed. Must be called before the redb transaction commits.
    pub(super) fn close(mut self) -> Result<()> {
        self.numbers.insert(INDEX, self.index)?;
        self.numbers.insert(ANSWERED, self.answered)?;
        Ok(())
    }

    /// Applies one transaction. Returns its result, and its event if it changed something. A duplicate gets the first
    /// result.
    pub(super) fn apply(&mut self, transaction: &Transaction) -> Result<(Answer, Option<Event>)> {
        if let Some(answer) = self.first_answer(transaction)? {
            return Ok((answer, None));
        }
        let (answer, event) = match self.conflict(&transaction.compare)? {
            Some(conflict) => (Err(conflict), None),
            None => {
                let event = self.change(transaction)?;
                (Ok(Index(self.index)), event)
            }
        };
        self.keep_answer(transaction, &answer)?;
        Ok((answer, event))
    }

    fn first_answer(&self, transaction: &Transaction) -> Result<Option<Answer>> {
        Ok(self
            .answers
            .get(transaction.id.0)?
            .map(|row| answer_of(row.value())))
    }

    pub(super) fn conflict(&self, conditions: &[Compare]) -> Result<Option<CommitError>> {
        for compare in conditions {
            let found = self
                .entries
                .get(compare.key.as_str())?
                .map(|row| Index(row.value().0));
            let holds = match compare.expected {
                Expected::Absent => found.is_none(),
                Expected::Modified(index) => found == Some(index),
            };
            if !holds {
                return Ok(Some(CommitError::Conflict {
                    key: compare.key.clone(),
                    expected: compare.expected,
                    found,
                }));
            }
        }
        Ok(None)
    }

    fn change(&mut self, transaction: &Transaction) -> Result<Option<Event>> {
        let index = self.index + 1;
        let mut changes = BTreeMap::new();
        for op in &transaction.ops {
            let changed = match op {
                Op::Put { key, value } => {
                    let before = self.entries.insert(key.as_str(), (index, value.as_ref()))?;
                    if let Some((modified, value)) = before.as_ref().map(|row| row.value()) {
                        self.digest.remove(key, modified, value);
                    }
                    self.digest.add(key, index, value);
                    true
                }
                Op::Delete { key } => {
                    let before = self.entries.remove(key.as_str())?;
                    if let Some((modified, value)) = before.as_ref().map(|row| row.value()) {
                        self.digest.remove(key, modified, value);
                    }
                    before.is_some()
                }
            };
            if changed {
                changes.insert(op.key(), op.value().cloned());
            }
        }

        if changes.is_empty() {
            return Ok(None);
        }

        self.index = index;
        let change = |(key, value): (&str, Option<Bytes>)| Change {
            key: key.to_owned(),
            value,
        };
        Ok(Some(Event {
            index: Index(index),
            by: transaction.by.clone(),
            changes: changes.into_iter().map(change).collect(),
        }))
    }

    fn keep_answer(&mut self, transaction: &Transaction, answer: &Answer) -> Result<()> {
        let conflict = match answer {
            Err(CommitError::Conflict { key, expected, found }) => {
                let expected = match expected {
                    Expected::Absent => None,
                    Expected::Modified(index) => Some(index.0),
                };
                Some((key.as_str(), expected, found.map(|index| index.0)))
            }
            _ => None,
        };
        self.answers.insert(transaction.id.0, (self.index, conflict))?;
        self.answer_order.insert(self.answered, transaction.id.0)?;
        let oldest = match self.answered.checked_sub(ANSWERS_MAX) {
            Some(oldest) => self.answer_order.remove(oldest)?.map(|row| row.value()),
            None => None,
        };
        if let Some(oldest) = oldest {
            self.answers.remove(oldest)?;
        }
        self.answered += 1;
        Ok(())
    }
}
