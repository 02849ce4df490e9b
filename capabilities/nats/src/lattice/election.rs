//! Repeats requests to JetStream while a stream, or JetStream itself, elects a leader.
//!
//! Only the leader subscribes to the subjects of a stream, so a write that finds no responders has not started. A write without any
//! reply may have been stored, and is never repeated. Followers ignore requests to the API, so a read is repeated after a silence.
//! While replies can get lost between regions, a write therefore waits until its leader has answered a read.

use std::time::Duration;

use async_nats::{HeaderMap, Message};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use crate::error::RequestError;
use crate::jetstream::{self, API, code};
use crate::link::Connection;

/// How long a request waits for a leader. Followers begin an election after 4 to 9 s.
pub(crate) const ELECTION_WAIT: Duration = Duration::from_secs(12);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a read has no reply until it is sent again.
const SILENCE: Duration = Duration::from_secs(1);
/// The requests of the API that have the same effect if they arrive twice.
const REPEATABLE: [&str; 7] = [
    "INFO",
    "STREAM.INFO",
    "STREAM.LIST",
    "STREAM.NAMES",
    "STREAM.MSG.GET",
    "CONSUMER.INFO",
    "CONSUMER.CREATE",
];
/// The other requests of the API that the leader of JetStream itself handles.
const OF_METADATA: [&str; 3] = ["STREAM.CREATE", "STREAM.UPDATE", "STREAM.DELETE"];
/// The requests of the API that delete messages. The name of the stream follows.
const DELETIONS: [&str; 2] = [".STREAM.PURGE.", ".STREAM.MSG.DELETE."];

type Reply = Result<Message, RequestError>;

/// Sends a request to the API or to a stream. On other servers than the lattice's, it is sent only once.
pub(crate) async fn request(
    connection: &Connection,
    subject: String,
    headers: Option<HeaderMap>,
    payload: Bytes,
) -> Reply {
    if connection.lattice().is_none() {
        return connection.request(subject, headers, payload).await;
    }
    // The box keeps the futures of all other providers small.
    Box::pin(request_patiently(connection, subject, headers, payload)).await
}

async fn request_patiently(
    connection: &Connection,
    subject: String,
    headers: Option<HeaderMap>,
    payload: Bytes,
) -> Reply {
    let until = Instant::now() + ELECTION_WAIT.max(connection.timeout());
    let verb = subject.strip_prefix(API).and_then(|rest| rest.strip_prefix('.'));
    let is_one_of =
        |verbs: &[&str]| verb.is_some_and(|verb| verbs.iter().any(|known| verb.starts_with(known)));
    if is_one_of(&REPEATABLE) {
        return read(connection, subject, payload, until).await;
    }

    let mut reply_wait = connection.timeout();
    if is_one_of(&OF_METADATA) {
        // A new stream answers when it has elected its own leader, which takes that long while a server is down.
        reply_wait += ELECTION_WAIT;
        // The same leader answers this question, so the change is sent when that leader exists.
        lacks_stream(connection, "weft-none", until).await?;
    } else if connection.may_lose_replies() {
        until_leader_answers(connection, &subject, until).await?;
    }

    loop {
        let sent = timeout(
            reply_wait,
            connection.request(subject.clone(), headers.clone(), payload.clone()),
        );
        let reply = sent.await.unwrap_or(Err(RequestError::Late(reply_wait)));
        if !has_not_started(&reply) {
            return reply;
        }

        if Instant::now() >= until {
            return Err(RequestError::NoLeader);
        }

        let (lacks_stream, ()) = tokio::join!(
            timeout(SILENCE, lacks_stream(connection, &subject, until)),
            sleep(RETRY_PAUSE)
        );
        if verb.is_none() && lacks_stream == Ok(Ok(true)) {
            return reply;
        }
    }
}

/// Returns the first reply to any attempt, because an earlier attempt may only be slow.
async fn read(connection: &Connection, subject: String, payload: Bytes, until: Instant) -> Reply {
    let mut attempts = FuturesUnordered::new();
    while Instant::now() < until {
        attempts.push(connection.request(subject.clone(), None, payload.clone()));
        match timeout(SILENCE, attempts.next()).await {
            Ok(Some(reply)) if !has_not_started(&reply) => return reply,
            Ok(_) => sleep(RETRY_PAUSE).await,
            Err(_) => {}
        }
    }
    Err(RequestError::NoLeader)
}

/// Waits for a reply from the leader of the stream that a write or a request to the API changes.
async fn until_leader_answers(
    connection: &Connection,
    subject: &str,
    until: Instant,
) -> Result<(), RequestError> {
    let stream = match subject.strip_prefix(API) {
        Some(request) => DELETIONS
            .iter()
            .find_map(|verb| request.strip_prefix(verb))
            .map(str::to_owned),
        None => streams_with(connection, subject, until)
            .await?
            .and_then(|mut names| names.pop()),
    };

    if let Some(stream) = stream {
        read(
            connection,
            format!("{API}.STREAM.INFO.{stream}"),
            Bytes::new(),
            until,
        )
        .await?;
    }
    Ok(())
}

/// Whether JetStream says that no stream has `subject`.
async fn lacks_stream(connection: &Connection, subject: &str, until: Instant) -> Result<bool, RequestError> {
    let names = streams_with(connection, subject, until).await?;
    Ok(names.is_some_and(|names| names.is_empty()))
}

/// The names of the streams that have `subject`, unless JetStream refuses to tell.
async fn streams_with(
    connection: &Connection,
    subject: &str,
    until: Instant,
) -> Result<Option<Vec<String>>, RequestError> {
    #[derive(Deserialize)]
    struct Names {
        #[serde(deserialize_with = "Option::deserialize")]
        streams: Option<Vec<String>>,
    }

    let question = serde_json::json!({ "subject": subject }).to_string();
    let reply = read(connection, format!("{API}.STREAM.NAMES"), question.into(), until).await?;
    if jetstream::refusal(&reply.payload).is_some() {
        return Ok(None);
    }

    let names = jetstream::read::<Names>(&reply.payload).ok();
    Ok(names.map(|names| names.streams.unwrap_or_default()))
}

fn has_not_started(reply: &Reply) -> bool {
    match reply {
        Ok(reply) => {
            jetstream::refusal(&reply.payload).is_some_and(|refusal| code::is_leaderless(refusal.err_code))
        }
        Err(error) => *error == RequestError::NoResponders,
    }
}
