//! Runs the initialization of a component once, and saves the resulting state as a new component. Wizer makes the snapshot.
//!
//! - [`start`] removes a start function that calls no import, so that the component can be restored.
//! - `idle_start` removes a start function that does nothing, and runs no guest.
//! - [`actor`] implements the manifest's `preinitialize`, and [`handles`] keeps the handles that it leaves open.
//! - [`interpreter`] loads an app into an interpreter during a build.
//!
//! [`start`] and [`actor`] run in the compile process. Nothing here can reach a link, a secret or the network.

pub mod actor;
pub mod handles;
pub(super) mod idle_start;
pub mod interpreter;
mod segments;
pub mod start;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use wasmparser::{Parser, Payload};
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Instance, Lift, Linker, ResourceType, Val, WasmList};
use wasmtime::{Engine, Store, UpdateDeadline, ensure, format_err};
use wasmtime_wizer::{ComponentContext, ComponentInstanceState, Wizer};

/// How often the processor time of a running guest is checked.
const TICK: Duration = Duration::from_millis(50);

/// Compiles a component with functions that read its state, and passes it to `initialize` with a new store. Returns the
/// component in the state that `initialize` leaves.
///
/// The guest is interrupted with `Trap::Interrupt` when it has used `cpu_time`.
fn initialized<T: Send + 'static>(
    engine: &Engine,
    component: &[u8],
    (data, cpu_time): (T, Duration),
    initialize: impl AsyncFnOnce(&mut Store<T>, &Component) -> wasmtime::Result<Instance>,
) -> wasmtime::Result<Vec<u8>> {
    ensure!(
        !has_hidden_state(component),
        "a core module has a memory or a global but no exports, so its state cannot be saved"
    );

    let run = || {
        let mut wizer = Wizer::new();
        // The component keeps all its exports, so its description stays valid.
        wizer.keep_init_func(true);
        let (context, instrumented) = wizer.instrument_component(component)?;
        let instrumented = Component::new(engine, instrumented)?;

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;

        let mut store = Store::new(engine, data);
        let started = thread_cpu_time();
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(move |_| {
            Ok(if thread_cpu_time().saturating_sub(started) > cpu_time {
                UpdateDeadline::Interrupt
            } else {
                UpdateDeadline::Yield(1)
            })
        });

        let _room = AddressSpace::unbounded();
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    engine.increment_epoch();
                }
            });
            runtime.block_on(async {
                let instance = initialize(&mut store, &instrumented).await?;
                snapshot(&wizer, &context, store, instance).await
            })
        })
    };

    // Wizer asserts its assumptions about components, and a guest must not be able to cause a panic.
    catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|_| Err(format_err!("the component's state cannot be saved")))
}

