//! Calls from one actor to another.
//!
//! This module defines the host functions behind imports that are linked to an actor. Each function runs the callee in
//! an instance on this host, or forwards the call to another host ([`remote`]). On this host, values are passed without
//! serialization, and the link's plan converts them if the two sides have different types. This module must not
//! know where a link comes from (see [`crate::link`]). A call through a link with options takes the path in `handled`.
//! An import can also be linked to a provider, which `custom` calls. `awaited` lets the caller continue during a call.

mod awaited;
pub mod backend;
pub mod command;
mod custom;
pub mod failure;
mod handled;
mod observed;
pub mod remote;
mod steps;
mod taped;

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use serde_json::Value as Json;
use wasmtime::component::{Accessor, ComponentExportIndex, Instance, Linker};
use wasmtime::{Store, StoreContextMut};
use weft_engine::admission::Permit;
use weft_engine::component::imports::ActorImport;
use weft_engine::component::inspect::is_replaceable;
use weft_lattice::codec::Value;
use weft_observability::metrics::CallPath;
use weft_values::abi::{self, HostFunction, Returned};
use weft_values::recording::json::With;
use weft_values::wire::{LazySignature, Signature};

use self::observed::Observed;
pub use self::steps::{ByValue, ValueStep};
use crate::artifact::lazy::ComponentGuard;
use crate::bindings::function::begin_async;
use crate::bindings::spin;
use crate::callee::Callee;
use crate::entry::{CallEnding, CallSource};
use crate::error::{CallError, ErrorKind};
use crate::instance::{LiveInstance, watch_threads};
use crate::invocation::awaited::Next;
use crate::invocation::{Invocation, Metered};
use crate::link::hosts::HostChoice;
use crate::link::{Import, Links, NameIndex};
use crate::record::{Record, classify};
use crate::spy::Capture;
use crate::step::Step;
use crate::store::{InstanceState, current_call};

/// A function among a component's imports, by position, as one call uses it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImportedFunction {
    import: usize,
    function: usize,
    /// The name of the link that was selected when the guest made the call.
    link: NameIndex,
    awaited: Option<awaited::Start>,
}

impl ImportedFunction {
    fn links(self, caller: &Invocation) -> &Links {
        caller.target().links.by(self.link)
    }

    /// The time at which the call ends at the latest.
    fn due(self, caller: &Invocation) -> Instant {
        self.awaited.map_or_else(|| caller.deadline(), |start| start.due)
    }

    /// The function's name without a version, such as `app:shop/prices.quote`.
    fn name(self, caller: &Invocation) -> String {
        let import = &caller.target().actor.component.description.actor_imports[self.import];
        let interface = import.interface.split('@').next().unwrap_or_default();
        format!("{interface}.{}", import.functions[self.function].name)
    }
}

/// Adds the functions of `import`, the component's import number `number`, to `linker`.
///
/// # Errors
/// If the linker has them already.
pub(crate) fn add_to_linker(
    linker: &mut Linker<InstanceState>,
    number: usize,
    import: &ActorImport,
) -> wasmtime::Result<()> {
    let mut instance = linker.instance(&import.interface)?;
    for (position, function) in import.functions.iter().enumerate() {
        let imported = Imported {
            import: number,
            function: position,
            signature: LazySignature::new(function.ty.clone()),
            fallback: is_replaceable(&import.interface)
                .then(|| spin::Fallback::of(&import.interface, &function.ty)),
        };
        abi::define(&mut instance, (&function.name, &function.ty), Arc::new(imported))?;
    }
    Ok(())
}

/// The host function behind an import.
struct Imported {
    import: usize,
    function: usize,
    signature: LazySignature,
    /// Answers the call if the import is not linked.
    fallback: Option<spin::Fallback>,
}

impl Imported {
    fn at(&self, caller: &Invocation) -> ImportedFunction {
        ImportedFunction {
            import: self.import,
            function: self.function,
            link: caller.selected.of(Import::actor(self.import)),
            awaited: None,
        }
    }
}

impl HostFunction<InstanceState> for Imported {
    fn call(
        self: Arc<Self>,
        mut store: StoreContextMut<'_, InstanceState>,
        args: Vec<Value>,
    ) -> Returned<'_> {
        let caller = current_call(&mut store);
        match Next::take(&caller) {
            None => Box::pin(call(caller, self, args)),
            Some(next) => awaited::answer(next, store.data_mut(), caller, self, args),
        }
    }

    fn call_concurrently(
        self: Arc<Self>,
        accessor: &Accessor<InstanceState>,
        args: Vec<Value>,
    ) -> Returned<'_> {
        Box::pin(async move {
            let (caller, _held) = begin_async(accessor, &args)?;
            caller.outside(Box::pin(call(caller.clone(), self, args))).await
        })
    }
}

