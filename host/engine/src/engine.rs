//! The wasmtime engine: its profile, its pool of instance slots and its epoch ticker.
//!
//! WASI 0.3 components get a second engine, because its event loop makes each invocation about 1.3 times as expensive.
//! The pools of a host start small (see [`growth`]).
//!
//! Every setting of [`wasmtime::Config`] is made here. This module must not know actors, HTTP or where artifacts are
//! stored. See [`crate::component`] for loading, and [`crate::store`] for the data of an instance.

mod growth;
mod ticker;

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use wasmtime::{
    Config, Enabled, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig, WasmBacktraceDetails,
};
use weft_os::platform;

use self::growth::{Growth, START_SLOTS};
pub use self::ticker::keep_ticking;
use crate::memory::restored;
use crate::profiler;
use crate::settings::Thresholds;
use crate::system::SystemFacts;

/// How often running guests are checked: the longest time that a busy guest holds its thread before others get it.
pub const EPOCH_TICK: Duration = Duration::from_millis(1);

/// Mappings that the rest of the process may need: code images (4 each), threads, files, the allocator's arenas.
const MAPS_RESERVED: u64 = 5_500;
/// Mappings for each stack, which exist as soon as the pool is created (measured).
const MAPS_PER_STACK: u64 = 2;
/// Mappings of a live instance (measured).
const MAPS_PER_INSTANCE: u64 = 4;
const MAPS_PER_SLOT: u64 = MAPS_PER_STACK + MAPS_PER_INSTANCE;
/// The second pool has at most the profile's slots divided by this, so that both fit into the address space.
const ASYNC_SLOTS_DIVISOR: u32 = 4;
/// The most spare stacks in the second pool. An instance needs an extra stack while one task blocks and another runs.
const SPARE_STACKS_MAX: u32 = 512;
/// Bytes of memory that a small actor's live instance takes (measured: docs/operate/performance.md).
const BYTES_PER_INSTANCE: u64 = 40 << 10;
/// The number of open files that a host needs for its default connection limit, its components and its stores.
const OPEN_FILES_WANTED: u64 = 12_000;
/// Slots if the kernel's limit is unknown.
const SLOTS_FALLBACK: u32 = 1_000;
/// The smallest useful pool. Below this size, instances are allocated on demand.
const SLOTS_MIN: u32 = 16;
/// The most core instances in one component. In the pool, they are only a counter.
pub const CORE_INSTANCES_MAX: u32 = 30;
/// A template has up to three more instances: for its memory, its variables and the handles of its start-up.
pub const CORE_INSTANCES_PER_SLOT: u32 = CORE_INSTANCES_MAX + 3;
/// The version of [`crate::component::rewrite`], which is part of the name under which machine code is cached.
pub(crate) const REWRITE_VERSION: u32 = 5;
/// Tables of one component: the main module's and its shim's.
pub(crate) const TABLES_PER_SLOT: u32 = 2;
/// Elements of one table: enough for a JavaScript engine, and 312 KiB of address space.
pub const TABLE_ELEMENTS_MAX: usize = 40_000;
/// The number of unused slots that stay warm. This bounds the memory of an idle host.
/// Each slot holds up to [`KEEP_RESIDENT_MEMORY`], and a typical actor dirties about 70 KiB.
pub const WARM_SLOTS_MAX: u32 = 512;
/// Bytes of a memory that are reset by overwriting instead of unmapping. A simple request dirties fewer bytes.
const KEEP_RESIDENT_MEMORY: usize = 128 << 10;
/// Bytes of a table that are reset by overwriting instead of unmapping.
const KEEP_RESIDENT_TABLE: usize = 16 << 10;
/// Bytes of a stack that are reset by overwriting instead of unmapping. A simple request uses 10 to 14 KiB. Keeping no
/// part of stacks and tables resident doubles the processor time of a simple request.
///
/// This memory is never released, in any slot that was ever used. A stack keeps the full amount, and a table keeps
/// enough for its elements. A typical actor has two tables of one page each, so a slot keeps 24 KiB.
const KEEP_RESIDENT_STACK: usize = 16 << 10;

