//! Implements `wasi:blobstore` on the blob store that the actor is linked to.
//!
//! This module handles containers, objects and the error messages for guests. `blob_store/value.rs` transfers the
//! bytes. An object that is incomplete when the invocation ends is never stored.

mod names;
mod value;

use std::sync::Arc;

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource, ResourceType};
use weft_capabilities::blob_store::PAGE_LEN_MAX;
use weft_capabilities::{BlobError, BlobStore, Container, Object};
use weft_compose::{Capability, platform};
use weft_observability::metrics::Operation;
use weft_os::clock::unix_seconds;

use super::function::{Held, hold_name};
use super::operation::on_provider;
use crate::invocation::Invocation;
use crate::link::{Import, NameIndex};
use crate::store::{InstanceState, current_call};

const BLOB_STORE: Import = Import::of_platform("wasi:blobstore/blobstore");
const CONTAINER: Import = Import::of_platform("wasi:blobstore/container");

const VERSIONS: &[&str] = platform::versions("wasi:blobstore/blobstore");

type Context<'a> = StoreContextMut<'a, InstanceState>;
type Answer<'a, T> = Box<dyn Future<Output = wasmtime::Result<(Result<T, String>,)>> + Send + 'a>;

/// The host's side of a guest's `container`.
struct OpenContainer {
    at: ContainerRef,
    /// The name that the guest opened. If the guest selects another link, the name is resolved in that link's store.
    name: String,
    link: NameIndex,
    _held: Option<Held>,
}

/// A container of a store.
#[derive(Clone)]
struct ContainerRef {
    store: Arc<dyn BlobStore>,
    container: Container,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct ContainerMetadata {
    name: String,
    #[component(name = "created-at")]
    created_at: u64,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct ObjectMetadata {
    name: String,
    container: String,
    #[component(name = "created-at")]
    created_at: u64,
    size: u64,
}

#[derive(ComponentType, Lift)]
#[component(record)]
struct ObjectId {
    container: String,
    object: String,
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for version in VERSIONS {
        value::add_to_linker(&mut linker.instance(&format!("wasi:blobstore/types@{version}"))?)?;

        let mut container = linker.instance(&format!("wasi:blobstore/container@{version}"))?;
        container.resource(
            "container",
            ResourceType::host::<OpenContainer>(),
            drop_of::<OpenContainer>,
        )?;
        container.func_wrap("[method]container.name", name)?;
        container.func_wrap_async("[method]container.info", info)?;
        container.func_wrap_async("[method]container.get-data", value::get_data)?;
        container.func_wrap_async("[method]container.write-data", value::write_data)?;
        container.func_wrap_async("[method]container.delete-object", delete_object)?;
        container.func_wrap_async("[method]container.delete-objects", delete_objects)?;
        container.func_wrap_async("[method]container.has-object", has_object)?;
        container.func_wrap_async("[method]container.object-info", object_info)?;
        container.func_wrap_async("[method]container.clear", clear)?;
        names::add_to_linker(&mut container)?;

        let mut blobstore = linker.instance(&format!("wasi:blobstore/blobstore@{version}"))?;
        blobstore.func_wrap_async("create-container", create_container)?;
        blobstore.func_wrap_async("get-container", get_container)?;
        blobstore.func_wrap_async("delete-container", delete_container)?;
        blobstore.func_wrap_async("container-exists", container_exists)?;
        blobstore.func_wrap_async("copy-object", copy_object)?;
        blobstore.func_wrap_async("move-object", move_object)?;
    }
    Ok(())
}

/// Drops a resource of type `T`.
fn drop_of<T: Send + 'static>(mut context: Context<'_>, rep: u32) -> wasmtime::Result<()> {
    context.data_mut().table().delete(Resource::<T>::new_own(rep))?;
    Ok(())
}

/// The error message for the guest. The guest learns that the backend failed, but only the operator sees the details.
fn error_text(error: BlobError) -> String {
    error.to_string()
}

/// The container that a guest's name refers to.
fn named(call: &Invocation, name: &str) -> Result<ContainerRef, BlobError> {
    linked(call, call.selected.of(BLOB_STORE), name)
}

/// The container that a name refers to through a link.
fn linked(call: &Invocation, link: NameIndex, name: &str) -> Result<ContainerRef, BlobError> {
    let links = call.target().links.by(link);
    let Some(link) = &links.blob_store else {
        if call.is_denied(links, Capability::BlobStore) {
            return Err(BlobError::AccessDenied);
        }
        return Err(BlobError::Unavailable(
            links
                .unopened(Capability::BlobStore)
                .unwrap_or_else(|| "this actor is not linked to a blob store".to_owned()),
        ));
    };
    let name = link.container.as_deref().unwrap_or(name);
    let container = match &link.scope {
        Some((namespace, app)) => Container::scoped(namespace, app, name)?,
        None => Container::shared(name)?,
    };
    Ok(ContainerRef {
        store: link.store.clone(),
        container,
    })
}

/// Creates a handle of an existing container.
fn push(
    context: &mut Context<'_>,
    call: &Invocation,
    name: String,
    at: ContainerRef,
) -> wasmtime::Result<Resource<OpenContainer>> {
    let link = call.selected.of(BLOB_STORE);
    let _held = hold_name(context.data_mut(), &name)?;
    Ok(context.data_mut().table().push(OpenContainer {
        at,
        name,
        link,
        _held,
    })?)
}

fn object(call: &Invocation, id: &ObjectId) -> Result<(Arc<dyn BlobStore>, Object), BlobError> {
    let ContainerRef { store, container } = named(call, &id.container)?;
    Ok((store, container.object(&id.object)?))
}

/// Returns the container of a handle, and the current invocation. As in wasmCloud, a handle stands for a name: after
/// the guest selects another link, the handle refers to the container with that name in the new store.
fn opened(
    context: &mut Context<'_>,
    handle: &Resource<OpenContainer>,
) -> wasmtime::Result<(Arc<Invocation>, Result<ContainerRef, BlobError>)> {
    let call = current_call(context);
    let link = call.selected.of(CONTAINER);
    let container = context.data_mut().table().get(handle)?;
    let at = if container.link == link {
        Ok(container.at.clone())
    } else {
        linked(&call, link, &container.name)
    };
    Ok((call, at))
}

fn create_container<'a>(mut context: Context<'a>, (name,): (String,)) -> Answer<'a, Resource<OpenContainer>> {
    Box::new(async move {
        let call = current_call(&mut context);
        let create = async {
            let opened = named(&call, &name)?;
            opened.store.create_container(&opened.container).await?;
            Ok(opened)
        };
        Ok((
            match on_provider(&call, Operation::BlobCreateContainer, create).await {
                Ok(at) => Ok(push(&mut context, &call, name, at)?),
                Err(error) => Err(error_text(error)),
            },
        ))
    })
}

