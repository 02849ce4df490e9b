//! Holds what the leader remembers about a move. A new leader starts without it, and therefore begins a new pass.

use std::collections::{BTreeSet, HashSet};

use tokio::time::Instant;
use weft_capabilities::{Container, error_chain};
use weft_compose::HostName;
use weft_compose::migration::MigrationRecord;

use super::data::Watched;
use super::error::DriveError;
use super::hosts::Runs;
use super::neighbours::Neighbours;
use super::tables::{Leftovers, TableCopy};

/// How many pauses may end without a switch before the move fails. The limit is low, because each pause delays the app.
const PAUSES_MAX: u32 = 3;
/// The reason for a pause that has ended before the hosts had stopped writing, or because hosts came or went.
const NOT_PAUSED: &str = "the move could not switch within three pauses of 8 s. Repeat it with --replace when no long statement, \
    transaction or write runs, and no host starts or stops";
/// The reason for a pause in which comparing the tables has timed out.
const TOO_LARGE: &str = "the move could not copy the last changes within three pauses of 8 s. `weft plan` names the large \
    tables that each pause must read in full, and what they lack. If it names none, repeat the move with --replace while the \
    app writes less and changes no schema";
/// The reason for a pause in which checking the keys of a Redis server has timed out.
const TOO_MANY_KEYS: &str = "the Redis server has evicted keys, has restarted or does not answer INFO, and there \
    are too many keys to check while writes are paused: allow the provider's user to run INFO, give the server enough \
    memory, and set its maxmemory-policy to noeviction";
/// How often a step may fail for another reason than an outage before the move fails.
const FAILURES_MAX: u32 = 4;
/// The reason for a pause in which copying a file to another host has timed out.
const FILE_TOO_LARGE: &str = "the move must compare the database file while SQL statements are paused, and the \
    file is too large to finish within the pause: stop writes, run `weft provider backup`, and then `weft provider \
    restore` with --to HOST and --force";

/// The state that lasts for a whole move.
#[derive(Default)]
pub(super) struct Move {
    /// When the move was started, which distinguishes it from others of the same provider.
    pub started_at: String,
    /// The copy of a database, which each pass continues.
    pub tables: TableCopy,
    /// The leftovers of that copy that a record names.
    pub recorded: Leftovers,
    /// The other providers that are known not to use the new store.
    pub neighbours: Neighbours,
    /// The containers that were copied into a bucket that cannot list them.
    pub containers: HashSet<Container>,
    /// Hosts that shut down cleanly. The move does not wait for them, because the next pass copies their writes.
    pub left: BTreeSet<HostName>,
    /// Pauses that have ended without a switch.
    failed_pauses: u32,
    /// The statements, sessions and hosts that those pauses have waited for.
    pub blockers: BTreeSet<String>,
    /// Steps that a store has answered with an error.
    failures: u32,
    pub pass: Pass,
}

/// The state that lasts for one pass.
#[derive(Default)]
pub(super) struct Pass {
    /// `None` unless this leader began the pass.
    pub participants: Option<Participants>,
    /// Whether data may be copied to the new store, once that is known.
    pub checked: Option<Result<(), String>>,
    /// Whether the store is copied as a file.
    pub copies_file: bool,
    /// Whether all data was copied.
    pub copied: bool,
    /// Set if the new key-value store may lose keys.
    pub watched: Option<Watched>,
    pub paused_since: Option<Instant>,
    /// Why the pause has to end without a switch, if it has to.
    pub pause_ended: Option<String>,
    /// Whether the hosts were asked what keeps them from pausing.
    pub has_asked_hosts: bool,
    /// Whether the old database still has writers for which the pause waits.
    pub awaits_writers: bool,
    /// Whether the pause counts among the failed pauses.
    is_counted: bool,
    /// Whether all data was compared while writes were paused.
    pub drained: bool,
    /// Says what was compared, and how the stores differ.
    pub compared: Vec<String>,
    /// Why the data can't be moved.
    pub refused: Option<String>,
}

/// The processes that hold the state of a pass in their memory. The pass is valid only while they stay the same.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Participants {
    pub pass: u64,
    /// The other hosts that track their writes to the old store.
    pub writers: Runs,
    /// The address of the target host, if that is another host. A restart changes the address, and loses the copied
    /// data if the backend has no files.
    pub target: Option<String>,
}

impl Move {
    pub(super) fn new(record: &MigrationRecord, neighbours: Neighbours) -> Self {
        Self {
            started_at: record.at.clone(),
            tables: TableCopy::new(record.created.clone()),
            neighbours,
            ..Self::default()
        }
    }

    /// Notes that a step has failed. If it will never succeed, the pass gets the reason, which ends the move.
    ///
    /// # Errors
    /// Returns `error` if the step should be tried again.
    pub(super) fn note_failure(&mut self, error: DriveError) -> Result<(), DriveError> {
        self.failures += u32::from(error.is_answer());

        let repeated = || (self.failures >= FAILURES_MAX).then(|| error_chain(&error));
        self.pass.refused = Some(error.refusal().or_else(repeated).ok_or(error)?);
        Ok(())
    }

    /// Notes that the pause was too short for the last changes.
    pub(super) fn note_timed_out_pause(&mut self) {
        let reason = match self.tables.conflict() {
            _ if self.pass.awaits_writers => NOT_PAUSED,
            _ if self.pass.watched.is_some() => TOO_MANY_KEYS,
            _ if self.pass.copies_file => FILE_TOO_LARGE,
            Some(conflict) => conflict,
            None => TOO_LARGE,
        };
        self.pass.pause_ended = Some(reason.to_owned());
    }

    /// Counts a pause that ends without a switch, for whatever reason. After the last one, the pass gets the refusal.
    pub(super) fn count_failed_pause(&mut self) {
        if std::mem::replace(&mut self.pass.is_counted, true) {
            return;
        }
        self.failed_pauses += 1;
        if self.failed_pauses < PAUSES_MAX {
            return;
        }

        let mut reason = self.pass.pause_ended.as_deref().unwrap_or(NOT_PAUSED).to_owned();
        if !self.blockers.is_empty() {
            let blockers: Vec<_> = self.blockers.iter().map(String::as_str).collect();
            reason += &format!(". This was in the way: {}", blockers.join("; "));
        }
        self.pass.refused = Some(reason);
    }
}

impl Pass {
    pub(super) fn new(participants: Participants) -> Self {
        Self {
            participants: Some(participants),
            ..Self::default()
        }
    }

    /// Whether only this host writes to the old store.
    pub(super) fn is_alone(&self) -> bool {
        self.participants
            .as_ref()
            .is_some_and(|participants| participants.writers.is_empty())
    }
}
