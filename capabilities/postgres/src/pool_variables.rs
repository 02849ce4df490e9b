//! Custom variables that a pooler sets when it connects, such as `app.tenant` in PgBouncer's `connect_query`.
//!
//! Postgres does not list such variables, so a reset keeps only those that stored code names, and empties the others. A script
//! that adds the first code to read one would leave that code with an empty value, and is therefore refused.

use std::collections::BTreeSet;

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};
use weft_capabilities::sql::SqlError;

use crate::pooler::values;

/// The names of custom variables that are constants in stored code.
const NAMED: &str = include_str!("variables.sql");
/// Defines a variable that only a connection has that Weft has reset.
pub(crate) const MARK_AS_RESET: &str = "SET weft.was_reset = on";
/// How many of the pooler's connections a script may close until it gets a new one.
pub(crate) const PROBES_MAX: usize = 100;

/// What one connection of the pooler shows about some variables.
pub(crate) enum Probe {
    NoneIsSet,
    /// The pooler has set this variable.
    Set(String),
    /// This variable is empty. The pooler may have set it, or an earlier caller for its transaction.
    Unclear(String),
}

impl Probe {
    /// The error for a script, if no further probe follows.
    pub(crate) fn into_result(self) -> Result<(), SqlError> {
        let message = match self {
            Self::NoneIsSet => return Ok(()),
            Self::Set(name) => format!(
                "the pooler sets `{name}` when it connects, and the reset between callers empties it: set the same value with \
                 `ALTER ROLE ... SET`, and make the pooler reconnect"
            ),
            Self::Unclear(name) => format!(
                "the pooler is too busy to show whether it sets `{name}`: try again, or run this migration with a url that leads \
                 directly to the server"
            ),
        };
        Err(SqlError::Syntax { message })
    }
}

/// The variables that stored code names and that have a value. A role that may not read the catalog finds none.
pub(crate) async fn to_keep(client: &Client) -> Result<Vec<String>, Error> {
    let query =
        format!("SELECT name FROM ({NAMED}) n (name) WHERE pg_catalog.current_setting(name, true) <> ''");
    unless_denied(values(client, &query).await)
}

fn unless_denied(names: Result<Vec<String>, Error>) -> Result<Vec<String>, Error> {
    match names {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(Vec::new()),
        names => names,
    }
}

/// The custom variables that `script` passes to `current_setting`, also in the quoted body of a function.
pub(crate) fn read_by(script: &str) -> BTreeSet<String> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.');
    let script = script.to_ascii_lowercase();
    let calls = script.split("current_setting").skip(1);
    let names = calls.filter_map(|call| {
        let argument = call
            .trim_start_matches('"')
            .trim_start()
            .strip_prefix('(')?
            .trim_start();
        let quoted = argument.strip_prefix('\'')?.trim_start_matches('\'');
        let (name, rest) = quoted.split_at(quoted.find(|c| !is_in_name(c))?);
        (name.contains('.') && !name.ends_with('.') && rest.starts_with('\'')).then(|| name.to_owned())
    });
    names.collect()
}

/// Looks at those of `names` that no stored code names yet. If the result is unclear, a transaction stays open, and the caller
/// must close the connection, so that the pooler replaces its own.
pub(crate) async fn probe(client: &Client, names: &BTreeSet<String>) -> Result<Probe, Error> {
    let named = unless_denied(values(client, NAMED).await)?;
    let names: Vec<_> = names.iter().filter(|name| !named.contains(name)).collect();
    // The prefix tells an empty variable from one that the connection has never had.
    let read =
        |name: &str| format!("SELECT coalesce('=' || pg_catalog.current_setting('{name}', true), ''); ");
    let reads: String = names.iter().map(|name| read(name)).collect();
    let before = values(client, &format!("BEGIN; {reads}{}", read("weft.was_reset"))).await?;
    let was_reset = before.last().is_some_and(|mark| !mark.is_empty());
    let mut found = names.iter().zip(&before);
    if let Some((name, _)) = found.clone().find(|(_, value)| was_reset && *value == "=") {
        return Ok(Probe::Unclear((*name).clone()));
    }
    // A reset keeps the listed settings of extensions.
    let listed = values(
        client,
        "SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings",
    )
    .await?;
    let after = values(client, &format!("RESET ALL; {reads}ROLLBACK")).await?;
    let mut after = after.iter();
    let emptied = found.find(|(name, value)| after.next() != Some(value) && !listed.contains(name));
    Ok(emptied.map_or(Probe::NoneIsSet, |(name, _)| Probe::Set((*name).clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_found_in_any_spelling_of_the_call() {
        let script = "CURRENT_SETTING ( 'App.A', true) \"current_setting\"('a.b.c'::text) 'current_setting(''x.y'')' \
                      current_setting('TimeZone') current_setting('p.' || q) current_setting(name) current_setting('é.";
        assert_eq!(Vec::from_iter(read_by(script)), ["a.b.c", "app.a", "x.y"]);
    }
}