/// Wizer reads the state of a module through exports, which it adds only to an existing export section.
fn has_hidden_state(component: &[u8]) -> bool {
    let mut is_hidden = false;
    Parser::new(0)
        .parse_all(component)
        .map_while(Result::ok)
        .any(|payload| {
            match payload {
                Payload::MemorySection(_) | Payload::GlobalSection(_) => is_hidden = true,
                Payload::ExportSection(_) => is_hidden = false,
                _ => {}
            }
            is_hidden && matches!(payload, Payload::End(_))
        })
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Raises the soft limit on address space to the hard limit until it is dropped, because a guest's memory reserves
/// gigabytes that it never uses. The value is the previous limit.
struct AddressSpace(Rlimit);

impl AddressSpace {
    fn unbounded() -> Self {
        let before = getrlimit(Resource::As);
        // If this fails, the instantiation reports that its memory could not be reserved.
        let _ = setrlimit(
            Resource::As,
            Rlimit {
                current: before.maximum,
                ..before
            },
        );
        Self(before)
    }
}

impl Drop for AddressSpace {
    fn drop(&mut self) {
        // Lowering a soft limit cannot fail.
        let _ = setrlimit(Resource::As, self.0);
    }
}

/// Defines the imported interfaces for which `is_linked` returns `false`. Their functions call `answer` with a name such
/// as `wasi:config/store.get`.
fn stub_imports<T>(
    linker: &mut Linker<T>,
    component: &Component,
    is_linked: impl Fn(&str) -> bool,
    answer: fn(&mut T, &str, &[Val]) -> wasmtime::Result<Option<Val>>,
) -> wasmtime::Result<()> {
    let engine = component.engine();
    let mut resources = Vec::new();
    for (interface, import) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(items) = import.ty else {
            continue;
        };

        let mut instance = (!is_linked(interface))
            .then(|| linker.instance(interface))
            .transpose()?;
        for (name, item) in items.exports(engine) {
            let full_name = format!("{}.{name}", interface.split('@').next().unwrap_or(interface));
            match (item.ty, &mut instance) {
                (ComponentItem::ComponentFunc(function), Some(instance)) if function.async_() => {
                    instance.func_new_concurrent(name, move |_, _, _, _| {
                        let error = format_err!("it calls {full_name}, which is not available yet");
                        Box::pin(std::future::ready(Err(error)))
                    })?;
                }
                (ComponentItem::ComponentFunc(_), Some(instance)) => {
                    instance.func_new(name, move |mut store, _, params, results| {
                        if let Some(result) = answer(store.data_mut(), &full_name, params)? {
                            results.fill(result);
                        }
                        Ok(())
                    })?;
                }
                // Only the first interface with a resource defines it. Later interfaces refer to it.
                (ComponentItem::Resource(ty), instance) if !resources.contains(&ty) => {
                    resources.push(ty);
                    if let Some(instance) = instance {
                        instance.resource(name, ResourceType::host::<()>(), |_, _| Ok(()))?;
                    }
                }
                _ => {}
            }
        }
    }

    Ok(())
}

/// Returns the component with the current memories and globals of `instance`.
async fn snapshot<T: Send + 'static>(
    wizer: &Wizer,
    context: &ComponentContext<'_>,
    mut store: Store<T>,
    instance: Instance,
) -> wasmtime::Result<Vec<u8>> {
    store.set_hostcall_fuel(usize::MAX);
    // The functions that read the state contain no loop.
    store.set_epoch_deadline(u32::MAX.into());
    let mut state = State {
        store,
        instance,
        failure: None,
    };
    let component = wizer.snapshot_component(context, &mut state).await?;
    state.failure.map_or(Ok(()), Err)?;
    Ok(segments::without_empty_segments(&component)?)
}

/// Lets Wizer read the memories and globals of an instance. Wizer's trait cannot return errors, so the first one is kept.
struct State<T: 'static> {
    store: Store<T>,
    instance: Instance,
    failure: Option<wasmtime::Error>,
}

impl<T: Send> State<T> {
    async fn call<R: Lift + 'static>(&mut self, interface: &str, function: &str) -> Option<R> {
        let instance = self.instance;
        let store = &mut self.store;
        let called = async {
            let index = instance.get_export_index(&mut *store, None, interface);
            let index = instance.get_export_index(&mut *store, index.as_ref(), function);
            let index = index.ok_or_else(|| format_err!("the instrumented component lacks {function}"))?;
            let function = instance.get_typed_func::<(), (R,)>(&mut *store, index)?;
            function.call_async(store, ()).await
        };
        let result = called.await.map(|(value,)| value);
        result.map_err(|error| self.failure.get_or_insert(error)).ok()
    }
}

impl<T: Send> ComponentInstanceState for State<T> {
    async fn call_func_ret_list_u8(
        &mut self,
        instance: &str,
        func: &str,
        contents: impl FnOnce(&[u8]) + Send,
    ) {
        match self.call::<WasmList<u8>>(instance, func).await {
            Some(list) => contents(list.as_le_slice(&self.store)),
            None => contents(&[]),
        }
    }

    async fn call_func_ret_s32(&mut self, instance: &str, func: &str) -> i32 {
        self.call(instance, func).await.unwrap_or_default()
    }

    async fn call_func_ret_s64(&mut self, instance: &str, func: &str) -> i64 {
        self.call(instance, func).await.unwrap_or_default()
    }

    async fn call_func_ret_f32(&mut self, instance: &str, func: &str) -> u32 {
        self.call(instance, func).await.map_or(0, f32::to_bits)
    }

    async fn call_func_ret_f64(&mut self, instance: &str, func: &str) -> u64 {
        self.call(instance, func).await.map_or(0, f64::to_bits)
    }
}
