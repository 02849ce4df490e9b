//! Restores a used instance in place, so that the next invocation cannot distinguish it from a new instance.
//!
//! Restoring is much cheaper than instantiating (`xtask/internals/adr/0004-restore.md`). It is also a security boundary: any state
//! that survives a restore leaks from one invocation to the next. This module must not know where idle instances are
//! kept, or which invocations they serve.
//!
//! # How it works
//!
//! Before a component is compiled, [`weft_engine::component::rewrite`] adds an exported function that resets its globals.
//! wasmtime has no public API for the memory or the handle tables of a component instance, but it exposes both to the
//! code that lowers an argument (converts the argument to core WebAssembly values). The added function therefore takes
//! an [`Argument`], whose `Lower` implementation does the host's share of the work.
//!
//! The first instance of a component calls the function before its first invocation, to record an [`Image`] of the
//! initial memory. After each successful invocation, [`Restorer::restore`] takes these steps:
//!
//! 1. It rejects an instance whose memory has grown beyond the [large reserve](LARGE_RESERVE_LEN), that has thrown an exception, or whose event
//!    loop still contains a task, a stream or a future.
//! 2. It calls the added function. While the argument is lowered, the host overwrites the dirty pages from the image
//!    (see [`image`]) and replaces the handle tables (see [`handles`]).
//! 3. The added function runs, and resets the globals and the memory size that the guest sees.
//!
//! A composed component has one more such function for each inner component with a memory. These functions are called first,
//! and leave the handle tables to the last call.
//!
//! The caller then drops the host's resources with [`InstanceState::clear`]. WebAssembly tables and segments need no
//! reset, because a component that can modify them is not rewritten. If a step fails, the instance is dropped and the
//! [`DiscardReason`] is counted in a metric.
//!
//! # Upgrading wasmtime
//!
//! This module uses `wasmtime::component::__internal`, which exists for wasmtime's own macros and can change in any
//! release. wasmtime's version is pinned for that reason. An upgrade that compiles can still break isolation, so
//! follow the checklist in the ADR. It includes the two `unsafe impl`s below, and these assumptions:
//!
//! - The steps above cover all state of an instance that a guest can change. Look for new fields in wasmtime's
//!   per-instance and per-store state. A component with a new instruction or built-in is not restored until that item
//!   is added to the lists in `host/engine/src/component/rewrite/allowed.rs`.
//! - The heap of exceptions is empty until the first exception is thrown.
//! - `instance_states` reaches every handle table, and a default table numbers its handles like the table of a new
//!   instance.
//! - Compiled code reaches a handle table only through the pointer that an insertion publishes.
//! - Every task, stream, future and pending host call has an entry in the store's `concurrent_resource_table`.
//! - A linear memory is a private mapping that never moves, and only the thread that polls an invocation writes to it
//!   (see [`image`] and [`faults`]).
//!
//! The tests in `host/cli/tests/it/isolation/restore.rs` try to pass state from one invocation to the next. Add a case for each
//! new kind of state.

pub(crate) mod faults;
mod handles;
pub(crate) mod image;

use std::mem::MaybeUninit;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use faults::InvocationThread;
use handles::HandleTables;
use image::{DirtyPages, Image};
use parking_lot::Mutex;
use wasmtime::Store;
use wasmtime::component::__internal::{CanonicalAbiInfo, InstanceType, InterfaceType, LowerContext};
use wasmtime::component::{Component, ComponentExportIndex, ComponentType, Instance, Lower, TypedFunc};
use weft_engine::component::rewrite::{EXPORT_PREFIX, EXPORT_WITHOUT_MEMORY, PAGE_LEN, PART_INFIX};
use weft_engine::component::start_up::MemoryCopy;
use weft_engine::settings::Thresholds;
use weft_observability::metrics::DiscardReason;

use crate::store::{InstanceState, MemoryAccount, Reserve};

/// An instance is replaced when the host has written back this many times the most bytes that one invocation can change.
/// Otherwise a page that one invocation has dirtied would be rewritten after every later invocation.
const FULL_RESTORES_MAX: u64 = 32;
/// An instance that outgrows its reserve gets one of this size, as far as its actor's limit allows, and keeps it while invocations need it.
/// There is only one such size, so that an invocation cannot find out how much memory an earlier one has used.
const LARGE_RESERVE_LEN: u64 = 8 << 20;
/// How often the reset call is polled before it counts as failed. It never waits, but an event loop may yield.
const POLLS_MAX: usize = 4;
/// Effectively no epoch deadline. The reset call contains no loop, and it must not yield at an epoch tick.
const NO_DEADLINE: u64 = u32::MAX as u64;

