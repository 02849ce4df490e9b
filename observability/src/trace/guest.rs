//! Spans that guests record themselves, and the bounds on what is stored of them.

use std::ops::Range;
use std::time::Instant;

use super::Kind;
use crate::metrics::Value;
use crate::truncated;

/// The size limit for one span's attributes, events and links. It is small because the ring holds tens of thousands of
/// spans.
const DETAILS_BYTES_MAX: usize = 2 << 10;
/// The bytes that each attribute, event or link is charged in addition to its strings.
const ITEM_BYTES: usize = 48;
pub(super) const NAME_LEN_MAX: usize = 128;
const VALUE_LEN_MAX: usize = 512;

/// A span of a guest that has ended.
pub struct GuestSpan {
    pub id: u64,
    /// `None` for the span of its invocation.
    pub parent: Option<u64>,
    pub name: String,
    pub kind: Kind,
    pub time: Range<Instant>,
    pub error: Option<String>,
    pub attributes: Vec<(String, Value)>,
    pub events: Vec<GuestEvent>,
    /// Ids of traces and spans.
    pub links: Vec<(u128, u64)>,
}

#[derive(Debug, Clone)]
pub struct GuestEvent {
    pub name: String,
    pub at: Instant,
    pub attributes: Vec<(String, Value)>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct GuestDetails {
    pub(crate) attributes: Vec<(String, Value)>,
    pub(crate) events: Vec<GuestEvent>,
    pub(crate) links: Vec<(u128, u64)>,
    /// The part of [`DETAILS_BYTES_MAX`] that is used.
    bytes: usize,
}

impl GuestDetails {
    /// Copies as many details as fit. The lists are not moved, because the guest's vectors may have any capacity.
    pub(super) fn add(&mut self, span: &GuestSpan) {
        let mut room = Room(DETAILS_BYTES_MAX - self.bytes);
        for (key, value) in room.attributes(&span.attributes) {
            self.attributes.retain(|(known, _)| *known != key);
            self.attributes.push((key, value));
        }
        self.events.extend(span.events.iter().map_while(|event| {
            let name = truncated(&event.name, NAME_LEN_MAX);
            room.take(name.len()).then(|| GuestEvent {
                name,
                at: event.at,
                attributes: room.attributes(&event.attributes),
            })
        }));
        self.links
            .extend(span.links.iter().copied().take_while(|_| room.take(0)));
        self.bytes = DETAILS_BYTES_MAX - room.0;
    }
}

struct Room(usize);

impl Room {
    fn take(&mut self, len: usize) -> bool {
        self.0
            .checked_sub(len + ITEM_BYTES)
            .map(|left| self.0 = left)
            .is_some()
    }

    /// Copies the attributes that fit, and skips `weft.*` attributes, which only the host may set.
    fn attributes(&mut self, all: &[(String, Value)]) -> Vec<(String, Value)> {
        all.iter()
            .filter(|(key, _)| !key.starts_with("weft."))
            .filter_map(|(key, value)| {
                let text = truncated(&value.to_string(), VALUE_LEN_MAX);
                let value = match value {
                    Value::Json(json) if json.len() == text.len() => value.clone(),
                    Value::Json(_) | Value::Shared(_) => text.as_str().into(),
                    other => other.clone(),
                };
                self.take(key.len() + text.len()).then(|| (key.clone(), value))
            })
            .collect()
    }
}
