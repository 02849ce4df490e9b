//! Pauses between attempts that fail.

use std::time::Duration;

/// Pauses that double from `min` to `max`, with random jitter, so that many clients don't retry at the same moment.
///
/// It only computes the pauses. The caller waits.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    pause: Duration,
}

impl Backoff {
    /// The first pause is `min`, and none is longer than one and a half times `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, pause: min }
    }

    /// The pause before the next attempt: half to one and a half times the current one.
    pub fn next_pause(&mut self) -> Duration {
        self.next_of(0.5..1.5)
    }

    /// Like [`Self::next_pause`], but between zero and the current pause. This spreads out a few clients that compete
    /// for one value the most.
    pub fn next_spread(&mut self) -> Duration {
        self.next_of(0.0..1.0)
    }

    /// The pause before the next attempt without jitter, for code that runs in repeatable simulations.
    pub fn next_exact(&mut self) -> Duration {
        let pause = self.pause;
        self.pause = (pause * 2).min(self.max);
        pause
    }

    fn next_of(&mut self, jitter: std::ops::Range<f64>) -> Duration {
        self.next_exact().mul_f64(rand::random_range(jitter))
    }

    /// Starts again from `min`, after an attempt that succeeded.
    pub fn reset(&mut self) {
        self.pause = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum_until_an_attempt_succeeds() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(100), ms(350));
        for expected in [100, 200, 350, 350] {
            let pause = backoff.next_pause();
            assert!(
                pause >= ms(expected) / 2 && pause < ms(expected) * 3 / 2,
                "{pause:?}"
            );
        }
        backoff.reset();
        assert!(backoff.next_spread() < ms(100));
        assert_eq!(backoff.next_exact(), ms(200));
    }
}
