//! The table of all manifest keys, from which the parser takes the expected keys and the JSON Schema its descriptions.
//!
//! Each `about` is what an editor shows to authors of manifests: a noun phrase or an imperative, with default and unit.

use crate::link::options::{CIRCUIT_BREAKER, CONCURRENT, ON_FAILURE, QUEUE, RETRIES, TIMEOUT};
use crate::trigger::{route, schedule, subscription, watch};
use crate::yaml::shape::{Key, Object, Shape, optional, required};
use crate::{call, limits as range, placement, rollout};

/// The maximum length of an app's version, in bytes. The version is used as a metric label.
pub(crate) const VERSION_LEN_MAX: usize = 63;
/// The maximum length of a description, in bytes. It allows about one paragraph.
pub(crate) const DESCRIPTION_LEN_MAX: usize = 1_024;
/// The maximum length of a component's path, in bytes, which is Linux's limit.
pub(crate) const COMPONENT_LEN_MAX: usize = 4_095;
/// The maximum length of a bucket's name, in bytes.
pub(crate) const BUCKET_LEN_MAX: usize = 255;
/// The maximum length of a key in an actor's configuration, in bytes.
pub(crate) const CONFIG_KEY_LEN_MAX: usize = 255;
/// The maximum number of arguments of a provider's process.
pub(crate) const ARGUMENTS_MAX: usize = 64;
pub(crate) const ARGUMENT_LEN_MAX: usize = 4 << 10;
/// The maximum length of a configuration value, in bytes. The control store writes whole records to its log.
pub(crate) const CONFIG_VALUE_LEN_MAX: usize = 64 << 10;

pub(crate) static MANIFEST: Object = Object {
    place: "the manifest",
    keys: &[
        required("apiVersion", "Version of the manifest format.", Shape::ApiVersion),
        optional(
            "namespace",
            "Namespace of the app, which scopes its name, quotas and permissions. Default: `default`.",
            Shape::Label,
        ),
        required(
            "name",
            "Name of the app, unique within its namespace.",
            Shape::Label,
        ),
        optional(
            "version",
            "Version of the app, as free text.",
            Shape::Text {
                len_max: VERSION_LEN_MAX,
            },
        ),
        optional(
            "description",
            "Short description of the app.",
            Shape::Text {
                len_max: DESCRIPTION_LEN_MAX,
            },
        ),
        optional(
            "reserve",
            "Number of slots in each host's instance pool that are reserved for requests to the app. Default: a fair share.",
            Shape::Count(range::RESERVE),
        ),
        optional(
            "protectCallers",
            "Refuse a later deploy, rollback or deletion that would break a caller in another app, or strand stored jobs. With `false`, such a change only causes a warning. Default: `true`.",
            Shape::Bool,
        ),
        optional(
            "record",
            "Calls that are recorded for `weft replay`: `failures`, or the failures and a share of all calls, such as `1%`. Default: `off`.",
            Shape::Text { len_max: 16 },
        ),
        optional("actors", "Actors of the app, by name.", Shape::Named(&ACTOR)),
        optional(
            "providers",
            "Providers of the app, by name: configured backends that actors can be linked to.",
            Shape::Named(&PROVIDER),
        ),
        optional(
            "routes",
            "Routes, which send HTTP requests to actors.",
            Shape::List(&Shape::Object(&route::KEYS)),
        ),
        optional(
            "subscriptions",
            "Subscriptions, which deliver messages to actors.",
            Shape::List(&Shape::Object(&subscription::KEYS)),
        ),
        optional(
            "watches",
            "Watches, which call actors when keys of a key-value store change.",
            Shape::List(&Shape::Object(&watch::KEYS)),
        ),
        optional(
            "schedules",
            "Schedules, which call actors at set times.",
            Shape::List(&Shape::Object(&schedule::KEYS)),
        ),
        optional(
            "rollout",
            "Strategy for shifting calls to a new revision. Default: all calls at once, after its probes succeed.",
            Shape::Object(&rollout::KEYS),
        ),
    ],
};

