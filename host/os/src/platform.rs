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

/// Whether [`thread_page_faults`] counts the first write to each page.
pub fn counts_page_faults() -> bool {
    // Every running thread has had page faults. A count of 0 means that a sandbox emulates Linux without counting.
    static COUNTS: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
        are_huge_pages_off() && thread_page_faults().is_some_and(|count| count > 0)
    });
    *COUNTS
}
