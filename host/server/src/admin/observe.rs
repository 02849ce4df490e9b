//! The routes that show what a lattice is doing.

pub(super) mod conditions;
pub(super) mod diagnostics;
pub(super) mod events;
pub(super) mod logs;
pub(super) mod payloads;
pub(super) mod problems;
pub(super) mod profile;
pub(super) mod recordings;
pub(super) mod spy;
pub(super) mod stats;
pub(super) mod traces;
