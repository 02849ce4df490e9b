//! Notes for the user that arise when a manifest of another platform is converted.

use std::fmt;

use serde::Serialize;

/// A note about a part of the original manifest that has no exact equivalent in Weft.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Note {
    /// Its line in the original.
    pub line: u32,
    /// Whether somebody has to act on it before the app is used.
    pub needs_action: bool,
    /// A description of the difference and of the closest equivalent.
    pub text: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}: {}",
            self.line,
            if self.needs_action { "to do" } else { "note" },
            self.text
        )
    }
}
