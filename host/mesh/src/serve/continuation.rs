//! Responses to tools that are longer than a message, or that do not end.
//!
//! NATS permissions may allow a tool only one reply message for each request. The responding host therefore returns the
//! first part, stores the unread remainder as a *continuation*, and names the continuation in a response header. The
//! tool requests each further part by that name, through any host. A body is read only on request, and an idle
//! continuation is dropped. This module must not know what the responses contain.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wasmtime_wasi_http::Error;
use weft_api::protocol::HOST_TARGET;
use weft_api::protocol::{CONTINUATION, CONTINUATION_FUNCTION};
use weft_compose::HostName;
use weft_ingress::lattice_http::{HostBody, response_of};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::{CallOrigin, Invocation};
use weft_lattice::transport::PAYLOAD_LEN_MAX;

use crate::api_call;
use crate::serve::service::HostService;

/// Limit on all stored continuations together, in KiB. It fits two of the longest responses that commands accept.
const STORED_KIB_MAX: u32 = 128 << 10;
/// The minimum charge for a continuation, in KiB, which limits the number of continuations.
const STORED_KIB_MIN: u32 = 256;
/// The charge for a continuation of unknown length, in KiB. It equals the size of the log lines that a host stores.
const OPEN_KIB: u32 = 4 << 10;
/// How long a continuation is stored without a request for the next part. Readers send that request immediately.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// How long a requested part waits for its first byte. After that, it is returned empty.
const FIRST_WAIT: Duration = Duration::from_secs(10);
/// How long a part waits for more data after its first byte.
const MORE_WAIT: Duration = Duration::from_millis(50);

/// The unread rest of a response.
pub(crate) struct Continuation {
    body: HostBody,
    /// Read from the body, and not returned yet.
    read: Bytes,
    over: bool,
}

impl Continuation {
    /// Creates a continuation that contains all of `body`.
    pub(crate) fn of(body: HostBody) -> Self {
        Self {
            body,
            read: Bytes::new(),
            over: false,
        }
    }

    /// Whether nothing is left.
    pub(crate) fn is_over(&self) -> bool {
        self.over
    }

    /// The next part: the data that arrives soon, and at most `len_max` bytes.
    ///
    /// # Errors
    /// If the body broke off.
    pub(crate) async fn part(&mut self, len_max: usize) -> Result<Bytes, Error> {
        let mut part = BytesMut::new();
        let mut until = Instant::now() + FIRST_WAIT;
        while part.len() < len_max {
            if self.read.is_empty() {
                match tokio::time::timeout_at(until, self.body.frame()).await {
                    Err(_) => break,
                    Ok(None) => {
                        self.over = true;
                        break;
                    }
                    // Trailers are ignored.
                    Ok(Some(frame)) => self.read = frame?.into_data().unwrap_or_default(),
                }
                continue;
            }
            if part.is_empty() {
                until = until.min(Instant::now() + MORE_WAIT);
            }
            let len = self.read.len().min(len_max - part.len());
            part.extend_from_slice(&self.read.split_to(len));
        }
        self.over |= self.read.is_empty() && self.body.is_end_stream();
        Ok(part.freeze())
    }

    /// How many KiB this continuation counts against the limit.
    fn kib(&self) -> u32 {
        match self.body.size_hint().exact() {
            None => OPEN_KIB,
            Some(len) => {
                let kib = len.saturating_add(self.read.len() as u64).div_ceil(1 << 10);
                u32::try_from(kib).unwrap_or(u32::MAX).max(STORED_KIB_MIN)
            }
        }
    }
}

/// The continuations that this host stores.
pub(crate) struct Continuations {
    stored: Mutex<HashMap<String, Stored>>,
    room: Arc<Semaphore>,
}

struct Stored {
    namespace: String,
    rest: Continuation,
    _room: OwnedSemaphorePermit,
    since: Instant,
}

impl Default for Continuations {
    fn default() -> Self {
        Self {
            stored: Mutex::default(),
            room: Arc::new(Semaphore::new(STORED_KIB_MAX as usize)),
        }
    }
}

