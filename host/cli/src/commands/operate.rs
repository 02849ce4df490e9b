//! The commands that manage hosts, controllers, access and stored data.

pub(crate) mod actor;
pub(crate) mod controller;
pub(crate) mod cordon;
pub(crate) mod drain;
pub(crate) mod fault;
pub(crate) mod https;
pub(crate) mod jobs;
pub(crate) mod lattice;
pub(crate) mod messages;
pub(crate) mod policy;
pub(crate) mod provider;
pub(crate) mod quota;
pub(crate) mod replicated;
pub(crate) mod schedule;
pub(crate) mod stores;
pub(crate) mod token;
