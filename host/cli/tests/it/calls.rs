//! Calls from actor to actor, on one host and between hosts, and the options of their links.

mod comparison;
mod exchanges;
pub(crate) mod http_client;
mod http_links;
mod injected_faults;
mod interfaces;
mod link_names;
pub(crate) mod link_options;
mod local;
mod proxies;
mod resilience;
mod retries;
mod room;
mod scope;
mod timeouts;
mod under_load;
