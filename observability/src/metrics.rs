//! The metrics of a host: recording and export.
//!
//! `catalog.rs` describes every metric in one row each. `host.rs`, `actor.rs` and `details.rs` record them; `readings.rs`
//! takes numbers that the host counts elsewhere. `operation.rs` and
//! `outcome.rs` define the values of attributes, `instrument.rs` the counters and histograms in memory. `snapshot.rs` and
//! `text.rs` convert them for export. Must not know Wasm, HTTP servers or the lattice.

mod actor;
mod buckets;
pub mod catalog;
mod clients;
mod details;
pub mod guest;
mod host;
mod http_series;
mod instrument;
mod latency;
mod operation;
mod outcome;
#[cfg(test)]
mod page;
mod readings;
pub(crate) mod snapshot;
mod table;
pub(crate) mod text;
mod upload;

use std::time::Duration;

pub use actor::{ActorMetrics, InvocationRecord};
pub use buckets::CALL_NANOS;
pub use clients::{DatabaseRecord, HttpClientRecord};
pub use details::{Details, EndpointRecord, StatementRecord, UNLISTED, Wait};
pub use host::HostMetrics;
pub use http_series::{HttpRequest, NO_STATUS, method_name};
pub(crate) use instrument::BUCKETS_MAX;
pub use instrument::Timing;
pub use latency::Latency;
pub use operation::{CallPath, ObjectBytes, Operation, OperationOutcome};
pub use outcome::{
    CacheResult, CallResult, CompileOutcome, DiscardReason, DroppedWork, Eviction, MessageOutcome, Outcome,
    RequestResult, ShedReason, StartUpOutcome,
};
pub use readings::Readings;
pub use snapshot::Value;
pub use upload::Upload;

/// The metrics that only a running host reports, to [`Readings`]. Tests with real hosts look for them.
#[cfg(feature = "test-util")]
pub fn names_of_readings() -> impl Iterator<Item = &'static str> {
    use catalog::*;
    let metrics = [
        &PLACEMENT_HOSTS,
        &APP_BELOW_MINIMUM,
        &APP_REVISION,
        &APP_VERBOSE,
        &EVENT_TIME,
        &PROVIDER_DURATION,
        &PROVIDER_INFO,
        &PROVIDER_USAGE,
        &PROVIDER_LIMIT,
        &BACKUP_AGE,
        &BACKUP_SIZE,
        &CONTROLLER_TOLERANCE,
        &CONTROLLER_LAG,
        &CONDITION_ACTIVE,
        &PROBLEM_ACTIVE,
        &BUILD_INFO,
        &HOST_STATE,
        &PROCESS_CPU_TIME,
        &PROCESS_MEMORY,
        &PROCESS_MEMORY_LIMIT,
        &PROCESS_FILES,
        &PROCESS_FILES_LIMIT,
        &DISK_SIZE,
        &DISK_AVAILABLE,
        &TELEMETRY_ITEMS,
        &TRACE_RETENTION,
        &LATTICE_SERVERS,
        &LATTICE_BUILDS,
        &HOST_CRASHES,
        &HOST_STOPPED,
        &MACHINE_NATS_FAILURES,
        &MACHINE_PORT_REQUESTS,
        &TLS_ORDERS,
        &CLOCK_SKEW,
        &LINK_CALLS,
        &FAULTS_INJECTED,
        &JOBS_STORED,
        &JOBS_OLDEST_AGE,
        &JOB_ATTEMPTS,
        &PUSH_CONNECTIONS,
        &PUSH_SUBJECTS,
        &PUSH_MESSAGES,
        &PUSH_CLOSED,
        &RECORDINGS,
        &RECORDINGS_SIZE,
        &REHEARSED,
        &TASK_COUNT,
        &HTTP_ACTIVE_REQUESTS,
        &HTTP_CONNECTIONS,
        &MOVE_KEYS,
        &MOVE_REMAINING,
        &SCHEDULE_RUNS,
        &TLS_CERTIFICATE_EXPIRY,
        &CAPACITY_HOSTS_WANTED,
        &CONTROL_INDEX,
        &ACTOR_COUNT,
        &PROVIDER_COUNT,
        &LINK_COUNT,
        &SECRET_COUNT,
        &CONDITION_COUNT,
        &PLACEMENT_UNMET,
        &QUOTA_REFUSED,
        &PROVIDER_UP,
        &PROVIDER_CIRCUIT_OPEN,
        &PROVIDER_HELD,
        &PROVIDER_DOWNS,
        &PROVIDER_REFUSED,
        &ROLLOUT_STEP,
        &ROLLOUT_CALLS,
        &ARTIFACT_KEPT,
        &ARTIFACT_SIZE,
        &COMPONENT_IMAGES_SIZE,
        &COMPONENT_TEMPLATES,
        &COMPONENT_LOADED,
        &COMPONENT_PENDING,
        &POOL_SLOTS,
        &MEMORIES_WARM,
        &MEMORIES_WARM_SIZE,
        &APP_SLOTS,
        &CONTROLLER_LEADER,
        &CONTROLLER_VOTERS,
        &CONTROLLER_TERM,
        &ARTIFACT_SINGLE,
        &FRONT_CALLS,
        &FRONT_REQUESTS,
        &FRONT_ANSWERS_KEPT,
        &LATTICE_CONNECTED,
        &LATTICE_DISCONNECTS,
        &LATTICE_REFUSED,
        &LATTICE_SLOW_CONSUMERS,
        &LATTICE_DENIED,
        &LATTICE_STRAYS,
        &LATTICE_BATCHES,
        &LATTICE_BATCHED,
        &LATTICE_ROUND_TRIP,
        &LATTICE_HOSTS,
        &LATTICE_BLIND,
        &RPC_CALLS,
        &RPC_RETRIES,
        &RPC_EJECTIONS,
        &RPC_SERVED,
        &RPC_RUNNING,
        &STREAM_OPEN,
        &STREAM_RECEIVED,
        &STREAM_RESETS,
        &ARTIFACT_FETCHES,
        &ARTIFACT_SENT,
        &PROVIDER_PROCESS_UP,
        &PROVIDER_PROCESS_ENDS,
    ];
    metrics.into_iter().map(|metric| metric.name)
}

