//! Checks a copy against numbers of rows that do not come from its own scan.
//!
//! A scan pages through the index of a table's key. It skips rows if that index is damaged, was built under other rules of
//! sorting, or disagrees with the operator `>`. A count of the old table without an index notices that. A count of the new
//! table also notices keys that it has merged, and rows that another program has deleted or added.
//!
//! The pause counts the tables that it scans, and those whose keys can merge. Any other table is counted once before the pause,
//! while it changes. Both databases then leave out the keys whose changes have not been copied yet, and must agree exactly.

use std::collections::{BTreeMap, HashSet};

use futures::future::try_join;
use weft_capabilities::sql::SqlValue;
use weft_capabilities::sql::tables::{Dialect, TablesError};

use super::ledger::{State, encode};
use super::log::HeldLog;
use super::names::Dialects;
use super::overlap::overlap;
use super::rounds::Rounds;
use super::rows::{Entries, Steps, TableRows};

/// How often a table is counted in a row. An attempt is void if too many rows change before its snapshot.
const ATTEMPTS_MAX: usize = 5;
/// How many attempts must disagree. A single one can fail because the log has missed a change, or spells a key differently.
const DISAGREEMENTS_MAX: usize = 2;
/// The most keys with uncopied changes that a count holds in memory. A table with more is counted later.
const OPEN_KEYS_MAX: usize = 200_000;

const OTHER_WRITERS: &str = "stop the other programs that write to either database";

/// The numbers of rows of a table in both databases.
struct Counts {
    table: usize,
    old: u64,
    new: u64,
}

