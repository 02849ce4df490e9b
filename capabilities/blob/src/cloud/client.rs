//! Connects the cloud clients through the platform's own HTTP client.

use std::fmt;
use std::path::Path;

use http::StatusCode;
use http_body_util::BodyExt;
use object_store::client::{
    HttpConnector, HttpError as CloudError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use weft_http::{AllowAll, HttpClient, HttpError, Options};

use super::open::OpenError;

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
        let sent = self.0.send(&AllowAll, request, Options::default()).await;
        let response = sent.map_err(told)?;
        // The cloud clients report a denial only for some requests. For a listing, they only report that it failed.
        if matches!(
            response.status(),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
        ) {
            return Err(CloudError::new(HttpErrorKind::Unknown, Denied(response.status())));
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(told))))
    }
}

/// The server did not accept the credentials, or denies them access.
#[derive(Debug, thiserror::Error)]
#[error("the server denied access with HTTP status {0}")]
pub(super) struct Denied(StatusCode);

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
