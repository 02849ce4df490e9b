//! The actor's `config` in the manifest.
//!
//! ```no_run
//! let title = weft_sdk::config::get("title")?.unwrap_or_default();
//! let nights_max: u32 = weft_sdk::config::parse("nights-max")?.unwrap_or(30);
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use crate::host::wasi::config::store;
use crate::{StoreError, host};

/// Returns the value of a key, or `None` if the manifest does not set it.
pub fn get(key: &str) -> Result<Option<String>, StoreError> {
    host::require()?;
    store::get(key).map_err(StoreError::other)
}

/// Like [`get`], but parses the value.
pub fn parse<T: FromStr<Err: Display>>(key: &str) -> Result<Option<T>, StoreError> {
    let parsed = get(key)?.map(|text| text.parse()).transpose();
    parsed.map_err(|error| {
        StoreError::conversion(format_args!(
            "`{key}` in the actor's `config` is invalid: {error}"
        ))
    })
}

/// Returns all keys and values that the manifest sets.
pub fn all() -> Result<BTreeMap<String, String>, StoreError> {
    host::require()?;
    let pairs = store::get_all().map_err(StoreError::other)?.into_iter();
    Ok(pairs.filter(|(key, _)| !key.starts_with("weft.link.")).collect())
}
