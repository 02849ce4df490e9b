//! Records the operations of a blob store, with the data of the objects that are read and written.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use weft_capabilities::{
    BlobError, BlobRead, BlobStore, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo,
    ObjectPage,
};
use weft_values::recording::json::Put;
use weft_values::recording::log::Side;

use super::{Taped, through};
use crate::tape::body::{Tee, play};
use crate::tape::{Effect, Exchange};

type Answer<'a, T> = BoxFuture<'a, Result<T, BlobError>>;

impl BlobStore for Taped<Arc<dyn BlobStore>> {
    operations! {
        BlobError;
        Reads "blob.container-info" fn container_info<'a>(container: &'a Container) -> ContainerInfo;
        Reads "blob.list" fn list_objects<'a>(container: &'a Container, listing: Listing<'a>) -> ObjectPage;
        Reads "blob.info" fn object_info<'a>(object: &'a Object) -> ObjectInfo;
        Writes "blob.create-container" fn create_container<'a>(container: &'a Container) -> ();
        Writes "blob.delete-container" fn delete_container<'a>(container: &'a Container) -> ();
        Writes "blob.clear" fn clear<'a>(container: &'a Container) -> ();
        Writes "blob.delete" fn delete_objects<'a>(objects: &'a [Object]) -> ();
        Writes "blob.copy" fn copy_object<'a>(from: &'a Object, to: &'a Object) -> ();
        Writes "blob.move" fn move_object<'a>(from: &'a Object, to: &'a Object) -> ();
    }

    fn read<'a>(&'a self, object: &'a Object, range: Range<u64>) -> Answer<'a, BlobRead> {
        let args: [(_, &dyn Put); 3] = [("object", object), ("start", &range.start), ("end", &range.end)];
        let Some(exchange) = self.exchange("blob.read", Effect::Reads, &args) else {
            return self.inner.read(object, range);
        };
        Box::pin(async move {
            let BlobRead { size, chunks } =
                through(Some(exchange.clone()), self.inner.read(object, range)).await?;
            let frames = match exchange.recorded() {
                Some(recorded) => play(&exchange.tape, recorded.received.as_ref()),
                None => chunks.map_ok(Frame::data).boxed(),
            };
            let chunks = Tee::new(
                StreamBody::new(frames),
                &exchange,
                Side::Received,
                &HeaderMap::new(),
            )
            .into_data_stream();
            Ok(BlobRead {
                size,
                chunks: Box::pin(chunks),
            })
        })
    }

    fn write<'a>(&'a self, to: Option<&'a Object>) -> Answer<'a, Box<dyn BlobWriter>> {
        let Some(exchange) = self.exchange("blob.write", Effect::Writes, &[("object", &to)]) else {
            return self.inner.write(to);
        };
        Box::pin(async move {
            let inner = through(Some(exchange.clone()), self.inner.write(to)).await?;
            Ok(Box::new(Writer {
                writer: Taped {
                    inner,
                    link: self.link.clone(),
                },
                exchange,
            }) as _)
        })
    }

    fn containers<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Answer<'a, Vec<Container>> {
        self.inner.containers(scope)
    }

    fn is_elsewhere(&self) -> bool {
        self.inner.is_elsewhere()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}

/// Records the data of an object as the body of the exchange that began the write.
struct Writer {
    writer: Taped<Box<dyn BlobWriter>>,
    exchange: Exchange,
}

impl BlobWriter for Writer {
    fn write(&mut self, chunk: Bytes) -> Answer<'_, ()> {
        let Exchange { tape, at, .. } = &self.exchange;
        at.inspect(|at| tape.log.lock().add_chunk(*at, Side::Sent, &chunk));
        let written = self.writer.inner.write(chunk);
        Box::pin(async {
            written.await.inspect_err(|_| {
                tape.log
                    .lock()
                    .set_incomplete("a blob store failed in the middle of a write")
            })
        })
    }

    fn commit<'a>(self: Box<Self>, to: &'a Object) -> Answer<'a, ()> {
        let Self { writer, exchange } = *self;
        exchange.at.inspect(|at| {
            exchange
                .tape
                .log
                .lock()
                .end_body(*at, Side::Sent, &Ok::<_, ()>(()))
        });
        Box::pin(async move {
            exchange.check_sent().await;
            let commit = writer.exchange("blob.commit", Effect::Writes, &[("object", to)]);
            through(commit, writer.inner.commit(to)).await
        })
    }
}
