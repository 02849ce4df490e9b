//! Verifies bearer tokens (RFC 6750 and RFC 7519) with the public keys of their issuer.

mod claims;
mod keys;
mod signature;

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use serde_json::Value;
use weft_compose::trigger::route::guards::Jwt;

pub use self::keys::{FetchFailure, KeySet};
use self::signature::Algorithm;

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
        claims::named(&self.0, name).map(Value::to_string)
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

/// A token whose signature has not been checked.
struct Signed<'t> {
    algorithm: Algorithm,
    key_id: Option<String>,
    /// The encoded header and claims.
    message: &'t str,
    claims: Vec<u8>,
    signature: Vec<u8>,
}

impl<'t> Signed<'t> {
    fn read(token: &'t str) -> Result<Self, &'static str> {
        const UNSUPPORTED: &str = "the token is not a JWT with a supported algorithm";
        if token.len() > TOKEN_LEN_MAX {
            return Err("the token is longer than 16 KiB");
        }
        let decoded = |part| URL_SAFE_NO_PAD.decode(part).map_err(|_| UNSUPPORTED);
        let (message, signature) = token.rsplit_once('.').ok_or(UNSUPPORTED)?;
        let (header, claims) = message.split_once('.').ok_or(UNSUPPORTED)?;
        let header: Value = serde_json::from_slice(&decoded(header)?).map_err(|_| UNSUPPORTED)?;
        let name = header["alg"].as_str().unwrap_or_default();
        if name.starts_with("HS") {
            return Err("the token is signed with a shared secret instead of a private key");
        }
        // RFC 7515, section 4.1.11.
        if header["crit"].get(0).is_some() {
            return Err("the token's header requires an extension that the host does not know");
        }
        Ok(Self {
            algorithm: Algorithm::named(name).ok_or(UNSUPPORTED)?,
            key_id: header["kid"].as_str().map(str::to_owned),
            message,
            claims: decoded(claims)?,
            signature: decoded(signature)?,
        })
    }
}

/// Checks the signature and the claims of a token.
///
/// # Errors
/// [`Rejection`].
pub async fn verify(settings: &Jwt, keys: &KeySet, token: &str) -> Result<Claims, Rejection> {
    let token = Signed::read(token).map_err(Rejection::Invalid)?;
    let has_signer = |keys: &[keys::Key]| keys.iter().any(|key| key.has_signed(&token));
    let known = keys.current();
    // The issuer may have rotated its keys.
    if !has_signer(&known) && !has_signer(&keys.refreshed().await) {
        return Err(
            if keys.failure().is_some() && !known.iter().any(|key| key.fits(&token)) {
                Rejection::NoKeys
            } else {
                Rejection::Invalid("no key of the issuer matches the token's signature")
            },
        );
    }
    let claims =
        serde_json::from_slice(&token.claims).map_err(|_| Rejection::Invalid("the token is malformed"))?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    claims::check(settings, &claims, now.as_secs_f64()).map_err(Rejection::Invalid)?;
    Ok(Claims(claims))
}
