//! The pool of idle connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connect::Sender;

/// The maximum number of idle connections to one host.
const IDLE_PER_HOST_MAX: usize = 16;
/// The maximum number of hosts with idle connections.
const HOSTS_MAX: usize = 128;
/// How long an idle connection stays in the pool. Many servers close it after 60 s.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The target of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) tls: bool,
    /// A lower-case name, or an address (with brackets for IPv6).
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether it speaks HTTP/2 without TLS.
    pub(crate) is_h2c: bool,
}

impl Key {
    /// Whether a proxy must tunnel the connection instead of forwarding requests.
    pub(crate) fn needs_tunnel(&self) -> bool {
        self.tls || self.is_h2c
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    /// The host without the brackets of an IPv6 address.
    pub(crate) fn bare_host(&self) -> &str {
        let inner = self
            .host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        inner.unwrap_or(&self.host)
    }

    /// The address, if the host is one.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.bare_host().parse().ok()
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self) -> String {
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => self.host.clone(),
            (_, port) => format!("{}:{port}", self.host),
        }
    }
}

/// A connection and its remote address.
pub(crate) struct Connection {
    pub(crate) sender: Sender,
    pub(crate) peer: IpAddr,
}

#[derive(Default)]
pub(crate) struct Pool(Mutex<HashMap<Key, Vec<(Instant, Connection)>>>);

impl Pool {
    /// Returns an open connection whose address this caller may use.
    pub(crate) fn take(&self, key: &Key, allows: impl Fn(IpAddr) -> bool) -> Option<Connection> {
        let mut hosts = self.0.lock();
        let idle = hosts.get_mut(key)?;
        let now = Instant::now();
        idle.retain(|(until, connection)| *until > now && !connection.sender.is_closed());
        let fits = |(_, kept): &(Instant, Connection)| allows(kept.peer);
        let at = idle.iter().rposition(fits)?;
        match &idle[at].1.sender {
            // An HTTP/2 connection is shared, so it stays in the pool and its idle time restarts.
            Sender::Http2(sender) => {
                let taken = Connection {
                    sender: Sender::Http2(sender.clone()),
                    peer: idle[at].1.peer,
                };
                idle[at].0 = now + IDLE_MAX;
                Some(taken)
            }
            Sender::Http1(_) => Some(idle.swap_remove(at).1),
        }
    }

    pub(crate) fn keep(&self, key: Key, connection: Connection) {
        let mut hosts = self.0.lock();
        let now = Instant::now();
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(&key) {
            hosts.retain(|_, idle| {
                idle.retain(|(until, connection)| *until > now && !connection.sender.is_closed());
                !idle.is_empty()
            });
            if hosts.len() >= HOSTS_MAX {
                return;
            }
        }
        let idle = hosts.entry(key).or_default();
        if idle.len() >= IDLE_PER_HOST_MAX {
            idle.remove(0);
        }
        idle.push((now + IDLE_MAX, connection));
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