pub(crate) static ACTOR: Object = Object {
    place: "an actor",
    keys: &[
        required(
            "component",
            "Component that the actor runs: the path of a `.wasm` file relative to the manifest, `sha256:DIGEST`, or `oci://REGISTRY/REPOSITORY:TAG`.",
            Shape::Component,
        ),
        optional(
            "build",
            "Shell command that builds the component. `weft build`, `dev` and `test` run it in the manifest's folder.",
            Shape::Text {
                len_max: ARGUMENT_LEN_MAX,
            },
        ),
        SOURCES,
        optional(
            "config",
            "Configuration values by key, which the actor reads through `wasi:config`.",
            Shape::Config,
        ),
        optional(
            "env",
            "Environment variables of the actor. Values can refer to secrets, as in `${secret:NAME}`.",
            Shape::Config,
        ),
        optional(
            "args",
            "Command-line arguments of the actor, after its name.",
            Shape::List(&Shape::Text {
                len_max: ARGUMENT_LEN_MAX,
            }),
        ),
        optional(
            "files",
            "Files that the actor can read, as `SOURCE` or `SOURCE:/PATH`. A source is a file, folder or pattern relative to the manifest, or an artifact that `weft push FOLDER` made. `!PATTERN` leaves files out.",
            Shape::List(&PATH),
        ),
        optional(
            "preinitialize",
            "Run the component's start functions and its export `wizer-initialize` once on each host, and start every \
             instance from the result. Random seeds are then the same in all instances. Default: false.",
            Shape::Bool,
        ),
        optional(
            "limits",
            "Resource limits of the actor on each host, and of each invocation.",
            Shape::Limits,
        ),
        optional(
            "idempotent",
            "Functions that can safely run twice, as `INTERFACE.FUNCTION`: a failed call from another host is retried.",
            Shape::List(&Shape::Function),
        ),
        optional(
            "links",
            "Targets of the actor's imports, by interface. `INTERFACE#NAME` declares a named link, which the actor selects at run time.",
            Shape::Links,
        ),
        optional(
            "secrets",
            "Secrets by key, which the actor reads through `wasmcloud:secrets`. Each value is a source: `secret:NAME`, `env:WEFT_SECRET_NAME` or `file:PATH`.",
            Shape::Secrets,
        ),
        ALLOW_FROM,
        optional(
            "placement",
            "How the hosts that run the actor are chosen. Default: it runs on every host.",
            Shape::Object(&placement::KEYS),
        ),
        optional(
            "probe",
            "Health check that a new revision must pass on each of its hosts before it receives calls: `METHOD \
             /PATH`, or a function without parameters as `INTERFACE.FUNCTION`. Default: the host only checks that the \
             component can be instantiated.",
            call::SHAPE,
        ),
    ],
};

const PATH: Shape = Shape::Text {
    len_max: COMPONENT_LEN_MAX,
};

const SOURCES: Key = optional(
    "sources",
    "Files and folders that `build` reads, relative to the manifest. The build runs when any of them has \
             changed. Default: all files in the manifest's folder that `.gitignore` does not exclude.",
    Shape::List(&PATH),
);

const ALLOW_FROM: Key = optional(
    "allowFrom",
    "Other apps that may link to this actor or provider: `NAMESPACE/APP`, `NAMESPACE/*`, or the name of an app in the same namespace. Default: none.",
    Shape::List(&Shape::Apps),
);

