//! Summaries of changes for people: `+ actor catalog`, `~ actor pricing (component)`.

use std::fmt;

/// The summary of a change, with a line for each changed record. Empty if nothing changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Diff(pub Vec<Line>);

/// The summary of one record's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Whether it is added, changed or removed.
    pub sign: Sign,
    /// The kind and name of the record, for example `actor catalog`.
    pub what: String,
    /// The details of the change, such as the names of the changed fields.
    pub details: Vec<String>,
}

/// Whether a record is added, changed or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sign {
    /// It did not exist.
    Added,
    /// It has other content.
    Changed,
    /// It is deleted.
    Removed,
}

impl Diff {
    /// Adds a line.
    pub fn push(&mut self, sign: Sign, what: impl Into<String>, details: Vec<String>) {
        self.0.push(Line {
            sign,
            what: what.into(),
            details,
        });
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.sign {
            Sign::Added => '+',
            Sign::Changed => '~',
            Sign::Removed => '-',
        };
        write!(f, "{sign} {}", self.what)?;
        if !self.details.is_empty() {
            write!(f, " ({})", self.details.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for Diff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, line) in self.0.iter().enumerate() {
            write!(f, "{}{line}", if at == 0 { "" } else { "\n" })?;
        }
        Ok(())
    }
}
