//! Conditions: the differences between the desired and the actual state.
//!
//! Programs decide by the kind, the object and the cause of a condition. Its subject and its reason are for people.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of a condition. Later versions may add kinds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(test, derive(strum::EnumIter))]
#[serde(rename_all = "kebab-case")]
pub enum ConditionKind {
    /// The host has no connection to NATS.
    Nats,
    /// The controllers are electing a leader.
    Election,
    /// The controllers, their records or the membership of the host are not in order.
    Lattice,
    /// NATS accepts clients from the network without a login.
    NatsLogin,
    /// A certificate or the credentials of the host's lattice expire soon, or have expired.
    Expiry,
    /// The NATS server, the renewal, the join or the eviction of a member fails, or a reusable token expires soon.
    Member,
    /// The automatic certificate of a host name cannot be ordered, renewed or served.
    Certificate,
    /// Automatic HTTPS is enabled, but the lattice orders no certificates.
    Https,
    /// Another host runs a version that is too old for this lattice.
    Version,
    /// The host has not applied a change in time.
    Host,
    /// The host fails to store recordings.
    Recordings,
    /// A record of the control store is unreadable.
    Record,
    /// A namespace exceeds its quota.
    Quota,
    /// An app breaks the policy of its namespace.
    Policy,
    /// A provider is not open, or its store is not served fully.
    Provider,
    /// A provider opens when its controller has joined the others.
    ProviderPending,
    /// A provider's backend does not answer, or refuses access.
    ProviderDown,
    /// The host with a provider's data can't be reached. That host is the cause.
    LostHome,
    /// The process of an external provider does not run as deployed.
    Process,
    /// A store has reached its namespace's disk limit.
    DiskLimit,
    /// A store, or the room for stores on the lattice's NATS servers, is nearly full.
    Space,
    /// A provider's backend answers, but is full or read-only.
    WritesRefused,
    /// A former home has a file with writes that the provider lacks.
    AbandonedFile,
    /// A provider's bucket or stream is less durable than the provider asks for.
    Bucket,
    /// A provider's server is older than Weft requires.
    Server,
    /// A copy of a provider's data is missing or behind, or two of its servers accept writes.
    Replication,
    /// A scheduled backup fails or is overdue.
    Backup,
    /// The host can't apply a step of a move of data, or can't clean up after a move.
    Move,
    /// The manifest on the host's command line was not deployed, because it names a store that a copy has left.
    Manifest,
    /// The host has failed to load a deployed actor.
    ActorNotLoaded,
    /// The host has failed to load an actor for a call.
    ActorUnloadable,
    /// An actor does not run yet on a host that it is placed on.
    ActorPending,
    /// None of an actor's hosts is available.
    ActorUnplaced,
    /// Fewer hosts match the placement of an actor than it requests.
    TooFewHosts,
    /// No host matches the placement of an actor.
    NoEligibleHost,
    /// The target of a link does not allow it.
    Link,
    /// The provider of a link cannot be used. That provider is the cause.
    LinkDown,
    /// An actor's imports can't be linked.
    Links,
    /// An actor's secrets can't be read.
    Secrets,
    /// An actor does not run on the host, because the secret of an environment variable can't be read.
    ActorLacksSecret,
    /// The circuit breaker of a link is open.
    Circuit,
    /// A fault is injected into a link.
    Fault,
    /// Jobs are dead, do not run, or are exposed.
    Queue,
    /// An app's held connections have failed.
    Push,
    /// The keys of a route's guard can't be fetched.
    Keys,
    /// A route can't be served.
    Route,
    /// A subscription can't run.
    Subscription,
    /// The messages of a removed or changed subscription can't be handed over.
    FormerSubscription,
    /// A watch can't run.
    Watch,
    /// A schedule can't run.
    Schedule,
    /// A kind that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ConditionKind {
    /// The words with which the subject of such a condition begins.
    pub fn subject_start(self) -> &'static str {
        match self {
            Self::Nats | Self::Election | Self::Lattice => "lattice",
            Self::NatsLogin => "NATS login",
            Self::Expiry => "expiry of",
            Self::Member => "member",
            Self::Certificate => "certificate of",
            Self::Https => "certificate orders",
            Self::Version => "version of",
            Self::Host => "host",
            Self::Recordings => "recordings",
            Self::Record => "record",
            Self::Quota => "quota",
            Self::Policy => "policy of",
            Self::Provider | Self::ProviderPending | Self::ProviderDown | Self::LostHome => "provider",
            Self::Process => "process of",
            Self::DiskLimit => "disk limit of",
            Self::Space => "space of",
            Self::WritesRefused => "writes to",
            Self::AbandonedFile => "abandoned file of",
            Self::Bucket => "bucket of",
            Self::Server => "server of",
            Self::Replication => "replication of",
            Self::Backup => "backup of",
            Self::Move => "migration of",
            Self::Manifest => "manifest of",
            Self::ActorNotLoaded | Self::ActorUnloadable | Self::ActorPending | Self::ActorUnplaced => {
                "actor"
            }
            Self::TooFewHosts | Self::NoEligibleHost => "placement of",
            Self::Link | Self::LinkDown => "link",
            Self::Links => "links of",
            Self::Secrets | Self::ActorLacksSecret => "secrets of",
            Self::Circuit => "circuit",
            Self::Fault => "fault",
            Self::Queue => "jobs of",
            Self::Push => "push of",
            Self::Keys => "keys of",
            Self::Route => "route",
            Self::Subscription => "subscription of",
            Self::FormerSubscription => "messages of",
            Self::Watch => "watch of",
            Self::Schedule => "schedule",
            Self::Unknown => "",
        }
    }

    /// The label of such a condition in metrics, which alerts select.
    pub fn label(self) -> &'static str {
        self.subject_start().split(' ').next().unwrap_or_default()
    }

    /// Whether such a condition lasts until a person acts.
    pub fn needs_person(self) -> bool {
        !matches!(self, Self::Election | Self::ProviderPending | Self::ActorPending)
    }

    /// The remedy, for the kinds whose reason does not end with one.
    pub fn remedy(self) -> Option<&'static str> {
        match self {
            Self::Nats => {
                Some("check the NATS servers, and the network to them; the state of other hosts is unknown")
            }
            Self::ProviderDown | Self::LinkDown => {
                Some("correct what that error names; hosts use the provider again as soon as it works")
            }
            _ => None,
        }
    }

    /// Whether the object is a provider that does not serve.
    pub fn is_of_provider(self) -> bool {
        matches!(
            self,
            Self::Provider | Self::ProviderPending | Self::ProviderDown | Self::LostHome
        )
    }

    /// Whether the object is an actor that does not run as deployed.
    pub fn is_of_actor(self) -> bool {
        matches!(
            self,
            Self::ActorNotLoaded | Self::ActorUnloadable | Self::ActorPending | Self::ActorUnplaced
        )
    }

    /// Whether such a condition makes calls fail, so that its start and its end are events.
    pub fn is_outage(self) -> bool {
        self.is_of_provider() || matches!(self, Self::Process | Self::ActorUnplaced | Self::Nats)
    }
}