/// Larger than the initial memory of a Python or JavaScript component, which would otherwise be copied at each start.
const IMAGE_LEN_MIN: u64 = 64 << 20;

/// Call this at the start of each thread that runs guests, so that the thread's first invocation is not slower.
pub fn on_thread_start() {
    wasmtime::Engine::tls_eager_initialize();
}

/// How a component or a function is called.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Abi {
    /// One call at a time, as in WASI 0.2.
    #[default]
    Sync,
    /// With an event loop, streams and futures, as in WASI 0.3.
    Async,
}

/// The engine's trade-off between speed and density. It is chosen at start, and each profile has its own artifacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// 4 GiB of address space per memory, so that no bounds check is needed; up to 20,000 slots.
    #[default]
    Fast,
    /// 512 MiB of address space per memory and explicit bounds checks; up to 100,000 slots.
    Dense,
}

impl Profile {
    /// The name, as flags and reports spell it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Dense => "dense",
        }
    }

    fn memory_reservation(self) -> u64 {
        match self {
            Self::Fast => 4 << 30,
            Self::Dense => 512 << 20,
        }
    }

    /// Slots that fit into 47 bits of address space with room to spare.
    fn slots_max(self) -> u32 {
        match self {
            Self::Fast => 20_000,
            Self::Dense => 100_000,
        }
    }
}

/// The engine's resources, for the operator.
#[derive(Debug, Clone, serde::Serialize)]
pub struct PoolReport {
    /// The profile in use.
    pub profile: Profile,
    /// Instances that can be live at once; `None` without a pool.
    pub slots: Option<u32>,
    /// Whether dirty pages are found by a pagemap scan.
    pub pagemap_scan: bool,
    /// Advice on raising the limits, one sentence for each item.
    pub advice: Vec<String>,
}

