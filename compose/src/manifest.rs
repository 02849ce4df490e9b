//! The manifest of an app: its actors, providers, links and triggers, written in YAML.
//!
//! Owns the model, its parser and its writer. It must not know components: the host checks whether an actor has the
//! exports that a link needs, and reports it with [`Manifest::fault`] if not.
//! The keys are in `keys`, and the checks in `read`.

pub mod edit;
pub(crate) mod keys;
mod layers;
pub(crate) mod read;
pub(crate) mod requirements;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use keys::{ACTOR_LINK, HTTP_LINK, LIMITS, MANIFEST, PROVIDER_LINK};
pub use layers::{Layer, empty_keys, trace_faults};
pub use read::{parse, parse_layers, parse_retained};

use crate::call::ActorCall;
use crate::capability::Capability;
use crate::exports::Exports;
use crate::fault::{Fault, FaultKind, Span, Spanned};
use crate::limits::Limits;
use crate::link::options::LinkOptions;
use crate::link::{DEFAULT_LINK, LinkKey, LinkTarget};
use crate::mount::{Mount, key_of_files};
use crate::name::{ActorName, AppName, DEFAULT_NAMESPACE, HostName, NameError, ProviderName};
use crate::placement::Placement;
use crate::record::{ActorRecord, CommandRecord, ProviderRecord};
use crate::rollout::Strategy;
use crate::scope::AppPattern;
use crate::secret::SecretSource;
use crate::trigger::route::RouteRecord;
use crate::trigger::route::options::Files;
use crate::trigger::{DeclaredTrigger, Trigger, TriggerKind};

/// An app as its authors declared it. Comparisons ignore positions.
///
/// A manifest from [`parse`] has passed all checks that need no component. To check a manifest that was built in code,
/// write it with [`Manifest::to_yaml`] and [`parse`] the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The file as the user named it, for faults.
    pub file: Arc<str>,
    /// Namespace and name.
    pub app: Spanned<AppName>,
    /// The app's version, free text.
    pub version: Option<String>,
    /// A short description for people.
    pub description: Option<String>,
    /// Slots for root calls that each host reserves for the app; `None` for a fair share.
    pub reserve: Option<u32>,
    /// Whether a change that would break a caller in another app, or strand stored jobs, is refused.
    pub protect_callers: bool,
    /// Which calls are recorded.
    pub record: Option<crate::recording::RecordPolicy>,
    /// How a new revision takes over.
    pub rollout: Option<Strategy>,
    /// Actors by their name in the app.
    pub actors: BTreeMap<String, Actor>,
    /// Providers by their name in the app.
    pub providers: BTreeMap<String, Provider>,
    /// Its triggers: sorted by kind, each kind in the order of the manifest.
    pub triggers: Vec<DeclaredTrigger>,
}

/// An actor of an app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    /// Its full name, with the position at which the actor starts.
    pub name: Spanned<ActorName>,
    /// The component that it runs.
    pub component: Spanned<ComponentRef>,
    /// The shell command that builds the component.
    pub build: Option<String>,
    /// The files and folders that the build reads. An empty list means everything in the manifest's folder.
    pub sources: Vec<String>,
    /// Its configuration.
    pub config: BTreeMap<String, String>,
    /// Its environment variables, whose values may refer to secrets.
    pub env: BTreeMap<String, String>,
    /// Its arguments, after its name.
    pub args: Vec<String>,
    /// The files that it can read.
    pub files: Vec<Spanned<Mount>>,
    /// Whether each host initializes the component once, and starts all instances from the result.
    pub preinitialize: bool,
    /// Its resource limits.
    pub limits: Limits,
    /// Functions that may be retried, in the form `INTERFACE.FUNCTION`, sorted and without duplicates.
    pub idempotent: Vec<Spanned<String>>,
    /// The links that connect its imports to targets.
    pub links: BTreeMap<LinkKey, Link>,
    /// The sources of its secrets, by the keys that the actor reads.
    pub secrets: BTreeMap<String, SecretSource>,
    /// Other apps that may link to it, sorted and without duplicates.
    pub allow_from: Vec<AppPattern>,
    /// How its hosts are chosen; `None` if it runs on every host.
    pub placement: Option<Placement>,
    /// A call that a new revision must answer successfully before it receives traffic.
    pub probe: Option<ActorCall>,
}

