//! Connects panics and the crates `log` and `tracing` to the host.

#[cfg(feature = "log")]
mod logger;
#[cfg(feature = "tracing")]
mod subscriber;
#[cfg(feature = "tracing")]
mod telemetry;

use std::sync::Once;

use crate::report;

/// Installs the hook for panics, the logger and the subscriber. Further calls do nothing.
pub fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            report::uncaught(
                "panic",
                panic.payload_as_str().unwrap_or("no message"),
                panic.location(),
            );
        }));
        #[cfg(feature = "log")]
        logger::install();
        #[cfg(feature = "tracing")]
        subscriber::install();
    });
}
