//! One controller's part of the store: it agrees with the others on a log of commands, and applies them to its tables.
//!
//! Owns the raft library, all writes of the file, and who waits for what. Does no I/O but that on the file: its caller
//! brings messages and ticks, and [`super::Peers`] takes messages. So a simulation can run many of them in one thread.
//! Everything durable is written in one transaction with its effect, so a crash at any step leaves a state from which the
//! library can go on.
//!
//! A controller that is alone needs no log: its commands are applied in the transaction that stores them.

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

/// How long a follower follows a silent leader, in ticks. It stands for election within twice this.
const ELECTION_TICKS: usize = 10;
/// How often the leader reports, in ticks.
const HEARTBEAT_TICKS: usize = 5;

/// After how many ticks an unanswered message to another controller is sent again.
const RETRY_TICKS: u64 = 10;
/// The same for a question what was agreed on. A new leader answers none until its first entry has a majority.
const READ_RETRY_TICKS: u64 = 2;
/// After how many ticks a change or a read fails that no majority has confirmed: far longer than an election.
const WAIT_TICKS: u64 = 100;
/// After how many ticks a snapshot is given up that its receiver does not ask for.
const SNAPSHOT_IDLE_TICKS: u32 = 100;
/// After how many ticks a controller counts as silent: several of the leader's reports.
const ACTIVE_TICKS: u64 = 20;
/// How often the leader looks whether controllers can become voters, in ticks.
const MEMBERS_TICKS: u64 = 10;
/// After how many ticks without a write what was applied is synced. Until then the next change does that at no cost.
const FLUSH_TICKS: u64 = 2;

/// The most changes that wait for a majority: many more than hosts make at once.
const WAITING_MAX: usize = 1_024;

/// The most bytes of entries in one message, unless a single one is longer. With the envelope it fits into a message.
const MESSAGE_LEN_MAX: u64 = 128 << 10;
/// The most messages of entries to one controller without an answer.
const INFLIGHT_MAX: usize = 32;
/// The most bytes of commands that no majority has yet.
const UNCOMMITTED_LEN_MAX: u64 = 16 << 20;
/// The most bytes of commands that are applied in one transaction, as others wait for it.
const APPLY_LEN_MAX: u64 = 1 << 20;

/// The most voters: more make each change slower, and five survive the loss of any two.
const VOTERS_MAX: usize = 5;

