//! The panels of the dashboards. Words in capitals, such as `JOB` and `FAILED`, stand for labels ([`super::FILTERS`]).

mod app;

use super::{Dashboard, Kind, Panel, Variable};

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

/// The rate of `series`, summed by the labels in `by`. `weft_region` is the region of the host that reports the series.
fn rate(by: &str, series: &str) -> String {
    let region = " * on (instance) group_left (weft_region) topk by (instance) (1, weft_build_info{JOB})";
    let join = if by.contains("weft_region") { region } else { "" };
    format!("sum by ({by}) (rate({series}[$__rate_interval]){join})")
}

/// The share of `series` that failed. It is zero if no series of failures exists yet.
fn failed(by: &str, series: &str) -> String {
    let failures = rate(by, &series.replace('}', ", FAILED}"));
    let all = rate(by, series);
    format!("({failures} or {all} * 0) / ({all} > 0)")
}

fn quantile(share: f64, by: &str, series: &str) -> String {
    format!(
        "histogram_quantile({share}, {})",
        rate(&format!("le, {by}"), &series.replace('{', "_bucket{"))
    )
}

/// The ten highest series of `query` at each time.
fn highest(query: &str) -> String {
    format!("topk(10, {query} > 0)")
}

pub(super) fn dashboards() -> [Dashboard; 6] {
    use Variable::{App, Apps, Host, Regions};
    [
        ("lattice", "Lattice", vec![Apps, Regions], lattice()),
        ("app", "App", vec![App, Regions], app::rows()),
        ("host", "Host", vec![Host], host()),
        ("stores", "Stores and providers", vec![Apps, Regions], stores()),
        ("control-plane", "Control plane", vec![], control_plane()),
        ("nats", "NATS", vec![Regions], nats()),
    ]
    .map(|(name, title, variables, rows)| Dashboard {
        name,
        title,
        variables,
        rows,
    })
}

