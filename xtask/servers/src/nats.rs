//! NATS servers.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Process, cache, free_port, log_of, wait_for};

/// A running `nats-server`.
pub struct Nats {
    process: Option<Process>,
    folder: TempDir,
    /// The folder that contains `nats.conf`.
    config: PathBuf,
    ip: Ipv4Addr,
    port: u16,
}

impl Nats {
    /// Starts a server with these lines in its configuration.
    ///
    /// # Panics
    /// If nats-server is missing, or does not start.
    pub fn start(config: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), config)
    }

    /// Starts a server with JetStream, whose data survives a restart.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_with_jetstream(config: &str) -> Self {
        Self::start_with_jetstream_options("", config)
    }

    /// Like [`Nats::start_with_jetstream`], with further `options` of JetStream.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_with_jetstream_options(options: &str, config: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().join("jetstream");
        let jetstream = format!(
            "jetstream {{ store_dir: \"{}\"\n{options} }}\n{config}",
            store.display()
        );
        Self::start_in(folder, &jetstream)
    }

    /// Starts a cluster of `N` servers with `config` added, and waits until each server advertises all servers.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_cluster<const N: usize>(config: &str) -> [Self; N] {
        let ports = [(); N].map(|()| free_port());
        let routes = ports
            .map(|port| format!("\"nats://127.0.0.1:{port}\""))
            .join(", ");
        let servers = ports.map(|port| {
            let cluster = format!("name: one, listen: \"127.0.0.1:{port}\", routes: [{routes}]");
            Self::start(&format!("cluster {{ {cluster} }}\n{config}"))
        });
        let addresses = servers
            .each_ref()
            .map(|server| format!("\"127.0.0.1:{}\"", server.port));
        for server in &servers {
            wait_for("the servers announce each other", || {
                let info = server.info().unwrap_or_default();
                addresses.iter().all(|address| info.contains(address))
            });
        }
        servers
    }

    /// Starts a cluster of three servers with JetStream. It accepts streams only once it has elected a leader.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_cluster_with_jetstream(options: &str, config: impl Fn(usize) -> String) -> [Self; 3] {
        let ports = [(); 3].map(|()| free_port());
        let routes = ports
            .map(|port| format!("\"nats://127.0.0.1:{port}\""))
            .join(", ");
        std::array::from_fn(|n| {
            let cluster = format!(
                "name: one, listen: \"127.0.0.1:{}\", routes: [{routes}]",
                ports[n]
            );
            Self::start_with_jetstream_options(
                options,
                &format!("server_name: n{n}\ncluster {{ {cluster} }}\n{}", config(n)),
            )
        })
    }

    /// Starts a server in a folder whose `nats.conf` makes it listen at `address`.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_from(config: PathBuf, address: SocketAddrV4) -> Self {
        let mut server = Self {
            process: None,
            folder: tempfile::tempdir().unwrap(),
            config,
            ip: *address.ip(),
            port: address.port(),
        };
        server.restart();
        server
    }

    /// Makes the server read its configuration again.
    pub fn reload(&self) {
        if let Some(process) = &self.process {
            process.signal(Signal::HUP);
        }
    }

    /// The first line that a client gets.
    fn info(&self) -> io::Result<String> {
        let mut line = String::new();
        BufReader::new(TcpStream::connect(("127.0.0.1", self.port))?).read_line(&mut line)?;
        Ok(line)
    }

    /// Makes the server announce that it is about to shut down.
    pub fn enter_lame_duck_mode(&self) {
        if let Some(process) = &self.process {
            process.signal(Signal::USR2);
        }
    }

    /// Whether the server has ended.
    pub fn is_over(&mut self) -> bool {
        self.process.as_mut().is_none_or(Process::is_over)
    }

    fn start_in(folder: TempDir, config: &str) -> Self {
        let port = free_port();
        let text = format!("listen: \"127.0.0.1:{port}\"\n{config}\n");
        fs::write(folder.path().join("nats.conf"), text).unwrap();
        let mut server = Self {
            process: None,
            config: folder.path().to_owned(),
            ip: Ipv4Addr::LOCALHOST,
            folder,
            port,
        };
        server.restart();
        server
    }

    /// The path of the server: WEFT_NATS_SERVER, or what `cargo xtask setup nats` installed.
    ///
    /// # Panics
    /// If it is missing.
    pub fn program() -> PathBuf {
        let named = std::env::var_os("WEFT_NATS_SERVER").map(PathBuf::from);
        let got = || {
            let tools = fs::read_dir(cache().join("tools")).ok()?;
            let programs = tools.filter_map(|tool| Some(tool.ok()?.path().join("nats-server")));
            programs.filter(|program| program.is_file()).max()
        };
        named.or_else(got).expect(
            "nats-server is missing: get it by `cargo xtask setup nats`, or name it in WEFT_NATS_SERVER",
        )
    }

    /// Restarts the server on the same port. Only JetStream's data survives.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&mut self) {
        self.kill();
        let mut command = Command::new(Self::program());
        command
            .args(["-c", "nats.conf"])
            .current_dir(&self.config)
            .stdout(Stdio::null())
            .stderr(File::create(self.folder.path().join("log")).unwrap());
        let process = self.process.insert(Process::start(&mut command));
        let (address, folder) = ((self.ip, self.port), self.folder.path());
        wait_for("nats-server", || {
            assert!(!process.is_over(), "nats-server ended: {}", log_of(folder));
            TcpStream::connect(address).is_ok()
        });
    }

    /// Restarts a server of [`Nats::start`] with these lines in place of its configuration.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart_with(&mut self, config: &str) {
        let text = format!("listen: \"127.0.0.1:{}\"\n{config}\n", self.port);
        fs::write(self.config.join("nats.conf"), text).unwrap();
        self.restart();
    }

    /// Kills the server.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::KILL);
        }
    }

    /// Pauses the server: connections stay open, but get no answers.
    pub fn freeze(&self) {
        if let Some(process) = &self.process {
            process.freeze();
        }
    }

    /// Continues after [`Nats::freeze`].
    pub fn thaw(&self) {
        if let Some(process) = &self.process {
            process.signal(Signal::CONT);
        }
    }

    /// The server's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The server's URL.
    pub fn url(&self) -> String {
        format!("nats://{}:{}", self.ip, self.port)
    }

    /// The server's log.
    pub fn log(&self) -> String {
        log_of(self.folder.path())
    }
}
