//! Records calls between actors on the tapes of the caller and of the callee.

use std::pin::Pin;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{ImportedFunction, SerializableStep};
use crate::error::CallError;
use crate::invocation::Invocation;
use crate::step::Step;
use crate::tape::format::FUNCTION;
use crate::tape::json::{Out, Put as _, Take, With};
use crate::tape::values::{FunctionCall, take_optional};
use crate::tape::{Effect, Tape};
use crate::value::wire::LazySignature;

/// Records the call `real`, including its retries, as one exchange. A function without a result counts as a write.
pub(super) async fn call<S: SerializableStep>(
    tape: &Arc<Tape>,
    (caller, at): (&Invocation, ImportedFunction),
    signature: &LazySignature,
    step: S,
    real: Pin<&mut (dyn Future<Output = Result<S::Output, CallError>> + Send + '_)>,
) -> Result<S::Output, CallError> {
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let result_type = signature.get().ok().and_then(|types| types.result());
    let effect = if result_type.is_some() {
        Effect::Reads
    } else {
        Effect::Writes
    };
    let (interface, function) = (&import.interface, &import.functions[at.function].name);
    let exchange = tape.clone().begin(
        FUNCTION,
        effect,
        &FunctionCall {
            interface,
            function,
            args: &With(|out| step.put_arguments(out)),
        },
    );
    let put = |result: &Result<S::Output, CallError>, out: &mut Out| {
        result
            .as_ref()
            .map(|output| With(move |out| S::put_result(output, out)))
            .put(out);
    };
    let take = |json: &Json| match json.get("ok") {
        Some(result) => step
            .output_of(take_optional(result_type, result)?.map(|value| *value))
            .map(Ok),
        None => Take::take(&json["err"]).map(Err),
    };
    exchange.run(real, put, take).await
}

/// Records which function of `call` runs, and its arguments.
pub(super) fn input<S: Step>(tape: &Tape, call: &Invocation, position: usize, step: &S) {
    let exports = call.target().actor.component.description.exports.iter();
    let mut functions = exports.flat_map(|export| {
        export
            .functions
            .iter()
            .map(|function| (&export.interface, &function.name))
    });
    if let Some((interface, function)) = functions.nth(position) {
        tape.input(
            S::KIND,
            &FunctionCall {
                interface,
                function,
                args: &With(|out| step.put_arguments(out)),
            },
        );
    }
}
