//! Patterns of allowed destinations of an actor's requests and connections: `https://api.example.com`,
//! `https://*.example.com:8443`, `http://10.0.0.0/8:8080`, `tcp://10.0.0.7:9000-9009`.
//!
//! Owns the grammar and what a pattern matches. It must not know how names are resolved: the HTTP client checks the
//! resolved address again with [`AllowPattern::names_address`].

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::text::excerpt;

/// The longest host name, in bytes (RFC 1035).
const HOST_LEN_MAX: usize = 253;

const ALL_PORTS: (u16, u16) = (1, u16::MAX);

/// A scheme, a host or range of addresses, and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AllowPattern {
    scheme: Scheme,
    host: Host,
    /// The first and the last port; `None` for the default port of the scheme.
    ports: Option<(u16, u16)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
enum Scheme {
    Http,
    Https,
    /// Both `http` and `https`.
    #[strum(to_string = "*")]
    Any,
    /// HTTP/2 without TLS. Matches requests with the scheme `http`.
    H2c,
    Tcp,
    Udp,
    Redis,
    Rediss,
    #[strum(to_string = "postgres", serialize = "postgresql")]
    Postgres,
}

impl Scheme {
    fn default_port(self) -> Option<u16> {
        match self {
            Self::Http | Self::H2c => Some(80),
            Self::Https => Some(443),
            Self::Redis | Self::Rediss => Some(6379),
            Self::Postgres => Some(5432),
            Self::Any | Self::Tcp | Self::Udp => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Host {
    /// `*`: any name or address. Private addresses are denied unless another pattern names them.
    Any,
    Name(String),
    /// `*.example.com`, stored as `.example.com`. Matches any subdomain, but not `example.com` itself.
    Subdomains(String),
    /// One address or a range of them.
    Net(IpNet),
}

/// A string is not a valid destination pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a valid destination: {expected}; valid examples are https://api.example.com, \
     https://*.example.com:8443 and http://10.0.0.0/8:8080"
)]
pub struct AllowError {
    /// The rejected input, truncated if it is long.
    pub text: String,
    expected: &'static str,
}

impl AllowPattern {
    /// The narrowest pattern that allows requests to a destination; `None` if that is invalid.
    pub fn to(scheme: &str, host: &str, port: Option<u16>) -> Option<Self> {
        let port = port.map_or_else(String::new, |port| format!(":{port}"));
        format!("{scheme}://{host}{port}").parse().ok()
    }

    /// Whether a request with this scheme, host (a name or an address, brackets or not) and port may be made.
    pub fn matches(&self, scheme: &str, host: &str, port: u16) -> bool {
        self.matches_scheme_and_port(scheme, port) && self.matches_host(host)
    }

    /// Whether sockets may connect to `host` on some port, so that its name may be resolved.
    pub fn allows_lookup(&self, host: &str) -> bool {
        self.is_for_sockets() && self.matches_host(host)
    }

    /// Whether the pattern declares that its hosts speak HTTP/2 without TLS.
    pub fn is_h2c(&self) -> bool {
        self.scheme == Scheme::H2c
    }

    /// Whether its host is `*`.
    pub fn is_for_any_host(&self) -> bool {
        self.host == Host::Any
    }

    /// Whether its scheme is `tcp` or `udp`.
    pub fn is_for_sockets(&self) -> bool {
        matches!(self.scheme, Scheme::Tcp | Scheme::Udp)
    }

    fn matches_host(&self, host: &str) -> bool {
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .trim_end_matches('.');
        match (&self.host, host.parse::<IpAddr>()) {
            (Host::Any, _) => true,
            (Host::Net(net), Ok(address)) => contains(net, address),
            (Host::Net(_), Err(_)) | (_, Ok(_)) => false,
            (Host::Name(name), _) => name.eq_ignore_ascii_case(host),
            (Host::Subdomains(suffix), _) => {
                let at = host.len().saturating_sub(suffix.len());
                at > 0 && host.is_char_boundary(at) && host[at..].eq_ignore_ascii_case(suffix)
            }
        }
    }

    /// Whether the pattern lists `address` or a range that contains it. A private address is allowed only if it is
    /// listed.
    pub fn names_address(&self, scheme: &str, address: IpAddr, port: u16) -> bool {
        self.matches_scheme_and_port(scheme, port)
            && matches!(&self.host, Host::Net(net) if contains(net, address))
    }

    /// Whether the pattern names an address or range with addresses that are denied unless they are named:
    /// private, loopback, link-local and the like.
    pub fn names_private(&self) -> bool {
        self.net().is_some_and(|net| {
            let overlap = |range: IpNet| range.contains(&net) || net.contains(&range);
            PRIVATE_V4.iter().any(|r| overlap((*r).into())) || PRIVATE_V6.iter().any(|r| overlap((*r).into()))
        })
    }

