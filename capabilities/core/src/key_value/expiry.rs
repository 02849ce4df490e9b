//! Keys with their own time to live (TTL), and the conditional writes that locks need.
//!
//! [`KeyUpdate::decide`] defines the effect of each update, for the backends that apply updates in this process.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::{Bucket, KeyValue, KeyValueError, at_most, check_value};

/// The longest TTL of a key: ten years.
pub const TTL_MAX: Duration = Duration::from_secs(315_360_000);
/// The error message of a backend that does not support a TTL for each key.
pub const CANNOT_EXPIRE: &str = "this provider can't expire single keys";
/// The error message for a guest's TTL of zero, which means "never expires" in some stores and "expires now" in others.
pub const ZERO_TTL: &str = "a TTL must be at least 1 ms; to store a key permanently, set it without a TTL";

/// An atomic change of one key that involves the key's TTL.
///
/// A TTL has a resolution of one millisecond. A TTL of zero counts as one millisecond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyUpdate {
    /// Sets the value and the TTL.
    Set {
        /// The new value.
        value: Bytes,
        /// The new TTL.
        ttl: Duration,
    },
    /// Sets the value and the TTL, if the key has the expected value.
    Swap {
        /// The value that the key must have, or `None` if the key must not exist.
        expected: Option<Bytes>,
        /// The new value.
        new: Bytes,
        /// The new TTL.
        ttl: Duration,
    },
    /// Adds to a number. A key that already has a TTL keeps it, so a counter expires `ttl` after its first increment.
    Increment {
        /// The amount to add.
        delta: i64,
        /// The TTL for a key that has none.
        ttl: Duration,
    },
    /// Sets the TTL of a key, if the key exists.
    Expire {
        /// The new TTL.
        ttl: Duration,
    },
    /// Deletes the key, if it has the expected value.
    DeleteIf {
        /// The value that the key must have.
        expected: Bytes,
    },
}

/// The outcome of a [`KeyUpdate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Updated {
    /// The key was changed.
    Done,
    /// Nothing was changed, because the update's condition did not hold.
    Skipped,
    /// The key was incremented, and contains this sum.
    Sum(i64),
}

impl Updated {
    /// The sum of a [`KeyUpdate::Increment`].
    ///
    /// # Errors
    /// [`KeyValueError::Backend`] if the backend returned another outcome.
    pub fn sum(self) -> Result<i64, KeyValueError> {
        match self {
            Self::Sum(sum) => Ok(sum),
            Self::Done | Self::Skipped => Err(KeyValueError::Backend(
                "the backend returned no sum for an increment".into(),
            )),
        }
    }
}

/// The TTL that a write gives to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// The key has no TTL of its own. The TTL of the store applies, if the store has one.
    Default,
    /// The key keeps its own TTL. A key without one gets [`Expiry::Default`].
    Keep,
    /// The key expires after this time.
    After(Duration),
}

/// The write that a [`KeyUpdate`] requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// The key stays as it is.
    Nothing,
    /// The key gets this value.
    Put(Bytes, Expiry),
    /// The key is deleted.
    Delete,
}

impl KeyUpdate {
    /// The TTL in the update, if it has one.
    pub fn ttl(&self) -> Option<Duration> {
        match self {
            Self::Set { ttl, .. }
            | Self::Swap { ttl, .. }
            | Self::Increment { ttl, .. }
            | Self::Expire { ttl } => Some(*ttl),
            Self::DeleteIf { .. } => None,
        }
    }

    /// The number of bytes in the update's values.
    pub fn values_len(&self) -> usize {
        match self {
            Self::Set { value, .. } | Self::DeleteIf { expected: value } => value.len(),
            Self::Swap { expected, new, .. } => new.len() + expected.as_ref().map_or(0, Bytes::len),
            Self::Increment { .. } | Self::Expire { .. } => 0,
        }
    }

    /// Checks the values and the TTL against the limits. `store_ttl` is the TTL that the store applies to all keys. No key
    /// can outlive it.
    ///
    /// # Errors
    /// [`KeyValueError::TooLarge`].
    pub fn check(&self, store_ttl: Option<Duration>) -> Result<(), KeyValueError> {
        match self {
            Self::Set { value, .. } | Self::DeleteIf { expected: value } => check_value(value)?,
            Self::Swap { expected, new, .. } => expected
                .iter()
                .chain([new])
                .try_for_each(|value| check_value(value))?,
            Self::Increment { .. } | Self::Expire { .. } => {}
        }
        let seconds = |ttl: Duration| usize::try_from(ttl.as_millis().div_ceil(1_000)).unwrap_or(usize::MAX);
        let ttl = self.ttl().unwrap_or_default();
        at_most(TTL_LIMIT, seconds(ttl), seconds(store_ttl.unwrap_or(TTL_MAX)))
    }

