//! The panels of the dashboards. `JOB`, `HOST`, `APP`, `ACTORS` and `FAILED` stand for labels ([`super::FILTERS`]).

use super::{Dashboard, Kind, Panel};

const PLAIN: &[(f64, &str)] = &[];
const NONE_IS_GOOD: &[(f64, &str)] = &[(0.0, "green"), (1.0, "red")];
const ONE_IS_GOOD: &[(f64, &str)] = &[(0.0, "red"), (1.0, "green")];
const FEW_ARE_GOOD: &[(f64, &str)] = &[(0.0, "green"), (0.01, "orange"), (0.05, "red")];
const FULL_IS_BAD: &[(f64, &str)] = &[(0.0, "green"), (0.85, "orange"), (0.95, "red")];

fn stat(
    title: &'static str,
    unit: &'static str,
    colors: &'static [(f64, &str)],
    query: &str,
    advice: &'static str,
) -> Panel {
    Panel {
        kind: Kind::Stat(colors),
        ..graph(title, unit, "", query, advice)
    }
}

fn graph(
    title: &'static str,
    unit: &'static str,
    legend: &'static str,
    query: &str,
    advice: &'static str,
) -> Panel {
    Panel {
        kind: Kind::Graph,
        title,
        advice,
        queries: vec![(legend, unit, query.to_owned())],
    }
}

fn table(
    title: &'static str,
    queries: Vec<(&'static str, &'static str, String)>,
    advice: &'static str,
) -> Panel {
    Panel {
        kind: Kind::Table,
        title,
        advice,
        queries,
    }
}

impl Panel {
    fn and(mut self, legend: &'static str, query: &str) -> Self {
        self.queries.push((legend, self.queries[0].1, query.to_owned()));
        self
    }
}

/// The rate of `series`, added up by labels. The region is that of each series' host.
fn rate(by: &str, series: &str) -> String {
    let region = " * on (instance) group_left (weft_region) topk by (instance) (1, weft_build_info{JOB})";
    let join = if by.contains("weft_region") { region } else { "" };
    format!("sum by ({by}) (rate({series}[$__rate_interval]){join})")
}

/// The share of `series` that failed.
fn failed(by: &str, series: &str) -> String {
    format!(
        "{} / ({} > 0)",
        rate(by, &series.replace('}', ", FAILED}")),
        rate(by, series)
    )
}

fn quantile(share: f64, by: &str, series: &str) -> String {
    format!(
        "histogram_quantile({share}, {})",
        rate(&format!("le, {by}"), &series.replace('{', "_bucket{"))
    )
}

pub(super) fn dashboards() -> [Dashboard; 6] {
    [
        ("lattice", "Lattice", None, lattice()),
        (
            "app",
            "App",
            Some(["app", "weft_app_revision{JOB}", "weft_app"]),
            app(),
        ),
        (
            "host",
            "Host",
            Some(["host", "weft_build_info{JOB}", "instance"]),
            host(),
        ),
        ("stores", "Stores and providers", None, stores()),
        ("control-plane", "Control plane", None, control_plane()),
        ("nats", "NATS", None, nats()),
    ]
    .map(|(name, title, variable, rows)| Dashboard {
        name,
        title,
        variable,
        rows,
    })
}

