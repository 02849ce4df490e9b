//! The process of a NATS server. It runs below `weft supervise`, which stops it even if the host is killed.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpgid, kill_process, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader, Split};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::time::{Instant, sleep, timeout};

use super::{POLL_INTERVAL, program};
use crate::error::{Error, Result};
use crate::folder::MemberFolder;

/// Longer than `weft supervise` gives a program to end.
const STOP_MAX: Duration = Duration::from_secs(8);
const PID_FILE: &str = "nats.pid";

pub(super) struct Process {
    supervisor: Child,
    /// The supervisor stops the server when this is closed.
    lifeline: Option<ChildStdin>,
    log: Split<BufReader<ChildStderr>>,
    last_line: String,
    pid_file: PathBuf,
}

impl Process {
    /// Waits until the server of an earlier run has ended, because two servers would damage the files of JetStream.
    pub(super) async fn lock(folder: &MemberFolder) -> Result<File> {
        let path = folder.path("nats.lock");
        let lock = File::create(&path).map_err(Error::of_file(&path))?;

        let began = Instant::now();
        while lock.try_lock().is_err() {
            if began.elapsed() > STOP_MAX {
                return Err(Error::Machine(format!(
                    "the NATS server of an earlier run is still running: stop the process whose id is in {}",
                    folder.path(PID_FILE).display()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(lock)
    }

    /// Starts the server. It inherits `lock` as its unused stdout, and thereby holds the lock until it ends.
    pub(super) fn start(folder: &MemberFolder, configuration: &str, lock: File) -> Result<Self> {
        // An upgrade may have replaced the file of this program.
        let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
        let weft = running
            .map_or_else(std::env::current_exe, Ok)
            .map_err(Error::of_machine)?;

        let mut command = Command::new(weft);
        command.arg0("weft").args(["supervise", "--"]).arg(program());
        command.args(["--config", configuration, "--pid", PID_FILE, "--logtime=false"]);
        command.current_dir(&folder.0).process_group(0);
        command.stdin(Stdio::piped()).stdout(lock).stderr(Stdio::piped());
        let mut supervisor = command.spawn().map_err(Error::of_machine)?;

        Ok(Self {
            lifeline: supervisor.stdin.take(),
            log: BufReader::new(supervisor.stderr.take().expect("stderr is piped")).split(b'\n'),
            last_line: String::new(),
            pid_file: folder.path(PID_FILE),
            supervisor,
        })
    }

    /// Copies the server's log into the host's log until the server ends. Cancel-safe.
    pub(super) async fn ended(&mut self) -> Error {
        while let Ok(Some(line)) = self.log.next_segment().await {
            self.last_line = String::from_utf8_lossy(&line).into_owned();
            let line = &self.last_line;

            // Health checks and probes of ports close their connections before the handshake.
            let is_probe = line.contains("TLS")
                && ["EOF", "reset by peer", "broken pipe"]
                    .iter()
                    .any(|end| line.ends_with(end));
            if line.contains("[INF]") || is_probe {
                tracing::debug!(target: "weft_machine::nats_server", "{line}");
            } else {
                tracing::warn!(target: "weft_machine::nats_server", "{line}");
            }
        }
        Error::Machine(format!(
            "the NATS server has ended, and its last message was `{:.300}`",
            self.last_line
        ))
    }

    /// Tells the server to send its clients to other servers.
    pub(super) fn enter_lame_duck_mode(&self) {
        let pid = fs::read_to_string(&self.pid_file).ok();
        let pid = pid.and_then(|pid| Pid::from_raw(pid.trim().parse::<u32>().ok()?.try_into().ok()?));
        if let Some(pid) = pid.filter(|pid| getpgid(Some(*pid)).ok() == self.group()) {
            let _ = kill_process(pid, Signal::USR2);
        }
    }

    pub(super) async fn stop(mut self) {
        self.lifeline = None;
        let _ = timeout(STOP_MAX, self.ended()).await;

        // The supervisor may have been killed. Its id stays reserved until the wait.
        if let Some(group) = self.group() {
            let _ = kill_process_group(group, Signal::KILL);
        }
        let _ = timeout(STOP_MAX, self.supervisor.wait()).await;
    }

    fn group(&self) -> Option<Pid> {
        Pid::from_raw(self.supervisor.id()?.try_into().ok()?)
    }
}
