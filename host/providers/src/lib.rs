//! Providers: named, configured backends that are open on this host.
//!
//! This crate opens a backend from its record, and closes it when no snapshot links to it any more. Every provider has
//! health checks ([`health`]). A provider that stores data can be migrated to another backend ([`gate`]), and
//! the home of an embedded store serves it only while it has its [`custody`]. This crate must not know which actors are linked to a provider.

pub mod actor;
pub mod blob_store;
pub mod breaker;
pub mod bucket;
pub mod confirmation;
pub mod custody;
pub mod custom;
pub mod emptiness;
pub mod files;
pub(crate) mod gate;
pub mod health;
pub mod identity;
pub mod key_value;
pub mod lattice_store;
pub mod place;
pub mod process;
pub mod quota;
pub mod reach;
pub mod reserve;
pub mod room;
pub mod same_store;
pub mod sql;
pub mod statements;
pub mod usage;

mod embedded;
mod messaging;
mod nats;
mod options;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use weft_blob::{CloudBlobStore, FsBlobStore, FsOptions};
use weft_capabilities::sql::replication::Replication;
use weft_capabilities::{
    BlobError, BlobStore, Bucket, Container, KeyValue, MemoryBlobStore, MemoryKeyValue, MemoryMessaging,
    Messaging, Sql, Usage,
};
use weft_compose::capability::{ACTOR, LATTICE, STANDBY_PREFIX, is_single_host};
use weft_compose::record::ProviderRecord;
use weft_compose::secret::Template;
use weft_compose::{Capability, ProviderName, SecretSource};
use weft_nats::{JetStreamMessaging, NatsBlobStore, NatsKeyValue, NatsMessaging};
use weft_postgres::PostgresSql;
use weft_redb::RedbKeyValue;
use weft_redis::{Deployment, RedisKeyValue, RedisOptions};
use weft_remote::{
    External, ExternalMessaging, Provided, Remote, RemoteBlobStore, RemoteKeyValue, RemoteSql,
    as_health_check,
};
use weft_secrets::Secret;
use weft_sqlite::{SqliteSql, WithTables};

use self::custom::Custom;
use self::embedded::{Adjustable, Store};
use self::health::Health;
use self::lattice_store::LatticeServers;
pub use self::nats::open_former_broker;
use self::options::{cache_bytes, cloud_options, postgres_options, redis_options, text};

/// The name of the in-memory backend.
pub const MEMORY: &str = "memory";

/// The interval of a server's health checks, which successful calls make unnecessary. Even with hundreds of providers
/// on each of many hosts, that is little load compared to the calls.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The interval of health checks for providers that are reached over the lattice. It is longer because the lattice's
/// membership already detects failed hosts.
const REMOTE_HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The interval of health checks for custom and external messaging providers. It is short because a provider that only
/// delivers events has no calls whose failure would start a check.
const EXTERNAL_HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The bucket or container that health checks read. It is always empty.
const HEALTH_CHECK_BUCKET: &str = "weft-health";

/// The values of the secrets that a configuration refers to, by source. Unchanged values need no new connection.
pub type SecretValues = BTreeMap<SecretSource, Secret>;

/// Why the options of a provider cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidOptions(String);

/// The facts about this host's lattice that backends depend on. The default stands for a host without a lattice.
#[derive(Clone, Default)]
pub struct LatticeContext {
    /// The NATS servers of the lattice.
    pub servers: Option<Arc<LatticeServers>>,
    /// The actors of this host, for the backend `actor`. A host without a lattice has them too.
    pub actors: Option<Arc<dyn actor::BackendActors>>,
}

/// A token that every user of another host's provider holds.
#[derive(Debug)]
pub struct RemoteUse;

/// An open backend.
pub struct Provider {
    /// Its name.
    pub name: ProviderName,
    /// The revision of its record.
    pub revision: u64,
    /// The name of its backend, such as `postgres`.
    pub backend_name: String,
    /// The open backend.
    pub backend: Backend,
    /// The values of the secrets in its configuration.
    pub secrets: SecretValues,
    /// Serves the provider to other hosts, if it is on this host and they may use it. Stays valid after a migration.
    pub provided: Option<Provided>,
    /// Its health, and control of its writes.
    pub guard: Guard,
    /// The task of its health checks, and their interval.
    health_checks: Option<Arc<AbortOnDropHandle<()>>>,
    check_interval: Option<Duration>,
    /// Present while a backend on another host, or an external one, is used.
    remote_use: Option<Arc<RemoteUse>>,
    /// The backend, if its options can change while it is open.
    adjustable: Adjustable,
    /// Whether it only passes its calls on to the backend of another provider.
    is_forwarder: bool,
    successor: messaging::Successor,
}

