//! One controller's Raft node, which replicates a log of commands and applies the committed commands to the tables.
//!
//! The node wraps the `RawNode` of raft-rs and performs every write to the file. It does no other I/O: the caller
//! supplies messages and ticks, and [`super::Peers`] sends messages. A simulation can therefore run many nodes in one
//! thread. After supplying inputs, the caller calls [`Node::run`], which persists, sends and applies whatever raft-rs
//! has ready.
//!
//! [`Node::commit`] appends a transaction to the log on the leader, or forwards it to the leader from a follower. The
//! caller gets the result when this node applies the committed entry. A proposal is repeated after a change of term,
//! and a follower also repeats it after a timeout. Repeating is safe because the tables remember recent results by
//! command id. [`Node::sync`] implements linearizable reads with Raft's read index.
//!
//! The Raft state is written in the same redb transaction as the table changes that it describes, so a crash at any
//! point leaves a state from which raft-rs can restart. A controller without peers stores no log: it applies each
//! command in the transaction that would otherwise append it.

mod digests;
mod members;
mod snapshots;
mod write;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Config, GetEntriesContext, ProgressState, RawNode, SnapshotStatus, StateRole, Storage as _};
use redb::Database;
use tokio::sync::oneshot;
use weft_lattice::control::{CommandId, CommitError, Event, Index, Origin, ReadError, TakeOver, Transaction};

use self::digests::Digests;
use super::codec::{Body, Command, Envelope, MEMBERS_MAX, MemberChange, MemberChanges};
use super::digest::Digest;
use super::log::Log;
use super::logger::logger;
use super::snapshot::{self, Cursor, Head, Page, Received};
use super::state::{self, Answer, Consensus, Members, Tables};
use super::{Committed, Shared, random_id};
use crate::member::{CAUGHT_UP, Member, NodeId, Role, Status};

/// The minimum election timeout, in ticks. A follower that hears no leader campaigns within twice this time.
const ELECTION_TICKS: usize = 10;
/// The interval between the leader's heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 5;

/// The number of ticks after which an unanswered message to another controller is sent again.
const RETRY_TICKS: u64 = 10;
/// The number of ticks after which a read index request is sent again. The interval is short because a new leader drops
/// these requests until it has committed its first entry.
const READ_RETRY_TICKS: u64 = 2;
/// The number of ticks after which a change or a read fails without a quorum. An election takes far less time.
const WAIT_TICKS: u64 = 100;
/// The number of ticks after which an outgoing snapshot is dropped if its receiver requests no page.
const SNAPSHOT_IDLE_TICKS: u32 = 100;
/// The number of ticks without a message after which a controller counts as inactive: several heartbeats.
const ACTIVE_TICKS: u64 = 20;
/// How often the leader checks for learners to promote, in ticks.
const MEMBERS_TICKS: u64 = 10;
/// The number of ticks without a write after which applied entries are fsynced. If another change arrives earlier, its
/// fsync covers them at no extra cost.
const FLUSH_TICKS: u64 = 2;

/// The maximum number of changes that wait for a quorum. Hosts make far fewer changes at once.
const WAITING_MAX: usize = 1_024;

/// The most bytes of entries in one message, unless a single one is longer. With the envelope it fits into a message.
const MESSAGE_LEN_MAX: u64 = 128 << 10;
/// The maximum number of unacknowledged append messages per follower.
const INFLIGHT_MAX: usize = 32;
/// The maximum size of the uncommitted entries, in bytes.
const UNCOMMITTED_LEN_MAX: u64 = 16 << 20;
/// The maximum size of the commands applied in one redb transaction, in bytes. Other inputs wait during that time.
const APPLY_LEN_MAX: u64 = 1 << 20;

/// The maximum number of voters. Five tolerate the loss of any two, and more would slow down every change.
const VOTERS_MAX: usize = 5;

