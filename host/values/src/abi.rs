//! Passes the codec's values to and from guests, with types that are known only at run time.
//!
//! wasmtime's reflection has no form for bytes: each byte of a `list<u8>` becomes a value of its own. This module therefore
//! implements wasmtime's traits for typed functions. `lift` and `lower` walk the types in safe code, and leave strings and
//! bytes to wasmtime. wasmtime must know at compile time how many core values a typed function passes, so [`Lifted`] exists
//! once for each number.
//!
//! On an upgrade of wasmtime, compare the SAFETY comments below with `runtime/component/func/{host,typed}.rs` and
//! `concurrent/func.rs`. The tests of [`super`] compare this module with reflection.

mod lift;
mod lower;

use std::borrow::Cow;
use std::mem::MaybeUninit;
use std::sync::Arc;

use futures::future::BoxFuture;
use wasmtime::component::__internal::wasmtime_environ::component::{MAX_FLAT_PARAMS, VariantInfo};
use wasmtime::component::__internal::{
    CanonicalAbiInfo, ComponentTypes, InstanceType, InterfaceType, LiftContext, LowerContext,
};
use wasmtime::component::types::ComponentFunc;
use wasmtime::component::{Accessor, ComponentNamedList, ComponentType, Func, Lift, LinkerInstance, Lower};
use wasmtime::{Result, Store, StoreContextMut, ValRaw, ensure};
use weft_lattice::codec::{Type, Value};

/// Stands for each number of core values that is too high to be passed directly.
const IN_MEMORY: usize = MAX_FLAT_PARAMS + 1;

/// The result of a function, if it has one.
pub type Returned<'a> = BoxFuture<'a, Result<Vec<Value>>>;

/// A function of the host that a guest imports.
pub trait HostFunction<T: 'static>: Send + Sync + 'static {
    /// Handles a call of a plain function.
    fn call(self: Arc<Self>, store: StoreContextMut<'_, T>, args: Vec<Value>) -> Returned<'_>;

    /// Handles a call of an `async func`.
    fn call_concurrently(self: Arc<Self>, accessor: &Accessor<T>, args: Vec<Value>) -> Returned<'_>;
}

/// Lists a generic function for each number of core values.
macro_rules! for_each_len {
    ($function:ident::<$($other:tt),+>) => {
        for_each_len!($function ($($other),+) 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 IN_MEMORY)
    };
    (@one $function:ident ($($other:tt),+) $len:tt) => { $function::<$($other),+, $len> };
    ($function:ident $others:tt $($len:tt)+) => { [$(for_each_len!(@one $function $others $len)),+] };
}

/// Defines the import `name`, whose type is `ty`. If a parameter cannot be passed between actors, each call traps.
///
/// # Errors
/// If the linker has the function already.
pub fn define<T: Send + 'static>(
    instance: &mut LinkerInstance<'_, T>,
    (name, ty): (&str, &ComponentFunc),
    function: Arc<dyn HostFunction<T>>,
) -> Result<()> {
    let forms = if ty.results().len() == 0 {
        for_each_len!(define_as::<T, 0>)
    } else {
        for_each_len!(define_as::<T, 1>)
    };
    let params = ty
        .params()
        .map(|(_, ty)| super::type_of(&ty).map(|ty| flat_len(&ty)));
    match params.sum::<Result<usize, _>>() {
        Ok(len) => forms[len.min(IN_MEMORY)](instance, name, ty.async_(), function),
        Err(error) if ty.async_() => instance.func_new_concurrent(name, move |_, _, _, _| {
            Box::pin(std::future::ready(Err(error.clone().into())))
        }),
        Err(error) => instance.func_new(name, move |_, _, _, _| Err(error.clone().into())),
    }
}

fn define_as<T: Send + 'static, const RESULTS: usize, const LEN: usize>(
    instance: &mut LinkerInstance<'_, T>,
    name: &str,
    is_async: bool,
    function: Arc<dyn HostFunction<T>>,
) -> Result<()> {
    if is_async {
        instance.func_wrap_concurrent(name, move |accessor, Lifted::<LEN>(args)| {
            Box::pin(lowered::<RESULTS>(
                function.clone().call_concurrently(accessor, args),
            ))
        })
    } else {
        instance.func_wrap_async(name, move |store, Lifted::<LEN>(args)| {
            Box::new(lowered::<RESULTS>(function.clone().call(store, args)))
        })
    }
}