/// Health and write control of a backend. Clones share both.
#[derive(Clone)]
pub struct Guard {
    /// Whether the backend responds.
    pub health: Arc<Health>,
    /// Pauses and tracks writes, if the backend can be migrated.
    pub gate: Option<Gate>,
    /// The backend, if it is a message broker.
    pub broker: Option<Arc<dyn Messaging>>,
}

impl Guard {
    /// The state of the servers of a database that is not embedded.
    pub fn replication(&self) -> Option<Arc<dyn Replication>> {
        match &self.gate {
            Some(Gate::Sql(gate)) => gate.store().replication(),
            _ => None,
        }
    }

    /// The usage that the backend reports.
    pub async fn usage(&self) -> Option<Usage> {
        match &self.gate {
            _ if self.health.is_open() => None,
            Some(Gate::KeyValue(gate)) => gate.store().usage().await,
            Some(Gate::BlobStore(gate)) => gate.store().usage().await,
            Some(Gate::Sql(_)) => None,
            None => self.broker.as_ref()?.usage().await,
        }
    }
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.health.fmt(f)
    }
}

/// Wraps a backend that can be migrated to another.
#[derive(Debug, Clone)]
pub enum Gate {
    /// Wraps a key-value store.
    KeyValue(Arc<key_value::Gate>),
    /// Wraps a database.
    Sql(Arc<sql::Gate>),
    /// Wraps a blob store.
    BlobStore(Arc<blob_store::Gate>),
}

impl Gate {
    /// The backend as actors use it: its writes pass this gate.
    pub fn backend(&self) -> Backend {
        match self {
            Self::KeyValue(gate) => Backend::KeyValue(Arc::new(key_value::Guarded(gate.clone()))),
            Self::Sql(gate) => Backend::Sql(Arc::new(sql::Guarded(gate.clone()))),
            Self::BlobStore(gate) => Backend::BlobStore(Arc::new(blob_store::Guarded::new(gate.clone()))),
        }
    }

    /// The backend itself, whose writes are neither tracked nor paused.
    pub fn store(&self) -> Backend {
        match self {
            Self::KeyValue(gate) => Backend::KeyValue(gate.store()),
            Self::Sql(gate) => Backend::Sql(gate.store()),
            Self::BlobStore(gate) => Backend::BlobStore(gate.store()),
        }
    }

    /// Starts to track writes. When it returns, every untracked write has ended; `false` if they did not end in time.
    /// A database only lists its running statements.
    pub async fn track_writes(&self) -> bool {
        match self {
            Self::KeyValue(gate) => gate.track_writes().await,
            Self::BlobStore(gate) => gate.track_writes().await,
            Self::Sql(gate) => {
                gate.track_new_writes();
                true
            }
        }
    }

    /// Describes the statements that have outlasted an attempt to [pause writes](Self::pause_writes).
    pub fn long_statements(&self) -> Vec<String> {
        let Self::Sql(gate) = self else {
            return Vec::new();
        };
        let dialect = gate.store().tables().map(|tables| tables.dialect());
        gate.statements.older_than(gate::DRAIN_TIMEOUT, dialect)
    }

    /// [`gate::Gate::pause_writes`].
    pub async fn pause_writes(&self) -> bool {
        match self {
            Self::KeyValue(gate) => gate.pause_writes().await,
            Self::BlobStore(gate) => gate.pause_writes().await,
            Self::Sql(gate) => gate.pause_writes().await,
        }
    }

    /// [`gate::Gate::watch_left`].
    pub fn watch_left(&self, left: &Arc<emptiness::LeftParts>) {
        match self {
            Self::KeyValue(gate) => gate.watch_left(left),
            Self::BlobStore(gate) => gate.watch_left(left),
            Self::Sql(gate) => gate.watch_left(left),
        }
    }

    /// [`gate::Gate::resume_writes`].
    pub fn resume_writes(&self) {
        match self {
            Self::KeyValue(gate) => gate.resume_writes(),
            Self::BlobStore(gate) => gate.resume_writes(),
            Self::Sql(gate) => gate.resume_writes(),
        }
    }

