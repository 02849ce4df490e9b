//! What the commands for projects need besides their command line. This crate prints nothing.

pub mod cargo;
pub mod env_file;