/// Why a controller can't go on. It starts again from its file.
#[derive(Debug, thiserror::Error)]
pub(super) enum NodeError {
    #[error("failed to write the control store")]
    Storage(#[from] redb::Error),
    /// The log has a command that this build does not know, or a damaged one.
    #[error("the log of the control store has a command that this version does not know: update this host")]
    Unknown,
    #[error("the control store's log is inconsistent")]
    Raft(#[from] raft::Error),
    /// The raft library panicked, as it does on a damaged log.
    #[error("the control store's log is damaged")]
    Damaged,
}

impl From<redb::CommitError> for NodeError {
    fn from(error: redb::CommitError) -> Self {
        Self::Storage(error.into())
    }
}

type Result<T, E = NodeError> = std::result::Result<T, E>;

/// A transaction whose result is awaited here.
struct Waiting {
    command: Bytes,
    answers: Vec<oneshot::Sender<Answer>>,
    since: u64,
    /// The tick and the term in which it was last sent.
    sent: Option<(u64, u64)>,
}

/// A read that has to see everything that was acknowledged before it.
struct Read {
    answer: oneshot::Sender<std::result::Result<(), ReadError>>,
    since: u64,
    /// The tick in which it was last sent.
    sent: u64,
    /// The entry of the log that has to be applied first, once it is known.
    index: Option<u64>,
}

/// A snapshot that is being pulled.
struct Incoming {
    from: u64,
    /// The leader's message, which the library gets once the state is here. `None` if only wrong entries are replaced.
    message: Option<Message>,
    index: u64,
    received: Received,
    /// What was asked for last; `None` for the first page.
    after: Option<Cursor>,
    asked: u64,
    is_whole: bool,
}

/// What one write of the file does.
#[derive(Default)]
struct Batch {
    snapshot: Option<Snapshot>,
    append: Vec<Entry>,
    apply: Vec<Entry>,
    is_durable: bool,
}

/// What becomes visible once a write is done.
#[derive(Default)]
struct Published {
    installed: Option<Head>,
    epochs: Vec<(Index, u64)>,
    events: Vec<Event>,
    answers: Vec<(CommandId, Answer)>,
    /// The digests after entries of the log.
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
    /// The epoch of the changes that this node puts into the log as the leader.
    epoch: u64,
    /// Ticks since the start.
    now: u64,
    /// When each other controller was last heard from.
    heard: BTreeMap<u64, u64>,
    waiting: BTreeMap<u128, Waiting>,
    reads: BTreeMap<u64, Read>,
    next_read: u64,
    /// How often the library was asked for the index of a read.
    read_attempts: u64,
    incoming: Option<Incoming>,
    /// Whom to ask for a place among the controllers, while this node has none, and the store that it belongs to once
    /// that is known.
    joining: Option<(NodeId, String)>,
    digests: Digests,
    /// The tick of the last write, if a crash would undo it or make opening slow.
    unsynced: Option<u64>,
}

/// [`Node::open`], where a panic is an error.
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

/// Makes the store that of `host` alone, in the place of the one that it was.
///
/// The whole log is applied first: a change is acknowledged before a follower hears that it was agreed on. Returns
/// the last commit that this adds.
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
    /// Continues from the file. A store that was never part of a group becomes one of its own, unless it is empty and is
    /// to join others.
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
            // An answer to a read of an earlier run must not be taken for one of this run.
            next_read: random_id() << 32,
            read_attempts: 0,
            incoming: None,
            joining: None,
            digests,
            unsynced: None,
        };
        if node.is_only() {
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

    /// Whether this controller is part of a store.
    pub(super) fn is_formed(&self) -> bool {
        !self.consensus().members.names.is_empty()
    }

    /// Whether there is no other controller. Nothing waits for time to pass then.
    pub(super) fn is_only(&self) -> bool {
        self.consensus().members.is_only(self.id())
    }

    /// Whether this node needs no ticks: it is the only controller, it leads, and no change or read is waiting.
    pub(super) fn is_idle(&self) -> bool {
        self.is_only() && self.is_leader() && self.waiting.is_empty() && self.reads.is_empty()
    }

    /// Whether `node` is this one, or was heard from lately. The library's own mark is reset at times.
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

    /// Makes a store of its own from an empty one that has not joined another.
    pub(super) fn form(self) -> Result<Self> {
        let mut consensus = self.consensus().clone();
        consensus.form(&self.name);
        let txn = state::begin(&self.db)?;
        state::set_home(&txn, &self.name)?;
        state::save(&txn, &consensus, true)?;
        txn.commit()?;
        self.reopen()
    }

    /// Leaves its store, which another one replaces, to join that. What the tables contain stays readable until then.
    pub(super) fn abandon(self) -> Result<Self> {
        // The others may still count on what the old id has confirmed.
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

    /// Starts again from the file, with what waits.
    fn reopen(mut self) -> Result<Self> {
        let (db, shared, committed) = (self.db.clone(), self.shared.clone(), self.committed.clone());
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

    /// Takes a transaction. Its result is sent to `answer` once a majority has it and this node has applied it.
    pub(super) fn commit(&mut self, transaction: Transaction, answer: oneshot::Sender<Answer>) -> Result<()> {
        let id = transaction.id.0;
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.answers.push(answer);
            return Ok(());
        }
        if self.waiting.len() >= WAITING_MAX {
            let reason = "too many changes wait for a majority of the controllers".to_owned();
            // An error means that the sender has gone. This holds for all answers.
            answer.send(Err(CommitError::Unavailable(reason))).ok();
            return Ok(());
        }
        let row_lens = transaction.ops.iter();
        let row_lens = row_lens.map(|op| op.key().len() + op.value().map_or(0, Bytes::len));
        let longest_row = row_lens.max().unwrap_or_default();
        let epoch = self.epoch;
        let command = Command::Commit { epoch, transaction }.encode();
        // The library sends an entry whole, so an entry that fits into no message would block all later entries. A
        // controller that is alone sends no entries, but other hosts still have to copy each row.
        let len = if self.is_only() {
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

    /// Sends a command to the log, if that is possible at the moment.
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

    /// As the leader, puts a command into the log. Returns whether there was room.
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
    /// The library matches heartbeat responses by their context, and a match also releases all earlier reads. Each attempt
    /// has a context of its own, because a late response to an earlier attempt could otherwise confirm a deposed leader.
    fn ask_for_index(&mut self, read: u64) {
        self.read_attempts += 1;
        let context = [self.id(), read, self.read_attempts].map(u64::to_be_bytes);
        self.raft.read_index(context.concat());
    }

    /// Takes a message of another controller. One that makes no sense is ignored.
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
            // Only of the store that it asked for a place.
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
                    // The epoch is that of the leader, so that it changes with the leader only.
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
            // Late messages, or of a controller that was removed.
            Ok(())
            | Err(raft::Error::StepPeerNotFound | raft::Error::StepLocalMsg | raft::Error::ProposalDropped) => {
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Lets time pass: a tick is 100 ms in one region.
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

    /// Sends again what got no answer, and ends what has waited for too long.
    fn retry(&mut self) -> Result<()> {
        let (now, term, leads) = (self.now, self.raft.raft.term, self.is_leader());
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
        if let Some(incoming) = &mut self.incoming
            && now >= incoming.asked + RETRY_TICKS
        {
            incoming.asked = now;
            let (from, index, after) = (incoming.from, incoming.index, incoming.after.clone());
            self.send(NodeId(from), Body::Pull { index, after });
        }
        Ok(())
    }

    /// Why nothing can be decided.
    fn no_leader(&self) -> String {
        let names = &self.consensus().members.names;
        if names.is_empty() {
            return "this controller has not joined the others yet".to_owned();
        }
        let names: Vec<_> = names.values().map(String::as_str).collect();
        format!(
            "no majority of the controllers ({}) can be reached",
            names.join(", ")
        )
    }

    /// After how many ticks without a leader this node stands for election. The library would draw a number by chance.
    /// Here each voter has one of its own, so that no two stand at once, and none before the others have given up the
    /// leader, who would refuse it and so delay the election by another timeout.
    fn election_timeout(&self) -> usize {
        let first = ELECTION_TICKS + HEARTBEAT_TICKS;
        let voters = &self.consensus().members.conf.voters;
        // The order depends on the term, so that one that can't win is not always the first.
        let order = |node: u64| {
            (node ^ self.raft.raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15))
                .wrapping_mul(0xbf58_476d_1ce4_e5b9)
        };
        let own = order(self.id());
        let before = voters.iter().filter(|node| order(**node) < own).count();
        let step = (2 * ELECTION_TICKS - 1 - first) / voters.len().saturating_sub(1).max(1);
        (first + before * step.max(1)).min(2 * ELECTION_TICKS - 1)
    }

    /// Does what the library has decided: sends, writes, applies.
    pub(super) fn run(&mut self) -> Result<()> {
        let timeout = self.election_timeout();
        self.raft.raft.set_randomized_election_timeout(timeout);
        self.raft.raft.max_msg_size = MESSAGE_LEN_MAX.min(self.shared.message_room() as u64);
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            // A leader's entries, which the others write while this node does.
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
            // A controller that is alone applies entries before the library hands them out. The library counts an entry as
            // uncommitted until it has handed it out, so the entry has to stay readable until then.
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
        // Before reads end, as whoever waited for one looks at who leads.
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

    /// Takes the records of a copy, as they are, into a store that is part of none: this host serves them until it has
    /// joined the controllers.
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

    /// Replaces other stores. Only for a store without other controllers, which would go on with the old one.
    pub(super) fn take_over(&mut self, wanted: &TakeOver) -> Result<Answer> {
        if self.is_formed() && !self.is_only() {
            let reason = "it has several controllers: remove the others first".to_owned();
            return Ok(Err(CommitError::Unavailable(reason)));
        }
        let txn = state::begin(&self.db)?;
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

    /// Ends everything that waits, because of `error`.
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
