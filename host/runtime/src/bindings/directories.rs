//! Listings of directories, which count as host memory of the instance until they are dropped.
//!
//! wasmtime charges nothing for a listing of WASI 0.2, and blocks a thread for each unread listing of WASI 0.3.

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use wasmtime::component::{Linker, Resource, ResourceTable};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorType, DirectoryEntry, ErrorCode, HostDescriptor as _,
};
use wasmtime_wasi::p3::bindings::filesystem::types as p3;

use super::function::{Context, HeapLen, Held, hold, resource, streamed};
use crate::store::InstanceState;

/// The host's side of a guest's `directory-entry-stream`.
struct Listing {
    entries: std::vec::IntoIter<DirectoryEntry>,
    _held: Held,
}

impl HeapLen for DirectoryEntry {
    fn heap_len(&self) -> usize {
        self.name.len()
    }
}

impl HeapLen for p3::DirectoryEntry {
    fn heap_len(&self) -> usize {
        self.name.len()
    }
}

async fn list(
    state: &mut InstanceState,
    folder: Resource<Descriptor>,
) -> wasmtime::Result<Result<Vec<DirectoryEntry>, ErrorCode>> {
    let folder = state.table().get(&folder)?.clone();
    let files = state.call().target().actor.files.as_ref();
    let runtime = files.map_or_else(Handle::current, |files| files.runtime.clone());

    // The blocking threads of a busy guest have a low priority, and nothing notices if other programs starve them.
    let entries = AbortOnDropHandle::new(runtime.spawn(entries_of(folder))).await?;
    Ok(match entries {
        Ok(entries) => Ok(entries),
        Err(error) => Err(error.downcast()?),
    })
}

async fn entries_of(folder: Descriptor) -> FsResult<Vec<DirectoryEntry>> {
    let mut files = WasiFilesystemCtxView {
        ctx: &mut WasiFilesystemCtx::default(),
        table: &mut ResourceTable::new(),
    };
    let folder = files.table.push(folder)?;
    let listing = files.read_directory(folder).await?;
    files.table.delete(listing)?.into_iter().collect()
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut files = linker.instance("wasi:filesystem/types@0.2.12")?;
    resource::<Listing>(&mut files, "directory-entry-stream")?;
    files.func_wrap_async("[method]descriptor.read-directory", |mut context, (folder,)| {
        Box::new(async move {
            let state = context.data_mut();
            let entries = match list(state, folder).await? {
                Ok(entries) => entries,
                Err(code) => return Ok((Err(code),)),
            };
            let _held = hold(state, entries.heap_len())?;
            let entries = entries.into_iter();
            Ok((Ok(state.table().push(Listing { entries, _held })?),))
        })
    })?;
    files.func_wrap(
        "[method]directory-entry-stream.read-directory-entry",
        |mut context: Context<'_>, (listing,): (Resource<Listing>,)| {
            let listing = context.data_mut().table().get_mut(&listing)?;
            Ok((Ok::<_, ErrorCode>(listing.entries.next()),))
        },
    )
}

pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut files = linker.instance("wasi:filesystem/types@0.3.0")?;
    files.func_wrap_async("[method]descriptor.read-directory", |mut context, (folder,)| {
        Box::new(async move {
            let entries = match list(context.data_mut(), folder).await? {
                Ok(entries) => Ok(entries.into_iter().map(entry_of_p3).collect()),
                Err(ErrorCode::NotDirectory) => Err(p3::ErrorCode::NotDirectory),
                Err(_) => Err(p3::ErrorCode::Io),
            };
            Ok((streamed(context, entries)?,))
        })
    })
}

/// The files of an actor are only folders and regular files.
fn entry_of_p3(DirectoryEntry { type_, name }: DirectoryEntry) -> p3::DirectoryEntry {
    let type_ = match type_ {
        DescriptorType::Directory => p3::DescriptorType::Directory,
        _ => p3::DescriptorType::RegularFile,
    };
    p3::DirectoryEntry { type_, name }
}
