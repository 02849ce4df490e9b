//! The signals that ask a process to stop.

use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Signals within this time count as one. Ctrl-C reaches a whole process group, and the program that started the host
/// (npm, `timeout`) passes it on as well.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(500);

/// SIGTERM and SIGINT (Ctrl-C).
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    last: Option<Instant>,
}

impl Signals {
    /// Takes over both signals. Must be called before anything that their default action must not interrupt.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            last: None,
        })
    }

    /// Waits for the next signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
            };
            if self.last.is_none_or(|last| last.elapsed() >= SIGNAL_DEBOUNCE) {
                self.last = Some(Instant::now());
                return name;
            }
        }
    }
}
