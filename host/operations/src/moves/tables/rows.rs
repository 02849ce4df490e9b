//! The steps that give one new table the same rows as the old table.
//!
//! [`Steps::scan`] reads the old table, and notes in the [ledger](super::ledger) which rows are new, changed or gone.
//! [`Steps::delete`] and [`Steps::write`] then bring only those rows up to date. A row is *proven* when its copy has been
//! read back. A row that violates a unique or a foreign key stays *pending*, because another row may have to change first.
//! Each step may be cancelled at any point, and is repeated later.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use weft_capabilities::sql::tables::TablesError;
use weft_capabilities::sql::{ConstraintKind, SqlError, SqlValue};

use super::comparison::Difference;
use super::database::{Database, PARAMS_LEN, Range};
use super::ledger::{Entry, Ledger, Page, PageFile, Slot, State, decode, encode};
use super::transfer::Transfer;
use super::values::convert;
use crate::copy::keys::Copied;

/// Rows that are read at once.
const PAGE_LEN: usize = 1_000;
/// The maximum number of bytes of values in one statement that writes rows.
const WRITE_BYTES: usize = 2 << 20;
/// The most rows of a table that one step isolates. Each takes about two statements.
pub(super) const ISOLATED_MAX: usize = 500;

/// The progress of one table.
#[derive(Debug)]
pub(super) struct TableRows {
    pub transfer: Transfer,
    pub ledger: Ledger,
    /// The number of rows that the last scan has found.
    pub count: u64,
    /// Whether the new table may have rows that the ledger does not know.
    pub has_unknown_rows: bool,
    /// Whether a foreign key may have changed rows that were proven.
    pub is_suspect: bool,
    /// Whether pending rows may be in the new table already, so that they are compared before they are written.
    compares_first: bool,
    /// The last row that violated a unique or a foreign key, as a message.
    pub conflict: Option<String>,
    /// The number of single rows that have violated a foreign key in the last step that wrote.
    pub orphans: usize,
}

impl TableRows {
    pub(super) fn new(transfer: Transfer) -> Self {
        Self {
            transfer,
            ledger: Ledger::default(),
            count: 0,
            has_unknown_rows: true,
            is_suspect: false,
            compares_first: false,
            conflict: None,
            orphans: 0,
        }
    }

    pub(super) fn has_key(&self) -> bool {
        !self.transfer.from.key.is_empty()
    }

    /// The amount of work that is left. It is 0 if every row is proven.
    pub(super) fn open(&self) -> usize {
        self.ledger.open() + usize::from(self.has_unknown_rows) + usize::from(self.is_suspect)
    }

    /// Notes that the new table has no rows.
    pub(super) fn cleared(&mut self, file: &PageFile) -> Result<(), TablesError> {
        self.ledger.doubt(file, true).map_err(file_error)?;
        (self.has_unknown_rows, self.is_suspect, self.compares_first) = (false, false, false);
        Ok(())
    }
}

/// The treatment of rows that violate a unique or a foreign key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnConflict {
    /// It writes them without their postponed columns, if the table has any, so that other rows can refer to them.
    Postpone,
    /// It leaves their whole batch for later.
    Skip,
    /// It halves the batch until only the violating rows are left.
    Isolate,
}

/// A pending row.
struct Pending<'s> {
    slot: &'s Slot,
    proof: State,
    /// Its values, converted for the new table.
    values: Vec<SqlValue>,
}

/// Runs the steps.
pub(super) struct Steps<'s> {
    pub from: &'s Database<'s>,
    pub to: &'s Database<'s>,
    pub file: &'s mut PageFile,
    pub copied: &'s Copied,
}

