//! The JSON records that describe apps in the control store.
//!
//! Each record has a version field `v`. A reader rejects unknown versions and ignores unknown fields, so a field can be
//! added without a new version if it is safe for old hosts to ignore it. The keys are defined in [`crate::key`], and
//! [`crate::deploy`] plans the writes.
//!
//! A record's `revision` is for people and responses: it rises whenever the record changes. A record that is deleted
//! and created again can have an earlier revision again, so code that must detect changes compares the store's own
//! revision of the key.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::call::ActorCall;
use crate::capability::{Capability, STANDBY_PREFIX, standbys};
use crate::encoding::known_version;
use crate::exports::Exports;
use crate::limits::Limits;
use crate::link::options::LinkOptions;
use crate::link::{LinkKey, LinkTarget};
use crate::name::{ActorName, AppName, HostName, ProviderName, SecretName};
use crate::placement::{Placement, has_labels};
use crate::rollout::Strategy;
use crate::scope::{AppPattern, allows};

/// An app that is deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The namespace.
    pub namespace: String,
    /// The app's own name.
    pub name: String,
    /// Rises with each deploy that changes something.
    pub revision: u64,
    /// The version that the manifest gives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The description in the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Slots for root calls that each host reserves for the app; `None` for a fair share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<u32>,
    /// Whether a change that would break a caller in another app, or strand stored jobs, is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protect_callers: bool,
    /// Which calls are recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<crate::recording::RecordPolicy>,
    /// When the app first set `record`. Recordings use it to distinguish the app from a deleted app of the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record_since: Option<String>,
    /// The sha256 of the manifest's canonical text, in hexadecimal digits.
    pub manifest: String,
    /// The user who deployed the app.
    pub by: String,
    /// The time of the deploy, in RFC 3339 format.
    pub at: String,
    /// The last revision that ran other components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<ReplacedRevision>,
    /// The revision that this revision replaced. Set only if rolled-back rollouts left a gap in the numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<u64>,
    /// How it was rolled out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Strategy>,
    /// The static files that recent deploys have replaced, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced_files: Vec<ReplacedFiles>,
    /// The providers whose data was copied to another store during this revision. A default rollback keeps their stores.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub copied: BTreeSet<ProviderName>,
    /// The stores that copies have left, oldest first. They lack later writes, so no deploy returns to them by accident.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<AbandonedStore>,
}

/// A store from which the data of a provider was copied to another store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedStore {
    /// The provider.
    pub provider: ProviderName,
    /// The [digest](crate::migration::BackendConfig::store_digest) of the store's settings.
    pub store: String,
    /// The revision of the app at the switch. Earlier revisions may name the same store with other settings.
    pub revision: u64,
    /// If the provider has returned to the store on request, the digest of the store that it left for that. The store counts as
    /// abandoned again when that return is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned_from: Option<String>,
}

/// Static files that a route served before a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedFiles {
    /// The [id](crate::RouteRecord::id) of the route.
    pub route: String,
    /// The digest of the files.
    pub digest: String,
    /// The time of that deploy, in RFC 3339 format.
    pub at: String,
    /// The patterns of the files that the route declared as immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable: Option<Vec<String>>,
}

/// A replaced revision of an app. Its components are retained, so that it can be deployed again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedRevision {
    /// Its number.
    pub revision: u64,
    /// The component of each of its actors, by the actor's own name.
    pub components: BTreeMap<String, String>,
}

/// An actor of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The full name.
    pub name: ActorName,
    /// Rises when the component, configuration, limits or idempotent functions change.
    pub revision: u64,
    /// `sha256:` and the digest in hexadecimal digits.
    pub component: String,
    /// The actor's configuration.
    pub config: BTreeMap<String, String>,
    /// Its environment variables, whose values may refer to secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Its arguments, after its name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The digest of the artifact with its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// Whether each host initializes the component once, and starts all instances from the result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preinitialize: bool,
    /// Its resource limits.
    pub limits: Limits,
    /// Functions that may be retried, in the form `INTERFACE.FUNCTION`.
    #[serde(default)]
    pub idempotent: Vec<String>,
    /// The sources of its secrets, by the keys that the actor reads. Each is the text of a [`crate::secret::SecretSource`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// Other apps that may link to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_from: Vec<AppPattern>,
    /// How its hosts are chosen; `None` if it runs on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// A call that a new revision must answer successfully before it receives traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<ActorCall>,
}

