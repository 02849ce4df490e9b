//! The blob store of another host or process. Large objects are transferred chunk by chunk with one run of the
//! provider.
//!
//! An object that fits in a message is read or written by one call. For a larger object, each side holds only one chunk
//! at a time. A chunk fills one message.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::time::Instant;
use weft_capabilities::blob_store::{
    CANNOT_LIST_CONTAINERS, CHUNK_LEN_MAX, OBJECT_SIZE_MAX, PAGE_LEN_MAX, check_batch, check_chunk,
};
use weft_capabilities::{
    BlobError, BlobRead, BlobStore, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo,
    ObjectPage,
};
use weft_lattice::envelope::FailureKind;

use crate::cbor::{Read, Write, encode};
use crate::remote::{Function, KEEP_INTERVAL, NoAnswer, Remote, Run};
use crate::shape::ReadStart;
use crate::{BLOB_STORE, MIGRATION};

/// How long an operation may take, unless the caller gives up.
const CALL_MAX: Duration = Duration::from_secs(30);

/// How long an operation on all bytes of an object, or on all objects of a container, may take: as long as an external
/// provider may take to answer.
const WHOLE_MAX: Duration = Duration::from_secs(60);

/// A blob store provider in another process.
///
/// Without an answer, an operation fails with [`BlobError::Unavailable`], or with `Overloaded` or `AccessDenied` if it
/// certainly did not start. A read or a write ends with `Unavailable` if the run of the provider that started it ends,
/// or is out of reach for [`IDLE_MAX`](crate::IDLE_MAX). Closing this does not close the provider.
pub struct RemoteBlobStore {
    remote: Remote,
    is_closed: AtomicBool,
}

impl RemoteBlobStore {
    /// Uses the provider of `remote`.
    pub fn new(remote: Remote) -> Self {
        Self {
            remote,
            is_closed: AtomicBool::new(false),
        }
    }

    fn run(&self) -> Result<Run, BlobError> {
        if self.is_closed.load(Relaxed) {
            return Err(BlobError::Closed);
        }
        self.remote.now().map_err(|failure| no_answer(failure.into()))
    }

    async fn ask<T: Read>(&self, name: &'static str, args: impl Write) -> Result<T, BlobError> {
        call(&self.remote, &self.run()?, name, CALL_MAX, true, args).await
    }

    /// Lists the containers of a store on another host.
    async fn containers_at(&self, scope: Option<(&str, &str)>) -> Result<Vec<Container>, BlobError> {
        let run = self.run()?;
        if run.is_external() {
            return Err(BlobError::Unavailable(CANNOT_LIST_CONTAINERS.to_owned()));
        }
        let function = Function {
            interface: MIGRATION,
            name: "containers",
            deadline: Instant::now() + CALL_MAX,
            reads: true,
            args: encode(&(scope,)).into(),
        };
        let called = self.remote.call(&run, function).await;
        let (done,): (Result<Vec<Container>, BlobError>,) = called.map_err(no_answer)?;
        done
    }

    async fn change(&self, name: &'static str, within: Duration, args: impl Write) -> Result<(), BlobError> {
        call(&self.remote, &self.run()?, name, within, false, args).await
    }
}

async fn call<T: Read>(
    remote: &Remote,
    run: &Run,
    name: &'static str,
    within: Duration,
    reads: bool,
    args: impl Write,
) -> Result<T, BlobError> {
    let function = Function {
        interface: BLOB_STORE,
        name,
        deadline: Instant::now() + within,
        reads,
        args: encode(&args).into(),
    };
    let (done,): (Result<T, BlobError>,) = remote.call(run, function).await.map_err(no_answer)?;
    done
}

fn no_answer(why: NoAnswer) -> BlobError {
    match why {
        NoAnswer::TooLong { len, len_max } => BlobError::TooLarge {
            what: "request",
            len: len as u64,
            len_max: len_max as u64,
        },
        NoAnswer::Failed(failure) => match failure.kind {
            FailureKind::Overloaded if !failure.may_have_started => BlobError::Overloaded,
            FailureKind::Denied if !failure.may_have_started => BlobError::AccessDenied,
            _ => BlobError::Unavailable(failure.to_string()),
        },
    }
}

