//! The requests and responses of the JetStream API that the backends use.

use std::collections::HashMap;
use std::time::Duration;

use async_nats::{HeaderMap, Message};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weft_capabilities::{BlobError, KeyValueError, Usage, error_chain};

use crate::error::{OpenError, Reason, RequestError};
use crate::lattice::election;
use crate::link::Connection;

/// The prefix of the API's subjects.
pub(crate) const API: &str = "$JS.API";

/// Refuses a write unless the subject's last message has this sequence; 0 if there must be none.
pub(crate) const EXPECTED: &str = "Nats-Expected-Last-Subject-Sequence";
/// The header with a message's sequence in the stream.
const SEQUENCE: &str = "Nats-Sequence";

/// A duration in the unit of JetStream.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// A limit in the form of JetStream.
pub(crate) fn limit(max: Option<u64>) -> i64 {
    max.map_or(-1, |max| i64::try_from(max).unwrap_or(i64::MAX))
}

const NOT_FOUND: u16 = 404;
const UNAVAILABLE: u16 = 503;

/// JetStream's error codes.
pub(crate) mod code {
    pub(crate) const NO_MESSAGE: u32 = 10_037;
    pub(crate) const CONSUMER_NOT_FOUND: u32 = 10_014;
    /// The stream exists with other settings.
    pub(crate) const STREAM_EXISTS: u32 = 10_058;
    pub(crate) const STREAM_NOT_FOUND: u32 = 10_059;
    pub(crate) const SUBJECTS_OVERLAP: u32 = 10_065;
    pub(crate) const STORE_FAILED: u32 = 10_077;
    pub(crate) const MAX_BYTES_REQUIRED: u32 = 10_113;
    const WRONG_SEQUENCE: u32 = 10_071;
    /// Another write to the subject is being replicated.
    const SEQUENCE_NOT_READY: u32 = 10_163;
    const WRONG_SEQUENCE_CONSTANT: u32 = 10_164;
    const ACCOUNT_RESOURCES_EXCEEDED: u32 = 10_002;
    const INSUFFICIENT_RESOURCES: u32 = 10_023;
    const STREAMS_MAX: u32 = 10_027;
    const MEMORY_EXCEEDED: u32 = 10_028;
    const STORAGE_EXCEEDED: u32 = 10_047;
    pub(crate) const NO_PEERS: u32 = 10_005;
    pub(crate) const NOT_CLUSTERED: u32 = 10_074;
    const CLUSTER_UNAVAILABLE: u32 = 10_008;
    const NOT_LEADER: u32 = 10_009;
    const STREAM_OFFLINE: u32 = 10_118;
    const OFF: u32 = 10_076;
    const OFF_FOR_ACCOUNT: u32 = 10_039;

    /// Whether the request was not handled, because there is no leader.
    pub(crate) fn is_leaderless(code: u32) -> bool {
        matches!(code, CLUSTER_UNAVAILABLE | NOT_LEADER | STREAM_OFFLINE)
    }

    /// Whether JetStream is off on the server or for the account.
    pub(crate) fn is_off(code: u32) -> bool {
        matches!(code, OFF | OFF_FOR_ACCOUNT)
    }

    /// Whether a limit of the server or of the account is reached.
    pub(crate) fn is_full(code: u32) -> bool {
        matches!(
            code,
            ACCOUNT_RESOURCES_EXCEEDED
                | INSUFFICIENT_RESOURCES
                | STREAMS_MAX
                | MEMORY_EXCEEDED
                | STORAGE_EXCEEDED
        )
    }

    /// Whether the subject's last message is not the expected one.
    pub(crate) fn is_conflict(code: u32) -> bool {
        matches!(
            code,
            WRONG_SEQUENCE | SEQUENCE_NOT_READY | WRONG_SEQUENCE_CONSTANT
        )
    }
}

/// An error response of JetStream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, thiserror::Error)]
#[serde(default)]
#[error("JetStream rejected the request: {description} ({err_code}){}", self.remedy())]
pub(crate) struct Refusal {
    /// As in HTTP.
    pub(crate) code: u16,
    pub(crate) err_code: u32,
    pub(crate) description: String,
}

