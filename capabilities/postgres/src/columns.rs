//! Ensures that an unnamed statement still has the columns with which it was described.
//!
//! The server does that for a named statement. For an unnamed one, the client would look up the type of a new column while the
//! rows block the connection, and it does not tell the columns of an empty result. So the connection's stream computes a digest of
//! each description, and fails before the client sees an unexpected one.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher as _};

/// The kind of the message that precedes the description of a statement's columns.
pub(crate) const PARAMETER_DESCRIPTION: u8 = b't';

/// The descriptions that one connection has received, and those that it expects.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    arriving: DefaultHasher,
    /// The digest of the first description since this was emptied.
    pub(crate) first: Option<u64>,
    /// The digests of the next descriptions. `None` accepts any.
    pub(crate) expected: VecDeque<Option<u64>>,
    /// Whether a description has differed. The connection is then unusable.
    pub(crate) have_changed: bool,
}

impl Descriptions {
    /// Takes the next bytes of a description. Returns whether the client may get them.
    pub(crate) fn accept(&mut self, bytes: &[u8], is_end: bool) -> bool {
        // The digest must not depend on how the network splits the message.
        bytes.iter().for_each(|byte| self.arriving.write_u8(*byte));
        if is_end {
            let digest = std::mem::take(&mut self.arriving).finish();
            self.first.get_or_insert(digest);
            self.have_changed |= self
                .expected
                .pop_front()
                .flatten()
                .is_some_and(|expected| expected != digest);
        }
        !self.have_changed
    }
}
