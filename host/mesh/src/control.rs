//! Connects the control stores of the controllers, and keeps the other hosts' copies of the records current.

pub(crate) mod control_store;
pub(crate) mod controllers;
pub(crate) mod records;
pub(crate) mod stand_in;
