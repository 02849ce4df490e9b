//! Implements both drafts of `wasi:keyvalue` on the store that the actor is linked to.
//!
//! 0.2.0-draft has numeric [`cursor`]s and unsigned counters. 0.2.0-draft2 identifies a page by the last key seen, and
//! has signed counters and compare-and-swap. All other functions are identical in both drafts. [`expiry`] adds
//! `weft:keyvalue` for the same buckets.

use std::sync::Arc;

use bytes::Bytes;
use wasmtime::StoreContextMut;
use wasmtime::component::types::{ComponentInstance, ComponentItem, Type};
use wasmtime::component::{ComponentType, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType};
use weft_capabilities::key_value::{Bucket, KeyValue, KeyValueError, Page, Swap};
use weft_compose::{Capability, DEFAULT_LINK, platform};
use weft_observability::metrics::Operation;

use super::function::{Held, hold, hold_name};
use super::operation::on_provider;
use super::spin;
use crate::invocation::Invocation;
use crate::link::{Import, Links, NameIndex};
use crate::store::{InstanceState, current_call};
use crate::tape::stores::Taped;

const STORE: Import = Import::of_platform("wasi:keyvalue/store");
const ATOMICS: Import = Import::of_platform("wasi:keyvalue/atomics");
const BATCH: Import = Import::of_platform("wasi:keyvalue/batch");

const DRAFT: &str = "0.2.0-draft";
const DRAFT2: &str = "0.2.0-draft2";
const VERSIONS: &[&str] = platform::versions("wasi:keyvalue/store");
/// Keys in one page of a listing.
pub(super) const PAGE_LEN: usize = 1_000;

type Context<'a> = StoreContextMut<'a, InstanceState>;
type Answer<'a, T> = Box<dyn Future<Output = wasmtime::Result<(Result<T, Error>,)>> + Send + 'a>;

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<KeyValueError> for Error {
    fn from(error: KeyValueError) -> Self {
        match error {
            KeyValueError::NoSuchStore => Self::NoSuchStore,
            KeyValueError::AccessDenied => Self::AccessDenied,
            // The guest learns that the backend failed. The backend's own message is for the operator.
            error => Self::Other(error.to_string()),
        }
    }
}

/// The host's side of a guest's `bucket`.
pub struct OpenBucket {
    /// `None` if it was opened before its link was selected.
    at: Option<BucketRef>,
    /// The name that the guest opened. If the guest selects another link, the name is resolved in that link's store.
    name: String,
    link: NameIndex,
    /// Whether the handle was passed to the guest with a change notification, and is valid only for that invocation.
    is_notification: bool,
    _held: Option<Held>,
}

impl OpenBucket {
    /// Creates the bucket that a notification passes to the guest: the bucket of the changed key in the watched store.
    pub fn for_notification(store: Arc<dyn KeyValue>, bucket: Bucket, name: &str) -> Self {
        Self {
            at: Some(BucketRef {
                store: Taped::new(store, DEFAULT_LINK),
                bucket,
            }),
            name: name.to_owned(),
            link: NameIndex::DEFAULT,
            is_notification: true,
            _held: None,
        }
    }

    /// The name by which the guest knows the bucket.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the same call would open the same bucket in another invocation.
    pub(crate) fn is_reusable(&self) -> bool {
        self.link == NameIndex::DEFAULT && !self.is_notification
    }
}

/// A bucket of a store.
#[derive(Clone)]
pub(super) struct BucketRef {
    pub(super) store: Arc<dyn KeyValue>,
    pub(super) bucket: Bucket,
}

/// The host's side of a guest's `cas`: a value as it was read.
struct CasValue {
    bucket: BucketRef,
    key: String,
    value: Option<Bytes>,
    _held: Held,
}