    /// [`gate::Gate::end_migration`].
    pub fn end_migration(&self) {
        match self {
            Self::KeyValue(gate) => gate.end_migration(),
            Self::BlobStore(gate) => gate.end_migration(),
            Self::Sql(gate) => gate.end_migration(),
        }
    }

    /// Whether writes are paused.
    pub fn is_paused(&self) -> bool {
        match self {
            Self::KeyValue(gate) => gate.is_paused(),
            Self::BlobStore(gate) => gate.is_paused(),
            Self::Sql(gate) => gate.is_paused(),
        }
    }

    /// Whether a migration is tracking or pausing its writes.
    pub fn is_migrating(&self) -> bool {
        match self {
            Self::KeyValue(gate) => gate.is_migrating(),
            Self::BlobStore(gate) => gate.is_migrating(),
            Self::Sql(gate) => gate.is_migrating(),
        }
    }

    /// Replaces the backend, and returns the old backend. Returns `None` if their capabilities differ.
    fn replace_backend(&self, new: Backend) -> Option<Backend> {
        match (self, new) {
            (Self::KeyValue(gate), Backend::KeyValue(new)) => Some(Backend::KeyValue(gate.replace(new))),
            (Self::Sql(gate), Backend::Sql(new)) => Some(Backend::Sql(gate.replace(new))),
            (Self::BlobStore(gate), Backend::BlobStore(new)) => Some(Backend::BlobStore(gate.replace(new))),
            _ => None,
        }
    }

    /// Runs the health checks of whichever backend it currently wraps.
    fn health_checks(
        &self,
        name: &ProviderName,
        health: &Arc<Health>,
        interval: Option<Duration>,
    ) -> BoxFuture<'static, ()> {
        match self {
            Self::KeyValue(gate) => {
                let bucket = Arc::new(Bucket::scoped(name.namespace(), name.app(), HEALTH_CHECK_BUCKET));
                let gate = gate.clone();
                let check = move || {
                    let store = gate.store();
                    let bucket = bucket.clone();
                    as_health_check(async move { store.check_health(&bucket).await })
                };
                health.clone().monitor(interval, check).boxed()
            }

            Self::Sql(gate) => {
                let gate = gate.clone();
                let check = move || {
                    let database = gate.store();
                    as_health_check(async move {
                        database
                            .query(weft_capabilities::sql::HEALTH_CHECK, Vec::new(), None)
                            .await
                            .map(drop)
                    })
                };
                health.clone().monitor(interval, check).boxed()
            }

            // Looks up a container that does not exist.
            Self::BlobStore(gate) => {
                let gate = gate.clone();
                let container = health_check_container(name);
                let check = move || {
                    let store = gate.store();
                    let container = container.clone();
                    async move {
                        match container {
                            Some(container) => store.container_info(&container).await.map(drop),
                            None => Ok(()),
                        }
                    }
                };
                health.clone().monitor::<BlobError, _>(interval, check).boxed()
            }
        }
    }
}

/// The open backend of a provider, by capability.
#[derive(Clone)]
pub enum Backend {
    /// Keys and values.
    KeyValue(Arc<dyn KeyValue>),
    /// Objects in containers.
    BlobStore(Arc<dyn BlobStore>),
    /// Tables.
    Sql(Arc<dyn Sql>),
    /// Messages.
    Messaging(Arc<dyn Messaging>),
    /// The interfaces of a custom provider.
    Custom(Arc<Custom>),
}

impl Backend {
    /// Closes the backend. Returns when all accepted writes are durable.
    pub async fn close(&self) {
        match self {
            Self::KeyValue(store) => store.close().await,
            Self::BlobStore(store) => store.close().await,
            Self::Sql(database) => database.close().await,
            Self::Messaging(broker) => broker.close().await,
            Self::Custom(_) => {}
        }
    }
}

/// A provider cannot be opened. The message names the provider and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("failed to open the provider {name} ({backend})")]
pub struct ProviderError {
    name: ProviderName,
    backend: String,
    #[source]
    source: Box<dyn std::error::Error + Send + Sync>,
}

impl ProviderError {
    /// The configuration can't be used, for `reason`.
    pub fn refused(record: &ProviderRecord, reason: String) -> Self {
        Self {
            name: record.name.clone(),
            backend: record.backend.clone(),
            source: reason.into(),
        }
    }

    /// The provider is an external process, and this host is in no lattice.
    pub fn no_lattice(record: &ProviderRecord) -> Self {
        Self {
            name: record.name.clone(),
            backend: record.backend.clone(),
            source: "an external provider requires a lattice, but this host has not joined one: \
                     start it with `weft host`"
                .into(),
        }
    }
}

