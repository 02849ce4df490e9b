//! The variant for Unix systems other than Linux. `linux.rs` documents the functions.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Signal, getpid, getppid, kill_process};

use super::Region;

pub const SOCKET_LEN_MAX: usize = 103;
/// macOS reports no hard limit, but refuses a soft limit above its constant `OPEN_MAX`.
pub const OPEN_FILES_MAX: Option<u64> = Some(10_240);
pub const LIMITS_ADDRESS_SPACE: bool = false;

/// How often a process checks whether its parent still runs.
const PARENT_CHECK_EVERY: Duration = Duration::from_millis(500);

pub fn disable_huge_pages() {}

pub fn are_huge_pages_off() -> bool {
    false
}

/// Does nothing, because `nice` would lower the priority of the whole process.
pub fn lower_thread_priority(_niceness: i32) {}

pub fn yield_to_others_when_out_of_memory() {}

/// Starts a thread that polls the parent's process ID, which changes when the parent exits.
pub fn stop_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            std::thread::sleep(PARENT_CHECK_EVERY);
        }
        // A process may always signal itself.
        let _ = kill_process(getpid(), Signal::TERM);
    };
    std::thread::Builder::new()
        .name("weft-parent".to_owned())
        .spawn(watch)?;
    Ok(())
}

pub fn path_of_open_file(file: &File) -> PathBuf {
    format!("/dev/fd/{}", file.as_raw_fd()).into()
}

pub fn is_in_memory(_file: &File) -> bool {
    false
}

pub fn sealed_memory_file(_fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn short_path(_folder: &File, _name: &Path) -> io::Result<PathBuf> {
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!(
            "the path of a socket is limited to {SOCKET_LEN_MAX} bytes on this system; \
             use a data folder with a shorter path"
        ),
    ))
}

pub fn thread_page_faults() -> Option<libc::c_long> {
    None
}

pub fn prepare_page_scan() {}

pub fn revert_to_mapping(_page: &mut [u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn scan_private_pages<'a>(
    _addresses: &mut Range<usize>,
    _found: &'a mut [Region],
) -> io::Result<&'a [Region]> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns `None`, because only Linux reports the processor time of another process in a simple way.
pub fn cpu_time_of(_pid: u32) -> Option<std::time::Duration> {
    None
}
