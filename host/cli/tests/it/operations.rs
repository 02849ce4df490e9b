//! The procedures of the manual for operators, run as they are written.

mod procedures;
pub(crate) mod runbooks;
