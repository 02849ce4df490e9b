//! Traces, metrics and profiles, and the views that show them.

mod collector;
pub(crate) mod console;
mod details;
mod incidents;
mod profile;
mod prometheus;
mod search;
mod signals;
mod top;
mod traces;
mod verbosity;