/// The data that all instances of a rewritten component share.
pub(crate) struct Restorable {
    export: ComponentExportIndex,
    /// The size of the reserve that the rewrite added to the memory, in bytes. `None` if only `parts` have memories.
    reserve: Option<u64>,
    /// The initial memory, recorded from the first instance.
    image: OnceLock<Result<Image, DiscardReason>>,
    /// The inner components that have memories.
    parts: Vec<Arc<Self>>,
}

impl Restorable {
    /// Finds the exports that the rewrite added. Returns `None` if the component was not rewritten. A template has the `imported_reserve`
    /// of its memory module, in pages.
    pub(crate) fn of(component: &Component, imported_reserve: Option<u64>) -> Option<Arc<Self>> {
        let ty = component.component_type();
        let mut outermost = None;
        let mut parts = Vec::new();
        for (name, _) in ty.exports(component.engine()) {
            let Some(rest) = name.strip_prefix(EXPORT_PREFIX) else {
                continue;
            };
            let pages = rest.split(PART_INFIX).next()?.parse::<u16>().ok();
            let found = Self {
                export: component.get_export_index(None, name)?,
                reserve: pages.map(|pages| imported_reserve.unwrap_or(pages.into()) * PAGE_LEN),
                image: OnceLock::new(),
                parts: Vec::new(),
            };
            if rest.contains(PART_INFIX) {
                parts.push(pages.and(Some(Arc::new(found)))?);
            } else if pages.is_some() || name == EXPORT_WITHOUT_MEMORY {
                outermost = Some(found);
            }
        }
        Some(Arc::new(Self { parts, ..outermost? }))
    }

    /// Whether the component has a memory, and no inner component has one.
    pub(crate) fn has_one_memory(&self) -> bool {
        self.reserve.is_some() && self.parts.is_empty()
    }

    /// The bytes that the rewrite added to the memories.
    pub(crate) fn reserve(&self) -> Reserve {
        let len = self
            .parts
            .iter()
            .filter_map(|part| part.reserve)
            .chain(self.reserve)
            .sum();
        if self.parts.is_empty() {
            Reserve::Single(len)
        } else {
            Reserve::Composed(len)
        }
    }
}

/// Restores one instance.
pub(crate) struct Restorer {
    function: TypedFunc<(Argument,), (u32,)>,
    shared: Arc<Shared>,
    parts: Box<[Self]>,
    /// The size of the memory without a reserve, in bytes.
    initial_len: u64,
}

/// The state that a [`Restorer`] shares with the [`Argument`] of its reset call.
struct Shared {
    component: Arc<Restorable>,
    /// The number of reserve pages that the guest must not use, because they exceed the actor's memory limit.
    withheld: u32,
    progress: Mutex<Progress>,
}

struct Progress {
    dirty: DirtyPages,
    written_len: usize,
    handles: HandleTables,
    result: Result<(), DiscardReason>,
    /// If this is set, the next call only copies the memory into it.
    copy: Option<MemoryCopy>,
}

impl Restorer {
    /// Prepares an instance that has not run yet: records the image if this is the component's first instance, and
    /// tells the guest how many reserve pages are withheld. Returns `None` unless `is_wanted`.
    ///
    /// # Errors
    /// If the pool has no stack for the call.
    pub(crate) fn new(
        component: &Arc<Restorable>,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        handles_max: usize,
        is_wanted: bool,
    ) -> wasmtime::Result<Option<Self>> {
        let withheld = u32::try_from(store.data().memory.reserve_beyond_limit().div_ceil(PAGE_LEN))?;
        if !is_wanted && withheld == 0 {
            return Ok(None);
        }

        let parts = component
            .parts
            .iter()
            .filter_map(|part| Self::new(part, store, instance, handles_max, true).transpose());
        let this = Self {
            parts: parts.collect::<Result<_, _>>()?,
            initial_len: store.data().memory.used(),
            function: instance.get_typed_func(&mut *store, component.export)?,
            shared: Arc::new(Shared {
                component: component.clone(),
                withheld,
                progress: Mutex::new(Progress {
                    dirty: DirtyPages::default(),
                    written_len: 0,
                    handles: HandleTables::new(handles_max, store.concurrent_resource_table().is_some()),
                    result: Ok(()),
                    copy: None,
                }),
            }),
        };

        if withheld > 0 || component.reserve.is_some() && component.image.get().is_none() {
            this.call(store, None, 0)?;
            store.set_epoch_deadline(1);
        }

        Ok(is_wanted.then_some(this))
    }

