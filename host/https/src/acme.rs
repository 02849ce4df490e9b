//! Carries the requests of `instant-acme` over the host's HTTP client.
//!
//! That library drops `Retry-After` from errors, reads bodies of any length, and panics on an invalid URL in a directory
//! and on a very large `Retry-After`. This transport covers these cases.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse};
use parking_lot::Mutex;
use weft_capabilities::error_chain;
use weft_compose::https::HttpsRecord;
use weft_compose::key;
use weft_http::{AllowAll, HttpClient, Options};

use crate::error::Result;
use crate::keys::Keys;
use crate::plan::WEEK_S;

/// A chain of three RSA certificates has about 6 KiB.
const ANSWER_LEN_MAX: usize = 32 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The head of the answer to the latest request.
#[derive(Clone, Copy, Default)]
pub(crate) struct LastAnswer {
    pub(crate) status: Option<StatusCode>,
    pub(crate) retry_after_s: Option<u64>,
}

/// The transport for one sequence of requests.
#[derive(Clone)]
pub(crate) struct Transport {
    http: HttpClient,
    last: Arc<Mutex<LastAnswer>>,
}

impl Transport {
    pub(crate) fn new(http: &HttpClient) -> Self {
        Self {
            http: http.clone(),
            last: Arc::default(),
        }
    }

    pub(crate) fn last_answer(&self) -> LastAnswer {
        *self.last.lock()
    }

    pub(crate) fn builder(&self, directory: &str) -> Result<AccountBuilder> {
        if !is_https_url(directory) {
            return Err(crate::Error::Refused(format!(
                "the directory must be an https:// URL, such as {}",
                weft_api::DEFAULT_ACME_DIRECTORY
            )));
        }
        Ok(Account::builder_with_http(Box::new(self.clone())))
    }

    /// Reads the authority's directory, and returns the lattice's account.
    pub(crate) async fn account(&self, https: &HttpsRecord, keys: &Keys) -> Result<Account> {
        let key = keys.open(key::HTTPS, &https.key)?;
        let builder = self.builder(&https.directory)?;

        Ok(builder
            .from_parts(https.account.clone(), key, https.directory.clone())
            .await?)
    }

    async fn exchange(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> std::result::Result<BytesResponse, instant_acme::Error> {
        *self.last.lock() = LastAnswer::default();
        let (head, body) = request.into_parts();
        let is_signed = head.method == Method::POST;
        let Ok(body) = body.collect().await;
        let request = Request::from_parts(head, Full::new(body.to_bytes()));

        let sent = self.http.send(&AllowAll, request, Options::default()).await;
        let (mut parts, body) = sent.map_err(|error| failure(error_chain(&error)))?.into_parts();
        let retry_after_s = retry_after_s(&parts.headers);
        *self.last.lock() = LastAnswer {
            status: Some(parts.status),
            retry_after_s,
        };
        // The library needs this header for renewal information. Callers take its value from `last_answer`.
        parts.headers.insert(RETRY_AFTER, 0.into());

        let body = Limited::new(body, ANSWER_LEN_MAX)
            .collect()
            .await
            .map_err(instant_acme::Error::Other)?
            .to_bytes();
        let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        if !(parts.status.is_success() || is_signed && document["type"].is_string()) {
            return Err(failure(format!("it answered {}", parts.status)));
        }
        if document.is_array()
            || document["newNonce"]
                .as_str()
                .is_some_and(|url| !is_https_url(url))
        {
            return Err(failure("its directory is invalid".to_owned()));
        }

        Ok(BytesResponse {
            parts,
            body: Box::new(body),
        })
    }
}

impl instant_acme::HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, std::result::Result<BytesResponse, instant_acme::Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let answer = tokio::time::timeout(REQUEST_TIMEOUT, transport.exchange(request)).await;
            answer.map_err(|_| {
                failure(format!(
                    "it did not answer within {} s",
                    REQUEST_TIMEOUT.as_secs()
                ))
            })?
        })
    }
}

fn failure(reason: String) -> instant_acme::Error {
    instant_acme::Error::Other(reason.into())
}

fn is_https_url(text: &str) -> bool {
    text.parse::<Uri>()
        .is_ok_and(|url| url.scheme_str() == Some("https"))
}

/// The seconds that `Retry-After` asks for, up to a week, which is the longest period of Let's Encrypt's limits.
fn retry_after_s(headers: &HeaderMap) -> Option<u64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || {
        let left = httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok()?;
        Some(left.as_secs() + 1)
    };

    text.parse()
        .ok()
        .or_else(until_date)
        .map(|seconds| seconds.min(WEEK_S))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_read_as_seconds_or_as_a_date_and_is_bounded() {
        let read = |text: &str| retry_after_s(&HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]));

        assert_eq!(read("120"), Some(120));
        assert_eq!(read(&u64::MAX.to_string()), Some(WEEK_S));
        assert_eq!(read("Fri, 31 Dec 9999 23:59:59 GMT"), Some(WEEK_S));
        assert_eq!(read("Thu, 01 Jan 1970 00:00:00 GMT"), None);
        assert_eq!(read("soon"), None);
    }
}
