//! The content of recordings (`docs/build/replay.md`).
//!
//! While an invocation runs, a [`log`] appends its values as [`json`] text. A log that is kept becomes an invocation of the
//! stored [`format`]. This module must not know what is recorded when, or where recordings are stored.

pub mod format;
pub mod json;
pub mod log;
