//! Provides the instance that serves an invocation. The instance is new, [restored](crate::restore) or, if the actor
//! allows reuse, unchanged since its last invocation.
//!
//! This module also decides what happens to the instance afterwards. [`idle`] stores instances between invocations.
//! Neither module may know which function is called.
//!
//! An instance is reused only if its invocation succeeded and it has released all resources of that invocation (see
//! [`InstanceState::end`]). The next invocation sees the data that the guest left in its memory, as `docs/operate/serving.md`
//! explains to authors. An instance that cannot be reused is restored instead, so that reuse never makes an actor slower.

mod handles;
pub mod idle;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::FutureExt as _;
use idle::{Holds, Policy, ReusableSlot, ReusableSlots};
use wasmtime::component::{ComponentExportIndex, Instance, Resource, TypedFunc};
use wasmtime::{PoolConcurrencyLimitError, Store};
use wasmtime_wasi_http::p2::bindings::Proxy;
use wasmtime_wasi_http::p2::types::{HostIncomingRequest, HostResponseOutparam};
use wasmtime_wasi_http::p3;
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use weft_engine::component::start_up::MemoryCopy;
use weft_engine::memory::guests::{self, Share};
use weft_engine::memory::restored::{RestoredSlot, drop_restored};
use weft_engine::memory::waiting::displace_one;
use weft_engine::settings::Thresholds;
use weft_observability::metrics::DiscardReason;

use crate::artifact::lazy::ComponentGuard;
use crate::invocation::Invocation;
use crate::loader::LoadedComponent;
use crate::restore::Restorer;
pub use crate::restore::faults::{InvocationThread, watch_threads};
use crate::store::{InstanceState, new_store};

/// The function that handles HTTP requests in WASI 0.3.
pub(crate) type Handler = TypedFunc<(Resource<p3::Request>,), (Result<Resource<p3::Response>, ErrorCode>,)>;

/// The function of `weft:http/packed-handler`.
pub type PackedHandler = TypedFunc<
    (
        Bytes,
        Resource<HostIncomingRequest>,
        Resource<HostResponseOutparam>,
    ),
    (Bytes,),
>;

/// How often restored instances are evicted to make room for one new instance. One eviction may not be enough, because
/// invocations that end in the meantime add more restored instances.
const EVICTIONS_MAX: usize = 3;

/// An instance and its store, during one invocation.
pub struct LiveInstance {
    /// Its store.
    pub store: Store<InstanceState>,
    /// The [id](LoadedComponent::id) of its component.
    component: u64,
    instance: Option<Instance>,
    http: Option<Proxy>,
    packed_handler: Option<PackedHandler>,
    /// The handler for WASI 0.3, once its type has been checked.
    pub(crate) service: Option<Handler>,
    restorer: Option<Restorer>,
    /// The number of earlier invocations that the instance served, if it is reused.
    pub(crate) served: u32,
    // Taken when a reused instance becomes idle for the first time.
    slot: Option<ReusableSlot>,
    /// Empty until `drop` fills it. It must be declared after `store`, so that it is dropped after the store.
    share: Share,
}

impl Drop for LiveInstance {
    /// Keeps the memory counted until it is returned to the kernel. wasmtime drops a store's data before its memories,
    /// so other guests could otherwise grow into memory that is still in use.
    fn drop(&mut self) {
        self.share = self.store.data_mut().memory.take_share();
    }
}

impl LiveInstance {
    /// Takes an idle instance of the invoked actor, or else creates a store that has no instance yet.
    pub fn of(call: &Arc<Invocation>, component: &LoadedComponent) -> Self {
        let idle = call.target().actor.idle.take(call);
        // If the component was reloaded, drop the idle instance, because the export indices have changed.
        let Some(mut live) = idle.filter(|live| live.component == component.id) else {
            return Self::new(call, component);
        };
        match live.served {
            0 => call.actor.metrics.instance_restored(),
            _ => call.actor.metrics.instance_reused(),
        }
        live.resume(call);
        live
    }

    /// Lets an instance that has been idle serve `call`.
    pub(crate) fn resume(&mut self, call: &Arc<Invocation>) {
        self.store.data_mut().begin(call.clone());
        self.store.set_epoch_deadline(1);
    }

    /// Creates a store that has no instance yet.
    pub(crate) fn new(call: &Arc<Invocation>, component: &LoadedComponent) -> Self {
        Self {
            store: new_store(
                component.pre.engine(),
                component.reserve(),
                component.handles_max,
                call.clone(),
            ),
            component: component.id,
            instance: None,
            http: None,
            packed_handler: None,
            service: None,
            restorer: None,
            served: 0,
            slot: None,
            share: Share::default(),
        }
    }