    /// Decides what to write to `key`, which now has the value `current`. `has_ttl` says whether it has its own TTL.
    ///
    /// # Errors
    /// [`KeyValueError::NotANumber`] or [`KeyValueError::OutOfRange`].
    pub fn decide(
        &self,
        key: &str,
        current: Option<Bytes>,
        has_ttl: bool,
    ) -> Result<(Action, Updated), KeyValueError> {
        let after = |ttl: &Duration| Expiry::After(Duration::from_millis(millis(*ttl)));
        let put = |value: Bytes, ttl| (Action::Put(value, after(ttl)), Updated::Done);
        Ok(match (self, current) {
            (Self::Set { value, ttl }, _) => put(value.clone(), ttl),
            (Self::Swap { expected, new, ttl }, current) if *expected == current => put(new.clone(), ttl),
            (Self::Expire { ttl }, Some(value)) => put(value, ttl),
            (Self::DeleteIf { expected }, Some(value)) if *expected == value => {
                (Action::Delete, Updated::Done)
            }
            (Self::Increment { delta, ttl }, current) => {
                let sum = add(key, current.as_deref(), *delta)?;
                let expiry = if has_ttl { Expiry::Keep } else { after(ttl) };
                (Action::Put(sum.to_string().into(), expiry), Updated::Sum(sum))
            }
            (Self::Swap { .. } | Self::Expire { .. } | Self::DeleteIf { .. }, _) => {
                (Action::Nothing, Updated::Skipped)
            }
        })
    }
}

/// The name of the limit on TTLs in [`KeyValueError::TooLarge`].
pub const TTL_LIMIT: &str = "TTL in seconds";

/// A TTL in whole milliseconds, rounded up, and at least one.
pub fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000))
        .unwrap_or(u64::MAX)
        .max(1)
}

/// Adds `delta` to the decimal number in the value of `key`. A missing value counts as 0.
///
/// # Errors
/// [`KeyValueError::NotANumber`] or [`KeyValueError::OutOfRange`].
pub fn add(key: &str, value: Option<&[u8]>, delta: i64) -> Result<i64, KeyValueError> {
    let number: i64 = match value {
        None => 0,
        Some(value) => std::str::from_utf8(value)
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| KeyValueError::NotANumber { key: key.to_owned() })?,
    };
    number
        .checked_add(delta)
        .ok_or_else(|| KeyValueError::OutOfRange { key: key.to_owned() })
}

/// Whether the message of a [`KeyValueError::Unavailable`] refuses a TTL, and reports no outage. Providers match on the
/// variants of that type, so it can't get a variant for such errors.
pub(super) fn is_refusal(message: &str) -> bool {
    message.starts_with(CANNOT_EXPIRE) || message == ZERO_TTL
}

/// The value of a key, and the time that the key had left when it was read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TimedValue {
    /// `None` if the key does not exist.
    pub value: Option<Bytes>,
    /// When the key's own TTL ends.
    pub expires: Option<Instant>,
}

impl TimedValue {
    /// A value that has `time_left` now.
    pub fn new(value: Option<Bytes>, time_left: Option<Duration>) -> Self {
        Self {
            value,
            expires: time_left.and_then(|left| Instant::now().checked_add(left)),
        }
    }
}

pub(super) async fn read_in_two_steps<S: KeyValue + ?Sized>(
    store: &S,
    bucket: &Bucket,
    keys: &[String],
) -> Result<Vec<TimedValue>, KeyValueError> {
    // The TTLs are read first. A key that expired between the two reads would otherwise be copied without its TTL.
    let times = match store.time_left(bucket, keys).await {
        Err(error) if error.is_cannot_expire() => vec![None; keys.len()],
        left => left?,
    };
    let times = Vec::from_iter(times.into_iter().map(|left| TimedValue::new(None, left)));

    let values = match (store.get_many(bucket, keys).await, keys) {
        (Err(KeyValueError::TooLarge { .. }), [key]) => vec![store.get(bucket, key).await?],
        (values, _) => values?,
    };
    if (times.len(), values.len()) != (keys.len(), keys.len()) {
        return Err(KeyValueError::Backend(
            "the store did not answer for every key of a batch".into(),
        ));
    }

    let both = times.into_iter().zip(values);
    Ok(both.map(|(time, value)| TimedValue { value, ..time }).collect())
}

impl KeyValueError {
    /// The error of a backend that does not support a TTL for each key. `reason` completes the message.
    pub fn cannot_expire(reason: &str) -> Self {
        Self::Unavailable(format!("{CANNOT_EXPIRE}: {reason}"))
    }

    /// Whether the backend does not support a TTL for each key.
    pub fn is_cannot_expire(&self) -> bool {
        matches!(self, Self::Unavailable(message) if message.starts_with(CANNOT_EXPIRE))
    }
}
