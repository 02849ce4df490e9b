//! Finds out how the columns of a SQLite database store their times, and converts such times for a column of another form.
//!
//! SQLite has no type for times. Prisma writes milliseconds into a `DATETIME`, Django writes text, and Diesel writes text with
//! nanoseconds. Only the first rows of each table are read. A later value that does not fit the chosen type stops the copy.

use std::collections::BTreeMap;
use std::ops::Range;

use jiff::Timestamp;
use weft_capabilities::sql::SqlValue;
use weft_capabilities::sql::tables::{Column, Kind, Schema, SqlTables, Table, TablesError, Times, quoted};

use super::clock;
use super::names::Dialects;
use super::overlap::{ALONE, overlap};
use super::translation::named_type;
use super::values::instant;

/// The number of rows of a table that decide.
const SAMPLE_LEN: usize = 100;
/// The years 1979 to 2096 in seconds, and 1973 to 2286 in milliseconds.
const SECONDS: Range<u64> = 300_000_000..4_000_000_000;
const MILLISECONDS: Range<u64> = 100_000_000_000..10_000_000_000_000;
const NANOSECONDS_PER_DAY: i128 = 86_400_000_000_000;

/// Sets [`Column::times`] in the schema of a SQLite database that is copied to the Postgres schema `new`.
pub(super) async fn detect(
    database: &dyn SqlTables,
    old: &mut Schema,
    new: &Schema,
) -> Result<(), TablesError> {
    let dialects = Dialects {
        from: old.dialect,
        to: new.dialect,
    };
    let samples = old
        .tables
        .iter()
        .map(|table| sample(database, table, dialects.table(table, &new.tables), dialects));
    let found = overlap(ALONE, samples.collect()).await?;

    // A column without evidence is probably written by the same library as the other columns.
    let mut votes = BTreeMap::<Times, usize>::new();
    for times in found.iter().flatten().filter_map(|(_, times)| *times) {
        *votes.entry(times).or_default() += 1;
    }
    let usual = votes
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .unwrap_or_default()
        .0;

    for (table, found) in old.tables.iter_mut().zip(found) {
        for (at, times) in found {
            let column = &mut table.columns[at];
            column.times = match times {
                Some(Times::Integers) if column.kind == Kind::Other && usual == Times::Milliseconds => usual,
                // Prisma, which quotes all names, lets the default fill a new column, and writes milliseconds from then on.
                Some(Times::AsDeclared)
                    if column.is_quoted && column.default.is_some() && usual == Times::Milliseconds =>
                {
                    usual
                }
                Some(times) => times,
                None => usual,
            };
        }
    }
    Ok(())
}

/// The positions of the columns of times in `table`, each with the form of its first values.
async fn sample(
    database: &dyn SqlTables,
    table: &Table,
    new: Option<&Table>,
    dialects: Dialects,
) -> Result<Vec<(usize, Option<Times>)>, TablesError> {
    let has_times = |column: &Column| match column.kind {
        Kind::Other => named_type(column).is_some_and(is_instant),
        Kind::Integer => new
            .and_then(|new| dialects.column(column, new))
            .is_some_and(|new| is_instant(&new.base_type)),
        _ => false,
    };
    let positions: Vec<_> = (0..table.columns.len())
        .filter(|at| has_times(&table.columns[*at]))
        .collect();
    if positions.is_empty() {
        return Ok(Vec::new());
    }

    let names: Vec<_> = positions
        .iter()
        .map(|at| quoted(&table.columns[*at].name))
        .collect();
    let query = format!(
        "SELECT {} FROM {} NOT INDEXED LIMIT {SAMPLE_LEN}",
        names.join(", "),
        quoted(&table.name)
    );
    let rows = database.query(&query, Vec::new(), None).await?.rows;

    let forms = positions.into_iter().enumerate().map(|(nth, at)| {
        (
            at,
            form(&table.columns[at], rows.iter().filter_map(|row| row.get(nth))),
        )
    });
    Ok(forms.collect())
}

fn form<'v>(column: &Column, values: impl Iterator<Item = &'v SqlValue>) -> Option<Times> {
    let mut numbers = Vec::new();
    let mut texts = Vec::new();
    for value in values {
        match value {
            SqlValue::Integer(number) => numbers.push(number.unsigned_abs()),
            SqlValue::Text(text) => texts.push(text),
            _ => {}
        }
    }
    numbers.sort_unstable();

    let step = if named_type(column) == Some("date") {
        NANOSECONDS_PER_DAY
    } else {
        1_000
    };
    let fits = |text: &&String| instant(text).is_some_and(|nanoseconds| nanoseconds % step == 0);
    Some(match numbers.get(numbers.len() / 2) {
        Some(median) if SECONDS.contains(median) => Times::Seconds,
        Some(median) if MILLISECONDS.contains(median) => Times::Milliseconds,
        Some(_) => Times::Integers,
        None if column.default.as_deref().is_some_and(clock::is_number) => Times::Integers,
        None if texts.is_empty() => return None,
        None if texts.iter().all(fits) => Times::AsDeclared,
        None => Times::Text,
    })
}

pub(super) fn is_instant(base_type: &str) -> bool {
    matches!(base_type, "date" | "timestamp" | "timestamptz")
}

/// Converts a time between a number and text, if `column` needs the other form and that form holds the same instant.
pub(super) fn convert(value: &SqlValue, times: Times, column: &Column) -> Option<SqlValue> {
    let unit: i128 = match times {
        Times::Seconds => 1_000_000_000,
        Times::Milliseconds => 1_000_000,
        Times::AsDeclared | Times::Text | Times::Integers => return None,
    };

    match value {
        SqlValue::Integer(number) if is_instant(&column.base_type) => {
            let milliseconds = i64::try_from(i128::from(*number) * unit / 1_000_000).ok()?;
            Some(SqlValue::Text(
                Timestamp::from_millisecond(milliseconds).ok()?.to_string(),
            ))
        }
        // The column's default has written this text.
        SqlValue::Text(text) if column.kind == Kind::Integer => {
            let nanoseconds = instant(text).filter(|nanoseconds| nanoseconds % unit == 0)?;
            Some(SqlValue::Integer((nanoseconds / unit).try_into().ok()?))
        }
        _ => None,
    }
}