impl ActorRecord {
    /// The digests of its component and its files.
    pub fn artifacts(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.component).chain(&self.files)
    }

    /// Whether an actor of `app` may be linked to this one.
    pub fn allows(&self, app: &AppName) -> bool {
        allows((self.name.namespace(), self.name.app()), &self.allow_from, app)
    }
}

/// A provider of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The full name.
    pub name: ProviderName,
    /// Rises when any field changes.
    pub revision: u64,
    /// The capability that it serves.
    pub capability: Capability,
    /// The backend that implements the capability.
    pub backend: String,
    /// Options of the backend.
    pub config: BTreeMap<String, String>,
    /// Other apps that may link to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_from: Vec<AppPattern>,
    /// The process of a provider with the backend `outside`, if hosts start it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<CommandRecord>,
    /// The host that stores the data, if the backend is on a single host. The records of Weft 0.1 lack this field,
    /// and their data is on the first controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
    /// Whether `host` has created the data files. If it has and the files are missing, the data counts as lost, and the
    /// host does not create empty files in their place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// The region of its server, if the manifest declares one. An embedded store has the region of its home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The identity of a database with standbys, as the leader has last seen it at `url`. A host that has never reached `url` accepts
    /// only a promoted standby of this database. It outlasts a change of `url`, because a rollback may return to a dead primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// Its scheduled backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupPolicy>,
    /// The functions of a custom provider.
    #[serde(default, skip_serializing_if = "Exports::is_empty")]
    pub exports: Exports,
}

/// Remembers the host that stores a provider's data, even after the provider is deleted or switches to a shared
/// backend. A provider that is deployed again under the same name finds its data on that host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The provider.
    pub provider: ProviderName,
    /// The host.
    pub host: HostName,
}

/// The `hostLabels` of a provider whose data is on one host. A drain moves the data only to a host with these labels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeLabelsRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The labels.
    pub labels: BTreeMap<String, String>,
}

/// The process of a provider with the backend `outside`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandRecord {
    /// The program, a file in the host's folder of programs, and its arguments.
    pub args: Vec<String>,
    /// Its environment variables, in addition to the variables that the host sets. Values may refer to secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// The host that starts it. Builds that don't know `host_labels` can't decode a record without this field, and so
    /// start no process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
    /// Without `host`: each host that has all of these labels starts a process.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_labels: BTreeMap<String, String>,
}

impl CommandRecord {
    /// Prepares the command for display. Any argument or variable may be a password, so only the program and references
    /// to secrets remain.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        let values = self
            .env
            .values_mut()
            .filter(|value| !crate::secret::is_reference(value));
        for value in values.chain(self.args.iter_mut().skip(1)) {
            crate::credentials::HIDDEN.clone_into(value);
        }
        self
    }

    /// The first of its variables by which an interpreter or the C library would load other code than the program.
    pub fn code_loading_variable(&self) -> Option<&str> {
        const NAMES: &str = "BASH_ENV BASHOPTS BUN_OPTIONS CDPATH CLASSPATH ENV GCONV_PATH GETCONF_DIR GLIBC_TUNABLES HOME IFS \
            JAVA_HOME JAVA_OPTS JAVA_OPTIONS LOCPATH NLSPATH NODE_OPTIONS NODE_PATH NODE_REPL_EXTERNAL_MODULE \
            OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES PHPRC PHP_INI_SCAN_DIR PS4 SHELLOPTS TCLLIBPATH TCL_LIBRARY \
            VIRTUAL_ENV XDG_CONFIG_HOME XDG_DATA_HOME ZDOTDIR";
        const PREFIXES: &str = "BASH_FUNC_ BUNDLE_ CORECLR_ COR_ DENO_ DOTNET_ADDITIONAL_DEPS DOTNET_ROOT DOTNET_STARTUP_HOOKS \
            ELIXIR_ERL_ ERL_ GEM_ JAVA_TOOL_ JDK_JAVA_ JULIA_ LUA_ NPM_CONFIG_ PERL PYTHON RUBY R_ENVIRON R_LIBS R_PROFILE _JAVA_ __PYVENV";
        const HARMLESS: &str =
            "PYTHONDONTWRITEBYTECODE PYTHONFAULTHANDLER PYTHONHASHSEED PYTHONUNBUFFERED PYTHONUTF8";
        let is_in = |list: &str, name: &str| list.split(' ').any(|listed| listed == name);
        self.env.keys().map(String::as_str).find(|name| {
            !is_in(HARMLESS, name)
                && (is_in(NAMES, name) || PREFIXES.split(' ').any(|prefix| name.starts_with(prefix)))
        })
    }

    /// Whether the host of this name and these labels starts it.
    pub fn is_for(&self, host: &HostName, labels: &BTreeMap<String, String>) -> bool {
        match &self.host {
            Some(name) => name == host,
            None => !self.host_labels.is_empty() && has_labels(labels, &self.host_labels),
        }
    }
}

