//! Gives a used instance the handle tables, and the room for handles, of a new instance.
//!
//! Emptying a table is not enough, because the order of its free slots decides the next handle numbers. A guest could pass data to the
//! next invocation in that order. Each table that has slots is therefore replaced, which has two consequences:
//!
//! - Compiled code keeps a pointer to each table, and wasmtime updates that pointer only when the table grows. It must never point to
//!   a table that was dropped, so it is pointed to an empty *stand-in*, until the guest's new table grows.
//! - The store counts every slot that was ever allocated against its limit, so the limit is raised by the slots that are gone.
//!
//! The tables of threads and of the host cannot be replaced. A later invocation would get their free slots without a charge, and could
//! count them at the limit. Those slots are therefore occupied permanently.

use std::any::Any;

use wasmtime::component::__internal::LowerContext;
use wasmtime::component::__internal::wasmtime_environ::component::TypeResourceTableIndex;
use weft_observability::metrics::DiscardReason;

/// An instance is dropped when this many slots are occupied, because they take memory. A request of WASI 0.3 adds a few.
const OCCUPIED_MAX: usize = 4_096;

/// The handle tables of one instance. It must live as long as the instance can run.
pub(super) struct HandleTables {
    /// The most slots that an invocation can have.
    slots_max: usize,
    /// The slots that the reset call itself holds: 1 for its thread in an event loop, otherwise 0.
    own_slots: usize,
    /// The slots that the store counts, although no invocation can use them.
    lost_slots: usize,
    /// The part of `lost_slots` that is occupied.
    occupied_slots: usize,
    /// The stand-in of each inner instance. wasmtime does not export the type of a table.
    stand_ins: Vec<Option<Box<dyn Any + Send>>>,
}

impl HandleTables {
    pub(super) fn new(slots_max: usize, has_event_loop: bool) -> Self {
        Self {
            slots_max,
            own_slots: has_event_loop.into(),
            lost_slots: 0,
            occupied_slots: 0,
            stand_ins: Vec::new(),
        }
    }

    /// Restores all tables. `resource` is any type of resource that the reset call can lower.
    ///
    /// # Errors
    /// The outer error means that compiled code may point to a table that is gone, so the guest must not be entered.
    pub(super) fn restore<T>(
        &mut self,
        cx: &mut LowerContext<'_, T>,
        resource: TypeResourceTableIndex,
    ) -> wasmtime::Result<Result<(), DiscardReason>> {
        self.replace(cx)?;

        let mut is_counted = self.has_counted_all(cx, resource);
        if !is_counted {
            self.occupy_free_slots(cx);
            is_counted = self.occupied_slots < OCCUPIED_MAX && self.has_counted_all(cx, resource);
        }

        // The check has left a handle in a table.
        self.replace(cx)?;
        cx.store
            .set_max_component_handles(self.slots_max + self.lost_slots);

        Ok(is_counted.then_some(()).ok_or(DiscardReason::Handles))
    }

    /// Whether the store counts no slots but the known ones. wasmtime does not expose its count, so this allocates one more slot,
    /// under a limit that has room for it only then.
    fn has_counted_all<T>(&self, cx: &mut LowerContext<'_, T>, resource: TypeResourceTableIndex) -> bool {
        cx.store
            .set_max_component_handles(self.lost_slots + self.own_slots + 1);
        cx.guest_resource_lower_own(resource, 0).is_ok()
    }

    /// Replaces each table of the guest that has slots.
    fn replace<T>(&mut self, cx: &mut LowerContext<'_, T>) -> wasmtime::Result<()> {
        let instances = cx.instance_mut().instance_states().0.keys();
        self.stand_ins.resize_with(instances.len(), || None);

        for (at, stand_in) in instances.zip(&mut self.stand_ins) {
            let table = cx.instance_mut().instance_state(at).handle_table();
            let slots = table.vmhandletable().current_slots;
            if slots == 0 {
                continue;
            }
            self.lost_slots += slots;
            std::mem::take(table);

            // SAFETY: The inferred type is wasmtime's `HandleCounter`, which consists of two integers.
            let mut counter = unsafe { zeroed_counter() };
            // This starts no insertion. It only tells the compiler the counter's type.
            let _ = cx.instance_mut().handle_table_insertion(at, &mut counter);
            counter.set_limit(1);
            let handle = cx
                .instance_mut()
                .handle_table_insertion(at, &mut counter)
                .waitable_set(0)?;

            // Moving the table leaves its slots where they are.
            let mut published = std::mem::take(cx.instance_mut().instance_state(at).handle_table());
            published.waitable_set_remove(handle)?;
            *stand_in = Some(Box::new(published));
        }
        Ok(())
    }

    /// Occupies the free slots in the tables of the host and of threads. Under a limit of 0, an insertion gets only such a slot.
    fn occupy_free_slots<T>(&mut self, cx: &mut LowerContext<'_, T>) {
        let mut occupied = 0;

        cx.store.set_max_component_handles(0);
        while cx.host_resource_lower_own(0, None, None).is_ok() {
            occupied += 1;
        }

        // SAFETY: The inferred type is wasmtime's `HandleCounter`, which consists of two integers.
        let mut counter = unsafe { zeroed_counter() };
        for (_, instance) in cx.instance_mut().instance_states().0.iter_mut() {
            while instance
                .thread_handle_table()
                .guest_thread_insert(&mut counter, 0)
                .is_ok()
            {
                occupied += 1;
            }
        }

        self.occupied_slots += occupied;
        self.lost_slots += occupied;
    }
}

/// Returns a counter of slots that is not the store's, and whose limit is 0. wasmtime does not export its type.
///
/// # Safety
/// `Counter` must be valid if all of its bytes are zero.
unsafe fn zeroed_counter<Counter>() -> Counter {
    const { assert!(size_of::<Counter>() == 2 * size_of::<usize>()) };
    // SAFETY: The caller guarantees it.
    unsafe { std::mem::zeroed() }
}
