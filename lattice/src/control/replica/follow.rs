//! Keeps a copy up to date by long polling a controller.
//!
//! The follower ([`follow`]) sends its position, and the controller ([`answer`]) replies as soon as it has later
//! changes. An idle lattice therefore sends few messages, and changes arrive immediately.
//!
//! If the copy is new, or the controller no longer has the changes, the follower reads all records page by page. The
//! store may change between pages, so the follower then replays the changes since the first page to reach a consistent
//! state. A follower keeps its records if the store has an unrelated history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use weft_util::Backoff;

use super::Replica;
use crate::control::messages::EVENTS_MAX;
use crate::control::messages::{Records, RecordsReply, RecordsRequest};
use crate::control::{
    ControlStore, Entry, Event, Index, Origin, Position, RANGE_LEN_MAX, ROW_OVERHEAD, ReadError, Relation,
    WatchError, is_journal, room_in_message,
};
use crate::envelope::{EnvelopeError, Failure};

/// How long a poll waits for a change. An idle follower costs two messages in that time. A lost reply delays its change
/// by this time plus [`REPLY_WAIT`].
pub const FOLLOW_WAIT: Duration = Duration::from_secs(20);

/// How much longer the reply may take.
const REPLY_WAIT: Duration = Duration::from_secs(5);

/// The most bytes of keys and values in one reply. The largest transaction fits, and the reply fits into a message.
const REPLY_LEN_MAX: usize = 800 << 10;

/// The first pause after a call that failed; it doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest delay until a follower notices that a controller is back, or that an operator has replaced the store.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How often a controller that is behind is asked again for changes, each time after [`PAUSE_MIN`].
const TRIES_MAX: usize = 20;

/// Why another host's records could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FetchError(String);

