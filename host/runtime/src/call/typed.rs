//! Typed calls of functions that take and return bytes and strings. Reflection is slow for these: it takes 40 bytes of
//! host memory for each byte of a `list<u8>`, and copies them one by one.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value as Json;
use wasmtime::Store;
use wasmtime::component::{
    ComponentExportIndex, ComponentNamedList, Instance, Lift, LinkerInstance, Lower, types,
};
use weft_lattice::codec::{Type, Value};

mod conversion;

use conversion::CodecValues;
use weft_engine::component::imports::Function;

use super::{ImportedFunction, SerializableStep, call};
use crate::bindings::function::{HeapLen, begin_async};
use crate::record::Answer;
use crate::spy::json_of_value;
use crate::step::Step;
use crate::store::{InstanceState, current_call};
use crate::tape::json::{Out, Put as _};
use crate::value::ValueError;
use crate::value::wire::{LazySignature, Signature, WireError};

/// A call whose values have a type that is known at compile time.
struct Typed<P, R> {
    params: P,
    results: std::marker::PhantomData<fn() -> R>,
}

impl<P: Clone, R> Clone for Typed<P, R> {
    fn clone(&self) -> Self {
        Self {
            params: self.params.clone(),
            results: self.results,
        }
    }
}

impl<P, R> Step for Typed<P, R>
where
    P: ComponentNamedList + Lower + CodecValues + Send + Sync + 'static,
    R: ComponentNamedList + Lift + CodecValues + Send + Sync + 'static,
{
    type Output = R;

    fn put_arguments(&self, out: &mut Out) {
        self.params.clone().into_values().put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.clone().into_values().first().put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(result.is_err())
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.params
            .clone()
            .into_values()
            .iter()
            .map(json_of_value)
            .collect()
    }

    fn show_result(result: &R) -> Option<Json> {
        result.clone().into_values().first().map(json_of_value)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<R> {
        let function = instance.get_typed_func::<P, R>(&mut *store, export)?;
        function.call_async(store, self.params).await
    }
}

impl<P, R> SerializableStep for Typed<P, R>
where
    P: ComponentNamedList + Lower + CodecValues + Send + Sync + 'static,
    R: ComponentNamedList + Lift + CodecValues + Send + Sync + 'static,
{
    fn encode(&self, types: &Signature) -> Result<Bytes, WireError> {
        types.encode_args(&self.params.clone().into_values())
    }

    fn output_of(&self, result: Option<Value>) -> Option<R> {
        R::of_values(result.into_iter().collect())
    }
}

fn add_as<P, R>(
    instance: &mut LinkerInstance<'_, InstanceState>,
    function: &Function,
    at: ImportedFunction,
    signature: &Arc<LazySignature>,
    types: &types::Component,
) -> wasmtime::Result<bool>
where
    P: ComponentNamedList + Lift + Lower + HeapLen + CodecValues + Send + Sync + 'static,
    R: ComponentNamedList + Lift + Lower + CodecValues + Send + Sync + 'static,
{
    if function.ty.typecheck::<P, R>(&types.instance_type()).is_err() {
        return Ok(false);
    }
    let signature = signature.clone();
    let start = move |caller, params| {
        let (signature, results) = (signature.clone(), std::marker::PhantomData);
        async move { call(caller, at, &signature, Typed::<P, R> { params, results }).await }
    };
    if function.ty.async_() {
        instance.func_wrap_concurrent(&function.name, move |accessor, params: P| {
            let start = start.clone();
            Box::pin(async move {
                let (caller, _held) = begin_async(accessor, &params)?;
                caller.outside(start(caller.clone(), params).boxed()).await
            })
        })?;
    } else {
        instance.func_wrap_async(&function.name, move |mut store, params: P| {
            Box::new(start(current_call(&mut store), params))
        })?;
    }
    Ok(true)
}

type Blob = Vec<u8>;

/// Passes the signatures that have a typed form to a macro.
macro_rules! shapes {
    ($each:ident) => {
        $each! {
            (String,) => [String, Blob, Result<String, String>, Result<Blob, String>, Option<Blob>];
            (Blob,) => [String, Blob, Result<String, String>, Result<Blob, String>];
            (String, Blob) => [Blob, Result<Blob, String>];
            (Blob, u32) => [Result<Blob, String>];
        }
    };
}

/// Adds `function` in typed form if `shapes!` lists its signature. Returns whether it was added.
///
/// # Errors
/// If the linker has it already.
pub(super) fn add(
    instance: &mut LinkerInstance<'_, InstanceState>,
    function: &Function,
    at: ImportedFunction,
    signature: &Arc<LazySignature>,
    types: &types::Component,
) -> wasmtime::Result<bool> {
    macro_rules! added {
        ($($params:ty => [$($result:ty),*]);* $(;)?) => {
            Ok($($(add_as::<$params, ($result,)>(instance, function, at, signature, types)?)||*)||*)
        };
    }
    shapes!(added)
}

/// Calls a function in typed form, with values of its types.
pub(super) type Run = for<'a> fn(
    Vec<Value>,
    &'a mut Store<InstanceState>,
    &'a Instance,
    &'a ComponentExportIndex,
) -> BoxFuture<'a, wasmtime::Result<Vec<Value>>>;

/// A signature, and how a function with it is called.
struct Shape {
    params: Vec<Type>,
    result: Vec<Type>,
    run: Run,
}

/// Returns the typed form of a function with these types, if `shapes!` lists its signature.
pub(super) fn run_of(types: &Signature) -> Option<Run> {
    static SHAPES: LazyLock<Vec<Shape>> = LazyLock::new(|| {
        macro_rules! listed {
            ($($params:ty => [$($result:ty),*]);* $(;)?) => {
                vec![$($(Shape {
                    params: <$params>::types(),
                    result: <($result,)>::types(),
                    run: run_as::<$params, ($result,)>,
                },)*)*]
            };
        }
        shapes!(listed)
    });
    let fits = |shape: &&Shape| types.params() == shape.params && types.result() == shape.result.first();
    SHAPES.iter().find(fits).map(|shape| shape.run)
}

fn run_as<'a, P, R>(
    args: Vec<Value>,
    store: &'a mut Store<InstanceState>,
    instance: &'a Instance,
    export: &'a ComponentExportIndex,
) -> BoxFuture<'a, wasmtime::Result<Vec<Value>>>
where
    P: ComponentNamedList + Lower + CodecValues + Send + Sync + 'static,
    R: ComponentNamedList + Lift + CodecValues + Send + Sync + 'static,
{
    async move {
        let params = P::of_values(args).ok_or(ValueError::Mismatch)?;
        let results = std::marker::PhantomData;
        let output: R = Typed { params, results }.run(store, instance, export).await?;
        Ok(output.into_values())
    }
    .boxed()
}
