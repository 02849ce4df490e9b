//! The action that a call performs on an instance of the callee, which differs between kinds of calls.

use serde_json::Value as Json;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance};

use crate::record::Answer;
use crate::store::InstanceState;

/// The action that a call performs on an instance of the callee.
pub trait Step: Send {
    /// The result of the call.
    type Output: Send;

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

    /// The arguments, for an operator who is capturing the call.
    fn show_arguments(&self) -> Vec<Json> {
        Vec::new()
    }

    /// The result, for an operator who is capturing the call.
    fn show_result(_: &Self::Output) -> Option<Json> {
        None
    }
}