/// Makes a call on behalf of a guest. A failure traps the guest, unless the link's options say otherwise.
async fn call(
    caller: Arc<Invocation>,
    imported: Arc<Imported>,
    args: Vec<Value>,
) -> wasmtime::Result<Vec<Value>> {
    let at = imported.at(&caller);
    let links = at.links(&caller);
    if let Some(fallback) = &imported.fallback
        && links.actor(at.import).is_none()
        && links.custom(at.import).is_none()
        && let import = &caller.target().actor.component.description.actor_imports[at.import]
        && links.unopened_import(&import.interface).is_none()
    {
        return Ok(vec![fallback.answer(&caller, &args)?]);
    }

    let types = imported.signature.get()?;
    caller.start_up.note_write(|| {
        types
            .result()
            .is_none()
            .then(|| "a call without a result".to_owned())
    });
    wasmtime::ensure!(!caller.start_up.is_refused(), "a start-up must not write");

    let exchange = caller
        .active_tape()
        .map(|tape| taped::begin(tape, (&caller, at), types, &args));
    let real = pin!(through_link(&caller, at, types, args));
    let result = match exchange {
        None => real.await,
        Some(exchange) => taped::finish(exchange, (&caller, at), types, real).await,
    };
    result.map_err(wasmtime::Error::new)
}

/// Makes a call with the options of its link.
async fn through_link(
    caller: &Invocation,
    at: ImportedFunction,
    types: &Signature,
    args: Vec<Value>,
) -> Result<Vec<Value>, CallError> {
    match at.links(caller).handling(at.import) {
        None => attempt(caller, at, types, args.into(), at.due(caller), None).await,
        // Boxing keeps the future of a plain call small.
        Some(handling) => Box::pin(handled::call(caller, handling, at, types, args)).await,
    }
}

/// Calls the linked actor once. The call ends at `due` at the latest.
async fn attempt(
    caller: &Invocation,
    at: ImportedFunction,
    types: &Signature,
    args: Cow<'_, [Value]>,
    due: Instant,
    hosts: Option<&mut HostChoice<'_>>,
) -> Result<Vec<Value>, CallError> {
    let mut observed = Observed::start(caller, at);
    let result = resolve_and_run(caller, at, types, args, due, hosts, &mut observed).await;
    observed.end(result.as_ref().err());
    match at.awaited {
        None => result,
        Some(_) => awaited::without_exception(result?, observed.reports_failure),
    }
}

async fn resolve_and_run<'a>(
    caller: &'a Invocation,
    at: ImportedFunction,
    types: &Signature,
    mut args: Cow<'_, [Value]>,
    due: Instant,
    mut hosts: Option<&mut HostChoice<'_>>,
    observed: &mut Observed<'a>,
) -> Result<Vec<Value>, CallError> {
    let links = at.links(caller);
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let Some(link) = links.actor(at.import) else {
        if let Some(link) = links.custom(at.import) {
            observed.provider = Some(&link.provider.name);
            caller.target().links.check_grant(link.provider.name.as_str())?;
            let called = custom::run(caller, link, at, types, &observed.span, args, due);
            return without_cpu_charge(caller, Box::pin(called)).await;
        }
        observed.unreachable = links.unreachable_actor(&import.interface);
        return Err(unlinked(links, &import.interface));
    };

    let state = &caller.state;
    let info = state.info(link.callee);
    observed.callee = Some(info);
    caller.target().links.check_grant(info.name.as_str())?;
    caller.note_callee(&info.name, &observed.span);

    // A call into another app that is being rolled out may go to the new revision, and then counts for that revision.
    let entry = state.enter(&info.name, CallSource::Actor(&caller.actor.name));
    let callee = entry.canary().unwrap_or(link.callee);
    let plan = &link.plans(import, callee, state.description(callee))[at.function];
    if let Err(mismatch) = plan.check_arguments(&args) {
        entry.finish(CallEnding::Failed);
        return Err(mismatch);
    }

    let mut other_hosts = match state.hosts_for_call(callee, caller.consistency.get(), hosts.as_deref_mut()) {
        Ok(other_hosts) => other_hosts,
        Err(cut_off) => {
            entry.finish(CallEnding::Unrelated);
            return Err(cut_off);
        }
    };

    let mut permit = None;
    if let (None, Callee::Local(target)) = (other_hosts, callee)
        && let target = state.actor(target)
        && target.elsewhere.is_some()
    {
        // The slot is acquired first, because a call that is shed here can still go to another host.
        permit = target.actor.admission.try_admit(false);
        if permit.is_none()
            && hosts.as_deref().is_none_or(HostChoice::allows_others)
            && let Some(others) = target.other_hosts()
        {
            match Box::pin(target.admit(false, due)).await {
                Ok(admitted) => permit = Some(admitted),
                Err(reason) => {
                    target.actor.info.metrics.shed(reason);
                    other_hosts = Some(others);
                }
            }
        }
    }

    let ran = match (other_hosts, callee) {
        (Some(remote), _) => {
            let function = &import.functions[at.function].name;
            observed.path = CallPath::Far;
            let called = remote::run(
                caller,
                (remote, hosts),
                (&import.interface, function),
                types,
                &observed.span,
                &args,
                due,
            );

            // Boxing keeps the future of a local call small.
            let called = without_cpu_charge(caller, Box::pin(called)).await;
            let called = called.inspect_err(|error| remote.record_if_unreached(error, &observed.span));
            called.map(|(output, answer)| {
                observed.path = remote::path(answer.ring);
                if answer.reports_failure {
                    observed.answer_failed(None);
                }
                output
            })
        }
        (None, Callee::Local(target)) => {
            info.metrics
                .count_dropped_values(plan.convert_arguments(&mut args)?);
            let call = caller.child(target, &observed.span, observed.name, Some(due))?;
            let step = ValueStep::new(plan.export(types), args);
            let ran = within_deadline(caller, &call, plan.position, step, permit).await;
            if call.causes.reports_failure() {
                observed.answer_failed(call.causes.dependency());
            }
            ran.map_err(|error| error.shown_to(caller.actor.name.app_prefix(), &info.name))
                .and_then(|result| plan.convert_result(types, result, &caller.actor.metrics))
        }
        (None, Callee::Remote(_)) => Err(CallError::refused(ErrorKind::Unavailable, None)),
    };

    entry.finish(CallEnding::of_call(&ran).or_reported(observed.reports_failure));
    ran
}

