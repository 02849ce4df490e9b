//! Hosts of a lattice and their NATS servers, as processes of this machine.
//!
//! Benchmarks and failure tests use them. `weft-servers` starts the processes, and each host writes its log beside its data
//! folder. Commands reach a host over the socket of its admin API (`admin`).

mod admin;
pub(crate) mod nats;

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use weft_servers::{HostLog, Postgres, Signal};

pub(crate) use self::admin::Admin;

/// The longest that a host may take to start on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);
const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// The longest that hosts may take to notice something and to agree on it.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// The limit allows for a deploy, which compiles its component.
const COMMAND_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

/// How to start a host.
pub(crate) struct Launch<'a> {
    /// Executes `weft` with the arguments that are added.
    pub(crate) command: Command,
    pub(crate) name: &'a str,
    pub(crate) is_controller: bool,
    /// Its labels, as `KEY=VALUE`.
    pub(crate) labels: &'a [&'a str],
    /// The URLs of its NATS servers.
    pub(crate) nats: &'a [String],
    /// Its data folder, an absolute path.
    pub(crate) data: &'a Path,
}

/// A running host. Killed on drop.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) http: SocketAddr,
    /// The data folder, as this process sees it.
    pub(crate) data: PathBuf,
    running: weft_servers::Host,
}

impl Host {
    /// Starts a host and waits until it is ready.
    pub(crate) fn start(launch: Launch<'_>) -> anyhow::Result<Self> {
        Self::start_at(None, &[], launch)
    }

    /// Like [`Self::start`], but serves HTTP at the address `http` if there is one, and passes further `flags`.
    pub(crate) fn start_at(
        http: Option<SocketAddr>,
        flags: &[&str],
        launch: Launch<'_>,
    ) -> anyhow::Result<Self> {
        let http = http
            .unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into())
            .to_string();
        let Launch {
            mut command,
            name,
            is_controller,
            labels,
            nats,
            data,
        } = launch;
        command.args(["host", "--http", &http, "--name", name]);
        command.args(nats.iter().flat_map(|url| ["--nats", url.as_str()]));
        command.args(labels.iter().flat_map(|label| ["--label", label]));
        if is_controller {
            command.arg("--controller");
        }
        command.args(flags);
        // Use the text format, because errors quote the log.
        command.env("WEFT_LOG_FORMAT", "text");

        // A deploy seals the passwords of its manifest, so the hosts beside each other share a root key.
        if command.get_envs().all(|(name, _)| name != "WEFT_ROOT_KEY_FILE") {
            let key = data.with_file_name("hosts.key");
            std::fs::create_dir_all(key.with_file_name(""))?;
            if !key.exists() {
                weft_secrets::Keyring::add(&key)?;
            }
            command.env("WEFT_ROOT_KEY_FILE", key);
        }

