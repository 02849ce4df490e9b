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

/// How many pauses may time out before the move fails. The limit is low, because each pause delays statements.
const TIMED_OUT_PAUSES_MAX: u32 = 3;
/// The reason that is reported when comparing the tables has timed out [`TIMED_OUT_PAUSES_MAX`] times.
const TOO_LARGE: &str = "the move could not copy the last changes within three pauses of 8 s. `weft plan` names the large \
    tables that each pause must read in full, and what they lack. If it names none, repeat the move with --replace while the \
    app writes less and changes no schema";
/// The reason that is reported when checking the keys of a Redis server has timed out [`TIMED_OUT_PAUSES_MAX`] times.
const TOO_MANY_KEYS: &str = "the Redis server has evicted keys, has restarted or does not answer INFO, and there \
    are too many keys to check while writes are paused: allow the provider's user to run INFO, give the server enough \
    memory, and set its maxmemory-policy to noeviction";
/// How often a step may fail for another reason than an outage before the move fails.
const FAILURES_MAX: u32 = 4;
/// The reason that is reported when copying a file to another host has timed out [`TIMED_OUT_PAUSES_MAX`] times.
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
    /// Pauses that were too short to compare everything.
    timed_out_pauses: u32,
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
    /// Whether the pause has to end without a switch.
    pub pause_ended: bool,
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

    /// Notes that a pause was too short.
    pub(super) fn note_timed_out_pause(&mut self) {
        self.pass.pause_ended = true;
        self.timed_out_pauses += 1;

        let reason = match self.tables.conflict() {
            _ if self.pass.watched.is_some() => TOO_MANY_KEYS,
            _ if self.pass.copies_file => FILE_TOO_LARGE,
            Some(conflict) => conflict,
            None => TOO_LARGE,
        };
        self.pass.refused = (self.timed_out_pauses >= TIMED_OUT_PAUSES_MAX).then(|| reason.to_owned());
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
