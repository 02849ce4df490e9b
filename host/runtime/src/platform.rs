//! The system calls that only Linux has, with fallbacks for other Unix systems such as macOS.
//!
//! Both variants have the same functions, which `linux` documents. Without Linux, instances are created anew instead of
//! being restored, and busy guests keep their normal priority. Code that only reads `/proc` and can do without it, such
//! as [`crate::system`], needs no fallback.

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
pub(crate) struct Region {
    pub(crate) start: u64,
    pub(crate) end: u64,
    categories: u64,
}
