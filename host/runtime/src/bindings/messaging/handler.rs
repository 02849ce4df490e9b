//! Calls the function by which a component handles messages, in whichever version it exports one.

use serde_json::{Value, json};
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance};
use weft_capabilities::messaging::Message;
use weft_engine::component::description::Description;
use weft_values::recording::format::MESSAGE;
use weft_values::recording::json::{Out, Put as _};

use super::{BrokerMessage, resources, streams};
use crate::record::Answer;
use crate::spy::json_of_bytes;
use crate::step::Step;
use crate::store::InstanceState;

/// The usual interface.
pub const HANDLER: &str = "wasmcloud:messaging/handler@0.2.0";

/// The form in which a handler takes a message.
#[derive(Clone, Copy)]
pub enum Form {
    /// Version 0.2.0.
    Record,
    /// Version 0.3.0 of wasmCloud 1.x.
    Resource,
    /// Version 0.3.0 of wasmCloud 2.
    Stream,
}

/// The position of a component's handler among its functions.
pub fn find(component: &Description) -> Option<(usize, Form)> {
    let known = [
        (HANDLER, "handle-message", Form::Record),
        (
            "wasmcloud:messaging/incoming-handler@0.3.0",
            "handle",
            Form::Resource,
        ),
        (
            "wasmcloud:messaging/handler@0.3.0",
            "handle-message",
            Form::Stream,
        ),
    ];
    known
        .into_iter()
        .find_map(|(interface, function, form)| Some((component.position(interface, function)?, form)))
}

/// A call of a handler.
pub struct Handle(pub Message, pub Form);

impl Step for Handle {
    type Output = Result<(), String>;

    const KIND: &str = MESSAGE;

    fn put_arguments(&self, out: &mut Out) {
        self.0.put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        if result.is_ok() {
            Answer::Other
        } else {
            Answer::Failure
        }
    }

    fn show_arguments(&self) -> Vec<Value> {
        vec![json!({ "subject": self.0.subject, "body": json_of_bytes(&self.0.body) })]
    }

    fn show_result(handled: &Self::Output) -> Option<Value> {
        handled
            .as_ref()
            .err()
            .map(|text| json!({ "err": json_of_bytes(text.as_bytes()) }))
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Result<(), String>> {
        match self.1 {
            Form::Record => {
                let handler =
                    instance.get_typed_func::<(BrokerMessage,), (Self::Output,)>(&mut *store, export)?;
                Ok(handler.call_async(store, (self.0.into(),)).await?.0)
            }
            Form::Resource => resources::deliver(self.0, store, instance, export).await,
            Form::Stream => streams::deliver(self.0, store, instance, export).await,
        }
    }
}
