//! A TLS certificate for this machine, and the certificate authority that signed it.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType, date_time_ymd,
};

/// The paths of the certificate's PEM files.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The certificate that [`Certificate::renew`] installs.
    renewed: String,
    /// The authority's certificate, for clients.
    pub authority: PathBuf,
    /// The server's certificate, for `localhost` and 127.0.0.1. Clients can present it too.
    pub certificate: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
}

impl Certificate {
    /// Writes new files into `folder`.
    pub fn make(folder: &Path) -> Self {
        Self::make_with(folder, |_| {})
    }

    /// Writes new files into `folder`, with a server certificate for one DNS name alone.
    pub fn for_name(folder: &Path, name: &str) -> Self {
        Self::make_with(folder, |params| {
            params.subject_alt_names = vec![SanType::DnsName(name.try_into().unwrap())];
        })
    }

    /// Writes new files into `folder`, with a server certificate that expired in 2021.
    pub fn expired(folder: &Path) -> Self {
        Self::make_with(folder, |params| {
            params.not_before = date_time_ymd(2020, 1, 1);
            params.not_after = date_time_ymd(2021, 1, 1);
        })
    }

    /// Replaces the server's certificate by a valid one of the same authority. A server only loads it when it is
    /// restarted.
    pub fn renew(&self) {
        fs::write(&self.certificate, &self.renewed).unwrap();
    }

    fn make_with(folder: &Path, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        // OpenSSL treats a certificate that has the same name as its issuer as self-signed.
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        let renewed = params.signed_by(&key, &authority).unwrap().pem();
        change(&mut params);
        let certificate = params.signed_by(&key, &authority).unwrap();
        let file = |name: &str, text: String| {
            let path = folder.join(name);
            fs::write(&path, text).unwrap();
            path
        };
        Self {
            renewed,
            authority: file("ca.pem", authority.pem()),
            certificate: file("server.pem", certificate.pem()),
            key: file("server.key", key.serialize_pem()),
        }
    }
}