    /// Restores the instance after a successful invocation. The caller must reset the store's data.
    ///
    /// # Errors
    /// Returns why the instance cannot be restored. The instance may be half restored, and must be dropped.
    pub(crate) fn restore(
        &self,
        store: &mut Store<InstanceState>,
        ran_on: InvocationThread,
    ) -> Result<(), DiscardReason> {
        // The heap of exceptions cannot be reset, and it grows at the first exception.
        if store.gc_heap_capacity() > 0 {
            return Err(DiscardReason::Grown);
        }
        let len = store.data().memory.used();
        let final_len = self.final_len(&store.data().memory)?;

        // Every task, stream and pending host call has an entry in this table. That is true only while asynchronous
        // cancellation of calls is disabled.
        if store
            .concurrent_resource_table()
            .is_some_and(|table| !table.is_empty())
        {
            return Err(DiscardReason::Tasks);
        }

        for part in &self.parts {
            part.restore(store, ran_on)?;
        }

        let added_pages = u16::try_from((final_len - len) / PAGE_LEN).map_err(|_| DiscardReason::Grown)?;
        let used = self
            .call(store, Some(ran_on), added_pages)
            .map_err(|_| DiscardReason::Failed)?;

        let memory = &mut store.data_mut().memory;
        let used = u64::from(used) * PAGE_LEN;
        memory.used_reserve(self.initial_len, used);
        // After a small invocation, the pages of the large reserve would be written back again and again.
        if memory.used() != final_len || memory.has_grown() && Some(used) <= self.shared.component.reserve {
            return Err(DiscardReason::Grown);
        }

        self.shared.progress.lock().result
    }

    /// Returns a copy of the memory, as far as the guest sees it. The instance must be dropped afterwards.
    pub(crate) fn copy_memory(&self, store: &mut Store<InstanceState>) -> wasmtime::Result<MemoryCopy> {
        self.shared.progress.lock().copy = Some(MemoryCopy::default());
        let added_pages = self.call(store, None, 0)?;
        let mut memory = self.shared.progress.lock().copy.take().unwrap_or_default();

        if self.shared.component.reserve > Some(0) {
            memory.len = usize::try_from(self.initial_len + u64::from(added_pages) * PAGE_LEN)?;
        }
        Ok(memory)
    }

    /// The bytes that must count as used after the restore. A memory that has grown is extended to the large reserve.
    fn final_len(&self, memory: &MemoryAccount) -> Result<u64, DiscardReason> {
        if !memory.has_grown() {
            return Ok(memory.used());
        }
        let large_len = (self.initial_len + LARGE_RESERVE_LEN).min(memory.limit() / PAGE_LEN * PAGE_LEN);
        let may_enlarge = matches!(self.shared.component.reserve(), Reserve::Single(1..))
            && Thresholds::get().reserve_len.is_none();
        (may_enlarge && memory.used() <= large_len)
            .then_some(large_len)
            .ok_or(DiscardReason::Grown)
    }

    /// Calls the added function. Returns the number of reserve pages that the last invocation used.
    fn call(
        &self,
        store: &mut Store<InstanceState>,
        ran_on: Option<InvocationThread>,
        added_pages: u16,
    ) -> wasmtime::Result<u32> {
        store.set_epoch_deadline(NO_DEADLINE);
        let shared = self.shared.clone();
        let mut call = pin!(self.function.call_async(
            store,
            (Argument {
                shared,
                ran_on,
                added_pages
            },)
        ));
        for _ in 0..POLLS_MAX {
            if let Poll::Ready(used) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Ok(used?.0);
            }
        }
        wasmtime::bail!("the instance did not reset its globals")
    }
}

