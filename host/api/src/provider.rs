//! Providers and moves of their data.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_compose::Capability;
use weft_compose::migration::Step;
use weft_compose::record::CommandRecord;

/// A deployed provider.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Provider {
    /// Full name of the provider.
    pub name: String,
    /// Revision of the provider. It increases with each change.
    pub revision: u64,
    /// The capability that the provider serves.
    #[schemars(with = "String", extend("enum" = ["key-value", "sql", "blob-store", "messaging", "custom"]))]
    pub capability: Capability,
    /// The type of each function of a custom provider, by interface and function.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exports: BTreeMap<String, BTreeMap<String, String>>,
    /// The backend that serves it, such as `redis`.
    pub backend: String,
    /// Name of the host with the data, if the backend stores it on one host of a lattice; else null.
    pub host: Option<String>,
    /// The region of its home, of its server, or of its present primary; missing if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The worst failure that the data survives at present: `nothing`, a `restart`, or the loss of a `machine`. It is `external` if another
    /// server or program decides that, and missing if it is not known or the provider stores no data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives: Option<String>,
    /// Number of copies of the data: the healthy replicas on the lattice's NATS servers, a primary and its standbys, or the one copy on a
    /// host. It is missing if another server decides that, or if the provider stores no data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<usize>,
    /// The labels that the host with its data must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_labels: BTreeMap<String, String>,
    /// Other apps that may link to the provider: `namespace/app`, or `namespace/*`.
    pub allow_from: Vec<String>,
    /// The process that hosts start for an external provider: its arguments, its environment as written in the
    /// manifest, and the host or host labels that it runs on. Null if hosts start no process.
    #[schemars(with = "Option<BTreeMap<String, Value>>")]
    pub command: Option<CommandRecord>,
    /// State of the provider's process; null on hosts that do not start it.
    pub process: Option<Process>,
    /// The hosts on which a process of the provider takes calls. Only requests with `hosts=true` get this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub served_on: Vec<String>,
    /// The hosts whose newest process of the provider is not healthy, or that get no answer from it. Only requests with
    /// `hosts=true` get this field, and only once a host has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starting_on: Option<Vec<String>>,
    /// Configuration from the manifest, without passwords in addresses.
    pub config: BTreeMap<String, String>,
    /// Whether this host has opened the provider as deployed.
    pub open: bool,
    /// Full names of the actors that are linked to the provider.
    pub linked_by: Vec<String>,
    /// Whether the backend answers this host's health checks; null if the provider is not open here.
    #[schemars(with = "Value", extend("enum" = ["unknown", "up", "down", null]))]
    pub state: Option<String>,
    /// When the backend went up or down, in seconds since 1970; null if its state is not known.
    pub since: Option<u64>,
    /// Why the backend is down; null if it is not.
    pub reason: Option<String>,
    /// The move of the provider's data; null if there is none.
    #[serde(rename = "move")]
    #[schemars(transform = one_of)]
    pub moving: Option<Move>,
    /// The state of the provider's scheduled backups; null if it has none.
    #[serde(default)]
    #[schemars(transform = one_of)]
    pub backup: Option<crate::BackupStatus>,
}

/// Replaces `anyOf` by `oneOf`: a value and null exclude each other.
fn one_of(schema: &mut Schema) {
    if let Some(choices) = schema.remove("anyOf") {
        schema.insert("oneOf".to_owned(), choices);
    }
}

/// The process of an external provider.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Process {
    /// Process id; null while the process does not run.
    pub pid: Option<u32>,
    /// How many times the process has exited.
    pub ends: u64,
    /// For a custom or messaging provider: whether the newest process has passed its first health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    /// For a custom or messaging provider: whether the serving process passed its last health check. While the newest
    /// process is not ready, this field and `pid` describe the previous process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    /// How many of the deployed functions the serving process lacks.
    #[serde(default)]
    pub missing_functions: usize,
}

impl Process {
    /// Whether the process takes calls.
    pub fn serves(&self) -> bool {
        self.healthy.unwrap_or(self.pid.is_some())
    }
}

/// Which providers to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ProviderQuery {
    /// Only the provider with this name. A short name works if it is unique.
    pub name: Option<String>,
    /// Ask the other hosts of the lattice for their processes, and list them in `served_on`. Also ask them for the progress of moves.
    #[serde(default)]
    pub hosts: bool,
}

