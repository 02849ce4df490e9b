//! Every metric of a host: name, kind, unit, attributes and meaning, each in one place.
//!
//! A row describes a metric completely: `/metrics` and OTLP send its text, and `docs/reference/metrics.md` is generated from this
//! table. The modules beside this one record the values.
//!
//! To add a metric, add a row, record it or report it to [`super::Readings`], and run the tests of this crate twice: the
//! first run writes the page. Tests check that each metric is emitted, with exactly the attributes of its row.

use super::readings::SERIES_MAX;
use super::snapshot::{Description, Kind, Unit};
use crate::attributes::*;

/// Recorded as nanoseconds, shown as seconds.
const SECONDS: Unit = Unit::SecondsOfNanos;

/// The number of apps, providers or namespaces that have series of a metric: the first ones by name.
const OBJECTS_MAX: usize = 1024;
/// The number of rollouts or regions that have series of a metric: the first ones by name.
const FEW_OBJECTS_MAX: usize = 256;

const fn count(things: &'static str) -> Unit {
    Unit::Count(things)
}

macro_rules! catalog {
    ($($section:literal {
        $($id:ident: $kind:ident, $unit:expr, $name:literal, [$($attribute:expr),*] $(up to $series_max:expr)?, $help:literal;)+
    })+) => {
        $($(pub static $id: Description = Description {
            name: $name,
            kind: Kind::$kind,
            unit: $unit,
            attributes: &[$($attribute),*],
            help: $help,
            series_max: [$($series_max,)? SERIES_MAX][0],
        };)+)+

        /// All metrics by the headings of `docs/reference/metrics.md`.
        #[cfg(any(test, feature = "test-util"))]
        pub(super) static SECTIONS: &[(&str, &[&Description])] = &[$(($section, &[$(&$id),+])),+];
    };
}

