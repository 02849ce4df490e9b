//! The certificate authority of a lattice, and the certificates that it issues.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use sha2::{Digest as _, Sha256};

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(20 * 365);
/// The lifetime of a certificate that an operator has to renew.
pub const MANUAL_LIFETIME: Duration = DAY.saturating_mul(2 * 365);

/// A certificate and its private key, in PEM.
pub struct Pem {
    pub certificate: String,
    pub key: String,
}

/// What a certificate may be used for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// NATS servers also present their certificates to each other, and accept any such certificate as a server's.
    NatsServer,
    AdminApi,
}

fn params(name: &str, alternatives: Vec<String>, lifetime: Duration) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(alternatives)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);

    // A certificate is valid since yesterday, because clocks differ.
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = (SystemTime::now() + lifetime).into();
    Ok(params)
}

fn authority_params(lattice: &str) -> Result<CertificateParams, Error> {
    let mut params = params(
        &format!("Weft lattice {lattice:.48}"),
        Vec::new(),
        AUTHORITY_LIFETIME,
    )?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

pub fn new_authority(lattice: &str) -> Result<Pem, Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(Pem {
        certificate: authority_params(lattice)?.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Issues a certificate for `names`, which are host names or addresses. The first is also the certificate's subject.
/// Without a `key`, the certificate gets a new one.
pub fn issue(
    lattice: &str,
    authority_key: &str,
    names: Vec<String>,
    purpose: Purpose,
    key: Option<KeyPair>,
    lifetime: Duration,
) -> Result<Pem, Error> {
    let issuer = Issuer::new(authority_params(lattice)?, KeyPair::from_pem(authority_key)?);
    let subject = format!("{:.64}", names.first().map_or("", String::as_str));
    let mut params = params(&subject, names, lifetime)?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params
        .extended_key_usages
        .extend((purpose == Purpose::NatsServer).then_some(ExtendedKeyUsagePurpose::ClientAuth));
    let key = key.map_or_else(|| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256), Ok)?;
    Ok(Pem {
        certificate: params.signed_by(&key, &issuer)?.pem(),
        key: key.serialize_pem(),
    })
}

/// The value by which the option `pinned_certs` of NATS names the certificates of `key`.
pub fn pin(key: &KeyPair) -> String {
    sha256(&key.subject_public_key_info())
}

/// The SHA-256 of `bytes`, in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes))
}
