//! A real nats-server with its monitoring, and the settings by which a host joins it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tempfile::TempDir;
use weft_lattice::transport::nats::{NatsSettings, NatsTransport, Role};
use weft_servers::{Nats, eventually, when};

/// A server that ends when this is dropped.
pub(super) struct Server {
    pub(super) nats: Nats,
    pub(super) folder: TempDir,
    pub(super) port: u16,
    monitor: u16,
}

pub(super) fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| weft_servers::free_port())
}

impl Server {
    /// Starts a server with `config` besides its address.
    pub(super) fn start(config: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [monitor] = free_ports();
        let config = config.replace("FOLDER", &folder.path().display().to_string());

        let nats = Nats::start_named(
            folder.path(),
            "nats",
            &format!("http: \"127.0.0.1:{monitor}\"\n{config}"),
        );
        Self {
            port: nats.port(),
            nats,
            folder,
            monitor,
        }
    }

    /// The response of its monitoring at `path`, such as `/varz`.
    pub(super) fn monitoring(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.monitor)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    /// Waits until its monitoring returns `part` at `path`.
    pub(super) async fn wait_for_monitoring(&self, path: &str, part: &str) {
        eventually(&format!("{path} has {part}"), async || {
            when(self.monitoring(path), |page| page.contains(part))
        })
        .await;
    }

    pub(super) fn settings(&self, host: &str) -> NatsSettings {
        NatsSettings::new(vec![format!("nats://127.0.0.1:{}", self.port)], host, Role::Calls)
    }

    pub(super) async fn join(&self, host: &str) -> NatsTransport {
        NatsTransport::connect(&self.settings(host)).await.unwrap()
    }
}

/// The number of the first `field` in a response of the monitoring.
pub(super) fn number(text: &str, field: &str) -> u64 {
    let (_, rest) = text
        .split_once(&format!("\"{field}\": "))
        .unwrap_or_else(|| panic!("no {field} in {text}"));
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().unwrap()
}
