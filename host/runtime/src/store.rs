//! The data in a wasmtime store, which the host keeps for one instance.
//!
//! It consists of the WASI context, the resource table and the memory account. This module also sets a store's limits.
//! Unless the instance is reused, everything except the account is recreated for each invocation, so each part must be
//! cheap or created on first use.

pub(crate) mod requests;

use std::any::Any;
use std::sync::{Arc, Weak};

use wasmtime::component::ResourceTable;
use wasmtime::{ResourceLimiter, Store, StoreContextMut, UpdateDeadline};
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, DynPollable, Network};
use wasmtime_wasi::{WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};
use wasmtime_wasi_tls::{WasiTlsCtx, WasiTlsCtxView, WasiTlsView};
use weft_compose::Limits;
use weft_engine::cpu::CpuCheck;
use weft_engine::engine::{CORE_INSTANCES_PER_SLOT, TABLE_ELEMENTS_MAX};
use weft_engine::memory::guests::Share;
use weft_engine::profiler;

use self::requests::SharedRequests;
use crate::bindings::context::Wasi;
use crate::bindings::function::{HostBytes, hold};
use crate::bindings::http_body::OutgoingBody;
use crate::bindings::http_client::HttpHooks;
use crate::bindings::key_value::OpenBucket;
use crate::bindings::lattice::CallTarget;
use crate::bindings::otel::Exported;
use crate::bindings::request_parts::head_len;
use crate::bindings::stdio::Stdio;
use crate::invocation::Invocation;

/// The host memory that the arguments of one host call may use: half of the guest's memory limit, clamped to this
/// range. A key-value value can be 8 MiB and a batch 16 MiB. A byte list that is passed to another actor by reflection
/// counts 40 bytes for each element.
const HOST_CALL_BYTES: std::ops::RangeInclusive<u64> = (32 << 20)..=(128 << 20);
/// The most handles in one instance, and the most host resources behind them. A request uses about ten. Each resource
/// can hold one write to a body, and no other limit counts that memory.
pub(crate) const HANDLES_MAX: usize = 1_024;
/// The most host resources of an instance that awaits calls, each of which has a resource and a pollable.
pub(crate) const HANDLES_MAX_WITH_CALLS: usize = HANDLES_MAX + 2 * crate::invocation::awaited::OPEN_MAX;
/// Handles that an idle instance may hold: the standard streams, buckets. More are a leak.
const KEPT_HANDLES_MAX: usize = 64;
/// Bodies of objects that one instance may read and write at once: each may hold a megabyte of host memory.
const BLOB_BODIES_MAX: usize = 16;
/// The size limit of one set of headers or trailers, which equals the host's limit on a request's head.
const FIELDS_LEN_MAX: usize = 64 << 10;
/// Entries that an event loop has for tasks, streams and futures: a few for each handle.
const EVENT_LOOP_ENTRIES_MAX: usize = 4 * HANDLES_MAX;
/// Bytes of the reserve that are assumed to be untouched, like most of a small guest's memory.
const UNCHARGED_RESERVE: u64 = 1 << 20;

/// The data of a store.
pub struct InstanceState {
    pub(crate) hooks: HttpHooks,
    // These two are created on first use, because most guests need no files and no sockets, and many need no more than HTTP.
    wasi: Option<Box<Wasi>>,
    stdio: Option<Arc<Stdio>>,
    table: ResourceTable,
    http: WasiHttpCtx,
    tls: Option<WasiTlsCtx>,
    /// Counts the bodies of objects that are being read or written.
    blob_bodies: Option<BlobBody>,
    /// Memory and tables of all instances in the store.
    pub memory: MemoryAccount,
    /// The host memory that asynchronous operations and messages occupy.
    pub(crate) host_bytes: HostBytes,
    /// The descriptors that the invocation has opened while they were scarce.
    pub(crate) spare_descriptors: Vec<weft_util::budget::Descriptor>,
    /// The requests that share the instance.
    pub(crate) requests: SharedRequests,
    /// The totals of the guest's own metrics at their last export.
    pub(crate) exported: Option<Box<Exported>>,
    /// Whether the instance must not serve another invocation.
    pub(crate) is_spent: bool,
}

