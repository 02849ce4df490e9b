//! TLS to a server: what `sslmode` checks, client certificates, and channel binding.

use std::io;
use std::sync::Arc;

use futures::TryFutureExt as _;
use futures::future::MapOk;
use rustls::pki_types::ServerName;
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::tls::TlsConnect;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Connect, TlsConnector};
use weft_tls::{Identity, Trust, Verify};
use x509_parser::oid_registry as oid;

use crate::OpenError;
use crate::address::{Address, SslMode};
use crate::bounded::{Bounded, StreamState};

/// Builds the TLS connector. `trust`, if given, overrides both the address's `sslrootcert` and the system's
/// certificates.
pub(crate) fn connector(address: &Address, trust: Option<Trust>) -> Result<TlsConnector, OpenError> {
    let own = address.root_file.as_deref().map(Trust::only).transpose()?;
    let (trust, verify) = match (address.ssl_mode, trust.or(own)) {
        (SslMode::VerifyCa, Some(trust)) => (trust, Verify::Authority),
        // Without a custom authority, `verify-ca` also checks the name, because anyone can get a certificate from a
        // public authority for some name.
        (SslMode::VerifyCa | SslMode::VerifyFull, trust) => {
            (trust.unwrap_or_else(Trust::system), Verify::Full)
        }
        _ => (Trust::nobody(), Verify::Nothing),
    };
    if let Some(reason) = trust.missing().filter(|_| verify != Verify::Nothing) {
        tracing::warn!(
            reason,
            "no certificate of a Postgres server will be accepted: install the system's CA certificates, or set caFile"
        );
    }
    let files = address.certificate_file.clone().zip(address.key_file.clone());
    let identity = files.map(|(certificate, key)| Identity { certificate, key });
    let mut config = trust.config_with(verify, identity.as_ref())?;
    if address.config.get_ssl_negotiation() == tokio_postgres::config::SslNegotiation::Direct {
        // A server accepts TLS without its own negotiation only with this protocol name.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(Arc::new(config).into())
}

/// TLS to one host, with a limit on decrypted messages.
pub(crate) struct Tls {
    pub(crate) connector: TlsConnector,
    pub(crate) name: ServerName<'static>,
    pub(crate) stream_state: StreamState,
    /// Only if the address requires it: it fails behind proxies that end TLS.
    pub(crate) binds_channel: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsConnect<S> for Tls {
    type Stream = Bounded<TlsStream<S>>;
    type Error = io::Error;
    type Future = MapOk<Connect<S>, Box<dyn FnOnce(TlsStream<S>) -> Self::Stream + Send>>;

    fn connect(self, stream: S) -> Self::Future {
        self.connector
            .connect(self.name, stream)
            .map_ok(Box::new(move |stream: TlsStream<S>| {
                let chain = stream
                    .get_ref()
                    .1
                    .peer_certificates()
                    .filter(|_| self.binds_channel);
                let binding = chain.and_then(|chain| end_point(chain.first()?));
                Bounded::new(stream, self.stream_state).bound_to(binding)
            }))
    }
}

/// `tls-server-end-point`: the certificate's digest, by the function of its signature or at least SHA-256 (RFC 5929).
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let signature = x509_parser::parse_x509_certificate(certificate)
        .ok()?
        .1
        .signature_algorithm
        .algorithm;
    Some(
        if [oid::OID_PKCS1_SHA384WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA384].contains(&signature) {
            Sha384::digest(certificate).to_vec()
        } else if [oid::OID_PKCS1_SHA512WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA512].contains(&signature) {
            Sha512::digest(certificate).to_vec()
        } else {
            Sha256::digest(certificate).to_vec()
        },
    )
}
