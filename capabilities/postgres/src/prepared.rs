//! The prepared statements of one connection, and when they are dropped.
//!
//! A prepared statement keeps the types that its parameters had. After a column has been widened, the server would still
//! round each value to the former type, without an error. So all statements are dropped when the host learns of a change
//! of the schema ([`crate::notifications`]), and statements with parameters expire. A value that
//! would be rounded never meets a type from the cache.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_postgres::Statement;
use tokio_postgres::types::Type;
use weft_capabilities::sql::jobs::SHORT_LIVED_PLAN;
use weft_capabilities::sql::{SqlError, SqlValue};

use crate::formats::Formats;
use crate::param;
use crate::standalone::Standalone;
use crate::statement::Kind;

/// The maximum number of prepared statements of a connection. Each has a plan in the server's memory.
const STATEMENTS_MAX: usize = 128;
/// The longest statement that is cached: together they take half a megabyte.
const STATEMENT_KEPT_LEN_MAX: usize = 4 << 10;
/// How long a statement that ends with [`SHORT_LIVED_PLAN`] stays prepared.
const SHORT_PLAN_LIFE: Duration = Duration::from_secs(1);
/// How long a statement with parameters stays prepared. This limits the effect of a change that was not announced.
const PARAMETER_TYPES_LIFE: Duration = Duration::from_secs(30);

/// A prepared statement, and the properties of its text.
#[derive(Clone)]
pub(crate) struct Prepared {
    /// `None` if only its description is kept, as behind a pooler. Its text is then sent each time.
    pub(crate) statement: Option<Statement>,
    pub(crate) params: Vec<Type>,
    pub(crate) columns: Vec<(String, Type)>,
    /// The formats of its columns, unless all are binary.
    pub(crate) formats: Option<Formats>,
    /// The digest of its [columns](crate::columns).
    pub(crate) digest: Option<u64>,
    pub(crate) kind: Kind,
    pub(crate) leaves_no_state: bool,
    pub(crate) standalone: Standalone,
}

impl Prepared {
    /// Checks that the parameters fit.
    pub(crate) fn check(&self, params: &[SqlValue]) -> Result<(), SqlError> {
        param::check(&self.params, params)
    }
}

struct Entry {
    prepared: Arc<Prepared>,
    last_use: u64,
    expires: Option<Instant>,
}

/// The cache of one connection. The statement that was used least recently makes room for a new one.
#[derive(Default)]
pub(crate) struct PreparedStatements {
    entries: HashMap<String, Entry>,
    uses: u64,
    /// The number of schema changes that the host knew when the entries were prepared.
    schema_changes: u64,
}

impl PreparedStatements {
    /// Returns the statement for `text` if it is still valid, now that the host knows of `schema_changes` changes.
    pub(crate) fn get(&mut self, text: &str, schema_changes: u64) -> Option<&Arc<Prepared>> {
        if std::mem::replace(&mut self.schema_changes, schema_changes) != schema_changes {
            self.clear();
        }
        self.uses += 1;
        let entry = self.entries.get_mut(text)?;
        entry.last_use = self.uses;
        let is_valid = entry.expires.is_none_or(|expires| Instant::now() < expires);
        is_valid.then_some(&entry.prepared)
    }

    /// Forgets the statement for `text` if its types would round one of `params`, because a column may have become wider unannounced.
    pub(crate) fn forget_if_rounding(&mut self, text: &str, params: &[SqlValue]) {
        if self
            .peek(text)
            .is_some_and(|kept| param::would_round(&kept.params, params))
        {
            self.remove(text);
        }
    }

    /// Returns the entry for `text` even if it has expired, for the properties that depend only on the text.
    pub(crate) fn peek(&self, text: &str) -> Option<&Prepared> {
        Some(&self.entries.get(text)?.prepared)
    }

    /// How `text` runs outside a transaction, if it has an entry and may run there. That depends only on the text.
    pub(crate) fn standalone(&self, text: &str) -> Option<Standalone> {
        let prepared = self.peek(text)?;
        (prepared.kind != Kind::SetsLocally).then_some(prepared.standalone)
    }

    /// Keeps a statement, unless its text is too long.
    pub(crate) fn insert(&mut self, text: &str, prepared: Arc<Prepared>) {
        if text.len() > STATEMENT_KEPT_LEN_MAX {
            return;
        }
        if self.entries.len() >= STATEMENTS_MAX && !self.entries.contains_key(text) {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.last_use);
            if let Some(oldest) = oldest.map(|(text, _)| text.clone()) {
                self.entries.remove(&oldest);
            }
        }
        let life = if text.ends_with(SHORT_LIVED_PLAN) {
            Some(SHORT_PLAN_LIFE)
        } else {
            (prepared.statement.is_some() && !prepared.params.is_empty()).then_some(PARAMETER_TYPES_LIFE)
        };
        let entry = Entry {
            prepared,
            last_use: self.uses,
            expires: life.map(|life| Instant::now() + life),
        };
        self.entries.insert(text.to_owned(), entry);
    }

    pub(crate) fn remove(&mut self, text: &str) {
        self.entries.remove(text);
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}
