//! Named tokens of the admin API, and their roles.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::{AppName, is_label};
use crate::text::excerpt;

/// The secret of a token: `weft_`, its name, `_` and random digits.
#[must_use]
pub fn secret(name: &str, [high, low]: [u128; 2]) -> String {
    format!("weft_{name}_{high:032x}{low:032x}")
}

/// Extracts the token's name from a [`secret`], without verifying the secret.
#[must_use]
pub fn name_of(secret: &str) -> Option<&str> {
    let (name, _) = secret.strip_prefix("weft_")?.split_once('_')?;
    is_label(name).then_some(name)
}

/// A token. Its secret is stored nowhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The token's permissions.
    pub role: Role,
    /// Whether it may see the payloads of calls and messages. An admin always may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payloads: bool,
    /// Whether it may access the data in providers. An admin always may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stores: bool,
    /// `sha256:` and the digest of its secret. Empty if the token expires, so that a host which would ignore the expiry
    /// rejects the token.
    pub digest: String,
    /// The end of its validity, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// The user who created the token.
    pub by: String,
    /// The member that created the token, or that created the token which did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
    /// The time of creation, in RFC 3339 format.
    pub at: String,
}

/// A member of a lattice that has proven its NATS credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name, such as `operators/ada`.
    pub name: String,
    /// The public key of its credentials, which tells it from a later member with the same name.
    pub key: String,
}

/// The end of a token's validity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The time, in RFC 3339 format.
    pub at: String,
    /// `sha256:` and the digest of the token's secret.
    pub digest: String,
}

impl Expiry {
    /// Whether the time has come, according to this machine's clock.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        !self
            .at
            .parse()
            .is_ok_and(|at: jiff::Timestamp| jiff::Timestamp::now() < at)
    }
}

impl TokenRecord {
    /// `sha256:` and the digest of its secret.
    #[must_use]
    pub fn digest(&self) -> &str {
        self.expiry.as_ref().map_or(&self.digest, |expiry| &expiry.digest)
    }
}

/// The permissions of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Read the state of the lattice.
    Reader,
    /// Read and change a namespace.
    NamespaceDeployer(String),
    /// Change an app, and read its namespace.
    AppDeployer(AppName),
    /// Everything.
    Admin,
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.trim().to_ascii_lowercase();
        let role = match (lower.as_str(), lower.strip_prefix("deployer:")) {
            ("reader", _) => Some(Self::Reader),
            ("admin", _) => Some(Self::Admin),
            (_, Some(namespace)) if is_label(namespace) => {
                Some(Self::NamespaceDeployer(namespace.to_owned()))
            }
            (_, app) => app.and_then(|app| app.parse().ok()).map(Self::AppDeployer),
        };
        role.ok_or_else(|| {
            format!(
                "`{}` is not a role: expected `reader`, `deployer:NAMESPACE`, `deployer:NAMESPACE/APP` or \
                `admin`",
                excerpt(text)
            )
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reader => f.write_str("reader"),
            Self::NamespaceDeployer(namespace) => write!(f, "deployer:{namespace}"),
            Self::AppDeployer(app) => write!(f, "deployer:{app}"),
            Self::Admin => f.write_str("admin"),
        }
    }
}