/// A body of an object that is being read or written; it counts until it is dropped.
#[derive(Debug, Clone, Default)]
pub struct BlobBody(Arc<()>);

impl BlobBody {
    fn others(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl InstanceState {
    /// Creates the data of an instance that has no invocation yet.
    fn new(memory: MemoryAccount) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(HANDLES_MAX);
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(FIELDS_LEN_MAX);
        Self {
            memory,
            hooks: HttpHooks::default(),
            wasi: None,
            stdio: None,
            table,
            http,
            tls: None,
            blob_bodies: None,
            host_bytes: HostBytes::default(),
            spare_descriptors: Vec::new(),
            requests: SharedRequests::default(),
            exported: None,
            is_spent: false,
        }
    }

    /// Drops all host resources of a restored instance, with the same effect as dropping its store.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(std::mem::take(&mut self.memory));
    }

    /// The invocation that this instance serves.
    pub fn call(&self) -> &Arc<Invocation> {
        self.hooks.call()
    }

    /// Starts an invocation.
    pub fn begin(&mut self, call: Arc<Invocation>) {
        self.memory.begin();
        self.memory.watch_writes(&call);
        if let Some(wasi) = &self.wasi {
            wasi.begin(&call);
        }
        if let Some(stdio) = &self.stdio {
            stdio.begin(call.clone());
        }
        self.hooks = HttpHooks::new(call);
    }

    /// Ends an invocation whose instance is to be reused, and releases the call. `false` if the instance still holds
    /// something of the invocation, such as a body or a transaction: then it must be dropped.
    pub fn end(&mut self) -> bool {
        let mut handles = 0;
        let is_reusable = self.resources().all(|handle| {
            handles += 1;
            // If a stream or pollable belongs to a body, the body is also in the table and prevents reuse.
            handle.is::<DynOutputStream>()
                || handle.is::<DynInputStream>()
                || handle.is::<DynPollable>()
                || handle
                    .downcast_ref::<OpenBucket>()
                    .is_some_and(OpenBucket::is_reusable)
                || handle.is::<CallTarget>()
                || handle.is::<Network>()
                || matches!(handle.downcast_ref(), Some(Descriptor::Dir(_)))
        });

        self.release_call();
        self.spare_descriptors.clear();

        // The stream of an object can't be distinguished from others, and keeps the blob store open.
        let reads_no_blob = self
            .blob_bodies
            .as_ref()
            .is_none_or(|bodies| bodies.others() == 0);
        is_reusable
            && reads_no_blob
            && handles <= KEPT_HANDLES_MAX
            && !self.memory.refused
            && !self.is_spent
            && self.host_bytes.is_empty()
    }

    /// Ends an invocation, but leaves the instance's handles open and counted.
    pub(crate) fn release_call(&mut self) {
        if let Some(stdio) = &self.stdio {
            stdio.end();
        }
        self.hooks.end();
        self.requests.forget_ended();
    }

    /// Traps if the heads of HTTP messages exceed the host memory of the instance. wasmtime does not say when one changes, so
    /// they are measured at each tick.
    fn check_heads(&mut self) -> wasmtime::Result<()> {
        match self.resources().map(head_len).sum() {
            ..=FIELDS_LEN_MAX => Ok(()),
            len => hold(self, len).map(drop),
        }
    }

    /// Traps if guests have written so much of their initial memories that the host's memory is nearly used up.
    fn check_writes(&mut self) -> wasmtime::Result<()> {
        if !may_write(self.call()) {
            self.memory.is_shed = true;
            wasmtime::bail!("the guests of this host have used up the memory of its container");
        }
        Ok(())
    }

    /// Whether the guest has started a response and not finished it.
    pub fn writes_response(&mut self) -> bool {
        self.resources().any(|handle| {
            let body = handle.downcast_ref::<OutgoingBody>();
            body.is_some_and(OutgoingBody::is_of_response)
        })
    }

    /// Counts another blob body. Returns `None` if the instance has reached [`BLOB_BODIES_MAX`].
    pub(crate) fn blob_body(&mut self) -> Option<BlobBody> {
        let bodies = self.blob_bodies.get_or_insert_with(BlobBody::default);
        (bodies.others() < BLOB_BODIES_MAX).then(|| bodies.clone())
    }