impl Provider {
    /// Opens the backend of `record`, whose files are in `folder`. Blocks while it reads files. Connections to servers
    /// run on the current runtime, or on the runtimes of their callers.
    ///
    /// # Errors
    /// [`ProviderError`].
    pub fn open(record: &ProviderRecord, folder: &Path) -> Result<Self, ProviderError> {
        Self::open_beside(record, folder, &LatticeContext::default())
    }

    /// Like [`Provider::open`], for a host that may be in a lattice.
    ///
    /// # Errors
    /// [`ProviderError`].
    pub fn open_beside(
        record: &ProviderRecord,
        folder: &Path,
        lattice: &LatticeContext,
    ) -> Result<Self, ProviderError> {
        let failed = |source| ProviderError {
            name: record.name.clone(),
            backend: record.backend.clone(),
            source,
        };
        reach::Reach::of(record)
            .check_files()
            .map_err(|reason| failed(reason.into()))?;
        if record.backend == ACTOR {
            return actor::open(record, lattice).map_err(|reason| failed(reason.into()));
        }

        let adjustable = Adjustable::default();
        let backend = open(record, folder, lattice, &adjustable).map_err(failed)?;
        Ok(Self {
            adjustable,
            ..Self::from_backend(record, backend)
        })
    }

    /// Applies the options of `record` to the open embedded store, except for the size of its cache.
    ///
    /// # Errors
    /// An option is invalid.
    pub fn apply_options(&self, record: &ProviderRecord) -> Result<(), ProviderError> {
        let applied = self.adjustable.apply(record);
        applied.map_err(|reason| ProviderError::refused(record, reason))
    }

    /// Creates a provider from an open backend. Call it on a runtime, where the health checks will run.
    pub fn from_backend(record: &ProviderRecord, backend: Backend) -> Self {
        let check_interval = match record.backend.as_str() {
            // In-process backends need no periodic checks: failed calls are enough.
            backend if is_single_host(backend) => None,
            // It uses this host's own connection, which the lattice monitors.
            LATTICE => None,
            _ => Some(HEALTH_CHECK_INTERVAL),
        };
        Self::guarded(record, backend, check_interval)
    }

    fn guarded(record: &ProviderRecord, backend: Backend, check_interval: Option<Duration>) -> Self {
        let name = record.name.clone();
        let health = Health::new(name.clone());
        if let Ok(Some(ms)) = options::number(record, "timeoutMs") {
            health.allow_operations_of(Duration::from_millis(ms));
        }

        let broker = match &backend {
            Backend::Messaging(broker) => Some(broker.clone()),
            _ => None,
        };
        let successor = messaging::Successor::default();

        let gated = |gate: Gate| {
            let health_checks = gate.health_checks(&name, &health, check_interval);
            (gate.backend(), Some(gate), health_checks)
        };
        let (backend, gate, health_checks) = match backend {
            Backend::KeyValue(store) => gated(Gate::KeyValue(key_value::Gate::new(store, health.clone()))),
            Backend::Sql(database) => gated(Gate::Sql(sql::Gate::new(database, health.clone()))),
            Backend::BlobStore(store) => gated(Gate::BlobStore(blob_store::Gate::new(store, health.clone()))),
            Backend::Messaging(broker) => {
                let guarded = messaging::Guarded {
                    broker: broker.clone(),
                    health: health.clone(),
                    successor: successor.clone(),
                };
                let check = move || {
                    let broker = broker.clone();
                    async move { broker.check().await }
                };
                let health_checks = health.clone().monitor(check_interval, check).boxed();
                (Backend::Messaging(Arc::new(guarded)), None, health_checks)
            }
            Backend::Custom(custom) => {
                // The checks get their own copy, because `is_used` counts the references to the backend.
                let checked = Custom::clone(&custom);
                let health_checks = health
                    .clone()
                    .monitor(check_interval, move || checked.clone().check())
                    .boxed();
                (Backend::Custom(custom), None, health_checks)
            }
        };

        Self {
            name,
            revision: record.revision,
            backend_name: record.backend.clone(),
            backend,
            secrets: SecretValues::new(),
            provided: None,
            guard: Guard { health, gate, broker },
            health_checks: Some(spawned(health_checks)),
            check_interval,
            remote_use: None,
            adjustable: Adjustable::default(),
            is_forwarder: false,
            successor,
        }
    }

