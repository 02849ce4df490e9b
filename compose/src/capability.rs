//! Capabilities and their backends.
//!
//! Owns the table of backends and their options. It must not know how a backend works.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::VariantNames;

use crate::release::Release;

/// The kind of service that a provider offers to actors.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::Display,
    strum::EnumString,
    strum::VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Capability {
    /// Buckets of keys and values.
    KeyValue,
    /// A relational database.
    Sql,
    /// Containers of objects.
    BlobStore,
    /// Messages on subjects.
    Messaging,
    /// WIT interfaces that the provider's author has chosen.
    Custom,
}

impl Capability {
    /// The names of all capabilities in manifest syntax.
    pub const NAMES: &'static [&'static str] = Capability::VARIANTS;

    /// Whether a provider of this capability stores data.
    #[must_use]
    pub fn is_store(self) -> bool {
        !matches!(self, Self::Messaging | Self::Custom)
    }
}

/// An implementation of a capability, and its options.
#[derive(Debug)]
pub struct Backend {
    /// The capability that it implements.
    pub capability: Capability,
    /// Its name in a manifest.
    pub name: &'static str,
    /// Whether its data is on one host. Other backends are opened on each host.
    pub is_single_host: bool,
    /// The options that `config` can set.
    pub options: &'static [BackendOption],
}

/// An option of a backend.
#[derive(Debug)]
pub struct BackendOption {
    /// Its name in a manifest.
    pub name: &'static str,
    /// The first release whose hosts support it.
    pub since: Release,
    /// Its description, which editors show to authors of manifests.
    pub about: &'static str,
    /// Its type and range.
    pub value: OptionValue,
    /// Whether the option affects only tuning or authentication, so that changing it still selects the same data.
    pub is_operational: bool,
}

/// The type of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionValue {
    /// A whole number.
    Number {
        /// The smallest.
        min: u64,
        /// The largest.
        max: u64,
    },
    /// A string, which is parsed when the backend is opened.
    Text,
}

/// An option that selects the backend's data.
const fn option(name: &'static str, about: &'static str, value: OptionValue) -> BackendOption {
    BackendOption {
        name,
        since: Release::OLDEST,
        about,
        value,
        is_operational: false,
    }
}

/// An option that only changes how the backend works or authenticates.
const fn operational(name: &'static str, about: &'static str, value: OptionValue) -> BackendOption {
    BackendOption {
        is_operational: true,
        ..option(name, about, value)
    }
}

const CACHE: BackendOption = operational(
    "cacheMiB",
    "Size of the page cache, in MiB. Default: 16 with `redb`, 2 for each connection with `sqlite`.",
    OptionValue::Number { min: 1, max: 65_536 },
);

const OBJECT: BackendOption = operational(
    "objectMiB",
    "Maximum size of an object, in MiB. Default: 5120.",
    OptionValue::Number { min: 1, max: 5_120 },
);

const CA_FILE: BackendOption = operational(
    "caFile",
    "Path of a PEM file on each host with the CA certificates to trust. Default: the system's certificates.",
    OptionValue::Text,
);

const TIMEOUT_MS: BackendOption = operational(
    "timeoutMs",
    "Maximum time of an operation, in milliseconds. Default: 2000, or 5000 on the NATS servers of the lattice.",
    OptionValue::Number { min: 1, max: 60_000 },
);

const TTL_SECONDS: BackendOption = operational(
    "ttlSeconds",
    "Time to live of a value after its last write, in seconds. Default: unlimited.",
    // Ten years, which all clocks and servers support.
    OptionValue::Number {
        min: 1,
        max: 315_360_000,
    },
);

const CONNECTIONS: BackendOption = operational(
    "connections",
    "Maximum number of connections of each host. Default: 8 with `redis`, 10 with `postgres` and `actor`.",
    OptionValue::Number { min: 1, max: 1_000 },
);

