//! The steps that call an exported function with values.

use serde_json::Value as Json;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Func, Instance, Val};
use weft_lattice::codec::Value;
use weft_values::abi;
use weft_values::recording::json::{Out, Put as _};
use weft_values::wire::Signature;

use crate::record::Answer;
use crate::spy::{json_of_val, json_of_value};
use crate::step::Step;
use crate::store::InstanceState;

/// A call of an actor, a client or a job.
pub struct ValueStep<A> {
    args: A,
    result_len: usize,
}

impl<A> ValueStep<A> {
    /// A call of a function with these `types`, which the arguments must have.
    pub fn new(types: &Signature, args: A) -> Self {
        Self {
            args,
            result_len: types.result_len,
        }
    }
}

impl<A: AsRef<[Value]> + Send> Step for ValueStep<A> {
    /// The result, if there is one.
    type Output = Vec<Value>;

    fn put_arguments(&self, out: &mut Out) {
        self.args.as_ref().put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.first().put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(matches!(result.first(), Some(Value::Result(Err(_)))))
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.args.as_ref().iter().map(json_of_value).collect()
    }

    fn show_result(result: &Self::Output) -> Option<Json> {
        result.first().map(json_of_value)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Vec<Value>> {
        let function = exported(store, instance, export)?;
        let args = self.args.as_ref();
        abi::call(store, function, args, self.result_len).await
    }
}

/// A call by reflection, for values that are read from text or shown as text.
pub struct ByValue {
    /// The arguments.
    pub params: Vec<Val>,
    /// Whether the function has a result.
    pub has_result: bool,
}

impl Step for ByValue {
    type Output = Option<Val>;

    fn put_arguments(&self, out: &mut Out) {
        self.params.put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(matches!(result, Some(Val::Result(Err(_)))))
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.params.iter().map(json_of_val).collect()
    }

    fn show_result(result: &Self::Output) -> Option<Json> {
        result.as_ref().map(json_of_val)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Option<Val>> {
        let mut result = self.has_result.then_some(Val::Bool(false));
        exported(store, instance, export)?
            .call_async(store, &self.params, result.as_mut_slice())
            .await?;
        Ok(result)
    }
}

fn exported(
    store: &mut Store<InstanceState>,
    instance: &Instance,
    export: &ComponentExportIndex,
) -> wasmtime::Result<Func> {
    let function = instance.get_func(store, export);
    function.ok_or_else(|| wasmtime::format_err!("the called actor does not export the requested function"))
}
