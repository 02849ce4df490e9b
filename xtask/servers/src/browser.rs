//! The browser, which Playwright starts.

use std::path::PathBuf;

use crate::{cache, find};

/// The path of the Chromium executable.
pub fn chromium() -> PathBuf {
    let named = std::env::var_os("WEFT_CHROMIUM").map(PathBuf::from);
    named.unwrap_or_else(|| find("chromium", &[cache().join("chromium")]))
}
