//! The commands that show what a lattice does, and change nothing.

pub(crate) mod console;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod get;
pub(crate) mod logs;
mod problems;
pub(crate) mod profile;
pub(crate) mod spy;
pub(crate) mod top;
pub(crate) mod trace;
pub(crate) mod verbose;
