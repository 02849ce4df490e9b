//! What the commands for projects need besides their command line. This crate prints nothing.

pub mod cargo;
pub mod components;
pub mod env_file;
pub mod file_version;
pub mod postgres;
pub mod runners;
pub mod substitute;
pub mod world;