    /// Returns `new`, `restored` or `reused`, for the invocation's span. Call this before instantiating.
    pub fn origin(&self) -> &'static str {
        match (self.instance, self.served) {
            (None, _) => "new",
            (Some(_), 0) => "restored",
            (Some(_), _) => "reused",
        }
    }

    /// Returns the instance, and creates it first if no idle instance was available. Call this once for each invocation.
    ///
    /// # Errors
    /// If a secret is missing, the pool is exhausted, or the component fails to start.
    pub async fn instantiate(&mut self, component: &LoadedComponent) -> wasmtime::Result<Instance> {
        if let Some(missing) = &self.store.data().call().target().links.missing_secret {
            return Err(missing.clone().into());
        }
        let instance = match self.instance {
            Some(instance) => instance,
            // Boxing keeps the invocation's future small.
            None => Box::pin(self.create(component)).await?,
        };
        if let Some(kept) = component.kept_handles.as_ref().filter(|_| self.served == 0) {
            Box::pin(handles::reopen(kept, &mut self.store, instance)).await?;
        }
        if component.has_image.is_some() {
            self.note_missing_image();
        }
        if let Some(export) = component.start_up.filter(|_| self.served == 0) {
            Box::pin(self.start_up(instance, export)).await?;
        }
        Ok(instance)
    }

    /// A replay would begin from an image, so it cannot repeat an invocation that lacks one only for the moment.
    #[cold]
    fn note_missing_image(&self) {
        let call = self.store.data().call();
        let started = call.target().component().start_up();
        if started.is_some_and(|started| started.final_refusal().is_none()) {
            call.allows_unrecorded(
                "it ran the actor's start-up, because the host had not saved its result yet",
            );
        }
    }

    async fn start_up(&mut self, instance: Instance, export: ComponentExportIndex) -> wasmtime::Result<()> {
        let function = instance.get_typed_func::<(), ()>(&mut self.store, export)?;
        let call = self.store.data().call().clone();

        if let Some(started) = call.target().component().start_up() {
            call.start_up.hide(started.redaction());
        }
        call.start_up.begin();
        let ran = function.call_async(&mut self.store, ()).await;
        if let Err(write) = call.start_up.end() {
            // The guest has only seen that its operation failed.
            call.causes.take_panic();
            return Err(write.into());
        }
        ran
    }

    /// Returns a copy of the memory of an instance whose component is sealed.
    pub(crate) fn copy_memory(&mut self) -> wasmtime::Result<MemoryCopy> {
        match &self.restorer {
            Some(restorer) => restorer.copy_memory(&mut self.store),
            None => wasmtime::bail!("the memory of the instance cannot be read"),
        }
    }

    async fn create(&mut self, component: &LoadedComponent) -> wasmtime::Result<Instance> {
        if let Some(engine) = &component.growing {
            engine.check_small_pool();
        }

        let mut evictions = 0;
        let instance = loop {
            match component.pre.instantiate_async(&mut self.store).await {
                Err(error) if error.is::<PoolConcurrencyLimitError>() && evictions < EVICTIONS_MAX => {
                    // Retry at least once, because another thread may have evicted them since the pool was full.
                    let has_dropped = drop_restored();
                    if has_dropped || !displace_one().await {
                        if !has_dropped && evictions > 0 {
                            return Err(error);
                        }
                        evictions += 1;
                    }

                    self.store = new_store(
                        component.pre.engine(),
                        component.reserve(),
                        component.handles_max,
                        self.store.data().call().clone(),
                    );
                }
                instance => break instance?,
            }
        };

        if let Some(restorable) = &component.restorable {
            let policy = &self.store.data().call().target().actor.idle.policy;
            let is_wanted = policy.restores() || component.is_sealed;
            self.restorer = Restorer::new(
                restorable,
                &mut self.store,
                &instance,
                component.handles_max,
                is_wanted,
            )?;
        }

        Ok(*self.instance.insert(instance))
    }

    /// The instance's HTTP handler, and the store to call it in.
    ///
    /// # Errors
    /// As [`instantiate`](Self::instantiate), or if it exports none.
    pub async fn http(
        &mut self,
        component: ComponentGuard,
    ) -> wasmtime::Result<(&Proxy, &mut Store<InstanceState>)> {
        let instance = self.instantiate(&component).await?;
        let Self { store, http, .. } = self;
        let http = match http {
            Some(http) => http,
            None => {
                let Some(indices) = &component.http else {
                    wasmtime::bail!("{} exports no HTTP handler", component.digest);
                };
                http.insert(indices.load(&mut *store, &instance)?)
            }
        };
        Ok((http, store))
    }

    /// Whether [`Self::packed_handler`] may serve `call`. That handler leaves handles open, which would prevent reuse.
    pub fn may_pack(call: &Invocation, component: &LoadedComponent) -> bool {
        component.packed_handler.is_some() && call.actor.limits.reuse <= 1
    }

    /// The instance's handler for packed requests, and the store to call it in.
    ///
    /// # Errors
    /// As [`instantiate`](Self::instantiate), or if it exports none.
    pub async fn packed_handler(
        &mut self,
        component: ComponentGuard,
    ) -> wasmtime::Result<(PackedHandler, &mut Store<InstanceState>)> {
        let instance = self.instantiate(&component).await?;
        let handler = match (self.packed_handler, component.packed_handler) {
            (Some(handler), _) => handler,
            (None, Some(export)) => *self
                .packed_handler
                .insert(instance.get_typed_func(&mut self.store, export)?),
            (None, None) => wasmtime::bail!("{} exports no packed handler", component.digest),
        };
        Ok((handler, &mut self.store))
    }

    /// Keeps the instance for another invocation if possible, and otherwise drops it. Returns the peak memory of
    /// `call`. Call this only after the invocation has succeeded.
    pub fn keep(mut self, call: &Invocation, ran_on: InvocationThread) -> u64 {
        let idle = &call.target().actor.idle;
        // The page faults of this invocation say nothing about the pages that earlier invocations changed.
        let ran_on = if self.served == 0 {
            ran_on
        } else {
            InvocationThread::default()
        };

        let is_reused = match &idle.policy {
            Policy::Reuse {
                slots, is_explained, ..
            } => {
                let reusable = self.may_be_reused(call, slots);
                reusable.unwrap_or_else(|reason| {
                    report_refused_reuse(call, reason, is_explained);
                    false
                })
            }
            Policy::Drop | Policy::Restore => false,
        };

        let holds = if is_reused {
            Some(Holds::LinksOf(call.state.id()))
        } else if idle.policy.restores() {
            self.restore(ran_on)
                .inspect_err(|reason| call.actor.metrics.instance_discarded(*reason))
                .ok()
        } else {
            None
        };

        let peak_memory = self.store.data().memory.peak();
        if let Some(holds) = holds {
            idle.put(self, holds);
        }
        peak_memory
    }

    fn restore(&mut self, ran_on: InvocationThread) -> Result<Holds, DiscardReason> {
        let restorer = self.restorer.as_ref().ok_or(DiscardReason::Component)?;
        let slot = RestoredSlot::take().filter(|_| guests::have_room());
        let _slot = slot.ok_or(DiscardReason::Full)?;
        restorer.restore(&mut self.store, ran_on)?;
        self.store.data_mut().clear();
        (self.served, self.slot) = (0, None);
        Ok(Holds::Nothing { _slot })
    }

    /// Returns `false` if the instance has served as many invocations as its actor allows, and an error if it cannot be reused
    /// for another reason.
    fn may_be_reused(&mut self, call: &Invocation, slots: &ReusableSlots) -> Result<bool, DiscardReason> {
        self.served += 1;
        if self.served >= call.actor.limits.reuse {
            return Ok(false);
        }
        if self.has_tasks() {
            return Err(DiscardReason::Tasks);
        }
        let state = self.store.data_mut();
        if state.memory.used() > Thresholds::get().reused_len_max || state.memory.refused {
            return Err(DiscardReason::Grown);
        }
        if !state.end() {
            return Err(DiscardReason::Handles);
        }
        if self.slot.is_none() {
            self.slot = slots.take(call.target().actor.component.description.slots);
        }
        if self.slot.is_none() || guests::are_full() {
            return Err(DiscardReason::Full);
        }
        Ok(true)
    }

    /// Whether the guest still has running tasks after it has returned.
    fn has_tasks(&mut self) -> bool {
        if self
            .store
            .concurrent_resource_table()
            .is_none_or(|table| table.is_empty())
        {
            return false;
        }
        let asked = self.store.run_concurrent(async |accessor| {
            poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).now_or_never()
        });
        !matches!(asked.now_or_never(), Some(Ok(Some(()))))
    }
}

/// Counts an instance that could not be reused. Only the first instance of an actor is logged.
fn report_refused_reuse(call: &Invocation, reason: DiscardReason, is_explained: &AtomicBool) {
    call.actor.metrics.reuse_refused(reason);
    if is_explained.load(Relaxed) || is_explained.swap(true, Relaxed) {
        return;
    }
    let why = match reason {
        DiscardReason::Tasks => "the guest still had running tasks",
        DiscardReason::Grown => "the instance used too much memory",
        DiscardReason::Full => "the host has no room for more reused instances",
        _ => {
            "the guest left a request, a body, a transaction or other handles open, as a JavaScript actor always does"
        }
    };
    tracing::warn!(
        actor = call.actor.name.as_str(),
        reason = reason.as_str(),
        "`limits.reuse` had no effect on an instance, because {why}: the host restores such instances if it can"
    );
}
