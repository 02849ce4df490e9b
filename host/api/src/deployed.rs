//! Deployed objects: apps, actors, links, routes, subscriptions and watches.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_compose::{Limits, LinkTarget};

use crate::text;

/// A deployed app.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct App {
    /// Full name of the app.
    #[schemars(extend("examples" = ["default/shop"]))]
    pub name: String,
    /// Revision of the app. It increases with each deploy that changes anything.
    pub revision: u64,
    /// Version of the app, from the manifest; null if it has none.
    pub version: Option<String>,
    /// Description of the app, from the manifest; null if it has none.
    pub description: Option<String>,
    /// Instance slots for root calls that the manifest reserves on each host; null gives the app a fair share.
    pub reserve: Option<u32>,
    /// Slots of this host's instance pool that are reserved for root calls to the app.
    pub reserved: Option<u64>,
    /// Slots for root calls that the app uses at present on this host.
    pub used: Option<u64>,
    /// The sha256 of the manifest in canonical form.
    pub manifest: String,
    /// The sender that deployed the app.
    pub by: String,
    /// When the app was deployed, as in RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// Full names of the app's actors.
    pub actors: Vec<String>,
    /// Full names of the app's providers.
    pub providers: Vec<String>,
    /// The HTTP routes of the app.
    pub routes: Vec<Route>,
    /// Number of conditions that concern the app; `GET /v1/conditions` lists them.
    pub conditions: u64,
    /// The raised log level and sampling of the app, while they last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verbosity: Option<crate::Verbosity>,
}

/// An HTTP route to an actor, to static files or to a redirect.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Route {
    /// Full name of the actor that handles the requests. For other routes, the name of the app followed by `/(files)` or
    /// `/(redirect)`.
    pub actor: String,
    /// Host name that a request must have; null for any.
    pub host: Option<String>,
    /// Path that a request must match. Paths below it also match, unless `exact` is set.
    pub path: String,
    /// Whether only `path` itself matches, and not the paths below it.
    #[serde(default)]
    pub exact: bool,
    /// Methods that the route accepts; empty for all.
    pub methods: Vec<String>,
    /// Headers that a request must have.
    pub headers: BTreeMap<String, String>,
    /// Whether `path` is removed from the path that the actor sees.
    pub strip_prefix: bool,
    /// Manifest keys of the options that the route uses, such as `cors` or `push`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// Digest of the static files that the route serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// Target of the route's redirect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<String>,
}

/// A deployed actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Actor {
    /// Full name of the actor.
    #[schemars(extend("examples" = ["default/shop/catalog"]))]
    pub name: String,
    /// Deployed revision of the actor.
    pub revision: u64,
    /// Names of the hosts that the actor is placed on; null if it runs on every host.
    pub placed_on: Option<Vec<String>>,
    /// Whether the planner chose these hosts, and not an operator.
    #[serde(default)]
    pub planned: bool,
    /// The labels that its hosts must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_labels: BTreeMap<String, String>,
    /// Revision that runs on this host; null if the actor does not run here.
    pub applied_revision: Option<u64>,
    /// Digest of the actor's component.
    #[schemars(with = "text::Digest")]
    pub component: String,
    /// Size of the component in bytes; null if the actor does not run on this host.
    pub component_bytes: Option<u64>,
    /// Whether the component's machine code is loaded on this host; if not, the next call loads it. Null if the actor
    /// does not run here.
    pub loaded: Option<bool>,
    /// How this host runs the actor's start-up: `once`, `not yet`, or why each call runs it. Null if the actor has no start-up,
    /// or does not run here.
    #[serde(default)]
    pub start_up: Option<String>,
    /// Whether the component handles HTTP requests; null if the actor does not run on this host.
    pub http: Option<bool>,
    /// Invocations that run on this host; null if the actor does not run here.
    pub running: Option<u64>,
    /// Invocations that wait for a slot on this host; null if the actor does not run here.
    pub waiting: Option<u64>,
    /// Maximum number of invocations that run at once on one host.
    pub concurrency: u32,
    /// The actor's limits. The name of each ends with its unit.
    #[schemars(with = "BTreeMap<String, Value>")]
    pub limits: Limits,
    /// Functions that are safe to retry, as `INTERFACE.FUNCTION`.
    pub idempotent: Vec<String>,
    /// Other apps that may link to the actor: `namespace/app`, or `namespace/*`.
    pub allow_from: Vec<String>,
    /// Keys of the actor's configuration. Values are not shown.
    pub config: Vec<String>,
    /// The source of each secret of the actor, keyed by the name that the actor uses.
    pub secrets: BTreeMap<String, String>,
    /// The links of the actor's imports.
    pub links: Vec<ActorLink>,
}

/// A link in the description of an actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ActorLink {
    /// The linked import.
    #[schemars(with = "text::LinkKey")]
    pub interface: String,
    /// The link's target.
    #[schemars(with = "Target")]
    pub target: LinkTarget,
}