fn lattice() -> Vec<Vec<Panel>> {
    let requests = "weft_http_route_duration_seconds_count{JOB}";
    vec![
        vec![
            stat(
                "Hosts ready",
                "none",
                ONE_IS_GOOD,
                r#"sum(weft_host_state{JOB, weft_state="ready"})"#,
                "Too few: `weft get hosts` lists those that are gone or cordoned.",
            ),
            stat(
                "Conditions",
                "none",
                NONE_IS_GOOD,
                "max(weft_condition_count{JOB})",
                "Any: `weft get conditions` says what to do.",
            ),
            stat(
                "Requests",
                "reqps",
                PLAIN,
                &rate("", requests),
                "Too few: check the load balancer, and `weft get apps`.",
            ),
            stat(
                "Requests failed",
                "percentunit",
                FEW_ARE_GOOD,
                &failed("", requests),
                "Any: `weft get traces --failed` leads to the cause.",
            ),
            stat(
                "Apps below their minimum",
                "none",
                NONE_IS_GOOD,
                "sum(max by (weft_app) (weft_app_below_minimum{JOB}) > bool 0)",
                "Any: start or uncordon a host that fits their placement.",
            ),
            stat(
                "Providers down",
                "none",
                NONE_IS_GOOD,
                "sum(1 - min by (weft_provider) (weft_provider_up{JOB}))",
                "Any: `weft get providers` has the reason.",
            ),
        ],
        vec![
            graph(
                "Requests by region",
                "reqps",
                "{{weft_region}}",
                &rate("weft_region", requests),
                "A region falls: check its load balancer and its hosts.",
            ),
            graph(
                "Failed by region",
                "percentunit",
                "{{weft_region}}",
                &failed("weft_region", requests),
                "One region: check its hosts and stores. All, after a mark: `weft rollback APP`.",
            ),
            graph(
                "p95 by region",
                "s",
                "{{weft_region}}",
                &quantile(0.95, "weft_region", "weft_http_route_duration_seconds{JOB}"),
                "A peak: open the trace of one of its dots.",
            ),
        ],
        vec![
            graph(
                "Actors that fail most",
                "ops",
                "{{weft_actor}}",
                &format!(
                    "topk(10, {})",
                    rate("weft_actor", "weft_invocation_count_total{JOB, FAILED}")
                ),
                "Open the dashboard of their app: callers fail with their callees.",
            ),
            graph(
                "Calls by distance",
                "ops",
                "{{weft_call_path}}",
                &rate("weft_call_path", "weft_call_count_total{JOB}"),
                "Many `far` calls: give the callee `spread: region`.",
            ),
            graph(
                "Hosts by region",
                "none",
                "{{weft_region}}",
                "count by (weft_region) (weft_build_info{JOB})",
                "Fewer than wanted: add hosts.",
            )
            .and(
                "{{weft_region}} wanted",
                "max by (weft_region) (weft_capacity_hosts_wanted{JOB})",
            ),
        ],
        vec![
            table(
                "Conditions",
                vec![(
                    "Hosts",
                    "none",
                    "count by (weft_subject) (weft_condition_active{JOB})".into(),
                )],
                "`weft get conditions` has their reasons and remedies.",
            ),
            table(
                "Builds",
                vec![(
                    "Hosts",
                    "none",
                    "count by (weft_region, weft_version, weft_feature_level) (weft_build_info{JOB})".into(),
                )],
                "Several versions: finish the upgrade.",
            ),
        ],
    ]
}

