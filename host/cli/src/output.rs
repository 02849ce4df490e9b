//! Writes results to stdout, and progress and errors to stderr. With `--output json`, results and errors are JSON.

use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::failure::{Exit, Failure};

/// The format of results, errors and log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Text,
    /// Machine-readable JSON.
    Json,
}

/// Prints the error of a failed command and returns its exit code.
pub(crate) fn report_failure(failure: &Failure, output: Output) -> ExitCode {
    match output {
        Output::Text => print_stderr(&format!("weft: {}", failure.message)),
        Output::Json => {
            let error = serde_json::json!({
                "error": { "code": failure.exit as u8, "message": failure.message }
            });
            print_stderr(&error.to_string());
        }
    }
    ExitCode::from(failure.exit as u8)
}

/// Writes a line to stderr. Errors are ignored: if stderr is closed or full, the exit code still tells the result.
pub(crate) fn print_stderr(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Runs `work`, and reports on stderr every few seconds that it is still running. With JSON output it reports nothing.
pub(crate) fn with_progress<T>(what: &str, output: Output, work: impl FnOnce() -> T) -> T {
    const FIRST: Duration = Duration::from_secs(1);
    const EVERY: Duration = Duration::from_secs(5);
    if output == Output::Json {
        return work();
    }
    let (working, ended) = mpsc::channel::<()>();
    thread::scope(move |scope| {
        scope.spawn(move || {
            let (started, mut pause) = (Instant::now(), FIRST);
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                print_stderr(&format!("weft: {what} ({} s)", started.elapsed().as_secs()));
                pause = EVERY;
            }
        });
        // Dropped when `work` returns or panics. That ends the other thread, which the scope waits for.
        let _working = working;
        work()
    })
}

/// Writes a result to stdout.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_bytes(&[text.as_bytes(), b"\n"].concat())
}

pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    use std::io::Write as _;
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        // A closed pipe is not a failure, because it means that the reader, such as `head`, needs no more output.
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Exit::Failed, &error))
        }
        _ => Ok(()),
    }
}

pub(crate) fn print_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value).map_err(|error| Failure::new(Exit::Failed, &error))?;
    print(&text)
}
