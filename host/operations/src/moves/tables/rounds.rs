//! Runs the [steps](super::rows) for all tables, in an order that their foreign keys allow.
//!
//! A *round* scans the old tables, deletes rows from the last table to the first, and writes rows from the first to the
//! last. It ends with a count of the rows, which notices keys that the new database has merged, and rows that a foreign key
//! or another program has deleted or added.

use futures::future::try_join;
use weft_capabilities::{SqlError, TablesError};

use super::ledger::State;
use super::rows::{ISOLATED_MAX, OnConflict, Steps, TableRows};
use super::transfer::Reaction;

/// The maximum number of rounds before the pause.
const ROUNDS_MAX: usize = 4;
/// A round that had at most this many rows to copy is the last one before the pause.
const PAUSED_ROWS_MAX: usize = 2_000;

/// Copies all tables.
pub(super) struct Rounds<'r> {
    pub steps: Steps<'r>,
    /// The tables, with referenced tables first.
    pub tables: &'r mut [TableRows],
    /// Whether writes to the old database are paused.
    pub is_paused: bool,
}

impl Rounds<'_> {
    /// Copies the rows while actors change them, until few changes are left.
    pub(super) async fn while_used(&mut self) -> Result<(), TablesError> {
        let (mut before, mut had_orphans) = (usize::MAX, false);
        for _ in 0..ROUNDS_MAX {
            self.scan().await?;
            let open = self.open();
            self.sweep(OnConflict::Postpone).await?;
            self.repeat(OnConflict::Skip).await?;
            let mut has_orphans = false;
            if self.open() > PAUSED_ROWS_MAX {
                self.sweep(OnConflict::Isolate).await?;
                has_orphans = self
                    .tables
                    .iter()
                    .any(|table| table.open() > 0 && table.orphans >= ISOLATED_MAX);
            }
            // A pause would not help these rows, and would only delay the actors.
            if has_orphans && had_orphans {
                return Err(self.refusal());
            }
            had_orphans = has_orphans;
            if self.recount().await? {
                self.sweep(OnConflict::Skip).await?;
                self.check_counts().await?;
            }
            if !has_orphans && (open <= PAUSED_ROWS_MAX || open >= before) {
                break;
            }
            before = open;
        }
        Ok(())
    }

    /// Copies the rest while nobody writes. Every row is then proven.
    pub(super) async fn while_paused(&mut self) -> Result<(), TablesError> {
        self.scan().await?;
        self.settle().await?;
        if self.recount().await? {
            self.scan().await?;
            self.settle().await?;
            self.check_counts().await?;
        }
        Ok(())
    }

    fn open(&self) -> usize {
        self.tables.iter().map(TableRows::open).sum()
    }

    async fn scan(&mut self) -> Result<(), TablesError> {
        // A row that is inserted meanwhile refers to rows that a later scan still finds.
        for table in self.tables.iter_mut().rev() {
            self.steps.scan(table).await?;
        }
        Ok(())
    }

    /// Sweeps until every row is proven. Rows that have exchanged a unique value block each other, so their copies are
    /// deleted. If other rows prevent that, all tables are filled again.
    async fn settle(&mut self) -> Result<(), TablesError> {
        if self.sweep_while_useful().await? {
            return Ok(());
        }
        let is_deleted = self.delete_pending().await?;
        if self.sweep_while_useful().await? {
            return Ok(());
        }
        if !is_deleted && self.clear().await? && self.sweep_while_useful().await? {
            return Ok(());
        }
        Err(self.refusal())
    }

    /// Says why rows stay pending. A row that refers to a rejected row fails too, so the first table has the cause.
    fn refusal(&self) -> TablesError {
        let table = self.tables.iter().find(|table| table.open() > 0);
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

    /// Returns whether every row is proven.
    async fn sweep_while_useful(&mut self) -> Result<bool, TablesError> {
        self.sweep(OnConflict::Postpone).await?;
        self.repeat(OnConflict::Skip).await?;
        self.repeat(OnConflict::Isolate).await?;
        Ok(self.open() == 0)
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
        for at in (0..self.tables.len()).rev() {
            if self.tables[at].open() > 0 && self.steps.has_stale_rows(&mut self.tables[at]).await? {
                // During the pause, an unchanged row that the old foreign key has checked refers to no row that is gone.
                let are_only_gone = self.is_paused && !self.tables[at].has_unknown_rows;
                self.suspect_children(at, |reaction| {
                    reaction.on_delete && !(are_only_gone && reaction.is_in_old)
                });
                self.steps.delete(&mut self.tables[at]).await?;
            }
        }
        for at in 0..self.tables.len() {
            if self.tables[at].open() > 0 {
                let written = self.steps.write(&mut self.tables[at], on_conflict).await;
                if !matches!(written, Ok(false)) {
                    self.suspect_children(at, |reaction| reaction.on_update);
                }
                written?;
            }
        }
        Ok(())
    }

    /// Marks the tables whose foreign keys react to a change of the table at `parent`.
    fn suspect_children(&mut self, parent: usize, reacts: impl Fn(&Reaction) -> bool) {
        let parent = self.tables[parent].transfer.to.table.clone();
        for table in &mut *self.tables {
            table.is_suspect |= table
                .transfer
                .reactions
                .iter()
                .any(|reaction| reaction.parent == parent && reacts(reaction));
        }
    }

    /// Deletes the copies of all pending rows. Returns whether nothing prevented that, and no other row waits for its deletion.
    async fn delete_pending(&mut self) -> Result<bool, TablesError> {
        let mut is_deleted = true;
        for at in (0..self.tables.len()).rev() {
            if self.tables[at].open() > 0 {
                self.suspect_children(at, |reaction| reaction.on_delete);
                let table = &mut self.tables[at];
                table.conflict = None;
                if table.has_key() {
                    self.steps
                        .delete_entries(table, State::PENDING, State::PENDING)
                        .await?;
                }
                is_deleted &= table.conflict.is_none() && !self.steps.has_stale_rows(table).await?;
            }
        }
        // A cascade may have deleted proven rows, which pending rows then cannot refer to.
        for table in self.tables.iter_mut().filter(|table| table.open() == 0) {
            table.has_unknown_rows = self.steps.to.count(&table.transfer.to).await? != table.count;
        }
        Ok(is_deleted)
    }

    /// Deletes all rows of all tables. Returns whether nothing prevented that.
    async fn clear(&mut self) -> Result<bool, TablesError> {
        for table in &mut *self.tables {
            table.has_unknown_rows = true;
        }
        for table in &*self.tables {
            for at in &table.transfer.postponed {
                match self.steps.to.clear_column(&table.transfer.to, *at).await {
                    // The deletion may succeed anyway.
                    Ok(()) | Err(SqlError::Constraint { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        for table in self.tables.iter_mut().rev() {
            let cleared = self.steps.to.clear(&table.transfer.to).await;
            if !table.note_conflict(cleared)? {
                return Ok(false);
            }
            table.cleared(self.steps.file)?;
        }
        Ok(true)
    }

    /// The numbers of rows in the old and the new table, if every row is proven and they differ from the scan's.
    async fn wrong_counts(&self, table: &TableRows) -> Result<Option<[u64; 2]>, TablesError> {
        if table.open() > 0 {
            return Ok(None);
        }
        let old = async {
            if self.is_paused {
                self.steps.from.count(&table.transfer.from).await
            } else {
                Ok(table.count)
            }
        };
        let (old, new) = try_join(old, self.steps.to.count(&table.transfer.to)).await?;
        Ok((old != table.count || new != table.count).then_some([old, new]))
    }

    /// Marks the tables with wrong counts for a full comparison, and returns whether there are any.
    async fn recount(&mut self) -> Result<bool, TablesError> {
        let mut is_wrong = false;
        for at in 0..self.tables.len() {
            if self.wrong_counts(&self.tables[at]).await?.is_some() {
                (self.tables[at].has_unknown_rows, is_wrong) = (true, true);
            }
        }
        Ok(is_wrong)
    }

    async fn check_counts(&self) -> Result<(), TablesError> {
        for table in &*self.tables {
            let Some([old, new]) = self.wrong_counts(table).await? else {
                continue;
            };
            let advice = if table.has_key() && new < old {
                format!(
                    "the new database treats different values of the primary key ({}) or of a unique key as equal, so give \
                     that key another type or collation there, or first change the rows in the old database",
                    table.transfer.key_names()
                )
            } else {
                "stop the other programs that write to either database".to_owned()
            };
            let name = &table.transfer.from.table;
            return Err(TablesError::Refused(format!(
                "the table {name} has {old} rows in the old database and {new} in the new one: {advice}"
            )));
        }
        Ok(())
    }
}
