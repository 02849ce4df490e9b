//! Child processes, which end when this command is told to stop.

use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::signal::unix::{SignalKind, signal};
use weft_host::shutdown::Signals;

use crate::{Exit, Failure};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a child may take to end before it is killed.
const GRACE: Duration = Duration::from_secs(5);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// From this call on, Ctrl-C, SIGTERM and a closed terminal set [`is_stopping`], so that the command cleans up. A second
/// signal ends it at once.
pub(super) fn catch_signals() -> Result<(), Failure> {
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
    // It lives as long as the process.
    std::thread::Builder::new()
        .spawn(move || runtime.block_on(listen))
        .map(drop)
        .map_err(failed)
}

pub(super) fn is_stopping() -> bool {
    IS_STOPPING.load(Relaxed)
}

/// A child that is ended when this is dropped; with its process group, if it leads one.
pub(super) struct Process(pub(super) Child);

impl Process {
    pub(super) fn start(command: &mut Command) -> Result<Self, Failure> {
        let child = command.spawn();
        child
            .map(Self)
            .map_err(Failure::io("run", Path::new(command.get_program())))
    }

    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    pub(super) fn wait(&mut self) -> Result<ExitStatus, Failure> {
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
        let pid = Pid::from_child(&self.0);
        for signal in [Signal::TERM, Signal::KILL] {
            if self.ended().is_some() {
                return;
            }
            // If both fail, it has just ended.
            let _ = kill_process_group(pid, signal).or_else(|_| kill_process(pid, signal));
            let sent = Instant::now();
            while self.ended().is_none() && sent.elapsed() < GRACE {
                sleep(POLL_INTERVAL);
            }
        }
    }
}