    /// The address or range that the pattern names, if it names one.
    pub fn net(&self) -> Option<IpNet> {
        match self.host {
            Host::Net(net) => Some(net),
            _ => None,
        }
    }

    /// The first and the last port that it matches, with any of its schemes.
    fn port_range(&self) -> (u16, u16) {
        let default = self.scheme.default_port().map(|port| (port, port));
        self.ports.or(default).unwrap_or((80, 443))
    }

    /// Whether it matches every host and port that `other` matches, regardless of the schemes.
    pub fn covers(&self, other: &Self) -> bool {
        let (first, last) = self.port_range();
        let (other_first, other_last) = other.port_range();
        let covers_host = match (&self.host, &other.host) {
            (Host::Any, _) => true,
            (Host::Net(net), Host::Net(other)) => net.contains(other),
            (Host::Name(name), Host::Name(other)) => name == other,
            (Host::Subdomains(suffix), Host::Name(other) | Host::Subdomains(other)) => {
                other.ends_with(suffix)
            }
            _ => false,
        };
        covers_host && first <= other_first && other_last <= last
    }

    /// Its host and ports, without the scheme: `db.internal:5432`.
    pub fn server_text(&self) -> String {
        let explicit = Self {
            scheme: Scheme::Tcp,
            host: self.host.clone(),
            ports: Some(self.port_range()),
        };
        explicit.to_string().trim_start_matches("tcp://").to_owned()
    }

    fn matches_scheme_and_port(&self, scheme: &str, port: u16) -> bool {
        let Ok(scheme) = scheme.parse::<Scheme>() else {
            return false;
        };
        let is_of_scheme = match self.scheme {
            Scheme::Any => matches!(scheme, Scheme::Http | Scheme::Https),
            Scheme::H2c => scheme == Scheme::Http,
            own => own == scheme,
        };
        is_of_scheme
            && match self.ports {
                Some((first, last)) => (first..=last).contains(&port),
                None => scheme.default_port() == Some(port),
            }
    }
}

/// Whether a range contains an address. IPv4 ranges also contain their mapped and translated (NAT64) IPv6 addresses.
fn contains(net: &IpNet, address: IpAddr) -> bool {
    let within = match address {
        IpAddr::V6(v6) if let [0, 0x64, 0xff, 0x9b, 0, 0, 0, 0, 0, 0, 0, 0, v4 @ ..] = v6.octets() => {
            v4.into()
        }
        _ => address.to_canonical(),
    };
    net.contains(&address) || net.contains(&within)
}

/// Ranges that are not the public internet (RFC 6890).
const PRIVATE_V4: &[Ipv4Net] = &[
    Ipv4Net::new_assert(Ipv4Addr::new(0, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 0, 0, 0), 24),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];
const PRIVATE_V6: &[Ipv6Net] = &[
    // The unspecified address, loopback, and IPv4-compatible, IPv4-mapped and translated (NAT64) addresses.
    Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 64),
    Ipv6Net::new_assert(Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 32),
    // Tunnels (Teredo and 6to4), whose addresses contain an IPv4 address.
    Ipv6Net::new_assert(Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0), 32),
    Ipv6Net::new_assert(Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0), 16),
    Ipv6Net::new_assert(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7),
    Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 9),
    Ipv6Net::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8),
];

/// Whether `text` is a host name: DNS labels separated by dots. Underscores are allowed because container names contain
/// them.
pub(crate) fn is_host_name(text: &str) -> bool {
    let label = |l: &str| {
        let inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        (1..=63).contains(&l.len()) && l.bytes().all(inner) && !l.starts_with('-') && !l.ends_with('-')
    };
    text.len() <= HOST_LEN_MAX && text.split('.').all(label)
}

impl FromStr for AllowPattern {
    type Err = AllowError;

    fn from_str(text: &str) -> Result<Self, AllowError> {
        let error = |expected| AllowError {
            text: excerpt(text),
            expected,
        };

        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| error("expected SCHEME://HOST[:PORT]"))?;
        let scheme: Scheme = scheme.parse().map_err(|_| {
            error("expected the scheme http, https, * (both), h2c, tcp, udp, redis, rediss or postgres")
        })?;

        // IPv6 addresses are in brackets, and have colons themselves.
        let port_at = rest.rfind(':').filter(|at| !rest[*at..].contains(']'));
        let (host, ports) = match port_at {
            Some(at) => match ports_of(&rest[at + 1..]) {
                None => {
                    return Err(error(
                        "expected a port from 1 to 65535, a port range such as 8000-8099, or * for \
                    any port",
                    ));
                }
                ports => (&rest[..at], ports),
            },
            None if matches!(scheme, Scheme::Tcp | Scheme::Udp) => {
                return Err(error(
                    "tcp and udp destinations require \
                a port",
                ));
            }
            None => (rest, None),
        };

