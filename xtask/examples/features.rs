//! An empty example that `cargo xtask up` builds along with `weft`.
//!
//! Cargo turns on the features of development dependencies only in builds that include a test or an example. With this
//! one, `cargo xtask up` compiles each crate exactly as `cargo xtask test` needs it, so that nothing is compiled twice.

fn main() {}
