//! Recorded requests, their replay, and rehearsals of releases.

mod across_hosts;
mod rehearsals;
pub(crate) mod replay;
