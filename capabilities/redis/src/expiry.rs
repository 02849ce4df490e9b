//! Keys with their own TTL. Redis expires their values, and [`crate::sweep`] removes the keys from the bucket's index.

use std::time::Duration;

use redis::Value;
use weft_capabilities::key_value::BatchBytes;
use weft_capabilities::key_value::expiry::millis;
use weft_capabilities::{Bucket, KeyUpdate, KeyValueError, Updated};

use crate::error::unexpected;
use crate::key::Names;
use crate::{RedisKeyValue, bytes_of, script, sum_of};

impl RedisKeyValue {
    pub(crate) async fn update(
        &self,
        bucket: &Bucket,
        key: &str,
        update: KeyUpdate,
    ) -> Result<Updated, KeyValueError> {
        update.check(self.ttl)?;
        let names = Names::of(bucket)?.with_sets(bucket, &[key])?;
        let ttl = millis(update.ttl().unwrap_or_default()).to_string();
        let (kind, value, expected) = match update {
            KeyUpdate::Set { value, .. } => ("set", value, None),
            KeyUpdate::Swap { expected, new, .. } => ("swap", new, expected),
            KeyUpdate::Increment { delta, .. } => ("increment", delta.to_string().into(), None),
            KeyUpdate::Expire { .. } => ("expire", "".into(), None),
            KeyUpdate::DeleteIf { expected } => ("delete", "".into(), Some(expected)),
        };
        let mut args: Vec<&[u8]> = vec![kind.as_bytes(), key.as_bytes(), ttl.as_bytes(), &value];
        args.extend(expected.as_deref());
        let outcome = self.run(&script::UPDATE, &names, &args).await;
        self.sweeper.add(bucket);
        let outcome = bytes_of(outcome?, "an update")?.unwrap_or_default();
        match &*outcome {
            b"done" => Ok(Updated::Done),
            b"skipped" => Ok(Updated::Skipped),
            sum => sum_of(sum, key).map(Updated::Sum),
        }
    }

    pub(crate) async fn time_left(
        &self,
        bucket: &Bucket,
        keys: &[String],
    ) -> Result<Vec<Option<Duration>>, KeyValueError> {
        BatchBytes::of_keys(keys.len())?;
        let names = Names::of(bucket)?.with_sets(bucket, keys)?;
        let args: Vec<_> = [&self.ttl_ms]
            .into_iter()
            .chain(keys)
            .map(String::as_bytes)
            .collect();
        let Value::Array(left) = self.run(&script::TIME_LEFT, &names, &args).await? else {
            return Err(unexpected("PTTL"));
        };
        let duration = |left| match left {
            Value::Int(ms) => Ok(u64::try_from(ms).ok().map(Duration::from_millis)),
            _ => Err(unexpected("PTTL")),
        };
        left.into_iter().map(duration).collect()
    }
}
