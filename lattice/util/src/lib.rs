//! Small helpers that several crates need: pauses between retries, the causes of errors, fair
//! shares of budgets, locks by name, and the signals that stop a process.

mod backoff;
pub mod budget;
mod error;
mod locks;
mod signals;

pub use backoff::Backoff;
pub use error::{error_chain, find_cause};
pub use locks::Locks;
pub use signals::Signals;
