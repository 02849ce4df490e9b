//! Resumes a download whose connection is lost.
//!
//! `object_store` resumes a download only within the time and the number of its retries, counted from the start of the download.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, GetResult};
use weft_capabilities::BlobError;

use super::{Inner, error};

struct Download {
    store: Arc<Inner>,
    key: Path,
    /// The version that is being read. Without it, the rest could come from another object.
    e_tag: Option<String>,
    rest: Range<u64>,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
}

/// The bytes of `found`. The stream asks for the rest after a failure, as long as each request delivers something.
pub(super) fn resuming(
    store: Arc<Inner>,
    key: Path,
    found: GetResult,
) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let download = Download {
        store,
        key,
        e_tag: found.meta.e_tag.clone(),
        rest: found.range.clone(),
        chunks: found.into_stream(),
    };

    stream::try_unfold(download, async |mut download: Download| {
        let chunk = download.next().await?;
        Ok(chunk.map(|chunk| (chunk, download)))
    })
    .boxed()
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let chunk = match self.chunks.try_next().await {
            Err(_) | Ok(None) if self.e_tag.is_some() && !self.rest.is_empty() => {
                self.resume().await?;
                self.chunks.try_next().await
            }
            read => read,
        };

        let chunk = chunk.map_err(error::of)?;
        if chunk.is_none() && !self.rest.is_empty() {
            let why = "the server ended the object before its last byte: read it again";
            return Err(BlobError::Unavailable(why.to_owned()));
        }

        self.rest.start += chunk.as_ref().map_or(0, Bytes::len) as u64;
        Ok(chunk)
    }

    async fn resume(&mut self) -> Result<(), BlobError> {
        let options = GetOptions {
            range: Some(GetRange::Bounded(self.rest.clone())),
            ..GetOptions::default()
        };

        match self.store.cloud.get_opts(&self.key, options).await {
            Ok(found) if found.meta.e_tag == self.e_tag => {
                self.chunks = found.into_stream();
                Ok(())
            }
            Ok(_) | Err(object_store::Error::NotFound { .. }) => Err(BlobError::Unavailable(
                "the object was replaced or deleted during the read: read it again".to_owned(),
            )),
            Err(error) => Err(error::of(error)),
        }
    }
}