/// The names of all other metrics.
#[cfg(feature = "test-util")]
pub fn names() -> impl Iterator<Item = &'static str> {
    let metrics = catalog::SECTIONS.iter().flat_map(|(_, metrics)| *metrics);
    metrics
        .map(|metric| metric.name)
        .filter(|name| names_of_readings().all(|read| read != *name))
}

/// A duration in the unit in which it is recorded.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::actor::tests::invocation;
    use super::page::page;
    use super::snapshot::Family;
    use super::text::{prometheus_name, prometheus_text};
    use super::*;
    use crate::attributes::*;

    /// Records more endpoints than fit, a statement and each kind of handover.
    fn record_details(details: &Details) {
        let root = crate::trace::InvocationId(1);
        let ended = std::time::Instant::now();
        for number in 0..201 {
            details.record_endpoint(&EndpointRecord {
                name: &format!("GET /{number}"),
                root,
                ended,
                result: RequestResult::Rejected,
                total: Duration::ZERO.into(),
                queue: Duration::ZERO,
                waits: &[],
            });
        }
        details.record_statement(&StatementRecord {
            statement: &crate::trace::Statement {
                summary: Some("SELECT orders".into()),
                ..Default::default()
            },
            root,
            ended,
            has_failed: false,
            duration: Duration::ZERO.into(),
            count: 1,
        });
        let request = HttpClientRecord {
            method: "GET",
            address: "example.com",
            port: 443,
            status: Some(404),
            error_type: None,
        };
        details.record_http_client(&request, ended, Duration::ZERO.into());
        let query = DatabaseRecord {
            system: "postgresql",
            namespace: Some("shop"),
            operation: "SELECT",
            summary: Some("SELECT orders"),
            address: Some("db.example.com"),
            port: Some(5432),
            status: Some("42P01"),
            error_type: Some("42P01"),
        };
        details.record_database(&query, ended, Duration::ZERO.into());
        for kind in crate::stats::Handover::ALL {
            details.record_handover(kind, "default/hello/other", false, Duration::ZERO);
        }
    }

    /// Metrics in which every event was recorded once. The caller must hold the actor, because dropping it ends its
    /// series.
    fn everything() -> (HostMetrics, Arc<ActorMetrics>) {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/hello/hello");
        Outcome::ALL
            .into_iter()
            .for_each(|outcome| actor.record(&invocation(outcome)));
        actor.record_http(
            HttpRequest::new(&http::Method::GET, false),
            200,
            Duration::from_micros(110),
        );
        ShedReason::ALL.into_iter().for_each(|reason| actor.shed(reason));
        for path in CallPath::ALL {
            Outcome::ALL
                .into_iter()
                .for_each(|outcome| actor.call(path, outcome));
        }
        for operation in Operation::ALL {
            OperationOutcome::ALL
                .into_iter()
                .for_each(|outcome| actor.operation(operation, outcome, Duration::from_micros(7)));
        }
        [false, true]
            .into_iter()
            .for_each(|dropped| actor.log_lines(1, dropped));
        actor.record_distance(
            "default/shop/db",
            CallPath::Far,
            false,
            Duration::from_millis(80).into(),
        );
        actor.count_dropped_values(1);
        actor.instance_reused();
        actor.instance_restored();
        actor.reuse_refused(DiscardReason::Handles);
        actor.work_dropped(DroppedWork::Timer);
        DiscardReason::ALL
            .into_iter()
            .for_each(|reason| actor.instance_discarded(reason));
        for dropped in [false, true] {
            actor.guest_span(dropped);
            actor.guest_point(dropped);
        }
        actor.record_route(
            ["", "/"],
            HttpRequest::new(&http::Method::GET, false),
            500,
            Duration::ZERO.into(),
        );
        actor.record_call("default/hello/other", false, Duration::ZERO.into());
        actor.record_server("example.com:443", RequestResult::Good, Duration::ZERO.into());
        record_details(actor.details().unwrap());
        metrics.synced(Duration::ZERO);
        ObjectBytes::ALL
            .into_iter()
            .for_each(|way| actor.object_bytes(way, 64));
        MessageOutcome::ALL
            .into_iter()
            .for_each(|outcome| actor.messages(1, outcome));
        MessageOutcome::ALL
            .into_iter()
            .for_each(|outcome| actor.changes(1, outcome));
        CompileOutcome::ALL
            .into_iter()
            .for_each(|outcome| metrics.component_compiled(outcome, Duration::from_secs(1)));
        StartUpOutcome::ALL
            .into_iter()
            .for_each(|outcome| metrics.start_up(outcome));
        metrics.component_loaded(Duration::from_millis(2));
        CacheResult::ALL
            .into_iter()
            .for_each(|result| metrics.artifact_cache(result));
        [false, true]
            .into_iter()
            .for_each(|ok| metrics.component_load(ok));
        Eviction::ALL
            .into_iter()
            .for_each(|why| metrics.component_evicted(why));
        metrics.artifact_dropped();
        metrics.connection_refused();
        metrics.request_rejected("no-route");
        [false, true].into_iter().for_each(|ok| metrics.tls_reloaded(ok));
        for ok in [false, true] {
            metrics.reconciled(ok, Duration::from_millis(3));
            metrics.committed(ok, Duration::from_millis(1));
        }
        (metrics, actor)
    }

    #[test]
    fn every_metric_is_emitted_with_the_attributes_of_its_row() {
        let (metrics, _actor) = everything();
        let families = metrics.snapshot();
        let text = prometheus_text(&families, &[]);
        let mut emitted: Vec<_> = families.iter().map(|family| family.description.name).collect();
        emitted.sort_unstable();
        let mut described: Vec<_> = names().collect();
        described.sort_unstable();
        assert_eq!(emitted, described);
        for Family { description, points } in &families {
            let keys: BTreeSet<_> = points
                .iter()
                .flat_map(|point| point.attributes.iter().map(|(key, _)| *key))
                .collect();
            let name = description.name;
            assert!(!points.is_empty(), "{name} has no point");
            assert_eq!(keys, description.attributes.iter().copied().collect(), "{name}");
            let line = format!("\n# TYPE {} ", prometheus_name(description));
            assert!(text.contains(&line), "{line:?} is not in\n{text}");
        }
    }

    /// A metric whose name says seconds must not show the nanoseconds in which it is recorded.
    #[test]
    fn numbers_are_shown_in_the_unit_of_their_name() {
        let metrics = HostMetrics::default();
        metrics.observe(|readings| readings.add(&catalog::LATTICE_ROUND_TRIP, ["calls"], 250_000));
        let text = prometheus_text(&metrics.snapshot(), &[]);
        assert!(
            text.contains("weft_lattice_round_trip_seconds{weft_lattice_connection=\"calls\"} 0.00025\n"),
            "{text}"
        );
    }

    #[test]
    fn callees_of_a_removed_actor_make_room_for_others() {
        let metrics = HostMetrics::default();
        for number in 0..=latency::NAMES_MAX {
            let actor = metrics.actor(&format!("a/b/c{number}"));
            actor.record_call("a/b/d", false, Duration::ZERO.into());
            assert_eq!(metrics.totals().len(), 2, "the actor and its callee");
        }
    }

    #[test]
    fn metrics_document_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
        if std::fs::read_to_string(path).unwrap_or_default() != page() {
            std::fs::write(path, page()).unwrap();
            panic!("{path} differed from the catalog and was written again: check it in");
        }
    }

    /// Operators filter by these values, so each possible one is documented.
    #[test]
    fn metrics_document_lists_every_value_of_enumerated_attributes() {
        let keys = [
            WEFT_OUTCOME,
            WEFT_CALL_PATH,
            WEFT_CAPABILITY,
            WEFT_OPERATION,
            WEFT_STATE,
            WEFT_POOL_STATE,
            WEFT_CALL_KIND,
            WEFT_SLOT_STATE,
            WEFT_CACHE_RESULT,
        ];
        let (metrics, _actor) = everything();
        let points = metrics.snapshot().into_iter().flat_map(|family| family.points);
        let words: BTreeSet<_> = points
            .flat_map(|point| point.attributes)
            .filter(|(key, _)| keys.contains(key))
            .map(|(_, value)| value.to_string())
            .collect();
        assert!(words.contains(Outcome::NotFound.as_str()));
        let page = page();
        for word in words {
            assert!(page.contains(&format!("`{word}`")), "{word} is not on the page");
        }
    }

    #[test]
    fn metrics_page_is_valid_prometheus_text() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/he\"llo\\/\n");
        actor.record_http(
            HttpRequest::new(&http::Method::GET, false),
            404,
            Duration::from_micros(50),
        );
        actor.record_http(
            HttpRequest::new(&http::Method::GET, false),
            404,
            Duration::from_millis(300),
        );
        metrics.artifact_cache(CacheResult::Hit);
        let text = prometheus_text(
            &metrics.snapshot(),
            &[("service.name".to_owned(), "weft".to_owned())],
        );
        for lines in [
            "# HELP target_info Target metadata\n\
             # TYPE target_info gauge\n\
             target_info{service_name=\"weft\"} 1\n",
            "# HELP http_server_request_duration_seconds Time from receiving the request headers, or the last piece of an upload, to sending the \
             response headers. Nonstandard methods are reported as `_OTHER`. A request whose client has given up has no status, \
             and its `error.type` is `cancelled`.\n\
             # TYPE http_server_request_duration_seconds histogram\n",
            "http_server_request_duration_seconds_bucket{http_request_method=\"GET\",\
             http_response_status_code=\"404\",url_scheme=\"http\",weft_actor=\"default/he\\\"llo\\\\/\\n\",le=\"0.00005\"} 1\n",
            "le=\"0.25\"} 1\n",
            "le=\"0.5\"} 2\n",
            "le=\"+Inf\"} 2\n",
            "\"} 0.30005\n",
            "# TYPE weft_artifact_cache_total counter\n\
             weft_artifact_cache_total{weft_cache_result=\"hit\"} 1\n",
            "\nweft_http_connections_refused_total 0\n",
        ] {
            assert!(text.contains(lines), "{lines:?} is not in\n{text}");
        }
        assert!(!text.contains("weft_pool_slots"), "no closure is registered");
    }

    mod slow {
        use super::*;

        #[test]
        fn number_of_series_stops_growing_with_actors_callees_routes_and_conditions() {
            let series = |actors: usize| {
                let metrics = HostMetrics::default();
                let actors: Vec<_> = (0..actors)
                    .map(|number| metrics.actor(&format!("a/b/c{number}")))
                    .collect();
                let names: Vec<_> = (0..actors.len()).map(|number| format!("n{number}")).collect();
                for actor in &actors {
                    actor.record(&invocation(Outcome::Ok));
                    for name in &names[..names.len() / 50] {
                        actor.record_call(name, false, Duration::ZERO.into());
                        actor.record_route(
                            [name, "/"],
                            HttpRequest::new(&http::Method::GET, false),
                            500,
                            Duration::ZERO.into(),
                        );
                    }
                }
                let latency = Latency::default();
                latency.record(false, Duration::ZERO.into());
                metrics.observe(move |readings| {
                    for name in &names {
                        readings.add(&catalog::CONDITION_ACTIVE, ["actor", name, name], 1);
                        readings.add_latency(&catalog::PROVIDER_DURATION, name, &latency);
                    }
                });
                metrics
                    .snapshot()
                    .iter()
                    .map(|family| family.points.len())
                    .sum::<usize>()
            };
            let at_limits = series(5_000);
            assert_eq!(series(10_000), at_limits);
            assert!(at_limits < 80_000, "{at_limits}");
        }
    }
}
