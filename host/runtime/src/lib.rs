//! Runs actors on one machine.
//!
//! Owns everything between a call and a guest. It must not know how calls come in or what an operator configured: a
//! host passes in a snapshot of what is served. In reading order:
//!
//! - [`engine`], [`system`], [`cgroup`]: wasmtime, its instance pool, and the resources that the kernel grants.
//! - [`component`], [`artifact`]: from a component's bytes to code that can be instantiated, and its cache.
//! - [`store`], [`bindings`]: what an instance holds, and the interfaces that it sees.
//! - [`state`], [`link`], [`routes`], [`group`]: the snapshot: what imports resolve to, and where actors are.
//! - [`actor`], [`admission`], [`invocation`], [`instance`]: the called actor, its slots, and one call from start to
//!   end. `restore` makes a used instance like a new one.
//! - [`service`]: requests to handlers of WASI 0.3.
//! - [`call`], [`value`]: calls between actors, and their values as the lattice carries them.
//! - [`provider`]: open backends of capabilities. [`quota`]: how much of them each namespace may use.
//! - [`memory`]: limits the memory of guests, and returns unused memory to the kernel.

pub mod actor;
pub mod admission;
pub mod artifact;
pub mod bindings;
pub mod call;
mod cgroup;
pub mod clock;
pub mod component;
pub mod digest;
pub mod engine;
pub mod files;
pub mod group;
pub mod instance;
pub mod invocation;
pub mod link;
pub mod memory;
pub mod profiler;
pub mod provider;
pub mod quota;
mod restore;
pub mod rollout;
pub mod routes;
pub mod service;
pub mod spy;
pub mod state;
pub mod store;
pub mod system;
pub mod value;