/// An error that stops the node. A new node has to be started from the file.
#[derive(Debug, thiserror::Error)]
pub(super) enum NodeError {
    #[error("failed to write the control store")]
    Storage(#[from] redb::Error),
    /// The log has a command that this build does not know, or a damaged one.
    #[error("the log of the control store has a command that this version does not know: update this host")]
    Unknown,
    #[error("the control store's log is inconsistent")]
    Raft(#[from] raft::Error),
    /// raft-rs panicked, which happens when the log is damaged.
    #[error("the control store's log is damaged")]
    Damaged,
}

impl From<redb::CommitError> for NodeError {
    fn from(error: redb::CommitError) -> Self {
        Self::Storage(error.into())
    }
}

type Result<T, E = NodeError> = std::result::Result<T, E>;

/// A transaction that was submitted on this controller and has not been applied yet.
struct Waiting {
    command: Bytes,
    answers: Vec<oneshot::Sender<Answer>>,
    since: u64,
    /// The tick and the term in which it was last sent.
    sent: Option<(u64, u64)>,
}

/// A linearizable read, which must see every change that was acknowledged before it began.
struct Read {
    answer: oneshot::Sender<std::result::Result<(), ReadError>>,
    since: u64,
    /// The tick in which it was last sent.
    sent: u64,
    /// The read index: the log index that must be applied before the read completes. `None` until it is known.
    index: Option<u64>,
}

/// A snapshot that is being pulled.
struct Incoming {
    from: u64,
    /// The leader's snapshot message, which is passed to raft-rs once all pages have arrived. `None` if the snapshot
    /// repairs diverged records.
    message: Option<Message>,
    index: u64,
    received: Received,
    /// The cursor of the last page request; `None` for the first page.
    after: Option<Cursor>,
    asked: u64,
    is_whole: bool,
}

/// The work for one write transaction on the file.
#[derive(Default)]
struct Batch {
    snapshot: Option<Snapshot>,
    append: Vec<Entry>,
    apply: Vec<Entry>,
    is_durable: bool,
}

/// The effects of a write, which are published after its redb transaction has committed.
#[derive(Default)]
struct Published {
    installed: Option<Head>,
    epochs: Vec<(Index, u64)>,
    events: Vec<Event>,
    answers: Vec<(CommandId, Answer)>,
    /// The digest of the records after each applied log entry, with the entry's index.
    digests: Vec<(u64, Digest)>,
}

pub(super) struct Node {
    db: Arc<Database>,
    raft: RawNode<Log>,
    shared: Arc<Shared>,
    committed: Committed,
    /// This host's name.
    name: String,
    /// The host with the files of the lattice's providers.
    home: String,
    /// The epoch with which this node marks the commands that it appends as the leader.
    epoch: u64,
    /// Ticks since the start.
    now: u64,
    /// When each other controller was last heard from.
    heard: BTreeMap<u64, u64>,
    waiting: BTreeMap<u128, Waiting>,
    reads: BTreeMap<u64, Read>,
    next_read: u64,
    /// The number of read index requests so far, which makes the context of each request unique.
    read_attempts: u64,
    incoming: Option<Incoming>,
    /// While this node belongs to no group: the controller that it asks to join, and that controller's store id. The id
    /// is empty until the first message arrives.
    joining: Option<(NodeId, String)>,
    digests: Digests,
    /// The tick of the last write, if a crash would lose that write or make the next open slow.
    unsynced: Option<u64>,
}

/// Like [`Node::open`], but converts a panic of raft-rs into an error.
pub(super) fn open(
    db: Arc<Database>,
    shared: &Arc<Shared>,
    committed: &Committed,
    name: &str,
    is_new: bool,
) -> Result<Node> {
    let open = || Node::open(db, shared.clone(), committed.clone(), name, is_new);
    catch_unwind(AssertUnwindSafe(open)).unwrap_or(Err(NodeError::Damaged))
}

/// The takeover by which a survivor replaces all copies of `store`, whose last known commit is `index`.
pub(super) fn recovery_of(store: String, index: Index) -> TakeOver {
    TakeOver {
        replaced: vec![(store, Index(u64::MAX))],
        // Skip past any index that the lost controllers may have reached, so that no index names two commits.
        beyond: Index(index.0 + (1 << 20)),
        ..TakeOver::default()
    }
}

/// Turns the file into a new store that replaces the old store, with `host` as its only voter.
///
/// The whole log is applied first, including entries that are not known to be committed, because the leader
/// acknowledges a change before followers learn of the commit. Returns the index of the last commit that this adds.
pub(super) fn recover(db: &Database, wanted: &TakeOver, host: &str) -> Result<Option<Index>, redb::Error> {
    let mut consensus = Consensus {
        node: random_id(),
        ..Consensus::default()
    };
    consensus.form(host);
    let txn = state::begin(db)?;
    let mut entries = state::unapplied(&txn)?;
    entries.retain(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty());
    let mut tables = Tables::open(&txn)?;
    let mut last = None;
    for Command::Commit { transaction, .. } in entries.iter().map_while(|entry| Command::decode(&entry.data))
    {
        let (_, event) = tables.apply(&transaction)?;
        last = event.map(|event| event.index).or(last);
    }
    tables.close()?;
    state::take_over(&txn, wanted, random_id())?;
    if state::home(db)?.is_empty() {
        state::set_home(&txn, host)?;
    }
    state::save(&txn, &consensus, true)?;
    state::delete_log(&txn, u64::MAX)?;
    txn.commit()?;
    Ok(last)
}

impl Node {
    /// Starts a node from the file. A file without Raft state forms a group with a single voter, unless `is_new` is
    /// set. In that case the node waits to form or join a group.
    pub(super) fn open(
        db: Arc<Database>,
        shared: Arc<Shared>,
        committed: Committed,
        name: &str,
        is_new: bool,
    ) -> Result<Self> {
        let (consensus, entries) = match state::consensus(&db)? {
            Some(found) => found,
            None => {
                let mut consensus = Consensus {
                    node: random_id(),
                    ..Consensus::default()
                };
                let txn = state::begin(&db)?;
                if !is_new {
                    consensus.form(name);
                    state::set_home(&txn, name)?;
                }
                state::save(&txn, &consensus, true)?;
                txn.commit()?;
                (consensus, Vec::new())
            }
        };

        let config = Config {
            id: consensus.node,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: consensus.applied,
            max_size_per_msg: MESSAGE_LEN_MAX,
            max_inflight_msgs: INFLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_LEN_MAX,
            max_committed_size_per_ready: APPLY_LEN_MAX,
            ..Config::default()
        };

        let digests = Digests::new(consensus.applied, state::digest(&db)?);
        let log = Log::new(db.clone(), consensus, entries);
        let mut node = Self {
            home: state::home(&db)?,
            db,
            raft: RawNode::new(&config, log, &logger())?,
            shared,
            committed,
            name: name.to_owned(),
            epoch: random_id(),
            now: 0,
            heard: BTreeMap::new(),
            waiting: BTreeMap::new(),
            reads: BTreeMap::new(),
            // Random, so that a late response to a read from before a restart can't match a new read.
            next_read: random_id() << 32,
            read_attempts: 0,
            incoming: None,
            joining: None,
            digests,
            unsynced: None,
        };

        if node.is_sole_member() {
            node.raft.campaign()?;
        }
        node.run()?;
        Ok(node)
    }

    fn consensus(&self) -> &Consensus {
        &self.raft.store().consensus
    }

    pub(super) fn id(&self) -> u64 {
        self.consensus().node
    }

    /// Whether this controller has formed or joined a Raft group.
    pub(super) fn is_formed(&self) -> bool {
        !self.consensus().members.names.is_empty()
    }

    /// Whether this is the only controller.
    pub(super) fn is_sole_member(&self) -> bool {
        self.consensus().members.is_sole_member(self.id())
    }

    /// Whether this node needs no ticks: it is the only controller, it leads, and no change or read is waiting.
    pub(super) fn is_idle(&self) -> bool {
        self.is_sole_member() && self.is_leader() && self.waiting.is_empty() && self.reads.is_empty()
    }

    /// Whether `node` is this node, or has sent a message recently. The `recent_active` flag of raft-rs is unsuitable,
    /// because raft-rs resets it periodically.
    fn is_active(&self, node: u64) -> bool {
        let heard = self.heard.get(&node);
        node == self.id() || heard.is_some_and(|at| self.now < at + ACTIVE_TICKS)
    }

    fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    fn leader(&self) -> Option<NodeId> {
        Some(self.raft.raft.leader_id).filter(|id| *id != 0).map(NodeId)
    }

    /// Forms a Raft group with this node as the only voter. The node must not belong to a group yet.
    pub(super) fn form(self) -> Result<Self> {
        let mut consensus = self.consensus().clone();
        consensus.form(&self.name);
        let txn = state::begin(&self.db)?;
        state::set_home(&txn, &self.name)?;
        state::save(&txn, &consensus, true)?;
        txn.commit()?;
        self.reopen()
    }

    /// Leaves the Raft group in order to join the store that replaces this store. The tables stay readable meanwhile.
    pub(super) fn abandon(self) -> Result<Self> {
        // Use a new id, because the old group may still rely on the entries that the old id acknowledged.
        let consensus = Consensus {
            node: random_id(),
            ..Consensus::default()
        };
        let txn = state::begin(&self.db)?;
        state::save(&txn, &consensus, true)?;
        state::delete_log(&txn, u64::MAX)?;
        state::set_copied_voters(&txn, self.consensus().members.conf.voters.len())?;
        txn.commit()?;
        self.reopen()
    }

    /// Leaves the Raft group, and becomes the only voter of a new store that replaces the old one. All writes must have been flushed.
    pub(super) fn continue_alone(self) -> Result<Self> {
        let wanted = recovery_of(self.shared.origin.load().store.clone(), *self.committed.borrow());
        let last = recover(&self.db, &wanted, &self.name)?;

        let index = Index(last.unwrap_or_default().max(wanted.beyond).0 + 1);
        self.shared.origin.store(Arc::new(state::origin(&self.db, "")?));
        self.shared.history.reset(index);
        self.committed.send_replace(index);
        self.reopen()
    }

    /// Restarts the node from the file, and carries over the pending transactions and reads.
    fn reopen(mut self) -> Result<Self> {
        let db = self.db.clone();
        let shared = self.shared.clone();
        let committed = self.committed.clone();
        let mut opened = Self::open(db, shared, committed, &self.name, true)?;
        (opened.waiting, opened.reads) = (std::mem::take(&mut self.waiting), std::mem::take(&mut self.reads));
        (opened.next_read, opened.now) = (self.next_read, self.now);
        opened.read_attempts = self.read_attempts;
        for read in opened.reads.keys().copied().collect::<Vec<_>>() {
            opened.ask_for_index(read);
        }
        opened.retry()?;
        opened.run()?;
        Ok(opened)
    }

    fn send(&self, to: NodeId, body: Body) {
        let store = match &self.joining {
            Some((_, store)) if !self.is_formed() => store.clone(),
            _ => self.shared.origin.load().store.clone(),
        };
        let envelope = Envelope {
            store,
            from: self.id(),
            to: to.0,
            body,
        };
        self.shared.send(to, envelope.encode());
    }

    fn post(&self, messages: Vec<Message>) {
        for message in messages {
            self.send(NodeId(message.to), Body::Raft(message));
        }
    }

    /// Submits a transaction. `answer` receives the result once the entry is committed and this node has applied it.
    pub(super) fn commit(&mut self, transaction: Transaction, answer: oneshot::Sender<Answer>) -> Result<()> {
        let id = transaction.id.0;
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.answers.push(answer);
            return Ok(());
        }

        if self.waiting.len() >= WAITING_MAX {
            let reason = "too many changes are waiting for a majority of the controllers".to_owned();
            // Here and below, sending a result fails only if the caller has gone.
            answer.send(Err(CommitError::Unavailable(reason))).ok();
            return Ok(());
        }

        let row_lens = transaction.ops.iter();
        let row_lens = row_lens.map(|op| op.key().len() + op.value().map_or(0, Bytes::len));
        let longest_row = row_lens.max().unwrap_or_default();
        let epoch = self.epoch;
        let command = Command::Commit { epoch, transaction }.encode();

        // raft-rs never splits an entry, so an entry that fits into no message would block all later entries. A
        // controller without peers sends no entries, but other hosts still have to copy each row.
        let len = if self.is_sole_member() {
            longest_row
        } else {
            command.len()
        };
        let max = self.shared.message_room();
        if len > max {
            let subject =
                "the change, which has to fit into the `max_payload` of NATS (1MB is enough for any change),";
            let subject = subject.to_owned();
            answer.send(Err(CommitError::TooLarge { subject, len, max })).ok();
            return Ok(());
        }

        let waiting = Waiting {
            command,
            answers: vec![answer],
            since: self.now,
            sent: None,
        };
        self.waiting.insert(id, waiting);
        self.propose(id)
    }

    /// Appends a pending command to the log, or forwards it to the leader. Without a leader, it stays pending.
    fn propose(&mut self, id: u128) -> Result<()> {
        let Some(waiting) = self.waiting.get(&id) else {
            return Ok(());
        };
        let command = waiting.command.clone();
        let is_sent = if self.is_leader() {
            self.append(&command)?
        } else if let Some(leader) = self.leader() {
            self.send(leader, Body::Propose(vec![command]));
            true
        } else {
            false
        };
        if is_sent && let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.sent = Some((self.now, self.raft.raft.term));
        }
        Ok(())
    }

