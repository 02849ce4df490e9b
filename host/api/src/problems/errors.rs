//! Quotes the error behind a problem, and chooses the remedy that fits it.

use super::LatticeProblem;
use crate::Span;

/// Only this many of the latest failures vote on the error, so that a new error soon replaces an old one.
const COMPARED_MAX: usize = 10;

/// The remedy for a database that is busy.
pub(super) const WHEN_BUSY: &str = "waiting statements probably hold all connections of the provider: look for an open transaction whose lock \
    blocks them, and then at the load of the database";

fn attribute<'s>(span: &'s Span, key: &str) -> &'s str {
    span.attributes.get(key).map_or("", String::as_str)
}

/// The newest failure of the most frequent class. The newest of all could be a stray error.
pub(super) fn typical<'s>(newest_first: impl IntoIterator<Item = &'s Span>) -> Option<&'s Span> {
    let latest = Vec::from_iter(newest_first.into_iter().take(COMPARED_MAX));
    let class = |span: &'s Span| {
        (
            &span.name,
            attribute(span, "weft.endpoint"),
            attribute(span, "error.type"),
        )
    };
    let count = |span: &&'s Span| latest.iter().filter(|other| class(other) == class(span)).count();

    latest.iter().copied().rev().max_by_key(count)
}

/// Appends the error of `failure` to the reason of `problem`.
pub(super) fn quote(failure: &Span, problem: &mut LatticeProblem) {
    let error = match (&failure.cause, attribute(failure, "http.response.status_code")) {
        (Some(cause), _) => cause.clone(),
        (None, "") => failure.outcome.clone(),
        (None, status) => format!("status {status}"),
    };
    problem.reason += &format!(". Latest error: {error}");
}

/// The remedy for a failed or rejected request to a server, by its status or its HTTP error code.
pub(super) fn remedy_for_server(failure: &Span) -> Option<&'static str> {
    Some(match attribute(failure, "error.type") {
        "dns-error" => {
            "check the server's name in the app's settings, its DNS record, and the resolver of the hosts"
        }
        "tls-certificate-error" => {
            "have the server's certificate renewed or corrected, or add its authority to those that the hosts trust"
        }
        "tls-protocol-error" | "tls-alert-received" => {
            "check that the server speaks TLS at this port, and which clients it admits"
        }
        "connection-refused" => "start that server, or correct its port in the app's settings",
        "connection-limit-reached" => {
            "the actor has too many open requests, so check whether that server is slow"
        }
        "401" | "403" => "check the credentials that the actor has at that server",
        "429" => "send fewer requests, or raise the actor's quota at that server",
        status if status.starts_with('4') => "compare the actor's requests with what that server expects now",
        status if status.starts_with('5') => "the server answers, so read its log or ask its operators",
        _ => return None,
    })
}

/// Whether the error of a provider has ended an invocation, and begins with `words`. The span has that error only as text.
fn has_provider_error(invocation: &Span, words: &str) -> bool {
    let cause = invocation.cause.as_deref().unwrap_or_default();
    cause.starts_with("provider ") && cause.contains(&format!(": {words}"))
}

pub(super) fn found_database_busy(invocation: &Span) -> bool {
    has_provider_error(invocation, "the database is busy")
}

/// The remedy for a failed invocation, if an error of its database has ended it for which the provider is not to blame.
pub(super) fn remedy_for_actor(failure: &Span) -> Option<&'static str> {
    let cause = failure.cause.as_deref().unwrap_or_default();
    let names_unknown_object = ["does not exist", "no such ", "has no column"]
        .iter()
        .any(|words| cause.contains(words));

    if found_database_busy(failure) {
        Some(
            "look for long or conflicting transactions, and for slow statements that hold the provider's connections",
        )
    } else if names_unknown_object && has_provider_error(failure, "the statement can't be run") {
        Some(
            "the statement does not fit the schema: look for a change of the schema, or for a migration that is missing",
        )
    } else {
        None
    }
}

/// The remedy for a failed operation of a provider, by its SQLSTATE.
pub(super) fn remedy_for_provider(failure: &Span) -> &'static str {
    let state = attribute(failure, "db.response.status_code");
    match (state, state.get(..2).unwrap_or_default()) {
        ("42501", _) | (_, "28") => {
            "correct the user, the password or the privileges of the provider's login"
        }
        ("25006", _) => {
            "the database is read-only, so point the provider at the primary, or allow writes again"
        }
        ("53100", _) => "free space on the database's disk",
        ("53300", _) => "close other connections to the database, or raise its `max_connections`",
        ("55P03" | "57014", _) | (_, "40") => "look for long transactions and locks in the database",
        _ => "correct what that error names; `weft logs` has the whole error of the backend",
    }
}
