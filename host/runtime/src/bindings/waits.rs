//! Replaces the functions of WASI whose results depend on timing, so that a [tape](crate::tape) can record and repeat them.
//!
//! These functions also notice when a guest waits for nothing but timers [after its response](crate::invocation::after_response).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use wasmtime::component::{Accessor, Linker, Resource, ResourceTable};
use wasmtime_wasi::clocks::WasiClocksView as _;
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock;
use wasmtime_wasi::p2::bindings::io::{poll, streams};
use wasmtime_wasi::p2::{DynInputStream, DynPollable};
use wasmtime_wasi::p3::bindings::clocks::monotonic_clock::Host as _;
use weft_engine::timer::Timer;
use weft_values::recording::format::Wait;

use super::function::Context;
use crate::store::InstanceState;
use crate::tape::Tape;

type Pollable = Resource<DynPollable>;

/// The duration of the timer that fires when the client leaves. On other hosts, it lasts 146 years. See `docs/reference/reports.md`.
const UNTIL_DEPARTURE_NS: u64 = (1 << 62) + 1;

/// The versions in this module are the versions that wasmtime links.
pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut clock = linker.instance("wasi:clocks/monotonic-clock@0.2.12")?;
    clock.func_wrap("subscribe-duration", |context, (nanos,)| {
        subscribe(context, nanos)
    })?;
    clock.func_wrap(
        "subscribe-instant",
        |mut context: Context<'_>, (when,): (u64,)| {
            let now = context.data_mut().clocks().now()?;
            subscribe(context, when.saturating_sub(now))
        },
    )?;
    let mut polling = linker.instance("wasi:io/poll@0.2.12")?;
    polling.func_wrap_async("poll", |context, (all,)| Box::new(poll_list(context, all)))?;
    polling.func_wrap_async("[method]pollable.block", |context, (one,)| {
        Box::new(block(context, one))
    })?;
    polling.func_wrap_async("[method]pollable.ready", |context, (one,)| {
        Box::new(is_ready(context, one))
    })?;
    linker
        .instance("wasi:io/streams@0.2.12")?
        .func_wrap("[method]input-stream.read", read)
}

pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut clock = linker.instance("wasi:clocks/monotonic-clock@0.3.0")?;
    clock.func_wrap_concurrent("wait-for", |accessor, (nanos,)| {
        Box::pin(wait_for(accessor, nanos))
    })?;
    clock.func_wrap_concurrent("wait-until", |accessor, (when,): (u64,)| {
        Box::pin(async move {
            let now = accessor.with(|mut store| store.data_mut().clocks().now())?;
            wait_for(accessor, when.saturating_sub(now)).await
        })
    })
}

fn subscribe(mut context: Context<'_>, nanos: u64) -> wasmtime::Result<(Pollable,)> {
    let call = context.data().call();
    let departure = (nanos == UNTIL_DEPARTURE_NS).then(|| call.departure().clone());
    if let Some(tape) = call.active_tape().filter(|_| departure.is_none()) {
        tape.set_timer(nanos);
    }

    let due = Instant::now().checked_add(Duration::from_nanos(nanos));
    let Some(due) = due.filter(|_| nanos > 0) else {
        let mut clocks = context.data_mut().clocks();
        return Ok((monotonic_clock::Host::subscribe_duration(&mut clocks, nanos)?,));
    };

    Ok((Timer::subscribe(context.data_mut().table(), due, departure)?,))
}

/// Returns when the first of `all` is due, if the guest has responded and all of them are timers that are not due yet.
#[inline]
fn end_of_mere_wait(context: &mut Context<'_>, all: &[Pollable]) -> Option<Instant> {
    let state = context.data_mut();
    if !state.call().has_responded() || state.call().actor.is_replayed {
        return None;
    }

    let timers = state
        .resources()
        .filter_map(|entry| entry.downcast_ref::<Timer>());
    let timers = HashMap::<_, _>::from_iter(timers.map(|timer| (timer.pollable, timer.due)));
    let dues = Option::<Vec<_>>::from_iter(all.iter().map(|one| timers.get(&one.rep())))?;
    dues.into_iter()
        .min()
        .copied()
        .filter(|due| *due > Instant::now())
}

