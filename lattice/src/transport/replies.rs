//! The requests of one connection that wait for a reply, by the token at the end of their reply subject.
//!
//! Owns the table and its limit. A request is removed when its reply arrives or its future is dropped, so a caller that
//! gives up leaves nothing behind.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::{TransportError, WAITING_MAX};
use crate::subject::Subject;

/// The result of a request.
#[derive(Debug)]
pub(crate) enum ReplyResult {
    Reply(Bytes),
    NoResponders,
    ConnectionLost,
    /// The request could not be sent.
    NotSent(TransportError),
}

/// The table. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Replies(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    next: u64,
    waiting: BTreeMap<u64, Waiter>,
}

struct Waiter {
    sender: oneshot::Sender<ReplyResult>,
    /// The batch with which the request was sent.
    batch: Option<u64>,
}

/// A waiting request. Dropping it removes it.
pub(crate) struct Waiting {
    token: u64,
    subject: Subject,
    result: oneshot::Receiver<ReplyResult>,
    /// Whether it has left the table already.
    done: bool,
    table: Replies,
}

impl Replies {
    /// Adds a request to `subject`.
    pub(crate) fn register(&self, subject: &Subject) -> Result<Waiting, TransportError> {
        let mut table = self.lock();
        if table.waiting.len() >= WAITING_MAX {
            return Err(TransportError::Full);
        }
        let token = table.next;
        table.next += 1;
        let (sender, result) = oneshot::channel();
        table.waiting.insert(token, Waiter { sender, batch: None });
        Ok(Waiting {
            token,
            subject: subject.clone(),
            result,
            done: false,
            table: self.clone(),
        })
    }

    /// Delivers the result for `token`. Returns whether a request waited for it.
    pub(crate) fn deliver(&self, token: u64, arrived: ReplyResult) -> bool {
        let waiting = self.lock().waiting.remove(&token);
        waiting.is_some_and(|waiting| waiting.sender.send(arrived).is_ok())
    }

    /// Marks the `parts` that are still waiting as one batch. Returns the batch's number and those parts.
    pub(crate) fn batch(&self, mut parts: Vec<(u64, Bytes)>) -> (u64, Vec<(u64, Bytes)>) {
        let mut table = self.lock();
        let batch = table.next;
        table.next += 1;
        parts.retain(|(token, _)| match table.waiting.get_mut(token) {
            Some(waiter) => {
                waiter.batch = Some(batch);
                true
            }
            None => false,
        });
        (batch, parts)
    }

    /// Notifies all requests of a batch that nobody serves their subject.
    pub(crate) fn no_responders(&self, batch: u64) {
        let mut table = self.lock();
        let unserved = table
            .waiting
            .extract_if(.., |_, waiter| waiter.batch == Some(batch));
        for (_, waiter) in unserved {
            // An error means that the caller has given up.
            let _ = waiter.sender.send(ReplyResult::NoResponders);
        }
    }

    /// Fails all waiting requests, because their replies can no longer arrive.
    pub(crate) fn connection_lost(&self) {
        let waiting = std::mem::take(&mut self.lock().waiting);
        for waiter in waiting.into_values() {
            // An error means that the caller has given up.
            let _ = waiter.sender.send(ReplyResult::ConnectionLost);
        }
    }

    /// The number of waiting requests.
    pub(crate) fn len(&self) -> usize {
        self.lock().waiting.len()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Waiting {
    pub(crate) fn token(&self) -> u64 {
        self.token
    }
}

impl Future for Waiting {
    type Output = Result<Bytes, TransportError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.result).poll(cx).map(|arrived| {
            self.done = true;
            match arrived {
                Ok(ReplyResult::Reply(reply)) => Ok(reply),
                Ok(ReplyResult::NoResponders) => Err(TransportError::NoResponders(self.subject.clone())),
                Ok(ReplyResult::NotSent(error)) => Err(error),
                Ok(ReplyResult::ConnectionLost) | Err(_) => {
                    Err(TransportError::ConnectionLost(self.subject.clone()))
                }
            }
        })
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.done {
            self.table.lock().waiting.remove(&self.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::Subjects;

    fn subject() -> Subject {
        Subjects::new("test").unwrap().raft("1").unwrap()
    }

    #[tokio::test]
    async fn a_request_gets_its_first_reply_only() {
        let replies = Replies::default();
        let waiting = replies.register(&subject()).unwrap();
        let token = waiting.token();
        assert!(replies.deliver(token, ReplyResult::Reply("x".into())));
        assert!(!replies.deliver(token, ReplyResult::Reply("y".into())));
        assert_eq!(waiting.await.unwrap(), "x");
    }

    #[tokio::test]
    async fn a_dropped_request_leaves_the_table() {
        let replies = Replies::default();
        let waiting = replies.register(&subject()).unwrap();
        let token = waiting.token();
        drop(waiting);
        assert_eq!(replies.len(), 0);
        assert!(!replies.deliver(token, ReplyResult::Reply("x".into())));
    }

    #[tokio::test]
    async fn a_lost_connection_fails_all_waiting_requests() {
        let replies = Replies::default();
        let waiting = replies.register(&subject()).unwrap();
        replies.connection_lost();
        assert_eq!(waiting.await, Err(TransportError::ConnectionLost(subject())));
    }

    #[tokio::test]
    async fn a_dropped_request_leaves_its_batch_and_the_others_learn_that_nobody_serves_it() {
        let replies = Replies::default();
        let [first, gone, other] = [(); 3].map(|()| replies.register(&subject()).unwrap());
        let part = |waiting: &Waiting| (waiting.token(), Bytes::new());
        let parts = vec![part(&first), part(&gone)];
        drop(gone);
        let (batch, parts) = replies.batch(parts);
        assert_eq!(parts, [part(&first)]);
        replies.no_responders(batch);
        assert_eq!(first.await, Err(TransportError::NoResponders(subject())));
        assert_eq!(replies.len(), 1);
        drop(other);
    }

    #[test]
    fn waiting_requests_are_limited() {
        let replies = Replies::default();
        let waiting: Vec<_> = (0..WAITING_MAX)
            .map(|_| replies.register(&subject()).unwrap())
            .collect();
        assert_eq!(replies.register(&subject()).err(), Some(TransportError::Full));
        drop(waiting);
        assert!(replies.register(&subject()).is_ok());
    }
}
