//! Finds the keys and buckets of an app among the subjects of the stream, for copies of a store.
//!
//! A replicated stream keeps the marker of every key that was ever deleted. A scan therefore reads the headers of the messages
//! where it can, so that a marker costs no request.

use std::collections::{BTreeSet, HashSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::{Scan, Scanned, check_buckets};
use weft_capabilities::{Bucket, KeyValueError};

use super::NatsKeyValue;
use super::name::{ScopeNames, app_of};
use crate::jetstream::Failure;
use crate::subjects::Subjects;
use crate::walk::{Walk, is_unusable};

/// How a scan finds its next subjects.
enum Finder {
    /// It skips markers.
    Headers(Walk),
    Subjects(Subjects),
}

impl NatsKeyValue {
    /// The namespace and the name of each app that has or had a key.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn apps(&self) -> Result<BTreeSet<(String, String)>, KeyValueError> {
        let stream = self.stream().await?;
        let mut apps = BTreeSet::new();
        let mut subjects = Subjects::new(stream.name(), &format!("{}*.*.*.*", self.prefix));
        while let Some(section) = subjects.next_on(&self.link).await? {
            apps.extend(section.iter().filter_map(|subject| app_of(&self.prefix, subject)));
        }
        Ok(apps)
    }

    pub(super) async fn list_buckets(
        &self,
        scope: Option<(&str, &str)>,
    ) -> Result<Vec<Bucket>, KeyValueError> {
        let mut scan = self.scan_keys(scope);
        let mut buckets = HashSet::new();
        while let Some(Scanned { bucket, keys }) = scan.try_next().await? {
            // The scan may also find the markers of deleted keys.
            for key in keys {
                if buckets.contains(&bucket) || self.get(&bucket, &key).await?.is_some() {
                    buckets.insert(bucket);
                    break;
                }
            }
            check_buckets(buckets.len())?;
        }
        Ok(buckets.into_iter().collect())
    }

    /// Reads the keys section by section.
    pub(super) fn scan_keys<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Scan<'a> {
        let section = move |finder: Option<Finder>| async move {
            let names = ScopeNames::of(&self.prefix, scope);
            let filter = names.filter();
            let _permit = self.in_flight.admit(filter.len(), self.link.deadline()).await?;

            let (section, finder) = match finder {
                Some(mut finder) => (self.next_section(&mut finder).await?, finder),
                None => self.first_section(&filter).await?,
            };
            Ok::<_, KeyValueError>(section.map(|section| {
                let keys = Scanned::group(section.iter().filter_map(|subject| names.key(subject)));
                (stream::iter(keys).map(Ok), Some(finder))
            }))
        };
        stream::try_unfold(None, section).try_flatten().boxed()
    }

    async fn first_section(&self, filter: &str) -> Result<(Option<Vec<String>>, Finder), Failure> {
        let stream = self.stream().await?;
        if stream.has_markers() {
            let (info, _) = self.stream_info().await?;
            let mut finder = Finder::Headers(Walk::new(stream.name(), filter, info.state.last_seq));
            match self.next_section(&mut finder).await {
                Err(failure) if is_unusable(&failure) => {}
                section => return Ok((section?, finder)),
            }
        }

        let mut finder = Finder::Subjects(Subjects::new(stream.name(), filter));
        Ok((self.next_section(&mut finder).await?, finder))
    }

    async fn next_section(&self, finder: &mut Finder) -> Result<Option<Vec<String>>, Failure> {
        let walk = match finder {
            Finder::Subjects(subjects) => return subjects.next_on(&self.link).await,
            Finder::Headers(walk) => walk,
        };

        let stream = self.stream().await?;
        let mut section = None;
        while let Some(messages) = walk.next_on(&self.link).await? {
            let values = messages.iter().filter(|message| stream.is_live(message));
            let section: &mut BTreeSet<_> = section.get_or_insert_default();
            section.extend(values.map(|message| message.subject.to_string()));

            // The keys that were written since the start are one section, because a copy may be slower than the writers.
            if !walk.has_passed_start() {
                break;
            }
        }
        Ok(section.map(Vec::from_iter))
    }
}
