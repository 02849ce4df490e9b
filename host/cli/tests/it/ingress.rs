//! How a host serves HTTP: protocols, responses and the options of routes.

mod answers;
mod http;
pub(crate) mod web;
