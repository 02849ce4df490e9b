//! Calls from one actor to another.
//!
//! This module defines the host functions behind imports that are linked to an actor. Each function runs the callee in
//! an instance on this host, or forwards the call to another host ([`remote`]). On this host, values are passed without
//! serialization: bytes and strings in typed form ([`typed`]), and other values by reflection. This module must not
//! know where a link comes from (see [`crate::link`]). A call through a link with options takes the path in `handled`.
//! An import can also be linked to a provider, which `custom` calls.

pub mod command;
mod custom;
pub mod failure;
mod handled;
mod observed;
pub mod remote;
mod taped;
mod typed;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use bytes::Bytes;
use serde_json::Value as Json;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance, Linker, Val, types};
use weft_engine::component::imports::ActorImport;
use weft_engine::component::inspect::is_replaceable;
use weft_lattice::codec::{Type, Value};
use weft_observability::metrics::CallPath;

use self::observed::Observed;
use crate::admission::Permit;
use crate::artifact::lazy::ComponentGuard;
use crate::bindings::function::begin_async;
use crate::bindings::spin;
use crate::callee::Callee;
use crate::entry::{CallEnding, CallSource, Entry};
use crate::error::{CallError, ErrorKind};
use crate::instance::{LiveInstance, watch_threads};
use crate::invocation::{Invocation, Metered};
use crate::link::{Import, Linked};
use crate::record::{Answer, Record, classify};
use crate::spy::{Capture, json_of_val, json_of_value};
use crate::step::Step;
use crate::store::{InstanceState, current_call};
use crate::tape::json::{Out, Put as _, With};
use crate::value::wire::{LazySignature, Signature, WireError};
use crate::value::{ValueError, val_of, value_of};

/// A function among a component's imports, by position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImportedFunction {
    import: usize,
    function: usize,
}

/// A step that can also run on another host.
pub(crate) trait SerializableStep: Step + Clone + Sync {
    /// Encodes the arguments for a callee on another host.
    ///
    /// # Errors
    /// If the wire format can't represent them.
    fn encode(&self, types: &Signature) -> Result<Bytes, WireError>;

    /// Converts the result of the function, which is `None` if it has none. Returns `None` if the value has another type.
    fn output_of(&self, result: Option<Value>) -> Option<Self::Output>;
}

/// A call whose values are only known by reflection. Each byte of a `list<u8>` takes 40 bytes here.
#[derive(Clone, Copy)]
struct Reflected<'a> {
    params: &'a [Val],
    has_result: bool,
}

impl Step for Reflected<'_> {
    type Output = Option<Val>;

    fn put_arguments(&self, out: &mut Out) {
        self.params.put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(matches!(result, Some(Val::Result(Err(_)))))
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.params.iter().map(json_of_val).collect()
    }

    fn show_result(result: &Self::Output) -> Option<Json> {
        result.as_ref().map(json_of_val)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Self::Output> {
        let function = instance.get_func(&mut *store, export).ok_or_else(|| {
            wasmtime::format_err!("the called actor does not export the requested function")
        })?;
        let mut result = self.has_result.then_some(Val::Bool(false));
        function
            .call_async(store, self.params, result.as_mut_slice())
            .await?;
        Ok(result)
    }
}

impl SerializableStep for Reflected<'_> {
    fn encode(&self, types: &Signature) -> Result<Bytes, WireError> {
        let args = values_of(types.params(), self.params)?;
        types.encode_args(&args)
    }

    fn output_of(&self, result: Option<Value>) -> Option<Self::Output> {
        (result.is_some() == self.has_result).then(|| result.map(val_of))
    }
}

/// A reflected call that owns its values, for calls that no guest makes.
pub struct ByValue {
    /// The arguments.
    pub params: Vec<Val>,
    /// Whether the function has a result.
    pub has_result: bool,
}

impl Step for ByValue {
    type Output = Option<Val>;

    fn put_arguments(&self, out: &mut Out) {
        self.params.put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(matches!(result, Some(Val::Result(Err(_)))))
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.params.iter().map(json_of_val).collect()
    }

    fn show_result(result: &Self::Output) -> Option<Json> {
        result.as_ref().map(json_of_val)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Option<Val>> {
        let (params, has_result) = (&self.params[..], self.has_result);
        Reflected { params, has_result }
            .run(store, instance, export)
            .await
    }
}

/// A call with values of the lattice's codec, for a caller on another host.
pub struct RemoteStep {
    /// The function's types, which the codec supports.
    pub types: Arc<LazySignature>,
    /// The arguments, which have these types.
    pub args: Vec<Value>,
}

impl Step for RemoteStep {
    /// The result, if there is one.
    type Output = Vec<Value>;

    fn put_arguments(&self, out: &mut Out) {
        self.args.put(out);
    }

    fn put_result(result: &Self::Output, out: &mut Out) {
        result.first().put(out);
    }

