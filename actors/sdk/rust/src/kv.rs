//! The key-value store of the actor's link `wasi:keyvalue`.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! let carts = weft_sdk::kv::open("carts")?;
//! carts.set_json("ada", &["rug"])?;
//! let cart: Option<Vec<String>> = carts.get_json("ada")?;
//! let is_locked = carts.set_if_absent("lock", "my-random-id", Some(Duration::from_secs(30)))?;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::wasi::keyvalue::{atomics, batch, store};
use crate::host::weft::keyvalue::expiry;
use crate::host::{self, millis};
use crate::{ErrorKind, StoreError};

/// Opens a bucket, which is a group of keys. Most actors need only the bucket `default`.
pub fn open(name: &str) -> Result<Bucket, StoreError> {
    host::require()?;
    store::open(name).map(Bucket).map_err(failed)
}

/// A group of keys. A read returns `None` if the key does not exist.
#[derive(Debug)]
pub struct Bucket(store::Bucket);

impl Bucket {
    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.get(key).map_err(failed)
    }

    /// Returns the value of a key, which must be UTF-8.
    pub fn get_text(&self, key: &str) -> Result<Option<String>, StoreError> {
        let text = self.get(key)?.map(String::from_utf8).transpose();
        text.map_err(|_| StoreError::conversion("the value of the key is not UTF-8"))
    }

    /// Returns the value of a key, parsed as JSON.
    pub fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StoreError> {
        let parsed = self
            .get(key)?
            .map(|json| serde_json::from_slice(&json))
            .transpose();
        parsed.map_err(|error| {
            StoreError::conversion(format_args!(
                "the value of the key is not the expected JSON: {error}"
            ))
        })
    }

    /// Returns each of the `keys` that exists, with its value.
    pub fn get_many(&self, keys: &[String]) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        Ok(batch::get_many(&self.0, keys)
            .map_err(failed)?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Sets the value of a key, and removes its TTL.
    pub fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<(), StoreError> {
        self.0.set(key, value.as_ref()).map_err(failed)
    }

    /// Like [`set`](Self::set), with a value in JSON.
    pub fn set_json(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<(), StoreError> {
        self.set(key, serde_json::to_vec(value).map_err(StoreError::conversion)?)
    }

    /// Sets the value of a key, which expires after `ttl`.
    pub fn set_expiring(&self, key: &str, value: impl AsRef<[u8]>, ttl: Duration) -> Result<(), StoreError> {
        expiry::set(&self.0, key, value.as_ref(), millis(ttl)).map_err(failed)
    }

    /// Like [`set_expiring`](Self::set_expiring), with a value in JSON.
    pub fn set_json_expiring(
        &self,
        key: &str,
        value: &(impl Serialize + ?Sized),
        ttl: Duration,
    ) -> Result<(), StoreError> {
        self.set_expiring(
            key,
            serde_json::to_vec(value).map_err(StoreError::conversion)?,
            ttl,
        )
    }

    /// Sets a key only if it does not exist. Returns whether the key was set.
    pub fn set_if_absent(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Option<Duration>,
    ) -> Result<bool, StoreError> {
        expiry::set_if_absent(&self.0, key, value.as_ref(), ttl.map(millis)).map_err(failed)
    }

    /// Sets a key only if its value is `expected`. Returns whether the key was set.
    pub fn set_if_equal(
        &self,
        key: &str,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Option<Duration>,
    ) -> Result<bool, StoreError> {
        expiry::set_if_equal(&self.0, key, expected.as_ref(), value.as_ref(), ttl.map(millis)).map_err(failed)
    }

    /// Returns whether a key exists.
    pub fn exists(&self, key: &str) -> Result<bool, StoreError> {
        self.0.exists(key).map_err(failed)
    }

    /// Deletes a key. A missing key is not an error.
    pub fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.0.delete(key).map_err(failed)
    }

    /// Deletes a key only if its value is `expected`. Returns whether the key was deleted.
    pub fn delete_if_equal(&self, key: &str, expected: impl AsRef<[u8]>) -> Result<bool, StoreError> {
        expiry::delete_if_equal(&self.0, key, expected.as_ref()).map_err(failed)
    }

    /// Adds to a counter atomically, and returns the sum. A missing key counts as 0.
    pub fn increment(&self, key: &str, delta: u64) -> Result<u64, StoreError> {
        atomics::increment(&self.0, key, delta).map_err(failed)
    }

    /// Like [`increment`](Self::increment), for a counter that expires `ttl` after its first increment.
    pub fn increment_expiring(&self, key: &str, delta: i64, ttl: Duration) -> Result<i64, StoreError> {
        expiry::increment(&self.0, key, delta, millis(ttl)).map_err(failed)
    }

    /// Sets the TTL of a key. Returns whether the key exists.
    pub fn expire(&self, key: &str, ttl: Duration) -> Result<bool, StoreError> {
        expiry::expire(&self.0, key, millis(ttl)).map_err(failed)
    }

    /// Returns the time until a key expires, if it has a TTL.
    pub fn ttl(&self, key: &str) -> Result<Option<Duration>, StoreError> {
        Ok(expiry::time_left(&self.0, key)
            .map_err(failed)?
            .map(Duration::from_millis))
    }

    /// Lists all keys, and reads them one page at a time. A key can appear twice if others write meanwhile.
    pub fn keys(&self) -> impl Iterator<Item = Result<String, StoreError>> {
        let mut next = Some(None);
        let pages = std::iter::from_fn(move || {
            Some(match self.0.list_keys(next.take()?) {
                Ok(page) => {
                    next = page.cursor.map(Some);
                    page.keys.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(failed(error))],
            })
        });
        pages.flatten()
    }
}

fn failed(error: store::Error) -> StoreError {
    match error {
        store::Error::NoSuchStore => StoreError::new(
            ErrorKind::Unavailable,
            "the actor has no link to this store, or the name of the bucket is invalid",
        ),
        store::Error::AccessDenied => StoreError::new(ErrorKind::Denied, "the actor may not use this store"),
        store::Error::Other(text) => StoreError::other(text),
    }
}
