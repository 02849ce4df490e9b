//! The NATS servers of a lattice, and their configuration files.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::str::FromStr;

use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

use super::jetstream::Role;
use super::users::label;

const CLIENT_PORT: u16 = 4222;
/// The distances of the ports for routes and for gateways from the port for clients, as between NATS's usual ports.
const ROUTE_OFFSET: u16 = 2000;
const GATEWAY_OFFSET: u16 = 3000;
const DEFAULT_REGION: &str = "default";
const TLS_FILES: &str = r#"cert_file: "cert.pem", key_file: "key.pem", ca_file: "ca.pem""#;
/// The longest login that a generated server accepts, and the default of NATS. A login contains the user's JWT.
pub(super) const LOGIN_LEN_MAX: usize = 1 << 20;
pub(super) const DEFAULT_LOGIN_LEN_MAX: usize = 4_096;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Server {
    pub(super) region: String,
    pub(super) host: String,
    port: u16,
}

impl FromStr for Server {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.trim().to_ascii_lowercase();
        let (region, address) = lower.split_once('=').unwrap_or((DEFAULT_REGION, &lower));
        let address = address.trim_start_matches("nats://").trim_start_matches("tls://");
        let has_port = address.parse::<IpAddr>().is_err() && !address.ends_with(']');
        let (host, port) = match address.rsplit_once(':').filter(|_| has_port) {
            Some((host, port)) => (
                host,
                port.parse()
                    .ok()
                    .filter(|port| (1..=u16::MAX - GATEWAY_OFFSET).contains(port)),
            ),
            None => (address, Some(CLIENT_PORT)),
        };
        let host = host.trim_matches(['[', ']']);
        let is_unspecified = host.parse().is_ok_and(|host: IpAddr| host.is_unspecified());
        match port {
            Some(port) if ServerName::try_from(host).is_ok() && !is_unspecified => Ok(Self {
                region: label(region)?,
                host: host.to_owned(),
                port,
            }),
            _ => Err(format!(
                "`{text}` is not a server: expected [REGION=]HOST[:PORT] with the name or address at which hosts reach it, \
                 and a port up to {}",
                u16::MAX - GATEWAY_OFFSET
            )),
        }
    }
}

impl Server {
    /// The name of the server and of its folder.
    pub(super) fn name(&self) -> String {
        let host = self.host.replace(':', "-");
        if self.port == CLIENT_PORT {
            host
        } else {
            format!("{host}-{}", self.port)
        }
    }

    pub(super) fn url(&self) -> String {
        format!("tls://{}", self.address(0))
    }

    fn address(&self, offset: u16) -> String {
        let (host, port) = (&self.host, self.port + offset);
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// Whether both servers would listen on one port.
    pub(super) fn collides_with(&self, other: &Self) -> bool {
        let distances = [0, ROUTE_OFFSET, GATEWAY_OFFSET, GATEWAY_OFFSET - ROUTE_OFFSET];
        self.host == other.host && distances.contains(&self.port.abs_diff(other.port))
    }

    /// Whether only the processes of this machine can reach the server.
    pub(super) fn is_local(&self) -> bool {
        self.host == "localhost"
            || self
                .host
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback())
    }

    fn listen(&self, offset: u16) -> String {
        match self.is_local() {
            _ if self.host == "localhost" => format!("127.0.0.1:{}", self.port + offset),
            true => self.address(offset),
            false => format!("0.0.0.0:{}", self.port + offset),
        }
    }

    /// The configuration of this server, which is one of `all`. `accounts` is the part that is equal on all servers. If there
    /// are `pins`, only the servers with these keys may join.
    pub(super) fn configuration(
        &self,
        all: &[Self],
        role: &Role<'_>,
        accounts: &str,
        pins: &[String],
    ) -> String {
        let pins = if pins.is_empty() {
            String::new()
        } else {
            format!(", pinned_certs: {pins:?}")
        };
        let urls = |region: &str, offset| {
            let servers = all.iter().filter(|server| server.region == region);
            format!(
                "{:?}",
                servers
                    .map(|server| format!("nats://{}", server.address(offset)))
                    .collect::<Vec<_>>()
            )
        };
        let mut text = format!(
            "# Written by `weft lattice`, which overwrites changes. Start the server in this folder.\n\
             server_name: {:?}\nlisten: {:?}\nclient_advertise: {:?}\ntls {{ {TLS_FILES} }}\n\
             max_control_line: {LOGIN_LEN_MAX}\n\
             # A peer that hangs is dropped after a few pings. Until then, it receives a share of the requests.\n\
             ping_interval: \"3s\"\nping_max: 2\n\
             # After SIGUSR2, hosts move to other servers without losing a call.\n\
             lame_duck_duration: \"45s\"\nlame_duck_grace_period: \"35s\"\n",
            role.name,
            self.listen(0),
            self.address(0),
        );
        if let Some(folder) = role.folder {
            let limit = role
                .capacity
                .map(|capacity| format!(", max_file_store: {}", capacity.of_server()));
            let limit = limit.unwrap_or_default();
            text += &format!(
                "\n# The stores of apps are in this folder. A write is on the disk before it is acknowledged.\n\
                 jetstream {{ store_dir: {folder:?}, sync_interval: always{limit} }}\n"
            );
        }
        let section = |kind: &str, offset, rest: String| {
            format!(
                "\n# Servers accept each other by their certificates.\n\
                 {kind} {{\n  name: {:?}\n  listen: {:?}\n  advertise: {:?}\n  tls {{ {TLS_FILES}{pins} }}\n{rest}}}\n",
                self.region,
                self.listen(offset),
                self.address(offset),
            )
        };
        if all.iter().filter(|server| server.region == self.region).count() > 1 {
            let routes = format!(
                "  ping_interval: \"2s\"\n  routes: {}\n",
                urls(&self.region, ROUTE_OFFSET)
            );
            text += &section("cluster", ROUTE_OFFSET, routes);
        }
        let regions: BTreeSet<_> = all.iter().map(|server| &server.region).collect();
        if regions.len() > 1 {
            let entry = |region: &&String| {
                format!(
                    "    {{ name: {region:?}, urls: {} }}\n",
                    urls(region, GATEWAY_OFFSET)
                )
            };
            let gateways = format!(
                "  gateways: [\n{}  ]\n",
                regions.iter().map(entry).collect::<String>()
            );
            text += &section("gateway", GATEWAY_OFFSET, gateways);
        }
        text + "\n" + accounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_people_write_them() {
        for (text, expected) in [
            ("EU=Nats.Example.com", Some("eu tls://nats.example.com:4222")),
            (" nats://10.0.0.1:4300", Some("default tls://10.0.0.1:4300")),
            ("fd00::1", Some("default tls://[fd00::1]:4222")),
            ("us=[fd00::1]:4300", Some("us tls://[fd00::1]:4300")),
            ("0.0.0.0", None),
            ("a:65000", None),
            ("a\"b", None),
            ("../x", None),
            ("=a", None),
        ] {
            let server = text
                .parse()
                .ok()
                .map(|server: Server| format!("{} {}", server.region, server.url()));
            assert_eq!(server.as_deref(), expected, "{text}");
        }
    }
}