/// A reference to a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComponentRef {
    /// A file, relative to the manifest's folder.
    Path(String),
    /// `sha256:` and 64 lower-case hexadecimal digits.
    Digest(String),
    /// `oci://` and a name in a registry. The deploying client resolves it to a digest, which the record stores.
    Oci(String),
}

/// A link from an import to its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The position of its interface.
    pub interface: Spanned<()>,
    /// Its target; never [`LinkTarget::Removed`]. The patterns of an allow-list are sorted and without duplicates.
    pub target: Spanned<LinkTarget>,
    /// Its timeout, retries and other options.
    pub options: LinkOptions,
}

/// A provider of an app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// Its full name, with the position at which the provider starts.
    pub name: Spanned<ProviderName>,
    /// The capability that it serves.
    pub capability: Capability,
    /// The backend that implements the capability.
    pub backend: Spanned<String>,
    /// Options of the backend.
    pub config: BTreeMap<String, String>,
    /// Other apps that may link to it, sorted and without duplicates.
    pub allow_from: Vec<AppPattern>,
    /// The process of a provider with the backend `outside`, if hosts start it.
    pub command: Option<CommandRecord>,
    /// Where the data of a new provider is stored, if its backend stores it on one host.
    pub home: HostSelector,
    /// The folder with the schema migrations of its database.
    pub migrations: Option<Spanned<String>>,
    /// The region of its server.
    pub region: Option<String>,
    /// Its scheduled backups.
    pub backup: Option<Spanned<crate::backup::BackupPolicy>>,
    /// The functions of a custom provider. If the manifest names WIT files, the deploying client fills this field in.
    pub exports: Exports,
    /// The files of an external provider in the project's folder.
    pub project: ProviderProject,
}

/// The keys of an external provider that refer to the project's folder. Hosts do not store them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProviderProject {
    /// The WIT file or folder that contains the world of a custom provider.
    pub wit: Option<Spanned<String>>,
    /// The name of that world.
    pub world: Option<String>,
    /// The shell command that builds the provider's program.
    pub build: Option<String>,
    /// The files and folders that the build reads. An empty list means everything in the manifest's folder.
    pub sources: Vec<String>,
}

/// Selects a host: by its name, by labels, or any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSelector {
    /// Its name.
    pub host: Option<HostName>,
    /// The labels that the host must have, if no name is given.
    pub labels: BTreeMap<String, String>,
}

/// Decodes the contents of a file in UTF-8, or in UTF-16 of either byte order. Returns `None` for other encodings.
pub fn decode_text(bytes: Vec<u8>) -> Option<String> {
    // A manifest begins with ASCII, so without a byte order mark the position of the first zero byte shows the order.
    match bytes[..] {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => String::from_utf16le(&bytes).ok(),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => String::from_utf16be(&bytes).ok(),
        _ => String::from_utf8(bytes).ok(),
    }
}

impl Manifest {
    /// An empty app.
    ///
    /// # Errors
    /// The name is not a DNS label.
    pub fn new(file: &str, namespace: Option<&str>, name: &str) -> Result<Self, NameError> {
        Ok(Self {
            file: file.into(),
            app: AppName::new(namespace.unwrap_or(DEFAULT_NAMESPACE), name)?.into(),
            version: None,
            description: None,
            reserve: None,
            protect_callers: true,
            record: None,
            rollout: None,
            actors: BTreeMap::new(),
            providers: BTreeMap::new(),
            triggers: Vec::new(),
        })
    }

    /// A fault at a position of this manifest, for checks outside of this crate.
    pub fn fault(&self, span: Span, kind: FaultKind) -> Fault {
        Fault {
            file: self.file.clone(),
            span,
            kind,
        }
    }

