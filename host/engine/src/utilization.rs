//! Measures how busy this host is.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::{Duration, Instant};

use weft_os::clock::process_cpu_time;

use crate::admission::PoolSlots;

/// Utilization is the average of this many samples, one each second: autoscalers ask every 15 s or so.
const SAMPLES: u32 = 10;

/// Utilization is rounded to a multiple of this percentage, because each change is sent to all hosts.
const STEP: f64 = 5.0;

/// The host's utilization, which is the higher of its processor and slot utilization. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct Utilization(Arc<AtomicU8>);

impl Utilization {
    pub fn percent(&self) -> u8 {
        self.0.load(Relaxed)
    }

    /// Measures the utilization until the future is dropped.
    pub async fn measure(self, slots: PoolSlots, cores: usize) {
        loop {
            let started = Instant::now();
            let used = process_cpu_time();
            let mut of_slots = 0.0;
            for _ in 0..SAMPLES {
                tokio::time::sleep(Duration::from_secs(1)).await;
                of_slots += slots.utilization() / f64::from(SAMPLES);
            }
            let of_cpu = process_cpu_time()
                .saturating_sub(used)
                .div_duration_f64(started.elapsed())
                / cores as f64;
            let percent = (of_cpu.max(of_slots).min(1.0) * 100.0 / STEP).round() * STEP;
            self.0.store(percent as u8, Relaxed);
        }
    }
}
