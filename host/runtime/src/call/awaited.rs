//! Starts the calls that a guest [awaits](crate::invocation::awaited), and hands over their results.
//!
//! Such a call takes the same path as a call that blocks. It runs after the guest has moved on, so its link, its parent span,
//! its deadline and its place on the tape are fixed at its start.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{SemaphorePermit, oneshot};
use wasmtime::ensure;
use weft_compose::LinkOptions;
use weft_lattice::codec::{Type, Value};
use weft_values::abi::Returned;

use super::{Imported, ImportedFunction, taped, through_link};
use crate::bindings::function::{HeapLen as _, Held, hold};
use crate::error::failure::Failure;
use crate::error::{CallError, ErrorKind};
use crate::invocation::Invocation;
use crate::invocation::awaited::{AwaitedCalls, Ended, NOT_AN_IMPORT, Next};
use crate::store::InstanceState;

/// The `err` that the SDKs return for an uncaught exception.
const TEXT_OF_EXCEPTION: &str = "trap: the actor failed";

/// The circumstances in which the guest has started a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start {
    pub(super) parent_span: u64,
    /// The deadline of the call, which leaves the caller time to handle a timeout.
    pub(super) due: Instant,
}

/// The cause of a failure that the callee's SDK has returned as the `err` of its function.
#[derive(Debug, thiserror::Error)]
#[error("the callee has failed with an exception, and its log has the cause")]
pub(super) struct Exception;

/// Answers the guest's call of `imported`.
pub(super) fn answer(
    next: Next,
    state: &mut InstanceState,
    caller: Arc<Invocation>,
    imported: Arc<Imported>,
    args: Vec<Value>,
) -> Returned<'static> {
    match next {
        Next::Start { path, done } => {
            let held = hold(state, args.heap_len());
            Box::pin(async move {
                let name = imported.at(&caller).name(&caller);
                ensure!(
                    path.is_none_or(|path| is_path_of(&path, &name)),
                    "{NOT_AN_IMPORT}"
                );
                start(caller, imported, args, held?, done).await
            })
        }
        Next::Return { from, result } => Box::pin(async move {
            ensure!(from == (imported.import, imported.function), "{NOT_AN_IMPORT}");
            Ok(result)
        }),
    }
}

/// Starts a call, and returns the placeholder of its result.
async fn start(
    caller: Arc<Invocation>,
    imported: Arc<Imported>,
    args: Vec<Value>,
    mut held: Held,
    done: oneshot::Sender<wasmtime::Result<Ended>>,
) -> wasmtime::Result<Vec<Value>> {
    let left = caller.deadline().saturating_duration_since(Instant::now());
    let at = ImportedFunction {
        awaited: Some(Start {
            parent_span: caller.active_span_id(),
            due: caller.deadline() - LinkOptions::time_to_handle_failure(left),
        }),
        ..imported.at(&caller)
    };

    let types = imported.signature.get()?;
    let returned = Vec::from_iter(types.result().map(placeholder));
    let exchange = caller
        .active_tape()
        .map(|tape| taped::begin(tape, (&caller, at), types, &args));
    let handling = at.links(&caller).handling(at.import);
    let is_job =
        types.result().is_none() && handling.is_some_and(|handling| handling.options.queue.is_some());

    let owner = caller.clone();
    let call = Box::pin(async move {
        let types = imported.signature.get()?;
        let result = {
            let real = std::pin::pin!(async {
                let _turn = if is_job {
                    None
                } else {
                    Some(turn(&caller, at).await?)
                };
                let result = through_link(&caller, at, types, args).await;
                result.inspect_err(|error| super::handled::count_handled(&caller, at, error))
            });
            match exchange {
                None => real.await,
                Some(exchange) => taped::finish(exchange, (&caller, at), types, real).await,
            }
        };

        held.resize(&caller, result.as_ref().map_or(0, |result| result.heap_len()))?;
        // A replay has no links, so the message names the function instead of its actor.
        Ok(Ended {
            result: result.map_err(|error| Failure::new(&at.name(&caller), &error)),
            from: (at.import, at.function),
            _held: Box::new(held),
        })
    });

    if is_job {
        // A job belongs to the options and the transaction of this moment.
        let _ = done.send(call.await);
    } else {
        owner.start_outside(call, done);
    }
    Ok(returned)
}