impl BlobStore for RemoteBlobStore {
    fn create_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.change("create-container", CALL_MAX, (container,)).boxed()
    }

    fn delete_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.change("delete-container", WHOLE_MAX, (container,)).boxed()
    }

    fn container_info<'a>(
        &'a self,
        container: &'a Container,
    ) -> BoxFuture<'a, Result<ContainerInfo, BlobError>> {
        self.ask("container-info", (container,)).boxed()
    }

    fn list_objects<'a>(
        &'a self,
        container: &'a Container,
        listing: Listing<'a>,
    ) -> BoxFuture<'a, Result<ObjectPage, BlobError>> {
        let limit = listing.limit.clamp(1, PAGE_LEN_MAX) as u64;
        let args = (container, listing.prefix, listing.cursor, limit);
        self.ask("list-objects", args).boxed()
    }

    fn clear<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.change("clear", WHOLE_MAX, (container,)).boxed()
    }

    fn object_info<'a>(&'a self, object: &'a Object) -> BoxFuture<'a, Result<ObjectInfo, BlobError>> {
        self.ask("object-info", (object,)).boxed()
    }

    fn read<'a>(
        &'a self,
        object: &'a Object,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<BlobRead, BlobError>> {
        async move {
            // From here on, dropping this future ends the session: the provider may have started it.
            let mut session = RemoteSession::new(&self.remote, self.run()?);
            let args = (&session.id, object, range.start, range.end);
            let begun = call(&self.remote, &session.run, "read", CALL_MAX, false, args).await;
            let ReadStart { run, size, chunk } = session.note_refusal(begun)?;
            session.pin_to(&run)?;
            let (first, rest) = RemoteReading { session, at: 0, size }.took(chunk)?;
            let first = stream::iter((!first.is_empty()).then_some(Ok(first)));
            let rest = stream::try_unfold(rest, async |reading: Option<RemoteReading>| match reading {
                Some(reading) => reading.next().await.map(Some),
                None => Ok(None),
            });
            Ok(BlobRead {
                size,
                chunks: first.chain(rest).boxed(),
            })
        }
        .boxed()
    }

    fn write<'a>(&'a self, to: Option<&'a Object>) -> BoxFuture<'a, Result<Box<dyn BlobWriter>, BlobError>> {
        future::lazy(move |_| {
            let writer: Box<dyn BlobWriter> = Box::new(RemoteWriter {
                remote: self.remote.clone(),
                run: self.run()?,
                session: None,
                to: to.cloned(),
                pending: BytesMut::new(),
                sent: 0,
                sent_at: Instant::now(),
                has_ended: false,
            });
            Ok(writer)
        })
        .boxed()
    }

    fn delete_objects<'a>(&'a self, objects: &'a [Object]) -> BoxFuture<'a, Result<(), BlobError>> {
        async move {
            check_batch(objects)?;
            self.change("delete-objects", WHOLE_MAX, (objects,)).await
        }
        .boxed()
    }

    fn copy_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        self.change("copy-object", WHOLE_MAX, (from, to)).boxed()
    }

    fn move_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        self.change("move-object", WHOLE_MAX, (from, to)).boxed()
    }

    fn containers<'a>(
        &'a self,
        scope: Option<(&'a str, &'a str)>,
    ) -> BoxFuture<'a, Result<Vec<Container>, BlobError>> {
        self.containers_at(scope).boxed()
    }

    fn is_elsewhere(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.is_closed.store(true, Relaxed);
        future::ready(()).boxed()
    }
}

/// A session with a run of the provider. Dropping it ends the session.
struct RemoteSession {
    remote: Remote,
    run: Run,
    id: Bytes,
    is_there: bool,
}

impl RemoteSession {
    fn new(remote: &Remote, run: Run) -> Self {
        Self {
            remote: remote.clone(),
            run,
            id: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
            is_there: true,
        }
    }

    /// Sends further calls to the run `name`, and renews the session there.
    fn pin_to(&mut self, name: &str) -> Result<(), BlobError> {
        let run = self.remote.pinned(&self.run, name);
        self.run = run.map_err(|failure| no_answer(failure.into()))?;
        self.remote.keep(self.run.clone(), self.id.clone());
        Ok(())
    }

    /// Notes that no session exists if the provider rejected the call. If the provider did not answer, a session may
    /// exist.
    fn note_refusal<T>(&mut self, done: Result<T, BlobError>) -> Result<T, BlobError> {
        if let Err(error) = &done {
            self.is_there = matches!(error, BlobError::Unavailable(_) | BlobError::Overloaded);
        }
        done
    }
}

