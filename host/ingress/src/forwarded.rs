//! `X-Forwarded-*` headers, which carry the client's address and scheme through proxies.
//!
//! These headers are accepted only from trusted proxies. Values from other peers are removed, so that an actor can
//! trust the headers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::header::FORWARDED;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Networks whose `X-Forwarded-*` headers are trusted.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Trusts the given networks.
    pub fn new(networks: Vec<IpNet>) -> Self {
        Self(networks.into())
    }

    fn trusts(&self, peer: IpAddr) -> bool {
        // A dual-stack socket reports an IPv4 client with an IPv6 address.
        let peer = peer.to_canonical();
        self.0.iter().any(|network| network.contains(&peer))
    }
}

/// The peer of a connection, with the header values to add to its requests. Created once per connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    trusted: bool,
    ip: IpAddr,
    port: u16,
    proxies: TrustedProxies,
    address: HeaderValue,
    address_text: String,
    scheme: HeaderValue,
    /// The address that the client reached, for requests that name no host.
    pub own: Authority,
}

impl Peer {
    /// The other end of the connection.
    pub(super) fn socket(&self) -> SocketAddr {
        (self.ip, self.port).into()
    }

    /// A client at `address`, speaking `scheme` (`http` or `https`) to this host's address `own`.
    pub(super) fn new(
        address: SocketAddr,
        scheme: &'static str,
        own: SocketAddr,
        proxies: &TrustedProxies,
    ) -> Self {
        let port = address.port();
        let address = address.ip();
        let address_text = address.to_canonical().to_string();
        // An address only has characters that are allowed in headers.
        let value = HeaderValue::from_str(&address_text).unwrap_or(HeaderValue::from_static("unknown"));
        Self {
            trusted: proxies.trusts(address),
            port,
            ip: address.to_canonical(),
            proxies: proxies.clone(),
            address: value,
            address_text,
            scheme: HeaderValue::from_static(scheme),
            own: own
                .to_string()
                .parse()
                .unwrap_or_else(|_| Authority::from_static("localhost")),
        }
    }

    /// The peer's address, for logs.
    pub(super) fn address(&self) -> &str {
        &self.address_text
    }

    /// Returns the client's address behind all trusted proxies, or `None` if a proxy reported an invalid address.
    pub(super) fn client(&self, headers: &HeaderMap) -> Option<IpAddr> {
        let lists = headers.get_all(X_FORWARDED_FOR).iter().rev();
        let mut hops = lists.flat_map(|list| list.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = self.ip;
        while self.proxies.trusts(client)
            && let Some(hop) = hops.next()
        {
            let hop = str::from_utf8(hop).ok()?.trim();
            let with_port = |_| hop.parse().map(|address: SocketAddr| address.ip());
            let bare = hop
                .strip_prefix('[')
                .and_then(|hop| hop.strip_suffix(']'))
                .unwrap_or(hop);
            client = bare.parse::<IpAddr>().or_else(with_port).ok()?.to_canonical();
        }
        Some(client)
    }

    /// The host that the client has named to the first proxy, if a trusted proxy has reported it.
    pub(super) fn forwarded_host<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        let list = headers
            .get(X_FORWARDED_HOST)
            .filter(|_| self.trusted)?
            .to_str()
            .ok()?;
        list.split(',').next().map(str::trim)
    }

    /// Whether the client uses https, to this host or to the first proxy.
    pub(crate) fn is_secure(&self, headers: &HeaderMap) -> bool {
        let said = headers
            .get(X_FORWARDED_PROTO)
            .filter(|_| self.trusted)
            .and_then(|value| value.to_str().ok());
        // Each proxy may have added its own scheme; the first one is the client's.
        let first = said.and_then(|list| list.split(',').next());
        let first = first.unwrap_or_default().trim();
        // Traefik names the schemes of WebSockets.
        let is_among = |schemes: [&str; 2]| schemes.iter().any(|scheme| first.eq_ignore_ascii_case(scheme));
        is_among(["https", "wss"]) || !is_among(["http", "ws"]) && self.scheme == "https"
    }

