//! Defines a host function once for both ABIs, and limits the host memory of asynchronous functions.
//!
//! A function has three phases. It starts with access to the store, waits without the store, and finishes with the
//! store again to turn its result into handles and streams. A guest can run a thousand functions at once, so their
//! arguments and unread results count against a limit.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use futures::future::BoxFuture;
use wasmtime::component::{
    Accessor, ComponentNamedList, Destination, FutureReader, Lift, LinkerInstance, Lower, Resource,
    ResourceType, StreamProducer, StreamReader, StreamResult, VecBuffer,
};
use wasmtime::{AsContextMut as _, StoreContextMut};
use weft_engine::engine::Abi;
use weft_lattice::codec::Value;

use crate::invocation::Invocation;
use crate::store::{InstanceState, current_call};

/// The host memory that an instance can use even if its memory limit is lower: a few results of the largest size.
const HOST_BYTES_MIN: u64 = 64 << 20;
/// The bytes charged for each operation in addition to its values.
const OPERATION_BYTES: usize = 1 << 10;
/// Items that a stream offers at once.
const BATCH_LEN: usize = 64;

pub(super) type Context<'a> = StoreContextMut<'a, InstanceState>;
pub(super) type Interface<'a> = LinkerInstance<'a, InstanceState>;
/// The part of a function that waits.
pub(super) type Started<T> = wasmtime::Result<BoxFuture<'static, T>>;
/// The items of a result, and how it ends.
pub(super) type Streamed<T, E> = (StreamReader<T>, FutureReader<Result<(), E>>);

/// Defines the function `name`, which is an `async func` if `abi` says so.
pub(super) fn define<P, T, R>(
    interface: &mut Interface<'_>,
    abi: Abi,
    name: &str,
    finish: fn(Context<'_>, T) -> wasmtime::Result<R>,
    start: fn(Context<'_>, Arc<Invocation>, P) -> Started<T>,
) -> wasmtime::Result<()>
where
    P: ComponentNamedList + Lift + HeapLen + 'static,
    T: Send + 'static,
    R: Lower + 'static,
{
    match abi {
        Abi::Sync => interface.func_wrap_async(name, move |mut context, params| {
            Box::new(async move {
                let call = current_call(&mut context);
                let started = start(context.as_context_mut(), call, params)?;
                Ok((finish(context, started.await)?,))
            })
        }),
        Abi::Async => interface.func_wrap_concurrent(name, move |accessor, params| {
            Box::pin(async move {
                let (call, _held) = begin_async(accessor, &params)?;
                let result = accessor
                    .with(|mut store| start(store.as_context_mut(), call, params))?
                    .await;
                Ok((accessor.with(|mut store| finish(store.as_context_mut(), result))?,))
            })
        }),
    }
}

/// The `start` of a method of a resource that is cheap to clone. Its body may wait.
macro_rules! method {
    (|$call:pat_param, $this:ident: $resource:ty $(, $argument:ident: $type:ty)*| $body:expr) => {
        |mut context, $call, (handle, $($argument),*): (wasmtime::component::Resource<$resource>, $($type),*)| {
            let $this = context.data_mut().table().get(&handle)?.clone();
            Ok(Box::pin(async move { $body }))
        }
    };
}
pub(super) use method;

/// The `finish` of a function that returns values.
pub(super) fn plain<T>(_: Context<'_>, result: T) -> wasmtime::Result<T> {
    Ok(result)
}

/// The `finish` of a function that returns a resource.
pub(super) fn handle<T: Send + 'static, E>(
    mut context: Context<'_>,
    result: Result<T, E>,
) -> wasmtime::Result<Result<Resource<T>, E>> {
    Ok(match result {
        Ok(resource) => Ok(context.data_mut().table().push(resource)?),
        Err(error) => Err(error),
    })
}

/// The `finish` of a function that returns a stream.
pub(super) fn streamed<T, E>(
    mut context: Context<'_>,
    result: Result<Vec<T>, E>,
) -> wasmtime::Result<Streamed<T, E>>
where
    T: Lift + Lower + HeapLen + Unpin + 'static,
    E: Lift + Lower + 'static,
{
    let (items, end) = result.map_or_else(|error| (Vec::new(), Err(error)), |items| (items, Ok(())));
    Ok((
        stream(&mut context, items)?,
        FutureReader::new(context, async { wasmtime::Result::<_>::Ok(end) })?,
    ))
}

/// A stream of `items`.
pub(super) fn stream<T: Lift + Lower + HeapLen + Unpin + 'static>(
    context: &mut Context<'_>,
    items: Vec<T>,
) -> wasmtime::Result<StreamReader<T>> {
    let held = hold(context.data_mut(), items.heap_len())?;
    StreamReader::new(
        context,
        Items {
            items: items.into_iter(),
            _held: held,
        },
    )
}

struct Items<T> {
    items: std::vec::IntoIter<T>,
    _held: Held,
}

