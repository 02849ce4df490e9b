//! The actor's `secrets` in the manifest.
//!
//! ```no_run
//! let key = weft_sdk::secrets::get("mail-key")?;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

use crate::host::wasmcloud::secrets::reveal::reveal;
use crate::host::wasmcloud::secrets::store::{self, SecretValue, SecretsError};
use crate::{ErrorKind, StoreError, host};

/// Returns a secret, which must be UTF-8. Fails with [`ErrorKind::NotFound`] if the actor has no such secret.
pub fn get(key: &str) -> Result<String, StoreError> {
    String::from_utf8(get_bytes(key)?)
        .map_err(|_| StoreError::conversion(format_args!("the secret `{key}` is not UTF-8")))
}

/// Like [`get`], but returns bytes.
pub fn get_bytes(key: &str) -> Result<Vec<u8>, StoreError> {
    host::require()?;
    let secret = store::get(key).map_err(|error| match error {
        SecretsError::NotFound => StoreError::new(
            ErrorKind::NotFound,
            format_args!("the actor has no secret `{key}`: add that key to its `secrets` in the manifest"),
        ),
        SecretsError::Upstream(text) | SecretsError::Io(text) => {
            StoreError::new(ErrorKind::Unavailable, text)
        }
    })?;
    Ok(match reveal(&secret) {
        SecretValue::String(text) => text.into_bytes(),
        SecretValue::Bytes(bytes) => bytes,
    })
}
