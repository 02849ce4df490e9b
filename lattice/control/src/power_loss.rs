//! A disk that loses unsynced writes: a `redb::StorageBackend` for crash tests.
//!
//! The disk keeps an image of the synced data and a list of the writes since the last sync. A test can cut the power at
//! any step. After a restart, the disk contains the synced image plus none, all or randomly chosen sectors of the later
//! writes, like a real disk. It does not interpret the stored data.
//!
//! A test runs its work once to count the [`Disk::steps`], then again for each step with [`Disk::cut_power_at`], and
//! checks what a [`Disk::restart`] returns.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};

/// The unit of atomic writes, in bytes. It is smaller than a redb page, so that pages can be torn.
const SECTOR_LEN: usize = 512;

/// How long a test waits for a sync that never comes before it fails.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(10);

/// A disk with a power switch. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Disk(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The data that survives a power failure.
    safe: Vec<u8>,
    /// The data that reads return: `safe` with `unsynced` applied.
    seen: Vec<u8>,
    unsynced: Vec<Write>,
    steps: u64,
    cut_at: Option<u64>,
    syncs_held: bool,
    syncs_waiting: u32,
}

#[derive(Debug)]
enum Write {
    Len(usize),
    Bytes { offset: usize, data: Vec<u8> },
}

/// Selects which unsynced writes survive a restart.
#[derive(Debug, Clone, Copy)]
pub enum Unsynced {
    /// None: they were still in the disk's cache.
    Lost,
    /// All, although they were never synced.
    Kept,
    /// A random choice of sectors, derived from this seed.
    Some(u64),
}

impl Disk {
    /// A disk with `image` on it, which [`Disk::image`] returned.
    pub fn with_image(image: Vec<u8>) -> Self {
        let disk = Self::default();
        {
            let mut state = disk.lock();
            state.seen.clone_from(&image);
            state.safe = image;
        }
        disk
    }

    /// The contents that a reader sees.
    pub fn image(&self) -> Vec<u8> {
        self.lock().seen.clone()
    }

    /// The number of writes, changes of length and syncs so far.
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// Cuts the power when step number `step` begins (the first is 0): that step and all that follows fail.
    pub fn cut_power_at(&self, step: u64) {
        self.lock().cut_at = Some(step);
    }

    /// Restores the power without a restart. This simulates a disk that was full for a while.
    pub fn restore_power(&self) {
        self.lock().cut_at = None;
    }

    /// The disk after a restart: the synced data, and the later writes that `unsynced` selects.
    pub fn restart(&self, unsynced: Unsynced) -> Self {
        let state = self.lock();
        let mut image = state.safe.clone();
        let mut bits = match unsynced {
            Unsynced::Some(seed) => Bits(seed),
            _ => Bits(0),
        };
        let mut keep = || match unsynced {
            Unsynced::Lost => false,
            Unsynced::Kept => true,
            Unsynced::Some(_) => bits.next(),
        };
        for write in &state.unsynced {
            match write {
                Write::Len(len) if keep() => resize(&mut image, *len),
                Write::Len(_) => {}
                Write::Bytes { offset, data } => {
                    for (at, sector) in data.chunks(SECTOR_LEN).enumerate() {
                        if keep() {
                            put(&mut image, offset + at * SECTOR_LEN, sector);
                        }
                    }
                }
            }
        }
        Self::with_image(image)
    }

    /// Blocks every sync until [`Disk::release_syncs`].
    pub fn hold_syncs(&self) {
        self.lock().syncs_held = true;
    }

    /// Lets blocked syncs continue.
    pub fn release_syncs(&self) {
        self.lock().syncs_held = false;
        self.0.changed.notify_all();
    }

    /// Waits on this thread until a sync is blocked. Returns false if none is within ten seconds.
    pub fn wait_for_held_sync(&self) -> bool {
        let none = |state: &mut State| state.syncs_waiting == 0;
        let waited = self
            .0
            .changed
            .wait_while_for(&mut self.lock(), none, SYNC_WAIT_MAX);
        !waited.timed_out()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

impl State {
    fn powered(&self) -> io::Result<()> {
        match self.cut_at {
            Some(step) if self.steps > step => Err(io::Error::other("the power is off")),
            _ => Ok(()),
        }
    }

    /// Counts a step. Returns whether its data may reach the disk, and whether it succeeds: the step at which the power
    /// fails returns an error, but may have written its data.
    fn step(&mut self) -> (bool, io::Result<()>) {
        let reaches = self.powered().is_ok();
        self.steps += 1;
        (reaches, self.powered())
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        let state = self.lock();
        state.powered()?;
        Ok(state.seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.lock();
        state.powered()?;
        let offset = in_memory(offset)?;
        let bytes = state.seen.get(offset..offset + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.lock();
        let len = in_memory(len)?;
        let (reaches, done) = state.step();
        if reaches {
            resize(&mut state.seen, len);
            state.unsynced.push(Write::Len(len));
        }
        Ok(done?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.lock();
        state.step().1?;
        state.syncs_waiting += 1;
        self.0.changed.notify_all();
        self.0.changed.wait_while(&mut state, |state| state.syncs_held);
        state.syncs_waiting -= 1;
        state.powered()?;
        let State { safe, unsynced, .. } = &mut *state;
        for write in unsynced.drain(..) {
            match write {
                Write::Len(len) => resize(safe, len),
                Write::Bytes { offset, data } => put(safe, offset, &data),
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.lock();
        let offset = in_memory(offset)?;
        let (reaches, done) = state.step();
        if reaches {
            put(&mut state.seen, offset, data);
            state.unsynced.push(Write::Bytes {
                offset,
                data: data.to_vec(),
            });
        }
        Ok(done?)
    }
}

/// Resizes `image`. Faster than `Vec::resize`, which writes byte by byte in unoptimized builds.
fn resize(image: &mut Vec<u8>, len: usize) {
    image.truncate(len);
    image.append(&mut vec![0; len - image.len()]);
}

fn put(image: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if image.len() < end {
        resize(image, end);
    }
    image[offset..end].copy_from_slice(data);
}

fn in_memory(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

/// A generator of bits (splitmix64): the same seed gives the same loss.
struct Bits(u64);

impl Bits {
    fn next(&mut self) -> bool {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed >> 63 == 1
    }
}