    pub(crate) fn resources(&mut self) -> impl Iterator<Item = &dyn Any> {
        self.table
            .iter_mut()
            .map(|(_, entry)| entry.into_entry_mut() as &dyn Any)
    }

    /// Its WASI context.
    pub(crate) fn wasi(&mut self) -> &mut Wasi {
        self.wasi_and_table().0
    }

    fn wasi_and_table(&mut self) -> (&mut Wasi, &mut ResourceTable) {
        let wasi = match self.wasi.take() {
            Some(wasi) => wasi,
            None => {
                let stdio = self.stdio().clone();
                Wasi::new(self.call(), &stdio)
            }
        };
        (self.wasi.insert(wasi), &mut self.table)
    }

    /// Its standard output and standard error.
    pub(crate) fn stdio(&mut self) -> &Arc<Stdio> {
        self.stdio
            .get_or_insert_with(|| Stdio::new(self.hooks.call().clone()))
    }

    /// The resources that the instance holds handles of.
    pub fn table(&mut self) -> &mut ResourceTable {
        &mut self.table
    }
}

fn may_write(call: &Invocation) -> bool {
    call.cpu
        .writes
        .get()
        .is_none_or(|writes| writes.lock().may_continue())
}

/// The invocation for which the guest calls a host function.
#[inline]
pub(crate) fn current_call(context: &mut StoreContextMut<'_, InstanceState>) -> Arc<Invocation> {
    let state = context.data();
    state.requests.current().unwrap_or_else(|| state.call()).clone()
}

/// Like [`current_call`], but a task that goes on after its response still belongs to its request.
pub(crate) fn logging_call(context: &mut StoreContextMut<'_, InstanceState>) -> Arc<Invocation> {
    let state = context.data();
    state
        .requests
        .current_or_ended()
        .unwrap_or_else(|| state.call())
        .clone()
}

/// The bytes that the [rewrite](weft_engine::component::rewrite) added to the memories of a component.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reserve {
    /// The reserve of the only memory.
    Single(u64),
    /// The reserves of a composed component. They are added to the memory limit, because wasmtime does not say which
    /// memory grows.
    Composed(u64),
}

fn host_call_bytes(limits: &Limits) -> u64 {
    (limits.memory_bytes / 2).clamp(*HOST_CALL_BYTES.start(), *HOST_CALL_BYTES.end())
}

/// Names the limit and its setting, if `trap` says that the values of one call were too large.
pub(crate) fn explain_large_values(trap: &wasmtime::Error, limits: &Limits) -> Option<String> {
    let is_caused = trap.downcast_ref() == Some(&wasmtime::Trap::HostcallFuelExhausted);
    is_caused.then(|| {
        format!(
            "the values of one call need more than {} MiB in the host, where each element of a list other than `list<u8>` takes \
            at least {} bytes: pass fewer values, or pass them as bytes. The limit is half of the sender's `limits.memory`, \
            from {} to {} MiB",
            host_call_bytes(limits) >> 20,
            size_of::<weft_lattice::codec::Value>(),
            HOST_CALL_BYTES.start() >> 20,
            HOST_CALL_BYTES.end() >> 20,
        )
    })
}

/// The most handles in an instance of `component`. Awaited calls need more, and a poll borrows a further handle for each pollable.
pub(crate) fn handles_max(component: &wasmtime::component::Component) -> usize {
    let ty = component.component_type();
    let mut imports = ty.imports(component.engine());

    if imports.any(|(name, _)| name.starts_with("weft:awaited/")) {
        2 * HANDLES_MAX_WITH_CALLS
    } else {
        HANDLES_MAX
    }
}

