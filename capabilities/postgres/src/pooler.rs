//! The settings of sessions, and how they are made behind a pooler such as PgBouncer.
//!
//! A pooler refuses or ignores the settings of a login, and may give each transaction another connection to the server. So
//! each statement runs in a transaction that has the settings, and nothing outlasts that: not even a prepared statement.

use std::time::Duration;

use tokio_postgres::types::{Kind, Type};
use tokio_postgres::{Client, Error, SimpleQueryMessage};
use weft_capabilities::sql::execution::TIME_DEFAULT;

use crate::time_zone::SessionZone;
use crate::{pool_variables, reset};

/// The types of a database that a session looks up when it is opened, with one to three queries each.
const TYPES: &str = "SELECT t.oid FROM pg_catalog.pg_type t LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem WHERE t.oid > 10000";
const WITHOUT_ROWS: &str = "'c' NOT IN (t.typtype, coalesce(e.typtype, 'b'))";
/// The limit leaves out the types of rows first.
const ORDER: &str = "ORDER BY 'c' IN (t.typtype, coalesce(e.typtype, 'b')), e.oid IS NOT NULL LIMIT 1000";

/// The server's own timeouts, for when this host can't cancel a statement, and the forms of values.
fn settings(time: Duration, zone: SessionZone) -> Vec<String> {
    let mut settings = vec![
        format!("statement_timeout={}", time.as_micros().div_ceil(1_000).max(1)),
        format!(
            "idle_in_transaction_session_timeout={}",
            time.max(TIME_DEFAULT).as_millis()
        ),
        "DateStyle=ISO".to_owned(),
        "bytea_output=hex".to_owned(),
        "extra_float_digits=1".to_owned(),
    ];
    settings.extend((zone == SessionZone::Utc).then(|| "TimeZone=UTC".to_owned()));
    settings
}

/// The settings as `options` of a login.
pub(crate) fn options(zone: SessionZone) -> String {
    format!(
        " -c {} -c weft.options=on",
        settings(TIME_DEFAULT, zone).join(" -c ")
    )
}

/// `begin` with the settings, for statements of at most `time`.
pub(crate) fn with_settings(begin: &str, time: Duration, zone: SessionZone) -> String {
    format!(
        "{begin}; SET LOCAL client_encoding=UTF8; SET LOCAL {}",
        settings(time, zone).join("; SET LOCAL ")
    )
}

/// The settings as commands whose effect outlasts their transaction. The caller must reset the connection before it leaves it.
pub(crate) fn lasting_settings(time: Duration, zone: SessionZone) -> String {
    format!(
        "SET client_encoding=UTF8; SET {}",
        settings(time, zone).join("; SET ")
    )
}

/// The names of the settings that the pooler has made on the server's connection, with the roles last.
const SET_BY_POOLER: &str = "SELECT name FROM pg_catalog.pg_settings WHERE source = 'session' \
    UNION ALL SELECT 'session_authorization' FROM pg_catalog.pg_stat_activity \
    WHERE pid = pg_catalog.pg_backend_pid() AND usename <> session_user \
    UNION ALL SELECT 'role' WHERE pg_catalog.current_setting('role') <> 'none'";

/// The settings that a pooler makes when it connects, such as a role in PgBouncer's `connect_query`. It does not repeat them after
/// a reset, so the reset restores the values that its transaction has found.
#[derive(Default)]
pub(crate) struct PoolSettings {
    names: Vec<String>,
    /// How many of the first `names` are custom variables.
    custom_len: usize,
    values: Vec<String>,
}

impl PoolSettings {
    pub(crate) async fn find(client: &Client) -> Result<Self, Error> {
        let custom = pool_variables::to_keep(client).await?;
        let mut settings = Self {
            custom_len: custom.len(),
            names: [custom, values(client, SET_BY_POOLER).await?].concat(),
            values: Vec::new(),
        };
        // A reset also follows a first transaction that fails to begin.
        settings.read(client).await?;
        Ok(settings)
    }

    /// Reads the present values.
    pub(crate) async fn read(&mut self, client: &Client) -> Result<(), Error> {
        self.update(values(client, &self.reads()).await?);
        Ok(())
    }

    /// Takes the rows that [`Self::reads`] and any later commands have returned, unless the reads were interrupted.
    pub(crate) fn update(&mut self, mut values: Vec<String>) {
        if values.len() >= self.names.len() {
            values.truncate(self.names.len());
            self.values = values;
        }
    }