impl Refusal {
    /// Whether a write was rejected because the stream, the account or the server has no room.
    pub(crate) fn means_full(&self) -> bool {
        self.err_code == code::STORE_FAILED || code::is_full(self.err_code)
    }

    fn remedy(&self) -> &'static str {
        match self.err_code {
            code::MAX_BYTES_REQUIRED => ": set maxBytes in the provider's config",
            _ => "",
        }
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{}", .0.text())]
    RequestError(RequestError),
    #[error(transparent)]
    Refused(Refusal),
    #[error("the stream is full: {bytes_max} bytes")]
    Full { bytes_max: usize },
    #[error(
        "this version of the NATS server can't expire single messages, which watches and expiring keys need: use 2.11.5 or later"
    )]
    TooOld,
    #[error("the listing does not end, because writes are faster than it, or a replica stays behind")]
    Outpaced,
    #[error(
        "the subjects of the stream {0} do not fit into one reply over a leaf node's link: allow the NATS user to publish to \
         $JS.API.CONSUMER.*.{0}.> and $JS.API.CONSUMER.MSG.NEXT.{0}.*"
    )]
    TooManySubjects(String),
    #[error(transparent)]
    Invalid(OpenError),
    #[error("JetStream sent an unexpected response")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl From<Failure> for KeyValueError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::RequestError(unanswered) => unanswered.into(),
            Failure::Full { bytes_max } => Self::Full { bytes_max },
            Failure::Refused(refusal) if code::is_full(refusal.err_code) => {
                Self::Unavailable(weft_capabilities::refusal::message(refusal))
            }
            // These errors are temporary, as in HTTP.
            Failure::Refused(refusal) if refusal.code >= 500 => Self::Unavailable(refusal.to_string()),
            Failure::TooOld => Self::cannot_expire(&failure.to_string()),
            other => Self::Backend(Box::new(other)),
        }
    }
}

impl From<Failure> for BlobError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::RequestError(unanswered) => unanswered.into(),
            Failure::Full { .. } => Self::Full,
            Failure::Refused(refusal) if refusal.err_code == code::STREAM_NOT_FOUND => Self::NoSuchContainer,
            Failure::Refused(refusal) if code::is_full(refusal.err_code) => Self::Full,
            Failure::Refused(refusal) if refusal.code >= 500 => Self::Unavailable(refusal.to_string()),
            other => Self::Backend(Box::new(other)),
        }
    }
}

impl From<RequestError> for Failure {
    fn from(unanswered: RequestError) -> Self {
        Self::RequestError(unanswered)
    }
}

#[derive(Deserialize)]
struct Refused {
    error: Refusal,
}

/// The error in a response, if it has one.
pub(crate) fn refusal(payload: &[u8]) -> Option<Refusal> {
    /// A longer response is a result, which is not parsed twice.
    const LEN_MAX: usize = 1_024;
    (payload.len() <= LEN_MAX)
        .then(|| serde_json::from_slice(payload).ok())?
        .map(|Refused { error }| error)
}

/// Parses a response. An error response has none of the fields that `T` requires.
pub(crate) fn read<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(payload).map_err(|error| match serde_json::from_slice(payload) {
        Ok(Refused { error }) => Failure::Refused(error),
        Err(_) => Failure::Unreadable(Box::new(error)),
    })
}

/// Why a required stream is unavailable.
pub(crate) fn reason(failure: Failure) -> Reason {
    match failure {
        Failure::RequestError(RequestError::NoResponders) => Reason::away(
            "JetStream is off at this server: enable JetStream on the server and for the user's account, or check \
             domain and apiPrefix",
        ),
        Failure::RequestError(RequestError::Denied) => Reason::Denied,
        failure => Reason::away(error_chain(&failure)),
    }
}

/// The longest name of a bucket or stream, in bytes: with it, the longest key still fits in a line of the protocol.
pub(crate) const NAME_LEN_MAX: usize = 64;

/// Checks the name of a bucket or stream.
pub(crate) fn check_name(name: &str) -> Result<(), OpenError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if (1..=NAME_LEN_MAX).contains(&name.len()) && name.chars().all(is_legal) {
        Ok(())
    } else {
        Err(OpenError::Name(name.to_owned()))
    }
}

