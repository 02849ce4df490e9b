//! `GET /v1/logs`: the last lines of the log, and new ones if requested; of this host, of another one or of all.
//!
//! Owns which lines a reader may see. A reader that is too slow learns how many lines it missed.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use futures::stream::{self, StreamExt as _};
use tokio::sync::broadcast::error::RecvError;
use weft_api::{LogQuery, ops};
use weft_compose::{ActorName, HostName, ProviderName};
use weft_mesh::Mesh;

use super::traces::IdPattern;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::lines::{Lines, Remote, line, respond, warning, with_keep_alive};
use crate::admin::transport::problem::{Checked, Problem};
use crate::logs::LogRecord;

/// Returns log lines as JSON objects, one per line.
pub(crate) async fn read(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(query)): Checked<Query<LogQuery>>,
) -> Result<Response, Problem> {
    let wanted = LogFilter {
        follow: query.follow,
        actor: query
            .actor
            .as_ref()
            .map(|actor| actor_of(&admin, &scope, actor))
            .transpose()?,
        provider: query
            .provider
            .as_ref()
            .map(|name| provider_of(&admin, &scope, name))
            .transpose()?,
        tail: query.tail,
        since: parsed(
            query.since.as_deref(),
            "`since` must be a time such as 2026-03-01T12:00:00Z",
        )?,
        until: parsed(
            query.until.as_deref(),
            "`until` must be a time such as 2026-03-01T12:00:00Z",
        )?,
        level: parsed(
            query.level.as_deref(),
            "`level` must be error, warn, info, debug or trace",
        )?,
        id: query.invocation.as_deref().map(IdPattern::parse).transpose()?,
        scope: scope.clone(),
    };

    let remote = Remote {
        what: "log",
        follows: query.follow,
        scope,
        sender,
    };
    let forwarded = LogQuery {
        actor: wanted.actor.as_ref().map(ToString::to_string),
        provider: wanted.provider.as_ref().map(ToString::to_string),
        hosts: false,
        ..query.clone()
    };
    let path = move |host: &HostName| {
        let host = Some(host.to_string());
        ops::READ_LOGS
            .query(&LogQuery {
                host,
                ..forwarded.clone()
            })
            .uri
    };

    let own = &admin.status.host_id;
    let lines = match (&admin.status.mesh, query.host.clone()) {
        (_, Some(host)) if host == *own => local_lines(&admin, &wanted, Some(host.into())),
        (Some(mesh), Some(host)) => {
            let host = known(mesh, &host)?;
            remote.lines(mesh, path(&host), host)
        }
        (None, Some(host)) => return Err(unknown(&host)),
        (Some(mesh), None) if query.hosts => {
            let own = local_lines(&admin, &wanted, Some(own.as_str().into()));
            let later = query.follow.then(|| remote.of_later_hosts(mesh, path.clone()));
            stream::select_all(later.into_iter().chain([remote.with_others(mesh, own, path)])).boxed()
        }
        (None, None) if query.hosts => local_lines(&admin, &wanted, Some(own.as_str().into())),
        (_, None) => {
            let lines = local_lines(&admin, &wanted, None);
            return Ok(respond(&admin, query.follow, lines));
        }
    };

    let lines = if wanted.follow {
        with_keep_alive(lines)
    } else {
        lines
    };
    Ok(respond(&admin, query.follow, lines))
}

/// Parses an optional parameter. `expected` is the message if it is invalid.
fn parsed<T: std::str::FromStr>(text: Option<&str>, expected: &str) -> Result<Option<T>, Problem> {
    let parsed = text.map(|text| text.trim().parse()).transpose();
    parsed.map_err(|_| Problem::new(StatusCode::BAD_REQUEST, "request", expected))
}

/// Which lines are requested from each host.
#[derive(Clone)]
struct LogFilter {
    follow: bool,
    actor: Option<ActorName>,
    provider: Option<ProviderName>,
    tail: Option<usize>,
    since: Option<jiff::Timestamp>,
    until: Option<jiff::Timestamp>,
    level: Option<tracing::Level>,
    scope: Scope,
    id: Option<IdPattern>,
}

impl LogFilter {
    fn has(&self, record: &LogRecord) -> bool {
        let actor = record.actor.as_deref();
        let provider = record.provider.as_deref();
        let of = self.actor.as_ref();
        of.is_none_or(|of| actor == Some(of.as_str()))
            && self
                .provider
                .as_ref()
                .is_none_or(|of| provider == Some(of.as_str()))
            && self
                .scope
                .can_see_actor(actor.or(provider.filter(|_| record.is_about_process)))
            && self.since.is_none_or(|since| record.at >= since)
            && self.until.is_none_or(|until| record.at <= until)
            && self.level.is_none_or(|level| record.level <= level)
            && self.id.is_none_or(|id| {
                record
                    .span
                    .is_some_and(|span| id.matches(span.at.root, span.trace_id))
            })
    }
}

/// Finds an actor by name. A deleted actor can be found only by its full name.
pub(crate) fn actor_of(admin: &Admin, scope: &Scope, name: &str) -> Result<ActorName, Problem> {
    match name.parse::<ActorName>() {
        Ok(actor) if name.split('/').count() == 3 => {
            scope.allows(actor.namespace())?;
            Ok(actor)
        }
        _ => scope.complete("actor", name, admin.progress(scope).desired.actors.keys()),
    }
}

/// Like [`actor_of`], for a provider.
fn provider_of(admin: &Admin, scope: &Scope, name: &str) -> Result<ProviderName, Problem> {
    match name.parse::<ProviderName>() {
        Ok(provider) if name.split('/').count() == 3 => scope.allows(provider.namespace()).map(|()| provider),
        _ => scope.complete("provider", name, admin.progress(scope).desired.providers.keys()),
    }
}

fn known(mesh: &Arc<Mesh>, host: &str) -> Result<HostName, Problem> {
    let members = mesh.members();
    let is_available = members.iter().any(|member| member.host.name == host);
    let name = host.parse().ok().filter(|_| is_available);
    name.ok_or_else(|| unknown(host))
}

fn unknown(host: &str) -> Problem {
    let detail = format!("there is no host `{host}`: `weft get hosts` lists the hosts of this lattice");
    Problem::new(StatusCode::NOT_FOUND, "unknown-name", detail)
}

/// The lines of this host. Each names the host if `named` is given.
fn local_lines(admin: &Admin, wanted: &LogFilter, named: Option<Arc<str>>) -> Lines {
    let (buffered, next) = admin.logs.follow();
    let buffered: Vec<_> = buffered.into_iter().filter(|record| wanted.has(record)).collect();
    let skipped = wanted.tail.map_or(0, |tail| buffered.len().saturating_sub(tail));
    let past = stream::iter(buffered.into_iter().skip(skipped).map(|record| record.json));
    let line = move |json: Arc<str>| line(&json, named.as_deref());
    if !wanted.follow {
        return past.map(line).boxed();
    }
    let coming = stream::unfold((next, wanted.clone()), |(mut next, wanted)| async move {
        loop {
            match next.recv().await {
                Ok(record) if wanted.has(&record) => return Some((record.json, (next, wanted))),
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => {
                    let text =
                        format!("{missed} lines were missed because this client reads the log too slowly");
                    return Some((warning(&text), (next, wanted)));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    });
    past.chain(coming).map(line).boxed()
}
