//! Secrets: responses have names and versions, requests have sealed values.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weft_compose::SecretName;

/// A secret, without its value.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Secret {
    /// Full name of the secret.
    #[schemars(extend("examples" = ["default/shop/db-password"]))]
    pub name: String,
    /// Version of the secret. It increases with each value.
    pub version: u64,
    /// Id of the root key that opens the value.
    pub key: String,
    /// Full names of the actors and providers that use the secret.
    pub used_by: Vec<String>,
    /// The sender that stored this version.
    pub by: String,
    /// When this version was stored, as in RFC 3339.
    pub at: String,
}

/// The stored secrets.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Secrets {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The key to seal new values to; null if this host has no root key.
    pub key: Option<SealKey>,
    /// The secrets, without their values.
    pub secrets: Vec<Secret>,
}

/// The public key to which clients seal values.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SealKey {
    /// Id of the root key.
    pub id: String,
    /// Public half of the newest root key.
    pub public: String,
}

/// Stores the next version of a secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutSecret {
    /// Full name of the secret.
    #[schemars(with = "String")]
    pub name: SecretName,
    /// The current version plus 1, or 1 for a new secret.
    pub version: u64,
    /// Id of the root key that the value is sealed to.
    pub key: String,
    /// The sealed value in base64: the encapsulated key and the ciphertext of HPKE (RFC 9180) in base mode with X25519,
    /// HKDF-SHA256 and ChaCha20-Poly1305. The info is `weft secret v1`; the associated data is the name, a line feed
    /// and the version in decimal digits.
    pub sealed: String,
    /// Store the value even if it leads a provider to another store, so that actors no longer reach their data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Deletes a secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteSecret {
    /// Name of the secret. A short name works if it is unique.
    pub name: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
