//! Runs the [steps](super::rows) for all tables, in an order that their foreign keys allow.
//!
//! A *round* finds the changed rows, through the [log](super::log) or by a scan. Its *sweeps* delete rows from the last table
//! to the first, and write rows from the first to the last. A round ends with the [counts](super::counts) of the rows.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use weft_capabilities::TablesError;

use super::deletion::IfReferenced;
use super::derived::analyze;
use super::log::{COUNT_LIMIT, Log, is_large};
use super::overlap::{ALONE, BESIDE_ACTORS, overlap};
use super::rows::{ISOLATED_MAX, OnConflict, Steps, TableRows};

/// The maximum number of rounds before the pause. A round follows only if the previous round had less to do than its predecessor.
const ROUNDS_MAX: usize = 30;
/// A round that had at most this many rows to copy is the last one before the pause.
const PAUSED_ROWS_MAX: usize = 200;
/// How often rows are displaced without leaving less work, before the remaining conflicts count as permanent.
const FRUITLESS_MAX: usize = 3;

/// How far the rounds have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Few changes are left, or none if writes are paused.
    CaughtUp,
    /// The copy must continue while writes are not paused.
    Unfinished,
}

/// Copies all tables.
pub(super) struct Rounds<'r> {
    pub steps: &'r Steps<'r>,
    /// The tables, with referenced tables first.
    pub tables: &'r mut [TableRows],
    pub log: &'r Log,
    /// Whether writes to the old database are paused.
    pub is_paused: bool,
}

