//! Policies, which decide where requests may go.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::address::is_public;

/// The decision about a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The request is denied.
    Denied,
    /// Only the host's public addresses are allowed.
    Public,
    /// All addresses are allowed: an entry permits private ones for this host.
    Private,
}

/// Decides where one caller's requests may go. The client asks for every request and connection, so the answers may
/// change.
pub trait Policy: Send + Sync {
    /// Decides whether a request may go to `host` (a lower-case name, or an address without brackets).
    fn allows(&self, scheme: &str, host: &str, port: u16) -> Verdict;

    /// Whether the request may go to this address of the host. `named` is true if the verdict was [`Verdict::Private`].
    fn allows_address(&self, _scheme: &str, address: IpAddr, _port: u16, named: bool) -> bool {
        named || is_public(address)
    }

    /// Whether an entry names a host whose verdict is [`Verdict::Public`], and does not just allow all. Only then may a
    /// request go through a proxy, where its address can't be checked.
    fn names_host(&self, _scheme: &str, _host: &str, _port: u16) -> bool {
        false
    }

    /// Whether requests without TLS go to this host by HTTP/2.
    fn speaks_h2c(&self, _host: &str, _port: u16) -> bool {
        false
    }

    /// The name to which connections and lookups are charged. Only callers with the same owner share an HTTP/2 connection, because a slow
    /// reader stalls its other streams.
    fn owner(&self) -> &str {
        ""
    }
}

/// The hosts of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostPattern {
    /// Every host.
    Any,
    /// This name, in lower case.
    Name(String),
    /// All subdomains of this name, in lower case, but not the name itself.
    Below(String),
    /// These addresses, including private ones. This also applies to the addresses of names.
    Addresses(IpNet),
}

/// An entry of an [`AllowList`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allowed {
    /// `http` or `https`; `None` for both.
    pub scheme: Option<String>,
    /// The hosts.
    pub host: HostPattern,
    /// The port; `None` for all ports.
    pub port: Option<u16>,
    /// Whether the host may have addresses that are not public.
    pub private: bool,
}

/// A list of allowed targets. An empty list denies everything.
#[derive(Debug, Clone, Default)]
pub struct AllowList(pub Vec<Allowed>);

impl Allowed {
    fn verdict(&self, scheme: &str, host: &str, port: u16) -> Verdict {
        let scheme_fits = self.scheme.as_deref().is_none_or(|allowed| allowed == scheme);
        if !scheme_fits || self.port.is_some_and(|allowed| allowed != port) {
            return Verdict::Denied;
        }
        let private = self.private || matches!(self.host, HostPattern::Addresses(_));
        let fits = match &self.host {
            HostPattern::Any => true,
            HostPattern::Name(name) => host == name,
            HostPattern::Below(name) => host
                .strip_suffix(name.as_str())
                .is_some_and(|rest| rest.len() > 1 && rest.ends_with('.')),
            HostPattern::Addresses(net) => host.parse().is_ok_and(|address: IpAddr| net.contains(&address)),
        };
        match (fits, private) {
            (false, _) => Verdict::Denied,
            (true, false) => Verdict::Public,
            (true, true) => Verdict::Private,
        }
    }
}

impl Policy for AllowList {
    fn allows(&self, scheme: &str, host: &str, port: u16) -> Verdict {
        let mut best = Verdict::Denied;
        for entry in &self.0 {
            match (entry.verdict(scheme, host, port), best) {
                (Verdict::Private, _) => return Verdict::Private,
                (Verdict::Public, _) => best = Verdict::Public,
                (Verdict::Denied, _) => {}
            }
        }
        best
    }

    fn allows_address(&self, scheme: &str, address: IpAddr, port: u16, named: bool) -> bool {
        named
            || is_public(address)
            || self.0.iter().any(|entry| {
                matches!(entry.host, HostPattern::Addresses(_))
                    && entry.verdict(scheme, &address.to_string(), port) != Verdict::Denied
            })
    }
}

/// Allows every address. For destinations that an operator configures, not a guest.
pub struct AllowAll;

impl Policy for AllowAll {
    fn allows(&self, _: &str, _: &str, _: u16) -> Verdict {
        Verdict::Private
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(host: HostPattern) -> Allowed {
        Allowed {
            scheme: Some("https".to_owned()),
            host,
            port: Some(443),
            private: false,
        }
    }

    #[test]
    fn an_empty_list_allows_nothing() {
        assert_eq!(
            AllowList::default().allows("https", "example.com", 443),
            Verdict::Denied
        );
    }

    #[test]
    fn allow_list_entry_matches_only_its_scheme_host_and_port() {
        let list = AllowList(vec![entry(HostPattern::Name("example.com".to_owned()))]);
        assert_eq!(list.allows("https", "example.com", 443), Verdict::Public);
        for (scheme, host, port) in [
            ("http", "example.com", 443),
            ("https", "www.example.com", 443),
            ("https", "example.com.evil.org", 443),
            ("https", "example.com", 8443),
        ] {
            assert_eq!(
                list.allows(scheme, host, port),
                Verdict::Denied,
                "{scheme} {host} {port}"
            );
        }
    }

    #[test]
    fn wildcard_entry_allows_only_subdomains() {
        let list = AllowList(vec![entry(HostPattern::Below("example.com".to_owned()))]);
        assert_eq!(list.allows("https", "a.b.example.com", 443), Verdict::Public);
        for host in ["example.com", "badexample.com", ".example.com"] {
            assert_eq!(list.allows("https", host, 443), Verdict::Denied, "{host}");
        }
    }

    #[test]
    fn a_private_address_must_be_named() {
        let named = entry(HostPattern::Addresses("10.1.0.0/16".parse().unwrap()));
        let list = AllowList(vec![entry(HostPattern::Any), named]);
        assert_eq!(list.allows("https", "10.1.2.3", 443), Verdict::Private);
        assert_eq!(list.allows("https", "10.2.0.1", 443), Verdict::Public);
        assert!(!list.allows_address("https", "10.2.0.1".parse().unwrap(), 443, false));
        assert!(list.allows_address("https", "10.1.2.3".parse().unwrap(), 443, false));
        assert!(!list.allows_address("https", "10.1.2.3".parse().unwrap(), 80, false));
        assert!(!list.allows_address("http", "10.1.2.3".parse().unwrap(), 443, false));
    }
}