/// The error of a call through an import that leads nowhere.
fn unlinked(links: &Links, interface: &str) -> CallError {
    if links.is_denied(interface) {
        let cause = wasmtime::format_err!(
            "{interface} is linked to another app, whose `allowFrom` does not list this app"
        );
        return CallError::refused(ErrorKind::Denied, Some(cause));
    }

    if let Some(reason) = links.unopened_import(interface) {
        return CallError::refused(ErrorKind::Unavailable, Some(wasmtime::Error::msg(reason)));
    }

    let cause = wasmtime::format_err!("nothing is linked to {interface}");
    CallError::refused(ErrorKind::NotFound, Some(cause))
}

/// Awaits a call on another host, whose time is not charged to the caller.
async fn without_cpu_charge<T>(caller: &Invocation, mut called: Pin<Box<impl Future<Output = T>>>) -> T {
    poll_fn(|cx| {
        caller.runner().cpu.end_poll();
        let polled = called.as_mut().poll(cx);
        caller.runner().cpu.start_poll();
        polled
    })
    .await
}

/// The most nested calls on one stack. In an unoptimized build, each of them takes up to 100 KiB, and a guest may leave
/// only 512 KiB of its stack to the host.
const HOPS_PER_STACK: u8 = 4;
const EXTRA_STACK_LEN: usize = 2 << 20;

/// Runs a nested call until it ends or its deadline passes. No timer is set for a deadline that the call shares with
/// its caller, because the code that runs the caller enforces that deadline.
async fn within_deadline<S: Step>(
    caller: &Invocation,
    call: &Arc<Invocation>,
    function: usize,
    step: S,
    permit: Option<Permit>,
) -> Result<S::Output, CallError> {
    let mut guest = pin!(Metered::new(
        call.clone(),
        run_admitted(call.clone(), function, step, permit)
    ));
    let mut timer = None;

    // Awaited calls and the imports of a WASI 0.3 component run on the stack that polls their caller, so a chain of them
    // shares one stack.
    let is_async = caller.awaited.get().is_some()
        || caller.target().actor.component.description.abi == weft_engine::engine::Abi::Async;
    let needs_stack = call.hops.is_multiple_of(HOPS_PER_STACK) && is_async;

    let ended = poll_fn(|cx| {
        // The callee's time is charged to its own account.
        caller.runner().cpu.end_poll();
        let polled = if needs_stack {
            stacker::grow(EXTRA_STACK_LEN, || guest.as_mut().poll(cx))
        } else {
            guest.as_mut().poll(cx)
        };
        caller.runner().cpu.start_poll();

        if let Poll::Ready(ended) = polled {
            return Poll::Ready(Some(ended));
        }

        let is_shared = call.deadline() >= caller.deadline();
        // Such a caller can send the head of its response while it waits, which moves its own deadline.
        if is_shared && !is_async {
            return Poll::Pending;
        }

        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(call.deadline().into())));
        match timer.as_mut().poll(cx) {
            Poll::Ready(()) if !is_shared => Poll::Ready(None),
            _ => Poll::Pending,
        }
    })
    .await;

    ended.unwrap_or_else(|| {
        call.expire();
        Err(CallError::started(ErrorKind::Deadline))
    })
}

