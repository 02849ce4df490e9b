//! The request durations of one actor by method and status, recorded without a lock.
//!
//! Owns the bound on their number. Must not know names of attributes, nor which actor they belong to.

use std::sync::atomic::{AtomicU32, Ordering};

use super::buckets::CALL_NANOS;
use super::instrument::Histogram;
use crate::attributes::HTTP_METHOD_OTHER;

/// The number of pairs of method and status that have series per actor. Bounded because guests choose their status
/// codes.
pub(super) const HTTP_SERIES_PER_ACTOR_MAX: usize = 64;

const METHODS: [&str; 10] = [
    "GET",
    "POST",
    "PUT",
    "DELETE",
    "HEAD",
    "OPTIONS",
    "PATCH",
    "CONNECT",
    "TRACE",
    HTTP_METHOD_OTHER,
];

/// The name of a method in metrics and spans.
pub fn method_name(method: &http::Method) -> &'static str {
    METHODS[known_method(method) as usize]
}

/// The index in [`METHODS`].
fn known_method(method: &http::Method) -> u32 {
    let known = METHODS.iter().position(|known| *known == method.as_str());
    known.unwrap_or(METHODS.len() - 1) as u32
}

/// The series of one actor by method and status. Entries are taken from the front, and never released.
pub(super) struct HttpSeries {
    /// `method << 16 | status | KEY_SET`; zero from the first free entry on.
    keys: [AtomicU32; HTTP_SERIES_PER_ACTOR_MAX],
    series: [Histogram; HTTP_SERIES_PER_ACTOR_MAX],
    overflow: Histogram,
}

const KEY_SET: u32 = 1 << 31;

impl Default for HttpSeries {
    fn default() -> Self {
        Self {
            keys: [const { AtomicU32::new(0) }; HTTP_SERIES_PER_ACTOR_MAX],
            series: [const { Histogram::new(CALL_NANOS) }; HTTP_SERIES_PER_ACTOR_MAX],
            overflow: Histogram::new(CALL_NANOS),
        }
    }
}

impl HttpSeries {
    /// The histogram of a pair, or the overflow. Relaxed ordering is enough: a key only says which pair owns the entry,
    /// and the histogram there synchronizes itself.
    pub(super) fn of(&self, method: &http::Method, status: u16) -> &Histogram {
        let key = KEY_SET | known_method(method) << 16 | u32::from(status);
        for (place, histogram) in self.keys.iter().zip(&self.series) {
            let owner = match place.load(Ordering::Relaxed) {
                0 => match place.compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed) {
                    Ok(_) => key,
                    Err(faster) => faster,
                },
                owner => owner,
            };
            if owner == key {
                return histogram;
            }
        }
        &self.overflow
    }

    /// Each pair with its histogram; `None` for the overflow.
    pub(super) fn series(&self) -> impl Iterator<Item = (Option<(&'static str, u16)>, &Histogram)> {
        let keys = self
            .keys
            .iter()
            .map(|key| key.load(Ordering::Relaxed))
            .take_while(|key| *key != 0);
        let pairs = keys.map(|key| Some((METHODS[((key & !KEY_SET) >> 16) as usize], key as u16)));
        pairs.zip(&self.series).chain([(None, &self.overflow)])
    }
}
