//! `weft supervise`: a process between a host and a program, which stops the program when the host exits.
//!
//! A killed host cannot notify anyone, but the kernel closes the host's end of a pipe. The supervisor reads the other
//! end as its stdin. It leads a separate process group, which contains the program and the program's children.

use std::io::Read as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};

/// How long a program may take to end after SIGTERM, before it is killed with all that it has started.
pub const STOP_WAIT: Duration = Duration::from_secs(5);

/// Like [`STOP_WAIT`], for a custom or messaging provider. Its successor is already serving, so it can take as long as a
/// call may take by default.
pub const DRAIN_WAIT: Duration = Duration::from_secs(35);
/// The variable that names the run of a custom or messaging provider.
pub const RUN_VARIABLE: &str = "WEFT_RUN";

/// The exit code if the program can't be started, as in shells.
const NOT_STARTED: u8 = 127;

enum Event {
    Ended(std::io::Result<ExitStatus>),
    /// The host has ended, or wants the program to end.
    HostGone,
}

/// Runs `program` until it ends, or stdin is closed.
pub fn run(program: &Path, args: &[String]) -> ExitCode {
    let started = Command::new(program).args(args).stdin(Stdio::null()).spawn();
    let mut child = match started {
        Ok(child) => child,
        Err(error) => {
            eprintln!("failed to start {}: {error}", program.display());
            return ExitCode::from(NOT_STARTED);
        }
    };
    let pid = Pid::from_child(&child);

    let (events, event) = mpsc::channel();
    let ended = events.clone();
    // Both threads end with this process.
    thread::spawn(move || ended.send(Event::Ended(child.wait())));
    thread::spawn(move || {
        // Nothing is ever written to the pipe: only its closing matters.
        let _ = std::io::stdin().lock().read_to_end(&mut Vec::new());
        events.send(Event::HostGone)
    });

    match event.recv() {
        Ok(Event::Ended(status)) => code(status),
        Ok(Event::HostGone) | Err(_) => {
            let _ = kill_process(pid, Signal::TERM);
            let wait = std::env::var_os(RUN_VARIABLE).map_or(STOP_WAIT, |_| DRAIN_WAIT);
            let status = match event.recv_timeout(wait) {
                Ok(Event::Ended(status)) => code(status),
                _ => ExitCode::FAILURE,
            };

            // Kills what is left of the group, including this process.
            let _ = kill_process_group(getpid(), Signal::KILL);
            status
        }
    }
}

fn code(status: std::io::Result<ExitStatus>) -> ExitCode {
    let Ok(status) = status else {
        return ExitCode::FAILURE;
    };
    let code = status
        .code()
        .unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}
