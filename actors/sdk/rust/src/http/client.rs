//! Sends HTTP requests, with the method names of reqwest.

use std::fmt::{self, Display};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use wstd::future::FutureExt as _;
use wstd::http::{Client, ErrorCode};

use super::{Body, HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use crate::host;

/// Begins a request. Redirects are not followed, and bodies are not decompressed. A user and a password in the URL are sent in the
/// header `Authorization`.
pub fn request(method: Method, url: impl AsRef<str>) -> RequestBuilder {
    let uri = url
        .as_ref()
        .parse::<Uri>()
        .ok()
        .filter(|uri| uri.scheme().is_some());
    let request = uri.map(|uri| {
        let mut request = Request::new(Body::empty());
        (*request.method_mut(), *request.uri_mut()) = (method, uri);
        request
    });
    let invalid =
        || RequestError::new("the URL must be absolute, and its special characters must be percent-encoded");
    RequestBuilder {
        request: request.ok_or_else(invalid),
        timeout: None,
    }
}

/// Begins a GET request.
pub fn get(url: impl AsRef<str>) -> RequestBuilder {
    request(Method::GET, url)
}

/// Begins a POST request.
pub fn post(url: impl AsRef<str>) -> RequestBuilder {
    request(Method::POST, url)
}

/// Begins a PUT request.
pub fn put(url: impl AsRef<str>) -> RequestBuilder {
    request(Method::PUT, url)
}

/// Begins a PATCH request.
pub fn patch(url: impl AsRef<str>) -> RequestBuilder {
    request(Method::PATCH, url)
}

/// Begins a DELETE request.
pub fn delete(url: impl AsRef<str>) -> RequestBuilder {
    request(Method::DELETE, url)
}

/// A request that has not been sent. [`send`](Self::send) returns the first error of the other methods.
#[derive(Debug)]
#[must_use = "a request does nothing until it is sent"]
pub struct RequestBuilder {
    request: Result<Request<Body>, RequestError>,
    timeout: Option<Duration>,
}

impl RequestBuilder {
    fn edit(mut self, change: impl FnOnce(&mut Request<Body>) -> Result<(), RequestError>) -> Self {
        self.request = self
            .request
            .and_then(|mut request| change(&mut request).map(|()| request));
        self
    }

    /// Adds a header. The host sets the headers of the connection, such as `Host` and `Connection`.
    pub fn header(self, name: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        self.edit(|request| {
            let invalid = || RequestError::new(format_args!("the header {:?} is invalid", name.as_ref()));
            let header = name.as_ref().parse::<HeaderName>().map_err(|_| invalid())?;
            let value = HeaderValue::from_bytes(value.as_ref()).map_err(|_| invalid())?;
            request
                .headers_mut()
                .try_append(header, value)
                .map_err(RequestError::new)?;
            Ok(())
        })
    }

    /// Adds the header `Authorization` with a bearer token.
    pub fn bearer_auth(self, token: impl Display) -> Self {
        self.header("authorization", format!("Bearer {token}"))
    }

    /// Encodes a struct, a map or a list of pairs, and appends it to the query of the URL.
    pub fn query(self, params: &(impl Serialize + ?Sized)) -> Self {
        self.edit(|request| {
            let encoded = serde_urlencoded::to_string(params).map_err(RequestError::new)?;
            if !encoded.is_empty() {
                let separator = if request.uri().query().is_some() { '&' } else { '?' };
                let url = format!("{}{separator}{encoded}", request.uri());
                *request.uri_mut() = url.parse().map_err(RequestError::new)?;
            }
            Ok(())
        })
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Body>) -> Self {
        self.edit(|request| {
            *request.body_mut() = body.into();
            Ok(())
        })
    }

    /// Sets the body to `value` in JSON.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Self {
        self.encoded("application/json", serde_json::to_string(value))
    }

    /// Sets the body to the fields of `value`, encoded like an HTML form.
    pub fn form(self, value: &(impl Serialize + ?Sized)) -> Self {
        self.encoded(
            "application/x-www-form-urlencoded",
            serde_urlencoded::to_string(value),
        )
    }

    fn encoded(self, media_type: &'static str, body: Result<String, impl Display>) -> Self {
        self.edit(|request| {
            *request.body_mut() = body.map_err(RequestError::new)?.into();
            request
                .headers_mut()
                .entry("content-type")
                .or_insert(HeaderValue::from_static(media_type));
            Ok(())
        })
    }

    /// Limits the time from [`send`](Self::send) until the response's body has been read.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sends the request, and waits for the head of the response. A status such as 404 is not an error.
    pub async fn send(self) -> Result<Answer, RequestError> {
        let mut request = self.request?;
        if !host::IS_PRESENT {
            return Err(RequestError::new(host::ABSENT));
        }

        super::remove_connection_headers(request.headers_mut());
        super::credentials::move_to_header(&mut request).map_err(RequestError::new)?;
        // Some servers reject a POST without a length.
        let needs_length = [Method::POST, Method::PUT, Method::PATCH].contains(request.method());
        if let Some(len) = request
            .body()
            .content_length()
            .filter(|len| *len > 0 || needs_length)
        {
            request.headers_mut().insert("content-length", len.into());
        }

        let only_reads = request.method().is_safe();
        let deadline = self
            .timeout
            .and_then(|timeout| Instant::now().checked_add(timeout));
        let response = until(deadline, Client::new().send(request)).await?;
        Ok(Answer {
            response,
            deadline,
            only_reads,
        })
    }
}

