//! Revisions of an app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The revisions of apps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Revisions {
    /// Index of the control store that the list is consistent with.
    pub index: u64,
    /// The revisions, by app, the newest first.
    pub revisions: Vec<Revision>,
}

/// A current or earlier revision of an app. An earlier revision can be deployed again.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Revision {
    /// Full name of the app.
    #[schemars(extend("examples" = ["default/shop"]))]
    pub app: String,
    /// Number of the revision.
    pub revision: u64,
    /// Whether this is the current revision.
    pub current: bool,
    /// Version of the app, from the manifest; null if it has none.
    pub version: Option<String>,
    /// The sender that deployed the revision.
    pub by: String,
    /// When it was deployed, as in RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
}

/// Selects a manifest.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ManifestQuery {
    /// Name of the app. A short name works if it is unique.
    pub name: String,
    /// Number of the revision. By default the deployed one.
    pub revision: Option<u64>,
}

/// The manifest of an app, made from its records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeployedManifest {
    /// Full name of the app.
    pub app: String,
    /// The manifest's text. Components are given by digest, and secret values are replaced with `***`.
    pub manifest: String,
}

/// Deploys an earlier revision of an app again.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollBack {
    /// Name of the app. A short name works if it is unique.
    pub app: String,
    /// Number of the revision. By default the one before the current one.
    pub to: Option<u64>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Make the change even if `protectCallers` would refuse it, because it breaks a caller or strands stored jobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub break_callers: bool,
}
