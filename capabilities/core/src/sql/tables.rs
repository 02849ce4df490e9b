//! Copies tables from one database to another, also between dialects.
//!
//! Owns the description of a schema, its translation to another dialect ([`plan()`]), and how rows are read, compared
//! and written by key ([`SqlTables`]). A backend provides its schema, and the SQL that differs. It must not know why or
//! when anything is copied.

mod ddl;
mod expression;
mod plan;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use self::ddl::statements;
pub use self::expression::{Token, calls, tokens, verb};
pub use self::plan::{TablePlan, plan};
use super::{RESULT_BYTES_MAX, Sql, SqlError, SqlValue};

/// The maximum number of parameters of one statement that writes rows. It keeps the text far below
/// [`super::STATEMENT_LEN_MAX`].
const PARAMS_LEN: usize = 4_000;
/// The maximum number of rows that one statement deletes.
const DELETE_LEN: usize = 100;
/// The maximum number of bytes of values in one statement that writes rows.
const WRITE_BYTES: usize = 2 << 20;

/// An SQL dialect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// SQLite's.
    Sqlite,
    /// Postgres's.
    Postgres,
}

impl Dialect {
    /// The name of the database, for messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "Postgres",
        }
    }
}

/// The kind of a column's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Integers of up to 64 bits.
    Integer,
    /// Floating-point numbers.
    Real,
    /// Text.
    Text,
    /// Bytes.
    Blob,
    /// Truth values.
    Boolean,
    /// Decimal numbers of any precision.
    Numeric,
    /// A type that is specific to one database.
    Other,
}

/// The schema of a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    /// The dialect of its expressions and types.
    pub dialect: Dialect,
    /// Its tables.
    pub tables: Vec<Table>,
    /// The names of its views, and of other relations with rows.
    pub views: Vec<String>,
}

/// A table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// Its name.
    pub name: String,
    /// Its columns, in order.
    pub columns: Vec<Column>,
    /// The columns of its primary key; empty if it has none.
    pub key: Vec<String>,
    /// Its unique constraints, each with its columns.
    pub uniques: Vec<Vec<String>>,
    /// Plain indexes.
    pub indexes: Vec<Index>,
    /// Its foreign keys.
    pub references: Vec<Reference>,
    /// The table's check constraints, written in the database's dialect.
    pub checks: Vec<String>,
    /// Names of its other parts: triggers, indexes on expressions.
    pub others: Vec<String>,
}

/// A column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The column's type, in the database's own spelling.
    pub declared: String,
    /// The kind of its values.
    pub kind: Kind,
    /// Whether it is declared `NOT NULL`.
    pub not_null: bool,
    /// The expression for the column's default value, written in the database's dialect.
    pub default: Option<String>,
    /// Whether the database numbers it (`AUTOINCREMENT`, identity).
    pub auto_increment: bool,
    /// Whether it is a generated column.
    pub generated: bool,
}

/// An index on columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index {
    /// Its name.
    pub name: String,
    /// Its columns, in order.
    pub columns: Vec<String>,
    /// Whether it is a unique index.
    pub unique: bool,
}

/// A foreign key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// Columns of this table.
    pub columns: Vec<String>,
    /// The referenced table.
    pub table: String,
    /// The referenced columns; empty for the primary key.
    pub to: Vec<String>,
    /// The action when the referenced row is deleted, as in SQL.
    pub on_delete: String,
    /// The action when the referenced key changes.
    pub on_update: String,
}

/// A part of a database that a copy of its tables does not include.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotCopied {
    /// Its kind and name, such as `the table audit.log`.
    pub description: String,
    /// Whether it holds data. Otherwise it is a definition, which the other database may have as well.
    pub is_data: bool,
}

/// One page of a table's rows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TablePage {
    /// The rows, each with one value for every column of the table.
    pub rows: Vec<Vec<SqlValue>>,
    /// The cursor of the next page, if there may be one.
    pub cursor: Option<Vec<SqlValue>>,
}