/// Creates a store for one invocation, with all limits set.
pub(crate) fn new_store(
    engine: &wasmtime::Engine,
    reserve: Reserve,
    handles_max: usize,
    call: Arc<Invocation>,
) -> Store<InstanceState> {
    let host_call_bytes = usize::try_from(host_call_bytes(&call.actor.limits)).unwrap_or(usize::MAX);
    let max = call.actor.limits.memory_bytes;
    let mut state = InstanceState::new(match reserve {
        Reserve::Single(len) => MemoryAccount::new(max, len),
        Reserve::Composed(len) => MemoryAccount::new(max.saturating_add(len), 0),
    });
    state.memory.share = Share::of(&call.target().actor.memory);
    state.memory.creator = Arc::downgrade(&call);
    state.begin(call);

    let mut store = Store::new(engine, state);
    store.limiter(|state| &mut state.memory);
    store.set_hostcall_fuel(host_call_bytes);
    store.set_max_component_handles(handles_max);
    // The stacks of the pool and the entries of the event loop bound the tasks that can block at once.
    store.set_max_fibers(EVENT_LOOP_ENTRIES_MAX as u32);
    if let Some(entries) = store.concurrent_resource_table() {
        entries.set_max_capacity(EVENT_LOOP_ENTRIES_MAX);
    }

    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|mut store| {
        weft_engine::engine::keep_ticking();
        store.data_mut().check_heads()?;
        store.data_mut().check_writes()?;
        let call = store.data().call();
        profiler::sample(&store, &call.actor.name, |tick| call.cpu.runs_since(tick));
        Ok(match call.cpu.check() {
            CpuCheck::Go => UpdateDeadline::Continue(1),
            CpuCheck::Yield => UpdateDeadline::Yield(1),
            CpuCheck::Stop => UpdateDeadline::Interrupt,
        })
    });

    store
}

impl WasiView for InstanceState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        let (wasi, table) = self.wasi_and_table();
        WasiCtxView {
            ctx: &mut wasi.context,
            table,
        }
    }
}

impl WasiTlsView for InstanceState {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        WasiTlsCtxView {
            ctx: self
                .tls
                .get_or_insert_with(|| crate::bindings::tls::context_for(self.hooks.call())),
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for InstanceState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView {
            hooks: &mut self.hooks,
            table: &mut self.table,
            ctx: &mut self.http,
        }
    }
}

/// Memory of one store, summed over all of its memories: a limit on each alone would not limit the sum.
#[derive(Debug, Default)]
pub struct MemoryAccount {
    used: u64,
    /// Bytes that the [rewrite](weft_engine::component::rewrite) added. They count once the memory grows beyond them.
    reserve: u64,
    /// The size of the memory with the reserve, until that memory grows. Otherwise 0.
    reserved_memory_len: u64,
    has_grown: bool,
    /// This store's share of the memory budget of all guests.
    share: Share,
    /// The invocation that creates the memories.
    creator: Weak<Invocation>,
    peak: u64,
    max: u64,
    table_elements: usize,
    /// Whether growth was refused. If the guest then fails, mostly by a trap, this is the cause.
    pub refused: bool,
    /// Whether growth was denied because of the budget of all guests, and not because of the actor's own limit.
    pub is_shed: bool,
}

impl MemoryAccount {
    fn new(max: u64, reserve: u64) -> Self {
        Self {
            max,
            reserve,
            ..Self::default()
        }
    }

    /// Starts accounting for the next invocation. Memory that is in use stays counted.
    fn begin(&mut self) {
        (self.peak, self.refused, self.is_shed) = (self.used, false, false);
    }

    /// Makes `call` measure its writes to the initial memory, if the instance is charged for them.
    #[inline]
    fn watch_writes(&self, call: &Invocation) {
        if let Some(image) = self.share.image() {
            call.cpu.writes.get_or_init(Box::default).lock().watch(image);
        }
    }

    /// Notes a new memory of `len` bytes. Returns `false` if the host has no room for the writes to it.
    fn begin_memory(&mut self, len: u64) -> bool {
        self.creator.upgrade().is_none_or(|call| {
            self.share.begin_memory(len);
            self.watch_writes(&call);
            may_write(&call)
        })
    }

    /// Takes the store's share of the guests' budget, so that the share can outlive the account.
    pub(crate) fn take_share(&mut self) -> Share {
        std::mem::take(&mut self.share)
    }

    /// Bytes of the reserve that the guest must not use.
    pub(crate) fn reserve_beyond_limit(&self) -> u64 {
        (self.used + self.reserve).saturating_sub(self.max)
    }

    /// Records that the invocation used `bytes` of the reserve of a memory that started with `initial_len`.
    pub(crate) fn used_reserve(&mut self, initial_len: u64, bytes: u64) {
        self.peak = if self.reserve == 0 {
            self.used
        } else {
            initial_len + bytes
        };
    }