/// The keys of `limits`. The schema adds their defaults from [`crate::Limits`].
pub(crate) static LIMITS: Object = Object {
    place: "limits",
    keys: &[
        optional(
            "concurrency",
            "Maximum number of invocations that run at the same time on one host.",
            Shape::Count(range::CONCURRENCY),
        ),
        optional(
            "queue",
            "Maximum number of invocations that wait in the queue on one host; further ones are rejected with status 503.",
            Shape::Count(range::QUEUE_LEN),
        ),
        optional(
            "queueWait",
            "Maximum time that an invocation waits in the queue before it is rejected with status 503.",
            Shape::Duration(range::QUEUE_WAIT),
        ),
        optional(
            "timeout",
            "Maximum time from the arrival of a call to its result. For HTTP, the time ends when the response headers \
             are ready, and begins again with each further piece of the request's body.",
            Shape::Duration(range::TIMEOUT),
        ),
        optional(
            "streamTimeout",
            "Maximum duration of an upload, and of a streamed response after its headers.",
            Shape::Duration(range::STREAM_TIMEOUT),
        ),
        optional(
            "cpuTime",
            "Maximum CPU time of one invocation. It begins again with each piece of an upload or of a streamed response.",
            Shape::Duration(range::CPU_TIME),
        ),
        optional(
            "memory",
            "Maximum linear memory of one invocation.",
            Shape::Size(range::MEMORY_BYTES),
        ),
        optional(
            "requestBody",
            "Maximum size of a request's body.",
            Shape::Size(range::REQUEST_BODY_BYTES),
        ),
        optional(
            "log",
            "Maximum size of the log lines of one invocation; further lines are dropped.",
            Shape::Size(range::LOG_BYTES),
        ),
        optional(
            "reuse",
            "Maximum number of invocations that one instance serves, one after the other. If it is more than 1, an \
             invocation can see data that earlier invocations left in the instance's memory.",
            Shape::Count(range::REUSE),
        ),
        optional(
            "reuseIdle",
            "How long an idle instance waits for its next invocation, if `reuse` is more than 1.",
            Shape::Duration(range::REUSE_IDLE),
        ),
        optional(
            "instanceConcurrency",
            "Maximum number of requests that one instance of a WASI 0.3 handler serves at the same time. They share its memory, and a trap ends them all. At most `reuse`.",
            Shape::Count(range::INSTANCE_CONCURRENCY),
        ),
        optional(
            "ignoreClientAbort",
            "Whether an invocation continues without being told (`true`) or is cancelled at once (`false`) when its client leaves. Without this key, a handler that has started is told, and runs to its end.",
            Shape::Bool,
        ),
    ],
};

/// A link whose kind is not known yet.
pub(crate) static LINK: Object = Object {
    place: "a link",
    keys: &[
        TO_PROVIDER,
        BUCKET,
        SHARED,
        TO_ACTOR,
        TO_HTTP,
        TIMEOUT,
        RETRIES,
        ON_FAILURE,
        CIRCUIT_BREAKER,
        QUEUE,
        CONCURRENT,
    ],
};
pub(crate) static PROVIDER_LINK: Object = Object {
    place: "a link to a provider",
    keys: &[
        TO_PROVIDER,
        BUCKET,
        SHARED,
        TIMEOUT,
        RETRIES,
        ON_FAILURE,
        CIRCUIT_BREAKER,
    ],
};
pub(crate) static ACTOR_LINK: Object = Object {
    place: "a link to an actor",
    keys: &[
        TO_ACTOR,
        TIMEOUT,
        RETRIES,
        ON_FAILURE,
        CIRCUIT_BREAKER,
        QUEUE,
        CONCURRENT,
    ],
};
pub(crate) static HTTP_LINK: Object = Object {
    place: "a link to HTTP",
    keys: &[TO_HTTP, TIMEOUT, RETRIES, CIRCUIT_BREAKER],
};