/// Creating an engine failed.
#[derive(Debug, thiserror::Error)]
#[error("failed to set up the wasm engine")]
pub struct EngineError(#[from] wasmtime::Error);

/// The engine of a host, with its pool and its ticker.
pub struct Engine {
    wasmtime: RwLock<wasmtime::Engine>,
    /// `None` if the pool had its full size from the start.
    growth: Option<Growth>,
    abi: Abi,
    report: PoolReport,
    fingerprint: String,
    /// `vm.max_map_count`, which both pools share.
    maps_max: Option<u64>,
    for_async: OnceLock<Arc<Engine>>,
}

/// The current usage of the pools.
#[derive(Debug, Clone, Copy, Default)]
pub struct PoolUsage {
    /// Live instances, excluding idle restored instances.
    pub live: u64,
    /// Idle restored instances, which are evicted when new instances need their slots.
    pub restored: u64,
    /// Memories that stay resident for the next instance.
    pub warm_memories: u64,
    /// The resident bytes of the warm memories.
    pub warm_bytes: u64,
}

impl Engine {
    /// Creates an engine with as large a pool as the kernel grants, at most `slots_wanted`.
    ///
    /// If reserving the pool fails, half the size is tried, down to no pool at all; the report says what was reserved.
    ///
    /// # Errors
    /// Only if wasmtime refuses the configuration itself.
    pub fn new(
        profile: Profile,
        slots_wanted: Option<u32>,
        facts: &SystemFacts,
    ) -> Result<Arc<Self>, EngineError> {
        Self::with_abi(Abi::Sync, profile, slots_wanted, facts, false)
    }

    /// Like [`Self::new`], but reserves most of the pool only when it is needed. The report has the planned size.
    ///
    /// # Errors
    /// Only if wasmtime refuses the configuration itself.
    pub fn growing(
        profile: Profile,
        slots_wanted: Option<u32>,
        facts: &SystemFacts,
    ) -> Result<Arc<Self>, EngineError> {
        Self::with_abi(Abi::Sync, profile, slots_wanted, facts, true)
    }

    /// The engine for components with the asynchronous ABI, which the first call creates.
    pub fn for_async(&self) -> Result<&Arc<Self>, EngineError> {
        if let Some(engine) = self.for_async.get() {
            return Ok(engine);
        }
        let profile = self.report.profile;
        let slots = self
            .report
            .slots
            .map(|slots| slots.min(profile.slots_max() / ASYNC_SLOTS_DIVISOR));
        let engine = Self::with_abi(
            Abi::Async,
            profile,
            slots,
            &SystemFacts::read(),
            self.growth.is_some(),
        )?;
        Ok(self.for_async.get_or_init(|| engine))
    }

    fn with_abi(
        abi: Abi,
        profile: Profile,
        slots_wanted: Option<u32>,
        facts: &SystemFacts,
        may_grow: bool,
    ) -> Result<Arc<Self>, EngineError> {
        let mut report = PoolReport {
            profile,
            slots: None,
            pagemap_scan: false,
            advice: Vec::new(),
        };

        let granted = slots_granted(profile, facts, &mut report.advice);
        let slots = slots_wanted.map_or(granted, |wanted| wanted.min(granted));
        if slots_wanted.is_some_and(|wanted| wanted > granted) {
            tracing::warn!(
                wanted = slots_wanted,
                granted,
                "the instance pool is smaller than configured"
            );
        }

        report.pagemap_scan = facts.pagemap_scan;
        if !report.pagemap_scan {
            report.advice.push(
                "this kernel can't list dirty pages (PAGEMAP_SCAN, Linux 6.7 or newer), so instances are reset by a slower method"
                    .to_owned(),
            );
        }

        // With strict overcommit, the full pool may be refused, and the operator should learn that at the start.
        let may_grow = may_grow && slots > 4 * START_SLOTS && facts.overcommit_memory != Some(2);
        let small = may_grow.then(|| pooled(&report, abi, START_SLOTS).ok()).flatten();
        let growth = small.as_ref().map(Growth::new);
        report.slots = Some(slots);
        let wasmtime = small.map_or_else(|| largest(&mut report, abi, slots_wanted.is_some()), Ok)?;

        platform::prepare_page_scan();
        ticker::add(&wasmtime)?;
        // Restoring an instance provokes an error. With `RUST_BACKTRACE` set, capturing the host's stack for that error would
        // take a fifth of the time of a request. Panics and the stacks of guests are not affected.
        wasmtime::error::disable_backtrace();

        let fingerprint = fingerprint(&wasmtime);
        Ok(Arc::new(Self {
            wasmtime: RwLock::new(wasmtime),
            growth,
            abi,
            report,
            fingerprint,
            maps_max: facts.max_map_count,
            for_async: OnceLock::new(),
        }))
    }

    /// wasmtime's own engine, which is replaced when the pool grows.
    pub fn wasmtime(&self) -> wasmtime::Engine {
        self.wasmtime.read().clone()
    }

    /// How its components are called.
    pub fn abi(&self) -> Abi {
        self.abi
    }

    /// The resources of the pool, and how to get more.
    pub fn report(&self) -> &PoolReport {
        self.growth
            .as_ref()
            .and_then(Growth::report)
            .unwrap_or(&self.report)
    }

    /// Identifies all inputs of the machine code: wasmtime's version, the settings, the rewrite and the CPU's features.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Instances that can be live at once, in both pools together.
    pub fn slots(&self) -> u32 {
        let own = self.report().slots.unwrap_or(SLOTS_FALLBACK);
        match self
            .maps_max
            .zip(self.for_async.get().and_then(|engine| engine.report().slots))
        {
            Some((maps, others)) => shared_slots(maps, own, others),
            None => own,
        }
    }

    /// Returns the memory that unused slots keep to the kernel, and returns its size in bytes. Those slots are unavailable meanwhile.
    pub fn release_idle_memory(&self) -> usize {
        self.pools().map(|pool| pool.release_idle_pool_memory()).sum()
    }

    /// wasmtime's engines for both ABIs, including those that a larger pool has replaced.
    fn pools(&self) -> impl Iterator<Item = wasmtime::Engine> {
        let both = [self].into_iter().chain(self.for_async.get().map(Arc::as_ref));
        both.flat_map(|engine| [engine.wasmtime()].into_iter().chain(engine.replaced()))
    }

    /// Returns the combined usage of all pools.
    pub fn usage(&self) -> PoolUsage {
        let pools = self
            .pools()
            .filter_map(|engine| engine.pooling_allocator_metrics());
        let all = pools.fold(PoolUsage::default(), |sum, pool| PoolUsage {
            live: sum.live + pool.component_instances(),
            warm_memories: sum.warm_memories + u64::from(pool.unused_warm_memories()),
            warm_bytes: sum.warm_bytes + pool.unused_memory_bytes_resident() as u64,
            ..sum
        });
        let restored = restored::count();
        PoolUsage {
            live: all.live.saturating_sub(restored),
            restored,
            ..all
        }
    }
}

fn pooled(report: &PoolReport, abi: Abi, slots: u32) -> wasmtime::Result<wasmtime::Engine> {
    let pool = pool_config(report.profile, abi, slots, report.pagemap_scan);
    wasmtime::Engine::new(
        base_config(report.profile, abi).allocation_strategy(InstanceAllocationStrategy::Pooling(pool)),
    )
}

/// Creates an engine with the slots of `report`, or with as many as the kernel grants, and corrects the report.
fn largest(report: &mut PoolReport, abi: Abi, needs_pool: bool) -> wasmtime::Result<wasmtime::Engine> {
    while let Some(slots) = report.slots.filter(|slots| *slots >= SLOTS_MIN || needs_pool) {
        match pooled(report, abi, slots) {
            Err(error) if slots > 1 => {
                tracing::warn!(
                    slots,
                    error = format!("{error:#}"),
                    "failed to reserve memory for the instance pool: retrying with half as many slots"
                );
                report.slots = Some(slots / 2);
            }
            engine => return engine,
        }
    }
    tracing::warn!(
        "no instance pool could be reserved; each instance allocates its memory when it starts, which is \
         about ten times slower"
    );
    (report.slots, report.pagemap_scan) = (None, false);
    wasmtime::Engine::new(&base_config(report.profile, abi))
}

/// The engine of the compile process: it generates the same machine code, and has no pool. An initial memory of up to
/// `image_len` bytes is stored as an image that instances share, even if it contains mostly zeros.
///
/// # Errors
/// Only if wasmtime refuses the configuration itself.
pub(crate) fn compile_engine(
    profile: Profile,
    abi: Abi,
    functions: Option<Arc<dyn wasmtime::CacheStore>>,
    image_len: u64,
) -> Result<wasmtime::Engine, EngineError> {
    let mut config = base_config(profile, abi);
    // The memory of a preinitialized component can be sparse. Without an image, each instance would get a copy of it.
    config.memory_guaranteed_dense_image_size(image_len.max(IMAGE_LEN_MIN));
    if let Some(functions) = functions {
        config.enable_incremental_compilation(functions)?;
    }
    Ok(wasmtime::Engine::new(&config)?)
}

/// The engine with which a host compiles memory modules. It starts no threads, and stores any initial memory as an image.
pub(crate) fn module_engine(profile: Profile) -> wasmtime::Result<wasmtime::Engine> {
    wasmtime::Engine::new(
        base_config(profile, Abi::Sync)
            .parallel_compilation(false)
            .memory_guaranteed_dense_image_size(u64::MAX),
    )
}

/// Settings that affect machine code, so they must be the same in the compile process and in the host.
fn base_config(profile: Profile, abi: Abi) -> Config {
    let mut config = Config::new();
    config
        .concurrency_support(abi == Abi::Async)
        .wasm_component_model_implements(abi == Abi::Async)
        .cranelift_opt_level(OptLevel::Speed)
        .epoch_interruption(true)
        .memory_reservation(profile.memory_reservation())
        .memory_guard_size(32 << 20)
        // A pooled memory can't move. Set here too, so that both processes agree.
        .memory_may_move(false)
        .memory_init_cow(true)
        // Registering unwind tables is quadratic in the number of loaded components (wasmtime #10084).
        .native_unwind_info(false)
        .wasm_backtrace_details(WasmBacktraceDetails::Disable)
        .wasm_backtrace_max_frames(std::num::NonZero::new(profiler::FRAMES_MAX))
        // The rest of the stack is for host functions, which run on the guest's fiber and stay shallow.
        .max_wasm_stack(512 << 10)
        .async_stack_size(1 << 20)
        // The pool hands out the least recently used stack. Without zeroing, a recursing guest would dirty every stack
        // in turn, and each stack would stay resident at its peak size.
        .async_stack_zeroing(true);
    config
}

fn stacks(abi: Abi, slots: u32) -> u32 {
    match abi {
        Abi::Sync => slots,
        Abi::Async => slots + slots.min(SPARE_STACKS_MAX),
    }
}

/// The number of live instances that fit into `maps` mappings, after subtracting the stacks of both pools.
fn shared_slots(maps: u64, sync_slots: u32, async_slots: u32) -> u32 {
    let stacks = u64::from(sync_slots + stacks(Abi::Async, async_slots));
    let live = maps.saturating_sub(MAPS_RESERVED + stacks * MAPS_PER_STACK) / MAPS_PER_INSTANCE;
    u32::try_from(live)
        .unwrap_or(u32::MAX)
        .max(SLOTS_MIN)
        .min(sync_slots)
}

fn pool_config(profile: Profile, abi: Abi, slots: u32, pagemap_scan: bool) -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        .total_core_instances(slots.saturating_mul(CORE_INSTANCES_PER_SLOT))
        .total_memories(slots)
        // A component with exceptions has a heap for them, which also takes one of the memories.
        .total_gc_heaps(slots)
        .total_tables(slots.saturating_mul(TABLES_PER_SLOT))
        .total_stacks(stacks(abi, slots))
        .max_memory_size(usize::try_from(profile.memory_reservation()).unwrap_or(usize::MAX))
        .table_elements(TABLE_ELEMENTS_MAX)
        .max_memories_per_module(4)
        .max_tables_per_module(4)
        .max_core_instances_per_component(CORE_INSTANCES_PER_SLOT)
        .max_memories_per_component(8)
        .max_tables_per_component(12)
        .max_unused_warm_slots(WARM_SLOTS_MAX.min(slots))
        .linear_memory_keep_resident(KEEP_RESIDENT_MEMORY)
        .table_keep_resident(KEEP_RESIDENT_TABLE)
        .async_stack_keep_resident(KEEP_RESIDENT_STACK)
        .pagemap_scan(if pagemap_scan { Enabled::Yes } else { Enabled::No });
    pool
}