async fn lowered<const RESULTS: usize>(returned: Returned<'_>) -> Result<Lowered<'static, RESULTS>> {
    Ok(Lowered(returned.await?.into()))
}

/// Calls an export. `result_len` is the [`flat_len`] of its result, or 0 if it has no result.
pub fn call<'a, T: Send + 'static>(
    store: &'a mut Store<T>,
    function: Func,
    args: &'a [Value],
    result_len: usize,
) -> Returned<'a> {
    for_each_len!(call_as::<T>)[result_len.min(IN_MEMORY)](store, function, args)
}

fn call_as<'a, T: Send + 'static, const LEN: usize>(
    store: &'a mut Store<T>,
    function: Func,
    args: &'a [Value],
) -> Returned<'a> {
    Box::pin(async move {
        let function = function.typed::<Lowered<'_, MAX_FLAT_PARAMS>, Lifted<LEN>>(&*store)?;
        Ok(function.call_async(store, Lowered(args.into())).await?.0)
    })
}

/// The number of core values that represent a value of `ty`.
pub(crate) fn flat_len(ty: &Type) -> usize {
    let of_cases = |payloads: &mut dyn Iterator<Item = &Type>| 1 + payloads.map(flat_len).max().unwrap_or(0);
    match ty {
        Type::String | Type::Bytes | Type::List(_) | Type::Map(..) => 2,
        Type::Record(fields) => fields.iter().map(|(_, ty)| flat_len(ty)).sum(),
        Type::Tuple(types) => types.iter().map(flat_len).sum(),
        Type::Variant(cases) => of_cases(&mut cases.iter().filter_map(|(_, ty)| ty.as_ref())),
        Type::Option(ty) => 1 + flat_len(ty),
        Type::Result { ok, err } => of_cases(&mut ok.as_deref().into_iter().chain(err.as_deref())),
        _ => 1,
    }
}

/// The number of core values for `ty`, or [`IN_MEMORY`].
fn len_of(types: &ComponentTypes, ty: &InterfaceType) -> usize {
    types
        .canonical_abi(ty)
        .flat_count(MAX_FLAT_PARAMS)
        .unwrap_or(IN_MEMORY)
}

/// Where a guest keeps a value.
#[derive(Clone, Copy)]
enum Place {
    /// In the core values of the call, from this index.
    Flat(usize),
    /// In its memory, from this address.
    Memory(usize),
}

impl Place {
    /// Returns the place of the next field or element, which has the type `ty`, and moves past it.
    fn next(&mut self, types: &ComponentTypes, ty: &InterfaceType) -> Self {
        match self {
            Self::Flat(index) => Self::Flat(std::mem::replace(index, *index + len_of(types, ty))),
            Self::Memory(end) => {
                let abi = types.canonical_abi(ty);
                let address = end.next_multiple_of(abi.align32 as usize);
                *end = address + abi.size32 as usize;
                Self::Memory(address)
            }
        }
    }

    /// The place of the next core value, which is `bytes` further in memory.
    fn after(self, bytes: u32) -> Self {
        match self {
            Self::Flat(index) => Self::Flat(index + 1),
            Self::Memory(address) => Self::Memory(address + bytes as usize),
        }
    }

    /// The place of the payload of a variant, an option or a result.
    fn payload(self, variant: &VariantInfo) -> Self {
        self.after(variant.payload_offset32)
    }
}

/// The arguments or the result that a guest has passed in `LEN` core values.
struct Lifted<const LEN: usize>(Vec<Value>);