const OF_ACTOR: &[BackendOption] = &[
    option(
        "url",
        "Address of the store, which the host passes to each instance of the actor. Its form depends on the actor.",
        OptionValue::Text,
    ),
    CONNECTIONS,
];

const REDIS: &[BackendOption] = &[
    option(
        "url",
        "Address of the server: `redis://USER:PASSWORD@HOST:PORT/DATABASE`, or `rediss://` for TLS. Several addresses are separated by spaces.",
        OptionValue::Text,
    ),
    option(
        "deployment",
        "Kind of deployment: `server`, `sentinel` (`url` has the addresses of the sentinels) or `cluster`. Default: `server`.",
        OptionValue::Text,
    ),
    option(
        "service",
        "Name of the service that the sentinels monitor. Required if `deployment` is `sentinel`.",
        OptionValue::Text,
    ),
    operational(
        "sentinelUser",
        "User name for the sentinels. Default: `default`.",
        OptionValue::Text,
    ),
    operational(
        "sentinelPassword",
        "Password for the sentinels. Default: none.",
        OptionValue::Text,
    ),
    CONNECTIONS,
    TTL_SECONDS,
    CA_FILE,
    operational(
        "certFile",
        "Path of a PEM file on each host with a client certificate. Default: none.",
        OptionValue::Text,
    ),
    operational(
        "certKeyFile",
        "Path of a PEM file on each host with the key of `certFile`. Default: the key is read from `certFile`.",
        OptionValue::Text,
    ),
    TIMEOUT_MS,
];

const NATS_URL: BackendOption = option(
    "url",
    "Address of the server: `nats://USER:PASSWORD@HOST:PORT`, or `tls://` for TLS. Several servers of a cluster are separated by spaces. Default: the servers of the lattice.",
    OptionValue::Text,
);

const CREDS: BackendOption = operational(
    "creds",
    "Path of a NATS credentials file on each host.",
    OptionValue::Text,
);

const NKEY: BackendOption = operational("nkey", "Seed of a NATS nkey.", OptionValue::Text);

const TOKEN: BackendOption = operational("token", "NATS authentication token.", OptionValue::Text);

const REPLICAS: BackendOption = operational(
    "replicas",
    "Number of replicas of buckets and streams that Weft creates in JetStream. Default: 1.",
    OptionValue::Number { min: 1, max: 5 },
);

const STORAGE: BackendOption = operational(
    "storage",
    "Storage of buckets and streams that Weft creates in JetStream: `file` or `memory`. Default: `file`.",
    OptionValue::Text,
);

const DOMAIN: BackendOption = option(
    "domain",
    "JetStream domain that stores the data, such as the hub's domain when connecting to a leaf node. Default: the \
     server's domain.",
    OptionValue::Text,
);

const API_PREFIX: BackendOption = option(
    "apiPrefix",
    "Subject under which the account imports the JetStream API of another account. Default: `$JS.API`.",
    OptionValue::Text,
);

const MAX_BYTES: BackendOption = operational(
    "maxBytes",
    "Maximum size of each bucket that Weft creates in JetStream, such as `512MiB`. Some accounts require it. Default: unlimited.",
    OptionValue::Text,
);

const NATS: &[BackendOption] = &[
    NATS_URL,
    DOMAIN,
    API_PREFIX,
    MAX_BYTES,
    CREDS,
    NKEY,
    TOKEN,
    CA_FILE,
    option(
        "bucket",
        "Name of the JetStream bucket, which is created if it does not exist. Default: `weft`.",
        OptionValue::Text,
    ),
    REPLICAS,
    STORAGE,
    TTL_SECONDS,
    TIMEOUT_MS,
];

const NATS_OBJECTS: &[BackendOption] = &[
    NATS_URL,
    DOMAIN,
    API_PREFIX,
    MAX_BYTES,
    CREDS,
    NKEY,
    TOKEN,
    CA_FILE,
    option(
        "prefix",
        "Prefix of the names of JetStream object buckets. Default: `weft`.",
        OptionValue::Text,
    ),
    REPLICAS,
    STORAGE,
    TIMEOUT_MS,
    OBJECT,
];