impl Drop for RemoteSession {
    fn drop(&mut self) {
        self.remote.forget(&self.id);
        if self.is_there {
            self.remote
                .end(self.run.clone(), BLOB_STORE, "let-go", self.id.clone());
        }
    }
}

/// An object that is read chunk by chunk.
struct RemoteReading {
    session: RemoteSession,
    at: u64,
    size: u64,
}

impl RemoteReading {
    /// Checks a received chunk. Returns it with the state for the next one.
    fn took(mut self, chunk: Bytes) -> Result<(Bytes, Option<Self>), BlobError> {
        let len = chunk.len() as u64;
        let left = self.size - self.at;
        if chunk.len() > CHUNK_LEN_MAX || len > left || (len == 0 && left > 0) {
            let wrong = format!(
                "the provider sent a chunk of invalid size: {len} bytes, with {left} bytes of the \
                object remaining"
            );
            return Err(BlobError::Unavailable(wrong));
        }
        self.at += len;
        if len == left {
            // The provider ends the session with the last byte.
            self.session.is_there = false;
            return Ok((chunk, None));
        }
        Ok((chunk, Some(self)))
    }

    async fn next(mut self) -> Result<(Bytes, Option<Self>), BlobError> {
        let RemoteSession { remote, run, id, .. } = &self.session;
        let chunk = call(remote, run, "read-on", CALL_MAX, false, (id, self.at)).await;
        let chunk = self.session.note_refusal(chunk)?;
        self.took(chunk)
    }
}

struct RemoteWriter {
    remote: Remote,
    /// The run that served the provider when the writer was created.
    run: Run,
    /// Set when the first chunk is sent.
    session: Option<RemoteSession>,
    to: Option<Object>,
    pending: BytesMut,
    sent: u64,
    sent_at: Instant,
    /// Set after an error and during a write, so that it stays set if a write's future is dropped.
    has_ended: bool,
}

impl RemoteWriter {
    /// Sends the first `len` buffered bytes.
    async fn send(&mut self, len: usize) -> Result<(), BlobError> {
        let chunk = self.pending.split_to(len).freeze();
        match &mut self.session {
            None => {
                let session = self
                    .session
                    .insert(RemoteSession::new(&self.remote, self.run.clone()));
                let args = (&session.id, self.to.as_ref(), &chunk);
                let begun = call(&self.remote, &session.run, "write", CALL_MAX, false, args).await;
                let run: String = session.note_refusal(begun)?;
                session.pin_to(&run)?;
            }
            Some(session) => {
                let args = (&session.id, self.sent, &chunk);
                let done = call(&self.remote, &session.run, "write-on", CALL_MAX, false, args).await;
                session.note_refusal::<()>(done)?;
            }
        }
        self.sent += len as u64;
        self.sent_at = Instant::now();
        Ok(())
    }

    /// Marks the writer as ended until the caller resets that.
    fn go_on(&mut self) -> Result<(), BlobError> {
        if std::mem::replace(&mut self.has_ended, true) {
            return Err(BlobError::Unavailable(
                "an earlier write failed or was cancelled".to_owned(),
            ));
        }
        Ok(())
    }
}

impl BlobWriter for RemoteWriter {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BlobError>> {
        async move {
            self.go_on()?;
            check_chunk(self.sent + self.pending.len() as u64, &chunk, OBJECT_SIZE_MAX)?;
            self.pending.extend_from_slice(&chunk);
            let len = self.remote.chunk_len_max();
            while self.pending.len() > len {
                self.send(len).await?;
            }
            // Some external providers renew a session only when they receive a chunk.
            if self.session.is_some() && self.sent_at.elapsed() > KEEP_INTERVAL {
                self.send(self.pending.len()).await?;
            }
            self.has_ended = false;
            Ok(())
        }
        .boxed()
    }

    fn commit<'a>(mut self: Box<Self>, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        async move {
            self.go_on()?;
            if self.to.as_ref().is_some_and(|told| told != to) {
                return Err(BlobError::Backend(
                    "the upload was started under another name than the one being committed".into(),
                ));
            }
            let last = self.pending.split().freeze();
            let Some(mut session) = self.session.take() else {
                return call(&self.remote, &self.run, "put", WHOLE_MAX, false, (to, last)).await;
            };
            let args = (&session.id, to, self.sent, last);
            let done = call(&self.remote, &session.run, "commit", WHOLE_MAX, false, args).await;
            session.is_there = done.is_err();
            session.note_refusal(done)
        }
        .boxed()
    }
}