/// The object whose failure explains a condition or a problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The host with this name.
    Host(String),
    /// The provider with this full name.
    Provider(String),
    /// The region with this name, all of whose hosts are lost. Only problems have this cause.
    Region(String),
}

/// A difference between the desired and the actual state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// The kind of the condition.
    #[serde(default)]
    pub kind: ConditionKind,
    /// Full name of the actor, provider, app, namespace or schedule concerned. For a link, a queue, a subscription or a watch,
    /// that is its actor. Empty if the condition concerns the host or the lattice.
    #[serde(default)]
    pub object: String,
    /// The revision that is being rolled out, if the condition concerns only that revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The object whose failure explains the condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// False if Weft is expected to resolve the condition automatically.
    #[serde(default)]
    pub needs_person: bool,
    /// The remedy, unless `reason` includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Full name of the app concerned; null if the condition is not about a single app.
    pub app: Option<String>,
    /// Kind and name of the object concerned, for people.
    #[schemars(extend("examples" = ["provider default/shop/goods"]))]
    pub subject: String,
    /// Why the desired state is not reached.
    pub reason: String,
    /// When the condition began, in seconds since 1970.
    pub since: u64,
    /// Number of attempts since the condition began; absent if the host is waiting instead of retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
    /// With `hosts`: names of the hosts that have the condition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
}

impl Condition {
    /// Whether the condition says that the current revision of the actor `name` does not run as deployed.
    pub fn is_of_actor(&self, name: &str) -> bool {
        self.kind.is_of_actor() && self.object == name && self.revision.is_none()
    }
}

/// Which conditions to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConditionQuery {
    /// Include the conditions of all hosts in the lattice.
    #[serde(default)]
    pub hosts: bool,
    /// Only conditions whose subject contains this text.
    pub name: Option<String>,
}

/// Conditions of a host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Conditions {
    /// Index of the control store that the conditions refer to.
    pub index: u64,
    /// The conditions; empty if the desired state is reached.
    pub conditions: Vec<Condition>,
    /// With `hosts`: names of the hosts that did not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<String>,
}
