//! NATS servers.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Process, free_port, program, wait_for};

/// A running `nats-server`.
pub struct Nats {
    process: Option<Process>,
    /// The server runs in the folder of this file.
    config: PathBuf,
    log: PathBuf,
    /// The folder of the server's files, unless the caller has named a folder.
    _folder: Option<TempDir>,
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
        let folder = tempfile::tempdir().unwrap();
        let mut server = Self {
            process: None,
            config: config.join("nats.conf"),
            log: folder.path().join("log"),
            _folder: Some(folder),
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
        let mut server = Self::start_named(folder.path(), "nats", config);
        server._folder = Some(folder);
        server
    }

    /// Like [`Nats::start`], but the configuration and the log are `NAME.conf` and `NAME.log` in `folder`, where they stay.
    ///
    /// # Panics
    /// Same as [`Nats::start`].
    pub fn start_named(folder: &Path, name: &str, config: &str) -> Self {
        let mut server = Self {
            process: None,
            config: folder.join(format!("{name}.conf")),
            log: folder.join(format!("{name}.log")),
            _folder: None,
            ip: Ipv4Addr::LOCALHOST,
            port: free_port(),
        };
        server.restart_with(config);
        server
    }

    /// The path of `nats-server`.
    ///
    /// # Panics
    /// If it is missing.
    pub fn program() -> PathBuf {
        program("nats", "nats-server")
    }

    /// Restarts the server on the same port. Only JetStream's data survives.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&mut self) {
        self.kill();

        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let mut command = Command::new(Self::program());
        command
            .arg("-c")
            .arg(self.config.file_name().unwrap())
            .current_dir(self.config.parent().unwrap())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        // Variables such as GOGC would change what benchmarks measure.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));

        let mut process = Process::start(&mut command);
        wait_for("nats-server", || {
            assert!(!process.is_over(), "nats-server ended: {}", self.log());
            TcpStream::connect((self.ip, self.port)).is_ok()
        });
        self.process = Some(process);
    }

    /// Restarts a server of [`Nats::start`] with these lines in place of its configuration.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart_with(&mut self, config: &str) {
        let text = format!("listen: \"127.0.0.1:{}\"\n{config}\n", self.port);
        fs::write(&self.config, text).unwrap();
        self.restart();
    }

    /// Stops the server in an orderly way, so that it saves its state.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::TERM);
        }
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

    /// The server's log, over all of its starts.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The id of the server's process.
    ///
    /// # Panics
    /// If the server does not run.
    pub fn id(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }
}