    /// Creates the provider of `record` from a backend on another host or in an external process. `remote` reaches it
    /// for as long as `remote_use` exists.
    ///
    /// # Errors
    /// [`ProviderError`]
    pub fn remote(
        record: &ProviderRecord,
        remote: Remote,
        remote_use: Arc<RemoteUse>,
    ) -> Result<Self, ProviderError> {
        let backend = match record.capability {
            Capability::KeyValue => Backend::KeyValue(Arc::new(RemoteKeyValue::new(remote))),
            Capability::BlobStore => Backend::BlobStore(Arc::new(RemoteBlobStore::new(remote))),
            // Its tables can be copied when it moves to another host.
            Capability::Sql if record.backend == "sqlite" => {
                Backend::Sql(Arc::new(WithTables(RemoteSql::new(remote))))
            }
            Capability::Sql => Backend::Sql(Arc::new(RemoteSql::new(remote))),
            Capability::Messaging | Capability::Custom => {
                return Err(ProviderError::refused(
                    record,
                    "only stores can be on another host".to_owned(),
                ));
            }
        };
        let provider = Self::guarded(record, backend, Some(REMOTE_HEALTH_CHECK_INTERVAL));
        if is_single_host(&record.backend) {
            provider.guard.health.allow_startup();
        }
        Ok(Self {
            remote_use: Some(remote_use),
            ..provider
        })
    }

    /// Creates a custom or messaging provider, whose processes `external` reaches.
    pub fn external(record: &ProviderRecord, external: External) -> Self {
        let backend = match record.capability {
            Capability::Messaging => Backend::Messaging(Arc::new(ExternalMessaging::new(external))),
            _ => Backend::Custom(Arc::new(Custom::new(external, record.exports.clone()))),
        };
        let provider = Self::guarded(record, backend, Some(EXTERNAL_HEALTH_CHECK_INTERVAL));
        provider.guard.health.allow_startup();
        provider
    }

    /// Whether the backend is on another host or in an external process.
    pub fn is_remote(&self) -> bool {
        self.remote_use.is_some()
    }

    /// Also serves the provider to other hosts, by `provide`.
    #[must_use]
    pub fn served_by(mut self, provide: impl FnOnce(weft_remote::Backend) -> Provided) -> Self {
        self.provided = Some(provide(match &self.backend {
            Backend::KeyValue(store) => weft_remote::Backend::KeyValue(store.clone()),
            Backend::BlobStore(store) => weft_remote::Backend::BlobStore(store.clone()),
            Backend::Sql(database) => weft_remote::Backend::Sql(database.clone()),
            // Each host connects to these backends itself.
            Backend::Messaging(_) | Backend::Custom(_) => return self,
        }));
        self
    }

    /// Returns a provider that shares this open backend, with another revision of its record.
    pub fn with_revision(&self, revision: u64) -> Self {
        Self {
            name: self.name.clone(),
            revision,
            backend_name: self.backend_name.clone(),
            backend: self.backend.clone(),
            secrets: self.secrets.clone(),
            provided: self.provided.clone(),
            guard: self.guard.clone(),
            health_checks: self.health_checks.clone(),
            check_interval: self.check_interval,
            remote_use: self.remote_use.clone(),
            adjustable: self.adjustable.clone(),
            is_forwarder: self.is_forwarder,
            successor: self.successor.clone(),
        }
    }

    /// Switches all users of the provider to the backend of `target`. Returns the switched provider, and a provider
    /// that holds only the old backend and should be closed when its running reads have ended. Returns `None` if either
    /// provider cannot be migrated.
    pub fn switch_backend(&self, revision: u64, target: &Self) -> Option<(Self, Self)> {
        let gate = self.guard.gate.as_ref()?;
        let old = gate.replace_backend(target.guard.gate.as_ref()?.store())?;
        self.guard.health.set_custody(target.guard.health.custody());
        let health_checks = gate.health_checks(&self.name, &self.guard.health, target.check_interval);
        let switched = Self {
            backend_name: target.backend_name.clone(),
            health_checks: Some(spawned(health_checks)),
            check_interval: target.check_interval,
            secrets: target.secrets.clone(),
            remote_use: target.remote_use.clone(),
            adjustable: target.adjustable.clone(),
            ..self.with_revision(revision)
        };
        Some((switched, self.with_only(old)))
    }

