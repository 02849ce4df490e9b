//! The memory of a component's new instances, and writing it back over the pages that an invocation changed.
//!
//! The memory of an instance is a private mapping of zeros and of the component's data. The kernel tells which of its
//! pages have a copy of their own; only those can differ from the mapping. The image holds just the pages that were
//! ever among them.

use std::ops::Range;
use std::sync::{LazyLock, OnceLock};

use weft_observability::metrics::DiscardReason;

use super::faults::{Faults, RanOn};
use crate::platform::{Region, revert_to_mapping, scan_private_pages};

/// Bytes that may be written back at once, and that an idle instance holds at most. With 128 for each thread, that is 1 GiB.
const DIRTY_LEN_MAX: usize = 8 << 20;
/// Ranges that one system call returns.
const RANGES_PER_SCAN: usize = 32;

// SAFETY: `sysconf` has no preconditions.
static PAGE_LEN: LazyLock<usize> = LazyLock::new(|| unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize);

/// The contents of a new instance's memory.
pub(super) struct Image {
    pages: Box<[OnceLock<Page>]>,
}

/// `None` for zeros.
type Page = Option<Box<[u8]>>;

fn page_of(bytes: &[u8]) -> Page {
    bytes.iter().any(|byte| *byte != 0).then(|| bytes.into())
}

impl Image {
    /// Of the memory of an instance that has not run. What instantiation wrote is not in the mapping, so it is copied.
    pub(super) fn of(memory: &[u8]) -> Result<Self, DiscardReason> {
        let page_len = *PAGE_LEN;
        let pages: Box<[_]> = (0..memory.len() / page_len).map(|_| OnceLock::new()).collect();
        let mut dirty = DirtyPages::default();
        dirty.scan(memory)?;
        for number in dirty.numbers() {
            pages[number].get_or_init(|| page_of(&memory[number * page_len..][..page_len]));
        }
        Ok(Self { pages })
    }

    /// Makes the memory of an instance equal to the image, after an invocation. Returns the number of bytes that it wrote.
    ///
    /// # Errors
    /// The memory is then in no defined state.
    pub(super) fn write_to(
        &self,
        memory: &mut [u8],
        dirty: &mut DirtyPages,
        ran_on: RanOn,
    ) -> Result<usize, DiscardReason> {
        let page_len = *PAGE_LEN;
        if memory.len() != self.pages.len() * page_len {
            return Err(DiscardReason::Grown);
        }
        let faults = Faults::after(ran_on);
        if faults.is_none() || faults != dirty.faults {
            dirty.scan(memory)?;
            dirty.faults = faults;
        }
        for number in dirty.numbers() {
            let bytes = &mut memory[number * page_len..][..page_len];
            match self.pages[number].get() {
                Some(Some(page)) => bytes.copy_from_slice(page),
                Some(None) => bytes.fill(0),
                None => {
                    revert_to_mapping(bytes).map_err(|_| DiscardReason::Failed)?;
                    self.pages[number].get_or_init(|| page_of(bytes));
                }
            }
        }
        Ok(dirty.len)
    }
}

/// The pages of one instance's memory that had a private copy at its last scan.
#[derive(Default)]
pub(super) struct DirtyPages {
    numbers: Vec<Range<usize>>,
    /// Their length in bytes.
    len: usize,
    /// Those of the thread that scanned, before it did.
    faults: Option<Faults>,
}

impl DirtyPages {
    fn numbers(&self) -> impl Iterator<Item = usize> {
        self.numbers.iter().cloned().flatten()
    }

    fn scan(&mut self, memory: &[u8]) -> Result<(), DiscardReason> {
        let (page_len, base) = (*PAGE_LEN, memory.as_ptr().addr());
        let mut rest = base..base + memory.len();
        let mut found = [Region::default(); RANGES_PER_SCAN];
        self.numbers.clear();
        self.len = 0;
        while !rest.is_empty() {
            for region in scan_private_pages(&mut rest, &mut found).map_err(|_| DiscardReason::Failed)? {
                let (start, end) = (region.start as usize - base, region.end as usize - base);
                self.len += end - start;
                if self.len > DIRTY_LEN_MAX {
                    return Err(DiscardReason::Dirty);
                }
                self.numbers.push(start / page_len..end / page_len);
            }
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read as _;

    use super::*;
    use crate::restore::faults::tests::here;

    const PAGES: usize = 64;

    /// A memory of zeros that was restored after writes to its first page, until that needed no scan.
    struct Restored {
        memory: &'static mut [u8],
        image: Image,
        dirty: DirtyPages,
    }

    impl Restored {
        fn new() -> Self {
            let (len, ran_on) = (PAGES * *PAGE_LEN, here());
            let (access, flags) = (
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
            );
            // SAFETY: the mapping is new, and is never unmapped.
            let memory = unsafe {
                let start = libc::mmap(std::ptr::null_mut(), len, access, flags, -1, 0);
                assert_ne!(start, libc::MAP_FAILED);
                std::slice::from_raw_parts_mut(start.cast(), len)
            };
            let mut this = Self {
                image: Image::of(memory).unwrap(),
                memory,
                dirty: DirtyPages::default(),
            };
            let is_settled = (0..100).any(|_| {
                // A scan would remove it.
                this.dirty.numbers.push(0..0);
                this.memory[0] = 1;
                this.assert_restored(ran_on);
                this.dirty
                    .numbers
                    .pop_if(|pages| pages.start == pages.end)
                    .is_some()
            });
            assert!(is_settled, "each restore scans");
            this
        }

        fn assert_restored(&mut self, ran_on: RanOn) {
            self.image.write_to(self.memory, &mut self.dirty, ran_on).unwrap();
            assert!(self.memory.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn page_is_restored_when_it_is_first_written_after_it_was_only_read() {
        let mut restored = Restored::new();
        for number in 1..PAGES {
            for _ in 0..4 {
                restored.memory[number * *PAGE_LEN] = 1;
                restored.assert_restored(here());
            }
        }
    }

    #[test]
    fn page_is_restored_when_a_system_call_first_writes_to_it() {
        let mut random = File::open("/dev/urandom").unwrap();
        random.read_exact(&mut [0; 16]).unwrap();
        let mut restored = Restored::new();
        random
            .read_exact(&mut restored.memory[*PAGE_LEN..][..16])
            .unwrap();
        restored.assert_restored(here());
    }

    #[test]
    fn page_is_restored_when_another_thread_first_writes_to_it() {
        let mut restored = Restored::new();
        for number in 1..PAGES {
            let byte = &mut restored.memory[number * *PAGE_LEN];
            std::thread::scope(|scope| {
                scope.spawn(|| *byte = 1);
            });
            restored.assert_restored(RanOn::default());
        }
    }
}
