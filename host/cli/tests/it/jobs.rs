//! Durable calls and schedules.

mod across_hosts;
pub(crate) mod queues;
mod schedules;
mod tables;
mod workers;