    /// Whether a new revision must be probed on all of its hosts before any host serves it. This includes apps with a
    /// placement, because their actors call each other across hosts, and those hosts must agree on the revision.
    pub fn needs_rollout(&self) -> bool {
        let is_tried = |actor: &Actor| actor.probe.is_some() || actor.placement.is_some();
        self.rollout.is_some() || self.actors.values().any(is_tried)
    }

    /// Its routes.
    pub fn routes(&self) -> impl Iterator<Item = &RouteRecord> {
        self.triggers
            .iter()
            .filter_map(|declared| declared.trigger.as_route())
    }

    /// A warning for each pair of a route's options that cannot work together.
    #[must_use]
    pub fn route_warnings(&self) -> Vec<String> {
        self.routes()
            .flat_map(|route| route.warnings(self.rollout.as_ref()))
            .collect()
    }

    /// The static files of its routes, with their positions.
    pub fn static_files(&self) -> impl Iterator<Item = (&Files, Span)> {
        self.triggers.iter().filter_map(|declared| {
            Some((
                declared.trigger.as_route()?.options.files.as_ref()?,
                declared.actor,
            ))
        })
    }

    /// Returns a normalized copy, comparable to a manifest that was reconstructed from records. Components and files
    /// are replaced by their entries in `digests`, the host selectors of providers are cleared, and triggers are
    /// sorted.
    #[must_use]
    pub fn resolved(&self, digests: &BTreeMap<String, String>) -> Self {
        let mut resolved = self.clone();
        for (name, actor) in &mut resolved.actors {
            if let Some(digest) = digests.get(name) {
                actor.component.value = ComponentRef::Digest(digest.clone());
            }
            if let Some(digest) = digests.get(&key_of_files(name)) {
                actor.files = vec![Mount::Stored(digest.clone()).into()];
            }
        }
        for provider in resolved.providers.values_mut() {
            provider.home = HostSelector::default();
        }
        for declared in &mut resolved.triggers {
            declared.trigger.resolve(digests);
        }
        resolved.sort_triggers();
        resolved
    }

    /// Removes the keys that only have a meaning in the project's folder, such as `build`, `wit` and `migrations`, and
    /// `jwt: none`, which only the checks of a deploy read. Hosts do not store them.
    #[must_use]
    pub fn without_sources(mut self) -> Self {
        for actor in self.actors.values_mut() {
            (actor.build, actor.sources) = (None, Vec::new());
        }
        for provider in self.providers.values_mut() {
            provider.migrations = None;
            provider.project = ProviderProject::default();
        }
        for declared in &mut self.triggers {
            if let Trigger::Route(route) = &mut declared.trigger {
                route.options.is_public = false;
            }
        }
        self
    }

    /// Sorts the triggers by kind, and each kind by the keys of its records.
    pub(crate) fn sort_triggers(&mut self) {
        let kind = |trigger: &Trigger| TriggerKind::ALL.iter().position(|kind| *kind == trigger.kind());
        self.triggers
            .sort_by_cached_key(|declared| (kind(&declared.trigger), declared.trigger.keys()));
    }

    /// Prepares the manifest for display. The values of `config`, `env` and `args` of actors and commands, and secrets in
    /// the options of backends, are replaced by `***`. A variable that only refers to a secret is shown.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        for value in self.actors.values_mut().flat_map(|actor| {
            actor
                .config
                .values_mut()
                .chain(
                    actor
                        .env
                        .values_mut()
                        .filter(|value| !crate::secret::is_reference(value)),
                )
                .chain(&mut actor.args)
        }) {
            crate::credentials::HIDDEN.clone_into(value);
        }
        for provider in self.providers.values_mut() {
            for (option, value) in &mut provider.config {
                *value = crate::credentials::shown(option, value);
            }
            provider.command = provider.command.take().map(CommandRecord::without_secrets);
        }
        self
    }

    /// The canonical text: in a fixed order, and without the default values that all releases agree on. It parses to an equal manifest.
    pub fn to_yaml(&self) -> String {
        write::yaml(self)
    }
}

