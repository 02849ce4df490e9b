//! Connects the cloud clients through the platform's own HTTP client.

use std::fmt;
use std::path::Path;

use http::StatusCode;
use http_body_util::BodyExt;
use http_body_util::Limited;
use object_store::client::{
    HttpConnector, HttpError as CloudError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use weft_http::{AllowAll, HttpClient, HttpError, Options};

use super::open::OpenError;
use super::reply::{Rejection, RequestKind, confirmed};

/// The longest confirmation. That of a bulk delete names 1,000 keys of up to 1 KiB, with XML's escapes.
const CONFIRMATION_BYTES_MAX: usize = 8 << 20;

/// Creates a client that trusts the system's certificate authorities, and those in `ca_file`.
pub(super) fn http(ca_file: Option<&Path>) -> Result<HttpClient, OpenError> {
    let roots = ca_file.map(weft_tls::read_certificates).transpose()?;
    Ok(HttpClient::new(roots.unwrap_or_default()))
}

/// Provides the cloud clients with connections.
pub(super) struct Connector(pub(super) HttpClient);

impl HttpConnector for Connector {
    fn connect(
        &self,
        _: &object_store::ClientOptions,
    ) -> object_store::Result<object_store::client::HttpClient> {
        Ok(object_store::client::HttpClient::new(Service(self.0.clone())))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

struct Service(HttpClient);

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Service")
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, CloudError> {
        let kind = RequestKind::of(&request);
        let sent = self.0.send(&AllowAll, request, Options::default()).await;
        let response = sent.map_err(told)?;
        if let Some(rejection) = kind.rejection(&response) {
            return Err(CloudError::new(HttpErrorKind::Unknown, rejection));
        }
        let response = response.map(|body| HttpResponseBody::new(body.map_err(told)));
        let (RequestKind::Confirmed(root), true) = (kind, response.status().is_success()) else {
            return Ok(response);
        };
        let (mut head, body) = response.into_parts();
        let body = Limited::new(body, CONFIRMATION_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| {
                let error = error.downcast::<CloudError>();
                error.map_or_else(
                    |_| CloudError::new(HttpErrorKind::Decode, Rejection::TooLong),
                    |error| *error,
                )
            })?;
        let body = body.to_bytes();
        let body = confirmed(&body, root).unwrap_or_else(|| {
            // The cloud clients retry the request, and then report the body.
            head.status = StatusCode::INTERNAL_SERVER_ERROR;
            body
        });
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Tells the cloud clients whether to retry: always if the request was not sent, and otherwise if it is idempotent.
fn told(error: HttpError) -> CloudError {
    let kind = match &error {
        HttpError::DnsError(_)
        | HttpError::ConnectionRefused
        | HttpError::DestinationUnavailable(_)
        | HttpError::ConnectionTimeout
        | HttpError::ConnectionLimitReached => HttpErrorKind::Connect,
        HttpError::ConnectionReadTimeout => HttpErrorKind::Timeout,
        HttpError::ConnectionTerminated => HttpErrorKind::Interrupted,
        _ => HttpErrorKind::Unknown,
    };
    CloudError::new(kind, error)
}