/// Runs `call` from its admission to the end of its instance's work. `function` is the
/// [position](weft_engine::component::description::Description::position) of the called function among all that the target
/// exports.
///
/// # Errors
/// [`CallError`], which has been logged and counted.
pub fn run<S: Step>(
    call: Arc<Invocation>,
    function: usize,
    step: S,
) -> impl Future<Output = Result<S::Output, CallError>> {
    run_admitted(call, function, step, None)
}

/// Like [`run`], but uses `permit` if the caller has acquired the actor's slot already.
///
/// # Errors
/// [`CallError`], which has been logged and counted.
pub async fn run_admitted<S: Step>(
    call: Arc<Invocation>,
    function: usize,
    step: S,
    permit: Option<Permit>,
) -> Result<S::Output, CallError> {
    let mut record = Record::new(call.clone());
    let _permit = match permit {
        Some(permit) => permit,
        None => match call.admit().await {
            Ok(permit) => permit,
            Err(reason) => return Err(record.shed(reason)),
        },
    };
    record.admitted = Some(call.arrived.elapsed());

    let component = match call.target().component().get().await {
        Ok(component) => component,
        Err(error) => return record.finish(Err(error.into())),
    };

    let mut live = LiveInstance::of(&call, &component);
    record.instance = Some(live.origin());
    let (ended, ran_on) = {
        let work = pin!(instantiate_and_step(
            &mut live,
            component,
            function,
            step,
            &mut record
        ));
        watch_threads(work).await
    };

    let result = ended.map_err(|error| classify(error, &live.store));
    record.peak_memory = Some(match result {
        Ok(_) => live.keep(&call, ran_on),
        Err(_) => live.store.data().memory.peak(),
    });
    record.finish(result)
}

/// Instantiates the actor of `call` and drops the instance. This is not logged or counted as an invocation.
///
/// # Errors
/// [`CallError`]
pub async fn instantiate(call: Arc<Invocation>) -> Result<(), CallError> {
    let actor = &call.target().actor;
    let _permit = actor.admission.admit(true).await.map_err(CallError::shed)?;
    let component = call.target().component().get().await?;
    let mut live = LiveInstance::new(&call, &component);
    let made = live.instantiate(&component).await;
    made.map(drop).map_err(|error| classify(error, &live.store))
}

async fn instantiate_and_step<S: Step>(
    live: &mut LiveInstance,
    component: ComponentGuard,
    function: usize,
    step: S,
    record: &mut Record,
) -> wasmtime::Result<S::Output> {
    let export = *component
        .functions
        .get(function)
        .ok_or_else(|| wasmtime::format_err!("the called actor does not export the requested function"))?;

    if let Some(tape) = &record.call.tape {
        taped::input(tape, &record.call, function, &step);
    }

    let instance = live.instantiate(&component).await?;
    drop(component);
    record.started = Some(record.call.arrived.elapsed());

    if let Some(capture) = &record.capture {
        capture_call(
            capture,
            &mut live.store,
            (&instance, &export, function),
            step.show_arguments(),
        );
    }

    let result = step.run(&mut live.store, &instance, &export).await?;
    record.answer = S::answer(&result);

    if let Some(tape) = &record.call.tape {
        tape.output(&With(|out| S::put_result(&result, out)));
    }
    if let Some(capture) = &record.capture {
        capture.edit().result = S::show_result(&result);
    }

    Ok(result)
}

/// Captures the name of a function and its named arguments.
#[cold]
fn capture_call(
    capture: &Capture,
    store: &mut Store<InstanceState>,
    (instance, export, position): (&Instance, &ComponentExportIndex, usize),
    arguments: Vec<Json>,
) {
    let mut captured = capture.edit();
    let exports = &store.data().call().target().actor.component.description.exports;
    let function = exports.iter().flat_map(|export| &export.functions).nth(position);
    captured.function = function.map(|function| function.name.clone()).unwrap_or_default();
    if let Some(function) = instance.get_func(&mut *store, export) {
        captured.arguments = function
            .ty(&*store)
            .params()
            .map(|(name, _)| name.to_owned())
            .zip(arguments)
            .collect();
    }
}
