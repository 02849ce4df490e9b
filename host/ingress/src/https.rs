//! Answers the challenges of a certificate authority, and redirects requests over HTTP to HTTPS.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HOST, LOCATION};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use weft_web::paths::without_port;

use super::answer::{Refusal, refuse};
use super::body::ResponseBody;
use super::forwarded::Peer;
use super::handler::is_host;
use super::tls::{Certificates, canonical_name};

/// A certificate authority requests this path over HTTP, before the host has a valid certificate.
pub const ACME_CHALLENGE: &str = "/.well-known/acme-challenge/";

/// The start of the tokens with which the leader checks that a name leads to the lattice.
pub const PROBE_TOKEN: &str = "weft-probe-";

/// The challenges that hosts answer for a name.
pub enum Challenges {
    /// Any token gets an answer, so that a host need not know of the order.
    All,
    /// Another ACME client may use a route, so only probes and the token of the lattice's open order get an answer.
    OnlyOwn(Option<String>),
}

/// A host's listener for HTTPS.
pub struct HttpsListener {
    /// Its port.
    pub port: u16,
    /// The certificates that it serves.
    pub certificates: Arc<Certificates>,
}

/// The part of the lattice's settings for automatic HTTPS that requests need.
pub struct AutomaticNames {
    /// The digest of the account's key, which completes the answer to a challenge.
    pub thumbprint: String,
    /// The names that get certificates.
    pub challenges: HashMap<String, Challenges>,
    /// Whether HTTP requests are redirected for the names that have a certificate.
    pub redirects_http: bool,
}

/// Decides which requests the host answers itself for the sake of HTTPS.
pub struct HttpsRules {
    /// The host's listener, if it has one.
    pub listener: Option<HttpsListener>,
    /// Whether the host was started with `--redirect-http`.
    pub redirects_all: bool,
    /// Set while automatic HTTPS is enabled.
    pub automatic: ArcSwapOption<AutomaticNames>,
}

impl HttpsRules {
    /// The certificates of the host's listener.
    pub fn certificates(&self) -> Option<&Arc<Certificates>> {
        self.listener.as_ref().map(|listener| &listener.certificates)
    }

    /// The answer to an HTTP-01 challenge (RFC 8555, section 8.3), if `request` is one for a name of the lattice.
    pub(super) fn answer_challenge<B>(
        &self,
        peer: &Peer,
        request: &Request<B>,
    ) -> Option<Response<ResponseBody>> {
        let token = request.uri().path().strip_prefix(ACME_CHALLENGE)?;
        let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if request.method() != Method::GET || token.is_empty() || !token.bytes().all(is_base64url) {
            return None;
        }

        let automatic = self.automatic.load_full()?;
        let name = canonical_name(without_port(authority_of(peer, request)));
        if let Challenges::OnlyOwn(own) = automatic.challenges.get(&name)?
            && own.as_deref() != Some(token)
            && !token.starts_with(PROBE_TOKEN)
        {
            return None;
        }

        Response::builder()
            .header(CONTENT_TYPE, "text/plain")
            .header(CACHE_CONTROL, "no-store")
            .body(ResponseBody::full(
                format!("{token}.{}", automatic.thumbprint).into(),
            ))
            .ok()
    }

    fn redirects<B>(&self, peer: &Peer, request: &Request<B>) -> bool {
        let is_automatic = |certificates: &Arc<Certificates>| {
            self.automatic
                .load()
                .as_ref()
                .is_some_and(|automatic| automatic.redirects_http)
                && certificates.covers(&canonical_name(without_port(authority_of(peer, request))))
        };
        self.redirects_all || self.certificates().is_some_and(is_automatic)
    }

    /// Redirects a request that its client has sent without TLS, if the settings ask for that.
    pub(super) fn check<B>(&self, peer: &Peer, request: &Request<B>) -> Result<(), Refusal> {
        let uri = request.uri();
        if peer.is_secure(request.headers())
            || !self.redirects(peer, request)
            || uri.path().starts_with(ACME_CHALLENGE)
        {
            return Ok(());
        }

        let authority = authority_of(peer, request);
        // A client that has used the default port may have reached this host through a mapping of ports.
        let port = self
            .listener
            .as_ref()
            .map(|listener| listener.port)
            .filter(|port| *port != 443 && authority.ends_with(&own_port(peer)));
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
        Err(match HeaderValue::try_from(location.into_bytes()) {
            Ok(location) => refusal.with(LOCATION, location),
            Err(_) => refusal,
        })
    }
}

/// The host name and the port that the client has asked for.
fn authority_of<'r, B>(peer: &Peer, request: &'r Request<B>) -> &'r str {
    let headers = request.headers();
    let of_proxy = peer
        .forwarded_host(headers)
        .filter(|host| is_host(host.as_bytes()));

    of_proxy
        .or(request.uri().authority().map(|own| own.as_str()))
        .or_else(|| headers.get(HOST)?.to_str().ok())
        .unwrap_or_default()
}

/// The port of the listener that has accepted the connection, with its colon.
fn own_port(peer: &Peer) -> String {
    format!(":{}", peer.own.port_u16().unwrap_or_default())
}
