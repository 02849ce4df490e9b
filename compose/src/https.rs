//! The records of automatic HTTPS: the account at a certificate authority, and the certificate of each host name.
//!
//! They belong to no namespace. All times are in seconds since 1970.

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;

/// The top-level domains that are reserved or customary for private networks.
const PRIVATE_DOMAINS: [&str; 14] = [
    "alt",
    "arpa",
    "corp",
    "example",
    "home",
    "internal",
    "invalid",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "onion",
    "svc",
    "test",
];

/// The settings of `weft https enable`, and the account that it has created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The id of the lattice that may order certificates. It is `None` after `weft https disable`.
    pub lattice: Option<String>,
    /// The URL of the authority's ACME directory.
    pub directory: String,
    /// The URL of the account.
    pub account: String,
    /// The private key of the account.
    pub key: SealedKey,
    /// The public digest of that key, with which hosts answer challenges.
    pub thumbprint: String,
    /// Whether hosts redirect HTTP requests for the names that have a certificate.
    pub redirects_http: bool,
}

/// A private key in PKCS #8, sealed with a root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedKey {
    /// The id of the root key.
    pub root_key: String,
    /// The encrypted key, in Base64.
    pub sealed: String,
}

/// The certificate of one host name, and the state of its next order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The namespace whose allowance the name has used. It is `None` if a policy has granted the exact name.
    pub charged_to: Option<String>,
    /// When the first certificate was issued or, until then, when it was first ordered.
    pub charged_at: u64,
    /// The certificate that hosts serve.
    pub issued: Option<IssuedCertificate>,
    /// The attempts since that certificate was issued.
    pub attempts: OrderAttempts,
}

/// A certificate that an authority has issued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The thumbprint of the account that has ordered it.
    pub thumbprint: String,
    /// The chain in PEM.
    pub chain: String,
    /// Its private key.
    pub key: SealedKey,
    /// When it became valid.
    pub not_before: u64,
    /// When it expires.
    pub not_after: u64,
    /// When its renewal begins.
    pub renew_at: u64,
    /// When the authority is next asked for renewal information.
    pub ask_at: u64,
}

/// The attempts of one account to obtain the next certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderAttempts {
    /// The thumbprint of the account.
    pub thumbprint: String,
    /// The number of attempts that have begun.
    pub count: u32,
    /// When the first one began.
    pub first_at: u64,
    /// When the last one began.
    pub last_at: u64,
    /// The earliest time for the next one.
    pub retry_at: u64,
    /// Why the last finished attempt has failed, with the remedy.
    pub failure: Option<String>,
    /// Whether the authority could not validate the name in that attempt.
    pub has_failed_validation: bool,
    /// The order that the next attempt continues.
    pub order: Option<OpenOrder>,
}

/// An order that may yield a certificate, or has already done so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenOrder {
    /// Its URL at the authority.
    pub url: String,
    /// The private key of its certificate.
    pub key: SealedKey,
    /// The token of its challenge, once that is known.
    pub token: Option<String>,
}

/// Why the host name of a route cannot get a certificate automatically, if that is so.
#[must_use]
pub fn obstacle(name: &str) -> Option<&'static str> {
    if name.starts_with('*') {
        return Some(
            "a wildcard gets no automatic certificate: name each host in a route, or give the hosts a certificate with --tls",
        );
    }

    let is_public = name.rsplit_once('.').is_some_and(|(_, domain)| {
        domain.starts_with(|first: char| first.is_ascii_alphabetic()) && !PRIVATE_DOMAINS.contains(&domain)
    });
    let is_valid = name.split('.').all(crate::name::is_label);
    (!is_public || !is_valid).then_some(
        "only a public DNS name gets an automatic certificate: give the hosts a certificate with --tls",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_public_names_can_be_ordered() {
        for name in [
            "example.com",
            "shop.example.org",
            "1a.example.co.uk",
            "xn--bcher-kva.xn--p1ai",
            "test.example.com",
        ] {
            assert_eq!(obstacle(name), None, "{name}");
        }
        for name in [
            "*.example.com",
            "shop",
            "localhost",
            "shop.localhost",
            "db.internal",
            "10.0.0.1",
            "[::1]",
            "a_b.example.com",
            "nas.home.arpa",
        ] {
            assert!(obstacle(name).is_some(), "{name}");
        }
    }
}
