//! The messages of panels that have no data.

/// The beginning of a metric's name, and the reason why a panel of that metric is empty. The first match applies.
const REASONS: &[(&str, &str)] = &[
    ("guest_.+_total", "The app reports no counters"),
    ("guest_.+_bucket", "The app reports no histograms"),
    ("guest_.+", "The app reports no gauges"),
    ("http_server_request", "No requests arrived"),
    ("weft_http_route", "No requests arrived"),
    ("weft_http_endpoint", "No requests arrived"),
    ("weft_sql_statement", "No SQL statements ran"),
    ("weft_actor_unlisted", "No limit was reached"),
    ("weft_actor_results", "No actor ran"),
    ("weft_invocation_shed", "No call was rejected"),
    ("weft_invocation_queue", "No call had to wait"),
    ("weft_invocation_", "No actor ran"),
    ("weft_instance_", "No actor ran"),
    (
        "weft_call_errors",
        "No calls, jobs or messages passed between actors",
    ),
    ("weft_call_", "No actor called another"),
    ("weft_condition_active", "No condition is active"),
    ("weft_placement_", "No actor has a placement"),
    ("weft_rollout_", "No rollout is in progress"),
    ("weft_app_", "No app is deployed"),
    ("weft_component_", "No component was unloaded"),
    ("weft_telemetry_", "The host exports no telemetry"),
    ("weft_guest_", "No actor reports its own telemetry"),
    ("weft_provider_duration", "No provider was used"),
    ("weft_provider_up", "No provider is deployed"),
    ("weft_provider_usage", "No store reports this figure"),
    (
        "weft_capability_operations",
        "No provider with a known region was used",
    ),
    ("weft_capability_", "No provider was used"),
    ("weft_backup_", "No scheduled backup has finished"),
    ("weft_message_", "No actor received messages"),
    ("weft_jobs_", "No link has a queue"),
    ("weft_link_", "No link handled a failure"),
    ("weft_push_", "No route has push"),
    ("weft_recordings_", "No app records its invocations"),
    ("weft_rehearsed_", "No rollout has rehearsed recordings"),
    ("weft_schedule_", "No schedule has run"),
    ("weft_controller_sync", "The control store has not changed"),
    ("weft_controller_lag", "No leader reports other controllers"),
    ("weft_controller_", "No controller reports"),
    ("weft_rpc_", "No call passed between hosts"),
];

/// Why the panel whose first query is `query` has no data. Hosts always report the metrics that have no reason of their own.
pub(super) fn reason(query: &str) -> &'static str {
    let known = REASONS.iter().find(|(metric, _)| query.contains(metric));
    known.map_or("No host reports", |(_, reason)| reason)
}