async fn until<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = wstd::http::Result<T>>,
) -> Result<T, RequestError> {
    let result = match deadline {
        None => work.await,
        Some(deadline) => {
            let left = wstd::time::Duration::from(deadline.saturating_duration_since(Instant::now()));
            work.timeout(left)
                .await
                .unwrap_or_else(|_| Err(ErrorCode::HttpResponseTimeout.into()))
        }
    };
    result.map_err(|error| match error.downcast_ref() {
        Some(ErrorCode::HttpRequestDenied | ErrorCode::DestinationIpProhibited) => RequestError::new(
            "it was denied: add its server to `allow` of the link wasi:http/outgoing-handler",
        ),
        Some(
            ErrorCode::DnsTimeout
            | ErrorCode::ConnectionTimeout
            | ErrorCode::ConnectionReadTimeout
            | ErrorCode::ConnectionWriteTimeout
            | ErrorCode::HttpResponseTimeout,
        ) => RequestError {
            is_timeout: true,
            ..RequestError::new("it timed out")
        },
        _ => RequestError::new(format_args!("{error:#}")),
    })
}

/// The response to an outgoing request.
#[derive(Debug)]
pub struct Answer {
    response: Response<Body>,
    deadline: Option<Instant>,
    /// Whether the request has a method like `GET`.
    only_reads: bool,
}

impl Answer {
    /// Returns the status.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Returns the headers.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Fails if the status is 400 or higher. It also fails if a request that writes, such as a `POST`, gets the status 301, 307 or
    /// 308, because the server has then not processed the request.
    pub fn error_for_status(self) -> Result<Self, RequestError> {
        let status = self.status();
        let advice = match status.as_u16() {
            301 | 307 | 308 if !self.only_reads => {
                ", and redirects are not followed: send the request to the URL in the header `Location`"
            }
            ..400 => return Ok(self),
            _ => "",
        };

        Err(RequestError {
            status: Some(status),
            ..RequestError::new(format_args!("the server responded with {status}{advice}"))
        })
    }

    /// Reads the whole body.
    pub async fn bytes(mut self) -> Result<Vec<u8>, RequestError> {
        let bytes = until(self.deadline, self.response.body_mut().bytes_contents()).await?;
        drop(self);
        Ok(bytes.into())
    }

    /// Reads the whole body, which must be UTF-8.
    pub async fn text(self) -> Result<String, RequestError> {
        String::from_utf8(self.bytes().await?).map_err(|_| RequestError::new("the response is not UTF-8"))
    }

    /// Reads the whole body, and parses it as JSON.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, RequestError> {
        let status = self.status();
        let bytes = self.bytes().await?;
        // Some servers send a byte order mark, which JSON does not allow.
        serde_json::from_slice(bytes.trim_prefix(b"\xef\xbb\xbf")).map_err(|error| {
            RequestError::new(format_args!(
                "the response with the status {status} is not the expected JSON: {error}"
            ))
        })
    }

    /// Returns the response with its unread body, to which the timeout does not apply.
    pub fn into_inner(self) -> Response<Body> {
        self.response
    }
}

/// Passes the response on, and streams its body.
#[cfg(feature = "axum")]
impl axum::response::IntoResponse for Answer {
    fn into_response(self) -> axum::response::Response {
        self.response
            .map(|body| axum::body::Body::new(body.into_boxed_body()))
    }
}

/// The failure of an outgoing request.
#[derive(Debug, Clone)]
pub struct RequestError {
    reason: String,
    is_timeout: bool,
    status: Option<StatusCode>,
}

impl RequestError {
    fn new(reason: impl Display) -> Self {
        Self {
            reason: reason.to_string(),
            is_timeout: false,
            status: None,
        }
    }

    /// Whether the request has exceeded its own timeout, or a timeout of the host.
    pub fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// Returns the status, if the error comes from [`Answer::error_for_status`].
    pub fn status(&self) -> Option<StatusCode> {
        self.status
    }
}

impl Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the request failed: {}", self.reason)
    }
}

impl std::error::Error for RequestError {}

/// Reports the error to the host, and returns a fixed text for the caller.
impl From<RequestError> for String {
    #[track_caller]
    fn from(error: RequestError) -> Self {
        Self::from(crate::Error::from(error))
    }
}
