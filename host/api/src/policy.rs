//! Policies, which limit what the deployers of a namespace may use.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The policy of a namespace.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    /// Name of the namespace.
    pub namespace: String,
    /// The rules of each kind: `route`, `secret`, `path`, `backend`, `cloud-identity`, `command`, `destination` or `signer`.
    pub rules: BTreeMap<String, Vec<String>>,
    /// The limits that are set: `apps`, `schedules`, `slots`, and `memory` and `disk` in bytes.
    pub limits: BTreeMap<String, u64>,
    /// The sender that changed the policy last; null for the default policy.
    pub by: Option<String>,
}

/// The policies of the namespaces that have apps or a policy of their own.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Policies {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The policies, sorted by namespace.
    pub policies: Vec<Policy>,
}

/// Changes the policy of a namespace. A namespace without a policy starts from the default policy.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePolicy {
    /// Name of the namespace.
    pub namespace: String,
    /// Rules to add, by kind. A signer is a public key in PEM.
    #[serde(default)]
    pub allow: BTreeMap<String, Vec<String>>,
    /// Rules to remove, by kind.
    #[serde(default)]
    pub revoke: BTreeMap<String, Vec<String>>,
    /// Limits to set. Null removes a limit.
    #[serde(default)]
    pub limits: BTreeMap<String, Option<u64>>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Returns a namespace to the default policy.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeletePolicy {
    /// Name of the namespace.
    pub namespace: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// A signature that cosign has stored in a registry, with the manifests that connect it to a component.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Signature {
    /// Digest of the component.
    pub component: String,
    /// The signed OCI manifest, exactly as the registry returned it. If that is an index, the listed manifest follows it.
    pub manifests: Vec<String>,
    /// The signed statement, in base64.
    pub payload: String,
    /// The type of the statement if it came in a DSSE envelope, as in cosign 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_type: Option<String>,
    /// The signature, in base64.
    pub signature: String,
}
