//! A host under load: starts it, sends requests and commands, reads its resources, and stops it.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use weft_servers::HostLog;
use xtask::sh;

use super::Subjects;

const ASK_LIMIT: Duration = Duration::from_secs(30);
/// Deploying compiles new components.
const COMMAND_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// A running host. Killed on drop.
pub(super) struct Host {
    running: weft_servers::Host,
    weft: PathBuf,
    data: PathBuf,
    pub(super) http: String,
    monitor: String,
}

/// The resources that a host and its process hold at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HostResources {
    pub(super) files: usize,
    pub(super) threads: usize,
    pub(super) maps: usize,
    pub(super) tasks: u64,
    pub(super) live_slots: u64,
    pub(super) places: u64,
    pub(super) connections: u64,
}

impl Host {
    /// Starts a host with its own, emptied data folder, and waits until it is ready.
    pub(super) fn start(subjects: &Subjects, name: &str, files: &[PathBuf]) -> anyhow::Result<Self> {
        Self::start_by(Command::new(&subjects.weft), subjects, name, files)
    }

    /// Like [`Host::start`], by a command that executes `weft` with the arguments that follow.
    pub(super) fn start_by(
        mut command: Command,
        subjects: &Subjects,
        name: &str,
        files: &[PathBuf],
    ) -> anyhow::Result<Self> {
        let data = subjects.scratch.join(format!("{name}-data"));
        let _ = fs::remove_dir_all(&data);
        let log = subjects.scratch.join(format!("{name}.log"));
        let _ = fs::remove_file(&log);

        // By default, deployed components that are never called would be unloaded after ten minutes, with their files and mappings.
        command.args(["up", "--monitor", "127.0.0.1:0", "--unload-after", "1h"]);
        let running =
            weft_servers::Host::start(command.args(files), &data, HostLog::File(log), COMMAND_LIMIT)?;
        Ok(Self {
            http: running.http.to_string(),
            monitor: running.monitor.to_string(),
            weft: subjects.weft.clone(),
            data,
            running,
        })
    }

    /// Runs `weft` with arguments, as a client of this host.
    pub(super) fn command(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(&self.weft);
        sh::read(COMMAND_LIMIT, command.args(args).arg("--data").arg(&self.data))
    }

    /// Sends a request and fails unless the response is a 2xx.
    pub(super) fn post(&self, path: &str, body: &str) -> anyhow::Result<()> {
        let text = ask(&self.http, "POST", path, body)?;
        if !text.starts_with("HTTP/1.1 2") {
            bail!("{path} answered {text}");
        }
        Ok(())
    }

    /// The status of the response to a GET.
    pub(super) fn status_of(&self, path: &str) -> anyhow::Result<String> {
        let text = ask(&self.http, "GET", path, "")?;
        let status = text.split(' ').nth(1);
        status.map(str::to_owned).context("no answer")
    }

    /// Whether the process is running.
    pub(super) fn lives(&mut self) -> bool {
        !self.running.process.is_over()
    }

    /// Resident memory in KiB.
    pub(super) fn resident_kib(&self) -> anyhow::Result<u64> {
        self.status("VmRSS:")
    }

    fn status(&self, field: &str) -> anyhow::Result<u64> {
        let text = fs::read_to_string(self.proc("status"))?;
        let line = text.lines().find_map(|line| line.strip_prefix(field));
        let value = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
        value.with_context(|| format!("no {field} in /proc/PID/status"))
    }

    fn proc(&self, file: &str) -> String {
        format!("/proc/{}/{file}", self.running.process.id())
    }

    /// Returns the resources that the host holds now. The kernel's counts are read first, because the request for the
    /// other counts may leave a connection open. Serving that request always adds the same one task.
    pub(super) fn held_resources(&self) -> anyhow::Result<HostResources> {
        let files = fs::read_dir(self.proc("fd"))?.count();
        let threads = fs::read_dir(self.proc("task"))?.count();
        let maps = fs::read_to_string(self.proc("maps"))?.lines().count();
        let metrics = ask(&self.monitor, "GET", "/metrics", "")?;
        let sum = |name: &str, part: &str| -> u64 {
            let lines = metrics.lines().filter(|line| {
                line.strip_prefix(name)
                    .is_some_and(|rest| rest.starts_with([' ', '{']))
                    && line.contains(part)
            });
            let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
            values.sum::<f64>() as u64
        };
        Ok(HostResources {
            files,
            threads,
            maps,
            tasks: sum("weft_task_count", ""),
            live_slots: sum("weft_pool_slots", "\"live\""),
            places: sum("weft_app_places", "\"used\""),
            connections: sum("weft_http_connections", ""),
        })
    }

    /// Waits until `holds` returns true for the host's resources, for at most `limit`, and returns them.
    pub(super) fn wait(
        &self,
        limit: Duration,
        holds: impl Fn(&HostResources) -> bool,
    ) -> anyhow::Result<HostResources> {
        let started = Instant::now();
        loop {
            let now = self.held_resources()?;
            if holds(&now) || started.elapsed() > limit {
                return Ok(now);
            }
            std::thread::sleep(POLL);
        }
    }
}

/// Sends one request and returns the complete response.
fn ask(address: &str, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(ASK_LIMIT))?;
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}
