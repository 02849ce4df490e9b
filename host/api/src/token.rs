//! Named tokens of the admin API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A token, without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// Name of the token. Events show it as the sender.
    pub name: String,
    /// `reader`, `deployer:NAMESPACE`, `deployer:NAMESPACE/APP` or `admin`.
    pub role: String,
    /// Whether it may see the payloads of calls and messages.
    #[serde(default)]
    pub payloads: bool,
    /// Whether the token may access the data that providers store.
    #[serde(default)]
    pub stores: bool,
    /// The sender that created the token.
    pub by: String,
    /// The member of the lattice that created the token, directly or with another token. Null if the creator proved no
    /// NATS credentials, and for tokens that Weft 0.3 or older has stored.
    #[serde(default)]
    pub member: Option<String>,
    /// Public key of that member's credentials.
    #[serde(default)]
    pub member_key: Option<String>,
    /// When the token was created, as in RFC 3339.
    pub at: String,
    /// When the token expires, as in RFC 3339; null if it does not.
    #[serde(default)]
    pub expires: Option<String>,
}

/// All named tokens.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// Always true, because the tokens name their members.
    #[serde(default)]
    pub has_members: bool,
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The tokens, sorted by name.
    pub tokens: Vec<Token>,
}

/// Creates a token. The client generates its secret: `weft_`, the name, `_`, and at least 128 random bits as text.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutToken {
    /// Its name: up to 32 lower-case letters, digits and inner hyphens.
    pub name: String,
    /// `reader`, `deployer:NAMESPACE`, `deployer:NAMESPACE/APP` or `admin`.
    pub role: String,
    /// Whether the token may see the payloads of calls and messages, wherever its role may read. An admin always may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payloads: bool,
    /// Whether it may read stores where its role may read, and change them where it may deploy. An admin always may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stores: bool,
    /// Digest of its secret.
    #[schemars(with = "crate::text::Digest")]
    pub digest: String,
    /// The number of seconds after which the token expires. By default, it does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Revokes a token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteToken {
    /// Its name.
    pub name: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
