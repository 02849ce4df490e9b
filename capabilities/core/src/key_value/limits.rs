//! Limits of a store that is on a server: [`InFlight`] for operations, [`WatchSlots`] for watches.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::KeyValueError;

/// The maximum number of KiB of operations in flight.
const IN_FLIGHT_KIB_MAX: u32 = 64 << 10;
/// The minimum size that is charged for an operation, which allows about a thousand operations in flight.
const OPERATION_KIB_MIN: u32 = 64;

/// Limits the total size of the operations in flight. Operations beyond the limit wait.
pub struct InFlight(Semaphore);

impl Default for InFlight {
    fn default() -> Self {
        Self(Semaphore::new(IN_FLIGHT_KIB_MAX as usize))
    }
}

impl InFlight {
    /// Admits an operation of `bytes` bytes, which is in flight until the permit is dropped. Waits for at most half of
    /// the time until `deadline`: the other half is for the answer.
    ///
    /// # Errors
    /// [`KeyValueError::Overloaded`].
    pub async fn admit(&self, bytes: usize, deadline: Instant) -> Result<SemaphorePermit<'_>, KeyValueError> {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        let kib = kib.clamp(OPERATION_KIB_MIN, IN_FLIGHT_KIB_MAX);
        if let Ok(permit) = self.0.try_acquire_many(kib) {
            return Ok(permit);
        }
        let now = Instant::now();
        let until = now + deadline.saturating_duration_since(now) / 2;
        match timeout_at(until, self.0.acquire_many(kib)).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(KeyValueError::Closed),
            Err(_) => Err(KeyValueError::Overloaded),
        }
    }

    /// Waits until no operation is in flight. The store must already reject new operations.
    pub async fn drained(&self) {
        drop(self.0.acquire_many(IN_FLIGHT_KIB_MAX).await);
    }
}

/// Limits the watches of a store.
pub struct WatchSlots {
    free: Arc<Semaphore>,
    len_max: usize,
}

impl WatchSlots {
    /// Allows `len_max` watches at once.
    pub fn new(len_max: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(len_max)),
            len_max,
        }
    }

    /// Takes a slot, which is released when the permit is dropped. A watch takes its slot before it waits for the
    /// server, because other watches may start in the meantime.
    ///
    /// # Errors
    /// [`KeyValueError::Unavailable`] if none is free.
    pub fn take(&self) -> Result<OwnedSemaphorePermit, KeyValueError> {
        let slot = self.free.clone().try_acquire_owned();
        slot.map_err(|_| {
            KeyValueError::Unavailable(format!("the limit of {} watches is reached", self.len_max))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn operations_take_permits_by_size_and_wait_at_most_half_their_timeout() {
        let in_flight = InFlight::default();
        let deadline = || Instant::now() + Duration::from_secs(2);
        let largest = in_flight.admit(usize::MAX, deadline()).await.unwrap();
        let until = deadline();
        let refused = in_flight.admit(0, until).await.err();
        assert!(matches!(refused, Some(KeyValueError::Overloaded)), "{refused:?}");
        assert!(Instant::now() < until, "no time is left for an answer");
        drop(largest);
        let mut small = Vec::new();
        for _ in 0..1_024 {
            small.push(in_flight.admit(1, deadline()).await.unwrap());
        }
        assert!(in_flight.admit(1, deadline()).await.is_err());
        drop(small);
        in_flight.drained().await;
    }

    #[test]
    fn ended_watch_frees_its_slot() {
        let slots = WatchSlots::new(2);
        let first = slots.take().unwrap();
        let _second = slots.take().unwrap();
        let full = slots.take().unwrap_err().to_string();
        assert!(full.contains("2 watches"), "{full}");
        drop(first);
        assert!(slots.take().is_ok());
    }
}