/// The first `len` bytes of the hash of `text`, for a name.
pub(crate) fn hash(text: &str, len: usize) -> String {
    hex(&Sha256::digest(text)[..len])
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Where a stream's messages are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Storage {
    /// In files.
    #[default]
    File,
    /// In the server's memory.
    Memory,
}

impl Storage {
    /// Its name in JetStream.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Memory => "memory",
        }
    }
}

/// Sends a request to the API.
pub(crate) async fn ask<T: DeserializeOwned>(
    connection: &Connection,
    subject: &str,
    question: &impl Serialize,
) -> Result<T, Failure> {
    let question = serde_json::to_vec(question).map_err(|error| Failure::Unreadable(Box::new(error)))?;
    let answer = election::request(connection, format!("{API}.{subject}"), None, question.into()).await?;
    read(&answer.payload)
}

/// The properties of a stream that the backends use.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamInfo {
    /// In the format of RFC 3339.
    #[serde(default)]
    pub(crate) created: String,
    /// The server's time of this response, in the same format.
    #[serde(default)]
    pub(crate) ts: String,
    pub(crate) config: StreamConfig,
    #[serde(default)]
    pub(crate) state: StreamState,
    /// The number of subjects that match the request. The response has some of them.
    #[serde(default)]
    pub(crate) total: usize,
    #[serde(default)]
    pub(crate) cluster: Cluster,
}

/// The servers of a stream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    pub(crate) name: Option<String>,
    /// The replicas apart from the leader.
    pub(crate) replicas: Vec<Replica>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Replica {
    /// The name of its server.
    pub(crate) name: String,
    pub(crate) current: bool,
    pub(crate) offline: bool,
    /// Nanoseconds since the leader has heard of it.
    pub(crate) active: u64,
    pub(crate) lag: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct StreamConfig {
    #[serde(default)]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) description: String,
    #[serde(default)]
    pub(crate) subjects: Vec<String>,
    #[serde(default)]
    pub(crate) max_msgs_per_subject: i64,
    #[serde(default)]
    pub(crate) max_bytes: i64,
    /// Nanoseconds after which messages are removed; 0 for never.
    #[serde(default)]
    pub(crate) max_age: u64,
    #[serde(default)]
    pub(crate) num_replicas: usize,
    #[serde(default)]
    pub(crate) allow_direct: bool,
    #[serde(default)]
    pub(crate) allow_msg_ttl: bool,
    /// Nanoseconds for which the server marks a subject whose last message has expired; 0 for no markers.
    #[serde(default)]
    pub(crate) subject_delete_marker_ttl: u64,
    #[serde(default)]
    pub(crate) storage: String,
    #[serde(default)]
    pub(crate) metadata: HashMap<String, String>,
}

impl StreamConfig {
    /// Whether the server that stores the stream expires single messages. Before 2.11.5, it accepts that setting for an
    /// existing stream and then ignores it (nats-server#6920). Before 2.11, it does not name its version.
    pub(crate) fn can_expire_messages(&self) -> bool {
        let version = self.metadata.get("_nats.ver").into_iter();
        let numbers = version
            .flat_map(|version| version.split(['.', '-']))
            .map_while(|number| number.parse::<u32>().ok());
        numbers.ge([2, 11, 5])
    }

    /// Whether a single server answers direct gets, so that they never return stale data.
    pub(crate) fn is_alone(&self) -> bool {
        self.allow_direct && self.num_replicas <= 1
    }
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct StreamState {
    #[serde(default)]
    pub(crate) bytes: u64,
    #[serde(default)]
    pub(crate) messages: u64,
    #[serde(default)]
    pub(crate) last_seq: u64,
    /// The subjects, and the number of messages of each.
    #[serde(default)]
    pub(crate) subjects: HashMap<String, u64>,
}

/// Removes all messages whose subjects match `filter`, and leaves no markers; with `before`, only those with a lower
/// sequence.
pub(crate) async fn purge(
    connection: &Connection,
    stream: &str,
    filter: &str,
    before: Option<u64>,
) -> Result<(), Failure> {
    purge_counted(connection, stream, filter, before).await.map(drop)
}

/// Like [`purge`], but returns the number of removed messages.
pub(crate) async fn purge_counted(
    connection: &Connection,
    stream: &str,
    filter: &str,
    before: Option<u64>,
) -> Result<u64, Failure> {
    #[derive(Deserialize)]
    struct Purged {
        purged: u64,
    }
    #[derive(Serialize)]
    struct Question<'a> {
        filter: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        seq: Option<u64>,
    }
    let question = Question { filter, seq: before };
    let done = ask(connection, &format!("STREAM.PURGE.{stream}"), &question).await;
    done.map(|done: Purged| done.purged)
}

/// The response to a request that has no result.
#[derive(Deserialize)]
pub(crate) struct Done {
    #[expect(dead_code, reason = "an answer without it is a refusal")]
    success: bool,
}

/// The state of a stream, with up to 100,000 of the subjects that match `filter`, from index `offset` on.
pub(crate) async fn subjects(
    connection: &Connection,
    stream: &str,
    filter: &str,
    offset: usize,
) -> Result<StreamInfo, Failure> {
    #[derive(Serialize)]
    struct Question<'a> {
        subjects_filter: &'a str,
        offset: usize,
    }
    let question = Question {
        subjects_filter: filter,
        offset,
    };
    ask(connection, &format!("STREAM.INFO.{stream}"), &question).await
}

