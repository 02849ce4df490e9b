//! Finds the keys and buckets of an app among the subjects of the stream, for copies of a store.

use std::collections::HashSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::{Scan, Scanned, check_buckets};
use weft_capabilities::{Bucket, KeyValueError};

use super::NatsKeyValue;
use super::name::ScopeNames;
use crate::listing::Listing;

impl NatsKeyValue {
    pub(super) async fn list_buckets(
        &self,
        scope: Option<(&str, &str)>,
    ) -> Result<Vec<Bucket>, KeyValueError> {
        let (mut scan, mut buckets) = (self.scan_subjects(scope), HashSet::new());
        while let Some(scanned) = scan.try_next().await? {
            buckets.insert(scanned.bucket);
            check_buckets(buckets.len())?;
        }
        Ok(buckets.into_iter().collect())
    }

    /// Reads the subjects section by section. The listing only chooses the offsets, and collects no page.
    pub(super) fn scan_subjects<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Scan<'a> {
        let section = move |listing: Option<Listing>| async move {
            let Some(mut listing) = listing else {
                return Ok::<_, KeyValueError>(None);
            };
            let (names, until) = (ScopeNames::of(&self.prefix, scope), self.link.deadline());
            let filter = names.filter();
            let _permit = self.in_flight.admit(filter.len(), until).await?;
            let asked = async {
                let (connection, stream) = self.link.connection().await?;
                stream.subjects(&connection, &filter, listing.offset()).await
            };
            let (total, subjects) = self.link.within(until, asked).await?;
            let new = subjects.keys().filter(|subject| !listing.has_passed(subject));
            let keys = Scanned::group(new.filter_map(|subject| names.key(subject)));
            let is_last = listing.take(total, subjects.into_keys(), |_| None);
            Ok(Some((stream::iter(keys).map(Ok), (!is_last).then_some(listing))))
        };
        stream::try_unfold(Some(Listing::new(None, 0)), section)
            .try_flatten()
            .boxed()
    }
}