    /// Sets `X-Forwarded-For` and `-Proto`, and keeps what a trusted proxy has set.
    pub(super) fn apply(&self, headers: &mut HeaderMap) {
        if !self.trusted {
            for name in [
                X_FORWARDED_HOST,
                X_FORWARDED_PORT,
                X_FORWARDED_PREFIX,
                X_REAL_IP,
                FORWARDED,
            ] {
                headers.remove(name);
            }
            headers.insert(X_FORWARDED_FOR, self.address.clone());
            headers.insert(X_FORWARDED_PROTO, self.scheme.clone());
            return;
        }
        headers.insert(X_FORWARDED_FOR, self.behind(headers));
        headers
            .entry(X_FORWARDED_PROTO)
            .or_insert_with(|| self.scheme.clone());
    }

    /// Returns `X-Forwarded-For` with this peer appended. An existing list that is not valid text is discarded.
    fn behind(&self, headers: &HeaderMap) -> HeaderValue {
        let mut list = String::new();
        for value in headers.get_all(X_FORWARDED_FOR) {
            let Ok(value) = value.to_str() else {
                return self.address.clone();
            };
            list.push_str(value);
            list.push_str(", ");
        }
        list.push_str(&self.address_text);
        HeaderValue::from_bytes(list.as_bytes()).unwrap_or_else(|_| self.address.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(peer: &str, sent: &[(&'static str, &str)]) -> Vec<(String, String)> {
        let proxies = TrustedProxies::new(vec!["10.0.0.0/8".parse().unwrap()]);
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            headers.append(*name, HeaderValue::from_str(value).unwrap());
        }
        peer_of(peer, &proxies).apply(&mut headers);
        headers
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()))
            .collect()
    }

    fn peer_of(peer: &str, proxies: &TrustedProxies) -> Peer {
        Peer::new(
            SocketAddr::new(peer.parse().unwrap(), 1),
            "http",
            ([127, 0, 0, 1], 80).into(),
            proxies,
        )
    }

    #[test]
    fn scheme_comes_from_x_forwarded_proto_of_trusted_proxies() {
        let proxies = TrustedProxies::new(vec!["10.0.0.0/8".parse().unwrap()]);
        for (peer, said, secure) in [
            ("10.0.0.1", "https", true),
            ("10.0.0.1", "HTTPS", true),
            ("10.0.0.1", "https, http", true),
            ("10.0.0.1", "wss", true),
            ("10.0.0.1", "ws", false),
            ("10.0.0.1", "http", false),
            ("192.0.2.7", "https", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(said));
            let peer = peer_of(peer, &proxies);
            peer.apply(&mut headers);
            assert_eq!(peer.is_secure(&headers), secure, "{said}");
        }
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn ignores_forwarded_headers_of_untrusted_clients() {
        let sent = [
            ("x-forwarded-for", "1.1.1.1"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "bank.example"),
            ("x-real-ip", "1.1.1.1"),
            ("forwarded", "for=1.1.1.1"),
        ];
        let seen = forwarded("192.0.2.7", &sent);
        assert_eq!(
            seen,
            [
                pair("x-forwarded-for", "192.0.2.7"),
                pair("x-forwarded-proto", "http")
            ]
        );
    }

    #[test]
    fn trusted_proxy_is_appended_to_x_forwarded_for() {
        let sent = [
            ("x-forwarded-for", "1.1.1.1"),
            ("x-forwarded-for", "2.2.2.2"),
            ("x-forwarded-proto", "https"),
        ];
        let seen = forwarded("::ffff:10.1.2.3", &sent);
        assert!(
            seen.contains(&pair("x-forwarded-for", "1.1.1.1, 2.2.2.2, 10.1.2.3")),
            "{seen:?}"
        );
        assert!(seen.contains(&pair("x-forwarded-proto", "https")), "{seen:?}");
    }
}
