//! Restores a used instance in place, so that the next invocation can't tell it from a new one.
//!
//! Owns the call of the function that [`crate::component::rewrite`] adds, which resets the globals, and what the host
//! resets meanwhile: the memory ([`image`]) and the tables of handles. Tables and segments never change in a component
//! that has this function. It must not know where instances wait, nor what they serve.
//!
//! wasmtime has no public way to the memory and the handles of a component's instance. It shows them to the code that
//! lowers an argument, which is an interface for its own macros: it may change with any version.

pub(crate) mod faults;
pub(crate) mod image;

use std::mem::MaybeUninit;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use wasmtime::Store;
use wasmtime::component::__internal::wasmtime_environ::component::TypeResourceTableIndex;
use wasmtime::component::__internal::{CanonicalAbiInfo, InstanceType, InterfaceType, LowerContext};
use wasmtime::component::{Component, ComponentExportIndex, ComponentType, Instance, Lower, TypedFunc};
use weft_observability::metrics::DiscardReason;

use crate::component::rewrite::{EXPORT_PREFIX, PAGE_LEN};
use crate::store::{HANDLES_MAX, InstanceState};
use faults::RanOn;
use image::{DirtyPages, Image};
use parking_lot::{Mutex, MutexGuard};

/// Bytes that are written back to one instance in its life. A page that one invocation changed is written after each
/// later one, so an instance is replaced from time to time.
const WRITTEN_LEN_MAX: usize = 256 << 20;
/// Handles that an invocation may leave open. Standard libraries keep two for each standard stream.
const OPEN_HANDLES_MAX: usize = 16;
/// Polls of the call. It waits for nothing, but an event loop may yield.
const POLLS_MAX: usize = 4;
/// Ticks that the call may take, which is for ever: it has no loop, and must not yield.
const NO_DEADLINE: u64 = u32::MAX as u64;

/// What the instances of a rewritten component share.
pub(crate) struct Restorable {
    export: ComponentExportIndex,
    /// Bytes that were added to its memory.
    pub(crate) reserve: u64,
    /// Taken from the first instance.
    image: OnceLock<Result<Image, DiscardReason>>,
}

impl Restorable {
    /// `None` if the component was not rewritten.
    pub(crate) fn of(component: &Component) -> Option<Arc<Self>> {
        let ty = component.component_type();
        let mut names = ty.exports(component.engine()).map(|(name, _)| name);
        let (name, pages) =
            names.find_map(|name| Some((name, name.strip_prefix(EXPORT_PREFIX)?.parse::<u16>().ok()?)))?;
        Some(Arc::new(Self {
            export: component.get_export_index(None, name)?,
            reserve: u64::from(pages) * PAGE_LEN,
            image: OnceLock::new(),
        }))
    }
}

/// Restores one instance.
pub(crate) struct Restorer {
    function: TypedFunc<(Argument,), (u32,)>,
    shared: Arc<Shared>,
}

/// What the restorer shares with the argument of its call.
struct Shared {
    component: Arc<Restorable>,
    /// Pages of the reserve that are beyond the actor's limit.
    withheld: u32,
    /// Handles that the call itself holds: in an event loop, that of its thread.
    own_handles: usize,
    progress: Mutex<Progress>,
}

struct Progress {
    dirty: DirtyPages,
    written_len: usize,
    /// Handles that were removed with their tables, which the store goes on counting.
    removed_handles: usize,
    result: Result<(), DiscardReason>,
}

impl Restorer {
    /// For an instance that has not run yet. `None` unless `is_wanted`.
    ///
    /// # Errors
    /// If the pool has no stack for the call.
    pub(crate) fn new(
        component: &Arc<Restorable>,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        is_wanted: bool,
    ) -> wasmtime::Result<Option<Self>> {
        let withheld = u32::try_from(store.data().memory.reserve_beyond_limit().div_ceil(PAGE_LEN))?;
        if !is_wanted && withheld == 0 {
            return Ok(None);
        }
        let this = Self {
            function: instance.get_typed_func(&mut *store, component.export)?,
            shared: Arc::new(Shared {
                component: component.clone(),
                withheld,
                own_handles: store.concurrent_resource_table().is_some().into(),
                progress: Mutex::new(Progress {
                    dirty: DirtyPages::default(),
                    written_len: 0,
                    removed_handles: 0,
                    result: Ok(()),
                }),
            }),
        };
        if withheld > 0 || component.image.get().is_none() {
            this.call(store, None)?;
            store.set_epoch_deadline(1);
        }
        Ok(is_wanted.then_some(this))
    }