    /// Passes all further calls of this provider's users through the gate of `current`, so that they follow its moves. Returns
    /// the forwarding provider, and the old backend as [`Self::switch_backend`] does.
    pub fn forward_to(&self, current: &Self) -> Option<(Self, Self)> {
        let gate = self.guard.gate.as_ref().filter(|_| self.has_own_backend())?;
        let old = gate.replace_backend(current.backend.clone())?;

        let forwarder = Self {
            is_forwarder: true,
            ..self.with_revision(self.revision)
        };
        Some((forwarder, self.with_only(old)))
    }

    /// Passes all further messages of this provider's users to `current`, unless it already has a successor. Does nothing for stores.
    pub fn forward_messages_to(&self, current: &Self) {
        if let (Backend::Messaging(_), Backend::Messaging(broker)) = (&self.backend, &current.backend) {
            self.successor.get_or_init(|| broker.clone());
        }
    }

    /// A provider that only keeps a replaced backend open.
    fn with_only(&self, backend: Backend) -> Self {
        Self {
            backend,
            provided: None,
            health_checks: None,
            ..self.with_revision(self.revision)
        }
    }

    /// Whether its gate leads to its own backend. That is not so for a forwarder, nor for the old backend of a migration.
    pub fn has_own_backend(&self) -> bool {
        self.health_checks.is_some() && !self.is_forwarder
    }

    /// Reuses the open backend of a provider that was about to be closed, for `record`, if it [has one](Self::has_own_backend).
    pub fn reopen(&self, record: &ProviderRecord) -> Option<Self> {
        self.has_own_backend()
            .then(|| self.with_revision(record.revision))
    }

    /// Whether a snapshot still holds the backend, so that an invocation may be using it.
    pub fn is_used(&self) -> bool {
        let holders = match &self.backend {
            Backend::KeyValue(store) => Arc::strong_count(store),
            Backend::BlobStore(store) => Arc::strong_count(store),
            Backend::Sql(database) => Arc::strong_count(database),
            Backend::Messaging(broker) => Arc::strong_count(broker),
            Backend::Custom(custom) => Arc::strong_count(custom),
        };
        // The reference that serves other hosts is not counted as a use.
        holders > 1 + usize::from(self.provided.is_some())
    }

    /// Closes the backend. Returns when all accepted writes are durable.
    pub async fn close(&self) {
        if let Some(provided) = &self.provided {
            provided.release();
        }
        if !self.is_forwarder {
            self.backend.close().await;
        }
    }
}

/// The most server connections that a provider of `record` opens on one host. Cloud stores count as 0 because they
/// share the host's connections. In-process backends open no connections.
pub fn connections(record: &ProviderRecord) -> u64 {
    let len = match record.backend.as_str() {
        // A host has a second pool for the standby of its region.
        "postgres" => postgres_options(record).map_or(0, |options| {
            options
                .connections
                .saturating_mul(1 + options.standbys.len().min(1))
        }),
        // The client connects to only one of several addresses, except in a cluster.
        "redis" => redis_options(record).map_or(0, |options| match options.deployment {
            Deployment::Cluster => options.urls.len().saturating_mul(options.connections),
            _ => options.connections,
        }),
        "nats" | "jetstream" => 1,
        ACTOR => actor::instances(record),
        _ => 0,
    };
    len as u64
}

/// The container that health checks look up. Its name is always valid, because app names are shorter than the limit for
/// container names.
fn health_check_container(name: &ProviderName) -> Option<Container> {
    Container::scoped(name.namespace(), name.app(), HEALTH_CHECK_BUCKET).ok()
}

fn spawned(health_checks: BoxFuture<'static, ()>) -> Arc<AbortOnDropHandle<()>> {
    Arc::new(AbortOnDropHandle::new(Handle::current().spawn(health_checks)))
}

/// Checks the options of `record` as far as that needs neither a server, nor a host's files, nor the values of secrets.
///
/// # Errors
/// Why no host can open the provider.
pub fn check_options(record: &ProviderRecord) -> Result<(), InvalidOptions> {
    lattice_store::check_options(record).map_err(InvalidOptions)?;

    let has_secret = |text: &str| {
        text.parse::<Template>()
            .is_ok_and(|text| text.sources().next().is_some())
    };

    let mut record = record.clone();
    record.config.retain(|key, text| {
        // The value of a secret is assumed to be valid.
        let valid = match (key.as_str(), record.backend.as_str()) {
            _ if !has_secret(text) => return true,
            ("url", "redis") => "redis://server",
            (key, "postgres") if key == "url" || key.starts_with(STANDBY_PREFIX) => {
                "postgres://user@server/database"
            }
            ("url", _) => "nats://server",
            (
                "addressing" | "deployment" | "isolation" | "layout" | "maxBytes" | "storage" | "timeZone",
                _,
            ) => {
                return false;
            }
            _ => "secret",
        };
        valid.clone_into(text);
        true
    });

    check_backend_options(&record).map_err(InvalidOptions)
}

