//! The lattices that use a group, which are recorded in the metadata of its consumer.
//!
//! Metadata can only be replaced as a whole. A record can therefore be lost to a simultaneous change.
//! Its lattice writes it again at its next check.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::stored::existing;
use crate::jetstream::{self, API, Failure};
use crate::link::Connection;

/// Begins the key of a record. The key ends with the lattice's id, and the value is the time of writing in seconds since 1970.
const USER: &str = "weft.lattice.";
/// The age at which a lattice writes its record again.
const RENEWAL_AGE: Duration = Duration::from_secs(10 * 60);
/// The age at which a record expires, unless the stream keeps its messages for less than twice as long.
const RECORD_LIFE: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Deserialize)]
struct ConsumerInfo {
    config: Map<String, Value>,
}

/// The settings of an existing consumer.
pub(super) struct ConsumerSettings(Map<String, Value>);

impl ConsumerSettings {
    /// Returns `None` if the consumer does not exist.
    pub(super) async fn read(
        connection: &Connection,
        stream: &str,
        consumer: &str,
    ) -> Result<Option<Self>, Failure> {
        let subject = format!("{API}.CONSUMER.INFO.{stream}.{consumer}");
        let answer = connection.request(subject, None, Bytes::new()).await?;
        let info = existing(jetstream::read(&answer.payload))?;
        Ok(info.map(|info: ConsumerInfo| Self(info.config)))
    }

    /// The metadata, without the entries that the server maintains.
    pub(super) fn metadata(&self) -> Map<String, Value> {
        let metadata = self.0.get("metadata").and_then(Value::as_object);
        let mut metadata = metadata.cloned().unwrap_or_default();
        metadata.retain(|key, _| !key.starts_with("_nats."));
        metadata
    }

    /// Writes the metadata, unless the consumer has been deleted meanwhile.
    pub(super) async fn write(
        mut self,
        connection: &Connection,
        stream: &str,
        consumer: &str,
        metadata: Map<String, Value>,
    ) -> Result<(), Failure> {
        self.0.insert("metadata".to_owned(), metadata.into());
        let question = json!({ "stream_name": stream, "config": self.0, "action": "update" });
        let subject = format!("CONSUMER.CREATE.{stream}.{consumer}");
        jetstream::ask::<ConsumerInfo>(connection, &subject, &question)
            .await
            .map(drop)
    }
}

/// Renews or removes the record of `lattice` at the time `now`, and removes expired records. Returns the other lattices.
/// The stream keeps its messages for `age_max`.
pub(super) fn record(
    metadata: &mut Map<String, Value>,
    lattice: &str,
    is_used: bool,
    now: u64,
    age_max: Duration,
) -> Vec<String> {
    let own = format!("{USER}{lattice}");
    let is_younger = |written: &Value, limit: Duration| {
        let written = written.as_str().and_then(|written| written.parse::<u64>().ok());
        written.is_some_and(|written| now.abs_diff(written) < limit.as_secs())
    };
    metadata.retain(|key, written| {
        if *key == own {
            is_used && is_younger(written, RENEWAL_AGE)
        } else {
            !key.starts_with(USER) || is_younger(written, RECORD_LIFE.min(age_max / 2))
        }
    });
    if is_used {
        metadata.entry(own).or_insert_with(|| now.to_string().into());
    }
    let users = metadata.keys().filter_map(|key| key.strip_prefix(USER));
    users.filter(|user| *user != lattice).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn record_lasts_for_a_day_or_half_as_long_as_messages() {
        for (age_max_h, age_h, expected) in [(168, 23, 1), (168, 24, 0), (10, 4, 1), (10, 5, 0)] {
            let mut metadata = Map::from_iter([("owner".to_owned(), json!("ops"))]);
            record(&mut metadata, "a", true, 0, HOUR * age_max_h);
            let others = record(&mut metadata, "b", false, 3_600 * age_h, HOUR * age_max_h);
            assert_eq!(others.len(), expected, "{age_h} of {age_max_h} hours");
            assert_eq!(metadata.len(), 1 + expected);
        }
    }

    #[test]
    fn own_record_changes_only_when_it_is_due() {
        let mut metadata = Map::new();
        for (now, expected) in [(1, "1"), (600, "1"), (601, "601")] {
            assert!(record(&mut metadata, "a", true, now, HOUR).is_empty());
            assert_eq!(metadata["weft.lattice.a"], expected);
        }
        record(&mut metadata, "a", false, 602, HOUR);
        assert!(metadata.is_empty());
    }
}