/// The move of a provider's data to another backend. Without `hosts`, only the controller that runs it reports progress.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Move {
    /// The current step.
    #[schemars(with = "String", extend("enum" = ["checking", "copying", "holding", "draining", "switched", "failed"]))]
    pub step: Step,
    /// Name of the new backend.
    pub to: String,
    /// Name of the host that gets the data, if the new backend stores it on one host of a lattice; else null.
    pub to_host: Option<String>,
    /// How many times copying has started.
    pub pass: u64,
    /// Why the move failed; null if it has not failed.
    pub reason: Option<String>,
    /// The reason that the move is waiting; null if it is not waiting.
    pub waiting: Option<String>,
    /// Number of keys, rows or objects compared.
    pub keys: Option<u64>,
    /// Number of keys, rows or objects written or deleted.
    pub changed: Option<u64>,
    /// Number of bytes written.
    pub bytes: Option<u64>,
    /// Number of rows that are known to need a comparison, including `keys`. It rises while actors write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// Average number of rows compared per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_second: Option<u64>,
    /// Estimated number of seconds until `total` rows are compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
    /// The sender that started the move.
    pub by: String,
    /// When the move was started, as in RFC 3339.
    pub at: String,
}

/// The deployed providers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Providers {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The providers.
    pub providers: Vec<Provider>,
}

/// Starts moves.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginMoves {
    /// The manifest's text, which names the new backends of its providers. Nothing in it is deployed.
    pub manifest: String,
    /// File name of the manifest, for error messages.
    #[serde(default = "crate::default_file")]
    pub file: String,
    /// Overwrite and delete the data that the new backends already have.
    #[serde(default)]
    pub replace: bool,
    /// Do not wait for participating hosts that are unreachable. Writes that those hosts acknowledge are lost.
    #[serde(default)]
    pub force: bool,
    /// Copy a database even though some of its parts cannot be reproduced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leave_behind: bool,
    /// The deploy that will follow the move. If that deploy would be rejected, no move starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<PlannedDeploy>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// The fields of a later request to `/v1/deploy` that determine whether it is accepted.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedDeploy {
    /// Digests of the components that the manifest refers to by path, keyed by actor name.
    pub digests: std::collections::BTreeMap<String, String>,
    /// The schema migration files of each provider with `migrations`, keyed by its name in the app.
    pub migrations: std::collections::BTreeMap<String, Vec<crate::SchemaFile>>,
    /// How to handle schema migrations that an earlier version of Weft skipped.
    pub skipped_migrations: Option<crate::SkippedFiles>,
    /// Whether the new revision takes over at once.
    pub immediate: bool,
    /// Whether its rollout begins paused.
    pub paused: bool,
    /// Make the change even if `protectCallers` would refuse it, because it breaks a caller or strands stored jobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub break_callers: bool,
}

/// Moves the data of a provider to another host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveToHost {
    /// Name of the provider. A short name works if it is unique.
    pub provider: String,
    /// Name of the destination host.
    pub to: String,
    /// Copy nothing. The provider uses the data that is already on the destination host, or starts empty.
    #[serde(default)]
    pub no_copy: bool,
    /// Overwrite and delete the data that the host already has.
    #[serde(default)]
    pub replace: bool,
    /// With `no_copy`: move the provider even though its current host is running. The data stays behind on that host.
    /// Also accept a destination that lacks the provider's `hostLabels`.
    #[serde(default)]
    pub force: bool,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Active moves.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Moves {
    /// The active moves of the manifest's providers.
    pub moves: Vec<BegunMove>,
    /// Full names of the providers whose new settings name the store that they already use. Nothing is copied for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchanged: Vec<String>,
    /// Notes about how the new stores were prepared before the moves began, and warnings about their hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The index of the commit that has moved a provider without its data. `GET /v1/applied` waits until hosts serve it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

/// An active move.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BegunMove {
    /// Full name of the provider whose data is moved.
    pub provider: String,
    /// Name of the new backend.
    pub to: String,
    /// Name of the host that gets the data, if the new backend stores it on one host of a lattice; else null.
    pub to_host: Option<String>,
    /// The provider's revision, which increases when the move is complete.
    pub revision: u64,
}

/// Cancels a move.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelMove {
    /// Name of the provider. A short name works if it is unique.
    pub provider: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// A cancelled move.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CancelledMove {
    /// Full name of the provider whose move was cancelled.
    pub provider: String,
}

/// Pauses the writes to an empty store on the host that answers, while a change takes actors away from that store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldWrites {
    /// A random number that tells this change from others. The request that ends the pause repeats it.
    pub id: u32,
    /// Full name of the provider.
    pub provider: String,
    /// The links that the change takes away, each as the full name of the actor, a space, and the name of the link. An empty list ends the pause.
    pub links: Vec<String>,
    /// The index of the control store at which the change was checked, or by which it has been made or given up.
    pub index: u64,
}

/// The changes for which writes were paused have been made or given up.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EndedHolds {
    /// The index of the control store by which each of these changes has been made or given up.
    pub index: u64,
}
