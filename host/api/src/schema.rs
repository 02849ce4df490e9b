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
    /// The digest that versions up to 0.2 recorded for this file, if they parsed it differently. Both digests are
    /// accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_digest: Option<String>,
    /// Whether versions up to 0.2 skipped this file. In a database that such a version set up, the file runs only after
    /// confirmation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_skipped: bool,
    /// Why the file could not be parsed. If the file needs to run, the deploy is rejected with this message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// How to handle files that an earlier version of Weft skipped in a database.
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
    /// Only report which files would run.
    pub dry_run: bool,
    /// How to handle files that may have run without a record in the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedFiles>,
}

/// The result of running schema migrations.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigratedSchema {
    /// The files that ran.
    pub ran: Vec<String>,
    /// The error that prevented the remaining files from running.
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