/// Why copying tables failed.
#[derive(Debug, thiserror::Error)]
pub enum TablesError {
    /// The target database can't hold the data or the schema. Retrying does not help.
    #[error("{0}")]
    Refused(String),
    /// A statement failed.
    #[error(transparent)]
    Sql(#[from] SqlError),
}

impl Table {
    /// The column called `name`.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The primary key of a row.
    pub fn key_of(&self, row: &[SqlValue]) -> Vec<SqlValue> {
        let columns = self.columns.iter().zip(row);
        let value = |name: &String| {
            let mut columns = columns.clone();
            let found = columns.find(|(column, _)| column.name == *name);
            found.map_or(SqlValue::Null, |(_, value)| value.clone())
        };
        self.key.iter().map(value).collect()
    }

    /// The column that the database numbers, if there is one.
    pub fn auto_increment(&self) -> Option<&Column> {
        self.columns.iter().find(|column| column.auto_increment)
    }

    fn refused(&self, column: &Column, why: &str) -> TablesError {
        let (table, column) = (&self.name, &column.name);
        TablesError::Refused(format!("the column {column} of the table {table} {why}"))
    }
}

/// Quotes a name for use in SQL.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes names and joins them with commas.
pub fn listed(names: &[String]) -> String {
    let quoted: Vec<_> = names.iter().map(|name| quoted(name)).collect();
    quoted.join(", ")
}

/// A database whose tables can be copied. Tables are given as [`plan()`] returns them, and values match the kinds of
/// their columns.
pub trait SqlTables: Sql {
    /// The database's dialect.
    fn dialect(&self) -> Dialect;

    /// Reads the schema.
    fn schema(&self) -> BoxFuture<'_, Result<Schema, TablesError>>;

    /// Lists what the database has besides the tables of [`Self::schema`].
    fn not_copied(&self) -> BoxFuture<'_, Result<Vec<NotCopied>, TablesError>> {
        async { Ok(Vec::new()) }.boxed()
    }

    /// Returns when all writing statements that began before this call have ended.
    fn fence(&self) -> BoxFuture<'_, Result<(), TablesError>>;

    /// The last number that the database assigned in a table, if it assigns any.
    fn last_number<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<Option<i64>, TablesError>>;

    /// Makes the database continue numbering after `last`.
    fn set_last_number<'a>(&'a self, table: &'a Table, last: i64) -> BoxFuture<'a, Result<(), TablesError>>;

    /// Returns the expression that reads a column. `column` is the column's name, qualified with the table's name.
    fn reading(&self, kind: Kind, column: &str) -> String;

    /// Returns the column that identifies rows in a table without a key, and an expression for the first parameter with
    /// that column's type.
    fn row_id(&self) -> (&'static str, &'static str);

    /// Why this database can't store a value; `None` if it can.
    fn unsupported_reason(&self, value: &SqlValue) -> Option<&'static str>;

