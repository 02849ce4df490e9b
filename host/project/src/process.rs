//! Child processes, which end when this command is told to stop.

use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::signal::unix::{SignalKind, signal};
use weft_util::Signals;

use crate::failure::{Exit, Failure};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a child may take to end before it is killed.
const GRACE: Duration = Duration::from_secs(5);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// From this call on, Ctrl-C, SIGTERM and a closed terminal set [`is_stopping`], so that the command cleans up. A second
/// signal ends it at once.
pub fn catch_signals() -> Result<(), Failure> {
    let failed = |error| Failure::new(Exit::Environment, &error as &std::io::Error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;
    let (mut signals, mut hangup) = runtime
        .block_on(async { Ok((Signals::new()?, signal(SignalKind::hangup())?)) })
        .map_err(failed)?;
    let listen = async move {
        tokio::select! {
            _ = signals.next() => {}
            _ = hangup.recv() => {}
        }
        IS_STOPPING.store(true, Relaxed);
        signals.next().await;
        std::process::exit(Exit::Failed as i32);
    };
    // The thread runs until the process exits.
    std::thread::Builder::new()
        .spawn(move || runtime.block_on(listen))
        .map(drop)
        .map_err(failed)
}

pub fn is_stopping() -> bool {
    IS_STOPPING.load(Relaxed)
}

/// A child process that is terminated on drop. If it leads a process group, the whole group is terminated.
pub struct Process(pub Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Self, Failure> {
        let child = command.spawn();
        child
            .map(Self)
            .map_err(Failure::io("run", Path::new(command.get_program())))
    }

    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    pub fn wait(&mut self) -> Result<ExitStatus, Failure> {
        while !is_stopping() {
            match self.ended() {
                Some(status) => return Ok(status),
                None => sleep(POLL_INTERVAL),
            }
        }
        Err(Failure::text(Exit::Failed, "interrupted"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.ended().is_some() {
            return;
        }
        // These calls fail only if the process has already exited.
        let pid = Pid::from_child(&self.0);
        let began = Instant::now();
        let _ = kill_process_group(pid, Signal::TERM).or_else(|_| kill_process(pid, Signal::TERM));
        // A shell ends at once, while the commands that it started may still be cleaning up.
        while (self.ended().is_none() || test_kill_process_group(pid).is_ok()) && began.elapsed() < GRACE {
            sleep(POLL_INTERVAL);
        }
        let _ = kill_process_group(pid, Signal::KILL);
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