        let log = HostLog::File(data.with_extension("log"));
        let running = weft_servers::Host::start(&mut command, data, log, START_LIMIT);
        let running = running.with_context(|| format!("failed to start {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            http: running.http,
            data: data.to_owned(),
            running,
        })
    }

    /// The id of the host's process.
    pub(crate) fn id(&self) -> u32 {
        self.running.process.id()
    }

    /// Adjusts the path of the data folder for a host whose disk is mounted only in the host's mount namespace.
    pub(crate) fn with_own_mounts(mut self) -> Self {
        let id = self.id();
        let data = self.data.display();
        self.data = PathBuf::from(format!("/proc/{id}/root{data}"));
        self
    }

    /// Sends a request to the admin API. Fails unless the answer is a 200.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        ask_at(&self.data, method, path, body)
    }

    /// The controllers as their leader sees them, or as this host does if there is none.
    pub(crate) fn controllers(&self) -> anyhow::Result<Value> {
        self.ask("GET", "/v1/controllers", &Value::Null)
    }

    /// Waits until there are `count` voters, all of which can be reached, and one of them leads.
    pub(crate) fn wait_for_voters(&self, count: usize) -> anyhow::Result<()> {
        self.wait_until(&format!("{count} controllers vote"), || {
            let controllers = self.controllers()?;
            let all = controllers["controllers"].as_array().into_iter().flatten();
            let voters =
                all.filter(|each| each["role"] != "learner" && each["active"].as_bool() == Some(true));
            ensure!(
                voters.count() == count && controllers["leader"].is_string(),
                "it sees {controllers}"
            );
            Ok(())
        })
    }

    /// Runs `weft` as a client of this host, and returns its output.
    pub(crate) fn cli(&self, weft: &Path, args: &[&str]) -> anyhow::Result<String> {
        xtask::sh::read(
            COMMAND_LIMIT,
            Command::new(weft).args(args).arg("--data").arg(&self.data),
        )
    }

    /// Fails unless the host answers a GET of `path` with 200.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<()> {
        request(self.http, "GET", path, "").map(drop)
    }

    /// Fails unless a load balancer may send requests to the host.
    pub(crate) fn check_ready(&self) -> anyhow::Result<()> {
        request(self.running.monitor, "GET", "/ready", "").map(drop)
    }

    /// Repeats `attempt` until it succeeds, and returns its result. After a minute it fails, with the reason of the last
    /// attempt and the end of this host's log.
    pub(crate) fn wait_until<T>(
        &self,
        what: &str,
        attempt: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.wait_at_most(WAIT_LIMIT, what, attempt)
    }

    /// Like [`Host::wait_until`], with another time limit.
    pub(crate) fn wait_at_most<T>(
        &self,
        limit: Duration,
        what: &str,
        mut attempt: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let started = Instant::now();
        loop {
            match attempt() {
                Ok(result) => return Ok(result),
                Err(error) if started.elapsed() > limit => {
                    let name = &self.name;
                    let seconds = limit.as_secs();
                    let log = self.running.end_of_log();
                    bail!("{name}: timed out after {seconds} s waiting until {what}: {error:#}. {log}");
                }
                Err(_) => thread::sleep(POLL),
            }
        }
    }

    /// Pauses the process: its connections stay open, but get no answers.
    pub(crate) fn pause(&self) {
        self.running.process.signal(Signal::STOP);
    }

    /// Continues after [`Host::pause`].
    pub(crate) fn resume(&self) {
        self.running.process.signal(Signal::CONT);
    }

    /// Makes the host drain and exit. Call this only once, because a second signal stops the host immediately.
    pub(crate) fn terminate(&self) {
        self.running.process.signal(Signal::TERM);
    }

    /// Waits until the host has exited after [`Host::terminate`]. A host drains for 30 s at most, and then ends what is left.
    pub(crate) fn wait_for_exit(mut self) -> anyhow::Result<()> {
        let exit = self.running.wait();
        exit.map(drop)
            .with_context(|| format!("{} got SIGTERM", self.name))
    }
}

/// Like [`Host::ask`], for the host of a data folder.
pub(crate) fn ask_at(data: &Path, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
    Admin::connect(data, ANSWER_LIMIT)?.ask(method, path, body)
}

/// Starts a Postgres server that syncs its commits to disk.
pub(crate) fn durable_postgres() -> Postgres {
    Postgres::start_with(&["fsync=on", "synchronous_commit=on", "max_connections=100"])
}

/// A loopback address with a port that was free a moment ago.
pub(crate) fn free_address() -> io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

/// Sends a request to an app, and returns the body of the response. Fails unless the status is 200 or 201.
pub(crate) fn request(host: SocketAddr, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    request_within(ANSWER_LIMIT, host, method, path, body)
}

/// Like [`request`], but fails if the host is silent for `limit`.
pub(crate) fn request_within(
    limit: Duration,
    host: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect_timeout(&host, limit)?;
    stream.set_read_timeout(Some(limit))?;
    // HTTP/1.0 has no chunks, so the body of the response needs no decoding.
    let request = format!(
        "{method} {path} HTTP/1.0\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let response = io::read_to_string(stream)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).unwrap_or("nothing");
    ensure!(
        matches!(status, "200" | "201"),
        "{path} answered {status}: {}",
        body.trim_end()
    );
    Ok(body.to_owned())
}
