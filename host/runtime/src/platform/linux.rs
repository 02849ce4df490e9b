//! The variant for Linux.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::process::Signal;

use super::Region;

/// The longest path that fits into the address of a Unix socket, in bytes.
pub const SOCKET_LEN_MAX: usize = 107;
/// The highest limit on open files that the system accepts, if the hard limit does not say so.
pub(crate) const OPEN_FILES_MAX: Option<u64> = None;
/// Whether the kernel enforces a limit on the address space of a process.
pub(crate) const LIMITS_ADDRESS_SPACE: bool = true;

static PAGEMAP: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/pagemap").ok());

/// Turns huge pages off, which must happen when the process starts. With them, each thread that allocates takes 2 MiB, a
/// guest that changes one byte has as much restored, and each restore needs a scan. If mimalloc's own variable allows
/// them, the system decides.
pub fn disable_huge_pages() {
    if !matches!(std::env::var("MIMALLOC_ALLOW_THP").as_deref(), Ok("1")) {
        // If the kernel refuses, the host only takes more memory and time.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// Whether this process is sure to get no huge pages.
pub(crate) fn are_huge_pages_off() -> bool {
    // SAFETY: this operation takes no pointer.
    unsafe { libc::prctl(libc::PR_GET_THP_DISABLE, 0_u64, 0_u64, 0_u64, 0_u64) == 1 }
}

/// Lowers the priority of this thread, and of no other. If that fails, the thread keeps its priority.
pub fn lower_thread_priority(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

/// Asks the kernel to end this process first when memory runs out.
pub(crate) fn yield_to_others_when_out_of_memory() {
    // A container may forbid this. The kernel then chooses by size.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
}

/// Arranges that this process gets SIGTERM when its parent ends.
///
/// # Errors
/// If the system refuses.
pub fn stop_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(
        Signal::TERM,
    ))?)
}

/// A path that opens `file` again, even if its name has been given to another file.
pub(crate) fn path_of_open_file(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// A short path of `name` in an open `folder`. It is valid while the folder is open.
///
/// # Errors
/// If the system has no such paths.
pub fn short_path(folder: &File, name: &Path) -> io::Result<PathBuf> {
    Ok(path_of_open_file(folder).join(name))
}

/// The number of page faults that this thread has had.
pub(crate) fn thread_page_faults() -> Option<libc::c_long> {
    let mut usage = MaybeUninit::uninit();
    // SAFETY: the kernel fills `usage` if it returns 0.
    let usage = unsafe {
        (libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr()) == 0).then(|| usage.assume_init())
    }?;
    Some(usage.ru_minflt.wrapping_add(usage.ru_majflt))
}

/// Opens the file that is scanned, while the process is sure to have a descriptor for it.
pub(crate) fn prepare_page_scan() {
    LazyLock::force(&PAGEMAP);
}

/// Drops the private copy of a page.
pub(crate) fn revert_to_mapping(page: &mut [u8]) -> io::Result<()> {
    // SAFETY: on a private mapping this is a write to the page, which is borrowed exclusively and stays mapped.
    match unsafe { libc::madvise(page.as_mut_ptr().cast(), page.len(), libc::MADV_DONTNEED) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// `struct pm_scan_arg` of Linux.
#[repr(C)]
#[derive(Default)]
struct ScanArguments {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

const PAGEMAP_SCAN: libc::Ioctl = libc::_IOWR::<ScanArguments>(b'f' as u32, 16);
const PAGE_IS_FILE: u64 = 1 << 2;
const PAGE_IS_PRESENT: u64 = 1 << 3;
const PAGE_IS_SWAPPED: u64 = 1 << 4;
const PAGE_IS_PFNZERO: u64 = 1 << 5;

/// The first ranges of `addresses` that have private copies, in memory or in swap. Removes what it has looked at.
pub(crate) fn scan_private_pages<'a>(
    addresses: &mut Range<usize>,
    found: &'a mut [Region],
) -> io::Result<&'a [Region]> {
    let pagemap = PAGEMAP.as_ref().ok_or(io::ErrorKind::Unsupported)?;
    let mut arguments = ScanArguments {
        size: size_of::<ScanArguments>() as u64,
        start: addresses.start as u64,
        end: addresses.end as u64,
        vec: found.as_mut_ptr().expose_provenance() as u64,
        vec_len: found.len() as u64,
        category_inverted: PAGE_IS_FILE | PAGE_IS_PFNZERO,
        category_mask: PAGE_IS_FILE | PAGE_IS_PFNZERO,
        category_anyof_mask: PAGE_IS_PRESENT | PAGE_IS_SWAPPED,
        ..ScanArguments::default()
    };
    // SAFETY: the kernel writes only to `arguments` and to `found`, which have the layouts and the length that it is told.
    let count = unsafe { libc::ioctl(pagemap.as_raw_fd(), PAGEMAP_SCAN, &raw mut arguments) };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    if arguments.walk_end <= arguments.start {
        return Err(io::ErrorKind::InvalidData.into());
    }
    addresses.start = arguments.walk_end as usize;
    Ok(&found[..count])
}
