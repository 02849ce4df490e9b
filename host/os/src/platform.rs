//! Linux-specific system calls, with fallbacks for other Unix systems such as macOS.
//!
//! Both variants define the same functions, which are documented in `linux`. On other systems, every invocation gets a
//! new instance instead of a restored instance, and busy guests keep their normal priority. Code that only reads
//! `/proc` and tolerates its absence, such as [`weft_engine::system`], needs no fallback.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub use self::portable::*;

/// A range of addresses, in the layout of `struct page_region` of Linux.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct Region {
    pub start: u64,
    pub end: u64,
    categories: u64,
}
