//! Implements `weft:keyvalue/expiry` on the buckets of `wasi:keyvalue`, through the link of that interface.

use std::time::Duration;

use bytes::Bytes;
use wasmtime::component::{LinkerInstance, Resource};
use weft_capabilities::key_value::expiry::{ZERO_TTL, millis};
use weft_capabilities::{KeyUpdate, KeyValueError, Swap, Updated};
use weft_observability::metrics::Operation;
use weft_providers::usage::{Noted, note_error};

use super::{Answer, BucketRef, Context, Error, OpenBucket, STORE, on_provider, opened};
use crate::store::InstanceState;

pub(in crate::bindings) fn add(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.func_wrap_async("set", set)?;
    instance.func_wrap_async("set-if-absent", set_if_absent)?;
    instance.func_wrap_async("set-if-equal", set_if_equal)?;
    instance.func_wrap_async("delete-if-equal", delete_if_equal)?;
    instance.func_wrap_async("increment", increment)?;
    instance.func_wrap_async("expire", expire)?;
    instance.func_wrap_async("time-left", time_left)
}

/// Rejects a TTL of zero.
fn ttl(ms: u64) -> Result<Duration, KeyValueError> {
    if ms == 0 {
        note_error(Noted::Expected);
        return Err(KeyValueError::Unavailable(ZERO_TTL.to_owned()));
    }
    Ok(Duration::from_millis(ms))
}

async fn is_done(at: &BucketRef, key: &str, update: KeyUpdate) -> Result<bool, KeyValueError> {
    Ok(at.store.update(&at.bucket, key, update).await? == Updated::Done)
}

/// A swap without a TTL also works on providers that can't expire keys.
async fn swap(
    at: &BucketRef,
    key: &str,
    expected: Option<Bytes>,
    new: Bytes,
    ms: Option<u64>,
) -> Result<bool, KeyValueError> {
    match ms {
        Some(ms) => {
            is_done(
                at,
                key,
                KeyUpdate::Swap {
                    expected,
                    new,
                    ttl: ttl(ms)?,
                },
            )
            .await
        }
        None => Ok(at.store.compare_and_swap(&at.bucket, key, expected, new).await? == Swap::Done),
    }
}

operation!(STORE, set, KeyValueSet, (key: String, value: Vec<u8>, ms: u64) -> (), |at| {
    is_done(&at, &key, KeyUpdate::Set { value: value.into(), ttl: ttl(ms)? }).await.map(drop)
});
operation!(STORE, set_if_absent, KeyValueSwap, (key: String, value: Vec<u8>, ms: Option<u64>) -> bool, |at| {
    swap(&at, &key, None, value.into(), ms).await
});
operation!(STORE, set_if_equal, KeyValueSwap, (key: String, old: Vec<u8>, new: Vec<u8>, ms: Option<u64>) -> bool, |at| {
    swap(&at, &key, Some(old.into()), new.into(), ms).await
});
operation!(STORE, delete_if_equal, KeyValueDelete, (key: String, expected: Vec<u8>) -> bool, |at| {
    is_done(&at, &key, KeyUpdate::DeleteIf { expected: expected.into() }).await
});
operation!(STORE, increment, KeyValueIncrement, (key: String, delta: i64, ms: u64) -> i64, |at| {
    at.store.update(&at.bucket, &key, KeyUpdate::Increment { delta, ttl: ttl(ms)? }).await?.sum()
});
operation!(STORE, expire, KeyValueExpire, (key: String, ms: u64) -> bool, |at| {
    is_done(&at, &key, KeyUpdate::Expire { ttl: ttl(ms)? }).await
});
operation!(STORE, time_left, KeyValueTimeLeft, (key: String) -> Option<u64>, |at| {
    let left = at.store.time_left(&at.bucket, &[key]).await?;
    Ok::<_, KeyValueError>(left.into_iter().next().flatten().map(millis))
});
