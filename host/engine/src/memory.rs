//! The process's allocator, and the accounting of guest memory.
//!
//! [`guests`] limits the total memory of all guests. [`restored`] counts idle restored instances. They act as a cache:
//! the host drops them before it denies an invocation a slot or memory. The instances in [`waiting`] give way next.

mod allocator;
pub mod guests;
pub mod restored;
pub mod waiting;

pub use self::allocator::Allocator;
