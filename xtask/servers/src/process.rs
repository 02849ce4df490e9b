//! A child process that does not outlive its parent.
//!
//! Ctrl-C and a test runner's time limit end the parent without running any destructor, and a paused child would stay. Each child
//! therefore has a guard, which is a shell that kills the child once the parent is gone.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use crate::{LIMIT, POLL, log_of, wait_for};

/// Reads the id of a process, and kills that process if the input ends before a second line. The kernel closes the input when the
/// parent ends.
const GUARD: &str = r#"read -r id || exit; read -r line || kill -KILL "$id""#;

/// A running program, which is killed when this is dropped.
pub struct Process {
    child: Child,
    guard: Child,
    started: Instant,
}

impl Process {
    /// Starts a program.
    ///
    /// # Panics
    /// If the program cannot be executed.
    pub fn start(command: &mut Command) -> Self {
        // The guard starts first, so that a benchmark of the program's start does not measure the guard.
        let mut guard = start_guard().expect("failed to start sh");

        let started = Instant::now();
        let child = command.spawn().unwrap_or_else(|error| {
            drop(guard.wait());
            panic!("failed to start {command:?}: {error}")
        });

        let process = Self {
            child,
            guard,
            started,
        };
        writeln!(process.guard.stdin.as_ref().unwrap(), "{}", process.id()).unwrap();
        process
    }

    /// Starts a server with its output in the file `log` of `folder`, and waits until it listens on `port`.
    pub(crate) fn listening(command: &mut Command, folder: &Path, port: u16) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(folder.join("log"))
            .unwrap();
        let mut process = Self::start(
            command
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log),
        );

        wait_for(&format!("{command:?} listens"), || {
            assert!(!process.is_over(), "{command:?} ended: {}", log_of(folder));
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        });
        process
    }

    /// The id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The moment just before the program was executed.
    pub fn started(&self) -> Instant {
        self.started
    }

    pub(crate) fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    pub(crate) fn take_stderr(&mut self) -> Option<ChildStderr> {
        self.child.stderr.take()
    }

    /// How the program has ended, or `None` while it runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().unwrap()?;
        self.dismiss_guard();
        Some(status)
    }

    /// Whether the program has ended.
    pub fn is_over(&mut self) -> bool {
        self.status().is_some()
    }

    /// Sends a signal, unless the program is known to have ended, because another process may have its id by now.
    pub fn signal(&self, signal: Signal) {
        if self.guard.stdin.is_some() {
            kill_process(Pid::from_child(&self.child), signal).ok();
        }
    }

    /// Pauses the process, and waits until all of its threads have stopped, because they continue for a while on a busy machine.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);

        let threads = format!("/proc/{}/task", self.id());
        let stands_still = |thread: io::Result<fs::DirEntry>| {
            let stat = thread.and_then(|thread| fs::read_to_string(thread.path().join("stat")));
            // A thread that has just exited runs nothing either.
            stat.map_or(true, |stat| stat.contains(") T "))
        };
        wait_for("all threads of the process are stopped", || {
            fs::read_dir(&threads).unwrap().all(stands_still)
        });
    }

    /// Sends a signal, and waits until the program has ended. After a minute, the program is killed.
    pub fn end(&mut self, signal: Signal) {
        self.signal(signal);
        // A paused process handles no signal.
        self.signal(Signal::CONT);

        let start = Instant::now();
        while !self.is_over() {
            if start.elapsed() > LIMIT {
                self.signal(Signal::KILL);
            }
            thread::sleep(POLL);
        }
    }

    fn dismiss_guard(&mut self) {
        if let Some(mut input) = self.guard.stdin.take() {
            drop(input.write_all(b"\n"));
        }
        drop(self.guard.wait());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        // Another process may get the child's id after the wait, so the guard ends first.
        self.dismiss_guard();
        drop(self.child.wait());
    }
}

fn start_guard() -> io::Result<Child> {
    Command::new("sh")
        .args(["-c", GUARD])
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
        let mut process = Process::start(Command::new("sleep").arg("60"));

        // Close the guard's input, as the kernel does when the parent exits.
        drop(process.guard.stdin.take());

        assert_eq!(process.child.wait().unwrap().signal(), Some(9));
    }
}