impl Steps<'_> {
    /// Reads the old table, and compares it with the ledger.
    pub(super) async fn scan(&mut self, table: &mut TableRows) -> Result<(), TablesError> {
        let (mut pages, mut count, mut limit) = (Vec::new(), 0, PAGE_LEN);
        let mut after: Option<Vec<SqlValue>> = None;
        // The last range is open, and has the rows that follow all known pages.
        for stored in table.ledger.pages.iter().map(Some).chain([None]) {
            let known = stored
                .map(|stored| self.file.read(stored))
                .transpose()
                .map_err(file_error)?;
            let until = known
                .as_ref()
                .map(|known| decode(known.last.clone()))
                .transpose()
                .map_err(file_error)?;
            let known = known.unwrap_or_default();
            let mut states: HashMap<&[u8], State> = known
                .entries
                .iter()
                .map(|entry| (&*entry.key, entry.state))
                .collect();
            loop {
                let range = Range {
                    after: after.as_deref(),
                    until: until.as_deref(),
                };
                let found = self
                    .from
                    .page(&table.transfer.from, range, &mut limit, PAGE_LEN)
                    .await?;
                let mut page = Page::default();
                for row in &found.rows {
                    let key = encode(&row.key);
                    let before = states.remove(key.as_slice()).filter(|state| state.is_proven());
                    let state = before.filter(|before| *before == self.file.proof(&row.values));
                    // The copy of a changed row without a key cannot be found.
                    table.has_unknown_rows |= !table.has_key() && before != state;
                    page.entries.push(Entry {
                        key: key.into(),
                        state: state.unwrap_or(State::PENDING),
                    });
                }
                count += found.rows.len() as u64;
                after = until
                    .clone()
                    .filter(|_| found.is_last)
                    .or_else(|| Some(found.rows.last()?.key.clone()))
                    .or(after);
                page.last = encode(after.iter().flatten()).into();
                if found.is_last {
                    for (key, state) in states.drain().filter(|(_, state)| *state != State::DELETED) {
                        if table.has_key() {
                            page.entries.push(Entry {
                                key: Bytes::copy_from_slice(key),
                                state: State::GONE,
                            });
                        } else {
                            table.has_unknown_rows |= state.is_proven();
                        }
                    }
                }
                match stored {
                    Some(stored) if page == known => pages.push(*stored),
                    _ if page.entries.is_empty() => {}
                    _ => pages.push(self.file.append(&page).map_err(file_error)?),
                }
                // A read of SQLite may never have to wait.
                tokio::task::yield_now().await;
                if found.is_last {
                    break;
                }
            }
        }
        (table.ledger.pages, table.count) = (pages, count);
        Ok(())
    }

    /// Whether [`Self::delete`] has anything to do.
    pub(super) async fn has_stale_rows(&self, table: &mut TableRows) -> Result<bool, TablesError> {
        table.has_unknown_rows |= table.is_suspect && !table.has_key();
        if table.has_unknown_rows && self.to.count(&table.transfer.to).await? == 0 {
            table.cleared(self.file)?;
        }
        let gone = table
            .ledger
            .find(self.file, State::GONE, &mut 0, 1)
            .map_err(file_error)?;
        Ok(table.has_unknown_rows || !gone.is_empty())
    }

    /// Deletes the rows that only the new table has.
    pub(super) async fn delete(&self, table: &mut TableRows) -> Result<(), TablesError> {
        if table.has_unknown_rows && !table.has_key() {
            let cleared = self.to.clear(&table.transfer.to).await;
            return if table.note_conflict(cleared)? {
                table.cleared(self.file)
            } else {
                Ok(())
            };
        }
        if table.has_unknown_rows {
            table.ledger.doubt(self.file, false).map_err(file_error)?;
            table.compares_first = true;
            table.has_unknown_rows = !self.delete_unknown(table).await?;
        }
        self.delete_entries(table, State::GONE, State::DELETED).await
    }

    /// Deletes the copies of the entries in `state`, and gives these entries the state `after`.
    pub(super) async fn delete_entries(
        &self,
        table: &mut TableRows,
        state: State,
        after: State,
    ) -> Result<(), TablesError> {
        let mut next = 0;
        loop {
            let slots = table
                .ledger
                .find(self.file, state, &mut next, PAGE_LEN)
                .map_err(file_error)?;
            if slots.is_empty() {
                return Ok(());
            }
            let mut keys = Vec::new();
            for slot in &slots {
                let key = table
                    .transfer
                    .to
                    .key
                    .iter()
                    .zip(decode(slot.key.clone()).map_err(file_error)?);
                // A key that cannot be converted has not been written.
                keys.extend(
                    key.map(|(at, value)| table.transfer.converted(self.to, *at, &value).ok())
                        .collect::<Option<Vec<_>>>(),
                );
            }
            if self.delete_keys(table, &keys).await? {
                let changes: Vec<_> = slots.iter().map(|slot| (slot, after)).collect();
                table.ledger.set(self.file, &changes).map_err(file_error)?;
            }
        }
    }

    /// Looks up each row of the new table in the old one, and deletes it if it is missing. Returns whether all of those
    /// were deleted.
    async fn delete_unknown(&self, table: &mut TableRows) -> Result<bool, TablesError> {
        let (transfer, mut limit) = (table.transfer.clone(), PAGE_LEN);
        let (mut after, mut is_complete) = (None, true);
        loop {
            let range = Range {
                after: after.as_deref(),
                until: None,
            };
            let mut page = self.to.page(&transfer.to, range, &mut limit, PAGE_LEN).await?;
            after = page.rows.last().map(|row| row.key.clone());
            let in_old = |values: &[SqlValue]| -> Option<Vec<_>> {
                let value = |at: &usize| {
                    convert(
                        &values[*at],
                        &transfer.from.columns[*at],
                        self.from.dialect,
                        false,
                    )
                    .ok()
                };
                transfer.from.key.iter().map(value).collect()
            };
            let keys: Vec<_> = page.rows.iter().filter_map(|row| in_old(&row.values)).collect();
            let (mut keys, mut found) = (keys.as_slice(), HashSet::new());
            while !keys.is_empty() {
                match self.from.find(&transfer.from, &mut keys).await {
                    // The old type rejects one of the keys. The rows that the old table has are written again.
                    Err(TablesError::Sql(SqlError::Constraint { .. })) => {}
                    rows => found.extend(rows?.iter().map(|row| transfer.identity(&row.values))),
                }
            }
            page.rows
                .retain(|row| !found.contains(&transfer.identity(&row.values)));
            let stale: Vec<_> = page.rows.into_iter().map(|row| row.key).collect();
            is_complete &= self.delete_keys(table, &stale).await?;
            if page.is_last {
                return Ok(is_complete);
            }
        }
    }

    /// Returns whether all of the rows were deleted.
    async fn delete_keys(
        &self,
        table: &mut TableRows,
        mut keys: &[Vec<SqlValue>],
    ) -> Result<bool, TablesError> {
        self.copied.changed.fetch_add(keys.len() as u64, Relaxed);
        let mut is_complete = true;
        while !keys.is_empty() {
            let deleted = self.to.delete(&table.transfer.to, &mut keys).await;
            is_complete &= table.note_conflict(deleted)?;
        }
        Ok(is_complete)
    }

    /// Copies the pending rows, and reads them back. Returns whether it may have changed a row of the new table.
    pub(super) async fn write(
        &self,
        table: &mut TableRows,
        on_conflict: OnConflict,
    ) -> Result<bool, TablesError> {
        if !table.has_key() && (table.has_unknown_rows || table.is_suspect) {
            return Ok(false);
        }
        if table.is_suspect {
            table.ledger.doubt(self.file, false).map_err(file_error)?;
            (table.is_suspect, table.compares_first) = (false, true);
        }
        let (mut next, mut has_written) = (0, false);
        table.orphans = 0;
        loop {
            let slots = table
                .ledger
                .find(self.file, State::PENDING, &mut next, PAGE_LEN)
                .map_err(file_error)?;
            if slots.is_empty() {
                table.compares_first = false;
                return Ok(has_written);
            }
            let keys = slots.iter().map(|slot| decode(slot.key.clone()));
            let keys = keys.collect::<io::Result<Vec<_>>>().map_err(file_error)?;
            let (mut keys, mut slots_left) = (keys.as_slice(), slots.as_slice());
            while !keys.is_empty() {
                let found = self.from.find(&table.transfer.from, &mut keys).await?.into_iter();
                let mut found: HashMap<_, _> = found.map(|row| (encode(&row.key), row.values)).collect();
                let mut rows = Vec::with_capacity(found.len());
                for slot in slots_left
                    .split_off(..slots_left.len() - keys.len())
                    .unwrap_or_default()
                {
                    // A row that was deleted since the scan stays pending until the next scan.
                    if let Some(values) = found.remove(&*slot.key) {
                        let proof = self.file.proof(&values);
                        rows.push(Pending {
                            slot,
                            proof,
                            values: table.transfer.converted_row(self.to, &values)?,
                        });
                    }
                }
                self.copied.keys.fetch_add(rows.len() as u64, Relaxed);
                for batch in batches(&rows) {
                    has_written |= self.write_batch(table, batch, on_conflict).await?;
                }
            }
        }
    }

    /// Writes the rows of one statement. If the database rejects them, it halves them until it can name a row.
    async fn write_batch(
        &self,
        table: &mut TableRows,
        batch: &[Pending<'_>],
        on_conflict: OnConflict,
    ) -> Result<bool, TablesError> {
        let mut rows: Vec<_> = batch.iter().collect();
        if table.compares_first {
            match table
                .transfer
                .differences(self.to, &values_of(&rows), Vec::new())
                .await
            {
                // The new type rejects a value, and the write will name its row.
                Err(TablesError::Sql(SqlError::Constraint { .. } | SqlError::Syntax { .. })) => {}
                differences => {
                    rows = self
                        .prove(table, &rows, differences?)?
                        .into_iter()
                        .map(|(row, _)| row)
                        .collect()
                }
            }
        }
        if on_conflict != OnConflict::Isolate
            && table.conflict.is_some()
            && !table.transfer.parent_key.is_empty()
        {
            let (ready, waiting) = self.with_parents(&table.transfer, rows).await?;
            if on_conflict == OnConflict::Postpone && !waiting.is_empty() {
                self.write_without_references(table, &waiting).await?;
            }
            rows = ready;
        }
        let mut parts = Vec::from_iter((!rows.is_empty()).then_some(rows.as_slice()));
        while let Some(part) = parts.pop() {
            // If this is cancelled, a row without a key may or may not have been added.
            let was_unknown = table.has_unknown_rows;
            table.has_unknown_rows |= !table.has_key();
            let error = match self.to.write(&table.transfer.to, &values_of(part)).await {
                Ok(stored) => {
                    self.read_back(table, part, stored).await?;
                    table.has_unknown_rows = was_unknown;
                    continue;
                }
                Err(TablesError::Sql(error)) if is_conflict(&error) || is_rejection(&error) => error,
                Err(error) => return Err(error),
            };
            table.has_unknown_rows = was_unknown;
            let named = if let [row] = part {
                table.transfer.from.in_row(&row.values)
            } else {
                String::new()
            };
            let why = format!(
                "the new database rejected a value of the table {}{named}: {error}",
                table.transfer.from.table
            );
            if part.len() > 1
                && (is_rejection(&error)
                    || on_conflict == OnConflict::Isolate && table.orphans < ISOLATED_MAX)
            {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            } else if is_rejection(&error) {
                return Err(TablesError::Refused(format!(
                    "{why}; give the table in the new database the schema that the app needs, or change the row in the old database"
                )));
            } else {
                table.orphans += usize::from(
                    part.len() == 1
                        && matches!(
                            error,
                            SqlError::Constraint {
                                kind: ConstraintKind::ForeignKey,
                                ..
                            }
                        ),
                );
                if part.len() == 1 || table.orphans == 0 {
                    table.conflict = Some(why);
                }
                if on_conflict == OnConflict::Postpone {
                    self.write_without_references(table, part).await?;
                }
            }
        }
        Ok(!rows.is_empty())
    }

    /// Splits the rows of a table that refers to itself. The first group has the rows whose ancestors are all in the new table
    /// or in that group.
    async fn with_parents<'r, 's>(
        &self,
        transfer: &Transfer,
        rows: Vec<&'r Pending<'s>>,
    ) -> Result<(Vec<&'r Pending<'s>>, Vec<&'r Pending<'s>>), TablesError> {
        let parent = |row: &Pending<'_>| {
            transfer
                .parent_key
                .iter()
                .map(|at| row.values[*at].clone())
                .collect::<Vec<_>>()
        };
        let identity = |key: &[SqlValue]| {
            let parts = transfer
                .to
                .key
                .iter()
                .zip(key)
                .map(|(at, value)| transfer.meanings[*at].canonical(value));
            encode(&parts.collect::<Vec<_>>())
        };
        let parents: Vec<_> = rows.iter().map(|row| parent(row)).collect();
        let (mut keys, mut known) = (parents.as_slice(), HashSet::new());
        while !keys.is_empty() {
            known.extend(
                self.to
                    .find(&transfer.to, &mut keys)
                    .await?
                    .iter()
                    .map(|row| identity(&row.key)),
            );
        }
        let mut children = HashMap::<_, Vec<_>>::new();
        let (mut ready, mut next) = (Vec::new(), 0);
        for (row, key) in rows.into_iter().zip(&parents) {
            let parent = identity(key);
            if key.contains(&SqlValue::Null)
                || known.contains(&parent)
                || parent == transfer.identity(&row.values)
            {
                ready.push(row);
            } else {
                children.entry(parent).or_default().push(row);
            }
        }
        while let Some(row) = ready.get(next) {
            let found = children.remove(&transfer.identity(&row.values));
            ready.extend(found.unwrap_or_default());
            next += 1;
        }
        Ok((ready, children.into_values().flatten().collect()))
    }

    async fn read_back(
        &self,
        table: &mut TableRows,
        rows: &[&Pending<'_>],
        stored: Vec<Vec<SqlValue>>,
    ) -> Result<(), TablesError> {
        let values = values_of(rows);
        self.copied.changed.fetch_add(rows.len() as u64, Relaxed);
        self.copied.bytes.fetch_add(
            values.iter().copied().flatten().map(SqlValue::len).sum::<usize>() as u64,
            Relaxed,
        );
        let differences = table.transfer.differences(self.to, &values, stored).await?;
        let mut differing = self.prove(table, rows, differences)?;
        // A row whose key is taken overwrites another row, which then differs too.
        differing.sort_by_key(|(_, difference)| *difference != Difference::Missing);
        for (row, difference) in differing {
            let refusal = table.transfer.refusal(&row.values, difference);
            match difference {
                // No update can change such a column, so the copy has to be deleted first.
                Difference::Column(at)
                    if table.has_key() && table.transfer.to.columns[at].is_always_numbered =>
                {
                    table.conflict = Some(refusal.to_string());
                }
                _ => return Err(refusal),
            }
        }
        Ok(())
    }

    /// Marks the rows without a difference as proven, and returns the others.
    fn prove<'r, 's>(
        &self,
        table: &mut TableRows,
        rows: &[&'r Pending<'s>],
        differences: Vec<Option<Difference>>,
    ) -> Result<Vec<(&'r Pending<'s>, Difference)>, TablesError> {
        let (mut proven, mut differing) = (Vec::with_capacity(rows.len()), Vec::new());
        for (row, difference) in rows.iter().zip(differences) {
            match difference {
                None => proven.push((row.slot, row.proof)),
                Some(difference) => differing.push((*row, difference)),
            }
        }
        table.ledger.set(self.file, &proven).map_err(file_error)?;
        Ok(differing)
    }

    async fn write_without_references(
        &self,
        table: &TableRows,
        rows: &[&Pending<'_>],
    ) -> Result<(), TablesError> {
        if table.transfer.postponed.is_empty() || !table.has_key() {
            return Ok(());
        }
        let mut rows: Vec<_> = rows.iter().map(|row| row.values.clone()).collect();
        for row in &mut rows {
            for at in &table.transfer.postponed {
                row[*at] = SqlValue::Null;
            }
        }
        match self
            .to
            .write(
                &table.transfer.to,
                &rows.iter().map(Vec::as_slice).collect::<Vec<_>>(),
            )
            .await
        {
            // The rows stay pending, and the next write reports the conflict that they have with all of their values.
            Ok(_) | Err(TablesError::Sql(SqlError::Constraint { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl TableRows {
    /// Returns whether a deletion has succeeded, and remembers it if a foreign key prevented it.
    pub(super) fn note_conflict(&mut self, deleted: Result<(), SqlError>) -> Result<bool, TablesError> {
        match deleted {
            Err(error @ SqlError::Constraint { .. }) => {
                let table = &self.transfer.to.table;
                self.conflict = Some(format!(
                    "rows that only the new database has cannot be deleted from its table {table}: {error}"
                ));
                Ok(false)
            }
            deleted => Ok(deleted.map(|()| true)?),
        }
    }
}

fn values_of<'r>(rows: &[&'r Pending<'_>]) -> Vec<&'r [SqlValue]> {
    rows.iter().map(|row| row.values.as_slice()).collect()
}

/// Splits rows into batches that fit into one statement.
fn batches<'r, 's>(mut rows: &'r [Pending<'s>]) -> Vec<&'r [Pending<'s>]> {
    let mut all = Vec::new();
    while !rows.is_empty() {
        let (mut bytes, mut params) = (0, 0);
        let fits = |row: &&Pending<'_>| {
            bytes += row.values.iter().map(SqlValue::len).sum::<usize>();
            params += row.values.len();
            bytes <= WRITE_BYTES && params <= PARAMS_LEN
        };
        let (batch, rest) = rows.split_at(rows.iter().take_while(fits).count().max(1));
        all.push(batch);
        rows = rest;
    }
    all
}

fn is_conflict(error: &SqlError) -> bool {
    // The other kind includes exclusion constraints, which are like unique keys.
    matches!(
        error,
        SqlError::Constraint {
            kind: ConstraintKind::Unique | ConstraintKind::ForeignKey | ConstraintKind::Other,
            ..
        }
    )
}

/// Whether the database will never accept one of the rows of a statement.
pub(super) fn is_rejection(error: &SqlError) -> bool {
    let is_refused = matches!(
        error,
        SqlError::Constraint { .. }
            | SqlError::Syntax { .. }
            | SqlError::Denied { .. }
            | SqlError::TooLarge { .. }
    );
    is_refused && !is_conflict(error)
}

pub(super) fn file_error(error: io::Error) -> TablesError {
    TablesError::Refused(format!(
        "the temporary file that lists the copied rows failed: {error}; let TMPDIR name a folder with space for the keys of \
         all rows on the leading controller"
    ))
}
