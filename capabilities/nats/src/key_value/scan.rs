//! Finds the keys and buckets of an app among the subjects of the stream, for copies of a store.

use std::collections::{BTreeSet, HashSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::{Scan, Scanned, check_buckets};
use weft_capabilities::{Bucket, KeyValueError};

use super::NatsKeyValue;
use super::name::{ScopeNames, app_of};
use crate::subjects::Subjects;

impl NatsKeyValue {
    /// The namespace and the name of each app that has or had a key.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn apps(&self) -> Result<BTreeSet<(String, String)>, KeyValueError> {
        let ((connection, stream), mut apps) = (self.link.connection().await?, BTreeSet::new());
        let mut subjects = Subjects::new(stream.name(), &format!("{}*.*.*.*", self.prefix));
        while let Some(section) = self
            .link
            .within(self.link.deadline(), subjects.next(&connection))
            .await?
        {
            apps.extend(section.iter().filter_map(|subject| app_of(&self.prefix, subject)));
        }
        Ok(apps)
    }

    pub(super) async fn list_buckets(
        &self,
        scope: Option<(&str, &str)>,
    ) -> Result<Vec<Bucket>, KeyValueError> {
        let (mut scan, mut buckets) = (self.scan_subjects(scope), HashSet::new());
        while let Some(Scanned { bucket, keys }) = scan.try_next().await? {
            // The scan also finds the markers of deleted keys.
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

    /// Reads the subjects section by section.
    pub(super) fn scan_subjects<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Scan<'a> {
        let section = move |subjects: Option<Subjects>| async move {
            let (names, until) = (ScopeNames::of(&self.prefix, scope), self.link.deadline());
            let filter = names.filter();
            let _permit = self.in_flight.admit(filter.len(), until).await?;
            let asked = async {
                let (connection, stream) = self.link.connection().await?;
                let mut subjects = subjects.unwrap_or_else(|| Subjects::new(stream.name(), &filter));
                Ok(subjects
                    .next(&connection)
                    .await?
                    .map(|section| (section, subjects)))
            };
            Ok::<_, KeyValueError>(self.link.within(until, asked).await?.map(|(section, subjects)| {
                let keys = Scanned::group(section.iter().filter_map(|subject| names.key(subject)));
                (stream::iter(keys).map(Ok), Some(subjects))
            }))
        };
        stream::try_unfold(None, section).try_flatten().boxed()
    }
}