    /// The text between the columns and the values of an `INSERT`.
    fn overriding(&self) -> &'static str {
        ""
    }

    /// Creates tables in one transaction. If `keep` is false, it is rolled back: a dry run.
    fn create<'a>(&'a self, tables: &'a [TablePlan], keep: bool) -> BoxFuture<'a, Result<(), TablesError>> {
        async move {
            let mut transaction = self.begin(None).await?;
            for planned in tables.iter().filter(|planned| planned.create) {
                for statement in statements(&planned.table, planned.from, self.dialect()) {
                    let done = transaction.execute(&statement, Vec::new()).await;
                    done.map_err(|error| target_error(&planned.table, error))?;
                }
            }
            if keep {
                transaction.commit().await?
            } else {
                transaction.rollback().await?
            }
            Ok(())
        }
        .boxed()
    }

    /// Whether a table has no rows.
    fn is_empty<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<bool, TablesError>> {
        async move {
            let any = format!("SELECT 1 FROM {} LIMIT 1", quoted(&table.name));
            Ok(self.query(&any, Vec::new(), None).await?.rows.is_empty())
        }
        .boxed()
    }

    /// Reads a page of a table, in the order of its key, if it has one.
    fn page<'a>(
        &'a self,
        table: &'a Table,
        after: Option<&'a [SqlValue]>,
        limit: usize,
    ) -> BoxFuture<'a, Result<TablePage, TablesError>> {
        async move {
            let keyless = table.key.is_empty();
            let (row_id, row_param) = self.row_id();
            let (mut of_key, mut at) = (of_table(&table.key).join(", "), params(1, table.key.len()));
            let mut columns = self.columns(table);
            if keyless {
                (of_key, at) = (row_id.to_owned(), row_param.to_owned());
                columns.push(format!("CAST({row_id} AS TEXT)"));
            }
            let columns = columns.join(", ");
            let after_key = after.map_or(String::new(), |_| format!("WHERE ({of_key}) > ({at})"));
            let (from, mut limit) = (quoted(&table.name), limit.max(1));
            loop {
                let text =
                    format!("SELECT {columns} FROM {from} AS s {after_key} ORDER BY {of_key} LIMIT {limit}");
                let params = after.map(<[_]>::to_vec).unwrap_or_default();
                let mut rows = match self.query(&text, params, None).await {
                    Ok(rows) => rows.rows,
                    Err(SqlError::TooLarge { .. }) if limit > 1 => {
                        limit = limit.div_ceil(4);
                        continue;
                    }
                    Err(SqlError::TooLarge { .. }) => return Err(too_large(table)),
                    Err(error) => return Err(error.into()),
                };
                let is_over = rows.len() < limit;
                let mut cursor = None;
                for row in &mut rows {
                    if keyless {
                        cursor = row.pop().map(|name| vec![name]);
                    }
                    fit(table, row)?;
                }
                if !keyless {
                    cursor = rows.last().map(|row| table.key_of(row));
                }
                let cursor = cursor.filter(|_| !is_over);
                return Ok(TablePage { rows, cursor });
            }
        }
        .boxed()
    }

    /// Reads the rows that have one of `keys`.
    fn find<'a>(
        &'a self,
        table: &'a Table,
        keys: &'a [Vec<SqlValue>],
    ) -> BoxFuture<'a, Result<Vec<Vec<SqlValue>>, TablesError>> {
        async move {
            if keys.is_empty() {
                return Ok(Vec::new());
            }
            let (columns, from) = (self.columns(table).join(", "), quoted(&table.name));
            let (which, params) = which(table, keys);
            let text = format!("SELECT {columns} FROM {from} AS s WHERE {which}");
            match self.query(&text, params, None).await {
                Ok(mut found) => {
                    found.rows.iter_mut().try_for_each(|row| fit(table, row))?;
                    Ok(found.rows)
                }
                Err(SqlError::TooLarge { .. }) if keys.len() > 1 => {
                    let (first, second) = keys.split_at(keys.len() / 2);
                    let mut rows = self.find(table, first).await?;
                    rows.extend(self.find(table, second).await?);
                    Ok(rows)
                }
                Err(SqlError::TooLarge { .. }) => Err(too_large(table)),
                Err(error) => Err(error.into()),
            }
        }
        .boxed()
    }

    /// Writes rows, and replaces those with the same key.
    fn write<'a>(
        &'a self,
        table: &'a Table,
        rows: &'a [Vec<SqlValue>],
    ) -> BoxFuture<'a, Result<(), TablesError>> {
        async move {
            for row in rows {
                for (column, value) in table.columns.iter().zip(row) {
                    if let Some(why) = self.unsupported_reason(value) {
                        let key = shown(&table.key_of(row));
                        let row = if key.is_empty() {
                            key
                        } else {
                            format!(" in the row {key}")
                        };
                        let why =
                            format!("has {why}{row}: change the value or delete the row in the old database");
                        return Err(table.refused(column, &why));
                    }
                }
            }
            for rows in batches(table, rows) {
                let (statement, params) = insert(table, rows, self.overriding());
                let done = self.execute(&statement, params, None).await;
                done.map_err(|error| target_error(table, error))?;
            }
            Ok(())
        }
        .boxed()
    }

    /// Deletes the rows that have one of `keys`.
    fn delete<'a>(
        &'a self,
        table: &'a Table,
        keys: &'a [Vec<SqlValue>],
    ) -> BoxFuture<'a, Result<(), TablesError>> {
        async move {
            for keys in keys.chunks(DELETE_LEN) {
                let (which, params) = which(table, keys);
                let text = format!("DELETE FROM {} AS s WHERE {which}", quoted(&table.name));
                self.execute(&text, params, None).await?;
            }
            Ok(())
        }
        .boxed()
    }

    /// Deletes all rows.
    fn clear<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<(), TablesError>> {
        async move {
            let text = format!("DELETE FROM {}", quoted(&table.name));
            self.execute(&text, Vec::new(), None).await?;
            Ok(())
        }
        .boxed()
    }

    /// The expressions that read the columns of a table.
    fn columns(&self, table: &Table) -> Vec<String> {
        let columns = table.columns.iter();
        let read = columns.map(|column| self.reading(column.kind, &format!("s.{}", quoted(&column.name))));
        read.collect()
    }
}

