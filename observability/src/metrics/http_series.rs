//! The request durations of one actor by method, status, scheme and route, recorded without a lock.
//!
//! Owns the bound on their number. Must not know names of attributes, nor which actor they belong to.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use super::buckets::CALL_NANOS;
use super::instrument::Histogram;
use crate::attributes::HTTP_METHOD_OTHER;

/// The number of series in one table. Bounded because guests choose their status codes.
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

/// The attributes of a request that are known before its response.
#[derive(Debug, Clone, Copy)]
pub struct HttpRequest {
    method: u8,
    is_secure: bool,
}

impl HttpRequest {
    pub fn new(method: &http::Method, is_secure: bool) -> Self {
        Self {
            method: known_method(method) as u8,
            is_secure,
        }
    }

    pub(super) fn method(self) -> &'static str {
        METHODS[usize::from(self.method)]
    }

    /// The value of the attribute `url.scheme`, for spans too.
    pub fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// The status of a request whose client has gone before the response.
pub const NO_STATUS: u16 = 0;

/// Identifies a series.
#[derive(Clone, Copy)]
pub(super) struct HttpKey {
    pub(super) request: HttpRequest,
    pub(super) status: u16,
    /// The position of the route among the actor's routes.
    pub(super) route: u8,
}

impl HttpKey {
    fn packed(self) -> u32 {
        let [high, low] = self.status.to_be_bytes();
        let request = self.request.method << 1 | u8::from(self.request.is_secure);
        KEY_SET | u32::from_be_bytes([request, self.route, high, low])
    }

    fn unpacked(key: u32) -> Self {
        let [request, route, high, low] = (key & !KEY_SET).to_be_bytes();
        Self {
            request: HttpRequest {
                method: request >> 1,
                is_secure: request & 1 == 1,
            },
            status: u16::from_be_bytes([high, low]),
            route,
        }
    }
}

/// A table of series. Entries are taken from the front, and never released.
pub(super) struct HttpSeries {
    /// The packed keys; zero from the first free entry on.
    keys: [AtomicU32; HTTP_SERIES_PER_ACTOR_MAX],
    series: [Histogram; HTTP_SERIES_PER_ACTOR_MAX],
}

const KEY_SET: u32 = 1 << 31;

impl Default for HttpSeries {
    fn default() -> Self {
        Self {
            keys: [const { AtomicU32::new(0) }; HTTP_SERIES_PER_ACTOR_MAX],
            series: [const { Histogram::new(CALL_NANOS) }; HTTP_SERIES_PER_ACTOR_MAX],
        }
    }
}

impl HttpSeries {
    /// The histogram of a series, unless the table is full. Relaxed ordering is enough: a key only says which series owns the entry,
    /// and the histogram there synchronizes itself.
    pub(super) fn of(&self, key: HttpKey) -> Option<&Histogram> {
        let key = key.packed();
        for (place, histogram) in self.keys.iter().zip(&self.series) {
            let owner = match place.load(Ordering::Relaxed) {
                0 => match place.compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed) {
                    Ok(_) => key,
                    Err(faster) => faster,
                },
                owner => owner,
            };
            if owner == key {
                return Some(histogram);
            }
        }
        None
    }

    /// The number of requests with each status.
    pub(super) fn counts_by_status(&self) -> BTreeMap<u16, u64> {
        let mut counts = BTreeMap::new();
        for (key, histogram) in self.series() {
            let count: u64 = histogram.value().map_or(0, |value| value.buckets.iter().sum());
            *counts.entry(key.status).or_default() += count;
        }
        counts
    }

    /// Each series with its histogram.
    pub(super) fn series(&self) -> impl Iterator<Item = (HttpKey, &Histogram)> {
        let keys = self
            .keys
            .iter()
            .map(|key| key.load(Ordering::Relaxed))
            .take_while(|key| *key != 0);
        keys.map(HttpKey::unpacked).zip(&self.series)
    }
}