const NATS_MESSAGING: &[BackendOption] = &[NATS_URL, CREDS, NKEY, TOKEN, CA_FILE, TIMEOUT_MS];

const STREAM_OPTIONS: &[BackendOption] = &[
    NATS_URL,
    DOMAIN,
    API_PREFIX,
    CREDS,
    NKEY,
    TOKEN,
    CA_FILE,
    option(
        "stream",
        "Name of the JetStream stream. It is created if it does not exist, and so is the stream `NAME-dead` for dead letters. Default: `weft`.",
        OptionValue::Text,
    ),
    option(
        "subjects",
        "Subjects of links with `shared: true`, separated by spaces, which the stream stores too. Default: none.",
        OptionValue::Text,
    ),
    REPLICAS,
    STORAGE,
    option(
        "maxMiB",
        "Maximum size of a stream that Weft creates, in MiB. Default: 1024.",
        OptionValue::Number { min: 1, max: 1 << 30 },
    ),
    option(
        "maxAgeHours",
        "Time for which messages, and groups without members, are kept, in hours. Default: 168.",
        OptionValue::Number { min: 1, max: 87_600 },
    ),
    option(
        "maxDeliver",
        "Maximum number of deliveries of a message before it becomes a dead letter. Default: 5.",
        OptionValue::Number { min: 1, max: 1_000 },
    ),
    option(
        "ackWaitMs",
        "Time after which the server delivers a message again if its host reports nothing about it, in milliseconds. Default: 30000.",
        OptionValue::Number {
            min: 1_000,
            max: 3_600_000,
        },
    ),
    TIMEOUT_MS,
];

const SQLITE: &[BackendOption] = &[
    CACHE,
    operational(
        "isolation",
        "Lowest isolation level that the app needs. SQLite is always serializable, so this matters once an overlay chooses `postgres`.",
        OptionValue::Text,
    ),
];

const POSTGRES: &[BackendOption] = &[
    option(
        "url",
        "Address of the database: `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, with `?sslmode=require` for TLS.",
        OptionValue::Text,
    ),
    CONNECTIONS,
    CA_FILE,
    operational(
        "isolation",
        "Isolation level of transactions: `serializable`, `repeatable-read` or `read-committed`. Default: `serializable`.",
        OptionValue::Text,
    ),
    BackendOption {
        since: Release::V0_7,
        ..operational(
            TIME_ZONE,
            "Time zone of sessions: `database` for the database's own, or `utc`. Default: `database` for a new provider. A deployed provider keeps its zone.",
            OptionValue::Text,
        )
    },
];

const BUCKET: BackendOption = option(
    "bucket",
    "Name of the bucket, or of the container on Azure. It must exist.",
    OptionValue::Text,
);

const ENDPOINT: BackendOption = option(
    "endpoint",
    "Address of the server, as `https://HOST:PORT`. Default: the cloud provider's public endpoint.",
    OptionValue::Text,
);

const PREFIX: BackendOption = option("prefix", "Prefix of all keys. Default: none.", OptionValue::Text);

const LAYOUT: BackendOption = option(
    "layout",
    "Layout of the objects. Use `plain` if other programs read or write them: the containers of `shared` links are \
     then the folders below `prefix`, and object names are used as keys. Default: `weft`.",
    OptionValue::Text,
);

