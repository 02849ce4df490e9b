//! Verifies bearer tokens (RFC 6750 and RFC 7519) with the public keys of their issuer.

mod keys;
mod signature;

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};
use serde_json::Value;
use weft_compose::trigger::route::guards::Jwt;

pub use self::keys::{FetchFailure, KeySet};

/// The header in which an actor receives the claims. The host removes it from the requests of all clients.
pub const CLAIMS: HeaderName = HeaderName::from_static("weft-claims");
/// How far the clocks of the issuer and of the host may differ, in seconds.
const LEEWAY_S: u64 = 30;
/// The longest token, in bytes.
const TOKEN_LEN_MAX: usize = 16 << 10;

/// Removes the claims that a client has sent. CGI and WSGI read an underscore in a header's name as a hyphen.
pub fn remove_claims(headers: &mut HeaderMap) {
    headers.remove(&CLAIMS);
    headers.remove(const { HeaderName::from_static("weft_claims") });
}

/// Why a request is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The request has no bearer token.
    Missing,
    /// The token is invalid for this reason.
    Invalid(&'static str),
    /// The keys could not be fetched, so the token may be valid.
    NoKeys,
}

/// The claims of a verified token.
pub struct Claims(Value);

impl Claims {
    /// The value of the claim `name`, as JSON.
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).map(Value::to_string)
    }

    /// How much longer the token is accepted.
    pub fn remaining(&self) -> Duration {
        let expiry =
            Duration::try_from_secs_f64(self.0["exp"].as_f64().unwrap_or_default() + LEEWAY_S as f64);
        expiry
            .unwrap_or(Duration::MAX)
            .saturating_sub(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
    }

    /// The claims as JSON that contains only ASCII, because languages disagree on the encoding of headers.
    pub fn to_header(&self) -> HeaderValue {
        let mut ascii = String::new();
        for unit in self.0.to_string().encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte @ b' '..=b'~') => ascii.push(byte.into()),
                _ => drop(write!(ascii, "\\u{unit:04x}")),
            }
        }
        ascii.try_into().expect("visible ASCII is valid in a header")
    }
}

/// The token in the header `Authorization`. A request with several such headers has none, because an actor might read another.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (scheme, token) = values.next()?.to_str().ok()?.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") && values.next().is_none()).then(|| token.trim())
}

/// The token in the query parameter `access_token`. Browsers cannot set headers on WebSockets and event streams.
pub fn in_query(uri: &Uri) -> Option<&str> {
    uri.query()?
        .split('&')
        .find_map(|pair| pair.strip_prefix("access_token="))
}

/// Checks the signature, issuer, audience and times of a token.
///
/// # Errors
/// [`Rejection`].
pub async fn verify(settings: &Jwt, keys: &KeySet, token: &str) -> Result<Claims, Rejection> {
    if token.len() > TOKEN_LEN_MAX {
        return Err(Rejection::Invalid("the token is longer than 16 KiB"));
    }
    let header = jsonwebtoken::decode_header(token)
        .map_err(|_| Rejection::Invalid("the token is not a JWT with a supported algorithm"))?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(Rejection::Invalid(
            "the token is signed with a shared secret instead of a private key",
        ));
    }
    signature::install();
    let mut validation = Validation::new(header.alg);
    validation.leeway = LEEWAY_S;
    validation.validate_nbf = true;
    validation.set_issuer(&[&settings.issuer]);
    validation.set_required_spec_claims(&["exp", "iss"]);
    if !settings.audience.is_empty() {
        validation.set_audience(&settings.audience);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    let check = |keys: &[keys::Key]| {
        let mut results = keys
            .iter()
            .filter(|key| key.fits(&header))
            .map(|key| jsonwebtoken::decode::<Value>(token, &key.public, &validation));
        results.find(|result| {
            !result
                .as_ref()
                .is_err_and(|error| matches!(error.kind(), ErrorKind::InvalidSignature))
        })
    };
    let known = keys.current();
    let result = match check(&known) {
        Some(result) => result,
        // The issuer may have rotated its keys.
        None => check(&keys.refreshed().await).ok_or_else(|| {
            if keys.failure().is_some() && !known.iter().any(|key| key.fits(&header)) {
                Rejection::NoKeys
            } else {
                Rejection::Invalid("no key of the issuer matches the token's signature")
            }
        })?,
    };
    result.map(|token| Claims(token.claims)).map_err(|error| {
        Rejection::Invalid(match error.kind() {
            ErrorKind::ExpiredSignature => "the token has expired",
            ErrorKind::ImmatureSignature => "the token is not valid yet",
            ErrorKind::InvalidIssuer => "the token's `iss` is not the route's issuer",
            ErrorKind::InvalidAudience => "the token's `aud` is not the route's audience",
            ErrorKind::MissingRequiredClaim(_) => "the token lacks one of the claims `exp`, `iss` and `aud`",
            _ => "the token is malformed",
        })
    })
}
