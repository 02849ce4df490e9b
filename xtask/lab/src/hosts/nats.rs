//! NATS servers: one, or a cluster.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::{Context as _, bail};

use super::{Line, POLL, Process, START_LIMIT, free_address};

/// A NATS server. Killed on drop.
pub(crate) struct Nats {
    program: PathBuf,
    config: PathBuf,
    address: SocketAddr,
    process: Option<Process>,
}

impl Nats {
    /// Starts a server. Its files are in `folder`, and are called `name`.
    pub(crate) fn start(program: &Path, folder: &Path, name: &str) -> anyhow::Result<Self> {
        Self::start_with(program, folder, name, "")
    }

    /// Starts a cluster with JetStream whose servers do not advertise each other, so that a host uses only the addresses that it is
    /// given.
    pub(crate) fn cluster(program: &Path, folder: &Path, count: usize) -> anyhow::Result<Vec<Self>> {
        let addresses: Vec<_> = (0..count).map(|_| free_address()).collect::<io::Result<_>>()?;
        let routes: Vec<_> = addresses
            .iter()
            .map(|address| format!("\"nats://{address}\""))
            .collect();
        let routes = routes.join(", ");
        let servers = addresses.iter().enumerate().map(|(at, address)| {
            let cluster = format!(
                "cluster {{ name: weft, listen: \"{address}\", no_advertise: true, routes: [{routes}] }}\n\
                 jetstream {{ store_dir: \"{}\", sync_interval: always }}",
                folder.join(format!("nats{}", at + 1)).display()
            );
            Self::start_with(program, folder, &format!("nats{}", at + 1), &cluster)
        });
        servers.collect()
    }

    /// Starts a server for each region, joined by gateways.
    pub(crate) fn regions(program: &Path, folder: &Path, names: &[&str]) -> anyhow::Result<Vec<Self>> {
        let addresses: Vec<_> = names.iter().map(|_| free_address()).collect::<io::Result<_>>()?;
        Self::gateways(program, folder, names, &addresses, &addresses)
    }

    /// Like [`Nats::regions`], but each gateway is reached only through a proxy, which delays each direction by `delay`.
    pub(crate) fn distant_regions(
        program: &Path,
        folder: &Path,
        names: &[&str],
        delay: Duration,
    ) -> anyhow::Result<(Vec<Self>, Vec<Line>)> {
        let addresses: Vec<_> = names.iter().map(|_| free_address()).collect::<io::Result<_>>()?;
        let lines: Vec<_> = addresses
            .iter()
            .map(|address| Line::with_delay(*address, delay))
            .collect::<io::Result<_>>()?;
        let advertised: Vec<_> = lines.iter().map(Line::address).collect();
        Ok((
            Self::gateways(program, folder, names, &addresses, &advertised)?,
            lines,
        ))
    }

    fn gateways(
        program: &Path,
        folder: &Path,
        names: &[&str],
        addresses: &[SocketAddr],
        advertised: &[SocketAddr],
    ) -> anyhow::Result<Vec<Self>> {
        let regions = || names.iter().zip(advertised);
        let all: Vec<_> = regions()
            .map(|(name, address)| format!("{{ name: {name}, url: \"nats://{address}\" }}"))
            .collect();
        let servers = regions().zip(addresses).map(|((name, advertised), address)| {
            let gateway = format!(
                "gateway {{ name: {name}, listen: \"{address}\", advertise: \"{advertised}\", gateways: [{}] }}",
                all.join(", ")
            );
            Self::start_with(program, folder, name, &gateway)
        });
        let servers = servers.collect::<anyhow::Result<Vec<_>>>()?;
        let started = Instant::now();
        for server in &servers {
            let log = server.config.with_extension("log");
            let is_connection =
                |line: &&str| line.contains("Outbound gateway connection") && line.ends_with("registered");
            while fs::read_to_string(&log)?.lines().filter(is_connection).count() + 1 < names.len() {
                if started.elapsed() > START_LIMIT {
                    bail!("the gateways did not connect: see {}", log.display());
                }
                thread::sleep(POLL);
            }
        }
        Ok(servers)
    }

    /// `more` is added to the configuration.
    fn start_with(program: &Path, folder: &Path, name: &str, more: &str) -> anyhow::Result<Self> {
        let address = free_address()?;
        let config = folder.join(name).with_extension("conf");
        let text = format!("listen: \"{address}\"\nserver_name: {name}\n{more}\n");
        fs::write(&config, text).with_context(|| format!("failed to write {}", config.display()))?;
        let mut server = Self {
            program: program.to_owned(),
            config,
            address,
            process: None,
        };
        server.restart()?;
        Ok(server)
    }

    /// Starts the server again at the same address.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.kill();
        let mut command = Command::new(&self.program);
        command.arg("-c").arg(&self.config);
        let log = self.config.with_extension("log");
        let mut process = Process::start(&mut command, Stdio::null(), &log)?;
        let started = Instant::now();
        while TcpStream::connect(self.address).is_err() {
            if process.has_ended()? || started.elapsed() > START_LIMIT {
                bail!("nats-server did not start. {}", process.last_lines());
            }
            thread::sleep(POLL);
        }
        self.process = Some(process);
        Ok(())
    }

    /// Kills the server.
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Sends a signal, such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) -> anyhow::Result<()> {
        self.process
            .as_ref()
            .context("the server does not run")?
            .signal(signal)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn url(&self) -> String {
        format!("nats://{}", self.address)
    }
}