impl ProviderRecord {
    /// Whether the provider uses the NATS servers of the lattice.
    pub fn uses_lattice_servers(&self) -> bool {
        crate::capability::uses_lattice_servers(&self.backend, &self.config)
    }

    /// Whether the provider keeps data on a server that each host connects to.
    pub fn is_store_on_server(&self) -> bool {
        self.capability.is_store() && crate::capability::is_server(&self.backend)
    }

    /// Whether `other` names the same backend, and reaches it in the same way. Settings that only tune its use may differ,
    /// because an operator must be able to change them while the server is down.
    #[must_use]
    pub fn has_backend_of(&self, other: &Self) -> bool {
        const TUNING: [&str; 5] = ["connections", "isolation", "objectMiB", "timeoutMs", "ttlSeconds"];
        let [own, others] = [self, other].map(|record| {
            let settings = record.config.iter();
            settings.filter(|(name, _)| !TUNING.contains(&name.as_str()) && !name.starts_with(STANDBY_PREFIX))
        });
        self.backend == other.backend && own.eq(others)
    }

    /// Whether the provider lists standbys.
    pub fn has_standbys(&self) -> bool {
        standbys(&self.config).next().is_some()
    }

    /// Whether an actor of `app` may be linked to it.
    pub fn allows(&self, app: &AppName) -> bool {
        allows((self.name.namespace(), self.name.app()), &self.allow_from, app)
    }
}

/// A link from an import of an actor to its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The actor that imports the interface.
    pub actor: ActorName,
    /// The linked imports and the link's name. They are stored as one string so that builds without named links fail to
    /// parse the record, instead of using it as the default link.
    pub interface: LinkKey,
    /// Rises when the target changes.
    pub revision: u64,
    /// The current target.
    pub target: LinkTarget,
    /// The target in the manifest; if `target` differs, that is drift. `None` for a link that was created at run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<LinkTarget>,
    /// Its timeout, retries and other options.
    #[serde(default, skip_serializing_if = "LinkOptions::is_empty")]
    pub options: LinkOptions,
    /// The user who created the link or changed it last.
    pub by: String,
}

impl LinkRecord {
    /// Whether the link was made or changed at run time.
    pub fn is_drift(&self) -> bool {
        self.declared.as_ref() != Some(&self.target)
    }
}

/// The placement of an actor on a host by an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The actor.
    pub actor: ActorName,
    /// The host.
    pub host: HostName,
    /// The user who placed the actor.
    pub by: String,
}

/// A secret of an app. Its value is sealed to a root key of the lattice, and bound to the name and the version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The full name.
    pub name: SecretName,
    /// The version of the value, from 1.
    pub version: u64,
    /// The id of the root key that opens it.
    pub key: String,
    /// The sealed value, in base64.
    pub sealed: String,
    /// The user who stored the value.
    pub by: String,
    /// The time at which the value was stored, in RFC 3339 format.
    pub at: String,
}

/// The quota of a namespace on each host. A field that is `None` sets no limit. Only operators set quotas, not apps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The namespace.
    pub namespace: String,
    /// Messages and requests that its actors send per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages_per_s: Option<u64>,
    /// Bytes of objects that its actors write to blob stores per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_bytes_per_s: Option<u64>,
    /// Connections to servers that all its providers together may open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    /// The user who set the quota.
    pub by: String,
}
