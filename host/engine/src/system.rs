//! Reads the limits that the kernel sets for this process.
//!
//! This module reads `/proc`, and [`weft_os::cgroup`] reads the limits of cgroups. Neither makes decisions:
//! [`crate::engine`] sizes its pool from these facts, and `weft doctor` explains them. On a system without `/proc`, the
//! facts are `None`.

use std::path::Path;

use weft_os::cgroup::Cgroups;
use weft_os::platform;

/// Facts that the engine's pool and the ingress depend on, read once at start.
#[derive(Debug, Clone, serde::Serialize)]
pub struct SystemFacts {
    /// Processors that this process may use.
    pub cpus: usize,
    /// `vm.max_map_count`: memory mappings that one process may have.
    pub max_map_count: Option<u64>,
    /// Whether a page of this process can be written to swap. `None` if it could not be found out.
    pub may_swap: Option<bool>,
    /// Whether the kernel can list dirty pages (`PAGEMAP_SCAN`, Linux 6.7).
    pub pagemap_scan: bool,
    /// `vm.overcommit_memory`; 2 refuses the pool's reservations.
    pub overcommit_memory: Option<u64>,
    /// The soft limit on open files; see [`raise_open_files`].
    pub open_files: Option<u64>,
    /// Bytes of memory that this process can use: the machine's, or the lowest limit of its cgroups if that is lower.
    pub memory: Option<u64>,
    /// The kernel's release, in the format of `uname -r`.
    pub kernel: Option<String>,
}

impl SystemFacts {
    /// Reads them from the running kernel. A fact that can't be read is `None`, never a guess.
    pub fn read() -> Self {
        Self {
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            max_map_count: read_number("/proc/sys/vm/max_map_count"),
            may_swap: may_swap(),
            pagemap_scan: wasmtime::PoolingAllocationConfig::is_pagemap_scan_available(),
            overcommit_memory: read_number("/proc/sys/vm/overcommit_memory"),
            open_files: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
            memory: memory(),
            kernel: read_line("/proc/sys/kernel/osrelease"),
        }
    }
}

/// Raises the soft limit on open files to the hard limit, which is usually much higher. Each connection needs a file.
pub fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this fails, the limit stays as it was, and the report shows it.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: [maximum, platform::OPEN_FILES_MAX].into_iter().flatten().min(),
            maximum,
        },
    );
}

fn memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().trim_end_matches(" kB").parse().ok()?;
    let machine = kib * 1024;
    let bounds = Cgroups::of_this_process().memory_bounds();
    Some(bounds.iter().map(|bound| bound.limit).fold(machine, u64::min))
}

/// Whether a page of this process can currently be written to swap.
pub fn may_swap() -> Option<bool> {
    let swaps = std::fs::read_to_string("/proc/swaps").ok()?;
    if swap_devices(&swaps) == 0 {
        return Some(false);
    }
    // A cgroup that allows no swap has the same effect as no swap device.
    Some(!Cgroups::of_this_process().forbid_swap())
}

/// Number of devices in the text of `/proc/swaps`, whose first line is a heading.
fn swap_devices(swaps: &str) -> usize {
    swaps
        .lines()
        .skip(1)
        .filter(|line| !line.trim().is_empty())
        .count()
}

fn read_line(path: impl AsRef<Path>) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    Some(text.trim().to_owned())
}

fn read_number(path: impl AsRef<Path>) -> Option<u64> {
    read_line(path)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_swap_devices_below_the_heading() {
        let heading = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n";
        assert_eq!(swap_devices(heading), 0);
        assert_eq!(
            swap_devices(&format!("{heading}/dev/vdb partition 1048572 0 -2\n")),
            1
        );
    }
}