impl Rounds<'_> {
    /// Copies the rows while actors change them, until few changes are left. It ends early if a table needs the log, and the log
    /// is not marked as used.
    pub(super) async fn while_used(&mut self) -> Result<Outcome, TablesError> {
        let mut work_before = usize::MAX;
        let mut orphaned_before = usize::MAX;
        for round in 0..ROUNDS_MAX {
            self.follow_log().await?;
            let wanted = self.log.wanted(self.tables).await;
            if !wanted.is_empty() && !self.log.is_used {
                return Ok(Outcome::Unfinished);
            }
            self.find_changes(&wanted).await?;

            let work = self.open();
            self.sweep(OnConflict::Postpone).await?;
            self.repeat(OnConflict::Skip).await?;
            for at in &wanted {
                analyze(self.steps.to.sql, &self.tables[*at].transfer.to.table).await?;
            }
            // The first round is long, so most of its conflicts involve rows that only the next round knows.
            if round > 0 {
                self.resolve_conflicts(1).await?;
            }

            // A pause would not help rows whose parents do not exist, and would only delay the actors.
            let has_orphans = self
                .tables
                .iter()
                .any(|table| table.open() > 0 && table.orphans >= ISOLATED_MAX);
            if has_orphans && self.open() >= orphaned_before {
                return Err(self.refusal());
            }
            orphaned_before = if has_orphans { self.open() } else { usize::MAX };

            if self.recount().await? {
                self.sweep(OnConflict::Skip).await?;
                self.check_counts().await?;
            }

            let is_last = work <= PAUSED_ROWS_MAX || work >= work_before && wanted.is_empty();
            // Rows change during a count, so another round follows it.
            if is_last && !has_orphans && !self.needs_long_scan().await && !self.count_logged().await? {
                break;
            }
            work_before = work;
        }
        Ok(Outcome::CaughtUp)
    }

    /// Copies the rest while nobody writes. Every row is then proven.
    pub(super) async fn while_paused(&mut self) -> Result<Outcome, TablesError> {
        if !self.follow_log().await? || self.needs_long_scan().await {
            return Ok(Outcome::Unfinished);
        }

        self.settle().await?;
        if self.recount().await? {
            self.settle().await?;
            self.check_counts().await?;
        }
        Ok(Outcome::CaughtUp)
    }

    fn open(&self) -> usize {
        self.tables.iter().map(TableRows::open).sum()
    }

    pub(super) fn at_once(&self) -> usize {
        if self.is_paused { ALONE } else { BESIDE_ACTORS }
    }

    /// Takes over the logged keys, and weighs the tables that are new. Returns whether the log has been read to its end.
    async fn follow_log(&mut self) -> Result<bool, TablesError> {
        let steps = self.steps;
        steps.displaced.hand_over(self.tables);
        let is_read = self.log.hold().await.hand_over(steps, self.tables).await?;

        let at_once = self.at_once();
        let unknown = self.tables.iter_mut().filter(|table| table.weight.is_none());
        let counts = unknown.map(|table| async move {
            table.weight = Some(steps.from.count_up_to(&table.transfer.from, COUNT_LIMIT).await?);
            Ok(())
        });
        overlap(at_once, counts.collect()).await?;
        Ok(is_read)
    }

    /// Whether a large table could be logged, but is not.
    async fn needs_long_scan(&self) -> bool {
        let wanted = self.log.wanted(self.tables).await;
        is_large(wanted.iter().filter_map(|at| self.tables[*at].weight).sum())
    }

    /// Starts to log the tables at `wanted`, and notes the changed rows of all tables in their ledgers.
    async fn find_changes(&mut self, wanted: &[usize]) -> Result<(), TablesError> {
        let steps = self.steps;
        let wanted: Vec<_> = wanted.iter().map(|at| &self.tables[*at]).collect();
        let versions = if wanted.is_empty() {
            HashMap::new()
        } else {
            self.log.add(steps, &wanted).await?
        };

        // A row that is inserted meanwhile refers to rows that a later scan still finds.
        let at_once = self.at_once();
        let scans = self.tables.iter_mut().rev().map(|table| {
            let version = versions.get(&table.transfer.from.table).cloned();
            async move {
                if table.is_logged() {
                    return steps.look_up(table).await;
                }
                steps.scan(table, version.is_some()).await?;
                table.log_version = version;
                Ok(())
            }
        });
        overlap(at_once, scans.collect()).await.map(drop)
    }

    /// Proves every row.
    async fn settle(&mut self) -> Result<(), TablesError> {
        self.find_changes(&[]).await?;
        self.sweep(OnConflict::Postpone).await?;
        self.repeat(OnConflict::Skip).await?;
        self.resolve_conflicts(FRUITLESS_MAX).await?;

        if self.open() == 0 {
            Ok(())
        } else {
            Err(self.refusal())
        }
    }

    /// Writes the rows that violate a key one by one, and then displaces the rows that still stand in their way.
    async fn resolve_conflicts(&mut self, mut tries: usize) -> Result<(), TablesError> {
        self.repeat(OnConflict::Isolate).await?;

        let mut least = self.open();
        while least > 0 && tries > 0 {
            self.delete(IfReferenced::Displace).await?;
            self.sweep(OnConflict::Postpone).await?;
            self.repeat(OnConflict::Isolate).await?;

            tries -= usize::from(self.open() >= least);
            least = least.min(self.open());
        }
        Ok(())
    }

    /// Says why rows stay pending. A row that refers to a rejected row fails too, so the first table has the cause.
    fn refusal(&self) -> TablesError {
        let open = self.tables.iter().filter(|table| table.open() > 0);
        let table = open.min_by_key(|table| table.conflict.is_none());
        TablesError::Refused(table.map_or_else(String::new, |table| match &table.conflict {
            Some(conflict) => format!(
                "{conflict}; change the row in the old database, or create the table in the new database yourself without \
                 that constraint"
            ),
            None => format!(
                "the rows of the table {} changed while Weft's writes were paused: stop the other programs that write to the \
                 old database",
                table.transfer.from.table
            ),
        }))
    }

    /// Sweeps as long as that leaves less work.
    async fn repeat(&mut self, on_conflict: OnConflict) -> Result<(), TablesError> {
        let mut before = usize::MAX;
        while (1..before).contains(&self.open()) {
            before = self.open();
            self.sweep(on_conflict).await?;
        }
        Ok(())
    }

    async fn sweep(&mut self, on_conflict: OnConflict) -> Result<(), TablesError> {
        self.delete(IfReferenced::Keep).await?;

        let steps = self.steps;
        steps
            .copied
            .expected
            .store(steps.copied.keys.load(Relaxed) + self.open() as u64, Relaxed);

        let at_once = self.at_once();
        for group in unrelated_groups(self.tables) {
            let writes = group.into_iter().map(|table| steps.write(table, on_conflict));
            overlap(at_once, writes.collect()).await?;
        }
        Ok(())
    }

    async fn delete(&mut self, mode: IfReferenced) -> Result<(), TablesError> {
        let steps = self.steps;
        // Two tables could displace the same rows.
        let at_once = if mode == IfReferenced::Keep {
            self.at_once()
        } else {
            1
        };
        for group in unrelated_groups(self.tables).into_iter().rev() {
            let deletions = group.into_iter().map(|table| steps.delete(table, mode));
            overlap(at_once, deletions.collect()).await?;
        }

        steps.displaced.hand_over(self.tables);
        Ok(())
    }
}

/// Divides the tables with open work into consecutive groups, within which no table refers to another.
fn unrelated_groups(tables: &mut [TableRows]) -> Vec<Vec<&mut TableRows>> {
    let refers = |child: &TableRows, parent: &TableRows| {
        parent
            .transfer
            .referrers
            .iter()
            .any(|referrer| referrer.keys.table == child.transfer.to.table)
    };

    let mut groups: Vec<Vec<&mut TableRows>> = Vec::new();
    for table in tables.iter_mut().filter(|table| table.open() > 0) {
        match groups.last_mut() {
            Some(group)
                if group
                    .iter()
                    .all(|other| !refers(table, other) && !refers(other, table)) =>
            {
                group.push(table)
            }
            _ => groups.push(vec![table]),
        }
    }
    groups
}
