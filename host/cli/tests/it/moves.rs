//! Moves of a provider's data to another backend or host.

mod abandoned;
pub(crate) mod across_hosts;
mod copies;
mod generated;
mod homes;
mod keys;
mod logs;
mod objects;
mod schemas;
mod tables;
