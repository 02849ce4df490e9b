//! Long operations on the data of apps, which build on the control plane.
//!
//! [`backup`] backs up and restores the files of providers. [`moves`] takes the data of a provider to another backend or
//! host. Both use [`copy`] for keys and objects. [`recording`] stores recordings of requests, and replays them.
//! This crate must not know the admin API.

pub mod backup;
pub mod copy;
pub mod moves;
pub mod recording;
