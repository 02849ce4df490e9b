//! Runs actors on one machine.
//!
//! This crate contains everything between an incoming call and the guest. It must not know how calls arrive or what an
//! operator configured: the host passes in a snapshot of the actors to serve. It builds on [`weft_engine`],
//! [`weft_providers`] and [`weft_values`]. The modules form layers, which
//! `xtask/src/borders/modules.rs` checks. From the lowest to the highest:
//!
//! - [`tape`]: records an invocation, and plays it back.
//! - [`link`], [`routes`], [`rollout`], [`group`]: the targets of imports and requests, and where actors run.
//! - [`invocation`]: one invocation from start to end.
//! - [`store`], [`bindings`]: the host's data for an instance, and the interfaces that the instance imports.
//! - [`loader`], [`artifact`]: components that can be instantiated, and their files.
//! - [`instance`], [`service`]: the instance for an invocation, which `restore` resets afterwards.
//! - [`actor`], [`snapshot`]: the actors of a host, and the snapshot that contains them.
//! - [`entry`]: the revision of a call that enters an app, and how the call counts for a rollout.
//! - [`call`]: runs an invocation, including calls between actors. [`reclaim`]: releases idle instances and memory.
//! - [`start_up`]: runs an actor's start-up, whose result all its invocations then share.

pub mod actor;
pub mod actor_http;
pub mod actor_info;
pub mod artifact;
pub mod bindings;
pub mod call;
pub mod callee;
pub mod entry;
pub mod error;
pub mod group;
pub mod instance;
pub mod invocation;
pub mod link;
pub mod loader;
pub mod reclaim;
pub mod record;
mod restore;
pub mod rollout;
pub mod routes;
mod server_pools;
pub mod service;
pub mod snapshot;
pub mod spy;
pub mod standbys;
pub mod start_up;
pub mod step;
pub mod store;
pub mod tape;
pub mod trace_context;
pub mod web_route;