impl Continuations {
    /// Stores a continuation for tools with permission for `namespace`. Returns its name, or `None` if there is no
    /// room.
    pub(crate) fn store(&self, namespace: &str, rest: Continuation) -> Option<String> {
        let room = self.room.clone().try_acquire_many_owned(rest.kib()).ok()?;
        Some(self.put(Stored {
            namespace: namespace.to_owned(),
            rest,
            _room: room,
            since: Instant::now(),
        }))
    }

    /// Stores a continuation under a new name. Each part gets a new name, so that a retried request cannot skip a part.
    fn put(&self, stored: Stored) -> String {
        let name = format!("{:032x}", rand::random::<u128>());
        self.stored.lock().insert(name.clone(), stored);
        name
    }

    fn take(&self, namespace: &str, name: &str) -> Option<Stored> {
        let mut all = self.stored.lock();
        all.get(name).filter(|stored| stored.namespace == namespace)?;
        all.remove(name)
    }

    /// The number of stored continuations.
    pub(crate) fn count(&self) -> u64 {
        self.stored.lock().len() as u64
    }

    /// Drops the continuations that have been idle for too long.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        let mut all = self.stored.lock();
        let idle = all.extract_if(|_, stored| now.duration_since(stored.since) > IDLE_MAX);
        let idle: Vec<_> = idle.collect();
        // Dropping a continuation may reset a stream, which must not happen while the lock is held.
        drop(all);
        drop(idle);
    }

    /// Drops all continuations.
    pub(crate) fn clear(&self) {
        let all = std::mem::take(&mut *self.stored.lock());
        drop(all);
    }
}

impl HostService {
    /// The next part of a response, for a tool that names the host that stores it.
    pub(crate) async fn rest(&self, namespace: &str, invocation: &Invocation) -> Result<Bytes, Failure> {
        if invocation.origin != CallOrigin::ApiRead {
            let detail = format!("the rest of a response must be requested on api.read.{namespace}");
            return Err(Failure::not_started(FailureKind::Denied, detail));
        }
        let Some((host, name)) = named(&invocation.body) else {
            return Err(gone("the host (which the request does not identify)"));
        };
        if host == self.mesh.name.as_str() {
            return self.local_part(namespace, name, part_len_max(invocation)).await;
        }
        let known: Option<HostName> = host.parse().ok();
        let reach = known.and_then(|host| self.mesh.host(&host).reach());
        let reach = reach.ok_or_else(|| gone(host))?;
        let mut asked = api_call(HOST_TARGET, self.mesh.name.as_str());
        asked.function = CONTINUATION_FUNCTION.to_owned();
        asked.body = format!("{namespace}/{name}").into();
        asked.deadline = invocation.deadline;
        Ok(reach.client.call(&reach.targets, asked).await?.body)
    }

    /// Returns the next part to a host that forwards a tool's request. That host names the namespace for which the tool
    /// has permission.
    pub(crate) async fn part_for_host(&self, invocation: &Invocation) -> Result<Bytes, Failure> {
        match named(&invocation.body) {
            // The other host passes the part on to a tool, whose server may have the default limit.
            Some((namespace, name)) => {
                self.local_part(
                    namespace,
                    name,
                    part_len_max(invocation).min(PAYLOAD_LEN_MAX - ENVELOPE_LEN),
                )
                .await
            }
            None => Err(gone(self.mesh.name.as_str())),
        }
    }

    async fn local_part(&self, namespace: &str, name: &str, len_max: usize) -> Result<Bytes, Failure> {
        let host = self.mesh.name.as_str();
        let mut stored = self
            .mesh
            .clients
            .continuations
            .take(namespace, name)
            .ok_or_else(|| gone(host))?;
        let part = stored.rest.part(len_max).await;
        let part = part.map_err(|error| {
            Failure::started(
                FailureKind::Unavailable,
                format!("the response was interrupted: {error}"),
            )
        })?;
        let (mut head, ()) = Response::new(()).into_parts();
        if !stored.rest.is_over() {
            stored.since = Instant::now();
            head.headers.insert(
                CONTINUATION,
                self.mesh
                    .continuation_header(&self.mesh.clients.continuations.put(stored)),
            );
        }
        Ok(response_of(&head, Some(part)))
    }
}

