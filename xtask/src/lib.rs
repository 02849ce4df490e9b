//! What the project's development commands do. `main.rs` has their command line, and `xtask/lab` has the long runs.
//!
//! `setup` installs tools that the machine lacks into a cache folder and changes nothing in the system. The other
//! commands call the parts of it that they need, so each works on a fresh machine. Start reading at `setup.rs` for the
//! tools, at `actors.rs` for the guests, and at `suite.rs` for the tests.

pub mod actors;
#[cfg(test)]
mod borders;
pub mod cache;
pub mod check;
pub mod dashboards;
pub mod docs;
mod lint;
pub mod outdated;
pub mod package;
pub mod project;
pub mod setup;
pub mod sh;
pub mod suite;
pub mod test;
pub mod up;
