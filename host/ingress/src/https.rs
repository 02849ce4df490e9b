//! Redirects requests over HTTP to HTTPS.

use std::sync::OnceLock;

use http::header::{HOST, LOCATION};
use http::{HeaderValue, Request, StatusCode};
use weft_web::paths::without_port;

use super::answer::{Refusal, refuse};
use super::forwarded::Peer;
use super::handler::is_host;

/// A certificate authority requests this path over HTTP, before the host has a valid certificate.
const ACME_CHALLENGE: &str = "/.well-known/acme-challenge/";

/// The state of `--redirect-http`.
#[derive(Default)]
pub struct HttpsRedirect {
    /// The port of this host's own listener for HTTPS, if it has one.
    pub(super) port: OnceLock<u16>,
}

impl HttpsRedirect {
    /// Answers a request that its client has sent without TLS.
    pub(super) fn check<B>(&self, peer: &Peer, request: &Request<B>) -> Result<(), Refusal> {
        let (uri, headers) = (request.uri(), request.headers());
        if peer.is_secure(headers) || uri.path().starts_with(ACME_CHALLENGE) {
            return Ok(());
        }
        let of_proxy = peer
            .forwarded_host(headers)
            .filter(|host| is_host(host.as_bytes()));
        let named = || headers.get(HOST)?.to_str().ok();
        let authority = of_proxy
            .or(uri.authority().map(|own| own.as_str()))
            .or_else(named)
            .unwrap_or_default();
        // A client that has used the default port may have reached this host through a mapping of ports.
        let port = self
            .port
            .get()
            .filter(|port| **port != 443 && authority.ends_with(&own_port(peer)));
        let port = port.map_or_else(String::new, |port| format!(":{port}"));
        let path = uri
            .path_and_query()
            .map(|path| path.as_str())
            .filter(|path| path.starts_with('/'));
        let location = format!("https://{}{port}{}", without_port(authority), path.unwrap_or("/"));
        let refusal = refuse(
            StatusCode::PERMANENT_REDIRECT,
            "insecure",
            "this host serves only HTTPS",
        );
        Err(match HeaderValue::try_from(location) {
            Ok(location) => refusal.with(LOCATION, location),
            Err(_) => refusal,
        })
    }
}

/// The port of the listener that has accepted the connection, with its colon.
fn own_port(peer: &Peer) -> String {
    format!(":{}", peer.own.port_u16().unwrap_or_default())
}
