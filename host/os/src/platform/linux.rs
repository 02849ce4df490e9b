//! The variant for Linux.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::process::{Signal, getpid, getpriority_process, setpriority_process};

use super::Region;

/// The longest path that fits into the address of a Unix socket, in bytes.
pub const SOCKET_LEN_MAX: usize = 107;
/// The highest open-file limit that the system accepts, if that can be lower than the reported hard limit.
pub const OPEN_FILES_MAX: Option<u64> = None;
/// Whether the kernel enforces a limit on the address space of a process.
pub const LIMITS_ADDRESS_SPACE: bool = true;

static PAGEMAP: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/pagemap").ok());

/// Disables transparent huge pages, unless `MIMALLOC_ALLOW_THP=1` is set. Call this when the process starts.
///
/// With huge pages, each allocating thread takes 2 MiB, a guest that changes one byte needs 2 MiB restored, and every
/// restore needs a scan.
pub fn disable_huge_pages() {
    if !matches!(std::env::var("MIMALLOC_ALLOW_THP").as_deref(), Ok("1")) {
        // If the kernel refuses, the host only takes more memory and time.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// Whether transparent huge pages are certainly disabled for this process.
pub fn are_huge_pages_off() -> bool {
    // SAFETY: `prctl` is variadic, and the operation determines how it reads its arguments. `PR_GET_THP_DISABLE` only
    // reads a flag and takes no pointer. It requires four zero arguments, which are passed at full width.
    unsafe { libc::prctl(libc::PR_GET_THP_DISABLE, 0_u64, 0_u64, 0_u64, 0_u64) == 1 }
}

/// Sets the priority of this thread, and of no other, to `niceness` below that of the main thread. If that fails, the thread
/// keeps its priority.
pub fn lower_thread_priority(niceness: i32) {
    // A new thread inherits the niceness of its creator, to which `nice` would add.
    let _ = getpriority_process(Some(getpid())).and_then(|main| setpriority_process(None, main + niceness));
}

/// Asks the kernel to end this process first when memory runs out.
pub fn yield_to_others_when_out_of_memory() {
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

/// Returns a path that reopens `file`, even if another file has replaced it under its name.
pub fn path_of_open_file(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Whether `file` is on a tmpfs.
pub fn is_in_memory(file: &File) -> bool {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

    rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == TMPFS_MAGIC)
}

/// Returns a file that has no name, exists only in memory, and cannot change after `fill` has written it. Its holes take no memory.
///
/// # Errors
/// If the kernel has no memory or no descriptor for it.
pub fn sealed_memory_file(fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<File> {
    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    let file = File::from(memfd_create(
        "weft-image",
        MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING,
    )?);
    fill(&file)?;

    fcntl_add_seals(
        &file,
        SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL,
    )?;
    Ok(file)
}

/// Returns a short path to `name` in the open `folder`. The path is valid while the folder stays open.
///
/// # Errors
/// If the system has no such paths.
pub fn short_path(folder: &File, name: &Path) -> io::Result<PathBuf> {
    Ok(path_of_open_file(folder).join(name))
}

/// The number of page faults that this thread has had.
pub fn thread_page_faults() -> Option<libc::c_long> {
    let mut usage = MaybeUninit::uninit();
    // SAFETY: `getrusage` requires a pointer that is valid for writing one `rusage`, which `usage` provides.
    // `assume_init` runs only if the call returned 0, and the kernel has then filled the whole struct.
    let usage = unsafe {
        (libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr()) == 0).then(|| usage.assume_init())
    }?;
    Some(usage.ru_minflt.wrapping_add(usage.ru_majflt))
}

/// Opens `/proc/self/pagemap` early, before the process can run out of file descriptors.
pub fn prepare_page_scan() {
    LazyLock::force(&PAGEMAP);
}

/// Discards the private copy of a page, so that the page shows the contents of its mapping again. `page` must cover
/// whole pages of a private mapping.
pub fn revert_to_mapping(page: &mut [u8]) -> io::Result<()> {
    if !page.len().is_multiple_of(rustix::param::page_size()) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: `MADV_DONTNEED` changes the contents of the range, so nothing else may reference those bytes. The range
    // stays mapped, and every bit pattern is a valid `u8`, so the call is equivalent to a write through the exclusive
    // borrow. The kernel rejects an unaligned address, and rounds the length up to whole pages, which the check above
    // makes harmless. On a wasmtime upgrade, recheck that a linear memory is still a private mapping of its initial
    // contents.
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

/// Finds the first ranges in `addresses` that have private copies, in RAM or in swap. Advances `addresses` past the
/// scanned part, so the caller repeats the call until `addresses` is empty.
pub fn scan_private_pages<'a>(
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
    // SAFETY: `PAGEMAP_SCAN` requires a pointer to a `pm_scan_arg` whose `vec` points to `vec_len` writable
    // `page_region`s. `ScanArguments` and `Region` have those C layouts, and both `arguments` and `found` are borrowed
    // exclusively during the call. With `flags` at 0, the kernel only reads the page tables of the scanned range.
    let count = unsafe { libc::ioctl(pagemap.as_raw_fd(), PAGEMAP_SCAN, &raw mut arguments) };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    if arguments.walk_end <= arguments.start {
        return Err(io::ErrorKind::InvalidData.into());
    }
    addresses.start = arguments.walk_end as usize;
    Ok(&found[..count])
}

/// The processor time that all threads of the process `pid` have used.
pub fn cpu_time_of(pid: u32) -> Option<std::time::Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name of the program may contain spaces. The times are the 12th and 13th field after it, in hundredths of a second.
    let mut fields = stat
        .rsplit_once(") ")?
        .1
        .split(' ')
        .skip(11)
        .map(str::parse::<u64>);
    Some(std::time::Duration::from_millis(
        10 * (fields.next()?.ok()? + fields.next()?.ok()?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_that_a_lowered_thread_starts_is_not_lowered_twice() {
        fn lowered() -> i32 {
            lower_thread_priority(1);
            getpriority_process(None).unwrap()
        }

        let both = std::thread::spawn(|| (lowered(), std::thread::spawn(lowered).join().unwrap()));
        let (creator, created) = both.join().unwrap();
        assert_eq!(created, creator);
    }
}