async fn block(mut context: Context<'_>, one: Pollable) -> wasmtime::Result<()> {
    if let Some(due) = end_of_mere_wait(&mut context, std::slice::from_ref(&one)) {
        let call = context.data().call().clone();
        Box::pin(call.wait_without_slot(due)).await?;
    }
    poll::HostPollable::block(context.data_mut().table(), one).await
}

async fn wait_for(accessor: &Accessor<InstanceState>, nanos: u64) -> wasmtime::Result<()> {
    if nanos > 0 {
        let sleep = tokio::time::sleep(Duration::from_nanos(nanos));
        match accessor.with(|mut store| store.data_mut().call().active_tape().cloned()) {
            Some(tape) => {
                tape.set_timer(nanos);
                Box::pin(tape.timer(sleep)).await;
            }
            None => sleep.await,
        }
    }
    Ok(())
}

async fn poll_list(mut context: Context<'_>, all: Vec<Pollable>) -> wasmtime::Result<(Vec<u32>,)> {
    if let Some(due) = end_of_mere_wait(&mut context, &all) {
        let call = context.data().call().clone();
        Box::pin(call.wait_without_slot(due)).await?;
    }

    let tape = context.data().call().active_tape().cloned();
    let len = all.len();
    let table = context.data_mut().table();
    let fits = |wait: &Wait| matches!(wait, Wait::Poll(given, ready) if *given == len && ready.iter().all(|at| (*at as usize) < len));
    if let Some(tape) = &tape
        && let Some((Wait::Poll(_, ready), patience)) = tape.next_wait(fits)
        && Box::pin(become_ready(
            tape,
            table,
            ready.iter().map(|at| all[*at as usize].rep()).collect(),
            patience,
        ))
        .await?
    {
        return Ok((ready,));
    }
    let ready = poll::Host::poll(table, all).await?;
    tape.inspect(|tape| tape.waited(Wait::Poll(len, ready.clone())));
    Ok((ready,))
}

async fn is_ready(mut context: Context<'_>, one: Pollable) -> wasmtime::Result<(bool,)> {
    let tape = context.data().call().active_tape().cloned();
    let table = context.data_mut().table();
    if let Some(tape) = &tape
        && let Some((Wait::Ready(was_ready), patience)) =
            tape.next_wait(|wait| matches!(wait, Wait::Ready(_)))
    {
        return Ok((was_ready && Box::pin(become_ready(tape, table, vec![one.rep()], patience)).await?,));
    }
    let is_ready = poll::HostPollable::ready(table, one).await?;
    tape.inspect(|tape| tape.waited(Wait::Ready(is_ready)));
    Ok((is_ready,))
}

/// Waits for the pollables that were ready in the original. Returns `false` if they stand for something else in this build.
async fn become_ready(
    tape: &Tape,
    table: &mut ResourceTable,
    pollables: Vec<u32>,
    patience: Duration,
) -> wasmtime::Result<bool> {
    for pollable in pollables {
        Timer::trigger(table, pollable);
        let Ok(ready) = tokio::time::timeout(
            patience,
            poll::HostPollable::block(table, Resource::new_borrow(pollable)),
        )
        .await
        else {
            tape.abandon_order();
            return Ok(false);
        };
        ready?;
    }
    Ok(true)
}

fn read(
    mut context: Context<'_>,
    (stream, len): (Resource<DynInputStream>, u64),
) -> wasmtime::Result<(Result<Bytes, streams::StreamError>,)> {
    let tape = context.data().call().active_tape().cloned();
    if let Some((Wait::Read(false), _)) = tape
        .as_ref()
        .and_then(|tape| tape.next_wait(|wait| matches!(wait, Wait::Read(_))))
    {
        return Ok((Ok(Bytes::new()),));
    }
    let table = context.data_mut().table();
    // wasmtime's function would copy the bytes into a vector first.
    let read = table.get_mut(&stream)?.read(len.try_into().unwrap_or(usize::MAX));
    tape.inspect(|tape| tape.waited(Wait::Read(!read.as_ref().is_ok_and(Bytes::is_empty))));
    Ok((match read {
        Ok(bytes) => Ok(bytes),
        Err(error) => Err(streams::Host::convert_stream_error(table, error)?),
    },))
}