fn app() -> Vec<Vec<Panel>> {
    let (pair, calls) = (
        "weft_actor, weft_callee",
        "weft_call_duration_seconds_count{ACTORS}",
    );
    let (requests, invocations) = (
        "weft_http_route_duration_seconds_count{ACTORS}",
        "weft_invocation_count_total{ACTORS}",
    );
    vec![
        vec![
            stat(
                "Revision",
                "none",
                PLAIN,
                "max(weft_app_revision{APP})",
                "Not the expected one: see `weft history APP`.",
            ),
            stat(
                "Invocations",
                "ops",
                PLAIN,
                &rate("", invocations),
                "None: check its routes and subscriptions.",
            ),
            stat(
                "Failed",
                "percentunit",
                FEW_ARE_GOOD,
                &failed("", invocations),
                "Since a deploy: `weft rollback APP`.",
            ),
            stat(
                "Actors below their minimum",
                "none",
                NONE_IS_GOOD,
                "max(weft_app_below_minimum{APP})",
                "Any: start or uncordon a host that fits their placement.",
            ),
        ],
        vec![
            table(
                "Who calls whom",
                vec![
                    ("Success", "percentunit", format!("1 - {}", failed(pair, calls))),
                    ("Rate", "ops", rate(pair, calls)),
                    (
                        "p95",
                        "s",
                        quantile(0.95, pair, "weft_call_duration_seconds{ACTORS}"),
                    ),
                ],
                "Follow slow or failing pairs to the last callee, then `weft get traces --actor NAME`.",
            ),
            graph(
                "p95 of calls",
                "s",
                "{{weft_actor}} → {{weft_callee}}",
                &quantile(0.95, pair, "weft_call_duration_seconds{ACTORS}"),
                "Far above the callee's own time: check NATS, or place both on the same hosts.",
            ),
        ],
        vec![
            graph(
                "Requests by route",
                "reqps",
                "{{http_route}}",
                &rate("http_route", requests),
                "A route falls to nothing: see `weft events APP`.",
            ),
            graph(
                "Failed by route",
                "percentunit",
                "{{http_route}}",
                &failed("http_route", requests),
                "Without failed invocations, the actor itself answers 5xx: see `weft logs --actor NAME`.",
            ),
            graph(
                "p95 by route",
                "s",
                "{{http_route}}",
                &quantile(0.95, "http_route", "weft_http_route_duration_seconds{ACTORS}"),
                "A peak: open the trace of one of its dots.",
            ),
        ],
        vec![
            graph(
                "Failures",
                "ops",
                "{{weft_actor}} {{weft_outcome}}",
                &(rate(
                    "weft_actor, weft_outcome",
                    "weft_invocation_count_total{ACTORS, FAILED}",
                ) + " > 0"),
                "`trap`: see its log. `cpu`, `memory`, `deadline`, `overloaded`: check its limits.",
            )
            .and("all", &rate("", "weft_invocation_count_total{ACTORS, FAILED}")),
            graph(
                "p95 by actor",
                "s",
                "{{weft_actor}}",
                &quantile(0.95, "weft_actor", "weft_invocation_duration_seconds{ACTORS}"),
                "A peak: open the trace of one of its dots.",
            ),
            graph(
                "p95 in the queue",
                "s",
                "{{weft_actor}}",
                &quantile(
                    0.95,
                    "weft_actor",
                    "weft_invocation_queue_duration_seconds{ACTORS}",
                ),
                "It rises: raise the actor's `concurrency`, or give it more hosts.",
            ),
        ],
        vec![
            graph(
                "Processors",
                "none",
                "{{weft_actor}}",
                &rate("weft_actor", "weft_invocation_cpu_time_seconds_sum{ACTORS}"),
                "It rises after a deploy: compare the revisions.",
            ),
            graph(
                "Instances restored and discarded",
                "ops",
                "{{weft_actor}} restored",
                &rate("weft_actor", "weft_instance_restored_total{ACTORS}"),
                "Many discarded: each costs a new instance. For `component`, `weft inspect` says why.",
            )
            .and(
                "{{weft_actor}} {{weft_reason}}",
                &rate("weft_actor, weft_reason", "weft_instance_discarded_total{ACTORS}"),
            ),
            graph(
                "Hosts of placed actors",
                "none",
                "{{weft_actor}} {{weft_state}}",
                "max by (weft_actor, weft_state) (weft_placement_hosts{ACTORS})",
                "Fewer run than are wanted: see `weft get conditions`.",
            ),
            graph(
                "Calls of a rollout",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_rollout_calls_total{APP}"),
                "Failures: `weft rollout abort APP`. Empty without a rollout.",
            ),
        ],
    ]
}

