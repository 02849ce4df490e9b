//! Unix timestamps in whole seconds, for conditions, records and the admin API, and clocks for processor time.

use std::time::{Duration, SystemTime};

/// The seconds from 1970 to `time`; 0 for an earlier time.
pub fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

/// The seconds from 1970 to now.
pub fn seconds_now() -> u64 {
    unix_seconds(SystemTime::now())
}

/// The processor time that this process has used.
pub fn process_cpu_time() -> Duration {
    read(libc::CLOCK_PROCESS_CPUTIME_ID)
}

/// The processor time that this thread has used.
pub fn thread_cpu_time() -> Duration {
    read(libc::CLOCK_THREAD_CPUTIME_ID)
}

// This uses libc because rustix looks for the vDSO at an address that valgrind has unmapped.
fn read(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `clock_gettime` requires a pointer that is valid for writing one `timespec`, and `time` is such a local.
    // If the call fails, `time` keeps its initial zeros.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_whole_seconds_and_no_earlier_times() {
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(1_790_000_000_999);
        assert_eq!(unix_seconds(at), 1_790_000_000);
        assert_eq!(unix_seconds(SystemTime::UNIX_EPOCH - Duration::from_secs(9)), 0);
    }
}
