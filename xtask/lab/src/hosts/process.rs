//! A child process that does not outlive xtask.
//!
//! Ctrl-C ends xtask without running any destructor, and a paused child would stay. So each child has a guard, a shell
//! that kills it by its id once xtask is gone.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use xtask::sh;

/// Kills the process `$0` if the input ends without a line. The kernel closes the input when xtask ends.
const GUARD: &str = "read -r line || kill -KILL \"$0\"";
const SIGNAL_LIMIT: Duration = Duration::from_secs(10);

/// A running program. Killed on drop.
pub(super) struct Process {
    child: Child,
    guard: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program, and appends what it writes to stderr to the file `log`.
    pub(super) fn start(command: &mut Command, output: Stdio, log: &Path) -> anyhow::Result<Self> {
        let errors = File::options().create(true).append(true).open(log);
        let errors = errors.with_context(|| format!("failed to open {}", log.display()))?;
        let started = command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        let mut child = started
            .with_context(|| format!("failed to start {}", command.get_program().to_string_lossy()))?;
        let guard = match guard(child.id()) {
            Ok(guard) => guard,
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(error).context("failed to start sh");
            }
        };
        Ok(Self {
            child,
            guard,
            log: log.to_owned(),
        })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether the program has exited. [`Process::signal`] must not be called after that, because the process id may be
    /// reused.
    pub(super) fn has_ended(&mut self) -> io::Result<bool> {
        let has_ended = self.child.try_wait()?.is_some();
        if has_ended {
            self.dismiss_guard();
        }
        Ok(has_ended)
    }

    /// Sends a signal, such as `-STOP`.
    pub(super) fn signal(&self, signal: &str) -> anyhow::Result<()> {
        let id = self.id().to_string();
        sh::read(SIGNAL_LIMIT, Command::new("kill").args([signal, &id])).map(drop)
    }

    /// The end of the program's log, for errors.
    pub(super) fn last_lines(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        format!("Last lines of {}:\n{}", self.log.display(), sh::tail(&text))
    }

    /// Stops the guard. This is idempotent.
    fn dismiss_guard(&mut self) {
        if let Some(mut input) = self.guard.stdin.take() {
            let _ = input.write_all(b"\n");
        }
        let _ = self.guard.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        // Stop the guard before waiting for the child, because the process id may be reused after the wait.
        self.dismiss_guard();
        let _ = self.child.wait();
    }
}

fn guard(child: u32) -> io::Result<Child> {
    let mut command = Command::new("sh");
    command.args(["-c", GUARD, &child.to_string()]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // The guard needs a separate process group, because Ctrl-C ends all processes in the terminal's group.
        .process_group(0)
        .spawn()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_program_is_killed_when_xtask_ends_without_having_stopped_it() {
        let log = std::env::temp_dir().join(format!("weft-xtask-guard-{}.log", std::process::id()));
        let mut process = Process::start(Command::new("sleep").arg("60"), Stdio::null(), &log).unwrap();
        // Close the guard's input, as the kernel does when xtask exits.
        drop(process.guard.stdin.take());
        let status = process.child.wait().unwrap();
        fs::remove_file(&log).unwrap();
        assert_eq!(status.signal(), Some(9));
    }
}