fn slots_granted(profile: Profile, facts: &SystemFacts, advice: &mut Vec<String>) -> u32 {
    let Some(maps) = facts.max_map_count else {
        return SLOTS_FALLBACK;
    };
    let by_maps = u32::try_from(maps.saturating_sub(MAPS_RESERVED) / MAPS_PER_SLOT).unwrap_or(u32::MAX);
    if by_maps < profile.slots_max() {
        let needed = u64::from(profile.slots_max()) * MAPS_PER_SLOT + MAPS_RESERVED;
        advice.push(format!(
            "vm.max_map_count is {maps}, which is enough for {by_maps} live instances; \
             `sysctl -w vm.max_map_count={needed}` would allow {}",
            profile.slots_max()
        ));
    }
    if facts.overcommit_memory == Some(2) {
        advice.push(
            "vm.overcommit_memory is 2, so the kernel may refuse the pool's reservations; set it to 0 or 1"
                .to_owned(),
        );
    }
    let slots = by_maps.min(profile.slots_max());
    advice.extend(resource_advice(slots, facts));
    slots
}

/// Returns advice about memory and open files, if these limits allow fewer live instances than the pool.
fn resource_advice(slots: u32, facts: &SystemFacts) -> Vec<String> {
    let mut advice = Vec::new();
    if let Some(memory) = facts
        .memory
        .filter(|memory| *memory < u64::from(slots) * BYTES_PER_INSTANCE)
    {
        advice.push(format!(
            "{} MiB of memory are enough for {} live instances of a small actor, and the pool has {slots} slots; \
             add memory, or reduce the slots with `--instances`",
            memory >> 20,
            memory / BYTES_PER_INSTANCE
        ));
    }
    if let Some(files) = facts.open_files.filter(|files| *files < OPEN_FILES_WANTED) {
        advice.push(format!(
            "this process may open {files} files, and each connection and each loaded component needs one; \
             `ulimit -Hn {OPEN_FILES_WANTED}` (LimitNOFILE={OPEN_FILES_WANTED} of the service) \
             is enough for the default connection limit"
        ));
    }
    advice
}