/// The longest part for the caller of `invocation`, in bytes: a message without [`ENVELOPE_LEN`].
pub(crate) fn part_len_max(invocation: &Invocation) -> usize {
    invocation.reply_len_max.saturating_sub(ENVELOPE_LEN).max(1)
}

impl crate::Mesh {
    /// The header value that tells a tool where a continuation is stored.
    pub(crate) fn continuation_header(&self, name: &str) -> HeaderValue {
        // The value is always valid, because host names are labels and continuation names are hexadecimal.
        HeaderValue::from_str(&format!("{}/{name}", self.name)).unwrap_or(HeaderValue::from_static(""))
    }
}

/// Bytes of a message besides the part: its envelope and the response's head.
const ENVELOPE_LEN: usize = 16 << 10;

fn named(body: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(body).ok()?.split_once('/')
}

fn gone(host: &str) -> Failure {
    let host: String = host.chars().filter(|c| !c.is_control()).take(64).collect();
    let detail = format!(
        "{host} does not have the rest of this response: a response expires {} s after its last chunk was requested, \
         or when the host stops; repeat the original request",
        IDLE_MAX.as_secs()
    );
    Failure::not_started(FailureKind::NotFound, detail)
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use weft_ingress::lattice_http::whole;

    use super::*;

    fn endless() -> HostBody {
        HostBody::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Error>>()))
    }

    #[tokio::test(start_paused = true)]
    async fn parts_of_a_long_response_join_to_the_whole() {
        let answer = Bytes::from((0..=255).cycle().take(100_000).collect::<Vec<u8>>());
        let mut rest = Continuation::of(whole(answer.clone()));
        let mut parts = Vec::new();
        while !rest.is_over() {
            parts.push(rest.part(30_000).await.unwrap());
        }
        assert_eq!(
            parts.iter().map(Bytes::len).collect::<Vec<_>>(),
            [30_000, 30_000, 30_000, 10_000]
        );
        assert_eq!(parts.concat(), answer);
    }

    #[tokio::test(start_paused = true)]
    async fn part_of_an_ongoing_response_has_what_arrives_within_the_first_wait() {
        let begin = Instant::now();
        let mut rest = Continuation::of(endless());
        assert_eq!(rest.part(10).await.unwrap(), Bytes::new());
        assert_eq!(begin.elapsed(), FIRST_WAIT);
        let frames = stream::iter([Ok::<_, Error>(Frame::data(Bytes::from_static(b"line\n")))]);
        let frames = frames.chain(stream::pending());
        let mut rest = Continuation::of(HostBody::new(StreamBody::new(frames)));
        let begin = Instant::now();
        assert_eq!(rest.part(10).await.unwrap(), "line\n");
        assert_eq!(begin.elapsed(), MORE_WAIT);
        assert!(!rest.is_over());
    }

    #[tokio::test(start_paused = true)]
    async fn rest_of_a_response_is_given_once_to_its_namespace_and_expires() {
        let continuations = Continuations::default();
        let name = continuations.store("team", Continuation::of(endless())).unwrap();
        assert!(continuations.take("other", &name).is_none());
        let stored = continuations.take("team", &name).unwrap();
        assert!(continuations.take("team", &name).is_none());
        let again = continuations.put(stored);
        assert_ne!(again, name);
        tokio::time::advance(IDLE_MAX / 2).await;
        continuations.sweep();
        assert_eq!(continuations.count(), 1);
        tokio::time::advance(IDLE_MAX).await;
        continuations.sweep();
        assert_eq!(continuations.count(), 0);
    }

    #[tokio::test]
    async fn unfinished_responses_over_the_memory_limit_are_refused() {
        let continuations = Continuations::default();
        let all = STORED_KIB_MAX / OPEN_KIB;
        for _ in 0..all {
            continuations.store("team", Continuation::of(endless())).unwrap();
        }
        assert!(continuations.store("team", Continuation::of(endless())).is_none());
        continuations.clear();
        assert!(continuations.store("team", Continuation::of(endless())).is_some());
    }
}
