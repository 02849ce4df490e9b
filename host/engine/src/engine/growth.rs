//! Starts an engine with a small pool, and replaces that pool when the host needs more instances.
//!
//! wasmtime protects the guard page of every stack when it creates a pool, which takes most of a host's start with 10,000
//! slots. A pool cannot be resized, so the host creates a second wasmtime engine with the same settings:
//!
//! 1. When half of the small pool is in use, a thread creates the full pool. Calls continue in the small pool.
//! 2. When that thread has finished, the small pool is *outgrown*, and each component is loaded again at its next call.
//!    If the small pool fills before then, it is outgrown at once, and those loads wait for the thread.
//!
//! The small pool is released with its last component.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once, OnceLock};

use super::{Engine, PoolReport, TABLES_PER_SLOT, largest, ticker};

/// The slots of the small pool, which takes about a millisecond to create.
pub(super) const START_SLOTS: u32 = 256;
/// The rest of the small pool is left for the calls that already have their component.
const FULL_SLOTS: u64 = START_SLOTS as u64 * 3 / 4;

pub(super) struct Growth {
    small: wasmtime::EngineWeak,
    started: Once,
    is_outgrown: AtomicBool,
    /// Set when the growth has ended.
    report: OnceLock<PoolReport>,
}

impl Growth {
    pub(super) fn new(small: &wasmtime::Engine) -> Self {
        Self {
            small: small.weak(),
            started: Once::new(),
            is_outgrown: AtomicBool::new(false),
            report: OnceLock::new(),
        }
    }

    pub(super) fn report(&self) -> Option<&PoolReport> {
        self.report.get()
    }
}

impl Engine {
    fn small(&self) -> Option<wasmtime::Engine> {
        self.growth.as_ref()?.small.upgrade()
    }

    /// Whether `engine` has the small pool.
    fn is_small(&self, engine: &wasmtime::Engine) -> bool {
        self.small()
            .is_some_and(|small| wasmtime::Engine::same(&small, engine))
    }

    /// The engine with the small pool, if it was replaced and is still in use.
    pub(super) fn replaced(&self) -> Option<wasmtime::Engine> {
        self.small().filter(|_| !self.is_small(&self.wasmtime()))
    }

    /// Whether the components in the small pool have to be loaded again.
    #[inline]
    pub fn is_outgrown(&self) -> bool {
        self.growth
            .as_ref()
            .is_some_and(|growth| growth.is_outgrown.load(Relaxed))
    }

    /// Starts the growth if it is time. Call this before an instance is created in the small pool.
    pub fn check_small_pool(self: &Arc<Self>) {
        let growth = self.growth.as_ref().filter(|growth| growth.report().is_none());
        let Some((growth, pool)) =
            growth.zip(self.small().and_then(|small| small.pooling_allocator_metrics()))
        else {
            return;
        };
        let used = (pool
            .memories()
            .max(pool.stacks())
            .max(pool.tables() / TABLES_PER_SLOT as usize) as u64)
            .max(pool.component_instances());
        if used >= FULL_SLOTS {
            growth.is_outgrown.store(true, Relaxed);
        } else if used >= u64::from(START_SLOTS / 2) {
            let this = self.clone();
            // The thread ends after some milliseconds. If it cannot start, a load creates the pool when the small pool is full.
            growth.started.call_once(|| {
                drop(
                    std::thread::Builder::new()
                        .name("weft-pool".to_owned())
                        .spawn(move || this.grow()),
                )
            });
        }
    }

    /// Creates the full pool, or waits until another thread has created it.
    pub fn grow(&self) {
        let Some(growth) = &self.growth else { return };
        growth.report.get_or_init(|| {
            let mut report = self.report.clone();
            let full = largest(&mut report, self.abi, true).and_then(|engine| {
                ticker::add(&engine)?;
                Ok(engine)
            });
            match full {
                Ok(engine) if report.slots > Some(START_SLOTS) => *self.wasmtime.write() = engine,
                _ => {
                    tracing::warn!(
                        slots = START_SLOTS,
                        "the instance pool could not grow: check the limits that `weft doctor` shows"
                    );
                    report.slots = Some(START_SLOTS);
                }
            }
            report
        });
        growth.is_outgrown.store(true, Relaxed);
    }

    /// Whether a component that was loaded into `engine` will have to be loaded again.
    pub fn will_outgrow(&self, engine: &wasmtime::Engine) -> bool {
        self.is_small(engine) && self.report().slots > Some(START_SLOTS)
    }
}