/// Waits until the call may run. Fails if its time is over by then.
async fn turn(caller: &Invocation, at: ImportedFunction) -> Result<SemaphorePermit<'_>, CallError> {
    let turn = AwaitedCalls::turn(caller).await;
    let turn = turn.filter(|_| Instant::now() < at.due(caller));
    turn.ok_or_else(|| CallError::refused(ErrorKind::Deadline, None))
}

/// Makes a failure of the `err` that stands for an uncaught exception, so that the caller cannot take it for an answer.
pub(super) fn without_exception(result: Vec<Value>, reports_failure: bool) -> Result<Vec<Value>, CallError> {
    let is_exception = match result.first() {
        Some(Value::Result(Err(Some(error)))) => {
            matches!(&**error, Value::String(text) if text == TEXT_OF_EXCEPTION)
        }
        Some(Value::Result(Err(None))) => reports_failure,
        _ => false,
    };
    if !is_exception {
        return Ok(result);
    }

    Err(CallError {
        source: Some(Exception.into()),
        ..CallError::started(ErrorKind::Trap)
    })
}

/// Whether a path such as `front::app::shop::prices::quote` belongs to the function `app:shop/prices.quote`.
fn is_path_of(path: &str, function: &str) -> bool {
    let letters = |text: &str| {
        text.replace(|c: char| !c.is_ascii_alphanumeric(), "")
            .to_ascii_lowercase()
    };
    // The package's version may follow its name in the path.
    let (package, rest) = function.split_once('/').unwrap_or(("", function));
    letters(path)
        .strip_suffix(&letters(rest))
        .is_some_and(|start| start.contains(&letters(package)))
}

/// Returns a small value of `ty`. Every type has one, because no resource can pass between actors.
fn placeholder(ty: &Type) -> Value {
    let payload = |ty: Option<&Type>| ty.map(|ty| Box::new(placeholder(ty)));
    match ty {
        Type::Bool => Value::Bool(false),
        Type::S8 => Value::S8(0),
        Type::U8 => Value::U8(0),
        Type::S16 => Value::S16(0),
        Type::U16 => Value::U16(0),
        Type::S32 => Value::S32(0),
        Type::U32 => Value::U32(0),
        Type::S64 => Value::S64(0),
        Type::U64 => Value::U64(0),
        Type::F32 => Value::F32(0.0),
        Type::F64 => Value::F64(0.0),
        Type::Char => Value::Char('\0'),
        Type::String => Value::String(String::new()),
        Type::Bytes => Value::Bytes(Vec::new()),
        Type::List(_) => Value::List(Vec::new()),
        Type::Map(..) => Value::Map(Vec::new()),
        Type::Flags(_) => Value::Flags(Vec::new()),
        Type::Option(_) => Value::Option(None),
        Type::Result { ok, .. } => Value::Result(Ok(payload(ok.as_deref()))),
        Type::Tuple(types) => Value::Tuple(types.iter().map(placeholder).collect()),
        Type::Record(fields) => Value::Record(
            fields
                .iter()
                .map(|(name, ty)| (name.to_owned(), placeholder(ty)))
                .collect(),
        ),
        Type::Enum(names) => Value::Enum(names.iter().next().unwrap_or_default().to_owned()),
        Type::Variant(cases) => {
            let (name, ty) = cases.iter().next().unwrap_or(("", &None));
            Value::Variant(name.to_owned(), payload(ty.as_ref()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_generated_function_has_the_path_of_an_import() {
        for (path, is_import) in [
            ("front::app::my_shop::prices::type_", true),
            ("front::app::my_shop1_2_0::prices::type_", true),
            ("front::prices::type_", false),
            ("front::app::my_shop::prices::quote", false),
            ("front::main::{{closure}}", false),
        ] {
            assert_eq!(is_path_of(path, "app:my-shop/prices.type"), is_import, "{path}");
        }
    }
}