impl<T: Unpin + Send + Sync + 'static> StreamProducer<InstanceState> for Items<T> {
    type Item = T;
    type Buffer = VecBuffer<T>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        mut store: Context<'a>,
        mut to: Destination<'a, T, VecBuffer<T>>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if self.items.len() == 0 {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        let len = to.remaining(&mut store)?.unwrap_or(usize::MAX).max(BATCH_LEN);
        to.set_buffer(self.items.by_ref().take(len).collect::<Vec<_>>().into());
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

/// Defines a resource whose values are in the instance's table.
pub(super) fn resource<T: 'static>(interface: &mut Interface<'_>, name: &str) -> wasmtime::Result<()> {
    interface.resource(name, ResourceType::host::<T>(), |mut context, rep| {
        context.data_mut().table().delete(Resource::<T>::new_own(rep))?;
        Ok(())
    })
}

/// Returns the invocation that calls an `async func`. Call this before the function first waits.
pub(crate) fn begin_async(
    accessor: &Accessor<InstanceState>,
    params: &impl HeapLen,
) -> wasmtime::Result<(Arc<Invocation>, Held)> {
    accessor.with(|mut store| {
        Ok((
            current_call(&mut store.as_context_mut()),
            hold(store.data_mut(), params.heap_len())?,
        ))
    })
}

/// The bytes that the host holds for one instance.
#[derive(Default)]
pub(crate) struct HostBytes(Option<Arc<AtomicUsize>>);

impl HostBytes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|sum| sum.load(Relaxed) == 0)
    }
}

/// Bytes that count until this is dropped.
pub(crate) struct Held(Arc<AtomicUsize>, usize);

impl Held {
    /// Charges `len` bytes instead of the earlier number. Fails like [`hold`].
    pub(crate) fn resize(&mut self, call: &Invocation, len: usize) -> wasmtime::Result<()> {
        let earlier = std::mem::replace(&mut self.1, len + OPERATION_BYTES);
        self.0.fetch_sub(earlier, Relaxed);

        let max = call.actor.limits.memory_bytes.max(HOST_BYTES_MIN);
        wasmtime::ensure!(
            (self.0.fetch_add(self.1, Relaxed) + self.1) as u64 <= max,
            "the actor's pending operations and unread results use more than {max} bytes: start fewer at once, or \
             raise `limits.memory`"
        );
        Ok(())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// Charges `len` bytes to the instance. Traps if the total would exceed the guest's memory limit, or [`HOST_BYTES_MIN`]
/// if that is higher.
pub(crate) fn hold(state: &mut InstanceState, len: usize) -> wasmtime::Result<Held> {
    let mut held = Held(state.host_bytes.0.get_or_insert_default().clone(), 0);
    let charged = held.resize(state.call(), len);
    state.memory.refused |= charged.is_err();
    charged.map(|()| held)
}

/// Charges a name that a handle keeps, unless it is short enough for the limit on handles to bound all such names.
pub(super) fn hold_name(state: &mut InstanceState, name: &str) -> wasmtime::Result<Option<Held>> {
    (name.len() > OPERATION_BYTES)
        .then(|| hold(state, name.len()))
        .transpose()
}

/// The bytes that a value has allocated.
pub(crate) trait HeapLen {
    fn heap_len(&self) -> usize {
        0
    }
}

impl HeapLen for () {}
impl HeapLen for u8 {}
impl HeapLen for u32 {}
impl<T> HeapLen for Resource<T> {}
impl<T> HeapLen for StreamReader<T> {}

impl HeapLen for String {
    fn heap_len(&self) -> usize {
        self.len()
    }
}

impl<T: HeapLen> HeapLen for Vec<T> {
    fn heap_len(&self) -> usize {
        self.iter().map(|item| size_of::<T>() + item.heap_len()).sum()
    }
}

impl<T: HeapLen> HeapLen for Option<T> {
    fn heap_len(&self) -> usize {
        self.as_ref().map_or(0, T::heap_len)
    }
}

macro_rules! tuples {
    ($(($($type:ident $at:tt),+))+) => {$(
        impl<$($type: HeapLen),+> HeapLen for ($($type,)+) {
            fn heap_len(&self) -> usize {
                [$(self.$at.heap_len()),+].iter().sum()
            }
        }
    )+};
}
tuples!((A 0) (A 0, B 1) (A 0, B 1, C 2) (A 0, B 1, C 2, D 3));

impl HeapLen for Value {
    fn heap_len(&self) -> usize {
        let boxed = |inner: &Option<Box<Self>>| {
            inner
                .as_ref()
                .map_or(0, |inner| size_of::<Self>() + inner.heap_len())
        };
        match self {
            Self::String(text) | Self::Enum(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(items) | Self::Tuple(items) => items.heap_len(),
            Self::Record(fields) => fields.heap_len(),
            Self::Flags(names) => names.heap_len(),
            Self::Variant(name, inner) => name.len() + boxed(inner),
            Self::Option(inner) | Self::Result(Ok(inner) | Err(inner)) => boxed(inner),
            _ => 0,
        }
    }
}
