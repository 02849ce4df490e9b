//! The newest spans, up to a fixed number. Memory is allocated as they come.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::{InvocationId, SpanRecord};

/// Spans are divided by their request, so that threads seldom wait for each other or for a search.
const SHARDS: usize = 16;

pub(super) struct Ring {
    shard_len: usize,
    shards: [Shard; SHARDS],
}

/// Aligned to two cache lines: processors fetch them in pairs.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Shard(Mutex<VecDeque<SpanRecord>>);

impl Shard {
    /// The newest `limit` spans that are `wanted`.
    pub(super) fn find(&self, limit: usize, wanted: &impl Fn(&SpanRecord) -> bool) -> Vec<SpanRecord> {
        let spans = self.0.lock();
        Vec::from_iter(
            spans
                .iter()
                .rev()
                .filter(|span| wanted(span))
                .take(limit)
                .cloned(),
        )
    }
}

fn shard_of(root: InvocationId) -> usize {
    root.0 as usize % SHARDS
}

impl Ring {
    pub(super) fn new(len: usize) -> Self {
        Self {
            shard_len: len.div_ceil(SHARDS),
            shards: Default::default(),
        }
    }

    /// Whether it has room for any span.
    pub(super) fn is_used(&self) -> bool {
        self.shard_len > 0
    }

    pub(super) fn push(&self, span: SpanRecord) {
        if self.is_used() {
            let mut shard = self.shards[shard_of(span.at.root)].0.lock();
            if shard.len() == self.shard_len {
                shard.pop_front();
            }
            shard.push_back(span);
        }
    }

    /// Spans that are `wanted`, among them the newest `limit`.
    pub(super) fn find(&self, limit: usize, wanted: &impl Fn(&SpanRecord) -> bool) -> Vec<SpanRecord> {
        Vec::from_iter(self.shards().flat_map(|shard| shard.find(limit, wanted)))
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter()
    }

    /// Removes the spans of the requests `roots`, which are sorted, and gives each to `take`.
    pub(super) fn extract(&self, roots: &[InvocationId], take: impl Fn(&SpanRecord)) {
        for (number, shard) in self.shards.iter().enumerate() {
            if roots.iter().any(|root| shard_of(*root) == number) {
                shard
                    .0
                    .lock()
                    .retain(|span| roots.binary_search(&span.at.root).map(|_| take(span)).is_err());
            }
        }
    }
}
