//! Lists the keys of a bucket without the markers of deleted keys.
//!
//! A temporary consumer delivers the headers of the keys' messages ([`crate::walk`]).
//! Alternatively, the host lists the stream's subjects, and reads the keys of the page to
//! find the markers. It does so if the user may not have such a consumer, and for many small values, where that is faster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::PAGE_LEN_MAX;
use weft_capabilities::{Bucket, KeyValueError, Page};

use super::name::Names;
use super::stream::Stream;
use super::{BATCH_AT_ONCE, NatsKeyValue};
use crate::error::RequestError;
use crate::jetstream::{self, Failure, StreamInfo};
use crate::link::Connection;
use crate::listing::Listing;
use crate::subjects::Subjects;
use crate::walk::{PULL_LEN, Walk, is_unusable};

/// The average size up to which reading the values of one page is cheaper than a message for each key of a large stream.
const SMALL_VALUE_BYTES: u64 = 4 << 10;

/// The smallest keys after a cursor, and whether each still has a value.
struct Candidates<'c> {
    after: Option<&'c str>,
    limit: usize,
    keys: BTreeMap<String, bool>,
}

impl Candidates<'_> {
    /// Notes the latest message of a key. A key that is deleted keeps its place, because larger keys may have been dropped.
    fn put(&mut self, key: String, has_value: bool) {
        if let Some(known) = self.keys.get_mut(&key) {
            *known = has_value;
        } else if has_value && self.after.is_none_or(|after| key.as_str() > after) {
            self.keys.insert(key, true);
            if self.keys.len() > self.limit + 1 {
                self.keys.pop_last();
            }
        }
    }

    fn into_page(mut self) -> Page {
        let has_more = self.keys.len() > self.limit;
        if has_more {
            self.keys.pop_last();
        }
        Page {
            cursor: self.keys.keys().next_back().filter(|_| has_more).cloned(),
            keys: self
                .keys
                .into_iter()
                .filter_map(|(key, has_value)| has_value.then_some(key))
                .collect(),
        }
    }
}

impl NatsKeyValue {
    pub(super) async fn list_keys(
        &self,
        bucket: &Bucket,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page, KeyValueError> {
        let names = Names::of(&self.prefix, bucket)?;
        let limit = limit.clamp(1, PAGE_LEN_MAX);
        if self.lists_subjects.load(Relaxed) {
            return self.list_subjects(bucket, &names, cursor, limit).await;
        }
        let mut candidates = Candidates {
            after: cursor,
            limit,
            keys: BTreeMap::new(),
        };
        let permit = self
            .in_flight
            .admit(names.filter().len(), self.link.deadline())
            .await?;
        let consumed = self.consume_headers(&names, &mut candidates).await;
        drop(permit);
        match consumed {
            Ok(true) => return Ok(candidates.into_page()),
            Ok(false) => {}
            Err(Failure::RequestError(RequestError::Denied)) => self.lists_subjects.store(true, Relaxed),
            Err(failure) if is_unusable(&failure) => {}
            Err(failure) => return Err(failure.into()),
        }
        self.list_subjects(bucket, &names, cursor, limit).await
    }

    /// The stream as it is now, and whether its replies may cross a leaf node's link.
    pub(super) async fn stream_info(&self) -> Result<(StreamInfo, bool), Failure> {
        let read = |(connection, stream): (Connection, Arc<Stream>)| async move {
            let info = jetstream::info(&connection, stream.name()).await?;
            Ok((info, connection.may_cross_leaf_link()))
        };
        self.link.read(self.link.deadline(), read).await
    }

    pub(super) async fn stream(&self) -> Result<Arc<Stream>, Failure> {
        let connected = async { Ok(self.link.connection().await?.1) };
        self.link.within(self.link.deadline(), connected).await
    }

    /// Finds the candidates with a consumer. Returns `false` instead if listing the subjects is faster.
    async fn consume_headers(&self, names: &Names, candidates: &mut Candidates<'_>) -> Result<bool, Failure> {
        let (StreamInfo { config, state, .. }, may_cross_leaf_link) = self.stream_info().await?;
        let has_many_small_values =
            state.messages > PULL_LEN as u64 && state.bytes / state.messages <= SMALL_VALUE_BYTES;
        if has_many_small_values && !may_cross_leaf_link {
            return Ok(false);
        }

        let stream = self.stream().await?;
        let mut walk = Walk::new(&config.name, &names.filter(), state.last_seq);
        while let Some(messages) = walk.next_on(&self.link).await? {
            for message in messages {
                if let Some(key) = names.key(&message.subject) {
                    candidates.put(key, stream.is_live(&message));
                }
            }
        }
        Ok(true)
    }

    async fn list_subjects(
        &self,
        bucket: &Bucket,
        names: &Names,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page, KeyValueError> {
        let mut listing = Listing::new(cursor, limit);
        let until = self.link.deadline();
        let filter = names.filter();
        let permit = self.in_flight.admit(filter.len(), until).await?;

        let stream = self.stream().await?;
        let mut subjects = Subjects::new(stream.name(), &filter);
        while let Some(section) = subjects.next_on(&self.link).await? {
            listing.extend(section.iter().filter_map(|subject| names.key(subject)));
        }
        drop(permit);

        let may_have_markers = stream.may_have_markers();
        let (keys, more) = listing.finish();
        let cursor = keys.last().filter(|_| more).cloned();

        let exists = async |key: String| {
            let has_value = !may_have_markers || self.get(bucket, &key).await?.is_some();
            Ok::<_, KeyValueError>(has_value.then_some(key))
        };
        let keys: Vec<_> = stream::iter(keys)
            .map(exists)
            .buffered(BATCH_AT_ONCE)
            .try_collect()
            .await?;

        Ok(Page {
            keys: keys.into_iter().flatten().collect(),
            cursor,
        })
    }
}
