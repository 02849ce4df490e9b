//! The action that a call performs on an instance of the callee, which differs between kinds of calls.

use serde_json::Value as Json;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance};
use weft_values::recording::format::FUNCTION;
use weft_values::recording::json::{Out, Put as _};

use crate::record::Answer;
use crate::store::InstanceState;

/// The action that a call performs on an instance of the callee.
pub trait Step: Send {
    /// The result of the call.
    type Output: Send;

    /// The name of this kind of input in a recording.
    const KIND: &str = FUNCTION;

    /// Calls the function `export` of `instance`.
    fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> impl Future<Output = wasmtime::Result<Self::Output>> + Send;

    /// The kind of answer that a result is.
    fn answer(_: &Self::Output) -> Answer {
        Answer::Other
    }

    /// Writes the arguments for a recording.
    fn put_arguments(&self, out: &mut Out) {
        ().put(out);
    }

    /// Writes the result for a recording.
    fn put_result(_: &Self::Output, out: &mut Out) {
        ().put(out);
    }

    /// The arguments, for an operator who is capturing the call.
    fn show_arguments(&self) -> Vec<Json> {
        Vec::new()
    }

    /// The result, for an operator who is capturing the call.
    fn show_result(_: &Self::Output) -> Option<Json> {
        None
    }
}