/// The sequence of the last message whose subject matches `filter`, or 0, from the leader of the stream's replicas. `None` if
/// such a message is just being written. Servers before 2.11 know no wildcards here, and then answer 0.
///
/// Every other request to the leader returns the whole message. This one is a write that expects an impossible sequence,
/// so the server rejects it and names the right sequence.
pub(crate) async fn last_sequence(connection: &Connection, filter: &str) -> Result<Option<u64>, Failure> {
    let subject = filter.replace(['*', '>'], "_");
    let mut headers = HeaderMap::new();
    headers.insert(EXPECTED, (1_u64 << 62).to_string());
    if subject != filter {
        headers.insert("Nats-Expected-Last-Subject-Sequence-Subject", filter);
    }
    match publish(connection, subject, Some(headers), Bytes::new()).await {
        Err(Failure::Refused(refusal)) if code::is_conflict(refusal.err_code) => Ok(refusal
            .description
            .rsplit(' ')
            .next()
            .and_then(|number| number.parse().ok())),
        Err(failure) => Err(failure),
        Ok(_) => Err(Failure::Unreadable(
            "the server has ignored an expected sequence".into(),
        )),
    }
}

/// Lists the streams with a subject that matches `filter`, ordered by name: their number, and those from index `offset`
/// on that a server returns at once.
pub(crate) async fn streams(
    connection: &Connection,
    filter: &str,
    offset: usize,
) -> Result<(usize, Vec<StreamConfig>), Failure> {
    #[derive(Serialize)]
    struct Question<'a> {
        subject: &'a str,
        offset: usize,
    }

    #[derive(Deserialize)]
    struct Listed {
        total: usize,
        #[serde(default)]
        streams: Option<Vec<StreamInfo>>,
        /// Streams of which no server of the cluster responded.
        #[serde(default)]
        missing: Option<Vec<String>>,
        /// An error response has a `total` too.
        error: Option<Refusal>,
    }

    let question = Question {
        subject: filter,
        offset,
    };
    let listed: Listed = ask(connection, "STREAM.LIST", &question).await?;

    if let Some(refusal) = listed.error {
        return Err(Failure::Refused(refusal));
    }
    if let Some(missing) = listed.missing.unwrap_or_default().first() {
        return Err(Failure::Refused(Refusal {
            code: UNAVAILABLE,
            err_code: 0,
            description: format!("the NATS servers that store the stream {missing} did not respond"),
        }));
    }

    let streams = listed.streams.unwrap_or_default().into_iter();
    Ok((listed.total, streams.map(|stream| stream.config).collect()))
}

/// The settings and the state of a stream.
pub(crate) async fn info<T: DeserializeOwned>(connection: &Connection, stream: &str) -> Result<T, Failure> {
    ask(
        connection,
        &format!("STREAM.INFO.{stream}"),
        &serde_json::json!({}),
    )
    .await
}

