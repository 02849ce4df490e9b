//! The processes of external providers that a host starts. The control plane decides when they start and end.

pub mod child;
pub mod output;
pub mod serving;
