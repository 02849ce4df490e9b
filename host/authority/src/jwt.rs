//! The JWTs by which NATS identifies an operator, an account and its users.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use nkeys::error::Error;
use nkeys::{KeyPair, KeyPairType};
use serde_json::{Value, json};

pub fn new_key(kind: KeyPairType) -> Result<KeyPair, Error> {
    KeyPair::new_from_raw(kind, rand::random())
}

/// How long the credentials are valid that a command creates for itself, in seconds. Clocks may differ by some minutes.
const BRIEF_S: i64 = 15 * 60;

/// Whether a user's JWT expires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    Unlimited,
    Brief,
    /// The JWT expires after this time.
    For(Duration),
}

fn signed(
    issuer: &KeyPair,
    subject: &str,
    name: &str,
    mut claims: Value,
    validity: Validity,
) -> Result<String, Error> {
    claims["version"] = 2.into();
    let mut claims = json!({
        "jti": format!("{:032X}", rand::random::<u128>()),
        "iat": Timestamp::now().as_second(),
        "iss": issuer.public_key(),
        "sub": subject,
        "name": name,
        "nats": claims,
    });
    let now = Timestamp::now().as_second();
    match validity {
        Validity::Unlimited => {}
        Validity::Brief => claims["exp"] = (now + BRIEF_S).into(),
        Validity::For(lifetime) => claims["exp"] = now.saturating_add_unsigned(lifetime.as_secs()).into(),
    }
    let parts = [json!({ "typ": "JWT", "alg": "ed25519-nkey" }), claims];
    let text = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = URL_SAFE_NO_PAD.encode(issuer.sign(text.as_bytes())?);
    Ok(format!("{text}.{signature}"))
}

pub fn operator(key: &KeyPair, system_account: &str) -> Result<String, Error> {
    signed(
        key,
        &key.public_key(),
        "weft",
        json!({ "type": "operator", "system_account": system_account }),
        Validity::Unlimited,
    )
}

/// NATS rejects credentials that were issued before the time of their revocation. A revoked key is never used again.
pub fn far_future() -> i64 {
    Timestamp::now().as_second() + (1 << 30)
}

/// An account. `revoked` has the time of revocation for each public key of a user. Only an account with a `disk_limit` can use
/// JetStream.
pub fn account(
    operator: &KeyPair,
    id: &str,
    name: &str,
    revoked: &BTreeMap<String, i64>,
    disk_limit: Option<i64>,
) -> Result<String, Error> {
    let mut limits = json!({
        "subs": -1, "data": -1, "payload": -1, "conn": -1, "leaf": -1, "imports": -1, "exports": -1, "wildcards": true,
    });
    if let Some(bytes) = disk_limit {
        limits["disk_storage"] = bytes.into();
        for limit in ["mem_storage", "streams", "consumer"] {
            limits[limit] = (-1).into();
        }
    }

    signed(
        operator,
        id,
        name,
        json!({ "type": "account", "limits": limits, "revocations": revoked }),
        Validity::Unlimited,
    )
}

/// The content of a credentials file for `user`, who gets `permissions`.
pub fn credentials(
    account: &KeyPair,
    user: &KeyPair,
    name: &str,
    permissions: Value,
    validity: Validity,
) -> Result<String, Error> {
    credentials_file(
        &login(account, &user.public_key(), name, permissions, validity)?,
        user,
    )
}

/// The JWT of the user with `public_key`, who gets `permissions`.
pub fn login(
    account: &KeyPair,
    public_key: &str,
    name: &str,
    permissions: Value,
    validity: Validity,
) -> Result<String, Error> {
    signed(account, public_key, name, of_user(permissions), validity)
}

/// The content of a credentials file with the JWT `login` and the seed of `user`.
pub fn credentials_file(login: &str, user: &KeyPair) -> Result<String, Error> {
    Ok(format!(
        "-----BEGIN NATS USER JWT-----\n{login}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        user.seed()?
    ))
}

/// A JWT for the user with `public_key` that needs no seed and permits nothing. It shows whether a server refuses that user.
pub fn probe(account: &KeyPair, public_key: &str) -> Result<String, Error> {
    let claims = json!({ "bearer_token": true, "pub": { "deny": [">"] }, "sub": { "deny": [">"] } });
    signed(account, public_key, "probe", of_user(claims), Validity::Brief)
}

fn of_user(mut claims: Value) -> Value {
    claims["type"] = "user".into();
    for limit in ["subs", "data", "payload"] {
        claims[limit] = (-1).into();
    }
    claims
}
