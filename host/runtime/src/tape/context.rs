//! Records the clocks and the random numbers of an invocation.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use sha2::{Digest as _, Sha256};
use wasmtime_wasi::{HostMonotonicClock, HostWallClock, WasiCtxBuilder};
use weft_observability::metrics::nanos;
use weft_values::recording::log::new_seed;

use super::Tape;
use weft_engine::clock::MonotonicClock;

const WALL: usize = 0;
const MONOTONIC: usize = 1;

impl Tape {
    /// Gives a guest clocks and random numbers that this tape records. `start_up_began_ns` is the monotonic clock at the
    /// start-up from whose image the guest begins.
    pub(crate) fn configure(self: &Arc<Self>, builder: &mut WasiCtxBuilder, start_up_began_ns: Option<u64>) {
        self.log.lock().start_up_began_ns = start_up_began_ns;
        builder
            .wall_clock(WallClock(self.clone()))
            .monotonic_clock(SteadyClock(self.clone()))
            .secure_random(self.random("secure"))
            .insecure_random(self.random("insecure"))
            .insecure_random_seed(u128::from_le_bytes(self.random("hash").bytes()));
    }

    /// Returns the salt of a new password hash.
    pub(crate) fn salt<const N: usize>(&self) -> [u8; N] {
        let mut random = self.random("salt");
        let mut log = self.log.lock();
        log.salts += 1;
        random.prefix.update(log.salts.to_le_bytes());
        random.bytes()
    }

    fn random(&self, purpose: &str) -> Random {
        let prefix = match self.player() {
            Some(player) => Sha256::new_with_prefix(&player.recorded.seed),
            None => Sha256::new_with_prefix(self.log.lock().seed.get_or_insert_with(new_seed)),
        };
        Random {
            prefix: prefix.chain_update(purpose),
            block: [0; 32],
            position: 0,
        }
    }

    fn note(&self, clock: usize, reading: Duration) -> u64 {
        self.log.lock().add_reading(clock, nanos(reading));
        nanos(reading)
    }
}

struct WallClock(Arc<Tape>);

impl HostWallClock for WallClock {
    fn resolution(&self) -> Duration {
        Duration::from_nanos(1)
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(match self.0.player() {
            Some(player) => player.reading(WALL, player.recorded.at_ms.saturating_mul(1_000_000)),
            None => self
                .0
                .note(WALL, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
        })
    }
}

struct SteadyClock(Arc<Tape>);

impl HostMonotonicClock for SteadyClock {
    fn resolution(&self) -> u64 {
        1
    }

    fn now(&self) -> u64 {
        let now = MonotonicClock::of_host().now();
        match self.0.player() {
            Some(player) => player.reading(MONOTONIC, now),
            None => self.0.note(MONOTONIC, Duration::from_nanos(now)),
        }
    }
}

/// SHA-256 of a secret seed and a counter. The generators of `rand` may change between releases, but recordings must not.
struct Random {
    prefix: Sha256,
    block: [u8; 32],
    /// The number of bytes that were taken.
    position: u64,
}

impl Random {
    fn byte(&mut self) -> u8 {
        let at = (self.position % self.block.len() as u64) as usize;
        if at == 0 {
            self.block = self
                .prefix
                .clone()
                .chain_update(self.position.to_le_bytes())
                .finalize()
                .into();
        }
        self.position += 1;
        self.block[at]
    }

    fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.byte())
    }
}

impl rand::TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_le_bytes(self.bytes()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_le_bytes(self.bytes()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        bytes.fill_with(|| self.byte());
        Ok(())
    }
}