impl Rounds<'_> {
    /// Counts the logged tables that have not been counted, and returns whether any of them has been counted now. The next round
    /// must look up the keys that this adds to the ledgers.
    pub(super) async fn count_logged(&mut self) -> Result<bool, TablesError> {
        let mut has_counted = false;
        for at in 0..self.tables.len() {
            if self.awaits_count(at) {
                self.check_index(at).await?;
                self.count_while_used(at).await?;
                has_counted |= self.tables[at].is_complete;
            }
        }
        Ok(has_counted)
    }

    /// Marks the tables with wrong counts for a full comparison, and returns whether there are any.
    pub(super) async fn recount(&mut self) -> Result<bool, TablesError> {
        let wrong = self.all_wrong_counts().await?;
        for counts in &wrong {
            self.tables[counts.table].has_unknown_rows = true;
        }
        Ok(!wrong.is_empty())
    }

    pub(super) async fn check_counts(&mut self) -> Result<(), TablesError> {
        let Some(Counts { table, old, new }) = self.all_wrong_counts().await?.into_iter().next() else {
            return Ok(());
        };

        let table = &self.tables[table];
        let was_scanned_in_full = if table.is_logged() {
            self.can_merge_keys(table)
        } else {
            table.count >= old
        };
        let advice = if !table.has_key() || new >= old {
            OTHER_WRITERS.to_owned()
        } else if !was_scanned_in_full {
            self.advice_for_missed_rows(table)
        } else if table.is_logged() && self.is_paused {
            format!(
                "{}; or {}",
                advice_for_merged_keys(table),
                self.advice_for_missed_rows(table)
            )
        } else {
            advice_for_merged_keys(table)
        };

        let name = &table.transfer.from.table;
        Err(TablesError::Refused(format!(
            "the table {name} has {old} rows in the old database and {new} in the new one: {advice}"
        )))
    }

    fn can_merge_keys(&self, table: &TableRows) -> bool {
        table.transfer.needs_count(Dialects {
            from: self.steps.from.dialect,
            to: self.steps.to.dialect,
        })
    }

    /// Whether the table at `at` needs a count before the pause, and its ledger knows all rows of the new table.
    fn awaits_count(&self, at: usize) -> bool {
        let table = &self.tables[at];
        let is_known = !table.has_unknown_rows && !table.is_suspect && table.open() <= OPEN_KEYS_MAX;
        table.is_logged() && !table.is_complete && !self.can_merge_keys(table) && is_known
    }

    /// Refuses a table in which a later lookup could miss a changed row. The copy would take that row for deleted, after the count.
    async fn check_index(&self, at: usize) -> Result<(), TablesError> {
        let table = &self.tables[at];
        if self.steps.from.has_sorted_index(&table.transfer.from).await? {
            return Ok(());
        }

        Err(TablesError::Refused(format!(
            "the index of the table {} is out of order: {}",
            table.transfer.from.table,
            self.advice_for_missed_rows(table)
        )))
    }

    /// Marks the table at `at` as complete, or refuses the copy. If no attempt decides that, the pause counts the table.
    async fn count_while_used(&mut self, at: usize) -> Result<(), TablesError> {
        let steps = self.steps;
        let log = self.log;
        let mut disagreements = Vec::new();

        for attempt in 0.. {
            let mut log = log.hold().await;
            steps.displaced.hand_over(self.tables);
            log.hand_over(steps, self.tables).await?;
            if !self.awaits_count(at) {
                break;
            }

            if let [.., Counts { old, new, .. }] = disagreements[..]
                && disagreements.len() >= DISAGREEMENTS_MAX
            {
                return Err(self.disagreement(&self.tables[at], old, new));
            }
            if attempt == ATTEMPTS_MAX {
                break;
            }

            match self.unchanged_rows(at, log).await? {
                Some(counts) if counts.old == counts.new => {
                    self.tables[at].is_complete = true;
                    break;
                }
                counts => disagreements.extend(counts),
            }
        }
        Ok(())
    }

    /// Counts the rows whose keys are neither open in the ledger nor in the log.
    async fn unchanged_rows(&mut self, at: usize, log: HeldLog<'_>) -> Result<Option<Counts>, TablesError> {
        let steps = self.steps;
        let table = &mut self.tables[at];
        let old_keys = table.transfer.from.keys();

        let mut open = Vec::new();
        for state in [State::PENDING, State::GONE] {
            let mut next = 0;
            while let Some(Entries { keys, .. }) = steps.entries(table, state, &mut next)? {
                open.extend(keys);
            }
        }
        let open = distinct(open);

        // A row that changes between this lookup and the snapshot is among the logged rows, which the snapshot leaves out itself.
        let existing = steps.from.find_keys(&old_keys, &open).await?;
        let Some(counted) = log.count(steps, &old_keys).await? else {
            return Ok(None);
        };
        drop(log);

        let logged = distinct(counted.logged);
        let respelled = steps.from.find_keys(&old_keys, &logged).await?;
        let left_out: HashSet<_> = logged.iter().chain(&respelled).map(encode).collect();
        let mut existing = distinct(existing);
        existing.retain(|key| !left_out.contains(&encode(key)));

        let transfer = &table.transfer;
        let changed = transfer.converted_keys(steps.to, &distinct([open, logged].concat()));
        let copied = distinct(steps.to.find_keys(&transfer.to.keys(), &changed).await?);
        let new = steps.to.count(&transfer.to).await?;

        Ok(Some(Counts {
            table: at,
            old: counted.rows.saturating_sub(existing.len() as u64),
            new: new.saturating_sub(copied.len() as u64),
        }))
    }

    fn disagreement(&self, table: &TableRows, old: u64, new: u64) -> TablesError {
        let advice = if new < old {
            self.advice_for_missed_rows(table)
        } else {
            OTHER_WRITERS.to_owned()
        };
        TablesError::Refused(format!(
            "apart from the rows that are just changing, the table {} has {old} rows in the old database and {new} in the new \
             one: {advice}",
            table.transfer.from.table
        ))
    }

    fn advice_for_missed_rows(&self, table: &TableRows) -> String {
        let of_extensions = match self.steps.from.dialect {
            Dialect::Postgres => {
                ". If the key has the type of an extension, such as citext, add that extension's schema to the end of the search \
                 path of both databases instead"
            }
            Dialect::Sqlite => "",
        };
        format!(
            "the old database does not find all rows through the index of the key ({}), as after a change of its rules of sorting. \
             Run REINDEX on that table{of_extensions}. Then repeat the move with --replace",
            table.transfer.key_names()
        )
    }

    /// The counts of the table at `at`, if they are known to be wrong.
    async fn wrong_counts(&self, at: usize) -> Result<Option<Counts>, TablesError> {
        let table = &self.tables[at];
        let transfer = &table.transfer;
        let Steps { from, to, .. } = self.steps;

        if !self.is_paused {
            let is_known =
                !(table.has_unknown_rows || table.is_suspect || table.is_logged() && table.was_counted);
            let Some(possible) = table.ledger.possible_counts().filter(|_| is_known) else {
                return Ok(None);
            };
            let new = to.count(&transfer.to).await?;
            return Ok((!possible.contains(&new)).then_some(Counts {
                table: at,
                old: table.count,
                new,
            }));
        }

        if table.is_logged() && table.is_complete {
            return Ok(None);
        }
        let (old, new) = try_join(from.count(&transfer.from), to.count(&transfer.to)).await?;
        let is_right = old == new && (table.is_logged() || old == table.count);
        Ok((!is_right).then_some(Counts { table: at, old, new }))
    }

    async fn all_wrong_counts(&mut self) -> Result<Vec<Counts>, TablesError> {
        let counts = (0..self.tables.len()).map(|at| self.wrong_counts(at)).collect();
        let counts = overlap(self.at_once(), counts).await?;

        for (table, wrong) in self.tables.iter_mut().zip(&counts) {
            table.was_counted = wrong.is_none();
        }
        Ok(counts.into_iter().flatten().collect())
    }
}

fn advice_for_merged_keys(table: &TableRows) -> String {
    format!(
        "the new database treats different values of the primary key ({}) or of a unique key as equal, so give that key another \
         type or collation there, or first change the rows in the old database",
        table.transfer.key_names()
    )
}

fn distinct(keys: Vec<Vec<SqlValue>>) -> Vec<Vec<SqlValue>> {
    let by_bytes: BTreeMap<_, _> = keys.into_iter().map(|key| (encode(&key), key)).collect();
    by_bytes.into_values().collect()
}
