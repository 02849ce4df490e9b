//! The bindings of the host's interfaces.

use crate::{ErrorKind, StoreError};

wit_bindgen::generate!({
    world: "weft:rust-sdk/sdk",
    with: {
        "wasi:io/error@0.2.12": wasip2::io::error,
        "wasi:io/poll@0.2.12": wasip2::io::poll,
        "wasi:io/streams@0.2.12": wasip2::io::streams,
    },
    additional_derives: [PartialEq],
    generate_all,
});

/// Whether the code runs in an actor. Elsewhere, a call of an import aborts the process.
pub(crate) const IS_PRESENT: bool = cfg!(target_family = "wasm");
pub(crate) const ABSENT: &str =
    "a unit test has no host: test stores and requests through WEFT_URL with `weft test`";

/// Fails unless the code runs in an actor.
pub(crate) fn require() -> Result<(), StoreError> {
    if IS_PRESENT {
        Ok(())
    } else {
        Err(StoreError::new(ErrorKind::Unavailable, ABSENT))
    }
}

/// Converts a duration to whole milliseconds. It rounds up, so that a short duration does not become zero.
pub(crate) fn millis(duration: std::time::Duration) -> u64 {
    duration
        .as_nanos()
        .div_ceil(1_000_000)
        .try_into()
        .unwrap_or(u64::MAX)
}
