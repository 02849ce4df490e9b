//! The certificate authority of a lattice, and the certificates that it issues.

use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};

const AUTHORITY_DAYS: i64 = 20 * 365;
const CERTIFICATE_DAYS: i64 = 2 * 365;

/// A certificate and its private key, in PEM.
pub(super) struct Pem {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// What a certificate may be used for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// NATS servers also present their certificates to each other, and accept any such certificate as a server's.
    NatsServer,
    AdminApi,
}

fn params(name: &str, alternatives: Vec<String>, days: i64) -> Result<CertificateParams, Error> {
    let date = |days: i64| {
        let at = Timestamp::now() + SignedDuration::from_hours(24 * days);
        let date = at.to_zoned_datetime(jiff::tz::TimeZone::UTC).date();
        rcgen::date_time_ymd(
            date.year().into(),
            date.month().unsigned_abs(),
            date.day().unsigned_abs(),
        )
    };
    let mut params = CertificateParams::new(alternatives)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // A certificate is valid since yesterday, because clocks differ.
    (params.not_before, params.not_after) = (date(-1), date(days));
    Ok(params)
}

fn authority_params(lattice: &str) -> Result<CertificateParams, Error> {
    let mut params = params(&format!("Weft lattice {lattice:.48}"), Vec::new(), AUTHORITY_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

pub(super) fn new_authority(lattice: &str) -> Result<Pem, Error> {
    let key = KeyPair::generate()?;
    Ok(Pem {
        certificate: authority_params(lattice)?.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Issues a certificate for `names`, which are host names or addresses. The first is also the certificate's subject.
/// Without a `key`, the certificate gets a new one.
pub(super) fn issue(
    lattice: &str,
    authority_key: &str,
    names: Vec<String>,
    purpose: Purpose,
    key: Option<KeyPair>,
) -> Result<Pem, Error> {
    let issuer = Issuer::new(authority_params(lattice)?, KeyPair::from_pem(authority_key)?);
    let subject = format!("{:.64}", names.first().map_or("", String::as_str));
    let mut params = params(&subject, names, CERTIFICATE_DAYS)?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params
        .extended_key_usages
        .extend((purpose == Purpose::NatsServer).then_some(ExtendedKeyUsagePurpose::ClientAuth));
    let key = key.map_or_else(KeyPair::generate, Ok)?;
    Ok(Pem {
        certificate: params.signed_by(&key, &issuer)?.pem(),
        key: key.serialize_pem(),
    })
}

/// The value by which the option `pinned_certs` of NATS names the certificates of `key`.
pub(super) fn pin(key: &KeyPair) -> String {
    weft_engine::digest::Digest::of(&key.subject_public_key_info())
        .to_hex()
        .to_string()
}
