//! Error responses of the admin API.
//!
//! Errors are problem documents (RFC 9457) with a `code` for programs. Unlike the responses of the ingress, they
//! include the cause, because the clients of this API are operators.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode, request};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use serde_json::json;
use weft_api::protocol::DETAIL;
use weft_capabilities::error_chain;
use weft_compose::fault::Fault;
use weft_compose::{FaultKind, Faults};
use weft_control_plane::deploy::DeployError;
use weft_lattice::control::{CommitError, ReadError};
use weft_runtime::artifact::ArtifactError;
use weft_secrets::SealError;

use super::body;

/// Longest parse error that is returned, in bytes: it may repeat the whole input.
const READ_ERROR_MAX: usize = 1 << 10;

/// A refusal or a failure.
#[derive(Debug)]
pub struct Problem {
    /// The status of the response.
    pub status: StatusCode,
    /// The kind of problem, for programs.
    pub code: &'static str,
    /// The explanation, for people.
    pub detail: String,
    /// Optional fields of the document.
    more: Box<weft_api::Problem>,
}

impl Problem {
    /// A problem without optional fields.
    pub fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            code,
            detail: detail.into(),
            more: Box::default(),
        }
    }

    /// The request itself is invalid.
    pub(crate) fn refused(kind: &FaultKind) -> Self {
        let status = match kind {
            FaultKind::NotDeployed(_)
            | FaultKind::UnknownLink { .. }
            | FaultKind::NotPlaced { .. }
            | FaultKind::UnknownActor { .. }
            | FaultKind::UnknownProvider { .. }
            | FaultKind::UnknownSecret(_) => StatusCode::NOT_FOUND,
            FaultKind::SecretVersion { .. } => StatusCode::CONFLICT,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Self::new(status, kind.code(), kind.to_string())
    }

    /// Reports the errors in a manifest, each with its line from `text` and a caret.
    pub(crate) fn faults(faults: &Faults, text: &str) -> Self {
        let listed = faults
            .listed
            .iter()
            .map(|Fault { span, kind, .. }| weft_api::Fault {
                code: kind.code().to_owned(),
                text: kind.to_string(),
                line: span.line as u64,
                column: span.column as u64,
                len: span.len as u64,
            });
        let listed = listed.collect();
        let more = faults.more as u64;
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "manifest", faults.render(text)).with(|document| {
            document.faults = Some(listed);
            document.more = Some(more);
        })
    }

    /// A change that was not made. `manifest` is the text of the manifest that was deployed, if any.
    pub(crate) fn of_change(error: &DeployError, manifest: &str) -> Self {
        let (status, code) = match error {
            DeployError::Faults(faults) => return Self::faults(faults, manifest),
            DeployError::Refused(kind) => return Self::refused(kind),
            DeployError::Artifact(error) => return error.into(),
            DeployError::Seal(error) => return error.into(),
            DeployError::Commit(CommitError::Conflict { .. }) | DeployError::Outdated { .. } => {
                (StatusCode::CONFLICT, "conflict")
            }
            DeployError::Abandoned { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "abandoned-store"),
            DeployError::LeavesData(_) => (StatusCode::UNPROCESSABLE_ENTITY, "leaves-data"),
            DeployError::NoRevision { .. } => (StatusCode::NOT_FOUND, "unknown-revision"),
            DeployError::Commit(CommitError::TooLarge { .. } | CommitError::EmptyKey) => {
                (StatusCode::UNPROCESSABLE_ENTITY, "too-large")
            }
            DeployError::Commit(
                CommitError::Unavailable(_) | CommitError::Unconfirmed | CommitError::Closed,
            )
            | DeployError::Read(ReadError::Unavailable(_)) => {
                (StatusCode::SERVICE_UNAVAILABLE, "control-store-unavailable")
            }
            DeployError::Commit(CommitError::Storage(_)) | DeployError::Read(_) | DeployError::Record(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, "control-store")
            }
        };
        Self::new(status, code, error_chain(error))
    }

    /// Sets optional fields of the document with `set`.
    pub(crate) fn with(mut self, set: impl FnOnce(&mut weft_api::Problem)) -> Self {
        set(&mut self.more);
        self
    }
}

/// Checks that the parameter `name` is between 1 and `max`, and returns its value.
pub(crate) fn up_to<N: Copy + PartialOrd + From<u8> + std::fmt::Display>(
    name: &str,
    number: N,
    max: N,
) -> Result<N, Problem> {
    if (N::from(1)..=max).contains(&number) {
        Ok(number)
    } else {
        Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "request",
            format!("`{name}` is {number}, expected 1 to {max}"),
        ))
    }
}

impl From<DeployError> for Problem {
    fn from(error: DeployError) -> Self {
        Self::of_change(&error, "")
    }
}

impl From<&ArtifactError> for Problem {
    fn from(error: &ArtifactError) -> Self {
        let (status, code) = match error {
            ArtifactError::Component(error) if !error.is_host_error() => {
                (StatusCode::UNPROCESSABLE_ENTITY, "component")
            }
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "artifact"),
        };
        Self::new(status, code, error_chain(error))
    }
}

impl From<&SealError> for Problem {
    fn from(error: &SealError) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "seal", error_chain(error))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let detail = HeaderValue::from_bytes(self.detail.as_bytes()).unwrap_or(HeaderValue::from_static(""));
        let document = weft_api::Problem {
            kind: "about:blank".to_owned(),
            title: self.status.canonical_reason().unwrap_or_default().to_owned(),
            status: self.status.as_u16(),
            code: self.code.to_owned(),
            detail: self.detail,
            ..*self.more
        };
        let text = format!("{}\n", json!(document));
        let mut response = (self.status, text).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if (1..=READ_ERROR_MAX).contains(&detail.len()) {
            headers.insert(DETAIL, detail);
        }
        response
    }
}

/// Extracts a part of a request's head. If that fails, the response is a [`Problem`].
pub(crate) struct Checked<E>(pub(crate) E);

impl<E, S> FromRequestParts<S> for Checked<E>
where
    E: FromRequestParts<S>,
    E::Rejection: std::fmt::Display,
    S: Send + Sync,
{
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut request::Parts, state: &S) -> Result<Self, Problem> {
        let extracted = E::from_request_parts(parts, state).await;
        extracted
            .map(Self)
            .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "request", cut(error.to_string())))
    }
}

/// A request's body as JSON, within [`body::JSON_LEN_MAX`].
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let bytes = body::read(request.into_body(), body::JSON_LEN_MAX).await?;
        serde_json::from_slice(&bytes).map(Self).map_err(|error| {
            let error = cut(error.to_string());
            let detail = format!(
                "the body does not match what this route accepts: {error}; /v1/openapi.json describes it"
            );
            Problem::new(StatusCode::BAD_REQUEST, "request", detail)
        })
    }
}

fn cut(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(READ_ERROR_MAX));
    error
}
