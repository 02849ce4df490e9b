//! Components stored on the disks of hosts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text;

/// Which components to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArtifactQuery {
    /// Include the components of all hosts in the lattice.
    #[serde(default)]
    pub hosts: bool,
    /// Only components whose digest starts with this string, or that an actor with this full or short name uses.
    pub name: Option<String>,
}

/// How a component is pushed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PushQuery {
    /// The digest of a stored component that this one replaces. The body may then be a patch, as `zstd --patch-from` writes it.
    pub base: Option<String>,
}

/// A stored component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Artifact {
    /// The component's digest.
    #[schemars(with = "text::Digest")]
    pub digest: String,
    /// Size of the component in bytes.
    pub bytes: u64,
    /// Names of the actors that use the component. A name is followed by `(revision N)` if the use is in revision N,
    /// not in the current revision.
    pub pinned_by: Vec<String>,
    /// Whether the component is loaded or being deployed, which keeps it from being deleted.
    pub in_use: bool,
    /// When the component was last used, in seconds since 1970.
    pub last_used: u64,
    /// Names of the hosts that store the component.
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// Stored components.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Artifacts {
    /// Total size of the listed components in bytes.
    pub bytes: u64,
    /// Limit on the total size of components that no app uses, in bytes, on the host that answers.
    pub unpinned_bytes_max: u64,
    /// The components, most recently used first.
    pub artifacts: Vec<Artifact>,
    /// Names of the hosts that were queried and did not answer.
    pub unanswered: Vec<String>,
}

/// Deletes the components that no app uses.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Collect {
    /// Only report what would be deleted.
    #[serde(default)]
    pub dry_run: bool,
}

/// The components that were deleted, or would be.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Collected {
    /// Whether this was a dry run, which deletes nothing.
    pub dry_run: bool,
    /// Total size of the deleted components in bytes.
    pub bytes: u64,
    /// The components.
    pub dropped: Vec<Artifact>,
}

/// The result of pushing a component or a part of a component.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Pushed {
    /// The component's digest.
    #[schemars(with = "text::Digest")]
    pub component: String,
    /// Size of the component in bytes; missing while parts are still to come.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64")]
    pub component_bytes: Option<u64>,
    /// Name of a second host that stores the component; null if there is none.
    pub also_on: Option<String>,
    /// Why the component was not copied to a second host; null if it was copied, or if this host is not in a lattice.
    pub warning: Option<String>,
    /// Whether more parts have to follow; missing if the component is complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}
