//! Lists the names of a container's objects for a guest, a page of the store at a time.

use std::collections::VecDeque;

use wasmtime::component::{LinkerInstance, Resource, ResourceType};
use weft_capabilities::blob_store::PAGE_LEN_MAX;
use weft_capabilities::{BlobError, Listing};
use weft_observability::metrics::Operation;

use super::value::TOO_MANY;
use super::{Answer, ContainerRef, Context, OpenContainer, drop_of, error_text, opened};
use crate::bindings::operation::on_provider;
use crate::store::{BlobBody, InstanceState, current_call};

/// The host's side of a guest's `stream-object-names`.
pub(super) struct ObjectNames {
    at: ContainerRef,
    /// Names that were read and not passed to the guest yet.
    names: VecDeque<String>,
    /// The cursor of the next page; `None` after the last.
    next: Option<Option<String>>,
    /// A page can take half a megabyte, so a listing counts against the limit on blob bodies.
    _counted: BlobBody,
}

pub(super) fn add_to_linker(container: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    container.func_wrap_async("[method]container.list-objects", list_objects)?;
    container.resource(
        "stream-object-names",
        ResourceType::host::<ObjectNames>(),
        drop_of::<ObjectNames>,
    )?;
    container.func_wrap_async("[method]stream-object-names.read-stream-object-names", read)?;
    container.func_wrap_async("[method]stream-object-names.skip-stream-object-names", skip)
}

impl ObjectNames {
    /// Reads the next page if no names are left and there is one.
    async fn fill(&mut self) -> Result<(), BlobError> {
        while self.names.is_empty()
            && let Some(cursor) = &self.next
        {
            let listing = Listing {
                cursor: cursor.as_deref(),
                ..Listing::default()
            };
            let page = self.at.store.list_objects(&self.at.container, listing).await?;
            self.names = page.names.into();
            self.next = page.cursor.map(Some);
        }
        Ok(())
    }

    /// Returns up to `len` names, but no more than one page, and whether the listing has ended.
    async fn take(&mut self, len: u64) -> Result<(Vec<String>, bool), BlobError> {
        let len = usize::try_from(len).unwrap_or(usize::MAX).min(PAGE_LEN_MAX);
        let mut taken = Vec::new();
        while taken.len() < len {
            match self.fill().await {
                Ok(()) => {}
                Err(error) if taken.is_empty() => return Err(error),
                // The names taken so far are returned. If the error persists, the next read reports it.
                Err(_) => return Ok((taken, false)),
            }
            if self.names.is_empty() {
                break;
            }
            let part = self.names.len().min(len - taken.len());
            taken.extend(self.names.drain(..part));
        }
        match self.fill().await {
            Ok(()) => Ok((taken, self.names.is_empty())),
            Err(error) if taken.is_empty() => Err(error),
            Err(_) => Ok((taken, false)),
        }
    }
}

fn list_objects<'a>(
    mut context: Context<'a>,
    (handle,): (Resource<OpenContainer>,),
) -> Answer<'a, Resource<ObjectNames>> {
    let opened = opened(&mut context, &handle);
    Box::new(async move {
        let (call, at) = opened?;
        let Some(counted) = context.data_mut().blob_body() else {
            return Ok((Err(TOO_MANY.to_owned()),));
        };
        let list = async {
            let mut names = ObjectNames {
                at: at?,
                names: VecDeque::new(),
                next: Some(None),
                _counted: counted,
            };
            names.fill().await?;
            Ok::<_, BlobError>(names)
        };
        Ok(
            (match on_provider(&call, Operation::BlobListObjects, list).await {
                Ok(names) => Ok(context.data_mut().table().push(names)?),
                Err(error) => Err(error_text(error)),
            },),
        )
    })
}

fn read<'a>(
    mut context: Context<'a>,
    (handle, len): (Resource<ObjectNames>, u64),
) -> Answer<'a, (Vec<String>, bool)> {
    Box::new(async move {
        let call = current_call(&mut context);
        let names = context.data_mut().table().get_mut(&handle)?;
        let taken = on_provider(&call, Operation::BlobListObjects, names.take(len)).await;
        Ok((taken.map_err(error_text),))
    })
}

fn skip<'a>(
    mut context: Context<'a>,
    (handle, len): (Resource<ObjectNames>, u64),
) -> Answer<'a, (u64, bool)> {
    Box::new(async move {
        let call = current_call(&mut context);
        let names = context.data_mut().table().get_mut(&handle)?;
        let skipped = async {
            let mut skipped = 0;
            loop {
                let (taken, ended) = match names.take(len - skipped).await {
                    Err(_) if skipped > 0 => return Ok((skipped, false)),
                    taken => taken?,
                };
                skipped += taken.len() as u64;
                if ended || skipped == len {
                    return Ok::<_, BlobError>((skipped, ended));
                }
            }
        };
        let skipped = on_provider(&call, Operation::BlobListObjects, skipped).await;
        Ok((skipped.map_err(error_text),))
    })
}
