//! The thread of the control store: gives its node what callers and other controllers send, and lets time pass.
//!
//! Owns the order of commits: transactions that wait together are written together, with one sync. After a failed write,
//! as on a full disk, redb rejects all use of the file, even reads, so the thread opens it again. A panic of the raft
//! library ends this controller's part until the host restarts; what it has stays readable. Must not know what a
//! transaction means.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use weft_lattice::control::{CommitError, Index, ReadError, Replica, StorageError, TakeOver, Transaction};
use weft_util::error_chain;

use super::codec::MemberChanges;
use super::node::{self, Node, NodeError};
use super::state::Answer;
use super::{Committed, DiskFailure, OpenError, Opened, Shared, closed};
use crate::member::NodeId;

/// The most inputs that are handled before a sync: each one delays the first.
const GROUP_LEN_MAX: usize = 64;

/// How often to try to open a file again.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// A failure within this time after another one is not logged: a full disk can be opened again, until the next write.
const FAILING_FOR: Duration = Duration::from_secs(10);

/// A tick of the raft algorithm between hosts of one region.
const TICK: Duration = Duration::from_millis(100);

pub(super) enum Input {
    Commit(Transaction, oneshot::Sender<Answer>),
    Sync(oneshot::Sender<Result<(), ReadError>>),
    /// Take the records of a copy, if this controller is part of no store.
    Seed(Replica, oneshot::Sender<()>),
    /// Replace other stores.
    TakeOver(TakeOver, oneshot::Sender<Answer>),
    /// A message of another controller.
    Message(Bytes),
    /// Make a store of its own, if this controller is part of none.
    Form,
    /// Leave a store that another one replaces.
    Abandon,
    /// Ask this controller for a place among the others.
    Join(NodeId),
    /// Change the controllers. Answers whether that has begun.
    Change(MemberChanges, oneshot::Sender<bool>),
    /// Hand over the lead.
    Transfer(NodeId),
    /// Accept no more. The sender is dropped when all earlier inputs have their results.
    Close(oneshot::Sender<()>),
}

/// Opens the file again.
pub(super) type Reopen = Box<dyn FnMut() -> Result<Opened, OpenError> + Send>;

/// What the thread has to work with.
enum Part {
    Node(Box<Node>),
    /// The disk failed, and the file is opened again at this time.
    Closed(Instant),
    /// It takes no part until the host restarts, for this reason.
    Ended(String),
}

pub(super) struct Driver {
    part: Part,
    reopen: Reopen,
    shared: Arc<Shared>,
    committed: Committed,
    name: String,
    /// The file, and where to copy it before its entries are replaced.
    backup: Option<(PathBuf, PathBuf)>,
    next_tick: Instant,
    /// When the disk last failed.
    failed_at: Option<Instant>,
}

impl Driver {
    pub(super) fn new(
        node: Node,
        reopen: Reopen,
        shared: Arc<Shared>,
        committed: Committed,
        name: String,
        backup: Option<(PathBuf, PathBuf)>,
    ) -> Self {
        Self {
            part: Part::Node(Box::new(node)),
            reopen,
            shared,
            committed,
            name,
            backup,
            next_tick: Instant::now(),
            failed_at: None,
        }
    }

