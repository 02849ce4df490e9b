//! Implements `weft:sql-errors`, which gives a guest the database's own description of a failure.

use std::pin::pin;

use futures::FutureExt as _;
use wasmtime::component::{ComponentType, LinkerInstance, Lower};
use weft_capabilities::sql::server_error::ServerError;
use weft_values::recording::json::{Fields, Put, Take};

use super::Context;
use crate::invocation::Invocation;
use crate::store::{InstanceState, current_call};
use crate::tape::Effect;

#[derive(ComponentType, Lower)]
#[component(record)]
struct Record {
    code: String,
    message: String,
    detail: Option<String>,
    hint: Option<String>,
    schema: Option<String>,
    table: Option<String>,
    column: Option<String>,
    constraint: Option<String>,
}

pub(in crate::bindings) fn add(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.func_wrap_async("last-failure", |mut context: Context<'_>, (position,): (u32,)| {
        let call = current_call(&mut context);
        Box::new(
            async move { last_failure(&call, position).await }.map(|error| Ok((error.map(Record::from),))),
        )
    })
}

async fn last_failure(call: &Invocation, position: u32) -> Option<ServerError> {
    let noted = call
        .server_errors
        .lock()
        .get(position as usize)
        .cloned()
        .flatten();
    let shown = noted
        .as_deref()
        .filter(|error| error.concerns_statement())
        .cloned();
    let Some(tape) = call.active_tape() else {
        return shown;
    };

    let exchange = tape
        .clone()
        .begin("sql.last-failure", Effect::Reads, &Fields(&[]));
    // In a recording, null means that a call has never returned, so the answer is a list.
    let answer = std::future::ready(Vec::from_iter(shown));
    exchange.run(pin!(answer), Put::put, Take::take).await.pop()
}

impl From<ServerError> for Record {
    fn from(error: ServerError) -> Self {
        Self {
            code: error.code,
            message: error.message,
            detail: error.detail,
            hint: error.hint,
            schema: error.schema,
            table: error.table,
            column: error.column,
            constraint: error.constraint,
        }
    }
}