    /// Restores the instance after an invocation that returned. The data of the store is left to the caller.
    ///
    /// # Errors
    /// The instance must then be dropped.
    pub(crate) fn restore(
        &self,
        store: &mut Store<InstanceState>,
        ran_on: RanOn,
    ) -> Result<(), DiscardReason> {
        if store.data().memory.has_grown() {
            return Err(DiscardReason::Grown);
        }
        // Each task, stream and pending call of the host has an entry. That holds as long as calls can't be cancelled
        // asynchronously, a feature that is off.
        if store
            .concurrent_resource_table()
            .is_some_and(|table| !table.is_empty())
        {
            return Err(DiscardReason::Tasks);
        }
        let used = self
            .call(store, Some(ran_on))
            .map_err(|_| DiscardReason::Failed)?;
        store.data_mut().memory.used_reserve(u64::from(used) * PAGE_LEN);
        self.shared.progress().result
    }

    /// Returns the pages of the reserve that were used.
    fn call(&self, store: &mut Store<InstanceState>, ran_on: Option<RanOn>) -> wasmtime::Result<u32> {
        store.set_epoch_deadline(NO_DEADLINE);
        let shared = self.shared.clone();
        let mut call = pin!(self.function.call_async(store, (Argument { shared, ran_on },)));
        for _ in 0..POLLS_MAX {
            if let Poll::Ready(used) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Ok(used?.0);
            }
        }
        wasmtime::bail!("the instance did not reset its globals")
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    fn restore<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        resource: TypeResourceTableIndex,
        ran_on: RanOn,
        progress: &mut Progress,
    ) -> Result<(), DiscardReason> {
        let image = self.component.image.get().ok_or(DiscardReason::Failed)?;
        progress.written_len += image.as_ref().map_err(|reason| *reason)?.write_to(
            cx.as_slice_mut(),
            &mut progress.dirty,
            ran_on,
        )?;
        if progress.written_len > WRITTEN_LEN_MAX {
            return Err(DiscardReason::Age);
        }
        let counted = count_handles(cx, resource, progress.removed_handles + self.own_handles)?;
        progress.removed_handles = counted - self.own_handles;
        cx.store
            .set_max_component_handles(HANDLES_MAX + progress.removed_handles);
        // New tables, since the order of an empty one's free slots decides the numbers of the next handles.
        for (_, instance) in cx.instance_mut().instance_states().0.iter_mut() {
            std::mem::take(instance.handle_table());
        }
        Ok(())
    }
}

/// Adds a handle, and returns how many the store counts then: more than `least`.
///
/// The count can't be read, so this finds the lowest limit under which a handle can be added.
fn count_handles<T>(
    cx: &mut LowerContext<'_, T>,
    resource: TypeResourceTableIndex,
    least: usize,
) -> Result<usize, DiscardReason> {
    let counted = (least + 1..=least + 1 + OPEN_HANDLES_MAX).find(|limit| {
        cx.store.set_max_component_handles(*limit);
        cx.guest_resource_lower_own(resource, 0).is_ok()
    });
    counted.ok_or(DiscardReason::Handles)
}

/// The argument of the added function. The host does its part while that is lowered.
struct Argument {
    shared: Arc<Shared>,
    /// `None` if the instance has not run yet.
    ran_on: Option<RanOn>,
}

// SAFETY: a handle is represented as a `u32` is.
unsafe impl ComponentType for Argument {
    type Lower = <u32 as ComponentType>::Lower;
    const ABI: CanonicalAbiInfo = u32::ABI;
    const MAY_REQUIRE_REALLOC: bool = false;

    fn typecheck(ty: &InterfaceType, _: &InstanceType<'_>) -> wasmtime::Result<()> {
        wasmtime::ensure!(matches!(ty, InterfaceType::Own(_)), "expected a handle");
        Ok(())
    }
}

// SAFETY: `u32` writes the value.
unsafe impl Lower for Argument {
    fn linear_lower_to_flat<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ty: InterfaceType,
        destination: &mut MaybeUninit<Self::Lower>,
    ) -> wasmtime::Result<()> {
        let shared = &*self.shared;
        let InterfaceType::Own(resource) = ty else {
            wasmtime::bail!("expected a handle");
        };
        if let Some(ran_on) = self.ran_on {
            let mut progress = shared.progress();
            progress.result = shared.restore(cx, resource, ran_on, &mut progress);
        } else {
            shared
                .component
                .image
                .get_or_init(|| Image::of(cx.as_slice_mut()));
        }
        shared
            .withheld
            .linear_lower_to_flat(cx, InterfaceType::U32, destination)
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