fn host() -> Vec<Vec<Panel>> {
    vec![
        vec![
            stat(
                "Conditions",
                "none",
                NONE_IS_GOOD,
                "weft_condition_count{HOST}",
                "Any: `weft get conditions` says what to do.",
            ),
            stat(
                "Memory",
                "percentunit",
                FULL_IS_BAD,
                "process_memory_usage_bytes{HOST} / weft_process_memory_limit_bytes{HOST}",
                "Nearly full: add memory, or lower `--instances`.",
            ),
            stat(
                "Disk",
                "percentunit",
                FULL_IS_BAD,
                "1 - weft_disk_available_bytes{HOST} / weft_disk_size_bytes{HOST}",
                "Nearly full: `weft artifacts gc`, or `weft provider move`.",
            ),
            stat(
                "Open files",
                "percentunit",
                FULL_IS_BAD,
                "process_unix_file_descriptor_count{HOST} / weft_process_file_descriptor_limit{HOST}",
                "Near the limit: raise `LimitNOFILE`.",
            ),
            stat(
                "Clock skew",
                "s",
                &[(0.0, "green"), (0.5, "red")],
                "weft_clock_skew_seconds{HOST}",
                "Half a second or more: check the time service.",
            ),
            stat(
                "Panics",
                "none",
                NONE_IS_GOOD,
                "weft_panics_total{HOST}",
                "Any: report the lines of the log as a bug.",
            ),
        ],
        vec![
            graph(
                "Invocations",
                "ops",
                "{{weft_outcome}}",
                &(rate("weft_outcome", "weft_invocation_count_total{HOST}") + " > 0"),
                "Failures that other hosts don't have: `weft drain` this one.",
            ),
            graph(
                "p95 of requests",
                "s",
                "{{weft_actor}}",
                &quantile(0.95, "weft_actor", "http_server_request_duration_seconds{HOST}"),
                "All actors are slow: check the processors. One: open a dot.",
            ),
            graph(
                "Shed",
                "ops",
                "{{weft_reason}}",
                &rate("weft_reason", "weft_invocation_shed_total{HOST}"),
                "`queue-…`: raise the actor's `concurrency`. Others: add hosts.",
            ),
        ],
        vec![
            graph(
                "Processors",
                "none",
                "process",
                &rate("", "process_cpu_time_seconds_total{HOST}"),
                "Near the number of cores: add hosts.",
            )
            .and("guests", &rate("", "weft_invocation_cpu_time_seconds_sum{HOST}")),
            graph(
                "Resident memory",
                "bytes",
                "process",
                "process_memory_usage_bytes{HOST}",
                "It grows without more instances: look for stores in memory.",
            ),
            graph(
                "Instances",
                "none",
                "{{weft_pool_state}}",
                "weft_pool_slots{HOST}",
                "`live` near 70 % of `limit`: find what they wait for with `weft top`.",
            ),
        ],
        vec![
            graph(
                "Connections",
                "none",
                "connections",
                "weft_http_connections{HOST}",
                "Requests pile up: find the slow actor with `weft top`.",
            )
            .and("requests in progress", "http_server_active_requests{HOST}"),
            graph(
                "Components unloaded",
                "ops",
                "{{weft_reason}}",
                &rate("weft_reason", "weft_component_evictions_total{HOST}"),
                "Steadily `bound`: place fewer actors here.",
            ),
            graph(
                "Telemetry",
                "ops",
                "{{weft_signal}} {{weft_outcome}}",
                &rate("weft_signal, weft_outcome", "weft_telemetry_items_total{HOST}"),
                "Dropped: check the OTLP receiver, or sample less.",
            ),
        ],
        vec![
            graph(
                "Spans of guests",
                "ops",
                "{{weft_actor}} {{weft_outcome}}",
                &rate("weft_actor, weft_outcome", "weft_guest_spans_total{HOST}"),
                "Dropped: the actor ends too many spans in one invocation.",
            ),
            graph(
                "Data points of guests",
                "ops",
                "{{weft_actor}} {{weft_outcome}}",
                &rate("weft_actor, weft_outcome", "weft_guest_points_total{HOST}"),
                "Dropped: the actor's metrics have too many series. Remove an attribute.",
            ),
        ],
    ]
}

fn stores() -> Vec<Vec<Panel>> {
    let (by, name, operations) = (
        "weft_provider",
        "{{weft_provider}}",
        "weft_provider_duration_seconds_count{JOB}",
    );
    vec![
        vec![
            graph(
                "Operations",
                "ops",
                name,
                &rate(by, operations),
                "A rise without more requests: see `weft events`.",
            ),
            graph(
                "Failed",
                "percentunit",
                name,
                &failed(by, operations),
                "Any: the log has the backend's reason.",
            ),
            graph(
                "p95",
                "s",
                name,
                &quantile(0.95, by, "weft_provider_duration_seconds{JOB}"),
                "It rises: check its server or disk, and its `connections`.",
            ),
        ],
        vec![
            graph(
                "Hosts that can't reach it",
                "none",
                name,
                "sum by (weft_provider) (1 - weft_provider_up{JOB})",
                "All: check its server. Some: check their network.",
            ),
            graph(
                "How full",
                "percentunit",
                name,
                "max by (weft_provider) (weft_provider_usage_bytes{JOB} / weft_provider_limit_bytes{JOB})",
                "Nearly full: raise its limit, or move it.",
            ),
            graph(
                "Size",
                "bytes",
                name,
                "max by (weft_provider) (weft_provider_usage_bytes{JOB})",
                "A stream that grows: its handlers are too slow, or gone.",
            ),
            graph(
                "Age of the last backup",
                "s",
                name,
                "min by (weft_provider) (weft_backup_age_seconds{JOB})",
                "Older than its schedule allows: `weft get conditions` has the reason.",
            ),
        ],
        vec![
            graph(
                "p95 by actor and operation",
                "s",
                "{{weft_actor}} {{weft_operation}}",
                &quantile(
                    0.95,
                    "weft_actor, weft_operation",
                    "weft_capability_operation_duration_seconds{JOB}",
                ),
                "A peak: open the trace of one of its dots.",
            ),
            graph(
                "Messages",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_message_count_total{JOB}"),
                "`returned`: see `weft get messages --dead`. `dropped`: raise `concurrency`.",
            ),
        ],
    ]
}