        Ok(Self {
            scheme,
            host: host_of(host).map_err(error)?,
            ports: ports.filter(|_| ports != scheme.default_port().map(|port| (port, port))),
        })
    }
}

fn ports_of(text: &str) -> Option<(u16, u16)> {
    if text == "*" {
        return Some(ALL_PORTS);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = first.parse().ok()?;
    let last = last.parse().ok()?;
    (1..=last).contains(&first).then_some((first, last))
}

fn host_of(text: &str) -> Result<Host, &'static str> {
    const RANGE: &str = "expected a CIDR range whose host bits are zero, without a URL path";
    const PATH: &str = "only a port may follow the host, not a path";

    if text == "*" {
        return Ok(Host::Any);
    }

    let (address, prefix) = match text.split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse::<u8>().map_err(|_| PATH)?)),
        None => (text, None),
    };
    let address = match address.strip_prefix('[') {
        Some(v6) => {
            let v6 = v6.strip_suffix(']').and_then(|a| a.parse::<Ipv6Addr>().ok());
            Some(IpAddr::V6(v6.ok_or("expected an IPv6 address in brackets")?))
        }
        None => address.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
    };

    match (address, prefix) {
        (Some(address), None) => Ok(Host::Net(address.into())),
        (Some(address), Some(prefix)) => match IpNet::new(address, prefix) {
            Ok(net) if net.trunc() == net => Ok(Host::Net(net)),
            _ => Err(RANGE),
        },
        (None, Some(_)) => Err(PATH),
        (None, None) => {
            let name = text.trim_prefix("*.");
            // Some resolvers read `1.2.3` and `0x7f.1` as addresses.
            let number = name
                .rsplit('.')
                .next()
                .is_some_and(|l| l.starts_with(|c: char| c.is_ascii_digit()));
            if !is_host_name(name) || number {
                Err("expected a host name (in Punycode if it is not ASCII), *.DOMAIN or an IP address")
            } else if name.len() < text.len() {
                Ok(Host::Subdomains(format!(".{}", name.to_ascii_lowercase())))
            } else {
                Ok(Host::Name(name.to_ascii_lowercase()))
            }
        }
    }
}

impl TryFrom<String> for AllowPattern {
    type Error = AllowError;

    fn try_from(text: String) -> Result<Self, AllowError> {
        text.parse()
    }
}

impl From<AllowPattern> for String {
    fn from(pattern: AllowPattern) -> Self {
        pattern.to_string()
    }
}

