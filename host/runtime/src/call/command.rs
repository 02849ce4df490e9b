//! Runs a command: a component that exports `wasi:cli/run`.

use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance};
use wasmtime_wasi::I32Exit;
use weft_compose::ActorRecord;
use weft_engine::component::description::Description;
use weft_values::recording::format::COMMAND;
use weft_values::recording::json::{Out, Put as _};

use crate::record::Answer;
use crate::step::Step;
use crate::store::InstanceState;

/// The interface of commands.
pub const INTERFACE: &str = "wasi:cli/run";
/// The function that runs a command.
pub const FUNCTION: &str = "run";

/// The command line of an actor, which begins with its name. An actor that is no command has none unless it sets `args`.
pub fn arguments(actor: &ActorRecord, component: &Description) -> Vec<String> {
    if actor.args.is_empty() && component.export(INTERFACE, FUNCTION).is_none() {
        return Vec::new();
    }
    [&[actor.name.name().to_owned()], &actor.args[..]].concat()
}

/// A call of a command. Its result is the exit code.
pub struct RunCommand;

impl Step for RunCommand {
    type Output = i32;

    const KIND: &str = COMMAND;

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        if *result == 0 {
            Answer::Other
        } else {
            Answer::Failure
        }
    }

    fn show_result(code: &i32) -> Option<serde_json::Value> {
        Some((*code).into())
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<i32> {
        // A program's `main` runs once.
        store.data_mut().is_spent = true;
        let run = instance.get_typed_func::<(), (Result<(), ()>,)>(&mut *store, export)?;
        match run.call_async(store, ()).await {
            Ok((result,)) => Ok(result.is_err().into()),
            Err(error) => error.downcast::<I32Exit>().map(|exit| exit.0),
        }
    }
}
