//! The recorded forms of the types of blob stores.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use serde_json::Value as Json;
use weft_capabilities::{
    BlobError, BlobRead, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo, ObjectPage,
};

use super::{Fields, Out, Put, Take, convert, enums, structs};

impl Put for Container {
    fn put(&self, out: &mut Out) {
        self.name().put(out);
    }
}

impl Put for Object {
    fn put(&self, out: &mut Out) {
        (self.container(), self.name()).put(out);
    }
}

impl Put for Listing<'_> {
    fn put(&self, out: &mut Out) {
        Fields(&[
            ("prefix", &self.prefix),
            ("cursor", &self.cursor),
            ("limit", &self.limit),
        ])
        .put(out);
    }
}

structs!(ContainerInfo { created_at } ObjectInfo { size, created_at } ObjectPage { names, cursor });
enums! {
    BlobError {
        NoSuchContainer, ContainerExists, NoSuchObject, InvalidName { what, len_max }, OutOfRange { start, end, size }, AccessDenied,
        TooLarge { what, len, len_max }, Full, Overloaded, Closed, Unavailable(message), Backend(source)
    };
}
convert! {
    impl for Box<dyn BlobWriter>: |_, out| ().put(out), |_| Some(Box::new(NoWriter));
    impl for BlobRead:
        |this, out| out.object([("size", this.size)]),
        |json| Some(Self { size: Take::take(&json["size"])?, chunks: futures::stream::empty().boxed() });
}

type Answer<'a, T> = BoxFuture<'a, Result<T, BlobError>>;

/// Stands in for a writer in a replay.
struct NoWriter;

impl BlobWriter for NoWriter {
    fn write(&mut self, _: Bytes) -> Answer<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn commit<'a>(self: Box<Self>, _: &'a Object) -> Answer<'a, ()> {
        Box::pin(async { Err(BlobError::Closed) })
    }
}