fn statuses() -> Vec<Panel> {
    let status = "http_response_status_code";
    let by_route = "http_route, http_response_status_code";
    let requests = |filter: &str| {
        format!(r#"http_server_request_duration_seconds_count{{ACTORS, {status}=~"{filter}"}}"#)
    };
    vec![
        graph(
            "Responses by status",
            "reqps",
            "{{http_response_status_code}}",
            &rate(status, &requests(".+")),
            "A request whose client has left has no status. It counts as failed after 5 s.",
        ),
        graph(
            "Rejected by route",
            "reqps",
            "{{http_route}} {{http_response_status_code}}",
            &highest(&rate(by_route, &requests("4.."))),
            "If many requests get 429, check the route's `rateLimit` and the hosts' --trusted-proxy.",
        ),
    ]
}

/// The shares of users' requests that have failed, that were rejected, and that stayed unanswered. Their series exist before the first
/// such request, so a rate misses none.
fn shares_of_requests() -> (String, String, String) {
    let or_zero = |series: &str| format!("({} or vector(0))", rate("", series));
    // These requests belong to no app, so the filter admits them only while all apps are selected.
    let unrouted = or_zero(r#"weft_http_requests_rejected_total{APP_HERE, weft_reason="no-route"}"#);
    let all = format!(
        "(({} + {unrouted}) > 0)",
        or_zero("weft_http_results_total{ACTORS}")
    );

    let failed = or_zero(r#"weft_http_results_total{ACTORS, weft_outcome="failed"}"#);
    let failed = format!(
        "({failed} + {})",
        or_zero("weft_http_failed_responses_total{ACTORS}")
    );
    let unanswered = or_zero(r#"weft_http_results_total{ACTORS, weft_outcome="unanswered"}"#);
    let rejected = or_zero("weft_http_client_errors_total{ACTORS}");
    (
        format!("{failed} / {all}"),
        format!("({rejected} + {unrouted}) / {all}"),
        format!("{unanswered} / {all}"),
    )
}

fn lattice() -> Vec<Vec<Panel>> {
    let (share_failed, share_rejected, share_unanswered) = shares_of_requests();
    let requests = "weft_http_route_duration_seconds_count{ACTORS}";

    vec![
        vec![
            stat(
                "Hosts ready",
                "none",
                ONE_IS_GOOD,
                r#"sum(weft_host_state{REGION, weft_state="ready"})"#,
                "If hosts are missing, `weft get hosts` shows which hosts are gone or cordoned.",
            ),
            stat(
                "Conditions",
                "none",
                NONE_IS_GOOD,
                "max(weft_condition_count{JOB})",
                "If this is above zero, run `weft get conditions` to see the reasons and remedies.",
            ),
            stat(
                "Requests",
                "reqps",
                PLAIN,
                &rate("", requests),
                "If the rate is lower than expected, check the load balancer and `weft get apps`.",
            ),
            stat(
                "Requests good",
                "percentunit",
                PLAIN,
                &format!("1 - {share_failed} - {share_rejected} - {share_unanswered}"),
                "If this falls, check whether requests fail or are rejected. Otherwise their clients leave early.",
            ),
            stat(
                "Requests failed",
                "percentunit",
                FEW_ARE_GOOD,
                &share_failed,
                "If requests fail, run `weft get traces --failed` to find the cause.",
            ),
            stat(
                "Requests rejected",
                "percentunit",
                PLAIN,
                &share_rejected,
                "If many requests get a 4xx status, run `weft top routes` to find their route. Requests without a route count too.",
            ),
            stat(
                "Apps below their minimum",
                "none",
                NONE_IS_GOOD,
                "sum(max by (weft_app) (weft_app_below_minimum{APP}) > bool 0)",
                "If this is above zero, start or uncordon a host that matches the placement of those apps.",
            ),
            stat(
                "Providers down",
                "none",
                NONE_IS_GOOD,
                "sum(1 - min by (weft_provider) (weft_provider_up{STORES}))",
                "If a provider is down, `weft get providers` shows the reason.",
            ),
        ],
        vec![
            graph(
                "Requests by region",
                "reqps",
                "{{weft_region}}",
                &rate("weft_region", requests),
                "If the rate drops in one region, check that region's load balancer and hosts.",
            ),
            graph(
                "Failed by region",
                "percentunit",
                "{{weft_region}}",
                &failed("weft_region", requests),
                "If one region fails, check its hosts and stores. If all regions fail after a deploy, run `weft \
                 rollback APP`.",
            ),
            graph(
                "p95 by region",
                "s",
                "{{weft_region}}",
                &quantile(0.95, "weft_region", "weft_http_route_duration_seconds{ACTORS}"),
                "To investigate a peak, click an exemplar (a dot) and open its trace.",
            ),
        ],
        statuses(),
        vec![
            graph(
                "Actors that fail most",
                "ops",
                "{{weft_actor}}",
                &format!(
                    "topk(10, {})",
                    rate("weft_actor", "weft_actor_results_total{ACTORS, FAILED}")
                ),
                "Open the dashboard of the actor's app. An actor also fails when an actor that it calls fails.",
            ),
            graph(
                "Calls by distance",
                "ops",
                "{{weft_call_path}}",
                &rate("weft_call_path", "weft_call_count_total{ACTORS}"),
                "If many calls are `far`, set `spread: region` on the callee.",
            ),
            graph(
                "Hosts by region",
                "none",
                "{{weft_region}}",
                // A region that has lost all hosts falls to zero, instead of vanishing.
                "count by (weft_region) (weft_build_info{REGION}) or 0 * count by (weft_region) (present_over_time(weft_build_info{REGION}[1h]))",
                "If a region has fewer hosts than wanted, add hosts to that region.",
            )
            .and(
                "{{weft_region}} wanted",
                "max by (weft_region) (weft_capacity_hosts_wanted{JOB, weft_region=~\"$region\"})",
            ),
        ],
        vec![
            table(
                "Conditions",
                vec![(
                    "Hosts",
                    "none",
                    "count by (weft_subject) (weft_condition_active{JOB} > 0)".into(),
                )],
                "Run `weft get conditions` to see the reasons and remedies.",
            ),
            table(
                "Builds",
                vec![(
                    "Hosts",
                    "none",
                    "count by (weft_region, weft_version, weft_feature_level) (weft_build_info{REGION})"
                        .into(),
                )],
                "If hosts run different versions, finish the upgrade.",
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
                "If this is above zero, run `weft get conditions` to see the reasons and remedies.",
            ),
            stat(
                "Memory",
                "percentunit",
                FULL_IS_BAD,
                "process_memory_usage_bytes{HOST} / weft_process_memory_limit_bytes{HOST}",
                "If memory is nearly full, add memory or lower `--instances`.",
            ),
            stat(
                "Disk",
                "percentunit",
                FULL_IS_BAD,
                "1 - weft_disk_available_bytes{HOST} / weft_disk_size_bytes{HOST}",
                "If the disk is nearly full, run `weft artifacts gc`, or move data to another host with `weft \
                 provider move`.",
            ),
            stat(
                "Open files",
                "percentunit",
                FULL_IS_BAD,
                "process_unix_file_descriptor_count{HOST} / weft_process_file_descriptor_limit{HOST}",
                "If the host is near its limit of open files, raise `LimitNOFILE`.",
            ),
            stat(
                "Clock skew",
                "s",
                &[(0.0, "green"), (0.5, "red")],
                "weft_clock_skew_seconds{HOST}",
                "If the skew is half a second or more, check the host's time synchronization.",
            ),
            stat(
                "Panics",
                "none",
                NONE_IS_GOOD,
                "weft_panics_total{HOST}",
                "A panic is a bug in Weft. Please report it with the lines from the host's log.",
            ),
        ],
        vec![
            graph(
                "Invocations",
                "ops",
                "{{weft_outcome}}",
                &(rate("weft_outcome", "weft_invocation_count_total{HOST}") + " > 0"),
                "If invocations fail only on this host, drain it with `weft drain`.",
            ),
            graph(
                "p95 of requests",
                "s",
                "{{weft_actor}}",
                &quantile(0.95, "weft_actor", "http_server_request_duration_seconds{HOST}"),
                "If all actors are slow, check the host's processor use. If one actor is slow, open the trace of an \
                 exemplar (a dot).",
            ),
            graph(
                "Shed",
                "ops",
                "{{weft_reason}}",
                &rate("weft_reason", "weft_invocation_shed_total{HOST}"),
                "If the reason begins with `queue-`, raise the actor's `concurrency`. For other reasons, add hosts.",
            ),
        ],
        vec![
            graph(
                "Processors",
                "none",
                "process",
                &rate("", "process_cpu_time_seconds_total{HOST}"),
                "If the value is close to the number of cores, add hosts.",
            )
            .and("guests", &rate("", "weft_invocation_cpu_time_seconds_sum{HOST}")),
            graph(
                "Resident memory",
                "bytes",
                "process",
                "process_memory_usage_bytes{HOST}",
                "If memory grows while the number of instances does not, look for stores with the `memory` backend.",
            ),
            graph(
                "Instances",
                "none",
                "{{weft_pool_state}}",
                "weft_pool_slots{HOST}",
                "If `live` is close to 70 % of `limit`, use `weft top` to find out what the instances are waiting \
                 for.",
            ),
        ],
        vec![
            graph(
                "Connections",
                "none",
                "connections",
                "weft_http_connections{HOST}",
                "If requests pile up, use `weft top` to find the slow actor.",
            )
            .and("requests in progress", "http_server_active_requests{HOST}"),
            graph(
                "Components unloaded",
                "ops",
                "{{weft_reason}}",
                &rate("weft_reason", "weft_component_evictions_total{HOST}"),
                "If components are steadily unloaded with the reason `bound`, or if start-ups are steadily saved, place fewer actors on this host.",
            )
            .and(
                "start-ups {{weft_outcome}}",
                &rate("weft_outcome", "weft_component_start_ups_total{HOST}"),
            ),
            graph(
                "Telemetry",
                "ops",
                "{{weft_signal}} {{weft_outcome}}",
                &rate("weft_signal, weft_outcome", "weft_telemetry_items_total{HOST}"),
                "If items are dropped, check the OTLP receiver, or lower the sampling rate. For the signal `stderr`, check the reader of the log.",
            ),
        ],
        vec![
            graph(
                "Spans of guests",
                "ops",
                "{{weft_actor}} {{weft_outcome}}",
                &rate("weft_actor, weft_outcome", "weft_guest_spans_total{HOST}"),
                "Spans are dropped when an actor ends too many spans in one invocation.",
            ),
            graph(
                "Data points of guests",
                "ops",
                "{{weft_actor}} {{weft_outcome}}",
                &rate("weft_actor, weft_outcome", "weft_guest_points_total{HOST}"),
                "Data points are dropped when an actor's metrics have too many series. Remove an attribute from those \
                 metrics.",
            ),
        ],
    ]
}

fn stores() -> Vec<Vec<Panel>> {
    let by = "weft_provider";
    let name = "{{weft_provider}}";
    let operations = "weft_provider_duration_seconds_count{STORES}";

    vec![
        vec![
            graph(
                "Operations",
                "ops",
                name,
                &rate(by, operations),
                "If operations increase while requests do not, see `weft events`.",
            ),
            graph(
                "Failed",
                "percentunit",
                name,
                &failed(by, operations),
                "If operations fail, the host's log contains the backend's error.",
            ),
            graph(
                "p95",
                "s",
                name,
                &quantile(0.95, by, "weft_provider_duration_seconds{STORES}"),
                "If latency rises, check the provider's server or disk, and its `connections` setting.",
            ),
        ],
        vec![graph(
            "Operations by distance",
            "ops",
            "{{weft_distance}}",
            &rate("weft_distance", "weft_capability_operations_total{ACTORS}"),
            "If many operations are `far`, run `weft doctor`, which names the actors that need `near` in their placement.",
        )],
        vec![
            graph(
                "Hosts that can't reach it",
                "none",
                name,
                "sum by (weft_provider) (1 - weft_provider_up{STORES})",
                "If no host can reach a provider, check its server. If only some hosts cannot, check their network.",
            ),
            graph(
                "How full",
                "percentunit",
                name,
                "max by (weft_provider) (weft_provider_usage_bytes{STORES} / weft_provider_limit_bytes{STORES})",
                "If a provider is nearly full, raise its limit or move its data.",
            ),
            graph(
                "Size",
                "bytes",
                name,
                r#"max by (weft_provider) (weft_provider_usage_bytes{STORES} unless on (weft_provider) weft_provider_info{JOB, weft_backend="fs"})"#,
                "If a message stream keeps growing, its handlers are too slow or are not running. The backend `fs` knows only how full its disk is.",
            ),
            graph(
                "Age of the last backup",
                "s",
                name,
                "min by (weft_provider) (weft_backup_age_seconds{STORES})",
                "If a backup is older than its schedule allows, `weft get conditions` shows the reason.",
            ),
        ],
        vec![
            graph(
                "p95 by actor and operation",
                "s",
                "{{weft_actor}} {{weft_operation}}",
                &highest(&quantile(
                    0.95,
                    "weft_actor, weft_operation",
                    "weft_capability_operation_duration_seconds{ACTORS}",
                )),
                "To investigate a peak, click an exemplar (a dot) and open its trace.",
            ),
            graph(
                "Messages",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_message_count_total{ACTORS}"),
                "For `returned` messages, see `weft get messages --dead`. For `dropped` messages, raise the actor's \
                 `concurrency`.",
            ),
        ],
        vec![
            graph(
                "Jobs",
                "none",
                "{{weft_actor}} {{weft_job_state}}",
                "sum by (weft_actor, weft_job_state) (max by (weft_app, weft_actor, weft_provider, weft_job_state) (weft_jobs_stored{APP}))",
                "For `dead` jobs, `weft get jobs --dead --payloads` shows the reasons.",
            ),
            graph(
                "Wait of the oldest job",
                "s",
                "{{weft_actor}}",
                "max by (weft_actor) (weft_jobs_oldest_age_seconds{APP})",
                "If the wait grows, raise the link's `concurrency`, or run the actor on more hosts.",
            ),
            graph(
                "Failures that links handled",
                "ops",
                "{{weft_actor}} {{weft_link}} {{weft_outcome}}",
                &rate(
                    "weft_actor, weft_link, weft_outcome",
                    "weft_link_interventions_total{ACTORS}",
                ),
                "The caller survives these failures. For `rejected` calls, `weft get conditions` names the destination.",
            ),
        ],
        vec![
            graph(
                "Held connections",
                "none",
                "{{weft_app}}",
                "sum by (weft_app) (weft_push_connections{APP_HERE})",
                "After a sudden fall, the panel of closed connections shows the reason.",
            ),
            graph(
                "Pushed messages",
                "ops",
                "{{weft_app}} {{weft_outcome}}",
                &rate("weft_app, weft_outcome", "weft_push_messages_total{APP_HERE}"),
                "A message is `dropped` if its client is too slow, or if `weft get conditions` shows a failure of push.",
            ),
            graph(
                "Closed connections",
                "ops",
                "{{weft_app}} {{weft_reason}}",
                &rate("weft_app, weft_reason", "weft_push_closed_total{APP_HERE}"),
                "For `failed` and `limit`, `weft get conditions` shows the cause.",
            ),
        ],
        vec![
            graph(
                "Recordings",
                "ops",
                "{{weft_app}} {{weft_outcome}}",
                &rate("weft_app, weft_outcome", "weft_recordings_total{APP_HERE}"),
                "For `failed`, the host's log has the cause. For `incomplete`, `weft get recordings` has it.",
            ),
            graph(
                "Size of recordings",
                "bytes",
                "{{weft_app}}",
                "sum by (weft_app) (weft_recordings_size_bytes{APP_HERE})",
                "A host deletes the oldest recordings when it reaches its limits.",
            ),
            graph(
                "Rehearsed recordings",
                "none",
                "{{weft_app}} {{weft_outcome}}",
                "sum by (weft_app, weft_outcome) (weft_rehearsed_total{APP})",
                "A `broken` recording stops its rollout. `weft get rollouts` names the recording.",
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
                "If there is no leader, start the controllers that `weft get controllers` reports as missing.",
            ),
            stat(
                "Voters",
                "none",
                PLAIN,
                "max(weft_controller_voters{JOB})",
                "If there are fewer than three voters, start more hosts with `--controller`.",
            ),
            stat(
                "Voters that may fail",
                "none",
                ONE_IS_GOOD,
                "min(weft_controller_failure_tolerance{JOB})",
                "If this is zero, do not stop any controller. Start or replace the missing controller.",
            ),
            stat(
                "Builds",
                "none",
                &[(1.0, "green"), (2.0, "orange")],
                "max(weft_lattice_builds{JOB})",
                "If hosts run different builds, finish the upgrade. `weft doctor` lists the hosts.",
            ),
        ],
        vec![
            graph(
                "Elections so far",
                "none",
                "term",
                "max(weft_controller_term{JOB})",
                "If this rises although no controller restarted, check the latency of disk syncs and NATS.",
            ),
            graph(
                "Entries behind the leader",
                "none",
                "{{weft_controller}}",
                "max by (weft_controller) (weft_controller_lag{JOB})",
                "If a controller stays behind, check its disk and its log.",
            ),
            graph(
                "p99 of a sync",
                "s",
                "{{instance}}",
                &quantile(0.99, "instance", "weft_controller_sync_duration_seconds{JOB}"),
                "If syncs take over 100 ms, move the data folder to a faster disk.",
            ),
        ],
        vec![
            graph(
                "Changes not applied",
                "none",
                "{{instance}}",
                r#"scalar(max(weft_control_index{JOB})) - weft_control_index{JOB, weft_state="applied"}"#,
                "If a host stays behind, check that host's conditions.",
            ),
            graph(
                "Hosts by state",
                "none",
                "{{weft_state}}",
                "sum by (weft_state) (weft_host_state{JOB})",
                "If a host is still `draining` after its restart, run `weft uncordon HOST`.",
            ),
            graph(
                "Runs of schedules",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_schedule_runs_total{JOB}"),
                "If runs are `failed` or `missed`, see `weft get schedules`.",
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
                "sum(1 - weft_lattice_connected{REGION})",
                "If connections are down, check the NATS servers and the hosts' credentials.",
            ),
            stat(
                "Servers not heard",
                "none",
                NONE_IS_GOOD,
                r#"max(weft_lattice_servers{REGION, weft_state="expected"} - ignoring (weft_state) weft_lattice_servers{REGION, weft_state="heard"})"#,
                "If this is above zero, some configured NATS servers do not accept connections. Start them, or \
                 correct `--nats`.",
            ),
            stat(
                "Isolated hosts",
                "none",
                NONE_IS_GOOD,
                "sum(weft_lattice_blind{REGION})",
                "If a host is isolated, check its network. An isolated host keeps serving the actors that it already \
                 runs.",
            ),
        ],
        vec![
            graph(
                "Round trip",
                "s",
                host,
                "max by (instance) (weft_lattice_round_trip_seconds{REGION})",
                "If a round trip takes more than a few milliseconds, use a closer NATS server, or check the server's \
                 load.",
            ),
            graph(
                "Reconnects",
                "ops",
                host,
                &rate("instance", "weft_lattice_disconnects_total{REGION}"),
                "If a host reconnects repeatedly, the NATS server's log shows why it closes the connections.",
            ),
            graph(
                "Slow consumers",
                "ops",
                host,
                &rate("instance", "weft_lattice_slow_consumers_total{REGION}"),
                "A slow consumer is a host that lacks processor time. Add hosts.",
            ),
        ],
        vec![
            graph(
                "Hosts that each one sees",
                "none",
                host,
                r#"weft_lattice_hosts{REGION, weft_host_standing="alive"}"#,
                "If the hosts report different numbers, check the routes between the NATS servers.",
            ),
            graph(
                "Calls between hosts",
                "ops",
                "{{weft_outcome}}",
                &rate("weft_outcome", "weft_rpc_served_total{REGION}"),
                "If calls are `late` or `shed`, add hosts.",
            )
            .and("retried", &rate("", "weft_rpc_retries_total{REGION}")),
            graph(
                "Errors of servers",
                "ops",
                host,
                &rate("instance", "weft_lattice_denied_total{REGION}"),
                "These errors are permission violations. Give the host's NATS user the permissions listed in \
                 docs/reference/wire.md.",
            ),
        ],
    ]
}