    /// Runs until the queue is closed and empty.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Input>) {
        let mut closing = Vec::new();
        loop {
            let wake = match &self.part {
                Part::Node(node) if node.is_idle() => None,
                Part::Node(_) => Some(self.next_tick),
                Part::Closed(at) => Some(*at),
                Part::Ended(_) => None,
            };
            let wait = async {
                match wake {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let mut next = tokio::select! {
                biased;
                input = queue.recv() => match input {
                    Some(input) => Some(input),
                    None => return self.with_node(Node::flush),
                },
                () = wait => None,
            };
            let mut group = 0;
            while let Some(input) = next {
                if let Input::Close(done) = input {
                    queue.close();
                    closing.push(done);
                } else {
                    self.take(input);
                }
                group += 1;
                next = (group < GROUP_LEN_MAX).then(|| queue.try_recv().ok()).flatten();
            }
            self.advance();
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::TakeOver(wanted, answer) => {
                let taken = self.take_over(&wanted);
                // An error means that the sender has gone.
                answer.send(taken).ok();
            }
            Input::Seed(copy, done) => {
                let (entries, origin, index) = copy.as_is();
                self.with_node(|node| node.seed(entries, origin, index));
                done.send(()).ok();
            }
            Input::Form => self.replace_node(false, Node::form),
            Input::Abandon => {
                if let Err(error) = self.back_up() {
                    tracing::error!(%error, "failed to copy the control store before another one replaces it");
                    return;
                }
                self.replace_node(true, Node::abandon);
            }
            Input::Commit(transaction, answer) => match self.refusal() {
                Some(reason) => drop(answer.send(Err(CommitError::Unavailable(reason)))),
                None => self.with_node(|node| node.commit(transaction, answer)),
            },
            Input::Sync(answer) => match self.refusal() {
                Some(reason) => drop(answer.send(Err(ReadError::Unavailable(reason)))),
                None => self.with_node(|node| {
                    node.sync(answer);
                    Ok(())
                }),
            },
            // What several messages bring is written together.
            Input::Message(bytes) => self.with_node(|node| node.receive(&bytes)),
            Input::Join(peer) => self.with_node(|node| {
                node.join(peer);
                Ok(())
            }),
            Input::Change(changes, answer) => self.with_node(|node| {
                let has_begun = node.change_members(changes)?;
                answer.send(has_begun).ok();
                Ok(())
            }),
            Input::Transfer(to) => self.with_node(|node| {
                node.transfer(to);
                Ok(())
            }),
            Input::Close(_) => {}
        }
    }

    /// Why nothing can be changed, if so.
    fn refusal(&self) -> Option<String> {
        match &self.part {
            Part::Node(_) => None,
            Part::Closed(_) => Some(closed()),
            Part::Ended(reason) => Some(reason.clone()),
        }
    }

    /// Lets time pass, and does what has been decided.
    fn advance(&mut self) {
        let now = Instant::now();
        match &self.part {
            Part::Closed(at) if *at <= now => self.open_again(),
            Part::Node(_) if self.next_tick <= now => {
                // Ticks that were missed are not made up for: the others can't have been late in that time.
                self.next_tick = now + TICK;
                self.with_node(|node| match node.is_idle() {
                    true => Ok(()),
                    false => node.tick(),
                });
            }
            _ => {}
        }
        self.with_node(Node::run);
    }

    fn with_node(&mut self, act: impl FnOnce(&mut Node) -> Result<(), NodeError>) {
        let Part::Node(node) = &mut self.part else {
            return;
        };
        match catch_unwind(AssertUnwindSafe(|| act(node))) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.fail(error),
            // The panic hook has logged it.
            Err(_) => self.end(),
        }
    }

    /// Has a node that is, or is not, part of a store make another one of itself.
    fn replace_node(&mut self, is_formed: bool, act: impl FnOnce(Node) -> Result<Node, NodeError>) {
        if !matches!(&self.part, Part::Node(node) if node.is_formed() == is_formed) {
            return;
        }
        let Part::Node(node) = std::mem::replace(&mut self.part, Part::Ended(String::new())) else {
            return;
        };
        match catch_unwind(AssertUnwindSafe(|| act(*node))) {
            Ok(Ok(node)) => self.part = Part::Node(Box::new(node)),
            Ok(Err(error)) => self.fail(error),
            Err(_) => self.end(),
        }
    }

    /// Copies the file, if it has entries. The last commit is durable and no other one is running, so the copy is a whole
    /// store.
    fn back_up(&mut self) -> std::io::Result<()> {
        self.with_node(Node::flush);
        match &self.backup {
            Some((path, copy)) if *self.committed.borrow() > Index(0) => {
                // An earlier copy may be the only one of its records.
                let mut numbered = (1_u32..).map(|number| copy.with_added_extension(number.to_string()));
                if let Some(free) = numbered.find(|name| !name.exists()).filter(|_| copy.exists()) {
                    std::fs::rename(copy, free)?;
                }
                copy_whole(path, copy)
            }
            _ => Ok(()),
        }
    }

