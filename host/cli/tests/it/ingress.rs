//! How a host serves HTTP: protocols, responses and the options of routes.

mod answers;
mod certificates;
mod http;
mod long_requests;
pub(crate) mod web;
