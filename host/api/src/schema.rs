//! Schema migrations of databases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file of SQL that runs once in a database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SchemaFile {
    /// Its name, under which the database records it.
    pub name: String,
    /// Its statements.
    pub sql: String,
    /// The digest that versions up to 0.2 recorded for this file, if they read it differently. It is accepted too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_digest: Option<String>,
    /// Whether versions up to 0.2 skipped this file. In a database of such a version, it runs only after a confirmation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_skipped: bool,
    /// Why the file was not understood. The deploy is refused with this text if the file would have to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// What happens to files that an earlier version of Weft skipped in a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SkippedFiles {
    /// The files run.
    Run,
    /// The files are recorded as having run, because their changes were made in another way.
    Record,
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
    /// What happens to files that an earlier version skipped. Without it, they stay skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedFiles>,
}

/// What became of schema migrations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigratedSchema {
    /// The files that ran.
    pub ran: Vec<String>,
    /// Why the others did not.
    pub error: Option<String>,
    /// Whether a new database had no tables before the files ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_empty: bool,
    /// Files that were recorded without running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<String>,
    /// Warnings about files that an earlier version skipped or read differently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
