//! Makes the new database continue numbering where the old one has stopped.

use std::collections::HashSet;

use weft_capabilities::sql::tables::{Column, Dialect, Kind, Schema, Sequence, TablesError, quoted, tokens};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::database::Database;
use super::rows::is_rejection;
use super::transfer::Transfer;

/// The state of a sequence, as `setval` takes it.
#[derive(Debug, Clone, Copy)]
struct Position {
    last: i64,
    /// Whether `last` has been given out. Otherwise it is the next number.
    is_called: bool,
}

impl Position {
    fn after(last: i64) -> Self {
        Self {
            last,
            is_called: true,
        }
    }

    fn next(self, increment: i64) -> i128 {
        i128::from(self.last) + if self.is_called { increment.into() } else { 0 }
    }
}

/// A database and its schema.
#[derive(Clone, Copy)]
pub(super) struct Numbered<'n> {
    pub database: &'n Database<'n>,
    pub schema: &'n Schema,
}

impl<'n> Numbered<'n> {
    fn sequence(self, name: Option<&String>) -> Option<&'n Sequence> {
        self.schema
            .sequences
            .iter()
            .find(|sequence| Some(&sequence.name) == name)
    }

    async fn position(self, sequence: &Sequence) -> Result<Position, TablesError> {
        let query = format!("SELECT last_value, is_called FROM {}", quoted(&sequence.name));
        match self
            .database
            .sql
            .query(&query, Vec::new(), None)
            .await?
            .rows
            .concat()[..]
        {
            [SqlValue::Integer(last), SqlValue::Boolean(is_called)] => Ok(Position { last, is_called }),
            _ => Err(TablesError::Refused(format!(
                "the sequence {} has no state",
                sequence.name
            ))),
        }
    }

    async fn largest(self, table: &str, column: &Column) -> Result<Option<i64>, SqlError> {
        self.database
            .number(
                &format!("SELECT max({}) FROM {}", quoted(&column.name), quoted(table)),
                Vec::new(),
            )
            .await
    }

    /// Whether a table of SQLite never reuses numbers. Its last number is then in `sqlite_sequence`.
    fn remembers(self, table: &str) -> bool {
        let table = self.schema.tables.iter().find(|other| other.name == table);
        let created = table.and_then(|table| table.statements.first());
        self.schema.dialect == Dialect::Sqlite
            && created.is_some_and(|text| tokens(text).iter().any(|token| token.is("AUTOINCREMENT")))
    }

    /// The last number of a column without a sequence.
    async fn last_number(self, table: &str, column: &Column) -> Result<Option<i64>, SqlError> {
        let mut last = self.largest(table, column).await?;
        if column.auto_increment && self.remembers(table) {
            let query = "SELECT seq FROM sqlite_sequence WHERE name = $1 COLLATE NOCASE";
            last = last.max(
                self.database
                    .number(query, vec![SqlValue::Text(table.to_owned())])
                    .await?,
            );
        }
        Ok(last)
    }

    /// Sets the state of a sequence. Unless `may_rewind`, a sequence that is further ahead stays there.
    async fn set(self, sequence: &Sequence, position: Position, may_rewind: bool) -> Result<(), TablesError> {
        let step = sequence.increment;
        if !may_rewind
            && (position.next(step) - self.position(sequence).await?.next(step)).signum()
                != step.signum().into()
        {
            return Ok(());
        }
        let params = vec![
            SqlValue::Text(quoted(&sequence.name)),
            SqlValue::Integer(position.last),
            SqlValue::Boolean(position.is_called),
        ];
        match self
            .database
            .sql
            .query("SELECT setval($1::text::regclass, $2, $3)", params, None)
            .await
        {
            Err(error) if is_rejection(&error) => Err(TablesError::Refused(format!(
                "the sequence {} of the new database cannot continue at {}: {error}",
                sequence.name, position.last
            ))),
            set => Ok(set.map(drop)?),
        }
    }

    async fn set_last_number(self, table: &str, last: i64) -> Result<(), SqlError> {
        let (sql, params) = (
            self.database.sql,
            vec![SqlValue::Text(table.to_owned()), SqlValue::Integer(last)],
        );
        let update = "UPDATE sqlite_sequence SET seq = $2 WHERE name = $1 COLLATE NOCASE";
        if sql.execute(update, params.clone(), None).await?.rows_affected == 0 {
            sql.execute(
                "INSERT INTO sqlite_sequence (name, seq) VALUES ($1, $2)",
                params,
                None,
            )
            .await?;
        }
        Ok(())
    }
}

/// Copies the state of every sequence and of every numbered column. `is_created` tells whether the copy has created a sequence.
pub(super) async fn copy(
    from: Numbered<'_>,
    to: Numbered<'_>,
    transfers: &[&Transfer],
    is_created: impl Fn(&Sequence) -> bool,
) -> Result<(), TablesError> {
    // A sequence without a table may have other users in the new database, and two columns may share a sequence.
    let mut done = HashSet::new();
    let mut may_rewind = |sequence: &Sequence| {
        done.insert(sequence.name.clone()) && (sequence.table.is_some() || is_created(sequence))
    };
    let mut copied = HashSet::new();
    for transfer in transfers {
        for (old, new) in transfer.from.columns.iter().zip(&transfer.to.columns) {
            let (source, target) = (
                from.sequence(old.sequence.as_ref()),
                to.sequence(new.sequence.as_ref()),
            );
            if target.is_none() && !(new.auto_increment && to.remembers(&transfer.to.table)) {
                continue;
            }
            let position = match source {
                Some(source) => Some(from.position(source).await?),
                None if old.kind == Kind::Integer => from
                    .last_number(&transfer.from.table, old)
                    .await?
                    .map(Position::after),
                None => None,
            };
            match (position, target) {
                (Some(position), Some(target)) => {
                    to.set(target, position, may_rewind(target) && source.is_some())
                        .await?;
                    copied.extend(
                        source
                            .filter(|source| source.name == target.name)
                            .map(|source| &source.name),
                    );
                }
                (Some(Position { last, is_called }), None) => {
                    to.set_last_number(&transfer.to.table, last.saturating_sub((!is_called).into()))
                        .await?;
                }
                (None, _) => {}
            }
        }
    }
    for source in from
        .schema
        .sequences
        .iter()
        .filter(|source| !copied.contains(&source.name))
    {
        if let Some(target) = to.sequence(Some(&source.name)) {
            to.set(
                target,
                from.position(source).await?,
                may_rewind(target) && target.table == source.table,
            )
            .await?;
        }
    }
    Ok(())
}