    fn answer(result: &Self::Output) -> Answer {
        Answer::of_result(matches!(result.first(), Some(Value::Result(Err(_)))))
    }

    fn show_arguments(&self) -> Vec<Json> {
        self.args.iter().map(json_of_value).collect()
    }

    fn show_result(result: &Self::Output) -> Option<Json> {
        result.first().map(json_of_value)
    }

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Vec<Value>> {
        let types = self.types.get()?;
        if let Some(run) = typed::run_of(types) {
            return run(self.args, store, instance, export).await;
        }
        let step = ByValue {
            params: self.args.into_iter().map(val_of).collect(),
            has_result: types.result().is_some(),
        };
        let result = step.run(store, instance, export).await?;
        let of: Vec<Type> = types.result().cloned().into_iter().collect();
        let result: Vec<Val> = result.into_iter().collect();
        Ok(values_of(&of, &result)?)
    }
}

/// Converts wasmtime values to values of the lattice's codec.
///
/// # Errors
/// If they are not of these types.
fn values_of(types: &[Type], vals: &[Val]) -> Result<Vec<Value>, ValueError> {
    if types.len() != vals.len() {
        return Err(ValueError::Mismatch);
    }
    std::iter::zip(types, vals)
        .map(|(ty, val)| value_of(ty, val))
        .collect()
}

/// Adds the functions of `import`, the component's import number `number`, to `linker`.
///
/// # Errors
/// If the linker has them already.
pub(crate) fn add_to_linker(
    linker: &mut Linker<InstanceState>,
    number: usize,
    import: &ActorImport,
    types: &types::Component,
) -> wasmtime::Result<()> {
    let mut instance = linker.instance(&import.interface)?;
    for (position, function) in import.functions.iter().enumerate() {
        let at = ImportedFunction {
            import: number,
            function: position,
        };
        let signature = Arc::new(LazySignature::new(function.ty.clone()));
        if typed::add(&mut instance, function, at, &signature, types)? {
            continue;
        }
        let fallback =
            is_replaceable(&import.interface).then(|| spin::Fallback::of(&import.interface, &function.ty));
        let imported = Arc::new(ReflectedImport {
            at,
            signature,
            fallback,
        });
        if function.ty.async_() {
            instance.func_new_concurrent(&function.name, move |accessor, _, params, results| {
                let (imported, params, mut own) = (imported.clone(), params.to_vec(), results.to_vec());
                Box::pin(async move {
                    let (caller, _held) = begin_async(accessor, &params)?;
                    let inner = caller.clone();
                    let called = async move { imported.call(inner, &params, &mut own).await.map(|()| own) };
                    results.swap_with_slice(&mut caller.outside(Box::pin(called)).await?);
                    Ok(())
                })
            })?;
        } else {
            instance.func_new_async(&function.name, move |mut store, _, params, results| {
                let (caller, imported) = (current_call(&mut store), imported.clone());
                Box::new(async move { imported.call(caller, params, results).await })
            })?;
        }
    }
    Ok(())
}

/// An imported function whose values are passed by reflection.
struct ReflectedImport {
    at: ImportedFunction,
    signature: Arc<LazySignature>,
    /// Answers the call if the import is not linked.
    fallback: Option<spin::Fallback>,
}

impl ReflectedImport {
    async fn call(
        &self,
        caller: Arc<Invocation>,
        params: &[Val],
        results: &mut [Val],
    ) -> wasmtime::Result<()> {
        let Self {
            at,
            signature,
            fallback,
        } = self;
        let is_linked = || {
            let links = caller.links(Import::actor(at.import));
            links.function(at.import, at.function).is_some() || links.custom(at.import).is_some()
        };
        match fallback {
            Some(fallback) if !is_linked() => fallback.answer(&caller, params, results),
            _ => {
                let has_result = !results.is_empty();
                let result = call(caller, *at, signature, Reflected { params, has_result }).await?;
                if let (Some(place), Some(result)) = (results.first_mut(), result) {
                    *place = result;
                }
                Ok(())
            }
        }
    }
}

/// Makes a call on behalf of a guest. A failure traps the guest, unless the link's options say otherwise.
async fn call<S: SerializableStep>(
    caller: Arc<Invocation>,
    at: ImportedFunction,
    signature: &LazySignature,
    step: S,
) -> wasmtime::Result<S::Output> {
    let recorded = caller.active_tape().map(|tape| (tape, step.clone()));
    let real = pin!(async {
        match caller.links(Import::actor(at.import)).handling(at.import) {
            None => attempt(&caller, at, signature, step, caller.deadline()).await,
            // Boxing keeps the future of a plain call small.
            Some(handling) => Box::pin(handled::call(&caller, handling, at, signature, step)).await,
        }
    });
    let result = match recorded {
        None => real.await,
        Some((tape, step)) => taped::call(tape, (&caller, at), signature, step, real).await,
    };
    result.map_err(wasmtime::Error::new)
}

/// Calls the linked actor once. The call ends at `due` at the latest.
async fn attempt<S: SerializableStep>(
    caller: &Invocation,
    at: ImportedFunction,
    signature: &LazySignature,
    step: S,
    due: Instant,
) -> Result<S::Output, CallError> {
    let mut observed = Observed::start(caller, at);
    let result = resolve_and_run(caller, at, signature, step, due, &mut observed).await;
    observed.end(result.as_ref().err());
    result
}

async fn resolve_and_run<'a, S: SerializableStep>(
    caller: &'a Invocation,
    at: ImportedFunction,
    signature: &LazySignature,
    step: S,
    due: Instant,
    observed: &mut Observed<'a>,
) -> Result<S::Output, CallError> {
    let links = caller.links(Import::actor(at.import));
    let Some(linked) = links.function(at.import, at.function) else {
        if let Some(link) = links.custom(at.import) {
            observed.provider = Some(&link.provider.name);
            let called = custom::run(caller, link, at, signature, &observed.span, step, due);
            return without_cpu_charge(caller, Box::pin(called)).await;
        }
        let interface = &caller.target().actor.component.description.actor_imports[at.import].interface;
        let (kind, cause) = if links.is_denied(interface) {
            (
                ErrorKind::Denied,
                wasmtime::format_err!(
                    "{interface} is linked to another app, whose `allowFrom` does not list this app"
                ),
            )
        } else {
            (
                ErrorKind::NotFound,
                wasmtime::format_err!("nothing is linked to {interface}"),
            )
        };
        return Err(CallError::refused(kind, Some(cause)));
    };
    let state = &caller.state;
    observed.callee = Some(state.info(linked.callee()));
    caller.note_callee(&state.info(linked.callee()).name, &observed.span);
    let (linked, entry) = enter(caller, at, linked)?;
    let (mut other_hosts, mut permit) = (state.other_hosts_for(linked.callee()), None);
    if let (None, Linked::Local(target, _)) = (other_hosts, linked)
        && let target = state.actor(target)
        && target.elsewhere.is_some()
    {
        // The slot is acquired first, because a call that is shed here can still go to another host.
        permit = target.actor.admission.try_admit(false);
        if permit.is_none()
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
    let ran = match (other_hosts, linked) {
        (Some(remote), _) => {
            let import = &caller.target().actor.component.description.actor_imports[at.import];
            let function = &import.functions[at.function].name;
            observed.path = CallPath::Far;
            let called = remote::run(
                caller,
                remote,
                (&import.interface, function),
                signature,
                &observed.span,
                step,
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
        (None, Linked::Local(target, function)) => {
            let call = caller.child(target, &observed.span, observed.name, Some(due))?;
            let ran = within_deadline(caller, &call, function, step, permit).await;
            if call.causes.reports_failure() {
                observed.answer_failed(call.causes.dependency());
            }
            ran
        }
        (None, Linked::Remote(_)) => Err(CallError::refused(ErrorKind::Unavailable, None)),
    };
    entry.finish(CallEnding::of_call(&ran));
    ran
}

/// Chooses the target of a call. A call into another app that is being rolled out may go to the new revision, and then
/// counts toward that revision's statistics.
fn enter(
    caller: &Invocation,
    at: ImportedFunction,
    linked: Linked,
) -> Result<(Linked, Entry<'_>), CallError> {
    let state = &caller.state;
    let name = &state.info(linked.callee()).name;
    let entry = state.enter(name, CallSource::Actor(&caller.actor.name));
    let target = match entry.canary() {
        None => return Ok((linked, entry)),
        Some(Callee::Remote(target)) => return Ok((Linked::Remote(target), entry)),
        Some(Callee::Local(target)) => target,
    };
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let function = &import.functions[at.function];
    match state
        .actor(target)
        .actor
        .component
        .description
        .export(&import.interface, &function.name)
    {
        Some((position, export)) if export.types == function.types => {
            Ok((Linked::Local(target, position), entry))
        }
        _ => {
            entry.finish(CallEnding::Failed);
            let cause = wasmtime::format_err!(
                "the new revision of {name} does not export `{}` with the type that the caller imports",
                function.name
            );
            Err(CallError::refused(ErrorKind::NotFound, Some(cause)))
        }
    }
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
    // The imports of a WASI 0.3 component run on the stack that polls the component, so a chain of them shares one stack.
    let is_async = caller.target().actor.component.description.abi == weft_engine::engine::Abi::Async;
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
        // A WASI 0.3 caller can send the head of its response while it waits, which moves its own deadline.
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
        None => match call.target().admit(call.hops == 0, call.answer_due).await {
            Ok(permit) => permit,
            Err(reason) => return Err(record.shed(reason)),
        },
    };
    record.admitted = Some(call.arrived.elapsed());
    let component = match call.target().actor.component.get().await {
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
    let component = actor.component.get().await?;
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