/// A link from an actor's import to its target.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// Full name of the actor that imports the interface.
    pub actor: String,
    /// The linked import.
    #[schemars(with = "text::LinkKey")]
    pub interface: String,
    /// The interfaces of an actor or a custom provider that the actor imports through the link, with their versions. Empty for
    /// other links. Null if no reachable host can tell.
    #[serde(default)]
    pub imports: Option<Vec<String>>,
    /// Revision of the link. It increases with each change.
    pub revision: u64,
    /// The link's target.
    #[schemars(with = "Target")]
    pub target: LinkTarget,
    /// The target that the manifest declares; null if the manifest does not declare the link.
    #[schemars(with = "Option<Target>")]
    pub declared: Option<LinkTarget>,
    /// The link's timeout, retries and other options in words; null if it has none.
    #[serde(default)]
    pub options: Option<String>,
    /// Whether the link was created or changed at run time, so that it differs from the manifest.
    pub drift: bool,
    /// Whether calls through the link reach the target on this host.
    pub served: bool,
    /// Why calls through the link fail at present: the target does not allow it, the two sides do not fit, or the provider
    /// does not answer. Null if there is no such reason.
    pub condition: Option<String>,
    /// The sender that created the link or changed it last.
    pub by: String,
}

/// The target of a link.
#[derive(JsonSchema)]
#[schemars(tag = "kind", rename_all = "kebab-case")]
pub enum Target {
    /// A provider.
    Provider {
        /// Full name of the provider.
        name: String,
        /// The bucket that the actor always gets, whichever one it opens. Missing if the actor chooses.
        #[schemars(skip_serializing_if = "Option::is_none", with = "String")]
        bucket: Option<String>,
        /// Whether the actor uses the keys that all apps share instead of its app's own.
        shared: bool,
    },
    /// An actor.
    Actor {
        /// Full name of the actor.
        name: String,
    },
    /// HTTP servers outside of the lattice.
    Http {
        /// Origins that requests may go to.
        allow: Vec<String>,
    },
    /// No target: the manifest declares the link, but it was deleted at run time.
    Removed,
}

/// A subscription of an actor to messages.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Subscription {
    /// Full name of the actor that handles the messages.
    pub actor: String,
    /// Full name of the messaging provider that the messages come from.
    pub provider: String,
    /// Subject of the messages: `*` matches any one token, a final `>` all that follow.
    pub subject: String,
    /// Name of the subscriber group. Each message goes to one member of the group.
    pub group: String,
    /// Whether the subject is shared by all apps on the provider, instead of being private to the app.
    pub shared: bool,
    /// Whether the group handles one message at a time, in the order of the stream.
    #[serde(default)]
    pub ordered: bool,
    /// Whether this host receives the messages.
    pub served: bool,
    /// Why this host cannot receive the messages; null if there is no problem.
    pub reason: Option<String>,
}

/// A watch, by which an actor is notified of changed keys.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Watch {
    /// Full name of the actor that is notified.
    pub actor: String,
    /// Full name of the key-value provider.
    pub provider: String,
    /// Name of the bucket whose keys are watched.
    pub bucket: String,
    /// Prefix of the watched keys; empty for all keys.
    pub keys: String,
    /// Whether the bucket is shared by all apps on the provider, instead of being private to the app.
    pub shared: bool,
    /// Whether this host watches the keys.
    pub served: bool,
    /// Why this host cannot watch the keys; null if there is no problem.
    pub reason: Option<String>,
}

macro_rules! lists {
    ($($(#[$about:meta])* $list:ident { $field:ident: $item:ident })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
        pub struct $list {
            /// Index of the control store that the list refers to.
            pub index: u64,
            $(#[$about])*
            pub $field: Vec<$item>,
        }
    )*};
}

lists! {
    /// The deployed apps.
    Apps { apps: App }
    /// The deployed actors.
    Actors { actors: Actor }
    /// The links of the actors' imports.
    Links { links: Link }
    /// The subscriptions of actors to messages.
    Subscriptions { subscriptions: Subscription }
    /// The watches of actors on keys.
    Watches { watches: Watch }
}

/// Which apps to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AppQuery {
    /// Only the app with this name. A short name works if it is unique.
    pub name: Option<String>,
    /// Count the conditions of all hosts in the lattice.
    #[serde(default)]
    pub hosts: bool,
}

/// Selects the actor whose exports are returned.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ExportsQuery {
    /// Name of the actor. A short name works if it is unique.
    pub name: String,
}

/// The interfaces that other actors can import from an actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ExportedWit {
    /// Full name of the actor.
    pub actor: String,
    /// Full names of the exported interfaces.
    pub exports: Vec<String>,
    /// A WIT file for each exported interface, and for each interface whose types they use, by the interface's full name.
    pub wit: std::collections::BTreeMap<String, String>,
}
