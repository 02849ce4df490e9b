//! Lists and gathers the spans that hosts have in memory.

mod search;
mod tree;

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use weft_api::{Span, Trace, TraceQuery, Traces, TracesQuery, ops};
use weft_observability::trace::{InvocationId, SpanRecord};

use self::search::Search;
use super::logs::actor_of;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::other_hosts;
use crate::admin::transport::problem::{Checked, Problem, up_to};

/// Limits on the requests in a list and the spans in a trace, which keep a response to about a megabyte.
const LISTED_MAX: usize = 1_000;
const SPANS_MAX: usize = 2_000;
/// Fewer digits would match several of the requests in memory.
const DIGITS_MIN: usize = 8;

/// The start of an id.
#[derive(Clone, Copy)]
pub(crate) struct IdPattern {
    bits: u128,
    mask: u128,
}

impl IdPattern {
    /// Parses an id or its prefix. Also accepts a whole `traceparent` header, and an id with the dashes of a UUID.
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        let text = text.trim();
        let digits = text
            .split('-')
            .find(|part| part.len() == 32)
            .unwrap_or(text)
            .replace('-', "");
        let is_id = (DIGITS_MIN..=32).contains(&digits.len())
            && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let bits = u128::from_str_radix(&digits, 16)
            .ok()
            .filter(|_| is_id)
            .ok_or_else(|| {
                let detail = format!(
                    "an id must be {DIGITS_MIN} to 32 hexadecimal digits: `weft get traces` lists recent \
                        traces"
                );
                Problem::new(StatusCode::BAD_REQUEST, "request", detail)
            })?;
        let missing = 128 - 4 * digits.len();
        Ok(Self {
            bits: bits << missing,
            mask: u128::MAX << missing,
        })
    }

    /// Whether it names this trace, this request, or another of the request's invocations.
    pub(crate) fn matches(self, root: InvocationId, trace_id: u128) -> bool {
        trace_id & self.mask == self.bits || (root.0 & self.mask) >> 64 == self.bits >> 64
    }
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(query)): Checked<Query<TracesQuery>>,
) -> Result<Json<Traces>, Problem> {
    let limit = up_to("limit", query.limit.unwrap_or(50), LISTED_MAX)?;
    if query.control && query.actor.is_some() {
        let detail = "the operations of the control plane can't be filtered by actor";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "request", detail));
    }
    let actor = query
        .actor
        .as_deref()
        .map(|name| actor_of(&admin, &scope, name))
        .transpose()?
        .map(String::from);
    let filter = Filter {
        search: Search::parse(query.search.as_deref().unwrap_or_default())?,
        query: TracesQuery { actor, ..query },
    };

    let mut listed = Traces {
        traces: filter.find(&admin, &scope, limit).await,
        unanswered: Vec::new(),
    };
    if filter.query.local {
        return Ok(Json(listed));
    }

    let request = ops::LIST_TRACES.query(&TracesQuery {
        local: true,
        ..filter.query.clone()
    });
    let (others, unanswered) = other_hosts::gather(&admin, &scope, &sender, &request).await;
    listed
        .traces
        .extend(others.into_iter().flat_map(|other| other.traces));
    listed.unanswered = unanswered;

    // A forwarded request has a span on both hosts. Keep only the parent.
    let ids = HashSet::<_>::from_iter(listed.traces.iter().map(|span| Some(span.span_id.clone())));
    listed.traces.retain(|span| !ids.contains(&span.parent_id));
    filter.keep_newest(&mut listed.traces, limit);
    Ok(Json(listed))
}

/// Selects the spans of a list.
#[derive(Clone)]
struct Filter {
    /// The request, with the full name of its actor.
    query: TracesQuery,
    search: Search,
}

impl Filter {
    /// Returns the newest spans of this host that pass.
    async fn find(&self, admin: &Admin, scope: &Scope, limit: usize) -> Vec<Span> {
        let now = (Instant::now(), SystemTime::now());
        if self.search.is_empty() {
            return find(admin, scope, limit, |span| self.may_admit(span, now));
        }

        // A search formats the attributes of all spans, which would hold up the other tasks of this thread.
        let filter = self.clone();
        let admin = admin.clone();
        let scope = scope.clone();
        let searched = tokio::task::spawn_blocking(move || {
            let is_visible = |span: &SpanRecord| match &*span.actor {
                "" => scope.namespace().is_none(),
                actor => scope.can_see_actor(Some(actor)),
            };
            let mut found = Vec::new();
            for records in admin
                .services
                .tracer
                .batches(|span| filter.may_admit(span, now) && is_visible(span))
            {
                let spans = records
                    .iter()
                    .map(|record| shown(record, &admin.status.host_id, now));
                found.extend(spans.filter(|span| filter.search.matches(span)));
                filter.keep_newest(&mut found, limit);
            }
            found
        });
        searched.await.unwrap_or_default()
    }

    /// Applies the filters that need no attributes.
    fn may_admit(&self, span: &SpanRecord, now: (Instant, SystemTime)) -> bool {
        let is_searched = !self.search.is_empty();
        let is_listed = match self.query.actor.as_deref() {
            Some(actor) => (span.is_invocation() || is_searched && !span.is_step()) && *span.actor == *actor,
            None => (span.is_entry || is_searched) && span.is_step() == self.query.control,
        };

        is_listed
            && (span.is_error() || !self.query.failed)
            && self.has_time(start_us(span, now), micros(span.duration))
    }