/// Changes settings of a stream. The server has no conditional update, so a concurrent update may undo the change.
pub(crate) async fn update(
    connection: &Connection,
    stream: &str,
    change: impl FnOnce(&mut serde_json::Map<String, serde_json::Value>),
) -> Result<StreamInfo, Failure> {
    /// An update needs the whole configuration.
    #[derive(Deserialize)]
    struct Whole {
        config: serde_json::Map<String, serde_json::Value>,
    }
    let Whole { config: before } = info(connection, stream).await?;
    let mut wanted = before.clone();
    change(&mut wanted);

    let before = before.into();
    let wanted = wanted.into();
    change_stream(connection, "UPDATE", stream, &wanted, |now| {
        has_changes(now, &before, &wanted)
    })
    .await
}

/// Whether the configuration `now` has the changes from `before` to `wanted`. The server also changes entries of the
/// metadata itself, and omits some settings while they are zero.
fn has_changes(now: &serde_json::Value, before: &serde_json::Value, wanted: &serde_json::Value) -> bool {
    let Some(fields) = wanted.as_object() else {
        return before == wanted || now == wanted || now.is_null() && *wanted == 0;
    };

    let mut keys = fields
        .keys()
        .chain(before.as_object().into_iter().flat_map(|fields| fields.keys()));
    keys.all(|key| has_changes(&now[key], &before[key], &wanted[key]))
}

/// Creates or updates a stream. If several hosts do that at once, a cluster answers only one of them. The others
/// therefore watch the stream's configuration until the change `is_applied`.
async fn change_stream<T: DeserializeOwned>(
    connection: &Connection,
    verb: &str,
    stream: &str,
    config: &impl Serialize,
    is_applied: impl Fn(&serde_json::Value) -> bool,
) -> Result<T, Failure> {
    const LOOK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);
    let observed = async {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            // An error, such as "stream not found", is a JSON value too.
            if let Ok(found) = info::<serde_json::Value>(connection, stream).await
                && found["config"].is_object()
                && is_applied(&found["config"])
            {
                return serde_json::from_value(found).map_err(|error| Failure::Unreadable(Box::new(error)));
            }
        }
    };

    let subject = format!("STREAM.{verb}.{stream}");
    tokio::select! {
        answer = ask(connection, &subject, config) => answer,
        found = Box::pin(observed), if connection.lattice().is_some() => found,
    }
}

/// How full a stream is.
pub(crate) async fn usage(connection: &Connection, stream: &str) -> Result<Usage, Failure> {
    let info: StreamInfo = info(connection, stream).await?;
    Ok(Usage {
        bytes: info.state.bytes,
        bytes_max: u64::try_from(info.config.max_bytes)
            .ok()
            .filter(|bytes| *bytes > 0),
    })
}

/// A message in a stream.
pub(crate) struct Stored {
    pub(crate) sequence: u64,
    pub(crate) subject: String,
    /// When it was stored, in the format of RFC 3339.
    pub(crate) time: String,
    /// One per line, after the protocol's own line.
    pub(crate) headers: String,
    pub(crate) payload: Bytes,
}

