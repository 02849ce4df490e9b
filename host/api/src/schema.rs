//! Schema migrations of databases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file of SQL that runs once in a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SchemaFile {
    /// Its name, under which the database records it.
    pub name: String,
    /// Its statements.
    pub sql: String,
}

/// Runs schema migrations in a SQLite database of the host that answers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrateSchema {
    /// Full name of the provider.
    pub provider: String,
    /// Whether the database is not deployed yet, so that its file may be created.
    pub is_new: bool,
    /// The files, in their order.
    pub files: Vec<SchemaFile>,
    /// Only report which would run.
    pub dry_run: bool,
}

/// What became of schema migrations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigratedSchema {
    /// The files that ran.
    pub ran: Vec<String>,
    /// Why the others did not.
    pub error: Option<String>,
}
