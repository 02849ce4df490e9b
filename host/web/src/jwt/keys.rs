//! Keeps the public keys of an issuer current.
//!
//! One task fetches the keys: at the start, periodically, and when a token matches no key. Requests with known keys never wait
//! for that task.

use std::io::Read as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weft_http::{AllowAll, HttpClient, Options};

use super::Signed;
use super::signature::{Algorithm, PublicKey};
use crate::headers::{has_token, items};

/// The longest time between two fetches, and thus for which a withdrawn key is accepted. `max-age` can shorten it.
const REFRESH_MAX: Duration = Duration::from_secs(300);
/// The shortest time between two periodic fetches, which also applies after a failure.
const REFRESH_MIN: Duration = Duration::from_secs(10);
/// The shortest time between any two fetches, so that invalid tokens cannot flood the issuer.
const PAUSE: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the last keys are used while the issuer is unavailable.
const STALE_MAX: Duration = Duration::from_secs(24 * 3_600);
const DOCUMENT_LEN_MAX: usize = 1 << 20;
/// The most keys of one issuer, because a token without `kid` is checked against each.
const KEYS_MAX: usize = 100;

/// Why a URL has no usable keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnusableKeys(String);

pub(super) struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

impl Key {
    /// Reads a JSON Web Key. Returns `None` for a key that is not a supported public key for signatures.
    fn read(jwk: &Value) -> Option<Self> {
        let algorithm = match jwk["alg"].as_str() {
            Some(name) => Some(Algorithm::named(name)?),
            None => None,
        };
        jwk.get("use")
            .is_none_or(|purpose| purpose == "sig")
            .then_some(Self {
                id: jwk["kid"].as_str().map(str::to_owned),
                algorithm,
                public: PublicKey::read(jwk)?,
            })
    }

    pub(super) fn fits(&self, token: &Signed<'_>) -> bool {
        self.public.is_for(token.algorithm)
            && self.algorithm.is_none_or(|own| own == token.algorithm)
            && (self.id.is_none() || token.key_id.is_none() || self.id == token.key_id)
    }

    pub(super) fn has_signed(&self, token: &Signed<'_>) -> bool {
        self.fits(token)
            && self
                .public
                .verifies(token.algorithm, token.message.as_bytes(), &token.signature)
    }
}

/// Why the last fetch failed.
#[derive(Clone)]
pub struct FetchFailure {
    /// The cause.
    pub reason: String,
    /// The time of the first failure in a row.
    pub since: SystemTime,
}

#[derive(Default)]
struct Fetched {
    keys: Arc<[Key]>,
    failure: Option<FetchFailure>,
}

/// The keys at one URL. Dropping the set stops its task.
pub struct KeySet {
    fetched: watch::Receiver<Fetched>,
    wanted: Arc<Notify>,
    _task: JoinSet<()>,
}

impl KeySet {
    /// Starts to fetch the keys at `url`.
    pub fn start(client: HttpClient, url: String) -> Self {
        let (sender, fetched) = watch::channel(Fetched::default());
        let wanted = Arc::new(Notify::new());
        let mut task = JoinSet::new();
        task.spawn(refresh(client, url, sender, wanted.clone()));
        Self {
            fetched,
            wanted,
            _task: task,
        }
    }

    /// Fetches the keys at `url` once.
    ///
    /// # Errors
    /// Returns the reason if no usable key was received.
    pub async fn check(client: HttpClient, url: String) -> Result<(), UnusableKeys> {
        let mut keys = Self::start(client, url);
        let _ = keys.fetched.changed().await;
        keys.failure()
            .map_or(Ok(()), |failure| Err(UnusableKeys(failure.reason)))
    }

    /// Why the last fetch failed, if it did.
    pub fn failure(&self) -> Option<FetchFailure> {
        self.fetched.borrow().failure.clone()
    }

    /// Whether any token can be verified.
    pub fn has_keys(&self) -> bool {
        !self.current().is_empty()
    }

