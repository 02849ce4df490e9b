//! Encodes and decodes records, and checks the version of their format.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize as _, Deserializer, Serialize};

/// The version of all records, except for routes and subscriptions with certain options.
pub const VERSION: u32 = 1;

/// A stored value can't be decoded as a record.
#[derive(Debug, thiserror::Error)]
#[error("`{key}` in the control store can't be read")]
pub struct RecordError {
    /// Its key.
    pub key: String,
    source: serde_json::Error,
}

/// Reads the record at `key`.
///
/// # Errors
/// It is not a record of this kind, or one of a version that this build does not know.
pub fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, RecordError> {
    serde_json::from_slice(value).map_err(|source| RecordError {
        key: key.to_owned(),
        source,
    })
}

/// Encodes a record. Equal records produce identical bytes.
pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record's maps have string keys, and nothing else can fail")
}

/// Refuses records of a version that this build does not know.
pub(crate) fn known_version<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    version_up_to::<VERSION, D>(from)
}

/// Like [`known_version`], for a kind of record whose versions go up to `NEWEST`.
pub(crate) fn version_up_to<'de, const NEWEST: u32, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    match u32::deserialize(from)? {
        v if (VERSION..=NEWEST).contains(&v) => Ok(v),
        v => Err(D::Error::custom(format!(
            "the stored entry has format version {v}, but this host supports only version {NEWEST}: upgrade this host"
        ))),
    }
}
