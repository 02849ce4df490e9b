//! Requests that change the deployed state, and their results.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weft_compose::{AllowPattern, HostName, LinkKey};

use crate::text;

/// Deploys an app.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Deploy {
    /// The manifest's text; `weft schema` prints its schema.
    pub manifest: String,
    /// File name of the manifest, for error messages.
    #[serde(default = "crate::default_file")]
    pub file: String,
    /// Digests of the components that the manifest refers to by path, keyed by actor name. Push the components first.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, text::Digest>")]
    pub digests: BTreeMap<String, String>,
    /// The schema migration files of each provider with `migrations`, keyed by its name in the app, in execution order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub migrations: BTreeMap<String, Vec<crate::SchemaFile>>,
    /// How to handle schema migrations that may have run without a record, as in a database with tables but no history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_migrations: Option<crate::SkippedFiles>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender, such as `uid:N` or
    /// `token`.
    pub by: Option<String>,
    /// Signatures of the components, if the policy of the namespace requires them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signatures: Vec<crate::Signature>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// The `app_index` from an earlier dry run. The deploy is rejected if the app has changed since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Replace the current revision at once, without probes and steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub immediate: bool,
    /// Start the rollout paused: the new revision is probed, but receives no calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Make the change even if `protectCallers` would refuse it, because it breaks a caller or strands stored jobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub break_callers: bool,
    /// Make the change even if actors then no longer reach data that they reach now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
}

/// How an app is deleted.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeleteAppQuery {
    /// Make the change even if `protectCallers` would refuse it, because it breaks a caller.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub break_callers: bool,
}

/// Links an import of an actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutLink {
    /// Name of the actor. A short name works if it is unique: `catalog` or `shop/catalog` for `default/shop/catalog`.
    pub actor: String,
    /// The import to link.
    #[schemars(with = "text::LinkKey")]
    pub interface: LinkKey,
    /// The link's target.
    pub to: LinkTo,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// The target of a link: exactly one of `provider`, `actor`, `allow` and `name`. Short names are looked up in the
/// actor's own app first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct LinkTo {
    /// Name of a provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Name of an actor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// Origins that outgoing HTTP requests may go to.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<String>>", extend("examples" = [["https://api.example.com"]]))]
    pub allow: Option<Vec<AllowPattern>>,
    /// Name of a provider or of an actor, whichever the interface needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// For a provider: the bucket that the actor always gets, whichever one it opens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// For a provider: use the keys that all apps share instead of the app's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// Deletes a link.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteLink {
    /// Name of the actor. A short name works if it is unique: `catalog` or `shop/catalog` for `default/shop/catalog`.
    pub actor: String,
    /// The import whose link is deleted.
    #[schemars(with = "text::LinkKey")]
    pub interface: LinkKey,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// The placement of an actor on a host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// Name of the actor. A short name works if it is unique.
    pub actor: String,
    /// Name of the host, which may be offline or not exist yet.
    #[schemars(with = "String")]
    pub host: HostName,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// The result of a change.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Changed {
    /// Index of the control store that includes the change.
    pub index: u64,
    /// Whether anything had to be written.
    pub changed: bool,
    /// A summary of the change, with one line for each item.
    pub summary: Vec<String>,
    /// The parts of the desired state that this host failed to apply. The host retries automatically.
    pub conditions: Vec<crate::Condition>,
    /// Warnings about side effects of the change. Missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// With `dry_run`: index of the app's last change, or 0 if it is not deployed. Pass it to the real deploy as
    /// `expect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_index: Option<u64>,
    /// With `dry_run`: the difference from the deployed manifest, in the format of `git diff`. Empty if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub difference: Option<String>,
    /// With `dry_run`: the changes of exported interfaces, one line each. Missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub interfaces: Vec<String>,
    /// The rollout of the new revision; missing if there is none. `/v1/rollouts` reports its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::StartedRollout>,
}

/// Replaces the records of the control store with another host's copy.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// Name of the host to copy the records from. The default is the host with the newest records.
    pub from: Option<String>,
}

/// Replaces the records on all hosts with the controller's records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reset {}

/// The result of replacing records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TakenOver {
    /// Name of the host whose records were taken; null if they are the controller's own.
    pub from: Option<String>,
    /// Number of records.
    pub records: u64,
    /// Names of the hosts whose records differed from the controller's.
    pub hosts: BTreeSet<String>,
    /// Index of the control store that includes the change.
    pub index: u64,
}

/// Which change to wait for.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AppliedQuery {
    /// The `index` that the change returned.
    pub index: u64,
}

/// The running hosts that do not serve a change yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// Hosts that are still fetching, compiling or loading. Ask again until this list is empty.
    pub pending: Vec<String>,
    /// Hosts that cannot receive changes. Their conditions give the reason.
    pub unable: Vec<String>,
    /// Hosts that have fallen silent, and may still run.
    #[serde(default)]
    pub unreachable: Vec<String>,
}
