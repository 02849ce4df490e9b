//! What the conversion of another platform's manifest tells its user.

use std::fmt;

use serde::Serialize;

/// Something that has no exact counterpart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Note {
    /// Its line in the original.
    pub line: u32,
    /// Whether somebody has to act on it before the app is used.
    pub needs_action: bool,
    /// What differs, and the nearest thing.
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
