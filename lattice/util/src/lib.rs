//! Small helpers that both the lattice and the capabilities need: pauses between retries, the causes of errors, and fair
//! shares of budgets.

mod backoff;
pub mod budget;
mod error;

pub use backoff::Backoff;
pub use error::{error_chain, find_cause};
