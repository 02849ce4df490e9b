//! Translates the cloud clients' errors.

use weft_capabilities::{BlobError, find_cause};
use weft_http::HttpError;

use super::client::Denied;

/// The error for the caller. A missing object may also mean that its container is missing: callers check that
/// themselves.
pub(super) fn of(error: object_store::Error) -> BlobError {
    use object_store::Error as Cloud;
    match error {
        Cloud::NotFound { .. } => BlobError::NoSuchObject,
        Cloud::AlreadyExists { .. } => BlobError::ContainerExists,
        Cloud::PermissionDenied { .. } | Cloud::Unauthenticated { .. } => BlobError::AccessDenied,
        // A request that got no response means that the store is unavailable. Other failures become `Backend` errors.
        error if find_cause::<Denied>(&error).is_some() => BlobError::AccessDenied,
        error => match find_cause::<HttpError>(&error) {
            Some(why) => BlobError::Unavailable(why.to_string()),
            None => BlobError::Backend(Box::new(error)),
        },
    }
}