fn control_plane() -> Vec<Vec<Panel>> {
    vec![
        vec![
            stat(
                "Leaders",
                "none",
                ONE_IS_GOOD,
                "sum(weft_controller_leader{JOB})",
                "None: start the controllers that `weft get controllers` misses.",
            ),
            stat(
                "Voters",
                "none",
                PLAIN,
                "max(weft_controller_voters{JOB})",
                "Fewer than three: start more hosts with `--controller`.",
            ),
            stat(
                "Voters that may fail",
                "none",
                ONE_IS_GOOD,
                "min(weft_controller_failure_tolerance{JOB})",
                "None: stop no controller; start or replace the missing one.",
            ),
            stat(
                "Builds",
                "none",
                &[(1.0, "green"), (2.0, "orange")],
                "max(weft_lattice_builds{JOB})",
                "Several: finish the upgrade. `weft doctor` names the hosts.",
            ),
        ],
        vec![
            graph(
                "Elections so far",
                "none",
                "term",
                "max(weft_controller_term{JOB})",
                "It rises without restarts: check syncs and NATS.",
            ),
            graph(
                "Entries behind the leader",
                "none",
                "{{weft_controller}}",
                "max by (weft_controller) (weft_controller_lag{JOB})",
                "It stays: check that controller's disk and log.",
            ),
            graph(
                "p99 of a sync",
                "s",
                "{{instance}}",
                &quantile(0.99, "instance", "weft_controller_sync_duration_seconds{JOB}"),
                "Over 100 ms: give the data folder a faster disk. Empty without changes.",
            ),
        ],
        vec![
            graph(
                "Changes not applied",
                "none",
                "{{instance}}",
                r#"scalar(max(weft_control_index{JOB})) - weft_control_index{JOB, weft_state="applied"}"#,
                "It stays: see that host's conditions.",
            ),
            graph(
                "Hosts by state",
                "none",
                "{{weft_state}}",
                "sum by (weft_state) (weft_host_state{JOB})",
                "`draining` after its restart: `weft uncordon HOST`.",
            ),
            graph(
                "Runs of schedules",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_schedule_runs_total{JOB}"),
                "`failed` or `missed`: see `weft get schedules`.",
            ),
        ],
    ]
}

fn nats() -> Vec<Vec<Panel>> {
    let host = "{{instance}}";
    vec![
        vec![
            stat(
                "Connections down",
                "none",
                NONE_IS_GOOD,
                "sum(1 - weft_lattice_connected{JOB})",
                "Any: check the servers and the hosts' credentials.",
            ),
            stat(
                "Servers not heard",
                "none",
                NONE_IS_GOOD,
                r#"max(weft_lattice_servers{JOB, weft_state="expected"} - ignoring (weft_state) weft_lattice_servers{JOB, weft_state="heard"})"#,
                "Any: start them, or correct `--nats`.",
            ),
            stat(
                "Isolated hosts",
                "none",
                NONE_IS_GOOD,
                "sum(weft_lattice_blind{JOB})",
                "Any: check their network. They serve what they have.",
            ),
        ],
        vec![
            graph(
                "Round trip",
                "s",
                host,
                "max by (instance) (weft_lattice_round_trip_seconds{JOB})",
                "Over some milliseconds: use a nearer server, or check its load.",
            ),
            graph(
                "Reconnects",
                "ops",
                host,
                &rate("instance", "weft_lattice_disconnects_total{JOB}"),
                "Repeated: the server's log says why it closes them.",
            ),
            graph(
                "Slow consumers",
                "ops",
                host,
                &rate("instance", "weft_lattice_slow_consumers_total{JOB}"),
                "Any: the host lacks processor time; add hosts.",
            ),
        ],
        vec![
            graph(
                "Hosts that each one sees",
                "none",
                host,
                r#"weft_lattice_hosts{JOB, weft_host_standing="alive"}"#,
                "They differ: check the routes between NATS servers.",
            ),
            graph(
                "Calls between hosts",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_rpc_served_total{JOB}"),
                "`late` or `shed`: add hosts.",
            )
            .and("retried", &rate("", "weft_rpc_retries_total{JOB}")),
            graph(
                "Errors of servers",
                "ops",
                host,
                &rate("instance", "weft_lattice_denied_total{JOB}"),
                "Any: give the host's user the permissions in docs/wire.md.",
            ),
        ],
    ]
}