const S3: &[BackendOption] = &[
    BUCKET,
    ENDPOINT,
    option(
        "region",
        "Region of the bucket. Default: `us-east-1`.",
        OptionValue::Text,
    ),
    option(
        "accessKeyId",
        "ID of the access key. Default: the identity of the container or the machine.",
        OptionValue::Text,
    ),
    option(
        "secretAccessKey",
        "Secret access key. Required with `accessKeyId`.",
        OptionValue::Text,
    ),
    operational(
        "sessionToken",
        "Session token of a temporary access key.",
        OptionValue::Text,
    ),
    operational(
        "addressing",
        "Addressing style of requests: `path` or `virtual-host`. Default: `path`.",
        OptionValue::Text,
    ),
    PREFIX,
    LAYOUT,
    CA_FILE,
    OBJECT,
];

const GCS: &[BackendOption] = &[
    BUCKET,
    ENDPOINT,
    option(
        "keyFile",
        "Path of a file on each host with the key of a service account. Default: the machine's role is used.",
        OptionValue::Text,
    ),
    PREFIX,
    LAYOUT,
    CA_FILE,
    OBJECT,
];

const AZURE: &[BackendOption] = &[
    BUCKET,
    ENDPOINT,
    option("account", "Name of the storage account.", OptionValue::Text),
    option(
        "accessKey",
        "Access key of the storage account. Default: the identity of the container or the machine.",
        OptionValue::Text,
    ),
    PREFIX,
    LAYOUT,
    CA_FILE,
    OBJECT,
];

/// The option of Postgres that chooses the time zone of sessions. A record without it has UTC.
pub const TIME_ZONE: &str = "timeZone";
/// The value of [`TIME_ZONE`] with which sessions have the zone that the database gives to all of its clients.
pub const ZONE_OF_DATABASE: &str = "database";
/// Begins the keys under which a provider's configuration has the addresses of its `standbys`. The region follows. As options,
/// the addresses get their secrets and are hidden and moved like `url`.
pub const STANDBY_PREFIX: &str = "standbys.";

/// The regions and the addresses of the standbys in a provider's configuration.
pub fn standbys(config: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    config
        .iter()
        .filter_map(|(key, url)| Some((key.strip_prefix(STANDBY_PREFIX)?, url.as_str())))
}

/// The backend of external providers: a process outside of the host serves the provider's subject (docs/build/providers.md).
pub const OUTSIDE: &str = "outside";

/// Messaging between the hosts of the lattice over their NATS connections; on a single host, within its process.
pub const LATTICE: &str = "lattice";
/// The backend that is an actor of the provider's app. A record has that actor's name under the same key in its `config`.
pub const ACTOR: &str = "actor";
/// The only backend for messaging that stores messages for groups.
pub const JETSTREAM: &str = "jetstream";

/// All backends.
pub const BACKENDS: &[Backend] = &[
    Backend {
        capability: Capability::KeyValue,
        name: "memory",
        is_single_host: true,
        options: &[TTL_SECONDS],
    },
    Backend {
        capability: Capability::KeyValue,
        name: OUTSIDE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::Sql,
        name: OUTSIDE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::BlobStore,
        name: OUTSIDE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::KeyValue,
        name: "redb",
        is_single_host: true,
        options: &[CACHE],
    },
    Backend {
        capability: Capability::KeyValue,
        name: "redis",
        is_single_host: false,
        options: REDIS,
    },
    Backend {
        capability: Capability::KeyValue,
        name: "nats",
        is_single_host: false,
        options: NATS,
    },
    Backend {
        capability: Capability::Sql,
        name: "sqlite",
        is_single_host: true,
        options: SQLITE,
    },
    Backend {
        capability: Capability::Sql,
        name: "postgres",
        is_single_host: false,
        options: POSTGRES,
    },
    Backend {
        capability: Capability::BlobStore,
        name: "memory",
        is_single_host: true,
        options: &[],
    },
    Backend {
        capability: Capability::BlobStore,
        name: "fs",
        is_single_host: true,
        options: &[OBJECT],
    },
    Backend {
        capability: Capability::BlobStore,
        name: "s3",
        is_single_host: false,
        options: S3,
    },
    Backend {
        capability: Capability::BlobStore,
        name: "gcs",
        is_single_host: false,
        options: GCS,
    },
    Backend {
        capability: Capability::BlobStore,
        name: "azure",
        is_single_host: false,
        options: AZURE,
    },
    Backend {
        capability: Capability::BlobStore,
        name: "nats",
        is_single_host: false,
        options: NATS_OBJECTS,
    },
    Backend {
        capability: Capability::Messaging,
        name: LATTICE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::Messaging,
        name: "nats",
        is_single_host: false,
        options: NATS_MESSAGING,
    },
    Backend {
        capability: Capability::Messaging,
        name: "jetstream",
        is_single_host: false,
        options: STREAM_OPTIONS,
    },
    Backend {
        capability: Capability::Messaging,
        name: OUTSIDE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::Custom,
        name: OUTSIDE,
        is_single_host: false,
        options: &[],
    },
    Backend {
        capability: Capability::KeyValue,
        name: ACTOR,
        is_single_host: false,
        options: OF_ACTOR,
    },
    Backend {
        capability: Capability::Sql,
        name: ACTOR,
        is_single_host: false,
        options: OF_ACTOR,
    },
];