impl Actor {
    /// Whether its variable `TZ` names another time zone than UTC.
    pub fn asks_for_time_zone(&self) -> bool {
        let is_utc = |zone: &str| {
            let name = zone.rsplit([':', '/']).next().unwrap_or(zone).to_uppercase();
            [
                "",
                "UTC",
                "UTC0",
                "GMT",
                "GMT0",
                "GMT+0",
                "GMT-0",
                "UCT",
                "UNIVERSAL",
                "ZULU",
            ]
            .contains(&name.as_str())
        };
        self.env.get("TZ").is_some_and(|zone| !is_utc(zone))
    }

    /// An actor with nothing but a component.
    pub fn new(name: ActorName, component: ComponentRef) -> Self {
        Self {
            name: name.into(),
            component: component.into(),
            build: None,
            sources: Vec::new(),
            config: BTreeMap::new(),
            env: BTreeMap::new(),
            args: Vec::new(),
            files: Vec::new(),
            preinitialize: false,
            limits: Limits::default(),
            idempotent: Vec::new(),
            links: BTreeMap::new(),
            secrets: BTreeMap::new(),
            allow_from: Vec::new(),
            placement: None,
            probe: None,
        }
    }

    /// The record of the actor with these digests of its component and its files, without a revision.
    #[must_use]
    pub fn record(&self, component: String, files: Option<String>) -> ActorRecord {
        ActorRecord {
            v: crate::encoding::VERSION,
            name: self.name.value.clone(),
            revision: 0,
            component,
            config: self.config.clone(),
            env: self.env.clone(),
            args: self.args.clone(),
            files,
            preinitialize: self.preinitialize,
            limits: self.limits.clone(),
            idempotent: self
                .idempotent
                .iter()
                .map(|function| function.value.clone())
                .collect(),
            secrets: self
                .secrets
                .iter()
                .map(|(key, source)| (key.clone(), source.to_string()))
                .collect(),
            allow_from: self.allow_from.clone(),
            placement: self.placement.clone(),
            probe: self.probe.clone(),
        }
    }

    /// The digest of the actor's files, if the manifest refers to them by digest.
    pub fn stored_files(&self) -> Option<&String> {
        match &self.files.first()?.value {
            Mount::Stored(digest) => Some(digest),
            Mount::Source { .. } | Mount::Exclude(_) => None,
        }
    }

    /// The default link of an import, for example `wasi:keyvalue/store@0.2.0-draft`.
    pub fn link(&self, import: &str) -> Option<(&LinkKey, &Link)> {
        self.link_named(DEFAULT_LINK, import)
    }

    /// The link with this name for an import: of those that match, the most specific one.
    pub fn link_named(&self, name: &str, import: &str) -> Option<(&LinkKey, &Link)> {
        let matches = |key: &LinkKey| key.name() == name && key.interface.matches(import);
        let matching = self.links.iter().filter(|(key, _)| matches(key));
        matching.max_by_key(|(key, _)| key.interface.specificity())
    }

    /// The names of its links.
    pub fn link_names(&self) -> BTreeSet<&str> {
        self.links.keys().map(LinkKey::name).collect()
    }
}

impl Provider {
    /// The record that describes its backend, without a revision or a home.
    pub fn record(&self) -> ProviderRecord {
        ProviderRecord {
            v: crate::encoding::VERSION,
            name: self.name.value.clone(),
            revision: 0,
            capability: self.capability,
            backend: self.backend.value.clone(),
            config: self.config.clone(),
            allow_from: self.allow_from.clone(),
            command: self.command.clone(),
            host: None,
            has_files: false,
            database: None,
            region: self.region.clone(),
            backup: None,
            exports: self.exports.clone(),
        }
    }
}

impl Link {
    /// A link to a target.
    pub fn new(target: LinkTarget) -> Self {
        Self {
            interface: ().into(),
            target: target.into(),
            options: LinkOptions::default(),
        }
    }
}

impl std::fmt::Display for ComponentRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Path(text) | Self::Digest(text) | Self::Oci(text) => f.write_str(text),
        }
    }
}
