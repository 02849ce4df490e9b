//! Automatic HTTPS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The ACME directory of Let's Encrypt, which is the default authority.
pub const DEFAULT_ACME_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The host names of routes, and their certificates.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Certificates {
    /// Whether automatic HTTPS is enabled.
    pub enabled: bool,
    /// The ACME directory that an admin has last chosen. Clients of a namespace do not see it.
    pub directory: Option<String>,
    /// Whether hosts redirect HTTP requests for the names that have a certificate.
    pub redirect_http: bool,
    /// The hosts that do not listen for HTTPS. Clients of a namespace do not see them.
    pub hosts_without_https: Vec<String>,
    /// The names, in alphabetical order.
    pub certificates: Vec<Certificate>,
}

/// A host name of a route.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// The host name.
    pub name: String,
    /// The full names of the apps whose routes have this name.
    pub apps: Vec<String>,
    /// The state of its certificate.
    pub state: CertificateState,
    /// When the certificate expires, in seconds since 1970.
    pub expires: Option<u64>,
    /// The time of the next order, in seconds since 1970. After a failed validation, a successful probe brings it forward.
    pub next_order: Option<u64>,
    /// The number of attempts since the last certificate was issued.
    pub attempts: u32,
    /// The reason for the state, with the remedy.
    pub note: Option<String>,
}

/// The state of the certificate of a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateState {
    /// The name would get a certificate after `weft https enable`.
    Off,
    /// The name is a wildcard, or cannot be public.
    Ineligible,
    /// Each host that listens for HTTPS has a certificate for the name from `--tls`.
    File,
    /// No certificate is ordered until an admin acts, or the namespace has allowance again.
    Blocked,
    /// The first certificate is being ordered.
    Ordering,
    /// The certificate is valid.
    Valid,
    /// The certificate is being renewed.
    Renewing,
    /// The last order has failed. Hosts still serve the previous certificate.
    Failing,
    /// A state that only a newer version knows.
    #[serde(other)]
    Unknown,
}

/// Enables automatic HTTPS, and accepts the terms of the certificate authority.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EnableHttps {
    /// The URL of the authority's ACME directory.
    pub directory: String,
    /// Whether hosts redirect HTTP requests for the names that have a certificate.
    #[serde(default)]
    pub redirect_http: bool,
}