/// Whether the data of the backend with this name is on one host, whatever its capability.
pub fn is_single_host(backend: &str) -> bool {
    BACKENDS
        .iter()
        .any(|own| own.name == backend && own.is_single_host)
}

/// Whether the backend with this name is a server that each host connects to.
pub fn is_server(backend: &str) -> bool {
    !is_single_host(backend) && ![OUTSIDE, LATTICE].contains(&backend)
}

/// Whether the backend with this name stores its data in files of one host.
pub fn has_files(backend: &str) -> bool {
    is_single_host(backend) && backend != "memory"
}

/// The short name of the actor that is the backend of a provider with these settings, if an actor is.
pub fn backend_actor<'c>(backend: &str, config: &'c BTreeMap<String, String>) -> Option<&'c str> {
    config.get(ACTOR).filter(|_| backend == ACTOR).map(String::as_str)
}

/// Whether a provider with this backend and configuration uses the NATS servers of the lattice.
pub fn uses_lattice_servers(backend: &str, config: &BTreeMap<String, String>) -> bool {
    matches!(backend, "nats" | "jetstream") && !config.contains_key("url")
}

/// Whether Weft makes backups of a provider with these settings.
pub fn has_backups(capability: Capability, backend: &str, config: &BTreeMap<String, String>) -> bool {
    has_files(backend) || capability.is_store() && uses_lattice_servers(backend, config)
}

/// Whether the option with this name can change without selecting different data.
pub fn is_operational(option: &str) -> bool {
    let mut options = BACKENDS.iter().flat_map(|backend| backend.options);
    option.starts_with(STANDBY_PREFIX) || options.any(|own| own.name == option && own.is_operational)
}

/// Finds a backend by its capability and name.
pub fn backend(capability: Capability, name: &str) -> Option<&'static Backend> {
    BACKENDS
        .iter()
        .find(|b| b.capability == capability && b.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_names_in_records_equal_those_in_manifests() {
        assert_eq!(
            serde_json::to_string(&Capability::KeyValue).unwrap(),
            "\"key-value\""
        );
        assert_eq!("key-value".parse(), Ok(Capability::KeyValue));
        assert_eq!(
            Capability::NAMES,
            ["key-value", "sql", "blob-store", "messaging", "custom"]
        );
    }

    /// Records, and hosts that open backends, look up these properties by name alone.
    #[test]
    fn backends_and_options_of_one_name_have_the_same_properties() {
        for backend in BACKENDS {
            assert_eq!(
                is_single_host(backend.name),
                backend.is_single_host,
                "{}",
                backend.name
            );
            for option in backend.options {
                assert_eq!(
                    is_operational(option.name),
                    option.is_operational,
                    "{}",
                    option.name
                );
            }
        }
    }
}