impl CasValue {
    fn push(
        state: &mut InstanceState,
        bucket: BucketRef,
        key: String,
        value: Option<Bytes>,
    ) -> wasmtime::Result<Resource<Self>> {
        let _held = hold(state, key.len() + value.as_ref().map_or(0, Bytes::len))?;
        Ok(state.table().push(Self {
            bucket,
            key,
            value,
            _held,
        })?)
    }
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct NumberedPage {
    keys: Vec<String>,
    cursor: Option<u64>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct NamedPage {
    keys: Vec<String>,
    cursor: Option<String>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum SwapError {
    #[component(name = "store-error")]
    Store(Error),
    #[component(name = "cas-failed")]
    Changed(Resource<CasValue>),
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for version in VERSIONS {
        let mut store = linker.instance(&format!("wasi:keyvalue/store@{version}"))?;
        store.resource(
            "bucket",
            ResourceType::host::<OpenBucket>(),
            |mut context: Context<'_>, rep| {
                context
                    .data_mut()
                    .table()
                    .delete(Resource::<OpenBucket>::new_own(rep))?;
                Ok(())
            },
        )?;
        store.func_wrap("open", open)?;
        store.func_wrap_async("[method]bucket.get", get)?;
        store.func_wrap_async("[method]bucket.set", set)?;
        store.func_wrap_async("[method]bucket.delete", delete)?;
        store.func_wrap_async("[method]bucket.exists", exists)?;
        if *version == DRAFT {
            store.func_wrap_async("[method]bucket.list-keys", list_numbered)?;
        } else {
            store.func_wrap_async("[method]bucket.list-keys", list_named)?;
        }

        let mut batch = linker.instance(&format!("wasi:keyvalue/batch@{version}"))?;
        batch.func_wrap_async("get-many", get_many)?;
        batch.func_wrap_async("set-many", set_many)?;
        batch.func_wrap_async("delete-many", delete_many)?;
    }
    let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{DRAFT}"))?;
    atomics.func_wrap_async("increment", increment_unsigned)?;
    let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{DRAFT2}"))?;
    atomics.func_wrap_async("increment", increment_signed)?;
    add_swap(&mut atomics)
}

/// Replaces `batch` if the component imports Spin's copy of 0.2.0-draft2, in which `get-many` has another result type.
pub(super) fn add_batch_of_spin(
    linker: &mut Linker<InstanceState>,
    name: &str,
    imported: &ComponentInstance,
) -> wasmtime::Result<()> {
    let function = imported.get_export(linker.engine(), "get-many");
    if let Some(ComponentItem::ComponentFunc(function)) = function.map(|export| export.ty)
        && let Some(Type::Result(result)) = function.results().next()
        && let Some(Type::List(entries)) = result.ok()
        && let Type::Tuple(_) = entries.ty()
    {
        let mut batch = linker.allow_shadowing(true).instance(name)?;
        batch.func_wrap_async("get-many", get_many_with_keys)?;
        batch.func_wrap_async("set-many", set_many)?;
        batch.func_wrap_async("delete-many", delete_many)?;
        linker.allow_shadowing(false);
    }
    Ok(())
}

fn add_swap(atomics: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    atomics.resource(
        "cas",
        ResourceType::host::<CasValue>(),
        |mut context: Context<'_>, rep| {
            context
                .data_mut()
                .table()
                .delete(Resource::<CasValue>::new_own(rep))?;
            Ok(())
        },
    )?;
    atomics.func_wrap_async("[static]cas.new", new_cas)?;
    atomics.func_wrap_async("[method]cas.current", current)?;
    atomics.func_wrap_async("swap", swap)
}

fn open(
    mut context: Context<'_>,
    (name,): (String,),
) -> wasmtime::Result<(Result<Resource<OpenBucket>, Error>,)> {
    let call = current_call(&mut context);
    let link = call.selected.of(STORE);
    let at = match named(&call, link, &name) {
        Ok(at) => Some(at),
        Err(KeyValueError::NoSuchStore | KeyValueError::Unavailable(_))
            if call.target().links.has_named_store() =>
        {
            None
        }
        Err(error) => return Ok((Err(error.into()),)),
    };
    let is_notification = false;
    let open = OpenBucket {
        _held: hold_name(context.data_mut(), &name)?,
        at,
        name,
        link,
        is_notification,
    };
    let handle = context.data_mut().table().push(open)?;
    Ok((Ok(handle),))
}

/// The bucket that a name refers to through a link.
fn named(call: &Invocation, link: NameIndex, name: &str) -> Result<BucketRef, KeyValueError> {
    match &call.target().links {
        table if table.has_labels => by_label(call, name),
        table => bucket_of(call, table.by(link), name),
    }
}

/// Opens a bucket as Spin does: `label` is the name of a link.
pub(super) fn by_label(call: &Invocation, label: &str) -> Result<BucketRef, KeyValueError> {
    let links = spin::labelled(call, "spin:key-value", label, |links| {
        (links.key_value.is_some() || links.unopened(Capability::KeyValue).is_some()).then_some(links)
    });
    bucket_of(call, links.ok_or(KeyValueError::AccessDenied)?, label)
}

fn bucket_of(call: &Invocation, links: &Links, name: &str) -> Result<BucketRef, KeyValueError> {
    let Some(link) = &links.key_value else {
        return Err(if call.is_denied(links, Capability::KeyValue) {
            KeyValueError::AccessDenied
        } else {
            links
                .unopened(Capability::KeyValue)
                .map_or(KeyValueError::NoSuchStore, KeyValueError::Unavailable)
        });
    };
    let name = link.bucket.as_deref().unwrap_or(name);
    let bucket = match &link.scope {
        Some((namespace, app)) => Bucket::scoped(namespace, app, name),
        None => Bucket::shared(name),
    };
    bucket.prefix()?;
    Ok(BucketRef {
        store: link.store.clone(),
        bucket,
    })
}

/// Returns the bucket of a handle for a function of `import`, and the current invocation. As in wasmCloud, a handle
/// stands for a name: after the guest selects another link, the handle refers to the bucket with that name in the new
/// store.
fn opened(
    context: &mut Context<'_>,
    handle: &Resource<OpenBucket>,
    import: Import,
) -> wasmtime::Result<(Arc<Invocation>, Result<BucketRef, KeyValueError>)> {
    let call = current_call(context);
    let link = call.selected.of(import);
    let bucket = context.data_mut().table().get(handle)?;
    let at = match &bucket.at {
        Some(at) if bucket.link == link => Ok(at.clone()),
        _ => named(&call, link, &bucket.name),
    };
    Ok((call, at))
}

/// Defines a function of an interface as one operation of the store.
macro_rules! operation {
    ($import:ident, $name:ident, $operation:ident, ($($argument:ident: $type:ty),*) -> $output:ty, |$at:ident | $body:expr) => {
        fn $name<'a>(
            mut context: Context<'a>,
            (handle, $($argument),*): (Resource<OpenBucket>, $($type),*),
        ) -> Answer<'a, $output> {
            let opened = opened(&mut context, &handle, $import);
            Box::new(async move {
                let (call, at) = opened?;
                let done = async {
                    let $at = at?;
                    $body
                };
                let result = on_provider(&call, Operation::$operation, done).await;
                Ok((result.map_err(Error::from),))
            })
        }
    };
}

