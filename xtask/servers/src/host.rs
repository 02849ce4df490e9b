//! Starts a host of Weft, and reads the line by which it says that it is ready. Tests, benchmarks and soaks build their own commands.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::{LIMIT, POLL, Process};

/// How many bytes from the end of a host's log an error shows.
const SHOWN_LOG_LEN_MAX: usize = 64 << 10;

/// Where a host's standard error goes.
pub enum HostLog {
    /// Into a pipe, which a thread reads into memory.
    Pipe,
    /// To the end of this file, which costs a measurement no thread.
    File(PathBuf),
}

/// A running host, which is killed when this is dropped.
pub struct Host {
    /// The JSON that the host printed when it was ready.
    pub ready: Value,
    /// The address at which the host serves apps.
    pub http: SocketAddr,
    /// The address of the host's metrics and health checks.
    pub monitor: SocketAddr,
    /// The process, for signals.
    pub process: Process,
    log: Log,
    /// The threads that read the host's pipes. They end when the host and its children have ended.
    readers: Vec<JoinHandle<()>>,
}

enum Log {
    Memory(Arc<Mutex<String>>),
    File(PathBuf),
}

impl Host {
    /// Runs a command such as `weft up` with the data folder `data`, and waits at most for `limit` until the host is ready. The host
    /// serves on a free port unless the command has `--http`.
    ///
    /// # Errors
    /// If the host ends or is not ready in time. The error contains the end of the host's log.
    pub fn start(command: &mut Command, data: &Path, log: HostLog, limit: Duration) -> io::Result<Self> {
        if command.get_args().all(|arg| arg != "--http") {
            command.args(["--http", "127.0.0.1:0"]);
        }
        command.args(["--output", "json", "--data"]).arg(data);

        let (stderr, log) = match log {
            HostLog::Pipe => (Stdio::piped(), Log::Memory(Arc::default())),
            HostLog::File(path) => (
                File::options().create(true).append(true).open(&path)?.into(),
                Log::File(path),
            ),
        };
        let mut process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr));

        let (sender, first_line) = mpsc::channel();
        let mut readers = vec![read_first_line(process.take_stdout().unwrap(), sender)];
        if let Log::Memory(text) = &log {
            readers.push(read_log(process.take_stderr().unwrap(), text.clone()));
        }

        let failure = |what: &str| io::Error::other(format!("weft did not start: {what}. {}", log.end()));
        let line = first_line
            .recv_timeout(limit)
            .map_err(|_| failure(&format!("it was not ready within {limit:?}")))?;
        if line.is_empty() {
            readers.into_iter().for_each(|reader| reader.join().unwrap());
            return Err(failure("it ended"));
        }

        let ready: Value = serde_json::from_str(&line).unwrap_or_default();
        let address = |key: &str| {
            let url = ready[key].as_str().unwrap_or_default();
            let address = url.trim_start_matches("http://").parse();
            address.map_err(|_| failure(&format!("it printed {line}")))
        };
        Ok(Self {
            http: address("http")?,
            monitor: address("monitor")?,
            ready,
            process,
            log,
            readers,
        })
    }

    /// The host's log so far.
    pub fn log(&self) -> String {
        self.log.text()
    }

    /// The end of the host's log after a line that introduces it, for an error.
    pub fn end_of_log(&self) -> String {
        self.log.end()
    }

    /// Stops reading the host's standard error until the result is dropped.
    ///
    /// # Panics
    /// Unless the host was started with [`HostLog::Pipe`].
    pub fn stall_log(&self) -> impl Sized + use<> {
        let Log::Memory(text) = &self.log else {
            panic!("only a pipe can stall");
        };
        let text = text.clone();
        let (stalled, released) = mpsc::channel::<()>();

        thread::spawn(move || {
            let _text = text.lock();
            let _ = released.recv();
        });
        stalled
    }

    /// Waits until the host has exited, and its log is complete.
    ///
    /// # Errors
    /// If the host still runs after a minute.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        let started = Instant::now();
        while started.elapsed() < LIMIT {
            if let Some(status) = self.process.status() {
                self.readers.drain(..).for_each(|reader| reader.join().unwrap());
                return Ok(status);
            }
            thread::sleep(POLL);
        }

        let log = self.end_of_log();
        Err(io::Error::other(format!(
            "weft did not end within {LIMIT:?}. {log}"
        )))
    }
}

impl Log {
    fn text(&self) -> String {
        match self {
            Self::Memory(text) => text.lock().unwrap().clone(),
            Self::File(path) => String::from_utf8_lossy_owned(fs::read(path).unwrap_or_default()),
        }
    }

    fn end(&self) -> String {
        let text = self.text();
        let start = text.floor_char_boundary(text.len().saturating_sub(SHOWN_LOG_LEN_MAX));
        let name = match self {
            Self::Memory(_) => "The log".to_owned(),
            Self::File(path) => path.display().to_string(),
        };
        format!("{name}, from byte {start}:\n{}", &text[start..])
    }
}

/// Sends the first line, which is empty if the host has ended, and discards the rest.
fn read_first_line(stdout: ChildStdout, sender: mpsc::Sender<String>) -> JoinHandle<()> {
    thread::spawn(move || {
        let mut stdout = BufReader::new(stdout);
        let mut line = String::new();
        drop(stdout.read_line(&mut line));
        drop(sender.send(line));
        drop(io::copy(&mut stdout, &mut io::sink()));
    })
}

fn read_log(stderr: ChildStderr, text: Arc<Mutex<String>>) -> JoinHandle<()> {
    thread::spawn(move || {
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            let mut text = text.lock().unwrap();
            text.push_str(&line);
            text.push('\n');
        }
    })
}
