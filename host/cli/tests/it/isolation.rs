//! What a guest or a client cannot do to a host, to another app or to the next invocation.

mod container;
mod density;
mod faults;
mod fuzz;
mod hostile;
mod neighbours;
mod overload;
mod preinitialize;
mod preinitialize_across_hosts;
mod quotas;
mod readers;
pub(crate) mod restore;
mod reuse;
mod start_up;
mod templates;