mod cursor;
pub(super) mod expiry;

operation!(STORE, get, KeyValueGet, (key: String) -> Option<Vec<u8>>, |at| {
    Ok::<_, KeyValueError>(at.store.get(&at.bucket, &key).await?.map(Vec::from))
});
operation!(STORE, set, KeyValueSet, (key: String, value: Vec<u8>) -> (), |at| {
    at.store.set(&at.bucket, &key, value.into()).await
});
operation!(STORE, delete, KeyValueDelete, (key: String) -> (), |at| at.store.delete(&at.bucket, &key).await);
operation!(STORE, exists, KeyValueExists, (key: String) -> bool, |at| at.store.exists(&at.bucket, &key).await);
operation!(STORE, list_named, KeyValueListKeys, (cursor: Option<String>) -> NamedPage, |at| {
    let Page { keys, cursor } = at.store.list_keys(&at.bucket, cursor.as_deref(), PAGE_LEN).await?;
    Ok::<_, KeyValueError>(NamedPage { keys, cursor })
});
operation!(STORE, list_numbered, KeyValueListKeys, (cursor: Option<u64>) -> NumberedPage, |at| {
    self::cursor::page(&at, cursor.unwrap_or(0)).await
});
operation!(ATOMICS, increment_signed, KeyValueIncrement, (key: String, delta: i64) -> i64, |at| {
    at.store.increment(&at.bucket, &key, delta).await
});
operation!(ATOMICS, increment_unsigned, KeyValueIncrement, (key: String, delta: u64) -> u64, |at| {
    let out_of_range = || KeyValueError::OutOfRange { key: key.clone() };
    let delta = i64::try_from(delta).map_err(|_| out_of_range())?;
    let sum = at.store.increment(&at.bucket, &key, delta).await?;
    u64::try_from(sum).map_err(|_| out_of_range())
});
operation!(BATCH, get_many, KeyValueGetMany, (keys: Vec<String>) -> Vec<Option<(String, Vec<u8>)>>, |at| {
    let values = at.store.get_many(&at.bucket, &keys).await?;
    let pairs = std::iter::zip(keys.iter(), values);
    Ok::<_, KeyValueError>(pairs.map(|(key, value)| Some((key.clone(), Vec::from(value?)))).collect())
});
operation!(BATCH, get_many_with_keys, KeyValueGetMany, (keys: Vec<String>) -> Vec<(String, Option<Vec<u8>>)>, |at| {
    let values = at.store.get_many(&at.bucket, &keys).await?;
    let pairs = std::iter::zip(keys.iter(), values);
    Ok::<_, KeyValueError>(pairs.map(|(key, value)| (key.clone(), value.map(Vec::from))).collect())
});
operation!(BATCH, set_many, KeyValueSetMany, (entries: Vec<(String, Vec<u8>)>) -> (), |at| {
    let entries = entries.into_iter().map(|(key, value)| (key, value.into())).collect();
    at.store.set_many(&at.bucket, entries).await
});
operation!(BATCH, delete_many, KeyValueDeleteMany, (keys: Vec<String>) -> (), |at| {
    at.store.delete_many(&at.bucket, &keys).await
});

