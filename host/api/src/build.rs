//! The commit from which this program was built.
//!
//! The binary sets it at its start. A build script here would rebuild most crates after every commit.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit that hosts of this process report. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit, if the program has set it.
pub fn commit() -> Option<String> {
    COMMIT.get().map(|commit| (*commit).to_owned())
}