    /// The most bytes that may be in use.
    pub(crate) fn limit(&self) -> u64 {
        self.max
    }

    /// Whether a memory has grown since it was created.
    pub(crate) fn has_grown(&self) -> bool {
        self.has_grown
    }

    /// Bytes in use.
    pub fn used(&self) -> u64 {
        self.used
    }

    /// The highest number of bytes in use at once.
    pub fn peak(&self) -> u64 {
        self.peak
    }
}

impl ResourceLimiter for MemoryAccount {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let is_possible = maximum.is_none_or(|maximum| desired <= maximum);
        let current = current as u64;
        let desired = desired as u64;

        // A component with a reserve has one linear memory, which is created before the heap of its exceptions grows.
        let reserved_memory_len = match self.reserved_memory_len {
            0 if self.used == 0 && self.reserve > 0 && !self.has_grown => desired,
            len if len == current => 0,
            len => len,
        };
        let hidden = |memory_len: u64| self.reserve.min(memory_len);
        let mapped =
            (self.used + hidden(self.reserved_memory_len)).saturating_add(desired.saturating_sub(current));
        let used = mapped - hidden(reserved_memory_len);

        // The host is not notified when the guest uses its reserve, so the reserve counts as a part of the memory.
        let charged = used.max(mapped.saturating_sub(UNCHARGED_RESERVE));
        self.is_shed =
            used <= self.max && (current == 0 && !self.begin_memory(desired) || !self.share.grow_to(charged));
        if used > self.max || self.is_shed {
            self.refused = true;
            return Ok(false);
        }

        if is_possible {
            (self.used, self.reserved_memory_len) = (used, reserved_memory_len);
            self.has_grown |= current > 0;
            self.peak = self.peak.max(used);
        }
        Ok(is_possible)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let elements = self
            .table_elements
            .saturating_sub(current)
            .saturating_add(desired);
        if elements > 2 * TABLE_ELEMENTS_MAX {
            self.refused = true;
            return Ok(false);
        }
        self.table_elements = elements;
        Ok(true)
    }

    fn instances(&self) -> usize {
        CORE_INSTANCES_PER_SLOT as usize
    }

    fn tables(&self) -> usize {
        12
    }

    fn memories(&self) -> usize {
        8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_summed_over_all_memories_of_a_store() {
        let mut account = MemoryAccount::new(100, 0);
        assert!(account.memory_growing(0, 60, None).unwrap());
        assert!(
            !account.memory_growing(0, 60, None).unwrap(),
            "a second memory passed the bound of the first"
        );
        assert!(account.refused);
        assert!(account.memory_growing(60, 100, None).unwrap());
        assert_eq!(account.peak(), 100);
    }

    #[test]
    fn heap_of_exceptions_counts_beside_a_memory_with_a_reserve() {
        let mut account = MemoryAccount::new(200, 30);
        for (current, desired, used) in [(0, 0, 0), (0, 90, 60), (0, 10, 70), (90, 150, 160), (10, 20, 170)] {
            assert!(account.memory_growing(current, desired, None).unwrap());
            assert_eq!(account.used(), used);
        }
        assert!(!account.memory_growing(20, 60, None).unwrap());
    }

    #[test]
    fn growth_beyond_the_declared_maximum_is_not_counted() {
        let mut account = MemoryAccount::new(200, 0);
        assert!(account.memory_growing(0, 60, Some(70)).unwrap());
        assert!(!account.memory_growing(60, 80, Some(70)).unwrap());
        assert_eq!((account.used(), account.refused), (60, false));
    }

    #[test]
    fn reserve_counts_once_the_memory_grows_beyond_it() {
        let mut account = MemoryAccount::new(100, 30);
        assert!(account.memory_growing(0, 60 + 30, None).unwrap());
        assert_eq!((account.used(), account.reserve_beyond_limit()), (60, 0));
        assert!(!account.memory_growing(90, 101, None).unwrap() && !account.has_grown());
        assert!(account.memory_growing(90, 100, None).unwrap() && account.has_grown());
        assert_eq!(account.peak(), 100);

        let mut account = MemoryAccount::new(70, 30);
        assert!(account.memory_growing(0, 60 + 30, None).unwrap());
        assert_eq!(account.reserve_beyond_limit(), 20);
    }
}