/// Checks the options of a record that refers to no secret.
fn check_backend_options(record: &ProviderRecord) -> Result<(), String> {
    let of_nats = |name: Option<&str>| {
        if record.uses_lattice_servers() {
            return Ok(());
        }
        let options = nats::options(record, &LatticeContext::default())?;
        options.check(name).map_err(|error| error.to_string())
    };

    match (record.capability, record.backend.as_str()) {
        (_, "redis") => redis_options(record)?
            .check_addresses()
            .map_err(|error| error.to_string()),
        (_, "postgres") => postgres_options(record)?
            .check_address()
            .map_err(|error| error.to_string()),
        (_, "sqlite") => options::isolation(record).map(drop),
        (_, "s3" | "gcs" | "azure") => cloud_options(record).map(drop),
        (Capability::KeyValue, "nats") => of_nats(Some(&nats::bucket(record)?.name)),
        (Capability::BlobStore, "nats") => {
            nats::objects(record).and_then(|_| of_nats(text(record, "prefix")))
        }
        (_, "nats") => of_nats(None),
        (_, "jetstream") => nats::stream(record).and_then(|_| of_nats(text(record, "stream"))),
        _ => Ok(()),
    }
}

/// Describes the parts of the addresses of Postgres or Redis that have no effect. Secrets must be expanded.
pub fn ineffective_parameters(record: &ProviderRecord) -> Vec<&'static str> {
    if record.backend == "redis" {
        let has_spares = |options: RedisOptions| {
            options.urls.len() > 1 && matches!(options.deployment, Deployment::Server)
        };
        let unused = "only the first address of `url` is used, because `deployment` is neither `sentinel` nor `cluster`";
        return Vec::from_iter(redis_options(record).is_ok_and(has_spares).then_some(unused));
    }
    postgres_options(record)
        .map(|options| options.ineffective_parameters())
        .unwrap_or_default()
}

/// Describes a setting that asks for TLS or for a verified server, but would not get that. Secrets must be expanded.
pub fn unmet_tls(record: &ProviderRecord) -> Option<String> {
    match record.backend.as_str() {
        "redis" => Some(redis_options(record).ok()?.check_ca_file().err()?.to_string()),
        "s3" | "gcs" | "azure" => Some(cloud_options(record).ok()?.check_ca_file().err()?.to_string()),
        "postgres" => {
            let options = postgres_options(record).ok()?;
            let of_address = options
                .unmet_tls()
                .map(|unmet| format!("{unmet}: set `sslmode=verify-full`"));
            options
                .check_ca_file()
                .err()
                .map(|error| error.to_string())
                .or(of_address)
        }
        _ => None,
    }
}

/// Asks a database on Postgres for its time zone, and returns a zone that is not UTC. Secrets must be expanded.
pub async fn other_time_zone(record: &ProviderRecord) -> Option<weft_postgres::OtherZone> {
    postgres_options(record).ok()?.other_time_zone().await
}