pub(crate) fn fingerprint(engine: &wasmtime::Engine) -> String {
    struct Sha(sha2::Sha256);
    impl Hasher for Sha {
        fn write(&mut self, bytes: &[u8]) {
            sha2::Digest::update(&mut self.0, bytes);
        }
        fn finish(&self) -> u64 {
            0
        }
    }
    let mut hasher = Sha(sha2::Digest::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    (REWRITE_VERSION, Thresholds::get().reserve_len).hash(&mut hasher);
    let hash: [u8; 32] = sha2::Digest::finalize(hasher.0).into();
    crate::digest::hex(&hash[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(max_map_count: Option<u64>) -> SystemFacts {
        SystemFacts {
            max_map_count,
            ..SystemFacts::read()
        }
    }

    #[test]
    fn both_pools_stay_within_the_limit_on_mappings() {
        assert_eq!(shared_slots(65_530, 10_005, 5_000), 7_249);
        assert_eq!(shared_slots(65_530, 100, 100), 100);
        assert_eq!(shared_slots(1 << 20, 20_000, 5_000), 20_000);
    }

    #[test]
    fn a_stock_kernel_grants_at_least_nine_thousand_slots() {
        let mut advice = Vec::new();
        let slots = slots_granted(Profile::Fast, &facts(Some(65_530)), &mut advice);
        assert!((9_000..=10_800).contains(&slots), "{slots}");
        assert!(advice[0].contains("sysctl -w vm.max_map_count="), "{advice:?}");
    }

    #[test]
    fn a_raised_map_count_grants_a_hundred_thousand_dense_slots_without_advice() {
        let mut facts = facts(Some(1 << 20));
        facts.overcommit_memory = Some(0);
        (facts.memory, facts.open_files) = (Some(16 << 30), Some(20_000));
        let mut advice = Vec::new();
        assert_eq!(slots_granted(Profile::Dense, &facts, &mut advice), 100_000);
        assert_eq!(slots_granted(Profile::Fast, &facts, &mut advice), 20_000);
        assert!(advice.is_empty(), "{advice:?}");
    }

    #[test]
    fn advice_tells_for_how_many_instances_memory_and_open_files_suffice() {
        let mut facts = facts(Some(1 << 20));
        (facts.memory, facts.open_files) = (Some(1 << 30), Some(1_024));
        let advice = resource_advice(100_000, &facts);
        assert!(
            advice[0].contains("enough for 26214 live instances"),
            "{advice:?}"
        );
        assert!(advice[1].contains("may open 1024 files"), "{advice:?}");
        (facts.memory, facts.open_files) = (None, None);
        assert!(resource_advice(100_000, &facts).is_empty());
    }

    #[test]
    fn instance_pool_is_reduced_if_the_system_refuses_its_size() {
        // So few mappings allow 83 slots, and the kernel may refuse even those.
        let engine = Engine::new(Profile::Fast, Some(64), &facts(Some(6_000))).unwrap();
        assert!(engine.report().slots.is_none_or(|slots| slots <= 64));
    }

    #[test]
    fn machine_code_differs_between_engine_profiles() {
        let fast = compile_engine(Profile::Fast, Abi::Sync, None, 0).unwrap();
        let dense = compile_engine(Profile::Dense, Abi::Sync, None, 0).unwrap();
        assert_ne!(fingerprint(&fast), fingerprint(&dense));
        assert_eq!(
            fingerprint(&fast),
            fingerprint(&compile_engine(Profile::Fast, Abi::Sync, None, 0).unwrap())
        );
    }
}