fn of_table(names: &[String]) -> Vec<String> {
    names.iter().map(|name| format!("s.{}", quoted(name))).collect()
}

/// The placeholders `$first, ...`.
fn params(first: usize, count: usize) -> String {
    let all: Vec<_> = (first..first + count).map(|n| format!("${n}")).collect();
    all.join(", ")
}

fn which(table: &Table, keys: &[Vec<SqlValue>]) -> (String, Vec<SqlValue>) {
    let len = table.key.len();
    let each = (0..keys.len()).map(|n| params(n * len + 1, len));
    let text = match len {
        1 => {
            let each: Vec<_> = each.collect();
            format!("{} IN ({})", of_table(&table.key).join(", "), each.join(", "))
        }
        _ => {
            // SQLite accepts no list of rows here, and can use its index for this form.
            let columns = of_table(&table.key);
            let row = |row: String| {
                let parts = columns.iter().zip(row.split(", "));
                let parts: Vec<_> = parts
                    .map(|(column, param)| format!("{column} = {param}"))
                    .collect();
                format!("({})", parts.join(" AND "))
            };
            let rows: Vec<_> = each.map(row).collect();
            balanced(&rows)
        }
    };
    (text, keys.concat())
}

/// Joins terms with `OR` as a balanced tree, because SQLite limits the depth of an expression.
fn balanced(terms: &[String]) -> String {
    match terms {
        [] => "FALSE".to_owned(),
        [term] => term.clone(),
        _ => {
            let (first, second) = terms.split_at(terms.len() / 2);
            format!("({} OR {})", balanced(first), balanced(second))
        }
    }
}

/// Splits rows into batches that fit into one statement.
fn batches<'r>(
    table: &Table,
    mut rows: &'r [Vec<SqlValue>],
) -> impl Iterator<Item = &'r [Vec<SqlValue>]> + use<'r> {
    let rows_max = (PARAMS_LEN / table.columns.len().max(1)).max(1);
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |row: &&Vec<SqlValue>| {
            bytes += row.iter().map(SqlValue::len).sum::<usize>();
            bytes <= WRITE_BYTES
        };
        let count = rows.iter().take(rows_max).take_while(fits).count();
        let (batch, rest) = rows.split_at_checked(count.max(1))?;
        rows = rest;
        Some(batch)
    })
}

fn insert(table: &Table, rows: &[Vec<SqlValue>], overriding: &str) -> (String, Vec<SqlValue>) {
    let names: Vec<_> = table.columns.iter().map(|column| column.name.clone()).collect();
    let len = names.len();
    let values: Vec<_> = (0..rows.len())
        .map(|n| format!("({})", params(n * len + 1, len)))
        .collect();
    let mut text = format!(
        "INSERT INTO {} ({}) {overriding} VALUES {}",
        quoted(&table.name),
        listed(&names),
        values.join(", ")
    );
    if !table.key.is_empty() {
        let others = names.iter().filter(|name| !table.key.contains(name));
        let set: Vec<_> = others
            .map(|name| format!("{0} = excluded.{0}", quoted(name)))
            .collect();
        let act = match set.as_slice() {
            [] => "NOTHING".to_owned(),
            set => format!("UPDATE SET {}", set.join(", ")),
        };
        text.push_str(&format!(" ON CONFLICT ({}) DO {act}", listed(&table.key)));
    }
    (text, rows.concat())
}