impl Stored {
    /// The value of the header `name`.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.headers.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

/// The message that matches `question`, from the leader of the stream's replicas, which is never stale. `None` if there
/// is none.
pub(crate) async fn stored(
    connection: &Connection,
    stream: &str,
    question: &impl Serialize,
) -> Result<Option<Stored>, Failure> {
    #[derive(Deserialize)]
    struct Found {
        message: Encoded,
    }

    #[derive(Deserialize)]
    struct Encoded {
        #[serde(default)]
        subject: String,
        seq: u64,
        #[serde(default)]
        time: String,
        #[serde(default)]
        hdrs: String,
        #[serde(default)]
        data: String,
    }

    let message = match ask(connection, &format!("STREAM.MSG.GET.{stream}"), question).await {
        Err(Failure::Refused(refusal)) if refusal.err_code == code::NO_MESSAGE => return Ok(None),
        found => {
            let Found { message } = found?;
            message
        }
    };

    let decoded = |text| {
        let decoded = STANDARD.decode(text);
        decoded.map_err(|error| Failure::Unreadable(Box::new(error)))
    };
    Ok(Some(Stored {
        sequence: message.seq,
        subject: message.subject,
        time: message.time,
        headers: String::from_utf8_lossy_owned(decoded(message.hdrs)?),
        payload: decoded(message.data)?.into(),
    }))
}

/// Reads the response to a direct get from any replica: the message and its sequence. `None` if there is none.
pub(crate) fn direct(answer: Message) -> Result<Option<(u64, HeaderMap, Bytes)>, Failure> {
    match answer.status {
        Some(status) if status.as_u16() == NOT_FOUND => return Ok(None),
        Some(status) => {
            let text = answer.description.unwrap_or_default();
            return Err(Failure::Unreadable(format!("{status} {text}").into()));
        }
        None => {}
    }
    let headers = answer.headers.unwrap_or_default();
    let sequence = headers.get(SEQUENCE).and_then(|text| text.as_str().parse().ok());
    let sequence =
        sequence.ok_or_else(|| Failure::Unreadable("the message has no sequence number".into()))?;
    Ok(Some((sequence, headers, answer.payload)))
}

/// Writes a message to the stream that has its subject. Returns its sequence.
pub(crate) async fn publish(
    connection: &Connection,
    subject: String,
    headers: Option<HeaderMap>,
    payload: Bytes,
) -> Result<u64, Failure> {
    let answer = election::request(connection, subject, headers, payload).await?;
    read_ack(&answer.payload)
}

/// Parses the response to a write. Unlike other error responses, a failed write also contains the fields of an
/// acknowledgement.
pub(crate) fn read_ack(payload: &[u8]) -> Result<u64, Failure> {
    #[derive(Deserialize)]
    struct Ack {
        seq: u64,
        error: Option<Refusal>,
    }
    let Ack { seq, error } = read(payload)?;
    match error {
        None => Ok(seq),
        Some(refusal) => Err(Failure::Refused(refusal)),
    }
}

/// Creates a missing stream. If another client created the stream first, returns the existing stream.
pub(crate) async fn create_stream<T: DeserializeOwned>(
    connection: &Connection,
    name: &str,
    config: &serde_json::Value,
) -> Result<T, Failure> {
    match change_stream(connection, "CREATE", name, config, |_| true).await {
        Err(Failure::Refused(refusal)) if refusal.err_code == code::STREAM_EXISTS => {}
        created => return created,
    }
    info(connection, name).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_from_2_11_5_on_expire_single_messages() {
        for (version, expires) in [
            ("2.11.4", false),
            ("2.11.5", true),
            ("2.11.10", true),
            ("2.12.0-RC.1", true),
            ("", false),
        ] {
            let config = serde_json::json!({ "metadata": { "_nats.ver": version } });
            let config: StreamConfig = serde_json::from_value(config).unwrap();
            assert_eq!(config.can_expire_messages(), expires, "{version}");
        }
    }

    #[test]
    fn jetstream_replies_are_parsed_as_results_errors_or_garbage() {
        let info: StreamInfo = read(br#"{"config":{"num_replicas":3},"state":{"messages":1}}"#).unwrap();
        assert_eq!(info.config.num_replicas, 3);
        let refused =
            br#"{"error":{"code":404,"err_code":10059,"description":"stream not found"},"total":0}"#;
        let error = read::<StreamInfo>(refused).unwrap_err();
        assert!(matches!(error, Failure::Refused(refusal) if refusal.err_code == code::STREAM_NOT_FOUND));
        assert_eq!(read_ack(br#"{"stream":"KV_weft","seq":7}"#).unwrap(), 7);
        let refused = br#"{"error":{"code":400,"err_code":10071},"stream":"KV_weft","seq":0}"#;
        let error = read_ack(refused).unwrap_err();
        assert!(matches!(error, Failure::Refused(refusal) if code::is_conflict(refusal.err_code)));
        for other in [&b"{}"[..], b"", b"[]", b"\xff"] {
            assert!(matches!(read::<StreamInfo>(other), Err(Failure::Unreadable(_))));
        }
    }
}