    fn has_time(&self, start_us: i64, duration_us: i64) -> bool {
        let [start_us, duration_us] = [start_us, duration_us].map(i64::unsigned_abs);
        let query = &self.query;

        (query.over_us.unwrap_or(0)..=query.under_us.unwrap_or(u64::MAX)).contains(&duration_us)
            && query
                .since
                .is_none_or(|since| start_us.saturating_add(duration_us) / 1_000_000 >= since)
            && query.until.is_none_or(|until| start_us / 1_000_000 < until)
    }

    /// Sorts `spans` with the newest first, and keeps `limit` of them. A search keeps the first span of each request.
    fn keep_newest(&self, spans: &mut Vec<Span>, limit: usize) {
        if !self.search.is_empty() {
            let mut requests = HashSet::new();
            spans.sort_by_key(|span| (span.start_us, Reverse(span.duration_us)));
            spans.retain(|span| requests.insert(span.root_id.clone()));
        }

        spans.sort_by_key(|span| Reverse(span.start_us));
        spans.truncate(limit);
    }
}

pub(crate) async fn gather(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(query)): Checked<Query<TraceQuery>>,
) -> Result<Json<Trace>, Problem> {
    let id = IdPattern::parse(&query.id)?;
    let mut spans = find(&admin, &scope, 2 * SPANS_MAX, |span| {
        id.matches(span.at.root, span.trace_id)
    });
    if query.local {
        return Ok(Json(Trace {
            spans,
            ..Trace::default()
        }));
    }
    let request = ops::GET_TRACE.query(&TraceQuery { local: true, ..query });
    let (others, unanswered) = other_hosts::gather(&admin, &scope, &sender, &request).await;
    spans.extend(others.into_iter().flat_map(|other| other.spans));
    let (mut spans, corrections) = tree::arrange(spans);
    let is_truncated = spans.len() > SPANS_MAX;
    spans.truncate(SPANS_MAX);
    Ok(Json(Trace {
        spans,
        is_truncated,
        corrections,
        unanswered,
    }))
}

/// Returns this host's spans that match `wanted` and are visible in `scope`.
fn find(admin: &Admin, scope: &Scope, limit: usize, wanted: impl Fn(&SpanRecord) -> bool) -> Vec<Span> {
    let mut found = admin.services.tracer.find(limit, |span| {
        wanted(span) && (span.actor.is_empty() || scope.can_see_actor(Some(&span.actor)))
    });
    if scope.namespace().is_some() {
        found = without_foreign_steps(found);
    }
    let now = (Instant::now(), SystemTime::now());
    Vec::from_iter(
        found
            .iter()
            .map(|record| shown(record, &admin.status.host_id, now)),
    )
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

fn start_us(record: &SpanRecord, now: (Instant, SystemTime)) -> i64 {
    let since_epoch = record.started_at(now).duration_since(SystemTime::UNIX_EPOCH);
    micros(since_epoch.unwrap_or_default())
}

/// Converts a span of `host` for the API, given simultaneous readings of both clocks.
fn shown(record: &SpanRecord, host: &str, now: (Instant, SystemTime)) -> Span {
    Span {
        trace_id: format!("{:032x}", record.trace_id),
        root_id: record.at.root.to_string(),
        span_id: format!("{:016x}", record.at.span_id),
        parent_id: (record.parent_id != 0).then(|| format!("{:016x}", record.parent_id)),
        depth: 0,
        kind: record.kind.as_str().to_owned(),
        host: host.to_owned(),
        actor: if record.is_step() {
            String::new()
        } else {
            record.actor.to_string()
        },
        name: record.name.to_string(),
        start_us: start_us(record, now),
        duration_us: micros(record.duration),
        outcome: record
            .failure()
            .unwrap_or_else(|| record.outcome.as_str().to_owned()),
        is_error: record.is_error(),
        cause: record.cause().map(str::to_owned),
        attributes: record
            .attributes()
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value.to_string()))
            .collect(),
    }
}

/// Removes the steps that name no namespace, unless they lie within a step of the reader's namespace. `spans` must
/// contain no span that names another namespace, and must be sorted with the newest first.
fn without_foreign_steps(mut spans: Vec<SpanRecord>) -> Vec<SpanRecord> {
    let mut visible = HashSet::new();
    for span in spans.iter().rev() {
        if !span.actor.is_empty() || visible.contains(&span.parent_id) {
            visible.insert(span.at.span_id);
        }
    }
    spans.retain(|span| visible.contains(&span.at.span_id));
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_as_people_copy_them() {
        let root = InvocationId(0x0123_4567_89ab_cdef_1111_1111_1111_1111);
        let trace = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;
        for (text, expected) in [
            ("01234567", Some(true)),
            (" 0123456789ABCDEF1111111111111111\n", Some(true)),
            ("0123456789abcdef2222222222222222", Some(true)),
            (
                "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
                Some(true),
            ),
            ("0af76519-16cd-43dd-8448-eb211c80319c", Some(true)),
            ("0af7651916cd43dd0000000000000000", Some(false)),
            ("01234568", Some(false)),
            ("0123", None),
            ("+1234567", None),
            ("000000000000000000000000000000000", None),
        ] {
            assert_eq!(
                IdPattern::parse(text).ok().map(|id| id.matches(root, trace)),
                expected,
                "{text}"
            );
        }
    }
}