fn get_container<'a>(mut context: Context<'a>, (name,): (String,)) -> Answer<'a, Resource<OpenContainer>> {
    Box::new(async move {
        let call = current_call(&mut context);
        let find = async {
            let opened = named(&call, &name)?;
            opened.store.container_info(&opened.container).await?;
            Ok(opened)
        };
        Ok((
            match on_provider(&call, Operation::BlobContainerInfo, find).await {
                Ok(at) => Ok(push(&mut context, &call, name, at)?),
                Err(error) => Err(error_text(error)),
            },
        ))
    })
}

/// Defines a function of the store as one operation.
macro_rules! of_store {
    ($name:ident, $operation:ident, ($($argument:ident: $type:ty),*) -> $output:ty, |$call:ident| $body:expr) => {
        fn $name<'a>(mut context: Context<'a>, ($($argument,)*): ($($type,)*)) -> Answer<'a, $output> {
            let $call = current_call(&mut context);
            Box::new(async move {
                let result = on_provider(&$call, Operation::$operation, async { $body }).await;
                Ok((result.map_err(error_text),))
            })
        }
    };
}

of_store!(delete_container, BlobDeleteContainer, (name: String) -> (), |call| {
    let opened = named(&call, &name)?;
    opened.store.delete_container(&opened.container).await
});
of_store!(container_exists, BlobContainerInfo, (name: String) -> bool, |call| {
    let opened = named(&call, &name)?;
    match opened.store.container_info(&opened.container).await {
        Ok(_) => Ok(true),
        Err(BlobError::NoSuchContainer) => Ok(false),
        Err(error) => Err(error),
    }
});
of_store!(copy_object, BlobCopyObject, (from: ObjectId, to: ObjectId) -> (), |call| {
    let (store, from) = object(&call, &from)?;
    let (_, to) = object(&call, &to)?;
    store.copy_object(&from, &to).await
});
of_store!(move_object, BlobMoveObject, (from: ObjectId, to: ObjectId) -> (), |call| {
    let (store, from) = object(&call, &from)?;
    let (_, to) = object(&call, &to)?;
    store.move_object(&from, &to).await
});

fn name(
    mut context: Context<'_>,
    (handle,): (Resource<OpenContainer>,),
) -> wasmtime::Result<(Result<String, String>,)> {
    let opened = context.data_mut().table().get(&handle)?;
    Ok((Ok(opened.at.container.name().to_owned()),))
}

/// Defines a function of a container as one operation of the store.
macro_rules! of_container {
    ($name:ident, $operation:ident, ($($argument:ident: $type:ty),*) -> $output:ty, |$at:ident| $body:expr) => {
        fn $name<'a>(
            mut context: Context<'a>,
            (handle, $($argument),*): (Resource<OpenContainer>, $($type),*),
        ) -> Answer<'a, $output> {
            let opened = opened(&mut context, &handle);
            Box::new(async move {
                let (call, at) = opened?;
                let done = async {
                    let $at = at?;
                    $body
                };
                let result = on_provider(&call, Operation::$operation, done).await;
                Ok((result.map_err(error_text),))
            })
        }
    };
}

of_container!(info, BlobContainerInfo, () -> ContainerMetadata, |at| {
    let info = at.store.container_info(&at.container).await?;
    Ok(ContainerMetadata {
        name: at.container.name().to_owned(),
        created_at: unix_seconds(info.created_at),
    })
});
of_container!(clear, BlobClear, () -> (), |at| at.store.clear(&at.container).await);
of_container!(delete_object, BlobDeleteObjects, (name: String) -> (), |at| {
    at.store.delete_objects(&[at.container.object(&name)?]).await
});
of_container!(delete_objects, BlobDeleteObjects, (names: Vec<String>) -> (), |at| {
    let objects = names.iter().map(|name| at.container.object(name)).collect::<Result<Vec<_>, _>>()?;
    for batch in objects.chunks(PAGE_LEN_MAX) {
        at.store.delete_objects(batch).await?;
    }
    Ok(())
});
of_container!(has_object, BlobObjectInfo, (name: String) -> bool, |at| {
    match at.store.object_info(&at.container.object(&name)?).await {
        Ok(_) => Ok(true),
        Err(BlobError::NoSuchObject) => Ok(false),
        Err(error) => Err(error),
    }
});
of_container!(object_info, BlobObjectInfo, (name: String) -> ObjectMetadata, |at| {
    let info = at.store.object_info(&at.container.object(&name)?).await?;
    Ok(ObjectMetadata {
        container: at.container.name().to_owned(),
        created_at: unix_seconds(info.created_at),
        size: info.size,
        name,
    })
});