/// The result of a step of [`follow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowResult<'a> {
    /// The copy has changed.
    Changed,
    /// The copy has everything that the store has.
    Same,
    /// The named store has an unrelated history, so the copy keeps its records.
    Refused(&'a str),
    /// The step failed for this reason, and will be retried.
    Failed(&'a str),
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("{0}")]
    Call(Failure),
    #[error(transparent)]
    Reply(#[from] EnvelopeError),
    #[error("the control store's reply does not match the request")]
    Other,
    #[error("the history of the control store {0} does not match this host's copy")]
    Refused(String),
}

impl From<Failure> for FollowError {
    fn from(failure: Failure) -> Self {
        Self::Call(failure)
    }
}

/// Answers a follower of `control` when there is a change, or at `deadline`. A follower with another history gets its
/// reply immediately. The reply fits into a message of `message_len_max` bytes.
///
/// # Errors
/// If the request is invalid, or the store can't be read.
pub async fn answer(
    control: &dyn ControlStore,
    request: &Bytes,
    deadline: Instant,
    message_len_max: usize,
) -> Result<Bytes, AnswerError> {
    let len_max = room_in_message(message_len_max).min(REPLY_LEN_MAX);
    let RecordsRequest { copy, page, at_once } = RecordsRequest::decode(request)?;

    let compare = async || {
        let (_, now) = control.range("", None, 0).await?;
        let now = now.of_store();
        Ok::<_, ReadError>((now, control.origin().relation(&copy, now)))
    };
    let (mut now, mut relation) = compare().await?;
    if relation == Relation::Other {
        // The copy may have its records from another controller that is ahead of this controller.
        control.sync().await?;
        (now, relation) = compare().await?;
    }

    let (records, last) = match (page, relation) {
        (Some(key), _) => {
            let key = Some(key.as_str()).filter(|key| !key.is_empty());
            let (entries, at) = control.range("", key, RANGE_LEN_MAX).await?;
            (
                page_of(entries, at.of_store(), &control.origin(), len_max),
                at.of_store(),
            )
        }
        (None, Relation::Earlier) => {
            let deadline = if at_once { Instant::now() } else { deadline };
            changes(control, copy.index, deadline, len_max).await?
        }
        (None, Relation::Replaced | Relation::Other) => (Records::Forgotten, now),
    };

    let origin = control.origin();
    let reply = RecordsReply {
        store: origin.store.clone(),
        epoch: origin.epoch_of(last),
        relation: Some(relation),
        records,
    };
    Ok(reply.encode())
}

/// Why a follower gets no reply.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    /// The request can't be decoded.
    #[error(transparent)]
    Request(#[from] EnvelopeError),
    /// The store can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

fn page_of(mut entries: Vec<Entry>, at: Index, origin: &Origin, len_max: usize) -> Records {
    let whole = entries.len() < RANGE_LEN_MAX;
    let mut len = 0;
    let fits = entries
        .iter()
        .take_while(|entry| {
            len += ROW_OVERHEAD + entry.key.len() + entry.value.len();
            len <= len_max
        })
        .count()
        // There is always at least one entry.
        .max(1);
    let more = !whole || fits < entries.len();
    entries.truncate(fits);
    Records::Page {
        at,
        entries,
        more,
        replaced: origin.replaced.clone(),
        voters: origin.voters,
    }
}

/// The changes after `after`, and the index of the last one.
async fn changes(
    control: &dyn ControlStore,
    after: Index,
    deadline: Instant,
    len_max: usize,
) -> Result<(Records, Index), ReadError> {
    let mut watch = control.watch(after)?;
    let mut events: Vec<Arc<Event>> = Vec::new();
    let mut len = 0;
    let mut until = deadline;

    while events.len() < EVENTS_MAX {
        match tokio::time::timeout_at(until, watch.next()).await {
            Ok(Ok(mut event)) => {
                // Send the event even if removing the journal keys leaves it empty, because a copy needs every index.
                Arc::make_mut(&mut event)
                    .changes
                    .retain(|change| !is_journal(&change.key));

                let changes = event.changes.iter();
                let own =
                    changes.map(|change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len));
                len += own.sum::<usize>() + ROW_OVERHEAD * (1 + event.changes.len());
                if len > len_max {
                    if events.is_empty() {
                        // The change fits into no reply, so the follower has to copy all records page by page.
                        return Ok((Records::Forgotten, after));
                    }
                    break;
                }

                events.push(event);
                // Events that are available already are sent with it.
                until = Instant::now();
            }
            Ok(Err(WatchError::Compacted { .. })) if events.is_empty() => {
                return Ok((Records::Forgotten, after));
            }
            Ok(Err(_)) | Err(_) => break,
        }
    }

    let last = events.last().map_or(after, |event| event.index);
    Ok((Records::Events(events), last))
}

/// Keeps `replica` up to date through `call`, which takes a request and a timeout. `told` receives the result of each
/// step. Never returns, and is cancel-safe.
pub async fn follow<'a>(
    replica: &Replica,
    mut call: impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
    mut told: impl FnMut(FollowResult<'_>),
) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    // The first request does not wait for a change: it checks whether the copy is current.
    let mut at_once = true;
    loop {
        match step(replica, &mut call, at_once).await {
            Ok(moved) => {
                backoff.reset();
                at_once &= moved;
                told(if moved {
                    FollowResult::Changed
                } else {
                    FollowResult::Same
                });
                continue;
            }
            Err(FollowError::Refused(store)) => told(FollowResult::Refused(&store)),
            Err(error) => told(FollowResult::Failed(&error.to_string())),
        }
        at_once = true;
        tokio::time::sleep(backoff.next_exact()).await;
    }
}

/// Makes one call, or as many as it takes to read everything. Returns whether anything changed.
async fn step<'a>(
    replica: &Replica,
    call: &mut impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
    at_once: bool,
) -> Result<bool, FollowError> {
    let copy = replica.position();
    if !copy.store.is_empty() {
        let request = RecordsRequest {
            copy: copy.clone(),
            page: None,
            at_once,
        };
        let reply = call(request.encode(), FOLLOW_WAIT + REPLY_WAIT).await?;
        let reply = RecordsReply::decode(&reply)?;

        match &reply.records {
            Records::Events(events)
                if continues_history(&copy, &reply.store, reply.relation, copy.index)? =>
            {
                if events.is_empty() {
                    return Ok(false);
                }
                if replica.apply(events, reply.epoch) {
                    return Ok(true);
                }
            }
            Records::Events(_) | Records::Forgotten => {}
            Records::Page { .. } => return Err(FollowError::Other),
        }
    }

    replica.replace(read_all(&copy, call).await?);
    Ok(true)
}

/// Returns true if `store` at the index `at` continues the copy's history, and false if it replaces the copy.
///
/// # Errors
/// If the store has an unrelated history, which the copy must not follow.
fn continues_history(
    copy: &Position,
    store: &str,
    told: Option<Relation>,
    at: Index,
) -> Result<bool, FollowError> {
    // Without a relation, as in a copy on disk, the id must be the same, and the index not lower.
    let relation = told.unwrap_or_else(|| {
        let is_earlier = store == copy.store && copy.index <= at || copy.index == Index(0);
        if is_earlier {
            Relation::Earlier
        } else {
            Relation::Other
        }
    });
    match relation {
        Relation::Earlier => Ok(store == copy.store),
        Relation::Replaced => Ok(false),
        Relation::Other => Err(FollowError::Refused(store.to_owned())),
    }
}

