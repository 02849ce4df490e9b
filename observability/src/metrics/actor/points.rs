//! Converts the metrics of actors to the points of an export.

use std::sync::Arc;

use super::{ActorMetrics, Measures};
use crate::attributes::*;
use crate::metrics::catalog::*;
use crate::metrics::details::Details;
use crate::metrics::http_series::{HttpKey, NO_STATUS};
use crate::metrics::instrument::{Counter, Histogram};
use crate::metrics::latency::{Latencies, Latency};
use crate::metrics::operation::{CallPath, ObjectBytes, Operation, OperationOutcome};
use crate::metrics::outcome::{CallResult, DiscardReason, DroppedWork, MessageOutcome, Outcome, ShedReason};
use crate::metrics::snapshot::{Attributes, Family, Point, PointValue, Value};

impl ActorMetrics {
    /// The points of `counts`, which has a counter for each [`DiscardReason`]. Counters that are 0 have no point.
    fn reason_points(&self, reasons: &[&'static str], counts: &[Counter]) -> Vec<Point> {
        let counts = reasons.iter().copied().zip(counts.iter().map(Counter::value));
        let point = |(reason, count): (&'static str, u64)| {
            self.point(
                vec![(WEFT_REASON, Value::Static(reason))],
                PointValue::Number(count),
            )
        };
        counts.filter(|(_, count)| *count > 0).map(point).collect()
    }

    fn point(&self, mut attributes: Attributes, value: PointValue) -> Point {
        attributes.push(match &self.name {
            Some(name) => (WEFT_ACTOR, Value::Shared(Arc::clone(name))),
            None => (OTEL_METRIC_OVERFLOW, Value::Bool(true)),
        });
        Point {
            attributes,
            since: self.since,
            value,
        }
    }

    fn measured<'a>(
        &'a self,
        histogram: impl FnOnce(&'a Measures) -> &'a Histogram,
        attributes: Attributes,
    ) -> Vec<Point> {
        self.own()
            .and_then(|own| histogram(own).value())
            .map(|value| self.point(attributes, PointValue::Histogram(value)))
            .into_iter()
            .collect()
    }

    fn counted<const N: usize>(
        &self,
        key: &'static str,
        values: [Value; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        // Zeros distinguish a new actor from a missing actor. To limit the output, all-zero counters are omitted for
        // actors without separate histograms and for the overflow object.
        let is_one_of_many = self.name.is_none() || self.own().is_none();
        let is_omitted = is_one_of_many && counters.iter().all(|counter| counter.value() == 0);
        let shown = values.into_iter().zip(counters).filter(|_| !is_omitted);
        shown
            .map(|(value, count)| self.point(vec![(key, value)], PointValue::Number(count.value())))
            .collect()
    }

    /// Emits all outcomes from the first call on, because `increase()` ignores the first value of a series.
    fn outcome_points<const N: usize>(
        &self,
        outcomes: [&'static str; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        if counters.iter().any(|counter| counter.value() > 0) {
            self.counted(WEFT_OUTCOME, outcomes.map(Value::Static), counters)
        } else {
            Vec::new()
        }
    }

    /// Emits every series even if it is zero, so that an alert sees the first failure as an increase.
    fn result_points<const N: usize>(
        &self,
        outcomes: [&'static str; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        let is_shown = self.name.is_some() || counters.iter().any(|counter| counter.value() > 0);
        let shown = outcomes.into_iter().zip(counters).filter(|_| is_shown);
        let point = |(outcome, count): (&'static str, &Counter)| {
            self.point(
                vec![(WEFT_OUTCOME, Value::Static(outcome))],
                PointValue::Number(count.value()),
            )
        };
        shown.map(point).collect()
    }

    /// The point of a counter that exists as soon as the actor has been called.
    fn points_once_called(&self, counter: &Counter) -> Vec<Point> {
        let count = counter.value();
        let is_shown = self.name.is_some() && self.own().is_some() || count > 0;
        Vec::from_iter(is_shown.then(|| self.point(Vec::new(), PointValue::Number(count))))
    }

    fn call_error_points(&self) -> Vec<Point> {
        let callees = self.own().into_iter().flat_map(|own| own.callees.all());
        let point = |(name, latency): (Option<&Arc<str>>, &Latency)| {
            let attributes = vec![(WEFT_CALLEE, Value::Shared(name?.clone()))];
            Some(self.point(attributes, PointValue::Number(latency.total().counts.errors)))
        };
        callees.filter_map(point).collect()
    }

    fn distance_points(&self) -> Vec<Point> {
        if self.operations.iter().all(|count| count.value() == 0) {
            return Vec::new();
        }
        self.counted(
            WEFT_DISTANCE,
            CallPath::ALL.map(|path| Value::Static(path.as_str())),
            &self.operations,
        )
    }

    fn finished_points(&self) -> Vec<Point> {
        self.outcome_points(Outcome::ALL.map(Outcome::as_str), &self.finished)
    }

    fn event_points(&self, counters: &[Counter; MessageOutcome::ALL.len()]) -> Vec<Point> {
        self.outcome_points(MessageOutcome::ALL.map(MessageOutcome::as_str), counters)
    }

    fn latency_points(&self, key: &'static str, latencies: fn(&Measures) -> &Latencies) -> Vec<Point> {
        let mut points = vec![];
        for (name, latency) in self.own().map(latencies).into_iter().flat_map(Latencies::all) {
            let named = match name {
                Some(name) => Some((key, Value::Shared(name.clone()))),
                None => self
                    .name
                    .as_ref()
                    .map(|_| (OTEL_METRIC_OVERFLOW, Value::Bool(true))),
            };
            for (outcome, value) in latency.values() {
                let attributes = named
                    .iter()
                    .cloned()
                    .chain([(WEFT_OUTCOME, Value::Static(outcome))]);
                points.push(self.point(attributes.collect(), PointValue::Histogram(value)));
            }
        }
        points
    }

    /// Omits zeros, because most pairs of path and outcome never occur.
    pub(super) fn call_points(&self) -> Vec<Point> {
        let mut points = vec![];
        for (path, by_outcome) in CallPath::ALL.into_iter().zip(&self.calls) {
            for (outcome, count) in Outcome::ALL.into_iter().zip(by_outcome) {
                let attributes = vec![
                    (WEFT_CALL_PATH, Value::Static(path.as_str())),
                    (WEFT_OUTCOME, Value::Static(outcome.as_str())),
                ];
                match count.value() {
                    0 => {}
                    count => points.push(self.point(attributes, PointValue::Number(count))),
                }
            }
        }
        points
    }

    pub(super) fn operation_points(&self) -> Vec<Point> {
        let mut points = vec![];
        let by_operation = self.own().map_or(&[][..], |own| &own.operation_duration[..]);
        for (operation, series) in Operation::ALL.into_iter().zip(by_operation) {
            let by_outcome = series.get().map_or(&[][..], |series| &series[..]);
            for (outcome, histogram) in OperationOutcome::ALL.into_iter().zip(by_outcome) {
                let attributes = vec![
                    (WEFT_CAPABILITY, Value::Static(operation.capability())),
                    (WEFT_OPERATION, Value::Static(operation.as_str())),
                    (WEFT_OUTCOME, Value::Static(outcome.as_str())),
                ];
                points.extend(self.measured(|_| histogram, attributes));
            }
        }
        points
    }

    fn duration_points(&self) -> Vec<Point> {
        let of = |outcome: Outcome| {
            let attributes = vec![(WEFT_OUTCOME, Value::Static(outcome.as_str()))];
            self.measured(|own| &own.duration[outcome as usize], attributes)
        };
        Outcome::ALL.into_iter().flat_map(of).collect()
    }

    pub(super) fn http_points(&self) -> Vec<Point> {
        let Some(own) = self.own() else { return Vec::new() };
        let mut points = vec![];
        for (table, has_routes) in [(&own.routed_requests, true), (&own.other_requests, false)] {
            for (key, histogram) in table.series() {
                let mut attributes = http_attributes(key);
                let route = own.routes.all().nth(key.route.into()).filter(|_| has_routes);
                attributes
                    .extend(route.and_then(|(name, _)| Some((HTTP_ROUTE, Value::Shared(name?.clone())))));
                points.extend(self.measured(|_| histogram, attributes));
            }
        }
        let overflow = self
            .name
            .iter()
            .map(|_| (OTEL_METRIC_OVERFLOW, Value::Bool(true)));
        points.extend(self.measured(|own| &own.request_overflow, overflow.collect()));
        points
    }
}

fn http_attributes(HttpKey { request, status, .. }: HttpKey) -> Vec<(&'static str, Value)> {
    let mut attributes = vec![(HTTP_REQUEST_METHOD, Value::Static(request.method()))];
    if status != NO_STATUS {
        attributes.push((HTTP_RESPONSE_STATUS_CODE, Value::Int(status.into())));
    }
    attributes.push((URL_SCHEME, Value::Static(request.scheme())));
    match status {
        NO_STATUS => attributes.push((ERROR_TYPE, Value::Static("cancelled"))),
        500.. => attributes.push((ERROR_TYPE, status.to_string().as_str().into())),
        _ => {}
    }
    attributes
}

/// The current values of all metrics of `actors`.
pub(in crate::metrics) fn families(actors: &[Arc<ActorMetrics>]) -> Vec<Family> {
    let family = |description, points: &dyn Fn(&ActorMetrics) -> Vec<Point>| Family {
        description,
        points: actors.iter().flat_map(|actor| points(actor)).collect(),
    };
    let of_details = |description, points: fn(&Details) -> Vec<Point>| {
        family(description, &|actor| {
            actor
                .details
                .get()
                .map(|details| points(details))
                .unwrap_or_default()
        })
    };

    vec![
        of_details(&HTTP_ENDPOINT_DURATION, Details::endpoint_points),
        of_details(&HTTP_ENDPOINT_CLIENT_ERRORS, Details::endpoint_rejection_points),
        of_details(&HTTP_CLIENT_DURATION, Details::http_client_points),
        of_details(&DB_OPERATION_DURATION, Details::database_points),
        of_details(&SQL_STATEMENT_DURATION, Details::summary_points),
        of_details(&HANDOVERS, Details::handover_points),
        of_details(&ACTOR_UNLISTED, Details::unlisted_points),
        family(&HTTP_REQUEST_DURATION, &ActorMetrics::http_points),
        family(&INVOCATION_QUEUE_DURATION, &|actor| {
            actor.measured(|own| &own.queue_duration, vec![])
        }),
        family(&INVOCATION_DURATION, &ActorMetrics::duration_points),
        family(&INVOCATION_COUNT, &ActorMetrics::finished_points),
        family(&ACTOR_RESULTS, &|actor| {
            actor.result_points(CallResult::ALL.map(CallResult::as_str), &actor.results)
        }),
        family(&HTTP_RESULTS, &|actor| {
            let mut points = actor.result_points(["ok", "failed", "unanswered"], &actor.requests);
            // An actor that nobody has called keeps its number of series low.
            if actor.points_once_called(&actor.requests[2]).is_empty() {
                points.truncate(2);
            }
            points
        }),
        family(&HTTP_CLIENT_ERRORS, &|actor| {
            actor.points_once_called(&actor.client_errors)
        }),
        family(&HTTP_FAILED_RESPONSES, &|actor| {
            actor.points_once_called(&actor.failed_responses)
        }),
        family(&CALL_ERRORS, &ActorMetrics::call_error_points),
        family(&INVOCATION_CPU_TIME, &|actor| {
            actor.measured(|own| &own.cpu_time, vec![])
        }),
        family(&HTTP_ROUTE_DURATION, &|actor| {
            actor.latency_points(HTTP_ROUTE, |own| &own.routes)
        }),
        family(&CALL_DURATION, &|actor| {
            actor.latency_points(WEFT_CALLEE, |own| &own.callees)
        }),
        family(&SERVER_DURATION, &|actor| {
            actor.latency_points(WEFT_SERVER, |own| &own.servers)
        }),
        family(&CAPABILITY_FAR_DURATION, &|actor| {
            actor.latency_points(WEFT_PROVIDER, |own| &own.far_providers)
        }),
        family(&CAPABILITY_OPERATIONS, &ActorMetrics::distance_points),
        family(&CALL_COUNT, &ActorMetrics::call_points),
        family(&MESSAGE_COUNT, &|actor| actor.event_points(&actor.messages)),
        family(&CHANGE_COUNT, &|actor| actor.event_points(&actor.changes)),
        family(&CAPABILITY_OPERATION_DURATION, &ActorMetrics::operation_points),
        family(&INSTANCE_START_DURATION, &|actor| {
            actor.measured(|own| &own.start_duration, vec![])
        }),
        family(&INSTANCE_MEMORY_PEAK, &|actor| {
            actor.measured(|own| &own.memory_peak, vec![])
        }),
        family(&INVOCATION_SHED, &|actor| {
            let reasons = ShedReason::ALL.map(|reason| Value::Static(reason.as_str()));
            actor.counted(WEFT_REASON, reasons, &actor.shed)
        }),
        family(&INSTANCE_REUSED, &|actor| match actor.reused.value() {
            0 => vec![],
            reused => vec![actor.point(vec![], PointValue::Number(reused))],
        }),
        family(
            &CALL_DROPPED_VALUES,
            &|actor| match actor.dropped_values.value() {
                0 => vec![],
                dropped => vec![actor.point(vec![], PointValue::Number(dropped))],
            },
        ),
        family(&INSTANCE_RESTORED, &|actor| match actor.restored.value() {
            0 => vec![],
            restored => vec![actor.point(vec![], PointValue::Number(restored))],
        }),
        family(&INSTANCE_DISCARDED, &|actor| {
            actor.reason_points(&DiscardReason::ALL.map(DiscardReason::as_str), &actor.discarded)
        }),
        family(&INSTANCE_REUSE_REFUSED, &|actor| {
            actor.reason_points(
                &DiscardReason::ALL.map(DiscardReason::as_str),
                &actor.reuse_refused,
            )
        }),
        family(&DROPPED_WORK, &|actor| {
            actor.reason_points(&DroppedWork::ALL.map(DroppedWork::as_str), &actor.dropped_work)
        }),
        family(&CAPABILITY_IO, &|actor| {
            let moved = ObjectBytes::ALL.into_iter().zip(&actor.object_bytes);
            let moved = moved.filter(|(_, bytes)| bytes.value() > 0);
            let point = |(direction, bytes): (ObjectBytes, &Counter)| {
                let operation = direction.operation();
                let attributes = vec![
                    (WEFT_CAPABILITY, Value::Static(operation.capability())),
                    (WEFT_OPERATION, Value::Static(operation.as_str())),
                ];
                actor.point(attributes, PointValue::Number(bytes.value()))
            };
            moved.map(point).collect()
        }),
        family(&GUEST_SPANS, &|actor| {
            actor.counted(
                WEFT_OUTCOME,
                ["ok", "dropped"].map(Value::Static),
                &actor.guest_spans,
            )
        }),
        family(&GUEST_POINTS, &|actor| {
            actor.counted(
                WEFT_OUTCOME,
                ["ok", "dropped"].map(Value::Static),
                &actor.guest_points,
            )
        }),
        family(&GUEST_LOG_LINES, &|actor| {
            actor.counted(WEFT_LOG_DROPPED, [false, true].map(Value::Bool), &actor.log_lines)
        }),
    ]
}
