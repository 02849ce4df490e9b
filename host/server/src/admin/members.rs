//! The routes for the hosts and controllers of a lattice, and for its records as a whole.

pub mod archive;
pub(super) mod controller;
pub(super) mod controllers;
pub(super) mod hosts;