    /// The commands that read the present values.
    pub(crate) fn reads(&self) -> String {
        let (custom, listed) = self.names.split_at(self.custom_len);
        // Another connection of the pooler may lack a variable, for which `SHOW` would fail.
        let read = |name| format!("SELECT coalesce(pg_catalog.current_setting('{name}', true), ''); ");
        let mut reads: String = custom.iter().map(read).collect();
        if !reads.is_empty() {
            reads = format!("BEGIN; {reads}COMMIT; ");
        }
        // Unlike a query, `SHOW` may precede a `BEGIN` that sets the isolation level.
        reads.extend(listed.iter().flat_map(|name| ["SHOW ", name, "; "]));
        reads
    }

    /// A further command that divides by zero unless the connection has the values that were last read. A reset that is sent before
    /// the next reading relies on that.
    pub(crate) fn assertion(&self) -> String {
        let is_equal = |(name, value): (&String, &String)| {
            format!(
                "coalesce(pg_catalog.current_setting('{name}', true), '') = {}",
                literal(value)
            )
        };
        let conditions = Vec::from_iter(self.names.iter().zip(&self.values).map(is_equal));
        if conditions.is_empty() {
            return String::new();
        }
        format!(
            "; SELECT 1 / ({})::int AS settings_of_pooler_are_unchanged",
            conditions.join(" AND ")
        )
    }

    /// The commands that reset the connection to the values that were read.
    pub(crate) fn reset(&self) -> String {
        let restore = |(name, value): (&String, &String)| {
            format!(
                "; SELECT pg_catalog.set_config('{name}', {}, false)",
                literal(value)
            )
        };
        let restored = String::from_iter(self.names.iter().zip(&self.values).map(restore));
        format!(
            "{}{restored}; {}",
            reset::commands(),
            pool_variables::MARK_AS_RESET
        )
    }
}

/// Adds a random comment to a statement. PgBouncer 1.21 and later can reuse a prepared statement with the same SQL. A statement from
/// before a change of the schema would convert its parameters to their former types.
pub(crate) fn unique_text(statement: &str) -> String {
    use std::hash::{BuildHasher as _, RandomState};
    format!("{statement}\n-- {:x}", RandomState::new().hash_one(()))
}

fn literal(value: &str) -> String {
    format!("E'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// Whether a login failed for its options, in the words of PgBouncer and of RDS Proxy.
pub(crate) fn refuses_options(error: &Error) -> bool {
    error.as_db_error().is_some_and(|error| {
        ["unsupported startup parameter", "command-line options"]
            .iter()
            .any(|words| error.message().contains(words))
    })
}

/// Whether the options of the login have not reached the server.
pub(crate) async fn ignores_options(client: &Client) -> bool {
    let found = values(client, "SELECT pg_catalog.current_setting('weft.options', true)").await;
    found.is_ok_and(|found| found != ["on"])
}

/// Makes the client look up all enums, domains and extension types now. The client does such lookups with prepared
/// statements that it never closes, even when Weft's statement is unnamed. Behind a pooler, they therefore work only in
/// the client's first transaction. Each table has a type for its rows, so those are left out unless `with_rows` is set.
pub(crate) async fn learn_types(client: &Client, with_rows: bool) -> Result<(), Error> {
    let condition = if with_rows { "t.oid >= 16384 OR " } else { "" };
    let oids = values(
        client,
        &format!("BEGIN; {TYPES} AND ({condition}{WITHOUT_ROWS}) {ORDER}"),
    )
    .await?;
    let types: Vec<_> = oids
        .iter()
        .filter_map(|oid| {
            Some(Type::new(
                String::new(),
                oid.parse().ok()?,
                Kind::Simple,
                String::new(),
            ))
        })
        .collect();
    futures::future::try_join_all(types.chunks(1).map(|one| client.prepare_typed("SELECT", one))).await?;
    client.batch_execute("DEALLOCATE ALL; COMMIT").await
}

/// The first column of all rows.
pub(crate) async fn values(client: &Client, query: &str) -> Result<Vec<String>, Error> {
    let answers = client.simple_query(query).await?;
    Ok(answers
        .iter()
        .filter_map(|answer| match answer {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
            _ => None,
        })
        .collect())
}