catalog! {
    "Requests" {
        HTTP_REQUEST_DURATION: Histogram, SECONDS, "http.server.request.duration",
            [WEFT_ACTOR, HTTP_REQUEST_METHOD, HTTP_RESPONSE_STATUS_CODE, URL_SCHEME, HTTP_ROUTE, ERROR_TYPE],
            "Time from receiving the request headers, or the last piece of an upload, to sending the response headers. Nonstandard methods are \
             reported as `_OTHER`. A request whose client has given up has no status, and its `error.type` is `cancelled`.";
        HTTP_ROUTE_DURATION: Histogram, SECONDS, "weft.http.route.duration", [WEFT_ACTOR, HTTP_ROUTE, WEFT_OUTCOME],
            "Time from the request headers, or the last piece of an upload, to the response headers, by route. The outcome is `failed` for a status of \
             500 or higher and for a client that has left after 5 s, and otherwise `ok`.";
        HTTP_ENDPOINT_DURATION: Histogram, SECONDS, "weft.http.endpoint.duration",
            [WEFT_ACTOR, HTTP_REQUEST_METHOD, HTTP_ROUTE, WEFT_OUTCOME],
            "Time of the whole invocation for a request, on the host that runs the actor. The route is the framework's route if \
             the SDK has reported one, and otherwise the manifest's route. The outcome is `ok` or `failed`.";
        HTTP_ENDPOINT_CLIENT_ERRORS: Counter, count("{request}"), "weft.http.endpoint.client_errors",
            [WEFT_ACTOR, HTTP_REQUEST_METHOD, HTTP_ROUTE],
            "Requests that an endpoint has answered with a 4xx status. `weft.http.endpoint.duration` counts them as `ok`.";
        HTTP_RESULTS: Counter, count("{request}"), "weft.http.results", [WEFT_ACTOR, WEFT_OUTCOME],
            "Requests for the routes of an actor: `failed` for a status of 500 or higher and for a client that has left after 5 s, \
             `unanswered` for a client that has left sooner or has broken its body off, and otherwise `ok`. `ok` and `failed` exist as soon as the actor is deployed.";
        HTTP_CLIENT_ERRORS: Counter, count("{request}"), "weft.http.client_errors", [WEFT_ACTOR],
            "Requests for the routes of an actor that were rejected with a 4xx status, by the actor or by its route. \
             `weft.http.results` counts them as `ok`. The series exists as soon as the actor has been called.";
        HTTP_FAILED_RESPONSES: Counter, count("{request}"), "weft.http.failed_responses", [WEFT_ACTOR],
            "Requests for the routes of an actor that have failed although their status was good, on the host that runs the actor. \
             `weft.http.results` has counted them as `ok`. The series exists as soon as the actor has been called.";
        HTTP_ACTIVE_REQUESTS: UpDownCounter, count("{request}"), "http.server.active_requests", [],
            "Requests in progress.";
        HTTP_REQUESTS_REJECTED: Counter, count("{request}"), "weft.http.requests.rejected", [WEFT_REASON],
            "Requests that the host rejected without calling an actor, such as `no-route`, `rate-limit` or `unauthorized`.";
        HTTP_CONNECTIONS: Gauge, count("{connection}"), "weft.http.connections", [],
            "Open client connections.";
        HTTP_CONNECTIONS_REFUSED: Counter, count("{connection}"), "weft.http.connections.refused", [],
            "Client connections that were closed at once because the limit was reached.";
        TLS_ORDERS: Counter, count("{attempt}"), "weft.tls.orders", [WEFT_OUTCOME],
            "Attempts of the leader to obtain a certificate: `ok`, `limited` if the authority has asked to wait, or `failed`.";
        TLS_CERTIFICATE_EXPIRY: Gauge, Unit::Seconds, "weft.tls.certificate.expiry", [WEFT_TLS_SERVER_NAME] up to usize::MAX,
            "Expiry of the certificate of a server name, as a Unix time.";
        TLS_RELOAD: Counter, count("{reload}"), "weft.tls.reload", [WEFT_OUTCOME],
            "Reloads of certificates: `ok`, or `failed`, after which the previous ones stay in use.";
    }
    "Recording" {
        RECORDINGS: Counter, count("{recording}"), "weft.recordings", [WEFT_APP, WEFT_OUTCOME],
            "Recordings that were `stored`, stored although they are `incomplete`, `skipped` because they arrived too fast, or \
             lost because writing them `failed`.";
        RECORDINGS_SIZE: Gauge, Unit::Bytes, "weft.recordings.size", [WEFT_APP],
            "Size of an app's recordings on the host's disk.";
        REHEARSED: Counter, count("{recording}"), "weft.rehearsed", [WEFT_APP, WEFT_OUTCOME],
            "Recordings that a rehearsal has replayed: `same`, `differs`, `broken` or `not-judged`.";
    }
    "Push" {
        PUSH_CONNECTIONS: Gauge, count("{connection}"), "weft.push.connections", [WEFT_APP],
            "WebSockets, event streams and long polls that the host holds for an app.";
        PUSH_SUBJECTS: Gauge, count("{subject}"), "weft.push.subjects", [WEFT_APP],
            "Different subjects that the held connections of an app follow.";
        PUSH_MESSAGES: Counter, count("{message}"), "weft.push.messages", [WEFT_APP, WEFT_OUTCOME],
            "Messages that were `received` from clients, and published messages that were `delivered` to the queue of a \
             connection or `dropped`. A published message counts once for each connection.";
        PUSH_CLOSED: Counter, count("{connection}"), "weft.push.closed", [WEFT_APP, WEFT_REASON],
            "Held connections that ended or were refused: `client`, `actor`, `host` (a drain, a changed route or an expired \
             token), `timeout`, `protocol`, `slow`, `limit`, `failed` (the actor or the messaging provider failed), \
             `rejected` (a guard or the actor rejected the handshake of a WebSocket).";
    }
    "Invocations" {
        INVOCATION_QUEUE_DURATION: Histogram, SECONDS, "weft.invocation.queue.duration", [WEFT_ACTOR],
            "Time from arrival until the invocation gets a slot or is rejected. It rises first when an actor's \
             concurrency limit is too low.";
        INVOCATION_DURATION: Histogram, SECONDS, "weft.invocation.duration", [WEFT_ACTOR, WEFT_OUTCOME],
            "Time from arrival to the end of the invocation. Outcomes: `ok`, `trap`, `deadline`, `cpu`, `memory`, `overloaded`, `refused-by-guest`, `cancelled`, `unavailable`, `not-found`, `denied`.";
        INVOCATION_CPU_TIME: Histogram, SECONDS, "weft.invocation.cpu.time", [WEFT_ACTOR],
            "CPU time of the guest for each invocation. The rate of its `_sum` is the number of processors that the actor keeps busy.";
        INVOCATION_SHED: Counter, count("{invocation}"), "weft.invocation.shed", [WEFT_ACTOR, WEFT_REASON],
            "Invocations that were rejected because of overload: `queue-full`, `queue-timeout`, `pool-full`, \
             `memory-full`.";
        INVOCATION_COUNT: Counter, count("{invocation}"), "weft.invocation.count", [WEFT_ACTOR, WEFT_OUTCOME],
            "Invocations that ended, by outcome. Counted for every actor, even if its histograms are in the overflow \
             series.";
        ACTOR_RESULTS: Counter, count("{call}"), "weft.actor.results", [WEFT_ACTOR, WEFT_OUTCOME],
            "Calls to an actor as its callers experience them, without probes: `ok`, `shed` because of overload, or \
             `failed`. A call has failed if the invocation did not finish, if it responded with a 5xx status, if it \
             returned an error after a provider or a callee had failed, or if no host runs the actor. A job also \
             fails if it says so, and a schedule if it gets any error or a 4xx status. All three series exist as soon as the actor is deployed.";
        CALL_ERRORS: Counter, count("{call}"), "weft.call.errors", [WEFT_ACTOR, WEFT_CALLEE],
            "Calls to another actor that failed or were shed, as `weft.actor.results` defines it.";
        CALL_COUNT: Counter, count("{call}"), "weft.call.count", [WEFT_ACTOR, WEFT_CALL_PATH, WEFT_OUTCOME],
            "Calls from this actor to other actors, by distance: `local` (same host), `zone`, `region`, `far`. Outcomes as for invocations.";
        CALL_DURATION: Histogram, SECONDS, "weft.call.duration", [WEFT_ACTOR, WEFT_CALLEE, WEFT_OUTCOME],
            "Time that an actor waited for another actor, including network time: `ok`, `failed`.";
        HANDOVERS: Counter, count("{handover}"), "weft.handovers",
            [WEFT_ACTOR, WEFT_KIND, WEFT_CALLER, WEFT_CALLEE, WEFT_OUTCOME],
            "Work that passes on without a caller that waits: a `job` that the actor stored for another actor, a message that it \
             `published` to a provider, or a message that it `consumed` from a provider. The outcome is `ok` or `failed`.";
        ACTOR_UNLISTED: Counter, count("{measurement}"), "weft.actor.unlisted", [WEFT_ACTOR, WEFT_KIND],
            "Measurements without their own series or row, because a limit was reached: `endpoint`, `statement`, `summary` or `handover`.";
        SERVER_DURATION: Histogram, SECONDS, "weft.server.duration", [WEFT_ACTOR, WEFT_SERVER, WEFT_OUTCOME],
            "Time that an actor waited for a server outside the lattice. The outcome is `failed` for an error, a status of 500 \
             or higher and a request that was given up after 5 s, and otherwise `ok`. The first 64 servers of an actor have \
             series, up to 1,024 on a host.";
        HTTP_CLIENT_DURATION: Histogram, SECONDS, "http.client.request.duration",
            [HTTP_REQUEST_METHOD, SERVER_ADDRESS, HTTP_RESPONSE_STATUS_CODE, ERROR_TYPE, SERVER_PORT, WEFT_ACTOR],
            "Time until the response headers of a server outside the lattice.";
        CALL_DROPPED_VALUES: Counter, count("{value}"), "weft.call.dropped_values", [WEFT_ACTOR],
            "Optional fields and parameters with a value that were dropped, because the receiver's version of the \
             interface lacks them. The actor is the receiver, or the caller of a custom provider.";
        MESSAGE_COUNT: Counter, count("{message}"), "weft.message.count", [WEFT_ACTOR, WEFT_OUTCOME],
            "Messages of the actor's subscriptions: `handled`; `returned` to a backend that stores messages, for redelivery; `lost` because the handler failed or got no slot and the backend stores none; `dropped` because the subscription's queue was full.";
        CHANGE_COUNT: Counter, count("{change}"), "weft.change.count", [WEFT_ACTOR, WEFT_OUTCOME],
            "Key changes of the actor's watches: `handled`; `returned` to a backend that stores changes, for redelivery; `lost` because the handler failed or got no slot and there is no redelivery; `dropped` because the watch's queue was full.";
        GUEST_LOG_LINES: Counter, count("{line}"), "weft.guest.log.lines", [WEFT_ACTOR, WEFT_LOG_DROPPED],
            "Lines that guests logged. Dropped lines exceeded the rate limit.";
        GUEST_SPANS: Counter, count("{span}"), "weft.guest.spans", [WEFT_ACTOR, WEFT_OUTCOME],
            "Spans that guests ended: `ok`, or `dropped` because the span was invalid or its \
             invocation had too many spans.";
        GUEST_POINTS: Counter, count("{point}"), "weft.guest.points", [WEFT_ACTOR, WEFT_OUTCOME],
            "Data points that guests exported: `ok`, or `dropped` because the point was invalid \
             or its actor had too many series.";
    }
    "Rollouts, placements and schedules" {
        ROLLOUT_STEP: Gauge, count("{step}"), "weft.rollout.step", [WEFT_APP] up to FEW_OBJECTS_MAX,
            "Step of a rollout in progress, from 1; 0 while the new revision is probed. At most 256 rollouts have series.";
        ROLLOUT_CALLS: Counter, count("{call}"), "weft.rollout.calls", [WEFT_APP, WEFT_OUTCOME] up to 2 * FEW_OBJECTS_MAX,
            "Calls that this host gave to the new revision of a rollout in progress: `ok`, `failed`.";
        PLACEMENT_UNMET: Gauge, count("{actor}"), "weft.placement.unmet", [],
            "Actors with fewer hosts than their placement requests. Each host reports the same number.";
        PLACEMENT_HOSTS: Gauge, count("{host}"), "weft.placement.hosts", [WEFT_ACTOR, WEFT_STATE],
            "Hosts of an actor that has a placement: `wanted`, `running`. Each host reports all such actors, and none while it is cut off.";
        APP_BELOW_MINIMUM: Gauge, count("{actor}"), "weft.app.below_minimum", [WEFT_APP],
            "Actors of the app that run on fewer hosts than their placement requests.";
        APP_REVISION: Gauge, count("{revision}"), "weft.app.revision", [WEFT_APP],
            "The current revision of the app.";
        APP_VERBOSE: Gauge, count("{app}"), "weft.app.verbose", [WEFT_APP],
            "1 while `weft verbose` raises the log level or the sampling of the app.";
        EVENT_TIME: Gauge, Unit::Seconds, "weft.event.time", [WEFT_KIND, WEFT_APP],
            "Unix time of the last event of a kind within the last hour, for annotations in graphs. On controllers \
             only.";
        SCHEDULE_RUNS: Counter, count("{run}"), "weft.schedule.runs", [WEFT_OUTCOME],
            "Runs of schedules while this host led the controllers: `ok`, `failed`, `missed`.";
        CAPACITY_HOSTS_WANTED: Gauge, count("{host}"), "weft.capacity.hosts.wanted", [WEFT_REGION] up to FEW_OBJECTS_MAX,
            "Hosts that a region needs for its utilization to be at `--capacity-target`. Each host reports all regions, and none while it is cut off.";
    }
    "Capabilities and providers" {
        CAPABILITY_OPERATION_DURATION: Histogram, SECONDS, "weft.capability.operation.duration",
            [WEFT_ACTOR, WEFT_CAPABILITY, WEFT_OPERATION, WEFT_OUTCOME],
            "Time that the actor waited for an operation of a capability. Outcomes: `ok`, `error`.";
        SQL_STATEMENT_DURATION: Histogram, SECONDS, "weft.sql.statement.duration", [WEFT_ACTOR, DB_QUERY_SUMMARY, WEFT_OUTCOME],
            "Time that the actor waited for an SQL statement, by its verbs and tables: `ok`, `failed`.";
        DB_OPERATION_DURATION: Histogram, SECONDS, "db.client.operation.duration",
            [DB_SYSTEM_NAME, DB_NAMESPACE, DB_OPERATION_NAME, DB_QUERY_SUMMARY, DB_RESPONSE_STATUS_CODE, ERROR_TYPE, SERVER_ADDRESS, SERVER_PORT, WEFT_ACTOR],
            "Time that the actor waited for an SQL database or for Redis.";
        CAPABILITY_OPERATIONS: Counter, count("{operation}"), "weft.capability.operations", [WEFT_ACTOR, WEFT_DISTANCE],
            "Operations of providers whose region is known, by the distance of the store: `local`, `zone`, `region`, `far`.";
        CAPABILITY_FAR_DURATION: Histogram, SECONDS, "weft.capability.far.duration", [WEFT_ACTOR, WEFT_PROVIDER, WEFT_OUTCOME],
            "Time that the actor waited for an operation of a provider in another region: `ok`, `failed`.";
        CAPABILITY_IO: Counter, Unit::Bytes, "weft.capability.io", [WEFT_ACTOR, WEFT_CAPABILITY, WEFT_OPERATION],
            "Bytes of objects that the actor read (`read`) and wrote (`write`) in a `blob-store`.";
        PROVIDER_COUNT: Gauge, count("{provider}"), "weft.provider.count", [],
            "Providers that are open on this host.";
        PROVIDER_UP: Gauge, count("{provider}"), "weft.provider.up", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "1 while the provider answers this host, and 0 if it does not answer or cannot be opened. At most 1,024 providers have series.";
        PROVIDER_DURATION: Histogram, SECONDS, "weft.provider.duration", [WEFT_PROVIDER, WEFT_OUTCOME],
            "Time of an operation of the provider: `ok`, or `failed` because of a backend error. An operation on \
             another host's store is measured only on the caller's host.";
        PROVIDER_INFO: Gauge, count("{provider}"), "weft.provider.info", [WEFT_PROVIDER, WEFT_BACKEND],
            "Always 1. A join on `weft_provider` gives other series the provider's backend.";
        PROVIDER_USAGE: Gauge, Unit::Bytes, "weft.provider.usage", [WEFT_PROVIDER],
            "Size of a store in memory, in a file, in Redis, or in a JetStream bucket or message stream, measured \
             once a minute. For `fs`, the used space of its disk.";
        PROVIDER_LIMIT: Gauge, Unit::Bytes, "weft.provider.limit", [WEFT_PROVIDER],
            "Size at which the provider's store is full, if it has a limit. For a store on disk, its current size \
             plus the available space.";
        BACKUP_AGE: Gauge, SECONDS, "weft.backup.age", [WEFT_PROVIDER],
            "Time since the last successful scheduled backup of the provider began.";
        BACKUP_SIZE: Gauge, Unit::Bytes, "weft.backup.size", [WEFT_PROVIDER],
            "Size of the last successful scheduled backup of the provider.";
        PROVIDER_CIRCUIT_OPEN: Gauge, count("{provider}"), "weft.provider.circuit.open", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "1 while the provider's circuit breaker is open: calls fail immediately, and only the host's health check \
             contacts the provider.";
        PROVIDER_DOWNS: Counter, count("{event}"), "weft.provider.downs", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "Times that the provider stopped answering.";
        PROVIDER_REFUSED: Counter, count("{call}"), "weft.provider.refused", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "Calls that failed at once because the circuit was open.";
        PROVIDER_HELD: Gauge, count("{provider}"), "weft.provider.held", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "1 while writes wait for the switch of a move: some milliseconds, at most 10 s.";
        MOVE_KEYS: Gauge, count("{key}"), "weft.move.keys", [],
            "Keys, rows and objects that the moves in progress have read. On the controller only.";
        MOVE_REMAINING: Gauge, count("{row}"), "weft.move.remaining", [],
            "Rows that the moves of databases still have to copy, as far as they are known. On the controller only.";
        PROVIDER_PROCESS_UP: Gauge, count("{process}"), "weft.provider.process.up", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "1 while the process of an external provider is running and healthy. Reported by the hosts that start the process. At \
             most 1,024 providers have series.";
        PROVIDER_PROCESS_ENDS: Counter, count("{process}"), "weft.provider.process.ends", [WEFT_PROVIDER] up to OBJECTS_MAX,
            "Times that the process of an external provider ended since it was assigned to this host.";
        POLICY_REFUSED: Counter, count("{change}"), "weft.policy.refused", [],
            "Changes of deployers that this host rejected because of a namespace's policy. The host's log names the namespace.";
        QUOTA_REFUSED: Counter, count("{operation}"), "weft.quota.refused", [WEFT_NAMESPACE, WEFT_QUOTA] up to 2 * OBJECTS_MAX,
            "Operations refused by the quota of their namespace, since it was set: `messages` published, `object-bytes` written. At most 1,024 namespaces have series.";
    }
    "Links and jobs" {
        LINK_CALLS: Counter, count("{call}"), "weft.link.interventions", [WEFT_ACTOR, WEFT_LINK, WEFT_OUTCOME],
            "Calls through a link with options that were `retried`, `rejected` by the circuit breaker, or whose failure was \
             `returned` to the caller as an error.";
        FAULTS_INJECTED: Counter, count("{call}"), "weft.fault.injected", [WEFT_ACTOR, WEFT_LINK, WEFT_OUTCOME],
            "Calls that `weft fault` has `delayed` or `failed`, while the fault lasts.";
        JOBS_STORED: Gauge, count("{job}"), "weft.jobs.stored", [WEFT_APP, WEFT_ACTOR, WEFT_PROVIDER, WEFT_JOB_STATE],
            "Jobs in a queue: `ready`, `scheduled`, `running` or `dead`. Every host counts the same table, about every 15 s, \
             so take the maximum over hosts.";
        JOBS_OLDEST_AGE: Gauge, SECONDS, "weft.jobs.oldest.age", [WEFT_APP, WEFT_ACTOR, WEFT_PROVIDER],
            "How long the oldest job that is ready has waited since it became due.";
        JOB_ATTEMPTS: Counter, count("{attempt}"), "weft.jobs.attempts", [WEFT_APP, WEFT_ACTOR, WEFT_PROVIDER, WEFT_OUTCOME],
            "Attempts of jobs on this host: `done`, `failed` (to be retried), `dead` (failed for the last time) or \
             `postponed` (the actor could not take the job).";
    }
    "Instances and components" {
        POOL_SLOTS: Gauge, count("{slot}"), "weft.pool.slots", [WEFT_POOL_STATE],
            "Slots of the instance pool: `limit` (all), `live` (in use), `kept` (held by instances that are reused), `restored` (held by restored instances until a call needs them).";
        APP_SLOTS: Gauge, count("{place}"), "weft.app.places", [WEFT_APP, WEFT_CALL_KIND, WEFT_SLOT_STATE] up to 4 * OBJECTS_MAX,
            "Slots of the pool by app, for calls from outside (`root`) and for calls between actors (`nested`): `reserved` for the app, `used` by it. At most 1,024 apps have series.";
        INSTANCE_START_DURATION: Histogram, SECONDS, "weft.instance.start.duration", [WEFT_ACTOR],
            "Time to instantiate the component.";
        INSTANCE_MEMORY_PEAK: Histogram, Unit::Bytes, "weft.instance.memory.peak", [WEFT_ACTOR],
            "Largest linear memory of an instance, over all its memories. Growth within the instance's reserve is \
             counted only if the instance is restored afterwards.";
        INSTANCE_REUSED: Counter, count("{invocation}"), "weft.instance.reused", [WEFT_ACTOR],
            "Invocations served by an instance that had served others before. Only for actors that enable reuse.";
        INSTANCE_RESTORED: Counter, count("{invocation}"), "weft.instance.restored", [WEFT_ACTOR],
            "Invocations served by a restored instance instead of a new one.";
        INSTANCE_DISCARDED: Counter, count("{instance}"), "weft.instance.discarded", [WEFT_ACTOR, WEFT_REASON],
            "Instances that were not restored after an invocation that succeeded: `component`, `grown`, `dirty`, `handles`, `tasks`, `age`, `full` or `failed`.";
        INSTANCE_REUSE_REFUSED: Counter, count("{instance}"), "weft.instance.reuse_refused", [WEFT_ACTOR, WEFT_REASON],
            "Instances that could not be reused, although their actor sets `limits.reuse`: `handles`, `tasks`, `grown` or `full`.";
        DROPPED_WORK: Counter, count("{invocation}"), "weft.instance.dropped_work", [WEFT_ACTOR, WEFT_REASON],
            "Invocations that have ended before their work: `timer` if a timer has not fired, and `cut` if work was still running.";
        MEMORIES_WARM: Gauge, count("{memory}"), "weft.pool.memories.warm", [],
            "Linear memories that stay resident for the next instance.";
        MEMORIES_WARM_SIZE: Gauge, Unit::Bytes, "weft.pool.memories.warm.size", [],
            "Size of the linear memories that stay resident for the next instance. Memory beyond 35 MiB and beyond \
             recent use is released a few seconds after a peak.";
        COMPONENT_COMPILE_DURATION: Histogram, SECONDS, "weft.component.compile.duration", [WEFT_OUTCOME],
            "Time to compile a component: `ok`, `invalid`, `timeout`, `memory`, `failed`.";
        COMPONENT_LOAD_DURATION: Histogram, SECONDS, "weft.component.load.duration", [],
            "Time to make a compiled component ready for instantiation.";
        COMPONENT_LOADED: Gauge, count("{component}"), "weft.component.loaded", [],
            "Components whose machine code is mapped. Others are loaded at their next call.";
        COMPONENT_PENDING: Gauge, count("{component}"), "weft.component.pending", [],
            "Components that the host has yet to fetch and compile, for its actors or for a takeover or a rollback.";
        COMPONENT_LOADS: Counter, count("{load}"), "weft.component.loads", [WEFT_OUTCOME],
            "Loads of components: `ok`, `failed`.";
        COMPONENT_START_UPS: Counter, count("{start-up}"), "weft.component.start_ups", [WEFT_OUTCOME],
            "Attempts to save the state after an actor's start-up: `saved`, `repeated` (each call must run the start-up), \
             `failed`, `postponed` (the host lacked resources). A steady rate of `saved` means that the images exceed their budget.";
        COMPONENT_IMAGES_SIZE: Gauge, Unit::Bytes, "weft.component.images.size", [],
            "Size of the images that contain the state of actors after their start-up.";
        COMPONENT_TEMPLATES: Gauge, count("{template}"), "weft.component.templates", [],
            "Loaded templates. Each is the machine code that all components with the same code share, such as an interpreter.";
        COMPONENT_EVICTIONS: Counter, count("{eviction}"), "weft.component.evictions", [WEFT_REASON],
            "Components whose machine code was unloaded: `idle` (not called for long) or `bound` (too many were \
             loaded). A steady rate of `bound` means that the limit on loaded \
             components is too low for the actors in use.";
        ARTIFACT_CACHE: Counter, count("{lookup}"), "weft.artifact.cache", [WEFT_CACHE_RESULT],
            "Look-ups in the cache of machine code: `hit`, `miss`, `corrupt`, `stale` (compiled by another engine or with other settings).";
        ARTIFACT_KEPT: Gauge, count("{artifact}"), "weft.artifact.kept", [],
            "Components on this host's disk.";
        ARTIFACT_SIZE: Gauge, Unit::Bytes, "weft.artifact.size", [],
            "Bytes of the components on this host's disk.";
        ARTIFACT_DROPPED: Counter, count("{artifact}"), "weft.artifact.dropped", [],
            "Components deleted from disk because no actor uses them, when the limit was reached or on request.";
        ARTIFACT_FETCHES: Counter, count("{artifact}"), "weft.artifact.fetches", [WEFT_OUTCOME],
            "Components fetched from other hosts: `ok`, `failed`.";
        ARTIFACT_SENT: Counter, Unit::Bytes, "weft.artifact.sent", [],
            "Bytes of components sent to other hosts.";
        ARTIFACT_SINGLE: Gauge, count("{artifact}"), "weft.artifact.single", [],
            "Deployed components of which only the controller has a copy. If the value stays above 0 for minutes, \
             losing this host's disk would lose those components. On the controller only.";
    }
    "Desired state" {
        RECONCILE_DURATION: Histogram, SECONDS, "weft.reconcile.duration", [WEFT_OUTCOME],
            "Time of one attempt to apply the desired state: `ok`, `failed`.";
        CONTROL_COMMIT_DURATION: Histogram, SECONDS, "weft.control.commit.duration", [WEFT_OUTCOME],
            "Time to commit a transaction of the control store: `ok`, `failed`.";
        CONTROLLER_LEADER: Gauge, count("{host}"), "weft.controller.leader", [],
            "1 on the controller that leads, else 0. A sum of 0 over all hosts for longer than an election, some 3 s, means that nothing can be deployed.";
        CONTROLLER_VOTERS: Gauge, count("{host}"), "weft.controller.voters", [],
            "Voting controllers that this host knows. Changes require a majority of them to be reachable. On \
             controllers only.";
        CONTROLLER_TERM: Gauge, count("{election}"), "weft.controller.term", [],
            "Current Raft term, which rises with each leader election. A steady rise means that the controllers often \
             lose contact. On controllers only.";
        CONTROLLER_TOLERANCE: Gauge, count("{host}"), "weft.controller.failure_tolerance", [],
            "Number of voting controllers that can fail without blocking changes. On the leader only.";
        CONTROLLER_LAG: Gauge, count("{entry}"), "weft.controller.lag", [WEFT_CONTROLLER],
            "Number of Raft log entries by which a controller lags behind the leader. On the leader only.";
        CONTROLLER_SYNC_DURATION: Histogram, SECONDS, "weft.controller.sync.duration", [],
            "Time to make a write of the control store durable on this host's disk.";
        CONTROL_INDEX: Gauge, count("{transaction}"), "weft.control.index", [WEFT_STATE],
            "Last transaction of the control store that this host knows (`desired`) and that it applied (`applied`). If the difference stays, the host can't reconcile: see its conditions.";
        ACTOR_COUNT: Gauge, count("{actor}"), "weft.actor.count", [],
            "Actors that this host serves.";
        LINK_COUNT: Gauge, count("{link}"), "weft.link.count", [],
            "Links that this host applied.";
        SECRET_COUNT: Gauge, count("{secret}"), "weft.secret.count", [],
            "Sealed secrets in the control store.";
        CONDITION_COUNT: Gauge, count("{condition}"), "weft.condition.count", [],
            "Conditions of this host: parts of the desired state that it could not apply and retries.";
        CONDITION_ACTIVE: Gauge, count("{condition}"), "weft.condition.active", [WEFT_KIND, WEFT_SUBJECT, WEFT_APP],
            "Conditions of this host, by kind, subject and app. `weft get conditions` shows the reasons.";
        PROBLEM_ACTIVE: Gauge, count("{problem}"), "weft.problem.active", [WEFT_KIND, WEFT_SUBJECT, WEFT_APP],
            "1 for each problem that this host knows of, that needs a person, and that no other metric raises an alert for, \
             such as a failed schedule. `weft doctor` shows the reasons.";
    }
    "Host" {
        BUILD_INFO: Gauge, count("{host}"), "weft.build.info", [WEFT_HOST, WEFT_REGION, WEFT_VERSION, WEFT_FEATURE_LEVEL],
            "Always 1. A join on `job` and `instance` gives other series the host's name and region.";
        HOST_CRASHES: Gauge, count("{run}"), "weft.host.crashes", [],
            "Starts of this host in the last 15 minutes whose previous run has ended without an orderly stop.";
        HOST_STOPPED: Gauge, count("{host}"), "weft.host.stopped", [WEFT_HOST],
            "1 for each other host that has announced its stop within the last two hours, and has not returned.";
        HOST_STATE: Gauge, count("{host}"), "weft.host.state", [WEFT_STATE],
            "1 for the state that the host is in, 0 for the others: `starting`, `ready`, `cordoned`, `draining`.";
        PROCESS_CPU_TIME: Counter, SECONDS, "process.cpu.time", [],
            "Processor time of the host's process, guests included.";
        PROCESS_MEMORY: Gauge, Unit::Bytes, "process.memory.usage", [],
            "Resident memory of the process.";
        PROCESS_MEMORY_LIMIT: Gauge, Unit::Bytes, "weft.process.memory.limit", [],
            "Memory that the process may use.";
        PROCESS_FILES: Gauge, count("{file_descriptor}"), "process.unix.file_descriptor.count", [],
            "Open files and connections of the process.";
        PROCESS_FILES_LIMIT: Gauge, count("{file_descriptor}"), "weft.process.file_descriptor.limit", [],
            "Files and connections that the process may have open.";
        DISK_SIZE: Gauge, Unit::Bytes, "weft.disk.size", [],
            "Sum of the used and the available bytes of the file system with the data folder.";
        DISK_AVAILABLE: Gauge, Unit::Bytes, "weft.disk.available", [],
            "Bytes that the host can still write to the file system with the data folder.";
        TELEMETRY_ITEMS: Counter, count("{item}"), "weft.telemetry.items", [WEFT_SIGNAL, WEFT_OUTCOME],
            "Spans (`traces`), lines (`logs`) and data points (`metrics`) for the OTLP receiver: `exported`, or `dropped` because the receiver \
             is down, is too slow or rejects them. The signal `stderr` counts the log lines that were `dropped` because standard error was not read.";
        TRACE_RETENTION: Counter, count("{request}"), "weft.trace.retention", [WEFT_OUTCOME],
            "Failed and slow requests whose trace was `retained`, or `skipped` because their actor had more than 10 in a second.";
        TASK_COUNT: Gauge, count("{task}"), "weft.task.count", [],
            "Asynchronous tasks that are alive. A number that grows while connections don't is a leak.";
        PANICS: Counter, count("{panic}"), "weft.panics", [],
            "Panics of the host's threads and tasks. Each is a defect, and is in the log.";
    }
    "Lattice" {
        LATTICE_CONNECTED: Gauge, count("{connection}"), "weft.lattice.connected", [WEFT_LATTICE_CONNECTION],
            "1 while the NATS connection for `control`, `calls` or `bulk` is up.";
        LATTICE_DISCONNECTS: Counter, count("{connection}"), "weft.lattice.disconnects", [WEFT_LATTICE_CONNECTION],
            "Times that the NATS connection was lost.";
        LATTICE_REFUSED: Counter, count("{message}"), "weft.lattice.refused", [WEFT_LATTICE_CONNECTION],
            "Messages that failed at once because the connection was down: nothing is queued.";
        LATTICE_SLOW_CONSUMERS: Counter, count("{event}"), "weft.lattice.slow_consumers", [WEFT_LATTICE_CONNECTION],
            "Times that this host read messages too slowly and some were dropped.";
        LATTICE_DENIED: Counter, count("{refusal}"), "weft.lattice.denied", [WEFT_LATTICE_CONNECTION],
            "Permission violations that the NATS server reported for this host's user. docs/reference/wire.md lists the permissions that it needs.";
        LATTICE_STRAYS: Counter, count("{message}"), "weft.lattice.strays", [WEFT_LATTICE_CONNECTION],
            "Replies that came after their caller had stopped waiting, and requests without a reply subject.";
        LATTICE_ROUND_TRIP: Gauge, SECONDS, "weft.lattice.round_trip", [WEFT_LATTICE_CONNECTION],
            "Round-trip time to the NATS server, measured every 30 s.";
        LATTICE_BATCHES: Counter, count("{message}"), "weft.lattice.batches", [WEFT_LATTICE_CONNECTION],
            "Messages sent that carry several calls or replies to one host.";
        LATTICE_BATCHED: Counter, count("{message}"), "weft.lattice.batched", [WEFT_LATTICE_CONNECTION],
            "Calls and replies that were sent in batches. Divide by `weft.lattice.batches` to get the mean size of a \
             batch.";
        LATTICE_HOSTS: Gauge, count("{host}"), "weft.lattice.hosts", [WEFT_HOST_STANDING],
            "Hosts of the lattice as seen by this one: `alive`, `suspect`, `leaving`. Hosts that report different numbers for long are partitioned.";
        LATTICE_SERVERS: Gauge, count("{server}"), "weft.lattice.servers", [WEFT_STATE],
            "NATS servers that this host was given (`expected`), and those that accept a connection (`heard`), tried once a minute.";
        MACHINE_NATS_FAILURES: Counter, count("{failure}"), "weft.machine.nats.failures", [],
            "Times that the NATS server of a joined machine has ended unexpectedly, has hung, or could not start.";
        MACHINE_PORT_REQUESTS: Counter, count("{request}"), "weft.machine.port.requests", [WEFT_OUTCOME],
            "Requests at a server's port for joining: `ok`, `refused`, `failed`, or `limited` if the connection exceeded a limit.";
        LATTICE_BUILDS: Gauge, count("{build}"), "weft.lattice.builds", [],
            "Different versions and feature levels among the hosts.";
        CLOCK_SKEW: Gauge, SECONDS, "weft.clock.skew", [],
            "Lower bound of the difference between this host's clock and the clock of the first controller by name, \
             measured once a minute.";
        LATTICE_BLIND: Gauge, count("{host}"), "weft.lattice.blind", [],
            "1 while this host is isolated: it receives neither its own heartbeats nor membership digests, and marks no host as failed.";
        RPC_CALLS: Counter, count("{call}"), "weft.rpc.calls", [],
            "Calls to other hosts, by actors and by the host itself.";
        RPC_RETRIES: Counter, count("{call}"), "weft.rpc.retries", [],
            "Calls that were retried, at another host or after a comparison of clocks.";
        RPC_EJECTIONS: Counter, count("{host}"), "weft.rpc.ejections", [],
            "Times that this host temporarily stopped calling another host because that host did not answer.";
        RPC_SERVED: Counter, count("{call}"), "weft.rpc.served", [WEFT_OUTCOME],
            "Calls received from other hosts: `started`; dropped as `repeated` or `late`; refused as `shed`, `malformed` or `draining`; `cancelled` by the caller.";
        RPC_RUNNING: Gauge, count("{call}"), "weft.rpc.running", [],
            "Calls from other hosts in progress.";
        STREAM_OPEN: Gauge, count("{stream}"), "weft.stream.open", [],
            "Open streams between this host and others.";
        STREAM_RECEIVED: Counter, Unit::Bytes, "weft.stream.received", [],
            "Bytes received over streams.";
        STREAM_RESETS: Counter, count("{stream}"), "weft.stream.resets", [],
            "Streams that either end reset.";
        FRONT_CALLS: Counter, count("{call}"), "weft.front.calls", [WEFT_OUTCOME],
            "Calls of NATS clients to actors that this host accepted, to run or to forward: `ok`, `failed`.";
        FRONT_REQUESTS: Counter, count("{request}"), "weft.front.requests", [WEFT_OUTCOME],
            "Admin requests over NATS by clients that are restricted to a namespace: `ok`, or `failed` if the admin API gave no answer.";
        FRONT_ANSWERS_KEPT: Gauge, count("{answer}"), "weft.front.answers_kept", [],
            "Responses to admin requests over NATS that exceed one message. This host holds the remainder until the \
             client requests it.";
    }
}
