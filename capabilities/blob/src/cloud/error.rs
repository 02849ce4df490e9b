//! Translates the cloud clients' errors.

use weft_capabilities::{BlobError, find_cause};
use weft_http::HttpError;

use super::reply::Rejection;

/// Whether `error` was caused by `rejection`.
pub(super) fn is(error: &object_store::Error, rejection: Rejection) -> bool {
    find_cause::<Rejection>(error) == Some(&rejection)
}

/// The error for the caller. A missing object may also mean that its container is missing: callers check that
/// themselves.
pub(super) fn of(error: object_store::Error) -> BlobError {
    use object_store::Error as Cloud;
    match error {
        Cloud::NotFound { .. } => BlobError::NoSuchObject,
        Cloud::AlreadyExists { .. } => BlobError::ContainerExists,
        Cloud::PermissionDenied { .. } | Cloud::Unauthenticated { .. } => BlobError::AccessDenied,
        // A request that got no response means that the store is unavailable. Other failures become `Backend` errors.
        error => match (find_cause::<Rejection>(&error), find_cause::<HttpError>(&error)) {
            (Some(Rejection::Denied(_)), _) => BlobError::AccessDenied,
            (Some(Rejection::Full), _) => BlobError::Full,
            (Some(Rejection::PartsDiscarded), _) => BlobError::Overloaded,
            (Some(why), _) => BlobError::Unavailable(why.to_string()),
            (None, Some(why)) => BlobError::Unavailable(why.to_string()),
            (None, None) => BlobError::Backend(Box::new(error)),
        },
    }
}
