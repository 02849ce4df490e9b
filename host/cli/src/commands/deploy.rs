//! The commands that change what is deployed.

pub(crate) mod apply;
pub(crate) mod artifacts;
pub(crate) mod delete;
mod hosts;
pub(crate) mod link;
pub(crate) mod plan;
pub(crate) mod push;
mod pushed;
pub(crate) mod revision;
pub(crate) mod rollout;
pub(crate) mod secret;