    /// Appends a command to the leader's log. Returns false if raft-rs dropped the proposal.
    fn append(&mut self, command: &Bytes) -> Result<bool> {
        match self.raft.propose(Vec::new(), command.to_vec()) {
            Ok(()) => Ok(true),
            Err(raft::Error::ProposalDropped) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Answers once this node has applied everything that was acknowledged before the call.
    pub(super) fn sync(&mut self, answer: oneshot::Sender<std::result::Result<(), ReadError>>) {
        let id = self.next_read;
        self.next_read += 1;
        let read = Read {
            answer,
            since: self.now,
            sent: self.now,
            index: None,
        };
        self.reads.insert(id, read);
        self.ask_for_index(id);
    }

    /// Asks for the log index that a read has to wait for.
    ///
    /// raft-rs matches heartbeat responses by their context, and a match also releases all earlier reads. Each attempt
    /// uses a new context, because a late response to an earlier attempt could otherwise confirm a deposed leader.
    fn ask_for_index(&mut self, read: u64) {
        self.read_attempts += 1;
        let context = [self.id(), read, self.read_attempts].map(u64::to_be_bytes);
        self.raft.read_index(context.concat());
    }

    /// Processes a message from another controller. Malformed and misaddressed messages are ignored.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<()> {
        let Some(Envelope {
            store,
            from,
            to,
            body,
        }) = Envelope::decode(bytes)
        else {
            return Ok(());
        };
        if to != self.id() || from == to || from == 0 {
            return Ok(());
        }

        if let Body::Join { name } = body {
            return self.admit(from, name);
        }

        if self.is_formed() {
            if store != self.shared.origin.load().store {
                return Ok(());
            }
        } else {
            // A joining node accepts messages from one store only: the first store that responds.
            match &mut self.joining {
                Some((_, known)) if known.is_empty() => *known = store,
                Some((_, known)) if *known == store => {}
                _ => return Ok(()),
            }
        }

        self.heard.insert(from, self.now);
        match body {
            Body::Raft(message) if message.get_msg_type() == MessageType::MsgSnapshot => self.pull(message),
            Body::Raft(message) => self.step(message)?,
            Body::Propose(commands) if self.is_leader() => {
                for command in commands {
                    // Use the leader's epoch, so that the epoch changes only when the leader changes.
                    let Some(Command::Commit { transaction, .. }) = Command::decode(&command) else {
                        continue;
                    };
                    let epoch = self.epoch;
                    self.append(&Command::Commit { epoch, transaction }.encode())?;
                }
            }
            Body::Pull { index, after } => self.serve_page(from, index, after),
            Body::Page { index, after, page } => self.take_page(from, index, after.as_ref(), page)?,
            Body::Digest { index, digest } => self.compare_digest(from, index, digest),
            Body::Resync { index } => self.begin_resync(from, index),
            Body::Propose(_) | Body::Join { .. } => {}
        }
        Ok(())
    }

    fn step(&mut self, message: Message) -> Result<()> {
        match self.raft.step(message) {
            // These errors come from late messages or from a controller that was removed.
            Ok(())
            | Err(raft::Error::StepPeerNotFound | raft::Error::StepLocalMsg | raft::Error::ProposalDropped) => {
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Advances the node's clock by one tick, and runs the periodic work that is due.
    pub(super) fn tick(&mut self) -> Result<()> {
        self.now += 1;
        if self.is_formed() {
            self.raft.tick();
            self.report_digest();
        }
        self.retry()?;
        if self.now.is_multiple_of(RETRY_TICKS) {
            self.ask_to_join();
        }
        self.end_idle_snapshots();
        if self.unsynced.is_some_and(|at| self.now >= at + FLUSH_TICKS) {
            self.flush()?;
        }
        if self.is_leader() && self.now.is_multiple_of(MEMBERS_TICKS) {
            self.promote()?;
        }
        Ok(())
    }

    /// Resends unanswered proposals, reads and page requests. Fails the proposals and reads that have timed out.
    fn retry(&mut self) -> Result<()> {
        self.retry_proposals()?;
        self.retry_reads();
        self.retry_pull();
        Ok(())
    }

    /// Fails the proposals that have timed out, and resends the other proposals that are due.
    fn retry_proposals(&mut self) -> Result<()> {
        let now = self.now;
        let term = self.raft.raft.term;
        let leads = self.is_leader();

        let mut again = Vec::new();
        let mut late = Vec::new();
        for (id, waiting) in &self.waiting {
            let is_due = waiting
                .sent
                .is_none_or(|(at, in_term)| in_term != term || !leads && now >= at + RETRY_TICKS);
            if now >= waiting.since + WAIT_TICKS {
                late.push(*id);
            } else if is_due {
                again.push(*id);
            }
        }

        for id in late {
            let Some(waiting) = self.waiting.remove(&id) else {
                continue;
            };
            let error = match waiting.sent {
                Some(_) => CommitError::Unconfirmed,
                None => CommitError::Unavailable(self.no_leader()),
            };
            for answer in waiting.answers {
                answer.send(Err(error.clone())).ok();
            }
        }

        for id in again {
            self.propose(id)?;
        }
        Ok(())
    }

    /// Fails the reads that have timed out, and asks again for the index of each unanswered read.
    fn retry_reads(&mut self) {
        let now = self.now;
        let mut again = Vec::new();
        for (id, read) in &mut self.reads {
            if read.index.is_none() && now >= read.sent + READ_RETRY_TICKS {
                read.sent = now;
                again.push(*id);
            }
        }

        let reason = self.no_leader();
        let late = self
            .reads
            .extract_if(.., |_, read| now >= read.since + WAIT_TICKS);
        for (_, read) in late {
            read.answer.send(Err(ReadError::Unavailable(reason.clone()))).ok();
        }

        for id in again {
            self.ask_for_index(id);
        }
    }

    /// Asks again for the next page of an incoming snapshot, if that page is overdue.
    fn retry_pull(&mut self) {
        let now = self.now;
        if let Some(incoming) = &mut self.incoming
            && now >= incoming.asked + RETRY_TICKS
        {
            incoming.asked = now;
            let from = incoming.from;
            let index = incoming.index;
            let after = incoming.after.clone();
            self.send(NodeId(from), Body::Pull { index, after });
        }
    }

    /// The reason that callers get when there is no quorum.
    fn no_leader(&self) -> String {
        let names = &self.consensus().members.names;
        if names.is_empty() {
            return "this controller has not joined the other controllers yet".to_owned();
        }
        let names: Vec<_> = names.values().map(String::as_str).collect();
        format!(
            "no majority of the controllers ({}) can be reached",
            names.join(", ")
        )
    }

    /// Returns this node's election timeout in ticks, which replaces the random timeout of raft-rs.
    ///
    /// Each voter gets a different timeout, so that no two voters campaign at once. Even the shortest timeout is long
    /// enough that the other voters have given up on the leader. Otherwise they would reject the candidate, and the
    /// election would take another timeout.
    fn election_timeout(&self) -> usize {
        let first = ELECTION_TICKS + HEARTBEAT_TICKS;
        let voters = &self.consensus().members.conf.voters;
        // The order depends on the term, so that a voter that can't win is not always first.
        let order = |node: u64| {
            (node ^ self.raft.raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15))
                .wrapping_mul(0xbf58_476d_1ce4_e5b9)
        };
        let own = order(self.id());
        let before = voters.iter().filter(|node| order(**node) < own).count();
        let step = (2 * ELECTION_TICKS - 1 - first) / voters.len().saturating_sub(1).max(1);
        (first + before * step.max(1)).min(2 * ELECTION_TICKS - 1)
    }

    /// Runs the `Ready` loop of raft-rs: sends messages, persists entries and applies committed entries. Then publishes
    /// the status and completes the reads whose read index has been applied.
    pub(super) fn run(&mut self) -> Result<()> {
        let timeout = self.election_timeout();
        self.raft.raft.set_randomized_election_timeout(timeout);
        self.raft.raft.max_msg_size = MESSAGE_LEN_MAX.min(self.shared.message_room() as u64);

        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            // Only a leader has messages here. Sending them first lets the followers write in parallel with it.
            self.post(ready.take_messages());

            let reads = ready.take_read_states();
            let snapshot = Some(ready.snapshot()).filter(|snapshot| !snapshot.is_empty());
            let batch = Batch {
                snapshot: snapshot.cloned(),
                append: ready.take_entries(),
                apply: ready.take_committed_entries(),
                is_durable: ready.must_sync(),
            };
            self.write(batch)?;
            self.post(ready.take_persisted_messages());

            let mut light = self.raft.advance_append(ready);
            self.post(light.take_messages());
            let apply = light.take_committed_entries();
            self.write(Batch {
                apply,
                ..Batch::default()
            })?;
            self.raft.advance_apply();

            // A controller without peers applies entries before raft-rs returns them as committed. raft-rs counts an
            // entry as uncommitted until it has returned it, so the entry has to stay readable until then.
            let deleted = self.consensus().deleted.0.min(self.raft.raft.raft_log.applied);
            self.raft.mut_store().drop_to(deleted);

            for read in reads {
                let Some(Ok(id)) = read.request_ctx.get(8..16).map(<[u8; 8]>::try_from) else {
                    continue;
                };
                if let Some(waiting) = self.reads.get_mut(&u64::from_be_bytes(id)) {
                    waiting.index = Some(read.index);
                }
            }
        }

        // Publish the status before completing reads, because their callers check who the leader is.
        let status = self.status();
        self.shared.status.send_if_modified(|known| {
            let has_changed = *known != status;
            if has_changed {
                *known = status;
            }
            has_changed
        });

        let applied = self.consensus().applied;
        let done = self
            .reads
            .extract_if(.., |_, read| read.index.is_some_and(|index| index <= applied));
        for (_, read) in done {
            read.answer.send(Ok(())).ok();
        }

        Ok(())
    }

    fn answer(&mut self, id: u128, answer: &Answer) {
        if let Some(waiting) = self.waiting.remove(&id) {
            for waits in waiting.answers {
                waits.send(answer.clone()).ok();
            }
        }
    }

    /// Loads the records of a copy unchanged, so that this host can serve them until it has joined the controllers.
    /// Does nothing if this node already belongs to a group.
    pub(super) fn seed(
        &mut self,
        entries: Vec<weft_lattice::control::Entry>,
        origin: Origin,
        index: Index,
    ) -> Result<()> {
        if self.is_formed() {
            return Ok(());
        }
        let received = Received {
            head: Head {
                index,
                origin,
                ..Head::default()
            },
            answers: Vec::new(),
            entries,
        };
        let txn = state::begin(&self.db)?;
        received.install(&txn)?;
        state::set_copied_voters(&txn, received.head.origin.voters)?;
        txn.commit()?;
        self.shared.origin.store(Arc::new(received.head.origin));
        self.shared.history.reset(index);
        self.committed.send_replace(index);
        self.digests = Digests::new(self.consensus().applied, state::digest(&self.db)?);
        Ok(())
    }

    /// Makes this store replace other stores. Rejected if there are other controllers, because they would continue with
    /// the old store.
    pub(super) fn take_over(&mut self, wanted: &TakeOver) -> Result<Answer> {
        if self.is_formed() && !self.is_sole_member() {
            let reason = "it has several controllers: remove the others first".to_owned();
            return Ok(Err(CommitError::Unavailable(reason)));
        }
        let txn = state::begin(&self.db)?;
        if let Some(conflict) = state::Tables::open(&txn)?.conflict(&wanted.compare)? {
            return Ok(Err(conflict));
        }

        let index = state::take_over(&txn, wanted, self.epoch)?;
        state::set_home(&txn, &self.name)?;
        txn.commit()?;
        self.home.clone_from(&self.name);
        let shared = &self.shared;
        shared.origin.store(Arc::new(state::origin(&self.db, "")?));
        shared.history.reset(index);
        self.committed.send_replace(index);
        self.digests = Digests::new(self.consensus().applied, state::digest(&self.db)?);
        Ok(Ok(index))
    }

    /// Fails all pending transactions and reads with `error`.
    pub(super) fn fail(self, error: &CommitError) {
        for waiting in self.waiting.into_values() {
            for answer in waiting.answers {
                answer.send(Err(error.clone())).ok();
            }
        }
        for read in self.reads.into_values() {
            read.answer
                .send(Err(ReadError::Unavailable(error.to_string())))
                .ok();
        }
    }
}