fn new_cas<'a>(
    mut context: Context<'a>,
    (handle, key): (Resource<OpenBucket>, String),
) -> Answer<'a, Resource<CasValue>> {
    let opened = opened(&mut context, &handle, ATOMICS);
    Box::new(async move {
        let (call, at) = opened?;
        let read = async {
            let bucket = at?;
            let value = bucket.store.get(&bucket.bucket, &key).await?;
            Ok::<_, KeyValueError>((bucket, value))
        };
        Ok((match on_provider(&call, Operation::KeyValueGet, read).await {
            Ok((bucket, value)) => Ok(CasValue::push(context.data_mut(), bucket, key, value)?),
            Err(error) => Err(error.into()),
        },))
    })
}

fn current<'a>(mut context: Context<'a>, (handle,): (Resource<CasValue>,)) -> Answer<'a, Option<Vec<u8>>> {
    let value = context
        .data_mut()
        .table()
        .get(&handle)
        .map(|seen| seen.value.clone());
    Box::new(async move { Ok((Ok(value?.map(Vec::from)),)) })
}

type SwapAnswer<'a> = Box<dyn Future<Output = wasmtime::Result<(Result<(), SwapError>,)>> + Send + 'a>;

fn swap<'a>(mut context: Context<'a>, (handle, value): (Resource<CasValue>, Vec<u8>)) -> SwapAnswer<'a> {
    let call = current_call(&mut context);
    Box::new(async move {
        let CasValue {
            bucket,
            key,
            value: seen,
            _held,
        } = context.data_mut().table().delete(handle)?;
        let swapping = bucket
            .store
            .compare_and_swap(&bucket.bucket, &key, seen, value.into());
        let swapped = on_provider(&call, Operation::KeyValueSwap, swapping).await;
        Ok((match swapped {
            Ok(Swap::Done) => Ok(()),
            Ok(Swap::Changed(value)) => Err(SwapError::Changed(CasValue::push(
                context.data_mut(),
                bucket,
                key,
                value,
            )?)),
            Err(error) => Err(SwapError::Store(error.into())),
        },))
    })
}