const TO_PROVIDER: Key = required(
    "provider",
    "Provider to link to: the name of a provider in this app, `APP/NAME` in this namespace, or `NAMESPACE/APP/NAME`.",
    Shape::Name,
);
const BUCKET: Key = optional(
    "bucket",
    "Bucket or container that the actor gets, regardless of the name that it opens. Default: the name that the actor \
     opens.",
    Shape::Text {
        len_max: BUCKET_LEN_MAX,
    },
);
const SHARED: Key = optional(
    "shared",
    "Share keys, containers and subjects with other apps on the same provider. Default: false, which isolates each \
     app's data.",
    Shape::Bool,
);
const TO_ACTOR: Key = required(
    "actor",
    "Actor to link to: the name of an actor in this app, `APP/NAME` in this namespace, or `NAMESPACE/APP/NAME`.",
    Shape::Name,
);
const TO_HTTP: Key = required(
    "allow",
    "Allowed destinations, as `SCHEME://HOST[:PORT]`, with the scheme `http`, `https`, `*` (both), `h2c` (HTTP/2 without TLS), `tcp`, `udp`, `redis`, `rediss` or `postgres`. `*.NAME` matches all names below a domain. Private addresses are denied unless their address or range is listed.",
    Shape::List(&Shape::Allow),
);

pub(crate) static PROVIDER: Object = Object {
    place: "a provider",
    keys: &[
        optional(
            "capability",
            "Capability that the provider serves. Only the backends `memory`, `nats`, `actor` and `outside` require it.",
            Shape::Capability,
        ),
        required(
            "backend",
            "Backend that implements the capability.",
            Shape::Backend,
        ),
        optional("config", "Options of the backend.", Shape::BackendConfig),
        optional(
            "region",
            "Region of the provider's server, as in the label `region` of hosts. An embedded store has the region of its host.",
            Shape::Text {
                len_max: crate::yaml::reader::HOST_LABEL_LEN_MAX,
            },
        ),
        optional(
            "actor",
            "Actor of this app that implements the store, for the backend `actor`. It exports an interface of `weft:provider`.",
            PATH,
        ),
        optional(
            "standbys",
            "Address of a standby for each region that has one, for the backend `postgres`. Standbys serve the reads of GET and HEAD requests. Requires `region`.",
            Shape::Config,
        ),
        optional(
            "migrations",
            "Folder with `.sql` files, relative to the manifest, for the backends `sqlite` and `postgres`. A deploy first runs those that have not run yet.",
            PATH,
        ),
        optional(
            "backup",
            "Scheduled backups to a blob store, for the backends `redb`, `sqlite` and `fs`, and for stores on `nats` without a `url`.",
            Shape::Object(&crate::backup::KEYS),
        ),
        ALLOW_FROM,
        optional(
            "command",
            "Command that hosts run to start a provider with the backend `outside`: the name of a file in the host's folder of programs, and its arguments. Requires `host` or `hostLabels`.",
            Shape::List(&Shape::Text {
                len_max: ARGUMENT_LEN_MAX,
            }),
        ),
        optional(
            "env",
            "Environment variables of the provider's process. Values can refer to secrets, as in `${secret:NAME}`.",
            Shape::Config,
        ),
        optional(
            "host",
            "Name of the host that starts the provider's process, or that stores the data of a new provider with an \
             embedded backend. Default for data: the first controller, or another controller if the first is \
             unavailable, or a host in the region to which the provider's actors are confined.",
            Shape::Label,
        ),
        optional(
            "hostLabels",
            "Labels of the hosts that start the provider's process, instead of `host`: each host with all of these \
             labels starts a process. For an embedded backend, one matching host stores the data.",
            Shape::Config,
        ),
        optional(
            "wit",
            "WIT file or folder with the world of a custom provider, relative to the manifest.",
            PATH,
        ),
        optional(
            "world",
            "World in `wit` whose exports the provider serves. Default: `NAME-provider`, or the only world.",
            PATH,
        ),
        optional(
            "exports",
            "Types of a custom provider's functions, by interface and function. `weft deploy` replaces `wit` with this key.",
            Shape::Exports,
        ),
        optional(
            "build",
            "Shell command that writes the program of `command` into `build/providers`. `weft build`, `dev` and `test` run it in the manifest's folder.",
            Shape::Text {
                len_max: ARGUMENT_LEN_MAX,
            },
        ),
        SOURCES,
    ],
};