/// Checks a row's values against the kinds of their columns, and converts them to the form that both databases share.
fn fit(table: &Table, row: &mut [SqlValue]) -> Result<(), TablesError> {
    for (at, column) in table.columns.iter().enumerate() {
        let Some(value) = row.get_mut(at) else { break };
        let is_key = table.key.contains(&column.name);
        let found = std::mem::replace(value, SqlValue::Null);
        *value = match (column.kind, found) {
            (_, SqlValue::Null) if is_key => Err("no value"),
            (_, SqlValue::Null) => Ok(SqlValue::Null),
            (Kind::Integer, value @ SqlValue::Integer(_))
            | (Kind::Real, value @ SqlValue::Real(_))
            | (Kind::Text | Kind::Other, value @ SqlValue::Text(_))
            | (Kind::Blob, value @ SqlValue::Blob(_))
            | (Kind::Numeric, value @ SqlValue::Text(_))
            | (Kind::Boolean, value @ SqlValue::Boolean(_)) => Ok(value),
            (Kind::Text | Kind::Other, SqlValue::Blob(bytes)) => text(&bytes),
            (Kind::Numeric, SqlValue::Integer(number)) => Ok(SqlValue::Text(number.to_string())),
            (Kind::Numeric, SqlValue::Real(number)) if number.is_finite() => {
                // Without an exponent, like in Postgres.
                let number = if number == 0.0 { 0.0 } else { number };
                Ok(SqlValue::Text(format!("{number}")))
            }
            (Kind::Integer, _) => Err("a value that is not an integer"),
            (Kind::Real | Kind::Numeric, _) => Err("a value that is not a number"),
            (Kind::Text | Kind::Other, _) => Err("a value that is not text"),
            (Kind::Blob, _) => Err("a value that is not a blob"),
            (Kind::Boolean, _) => Err("a value that is neither true nor false"),
        }
        .map_err(|why| {
            let why = format!(
                "has {why}, which the new database does not accept in that column: change the value or delete the row \
                 in the old database"
            );
            table.refused(column, &why)
        })?;
    }
    Ok(())
}

fn text(bytes: &Bytes) -> Result<SqlValue, &'static str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(SqlValue::Text(text.to_owned())),
        Err(_) => Err("a string that is not UTF-8"),
    }
}

fn shown(key: &[SqlValue]) -> String {
    let value = |value: &SqlValue| match value {
        SqlValue::Integer(number) => number.to_string(),
        SqlValue::Text(text) => text.clone(),
        other => format!("{other:?}"),
    };
    let values: Vec<_> = key.iter().map(value).collect();
    values.join(", ")
}

fn too_large(table: &Table) -> TablesError {
    TablesError::Refused(format!(
        "a row of the table {} has more than {} MiB: shrink or delete the row in the old database",
        table.name,
        RESULT_BYTES_MAX >> 20
    ))
}

/// Classifies an error of the target database as temporary or permanent. Violations of unique and foreign keys count as
/// temporary, because tables are read one after the other.
fn target_error(table: &Table, error: SqlError) -> TablesError {
    use super::ConstraintKind as C;
    let is_final = match &error {
        SqlError::Constraint { kind, .. } => !matches!(kind, C::Unique | C::ForeignKey),
        SqlError::Syntax { .. } | SqlError::Denied { .. } | SqlError::TooLarge { .. } => true,
        _ => false,
    };
    if is_final {
        TablesError::Refused(format!(
            "the table {} can't be created or filled in the new database: {error}; create the table in the new \
             database yourself with the schema that the app needs, or fix the rejected rows in the old database",
            table.name
        ))
    } else {
        error.into()
    }
}