/// Opens the backend of `record`, and gives it to `adjustable` if its options can change.
fn open(
    record: &ProviderRecord,
    folder: &Path,
    lattice: &LatticeContext,
    adjustable: &Adjustable,
) -> Result<Backend, Box<dyn std::error::Error + Send + Sync>> {
    let record = &*lattice_store::with_derived_names(record, lattice)?;
    match (record.capability, record.backend.as_str()) {
        (Capability::KeyValue, MEMORY) => {
            let store = Arc::new(MemoryKeyValue::default());
            adjustable.set(Store::Memory(Arc::downgrade(&store)), record)?;
            Ok(Backend::KeyValue(store))
        }
        (Capability::KeyValue, "redb") => {
            let mut options = weft_redb::RedbOptions::default();
            if let Some(bytes) = cache_bytes(record)? {
                options.cache_bytes = bytes;
            }
            let store = RedbKeyValue::open(&file(record, folder, "redb")?, options)?;
            Ok(Backend::KeyValue(Arc::new(store)))
        }
        (Capability::KeyValue, "redis") => {
            let store = RedisKeyValue::open(&redis_options(record)?)?;
            Ok(Backend::KeyValue(Arc::new(store)))
        }

        (Capability::BlobStore, MEMORY) => Ok(Backend::BlobStore(Arc::new(MemoryBlobStore::default()))),
        (Capability::BlobStore, "fs") => {
            let store = Arc::new(FsBlobStore::open(
                &file(record, folder, "blobs")?,
                FsOptions::default(),
            )?);
            adjustable.set(Store::Folder(Arc::downgrade(&store)), record)?;
            Ok(Backend::BlobStore(store))
        }
        (Capability::BlobStore, "s3" | "gcs" | "azure") => {
            let folder = file(record, folder, "blobs")?;
            let store = CloudBlobStore::open(&cloud_options(record)?, &folder)?;
            Ok(Backend::BlobStore(Arc::new(store)))
        }
        (Capability::BlobStore, "nats") => {
            let folder = file(record, folder, "blobs")?;
            let store =
                NatsBlobStore::open(&nats::options(record, lattice)?, nats::objects(record)?, &folder)?;
            Ok(Backend::BlobStore(Arc::new(store)))
        }

        (Capability::KeyValue, "nats") => {
            let store = NatsKeyValue::open(&nats::options(record, lattice)?, nats::bucket(record)?)?;
            Ok(Backend::KeyValue(Arc::new(store)))
        }

        (Capability::Sql, "postgres") => {
            let database = PostgresSql::open(&postgres_options(record)?)?;
            Ok(Backend::Sql(Arc::new(database)))
        }
        (Capability::Sql, "sqlite") => {
            let mut options = weft_sqlite::SqliteOptions::default();
            if let Some(bytes) = cache_bytes(record)? {
                options.cache_kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
            }
            let database = SqliteSql::open(&file(record, folder, "sqlite3")?, options)?;
            Ok(Backend::Sql(Arc::new(database)))
        }

        // For a host without a lattice.
        (Capability::Messaging, LATTICE) => Ok(Backend::Messaging(Arc::new(MemoryMessaging::new()))),
        (Capability::Messaging, "nats") => {
            let broker = NatsMessaging::open(&nats::options(record, lattice)?)?;
            Ok(Backend::Messaging(Arc::new(broker)))
        }
        (Capability::Messaging, "jetstream") => {
            let broker = JetStreamMessaging::open(&nats::options(record, lattice)?, nats::stream(record)?)?;
            Ok(Backend::Messaging(Arc::new(broker)))
        }
        (capability, backend) => Err(format!("this host has no backend `{backend}` for {capability}").into()),
    }
}

/// The file or folder with the data of a provider whose backend stores it on this host, below `folder`. `None` for other
/// backends, and for data in memory.
pub fn data_path(record: &ProviderRecord, folder: &Path) -> Option<PathBuf> {
    stored_path(&record.name, record.capability, &record.backend, folder)
}

/// Like [`data_path`], for a provider that has no record yet.
pub fn stored_path(
    name: &ProviderName,
    capability: Capability,
    backend: &str,
    folder: &Path,
) -> Option<PathBuf> {
    let extension = match (capability, backend) {
        (Capability::KeyValue, "redb") => "redb",
        (Capability::Sql, "sqlite") => "sqlite3",
        (Capability::BlobStore, "fs") => "blobs",
        _ => return None,
    };
    Some(path_of(name, folder, extension))
}

/// Whether a store exists at `path`. An empty file is not a store, but the start of a copy or the result of a failed
/// copy. A backend that opened such a file, or a folder without `objects`, would turn it into an empty store.
pub fn has_data(path: &Path) -> bool {
    let is_store = |found: std::fs::Metadata| {
        if found.is_dir() {
            path.join("objects").is_dir()
        } else {
            found.len() > 0
        }
    };
    std::fs::metadata(path).is_ok_and(is_store)
}

/// `providers/NAMESPACE/APP/NAME.EXTENSION`. Names are labels, so they stay within the folder.
fn path_of(name: &ProviderName, folder: &Path, extension: &str) -> PathBuf {
    let folder = folder.join(name.namespace()).join(name.app());
    folder.join(format!("{}.{extension}", name.name()))
}

/// Like [`path_of`], but also creates the parent folder.
fn file(record: &ProviderRecord, folder: &Path, extension: &str) -> std::io::Result<PathBuf> {
    let path = path_of(&record.name, folder, extension);
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    Ok(path)
}