/// Reads all records through `call`, even if they are unrelated to the local ones.
///
/// # Errors
/// If a call fails, or if its reply can't be decoded.
pub async fn fetch<'a>(
    mut call: impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
) -> Result<Replica, FetchError> {
    let all = read_all(&Position::default(), &mut call).await;
    let fetched = Replica::default();
    fetched.replace(all.map_err(|error| FetchError(error.to_string()))?);
    Ok(fetched)
}

/// All records at one position, with the metadata of their store.
pub(super) struct AllRecords {
    pub(super) position: Position,
    pub(super) entries: BTreeMap<String, Entry>,
    pub(super) replaced: Vec<(String, Index)>,
    pub(super) voters: usize,
}

/// Reads all records, and fails if a copy at `copy` must not follow the store. The store may change between pages, so
/// the changes since the first page are replayed at the end. The result is the state after a single commit.
async fn read_all<'a>(
    copy: &Position,
    call: &mut impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
) -> Result<AllRecords, FollowError> {
    loop {
        let (mut read, newest) = read_pages(copy, call).await?;
        if catch_up(&mut read, newest, call).await? {
            return Ok(read);
        }
        // The store's history does not reach back to the first page.
    }
}

/// Reads all pages. Returns the records with the position of the first page, and the highest index of any page.
async fn read_pages<'a>(
    copy: &Position,
    call: &mut impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
) -> Result<(AllRecords, Index), FollowError> {
    let mut all = BTreeMap::<String, Entry>::new();
    let mut first = None::<Position>;
    let mut newest = Index(0);
    let mut key = String::new();

    loop {
        let request = RecordsRequest {
            copy: copy.clone(),
            page: Some(key),
            at_once: true,
        };
        let reply = call(request.encode(), REPLY_WAIT).await?;
        let reply = RecordsReply::decode(&reply)?;

        let Records::Page {
            at,
            entries,
            more,
            replaced,
            voters,
        } = reply.records
        else {
            return Err(FollowError::Other);
        };
        continues_history(copy, &reply.store, reply.relation, at)?;

        let now = Position {
            store: reply.store,
            epoch: reply.epoch,
            index: at,
        };
        let position = first.get_or_insert_with(|| now.clone());
        if position.store != now.store || position.index > now.index {
            // A different controller answered, and it has another store or is behind. Start over.
            (all, first, key) = (BTreeMap::new(), None, String::new());
            tokio::time::sleep(PAUSE_MIN).await;
            continue;
        }

        newest = newest.max(at);
        let last = entries.last().map(|entry| entry.key.clone());
        all.extend(entries.into_iter().map(|entry| (entry.key.clone(), entry)));

        match last {
            Some(last) if more => key = last,
            _ => {
                let read = AllRecords {
                    position: position.clone(),
                    entries: all,
                    replaced,
                    voters,
                };
                return Ok((read, newest));
            }
        }
    }
}

/// Replays the changes up to the commit `newest`, which makes pages that were read at different indexes consistent.
/// Returns false if the controller can't supply those changes.
async fn catch_up<'a>(
    read: &mut AllRecords,
    newest: Index,
    call: &mut impl FnMut(Bytes, Duration) -> BoxFuture<'a, Result<Bytes, Failure>>,
) -> Result<bool, FollowError> {
    let mut tries = 0;
    while read.position.index < newest {
        let request = RecordsRequest {
            copy: read.position.clone(),
            page: None,
            at_once: true,
        };
        let reply = call(request.encode(), REPLY_WAIT).await?;
        let reply = RecordsReply::decode(&reply)?;

        let Records::Events(events) = &reply.records else {
            return Ok(false);
        };

        for event in events {
            if reply.store != read.position.store || event.index.0 != read.position.index.0 + 1 {
                return Ok(false);
            }
            event.apply_to(&mut read.entries);
            read.position.index = event.index;
        }
        read.position.epoch = reply.epoch;

        if events.is_empty() {
            // A different controller answered, and it is behind.
            tries += 1;
            if tries >= TRIES_MAX {
                return Ok(false);
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    Ok(true)
}
