//! External providers, which are processes that hosts call over NATS.

pub(crate) mod custom;
mod mqtt;
mod processes;
