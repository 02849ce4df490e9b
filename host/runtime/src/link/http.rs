//! The destinations to which an actor may connect.

use std::net::SocketAddr;
use std::sync::Arc;

use weft_compose::AllowPattern;
use weft_http::HttpClient;

/// The destinations that an actor's requests may have, and the client that sends them.
#[derive(Clone)]
pub struct HttpLink {
    /// The client of the host.
    pub client: HttpClient,
    /// The allowed destinations.
    pub allow: Arc<[AllowPattern]>,
}

impl HttpLink {
    /// Whether a pattern matches a destination.
    pub(crate) fn lists(&self, scheme: &str, host: &str, port: u16) -> bool {
        self.allow
            .iter()
            .any(|pattern| pattern.matches(scheme, host, port))
    }

    /// Whether an address of a listed host is public, or listed itself.
    pub(crate) fn may_reach(&self, scheme: &str, address: SocketAddr) -> bool {
        weft_http::address::is_public(address.ip())
            || self
                .allow
                .iter()
                .any(|pattern| pattern.names_address(scheme, address.ip(), address.port()))
    }
}