impl Shared {
    fn restore_memory<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ran_on: InvocationThread,
        progress: &mut Progress,
    ) -> Result<(), DiscardReason> {
        if self.component.reserve.is_none() {
            return Ok(());
        }
        let image = self.component.image.get().ok_or(DiscardReason::Failed)?;
        progress.written_len += image.as_ref().map_err(|reason| *reason)?.write_to(
            cx.as_slice_mut(),
            &mut progress.dirty,
            ran_on,
        )?;
        if progress.written_len as u64
            > Thresholds::get()
                .changed_len_max
                .saturating_mul(FULL_RESTORES_MAX)
        {
            return Err(DiscardReason::Age);
        }
        Ok(())
    }
}

/// The argument of the added function. Lowering it restores the memory and the handle tables as a side effect.
///
/// Its declared type is an owned handle, which gives [`HandleTables`] a resource type to work with. The value that the
/// guest receives is not a handle, but the numbers of added and of withheld pages. The function of an inner component declares a `u32`.
struct Argument {
    shared: Arc<Shared>,
    /// The thread of the last invocation, or `None` if the instance has not run yet.
    ran_on: Option<InvocationThread>,
    /// The pages by which the reserve is enlarged.
    added_pages: u16,
}

// SAFETY: `ComponentType` requires that `Lower` is laid out as a sequence of `ValRaw`s, and that `Lower` and `ABI`
// match the canonical ABI of every type that `typecheck` accepts. `typecheck` accepts only `own` handles and `u32`. The canonical
// ABI represents a handle exactly like a `u32` (one flat `i32`, or 4 bytes with an alignment of 4), and both items are
// copied from wasmtime's implementation for `u32`. `MAY_REQUIRE_REALLOC` can be `false` because lowering never calls
// the guest's `realloc`.
//
// wasmtime says that its list of requirements is not exhaustive. On an upgrade, reread the trait's `# Safety` section
// in `runtime/component/func/typed.rs`, check the defaults of new trait items, and check that a handle is still
// represented as a `u32`.
unsafe impl ComponentType for Argument {
    type Lower = <u32 as ComponentType>::Lower;
    const ABI: CanonicalAbiInfo = u32::ABI;
    const MAY_REQUIRE_REALLOC: bool = false;

    fn typecheck(ty: &InterfaceType, _: &InstanceType<'_>) -> wasmtime::Result<()> {
        wasmtime::ensure!(
            matches!(ty, InterfaceType::Own(_) | InterfaceType::U32),
            "expected a handle or a number"
        );
        Ok(())
    }
}

// SAFETY: `Lower` requires that `linear_lower_to_flat` has initialized `destination` when it returns `Ok`, because the
// trampoline into the guest reads that value. The only path that returns `Ok` ends in the implementation for `u32`,
// which writes the single `ValRaw`. `linear_lower_to_memory` always fails and writes nothing.
//
// The value is not a valid handle. That is harmless because its only receiver is the generated reset function, which
// treats it as a page count. (A component that brings its own export of that name is rejected.) The side effects use
// only safe methods of `LowerContext`, and no guest code is running while they change the memory and the handle tables.
//
// On an upgrade, check that wasmtime still lowers the argument exactly once and before it enters the guest, with and
// without an event loop. Also check that it does not validate or track the lowered handle, that `as_slice_mut` returns
// the whole memory, and that the call needs no entry of the replaced handle tables afterwards.
unsafe impl Lower for Argument {
    fn linear_lower_to_flat<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ty: InterfaceType,
        destination: &mut MaybeUninit<Self::Lower>,
    ) -> wasmtime::Result<()> {
        let shared = &*self.shared;
        if let Some(ran_on) = self.ran_on {
            let mut progress = shared.progress.lock();
            progress.result = shared.restore_memory(cx, ran_on, &mut progress);
            if let (Ok(()), InterfaceType::Own(resource)) = (progress.result, ty) {
                progress.result = progress.handles.restore(cx, resource)?;
            }
        } else if let Some(copy) = &mut shared.progress.lock().copy {
            *copy = image::copy_of(cx.as_slice_mut());
        } else {
            shared
                .component
                .image
                .get_or_init(|| Image::of(cx.as_slice_mut(), Thresholds::get().verifies));
        }
        (u32::from(self.added_pages) << 16 | shared.withheld).linear_lower_to_flat(
            cx,
            InterfaceType::U32,
            destination,
        )
    }

    fn linear_lower_to_memory<T>(
        &self,
        _: &mut LowerContext<'_, T>,
        _: InterfaceType,
        _: usize,
    ) -> wasmtime::Result<()> {
        wasmtime::bail!("a single argument is not passed in memory")
    }
}