// SAFETY: `Lower` is a sequence of `ValRaw`s, and `typecheck` accepts only types that have exactly that many core values, or more
// than any call passes directly. wasmtime therefore decides correctly whether the values are in memory, and reads no core value
// that the guest has not written. `ABI` is not the real layout. For the outermost tuple of a function, wasmtime uses it only to cut
// a slice out of the guest's memory, and `lift` checks the real size and alignment. The type is private, and is never nested.
unsafe impl<const LEN: usize> ComponentType for Lifted<LEN> {
    type Lower = [ValRaw; LEN];
    const ABI: CanonicalAbiInfo = <()>::ABI;

    fn typecheck(ty: &InterfaceType, instance: &InstanceType<'_>) -> Result<()> {
        ensure!(
            len_of(instance.types, ty) == LEN,
            "the function has another type than expected"
        );
        Ok(())
    }
}

// SAFETY: The type stands for the tuple of all parameters or results.
unsafe impl<const LEN: usize> ComponentNamedList for Lifted<LEN> {}

// SAFETY: Both methods run only safe code, which checks each address that the guest supplies.
unsafe impl<const LEN: usize> Lift for Lifted<LEN> {
    fn linear_lift_from_flat(
        cx: &mut LiftContext<'_>,
        ty: InterfaceType,
        flat: &Self::Lower,
    ) -> Result<Self> {
        lift::from_flat(cx, ty, flat).map(Self)
    }

    fn linear_lift_from_memory(cx: &mut LiftContext<'_>, ty: InterfaceType, bytes: &[u8]) -> Result<Self> {
        // `bytes` is an empty slice of the guest's memory, at the start of the values.
        let address = bytes.as_ptr().addr().wrapping_sub(cx.memory().as_ptr().addr());
        lift::from_memory(cx, ty, address).map(Self)
    }
}

/// The arguments or the result for a guest, which takes at most `LEN` core values directly.
struct Lowered<'a, const LEN: usize>(Cow<'a, [Value]>);

// SAFETY: `Lower` is a sequence of `ValRaw`s. For arguments it has the greatest length that a call can take, as in wasmtime's own
// reflected calls, and the trampoline ignores the rest. wasmtime thus never places the arguments in memory itself, which is its
// only use of `ABI`. For a result, wasmtime chooses the place by the real type, and `typecheck` ensures that a direct result has
// exactly `LEN` core values. The type is private, and is never nested.
unsafe impl<const LEN: usize> ComponentType for Lowered<'_, LEN> {
    type Lower = [ValRaw; LEN];
    const ABI: CanonicalAbiInfo = <()>::ABI;

    fn typecheck(ty: &InterfaceType, instance: &InstanceType<'_>) -> Result<()> {
        ensure!(
            LEN == MAX_FLAT_PARAMS || LEN == len_of(instance.types, ty).min(1),
            "the function has another type than expected"
        );
        Ok(())
    }
}

// SAFETY: The type stands for the tuple of all parameters or results.
unsafe impl<const LEN: usize> ComponentNamedList for Lowered<'_, LEN> {}

// SAFETY: `linear_lower_to_flat` initializes all of `flat` first. Core values of components are only numbers, so any bits are valid.
unsafe impl<const LEN: usize> Lower for Lowered<'_, LEN> {
    fn linear_lower_to_flat<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ty: InterfaceType,
        flat: &mut MaybeUninit<Self::Lower>,
    ) -> Result<()> {
        lower::to_flat(cx, ty, &self.0, flat.write([ValRaw::u64(0); LEN]))
    }

    fn linear_lower_to_memory<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ty: InterfaceType,
        address: usize,
    ) -> Result<()> {
        lower::to_memory(cx, ty, &self.0, address)
    }
}

/// Lets wasmtime copy a string or bytes into a guest. Returns their address and their length.
fn lower_slice<T>(
    cx: &mut LowerContext<'_, T>,
    ty: InterfaceType,
    slice: &(impl Lower<Lower = [ValRaw; 2]> + ?Sized),
) -> Result<[u32; 2]> {
    let mut flat = MaybeUninit::uninit();
    slice.linear_lower_to_flat(cx, ty, &mut flat)?;
    // SAFETY: `Lower` promises that the destination is initialized after a success.
    Ok(unsafe { flat.assume_init() }.map(|raw| raw.get_u32()))
}