    pub(super) fn current(&self) -> Arc<[Key]> {
        self.fetched.borrow().keys.clone()
    }

    /// Waits for the next fetch, which ends within [`PAUSE`] and [`FETCH_TIMEOUT`].
    pub(super) async fn refreshed(&self) -> Arc<[Key]> {
        let mut fetched = self.fetched.clone();
        fetched.mark_unchanged();
        self.wanted.notify_one();
        let _ = fetched.changed().await;
        self.current()
    }
}

async fn refresh(client: HttpClient, url: String, fetched: watch::Sender<Fetched>, wanted: Arc<Notify>) {
    let mut last_success = Instant::now();
    loop {
        let result = timeout(FETCH_TIMEOUT, fetch(&client, &url)).await;
        let result = result.unwrap_or_else(|_| {
            Err(format!(
                "the server did not answer within {} s",
                FETCH_TIMEOUT.as_secs()
            ))
        });
        let lifetime = result.as_ref().map_or(REFRESH_MIN, |document| document.lifetime);

        fetched.send_modify(|fetched| {
            let reason = match result {
                Ok(Document { keys, .. }) => {
                    last_success = Instant::now();
                    fetched.keys = keys;
                    fetched
                        .keys
                        .is_empty()
                        .then(|| "the set has no public RSA, EC or Ed25519 key for signatures".to_owned())
                }
                Err(reason) => Some(reason),
            };

            let since = fetched
                .failure
                .as_ref()
                .map_or_else(SystemTime::now, |failure| failure.since);
            fetched.failure = reason.map(|reason| FetchFailure { reason, since });
            if last_success.elapsed() > STALE_MAX {
                fetched.keys = Arc::default();
            }
        });

        sleep(PAUSE).await;
        let _ = timeout(lifetime - PAUSE, wanted.notified()).await;
    }
}

struct Document {
    keys: Arc<[Key]>,
    lifetime: Duration,
}

async fn fetch(client: &HttpClient, url: &str) -> Result<Document, String> {
    let request = Request::get(url)
        .header(ACCEPT, "application/jwk-set+json, application/json")
        .header(USER_AGENT, "weft");
    let request = request
        .body(Empty::<Bytes>::new())
        .map_err(|error| error.to_string())?;

    // The namespace's policy was checked at the deploy. Redirects are not followed, because they would bypass that check.
    let response = client
        .send(&AllowAll, request, Options::default())
        .await
        .map_err(|error| error.to_string())?;
    if response.status() != StatusCode::OK {
        return Err(format!("the server answered with {}", response.status()));
    }

    let max_age =
        items(response.headers(), CACHE_CONTROL).find_map(|item| item.strip_prefix("max-age=")?.parse().ok());
    // Object stores send a compressed file as it is, whatever the request accepts.
    let is_compressed = has_token(response.headers(), CONTENT_ENCODING, "gzip");
    let mut body = Limited::new(response.into_body(), DOCUMENT_LEN_MAX)
        .collect()
        .await
        .map_err(|error| error.to_string())?
        .to_bytes();
    if is_compressed {
        let mut plain = Vec::new();
        let mut reader = flate2::read::GzDecoder::new(&body[..]).take(DOCUMENT_LEN_MAX as u64);
        reader
            .read_to_end(&mut plain)
            .map_err(|error| error.to_string())?;
        body = plain.into();
    }

    let document: Value = serde_json::from_slice(body.trim_prefix("\u{feff}".as_bytes())).unwrap_or_default();
    let keys = document["keys"].as_array().ok_or("the response is not JSON with a list of `keys`; an OpenID configuration names the right URL as `jwks_uri`")?;
    if keys.len() > KEYS_MAX {
        return Err(format!("the set has more than {KEYS_MAX} keys"));
    }

    Ok(Document {
        keys: keys.iter().filter_map(Key::read).collect(),
        lifetime: max_age
            .map_or(REFRESH_MAX, Duration::from_secs)
            .clamp(REFRESH_MIN, REFRESH_MAX),
    })
}
