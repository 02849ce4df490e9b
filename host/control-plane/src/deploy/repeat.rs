//! Deduplicates changes that are sent more than once.
//!
//! If the leader stops responding, the sender resends the change to the next leader with the same request id. The ids
//! of the change's transactions are derived from the request id, and the control store keeps the results of
//! transactions. The new leader can therefore look up whether the change was already committed.

use std::cell::Cell;
use std::fmt;

use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue};
use weft_api::protocol::REQUEST_ID;
use weft_compose::encoding::decode;
use weft_compose::key::{self, Key};
use weft_compose::{AppName, RevisionRecord};
use weft_lattice::control::{CommandId, CommitError, Index, Transaction};

use super::{Deployed, Deployer, TRIES_MAX};

/// Identifies a change request. It stays the same when the request is resent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId(u128);

impl RequestId {
    /// Generates an id.
    #[must_use]
    pub fn random() -> Self {
        Self(CommandId::random().0)
    }

    /// The id in a request's headers, if it has a valid one.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let text = headers.get(REQUEST_ID)?.to_str().ok()?;
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    /// The id as a header's value.
    #[must_use]
    pub fn header(self) -> HeaderValue {
        HeaderValue::from_str(&self.to_string()).unwrap_or(HeaderValue::from_static(""))
    }

    /// Returns the transaction id for attempt `n`. A change needs another attempt after each conflict.
    fn attempt(self, n: usize) -> CommandId {
        // The multiplier avoids collisions with other requests if a sender uses sequential ids.
        CommandId(self.0 ^ (n as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

tokio::task_local! {
    /// The request that this task handles, and its attempts so far.
    static REQUEST: (RequestId, Cell<usize>);
}

/// Runs `handler`, and derives the ids of its transactions from `id`.
pub async fn with_id<F: Future>(id: RequestId, handler: F) -> F::Output {
    REQUEST.scope((id, Cell::new(0)), handler).await
}

/// Gives a transaction its id, if the request that it is for has one.
pub(super) fn identify(transaction: &mut Transaction) {
    let _ = REQUEST.try_with(|(id, attempts)| {
        transaction.id = id.attempt(attempts.replace(attempts.get() + 1));
    });
}

impl Deployer {
    /// Returns the result of the request `id` if an earlier copy of the request was committed.
    ///
    /// # Errors
    /// If no majority of the controllers is reachable, so that the result is unknown.
    pub async fn previous_result(
        &self,
        id: RequestId,
    ) -> Result<Option<Deployed>, weft_lattice::control::ReadError> {
        self.control.sync().await?;
        for attempt in (0..TRIES_MAX).map(|n| id.attempt(n)) {
            match self.control.result_of(attempt)? {
                None => return Ok(None),
                Some(Err(CommitError::Conflict { .. })) => {}
                Some(Err(_)) => return Ok(None),
                Some(Ok(index)) => {
                    let conditions = self.conditions_at(index).await;
                    return Ok(Some(Deployed {
                        index: index.0,
                        changed: true,
                        summary: vec!["already applied by an earlier attempt of this request".to_owned()],
                        conditions,
                        warnings: Vec::new(),
                        planned: None,
                        rollout: self.rollout_begun_at(index),
                    }));
                }
            }
        }
        Ok(None)
    }

    /// The app and the revision whose rollout a recent commit has begun.
    fn rollout_begun_at(&self, index: Index) -> Option<(AppName, u64)> {
        let mut watch = self.control.watch(Index(index.0.checked_sub(1)?)).ok()?;
        let event = watch.next().now_or_never()?.ok()?;
        let part = event
            .changes
            .iter()
            .find(|change| matches!(key::parse(&change.key), Some(Key::Canary(..))))?;
        let part: RevisionRecord = decode(&part.key, part.value.as_ref()?).ok()?;
        Some((part.app, part.revision))
    }
}
