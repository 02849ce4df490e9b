//! Handles for the users of a stream.

use std::fmt;
use std::mem::DropGuard;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};

use super::end::End;
use super::{StreamError, Streams, Terms};
use crate::envelope::StreamId;
use crate::subject::{Address, Subject};

/// Both halves of one end of a stream.
#[derive(Debug)]
pub struct Duplex {
    /// The half that receives.
    pub reader: Reader,
    /// The half that sends.
    pub writer: Writer,
}

/// A stream that the caller offers with its call. The callee may accept it; ignoring it costs nothing.
pub struct Offer {
    streams: Streams,
    id: StreamId,
    from: Address,
    terms: Terms,
}

impl Offer {
    pub(crate) fn new(streams: Streams, id: StreamId, from: Address, terms: Terms) -> Self {
        Self {
            streams,
            id,
            from,
            terms,
        }
    }

    /// Accepts it: the caller may send, and cannot take the stream to another host any more.
    ///
    /// # Errors
    /// If the stream is open already.
    pub fn accept(self) -> Result<Duplex, StreamError> {
        let accepted = self.streams.accept(self.id, &self.from)?;
        accepted.reader.0.set_terms(self.terms);
        Ok(accepted)
    }
}

impl fmt::Debug for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Offer")
    }
}

/// The half that reads. Dropping it before the end stops the other end's writer.
pub struct Reader(Arc<End>);

/// The half that writes. Dropping it before [`Writer::finish`] resets the stream, unless the other end has stopped reading.
pub struct Writer(Arc<End>);

/// Binds a prepared stream to the host that the call goes to.
pub struct Binder(Arc<End>);

impl Duplex {
    pub(super) fn new(end: Arc<End>) -> Self {
        Self {
            reader: Reader(end.clone()),
            writer: Writer(end),
        }
    }

    /// Drops a stream that the callee did not accept, without notifying the callee.
    pub fn discard(self) {
        self.writer.0.finish_unused(false);
        self.reader.discard();
    }
}

impl Reader {
    /// The next bytes; `None` at the end. Dropping the future loses none.
    ///
    /// # Errors
    /// If the stream was reset before this direction had arrived completely.
    pub async fn read(&mut self) -> Result<Option<Bytes>, StreamError> {
        loop {
            if let Some(taken) = self.0.next_data() {
                return taken;
            }
            self.0.readable.notified().await;
        }
    }

    /// Keeps the stream open until the other end ends a direction that it does not use.
    pub async fn wait_for_end(self) {
        while !self.0.has_ended() {
            self.0.readable.notified().await;
        }
    }

    /// Drops the reader of a direction that the other end does not use.
    pub fn discard(self) {
        self.0.expect_nothing();
    }
}

impl Writer {
    /// Writes `data` as fast as the other end reads. Dropping the future before it completes resets the stream, because
    /// the other end would otherwise mistake a partial write for a complete write.
    ///
    /// # Errors
    /// If the other end has stopped reading, if the stream was reset, or if there is no connection, which resets it.
    pub async fn write(&mut self, mut data: Bytes) -> Result<(), StreamError> {
        let unfinished = DropGuard::new(&self.0, |end| end.reset_here("a write was aborted"));
        let written = async {
            while !data.is_empty() {
                // The limit is read for each attempt, because the stream may be bound to another host meanwhile.
                let (subject, frame) = loop {
                    let len = data.len().min(self.0.data_len_max());
                    if let Some(put) = self.0.data_frame(&data.slice(..len)) {
                        data.advance(len);
                        break put?;
                    }
                    self.0.writable.notified().await;
                };
                self.send(&subject, frame).await?;
            }
            Ok(())
        };
        let written = written.await;
        DropGuard::dismiss(unfinished);
        written
    }

    /// Waits until nothing more can be written, because the other end has stopped reading or the stream was reset.
    pub async fn closed(&mut self) {
        while self.0.write_error().is_none() {
            self.0.writable.notified().await;
        }
    }

    /// Ends this direction, in which nothing was written. The other end must have accepted the stream.
    pub fn finish_unused(self) {
        self.0.finish_unused(true);
    }

    /// Ends this direction. The other one stays open.
    ///
    /// # Errors
    /// As for [`Writer::write`].
    pub async fn finish(self) -> Result<(), StreamError> {
        let (subject, frame) = loop {
            if let Some(finish) = self.0.end_frame() {
                break finish?;
            }
            self.0.writable.notified().await;
        };
        self.send(&subject, frame).await
    }

    async fn send(&self, subject: &Subject, frame: Bytes) -> Result<(), StreamError> {
        let sent = self.0.shared.transport.publish(subject, frame).await;
        sent.map_err(|error| {
            self.0.reset_here("a frame could not be sent");
            StreamError::Reset(error.to_string().into())
        })
    }
}

impl Binder {
    pub(super) fn new(end: Arc<End>) -> Self {
        Self(end)
    }

    /// Binds the stream to `peer` under a new id, in place of an earlier peer.
    pub fn bind(&self, peer: &Address) -> StreamId {
        let id = StreamId::random();
        let new = self.0.route_to(id, peer);
        debug_assert!(new, "a random name is new");
        id
    }

    pub(crate) fn set_terms(&self, terms: Terms) {
        self.0.set_terms(terms);
    }

    /// Whether nothing was transferred, so that the stream can be bound to another host.
    pub(crate) fn is_unused(&self) -> bool {
        self.0.is_unused()
    }

    /// Resets the stream because its call failed.
    pub fn fail(&self, why: &str) {
        self.0.reset_here(why);
    }
}

impl Drop for Binder {
    fn drop(&mut self) {
        self.0.call_ended();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.close_reader();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.close_writer();
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reader")
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writer")
    }
}