    /// Ends the node after a failure. One of the disk is temporary.
    fn fail(&mut self, error: NodeError) {
        let text = error_chain(&error);
        match error {
            NodeError::Storage(error) => {
                let now = Instant::now();
                let is_repeated = self
                    .failed_at
                    .replace(now)
                    .is_some_and(|at| now < at + FAILING_FOR);
                if !is_repeated {
                    tracing::error!(error = text, "failed to write the control store");
                }
                self.shared.disk_failure.store(Some(Arc::new(DiskFailure {
                    at: now.into_std(),
                    cause: text,
                })));
                let error = CommitError::Storage(StorageError::new(error));
                if let Part::Node(node) = std::mem::replace(&mut self.part, Part::Closed(now)) {
                    node.fail(&error);
                }
                self.set_fault(closed());
                self.open_again();
            }
            NodeError::Unknown | NodeError::Raft(_) | NodeError::Damaged => {
                tracing::error!(
                    error = text,
                    "this host takes no part in the control store until it restarts"
                );
                self.end_with(text);
            }
        }
    }

    /// Tells the rest of the host that this controller neither leads nor follows.
    fn set_fault(&self, reason: String) {
        self.shared.status.send_modify(|status| {
            (status.leader, status.fault) = (None, Some(reason));
        });
    }

    fn end(&mut self) {
        self.end_with("its part on this host has failed: restart the host".to_owned());
    }

    fn end_with(&mut self, reason: String) {
        self.set_fault(reason.clone());
        if let Part::Node(node) = std::mem::replace(&mut self.part, Part::Ended(reason.clone())) {
            node.fail(&CommitError::Unavailable(reason));
        }
    }

    /// Closes the file and opens it again. This fails while a reader has it open; a later attempt succeeds.
    fn open_again(&mut self) {
        let was_open = self.shared.file.swap(None).is_some();
        let error = match (self.reopen)() {
            Ok(Opened { db, index, origin }) => {
                self.shared.origin.store(Arc::new(origin));
                let db = Arc::new(db);
                // A failed write may be there nevertheless, or only now turn out to be lost.
                if index != *self.shared.committed.borrow() {
                    self.shared.history.reset(index);
                    self.committed.send_replace(index);
                }
                match node::open(db.clone(), &self.shared, &self.committed, &self.name, true) {
                    Ok(node) => {
                        self.shared.file.store(Some(db));
                        self.part = Part::Node(Box::new(node));
                        if !was_open {
                            tracing::info!("the control store is open again");
                        }
                        return;
                    }
                    Err(NodeError::Storage(error)) => error_chain(&error),
                    // Another try would end alike. What the file has stays readable.
                    Err(error) => {
                        self.shared.file.store(Some(db));
                        return self.fail(error);
                    }
                }
            }
            Err(error) => error_chain(&error),
        };
        if was_open {
            tracing::error!(
                error,
                "the disk failed, and the control store can't be reopened: retrying each second"
            );
        }
        self.part = Part::Closed(Instant::now() + REOPEN_INTERVAL);
    }

    fn take_over(&mut self, wanted: &TakeOver) -> Answer {
        if let Some(reason) = self.refusal() {
            return Err(CommitError::Unavailable(reason));
        }
        if wanted.entries.is_some() {
            let failed = |error| CommitError::Storage(StorageError::new(error));
            self.back_up().map_err(failed)?;
        }
        let mut taken = Err(CommitError::Closed);
        self.with_node(|node| {
            taken = node.take_over(wanted)?;
            Ok(())
        });
        // A new store is that of this controller from then on.
        self.replace_node(false, Node::form);
        taken
    }
}

/// Copies a file to `to`. One that is there gets a number at its end: it may have what a repeated command has replaced.
fn copy_whole(from: &Path, to: &Path) -> std::io::Result<()> {
    let unfinished = to.with_added_extension("new");
    std::fs::copy(from, &unfinished)?;
    std::fs::File::open(&unfinished)?.sync_all()?;
    if to.exists() {
        let mut numbered = (1_u32..).map(|number| to.with_added_extension(number.to_string()));
        if let Some(free) = numbered.find(|path| !path.exists()) {
            std::fs::rename(to, free)?;
        }
    }
    std::fs::rename(&unfinished, to)
}
