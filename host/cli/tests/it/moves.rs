//! Moves of a provider's data to another backend or host.

pub(crate) mod across_hosts;
mod copies;
mod generated;
mod homes;
mod keys;
mod objects;
mod schemas;
mod tables;