impl fmt::Display for AllowPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.scheme)?;
        match &self.host {
            Host::Any => f.write_str("*")?,
            Host::Name(name) => f.write_str(name)?,
            Host::Subdomains(suffix) => write!(f, "*{suffix}")?,
            Host::Net(net) => {
                match net.addr() {
                    IpAddr::V4(v4) => write!(f, "{v4}")?,
                    IpAddr::V6(v6) => write!(f, "[{v6}]")?,
                }
                if net.prefix_len() < net.max_prefix_len() {
                    write!(f, "/{}", net.prefix_len())?;
                }
            }
        }
        match self.ports {
            None => Ok(()),
            Some(ALL_PORTS) => f.write_str(":*"),
            Some((first, last)) if first == last => write!(f, ":{first}"),
            Some((first, last)) => write!(f, ":{first}-{last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(text: &str) -> AllowPattern {
        text.parse().unwrap()
    }

    #[test]
    fn address_of_nat64_is_named_by_the_ipv4_address_within() {
        let names =
            |address: &str| pattern("http://10.0.0.0/8").names_address("http", address.parse().unwrap(), 80);
        assert!(names("64:ff9b::10.1.2.3") && !names("64:ff9b::127.0.0.1") && !names("64:ff9b:1::10.1.2.3"));
    }

    #[test]
    fn pattern_allows_only_its_own_scheme_and_ports() {
        for (text, allowed, denied) in [
            ("*://a.example:*", ("https", 1), ("tcp", 443)),
            ("h2c://a.example:50051", ("http", 50051), ("https", 50051)),
            ("tcp://a.example:80", ("tcp", 80), ("http", 80)),
            ("udp://a.example:53", ("udp", 53), ("tcp", 53)),
            ("tcp://a.example:10-12", ("tcp", 12), ("tcp", 13)),
            ("rediss://a.example", ("rediss", 6379), ("redis", 6379)),
            ("postgres://a.example", ("postgres", 5432), ("postgres", 5433)),
        ] {
            let pattern: AllowPattern = text.parse().unwrap();
            assert_eq!(pattern.to_string(), text);
            assert!(pattern.matches(allowed.0, "a.example", allowed.1), "{text}");
            assert!(!pattern.matches(denied.0, "a.example", denied.1), "{text}");
        }
        for text in ["tcp://a.example", "tcp://a.example:2-1", "udp://a.example:0-1"] {
            assert!(text.parse::<AllowPattern>().is_err(), "{text}");
        }
    }

    #[test]
    fn allow_pattern_matches_its_host_on_the_schemes_default_port() {
        let api = pattern("https://api.example.com");
        assert!(
            api.matches("https", "API.example.com", 443) && api.matches("https", "api.example.com.", 443)
        );
        assert!(
            !api.matches("http", "api.example.com", 80) && !api.matches("https", "api.example.com", 8443)
        );
        assert!(
            !api.matches("https", "evil-api.example.com", 443) && !api.matches("https", "example.com", 443)
        );
        let any = pattern("*://api.example.com");
        assert!(any.matches("http", "api.example.com", 80) && any.matches("https", "api.example.com", 443));
        assert!(!any.matches("http", "api.example.com", 443) && !any.matches("ftp", "api.example.com", 80));
    }

    #[test]
    fn wildcard_host_matches_subdomains_but_not_the_domain() {
        let below = pattern("https://*.example.com:8443");
        assert!(below.matches("https", "a.b.example.com", 8443));
        assert!(
            !below.matches("https", "example.com", 8443) && !below.matches("https", ".example.com", 8443)
        );
        assert!(!below.matches("https", "badexample.com", 8443));
        assert!(!pattern("https://*.example.com").matches("https", "日本example.com", 443));
    }

    #[test]
    fn address_range_matches_the_addresses_in_it() {
        let range = pattern("http://10.0.0.0/8:8080");
        assert!(range.matches("http", "10.1.2.3", 8080) && !range.matches("http", "11.0.0.1", 8080));
        assert!(range.matches("http", "[::ffff:10.1.2.3]", 8080));
        assert!(range.names_address("http", "10.1.2.3".parse().unwrap(), 8080));
        assert!(!range.names_address("http", "10.1.2.3".parse().unwrap(), 80));
        assert!(!pattern("http://*").names_address("http", "10.1.2.3".parse().unwrap(), 80));
        assert!(pattern("http://[fd00::]/8").matches("http", "[fd00::1]", 80));
        assert!(pattern("http://[::1]:9000").matches("http", "::1", 9000));
        assert!(!pattern("http://localhost").matches("http", "127.0.0.1", 80));
    }

    #[test]
    fn patterns_of_private_addresses_are_recognized() {
        for text in [
            "http://127.0.0.1:9000",
            "http://10.0.0.0/8",
            "http://0.0.0.0/0",
            "http://[::1]",
            "http://169.254.169.254",
            "http://[::ffff:10.0.0.1]",
        ] {
            assert!(pattern(text).names_private(), "{text}");
        }
        for text in [
            "http://8.8.8.8",
            "http://[2606:4700::1111]",
            "http://localhost",
            "https://*",
        ] {
            assert!(!pattern(text).names_private(), "{text}");
        }
    }

    #[test]
    fn equivalent_allow_patterns_have_one_canonical_text() {
        for (text, canonical) in [
            ("https://API.example.com:443", "https://api.example.com"),
            ("http://10.0.0.1/32", "http://10.0.0.1"),
            ("http://[fd00:0::]/8:80", "http://[fd00::]/8"),
            ("*://*", "*://*"),
            ("*://a.example:443", "*://a.example:443"),
        ] {
            assert_eq!(pattern(text).to_string(), canonical);
            assert_eq!(pattern(canonical), pattern(text));
        }
    }

    #[test]
    fn ambiguous_allow_patterns_are_refused() {
        for text in [
            "",
            "api.example.com",
            "ftp://a",
            "https://",
            "https://a:0",
            "https://a:70000",
            "https://a:",
            "https://a/b",
            "https://a/",
            "https://user@a",
            "https://*a.example",
            "https://a.*.example",
            "https://::1",
            "https://[::1",
            "https://[::1]x",
            "http://10.0.0.1/8",
            "http://10.0.0.0/33",
            "https://exämple.com",
            "http://127.1",
            "http://0x7f.1",
            "HTTPS://a",
        ] {
            assert!(text.parse::<AllowPattern>().is_err(), "{text} was accepted");
        }
    }

    proptest! {
        #[test]
        fn parsing_any_allow_pattern_never_panics_and_accepted_ones_round_trip(text in "(https?|\\*)://\\PC{0,12}|\\PC{0,20}", host in any::<String>()) {
            if let Ok(pattern) = text.parse::<AllowPattern>() {
                pattern.matches("https", &host, 443);
                prop_assert_eq!(pattern.to_string().parse::<AllowPattern>().unwrap(), pattern);
            }
        }
    }
}
