//! Describes the schema of a database, for copies of its tables.
//!
//! A backend reports everything that its catalog holds about a table. Each part is in one of three groups: the fields of
//! [`Table`] describe it for every dialect, only [`Table::statements`] reproduce it, or nothing reproduces it. A backend
//! puts a part that it does not recognize into one of the last two groups, so that a copy can name it. This module must not
//! know why or when anything is copied.

mod token;

use std::collections::BTreeSet;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use self::token::{Token, calls, tokens, verb};
use super::{Sql, SqlError};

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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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
    #[default]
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
    /// Its sequences. SQLite has none.
    pub sequences: Vec<Sequence>,
    /// Its enumerated types. SQLite has none.
    pub enums: Vec<Enum>,
}

/// A table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// Its name.
    pub name: String,
    /// Whether SQLite's definition has the name in quotes. Statements then probably quote it too.
    pub is_quoted: bool,
    /// Whether it is a full-text index of SQLite, or a table in which such an index stores its data.
    pub is_virtual: bool,
    /// Whether its partitions store all of its rows.
    pub is_partitioned: bool,
    /// The tables from which it inherits, or of which it is a partition.
    pub inherits: Vec<String>,
    /// Whether the provider can [log its changes](super::changes).
    pub is_loggable: bool,
    /// Its columns, in order.
    pub columns: Vec<Column>,
    /// The columns of its primary key; empty if it has none.
    pub key: Vec<String>,
    /// The name of its primary key.
    pub key_name: Option<String>,
    /// Its unique constraints.
    pub uniques: Vec<Unique>,
    /// Its indexes on columns.
    pub indexes: Vec<Index>,
    /// Its foreign keys.
    pub references: Vec<Reference>,
    /// Its check constraints.
    pub checks: Vec<Check>,
    /// The statements that create it, with its indexes, in a database of the same dialect.
    pub statements: Vec<String>,
    /// The statements that complete it when all other tables exist.
    pub last_statements: Vec<String>,
    /// The parts that only those statements reproduce, such as `the index by_name`.
    pub dialect_only: Vec<String>,
    /// The parts that nothing reproduces, such as `the trigger audit`.
    pub others: Vec<String>,
    /// The kinds of properties that are not reproduced and do not change what a statement does, such as `comments`.
    pub incidentals: BTreeSet<String>,
}

/// A column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Whether SQLite's definition has the name in quotes.
    pub is_quoted: bool,
    /// The column's type, in the database's own spelling.
    pub declared: String,
    /// The name of that type in Postgres's catalog, such as `int4`. For a domain, it is the name of the underlying type.
    pub base_type: String,
    /// The kind of its values.
    pub kind: Kind,
    /// Whether it is declared `NOT NULL`.
    pub not_null: bool,
    /// The expression for the column's default value, written in the database's dialect.
    pub default: Option<String>,
    /// Whether the database numbers it (`AUTOINCREMENT`, serial, identity).
    pub auto_increment: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`, so that no update can set it.
    pub is_always_numbered: bool,
    /// The sequence that its default uses.
    pub sequence: Option<String>,
    /// Whether it is a generated column.
    pub generated: bool,
    /// The expression of a generated column of Postgres.
    pub generation: Option<String>,
    /// How a column of SQLite stores its times. The schema does not say that, so a copy derives it from the rows.
    pub times: Times,
}

/// The form of the values in a column of times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Times {
    /// Text that fits the declared type.
    #[default]
    AsDeclared,
    /// Text that the declared type would change or reject on Postgres, such as times with nanoseconds.
    Text,
    /// Integers of an unknown unit.
    Integers,
    /// Seconds since 1970.
    Seconds,
    /// Milliseconds since 1970.
    Milliseconds,
}

/// A unique constraint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unique {
    /// Its name.
    pub name: Option<String>,
    /// Its columns, in order.
    pub columns: Vec<String>,
}

/// A check constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// Its name.
    pub name: Option<String>,
    /// Its condition, written in the database's dialect.
    pub expression: String,
}

/// An index on columns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    /// Its name.
    pub name: String,
    /// Whether SQLite's definition has the name in quotes.
    pub is_quoted: bool,
    /// Its columns, in order.
    pub columns: Vec<String>,
    /// For each column, whether it is sorted in descending order.
    pub descending: Vec<bool>,
    /// Whether it is a unique index.
    pub unique: bool,
    /// The condition of a partial index, written in the database's dialect.
    pub condition: Option<String>,
}

/// A foreign key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reference {
    /// Its name.
    pub name: Option<String>,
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
    /// Whether a transaction can postpone the check until its commit.
    pub is_deferrable: bool,
    /// Whether the check is postponed by default.
    pub is_deferred: bool,
    /// Whether existing rows may violate it, because it is `NOT VALID` or `NOT ENFORCED`.
    pub is_unchecked: bool,
    /// Whether a partition has it from its partitioned table.
    pub is_inherited: bool,
}

/// A sequence of Postgres.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    /// Its name.
    pub name: String,
    /// The table that it belongs to.
    pub table: Option<String>,
    /// The statement that creates it. An identity has none, because it is created with its table.
    pub statement: Option<String>,
    /// The step between two of its numbers.
    pub increment: i64,
    /// Whether it counts in steps of 1 up to the largest number of its type, and then stops.
    pub is_plain: bool,
}

/// An enumerated type of Postgres.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enum {
    /// Its name.
    pub name: String,
    /// The statement that creates it.
    pub statement: String,
}

/// A part of a database that a copy of its tables does not include.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotCopied {
    /// Its kind and name, such as `the table audit.log`.
    pub description: String,
    /// Whether it holds data. Otherwise it is a definition, which the other database may have as well.
    pub is_data: bool,
    /// For an extension, the statements that create it.
    pub statements: Vec<String>,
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

impl Schema {
    /// The schema of an empty database.
    pub fn empty(dialect: Dialect) -> Self {
        Self {
            dialect,
            tables: Vec::new(),
            views: Vec::new(),
            sequences: Vec::new(),
            enums: Vec::new(),
        }
    }
}

impl Table {
    /// The column called `name`.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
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

/// A database whose tables can be copied.
pub trait SqlTables: Sql {
    /// The database's dialect.
    fn dialect(&self) -> Dialect;

    /// Reads the schema.
    fn schema(&self) -> BoxFuture<'_, Result<Schema, TablesError>>;

    /// Lists what the database has besides the parts of [`Self::schema`].
    fn not_copied(&self) -> BoxFuture<'_, Result<Vec<NotCopied>, TablesError>> {
        async { Ok(Vec::new()) }.boxed()
    }

    /// Returns when all writing statements that began before this call have ended.
    fn fence(&self) -> BoxFuture<'_, Result<(), TablesError>>;

    /// Names the sessions for which [`Self::fence`] would wait, if the database has sessions.
    fn writing_sessions(&self) -> BoxFuture<'_, Result<Vec<String>, SqlError>> {
        async { Ok(Vec::new()) }.boxed()
    }

    /// Whether a table has no rows.
    fn is_empty<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<bool, TablesError>> {
        async move {
            let any = format!("SELECT 1 FROM {} LIMIT 1", quoted(&table.name));
            Ok(self.query(&any, Vec::new(), None).await?.rows.is_empty())
        }
        .boxed()
    }
}
