//! Records calls between actors on the tapes of the caller and of the callee.

use std::pin::Pin;
use std::sync::Arc;

use serde_json::Value as Json;
use weft_lattice::codec::Value;

use super::ImportedFunction;
use crate::error::CallError;
use crate::invocation::Invocation;
use crate::step::Step;
use crate::tape::format::FUNCTION;
use crate::tape::json::{Out, Put as _, Take, With};
use crate::tape::values::{FunctionCall, take_optional};
use crate::tape::{Effect, Exchange, Tape};
use crate::value::wire::Signature;

/// Begins to record a call, including its retries, as one exchange. A function without a result counts as a write.
pub(super) fn begin(
    tape: &Arc<Tape>,
    (caller, at): (&Invocation, ImportedFunction),
    types: &Signature,
    args: &[Value],
) -> Exchange {
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let effect = if types.result().is_some() {
        Effect::Reads
    } else {
        Effect::Writes
    };
    let (interface, function) = (&import.interface, &import.functions[at.function].name);
    tape.clone().begin(
        FUNCTION,
        effect,
        &FunctionCall {
            interface,
            function,
            args: &args,
        },
    )
}

/// Records the outcome of the call `real`, or returns the recorded outcome in a replay.
pub(super) async fn finish(
    exchange: Exchange,
    types: &Signature,
    real: Pin<&mut (dyn Future<Output = Result<Vec<Value>, CallError>> + Send + '_)>,
) -> Result<Vec<Value>, CallError> {
    let put = |result: &Result<Vec<Value>, CallError>, out: &mut Out| {
        result.as_ref().map(|values| values.first()).put(out)
    };
    let take = |json: &Json| match json.get("ok") {
        Some(result) => Some(Ok(Vec::from_iter(
            take_optional(types.result(), result)?.map(|value| *value),
        ))),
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
