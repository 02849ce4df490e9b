//! Small helpers that both the lattice and the capabilities need: pauses between retries, and the causes of errors.

mod backoff;
mod error;

pub use backoff::Backoff;
pub use error::{error_chain, find_cause};
