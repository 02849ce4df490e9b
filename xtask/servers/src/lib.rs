//! Real servers for tests, each on a free port and in a separate folder. Dropping a handle stops its server.
//!
//! This crate also finds the servers' executables, and does not depend on any test. Every error is a panic that says
//! what to do, because only tests and benchmarks use this crate.

#![expect(
    clippy::unwrap_used,
    reason = "it runs in tests, where a panic is a failed test"
)]

mod azure;
mod browser;
mod certificate;
mod collector;
mod mosquitto;
mod nats;
mod pgbouncer;
mod postgres;
mod prometheus;
mod proxy;
mod python;
mod redis;
mod registry;
mod s3;
mod smtp;
mod tinyproxy;
mod wait;

use std::fs;
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

pub use crate::azure::Azure;
pub use crate::browser::chromium;
pub use crate::certificate::Certificate;
pub use crate::collector::Collector;
pub use crate::mosquitto::Mosquitto;
pub use crate::nats::Nats;
pub use crate::pgbouncer::PgBouncer;
pub use crate::postgres::Postgres;
pub use crate::prometheus::Prometheus;
pub use crate::proxy::Proxy;
pub use crate::python::python;
pub use crate::redis::Redis;
pub use crate::registry::Registry;
pub use crate::s3::{S3, S3At};
pub use crate::smtp::Smtp;
pub use crate::tinyproxy::Tinyproxy;
pub use crate::wait::{Check, eventually, when};

/// The longest that a server may take to start or stop on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// Returns a TCP port that no other test gets while this process runs, even while the port's server restarts.
pub fn free_port() -> u16 {
    /// This range is below the ephemeral ports, which the system assigns to outgoing connections and for port 0. It is
    /// above the ports to which browsers and `fetch` in Node.js refuse to connect, of which 10080 is the highest.
    const PORTS: Range<u16> = 10_100..30_000;
    /// A TCP port is reserved by binding the UDP port with the same number.
    static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let first = std::process::id() as usize * 16 % PORTS.len();
    let reserve = |port| {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        RESERVED.lock().unwrap().push(lock);
        Some(port)
    };
    PORTS.skip(first).chain(PORTS).find_map(reserve).unwrap()
}

/// Polls `is_so` until it returns true.
///
/// # Panics
/// With `what`, if that takes longer than a minute.
pub fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < LIMIT, "{what}: not after {LIMIT:?}");
        thread::sleep(POLL);
    }
}

/// The folder into which `cargo xtask setup` installs missing programs.
fn cache() -> PathBuf {
    let folder = |name| std::env::var_os(name).map(PathBuf::from);
    folder("WEFT_CACHE_DIR")
        .or_else(|| Some(folder("XDG_CACHE_HOME")?.join("weft")))
        .or_else(|| Some(folder("HOME")?.join(".cache/weft")))
        .unwrap_or_default()
}

/// Finds `program` in `PATH`, then in these folders.
fn find(program: &str, folders: &[PathBuf]) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .chain(folders.iter().cloned())
        .map(|folder| folder.join(program))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("{program} is missing: get it by `cargo xtask setup servers`"))
}

/// A server's process. It is stopped when this is dropped.
struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Self {
        let started = command.spawn();
        Self(started.unwrap_or_else(|error| panic!("failed to start {command:?}: {error}")))
    }

    /// Starts a server with its output in the file `log` of `folder`, and waits until it listens on `port`.
    fn listening(command: &mut Command, folder: &std::path::Path, port: u16) -> Self {
        let log = fs::File::options()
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

    fn is_over(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    fn signal(&self, signal: Signal) {
        // The process may have exited already.
        kill_process(self.pid(), signal).ok();
    }

    /// Pauses the process, and waits until all of its threads have stopped: on a busy machine they continue for a
    /// while.
    fn freeze(&self) {
        self.signal(Signal::STOP);
        let threads = format!("/proc/{}/task", self.0.id());
        let stands_still = |thread: fs::DirEntry| {
            let stat = fs::read_to_string(thread.path().join("stat"));
            // A thread that has just exited runs nothing either.
            stat.map_or(true, |stat| stat.contains(") T "))
        };
        wait_for("all threads of the process are stopped", || {
            let mut threads = fs::read_dir(&threads).unwrap();
            threads.all(|thread| stands_still(thread.unwrap()))
        });
    }

    fn end(&mut self, signal: Signal) {
        if self.is_over() {
            return;
        }
        self.signal(signal);
        // A paused process handles no signal.
        self.signal(Signal::CONT);
        let start = Instant::now();
        while !self.is_over() {
            if start.elapsed() > LIMIT {
                drop(self.0.kill());
            }
            thread::sleep(POLL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end(Signal::QUIT);
    }
}

fn log_of(folder: &std::path::Path) -> String {
    fs::read_to_string(folder.join("log")).unwrap_or_default()
}
