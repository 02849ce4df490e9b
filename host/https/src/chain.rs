//! Creates the request for a certificate, and reads the chain that an authority returns.

use std::ops::Range;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use crate::error::{Error, Result};

/// The signing request for `name`, in DER.
pub(crate) fn request(name: &str, key: &PrivatePkcs8KeyDer<'_>) -> Result<Vec<u8>> {
    let key = rcgen::KeyPair::try_from(key).map_err(Error::certificate)?;
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).map_err(Error::certificate)?;
    parameters.distinguished_name = rcgen::DistinguishedName::new();

    let request = parameters.serialize_request(&key).map_err(Error::certificate)?;
    Ok(request.der().to_vec())
}

/// Combines a chain with its key, if they fit each other.
pub(crate) fn with_key(chain: &str, key: PrivatePkcs8KeyDer<'static>) -> Result<CertifiedKey> {
    let certificates =
        CertificateDer::pem_slice_iter(chain.as_bytes()).map(|read| read.map_err(Error::certificate));
    let provider = weft_tls::crypto_provider();

    CertifiedKey::from_der(certificates.collect::<Result<_>>()?, key.into(), &provider)
        .map_err(Error::certificate)
}

fn leaf(chain: &str) -> Result<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(chain.as_bytes()).map_err(Error::certificate)
}

/// The time in which the first certificate of `chain` is valid, in seconds since 1970.
pub(crate) fn validity(chain: &str) -> Result<Range<u64>> {
    let leaf = leaf(chain)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).map_err(Error::certificate)?;

    let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or_default();
    Ok(seconds(parsed.validity().not_before)..seconds(parsed.validity().not_after))
}

/// The name by which renewal information refers to the first certificate of `chain`.
pub(crate) fn identifier(chain: &str) -> Option<instant_acme::CertificateIdentifier<'static>> {
    instant_acme::CertificateIdentifier::try_from(&leaf(chain).ok()?).ok()
}
