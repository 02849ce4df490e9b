//! Implements `weft:awaited`, which gives a guest handles for the calls of [`crate::invocation::awaited`].

use wasmtime::component::Resource;

use super::function::{Context, Interface, resource};
use crate::invocation::awaited::Call;
use crate::store::{HANDLES_MAX_WITH_CALLS, current_call};

pub(super) fn add(interface: &mut Interface<'_>) -> wasmtime::Result<()> {
    resource::<Call>(interface, "call")?;

    interface.func_wrap(
        "prepare",
        |mut context: Context<'_>, (path,): (Option<String>,)| {
            context
                .data_mut()
                .table()
                .set_max_capacity(HANDLES_MAX_WITH_CALLS);
            let handle = match Call::prepare(&current_call(&mut context), path) {
                Ok(call) => Ok(context.data_mut().table().push(call)?),
                Err(failure) => Err(failure),
            };
            Ok((handle,))
        },
    )?;

    interface.func_wrap(
        "[method]call.subscribe",
        |mut context: Context<'_>, (call,): (Resource<Call>,)| {
            Call::check_started(&current_call(&mut context))?;
            Ok((wasmtime_wasi::p2::subscribe(context.data_mut().table(), call)?,))
        },
    )?;

    interface.func_wrap(
        "[method]call.collect",
        |mut context: Context<'_>, (call,): (Resource<Call>,)| {
            let caller = current_call(&mut context);
            Ok((context.data_mut().table().get_mut(&call)?.collect(&caller)?,))
        },
    )
}
