//! The allocator of the process, and the accounts of what guests may use.
//!
//! [`guests`] limits the memory of all guests together. [`restored`] counts the restored instances that wait, which are
//! dropped before anything is refused.

mod allocator;
pub mod guests;
pub(crate) mod restored;

pub use self::allocator::Allocator;
