//! The Wasm engine of a host, and the components that it can run.
//!
//! This crate must not know invocations or the interfaces that a host offers to guests. From the lowest module to the
//! highest:
//!
//! - [`settings`], [`system`]: the sizes that an operator sets for the process, and the limits of the machine.
//! - [`memory`]: the allocator, and the total memory limit of guests.
//! - [`engine`], [`profiler`]: wasmtime's settings, the pool of instances, the epoch ticker, and samples of guests' stacks.
//! - [`cpu`], [`timer`]: the processor time and the timers of guests.
//! - [`admission`]: the slots of that pool, which apps share, and the queues of the calls that wait for a slot.
//! - [`component`]: checks, describes, rewrites, preinitializes and compiles components, and caches their machine code.
//! - [`clock`]: the monotonic clock of guests.
//! - [`utilization`]: how busy the processors and the slots are.

pub mod admission;
pub mod clock;
pub mod component;
pub mod cpu;
pub mod digest;
pub mod engine;
pub mod memory;
pub mod profiler;
pub mod settings;
pub mod system;
pub mod timer;
pub mod utilization;
