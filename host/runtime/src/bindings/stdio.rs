//! A guest's stdout and stderr: each line becomes a log line of its invocation.
//!
//! A line is buffered until it ends, up to [`LINE_LEN_MAX`] bytes. If the last line has no end, it is logged when the
//! invocation ends.
//!
//! An SDK marks a line of stderr as a report by calling `write-zeroes` with the length 0 before it. The mark is a call and
//! not a sequence of bytes, so no text that a guest prints can contain it.

pub(super) mod shared;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};
use weft_engine::component::preinitialize::handles::Handle;

use crate::invocation::{Invocation, LogLine};

/// A longer line is cut into pieces of this length, so that one line can't fill the log.
const LINE_LEN_MAX: usize = 8 << 10;
/// A longer report is logged like other output. This is the default log budget of an invocation.
const REPORT_LEN_MAX: usize = 256 << 10;
/// Bytes that a guest may write at once. By this unusual number, an SDK recognizes a host that reads reports of routes and spans. Any
/// other host would log a line for each request.
const WRITE_LEN_MAX: usize = 65_539;

/// Standard output and standard error of one instance.
pub(crate) struct Stdio(Mutex<Lines>);

struct Lines {
    /// The invocation that the lines belong to; `None` while the instance is idle.
    call: Option<Arc<Invocation>>,
    /// The beginnings of lines that have not ended, by [`Source`].
    started: [Vec<u8>; 2],
    /// The beginning of a report, from its mark until the end of its line.
    report: Option<Vec<u8>>,
    /// The stream that was written last.
    last_source: Option<Source>,
}

#[derive(Clone, Copy)]
enum Source {
    Stdout,
    Stderr,
}

/// An instance's stdout or stderr.
#[derive(Clone)]
pub(crate) struct GuestStream {
    stdio: Arc<Stdio>,
    source: Source,
}

impl Stdio {
    /// For an instance that serves `call`.
    pub(crate) fn new(call: Arc<Invocation>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Lines {
            call: Some(call),
            started: Default::default(),
            report: None,
            last_source: None,
        })))
    }

    /// Returns the stdout stream, whose lines are logged at level info.
    pub(crate) fn stdout(self: &Arc<Self>) -> GuestStream {
        self.stream(Source::Stdout)
    }

    /// Returns the stderr stream, whose lines are logged at level warn.
    pub(crate) fn stderr(self: &Arc<Self>) -> GuestStream {
        self.stream(Source::Stderr)
    }

    /// Attributes all further output to `call`.
    pub(crate) fn begin(&self, call: Arc<Invocation>) {
        let mut lines = self.0.lock();
        if lines
            .call
            .as_ref()
            .is_none_or(|before| !Arc::ptr_eq(before, &call))
        {
            lines.flush();
            lines.call = Some(call);
        }
    }

    /// Logs the rest of the invocation's lines, and releases the invocation.
    pub(crate) fn end(&self) {
        let mut lines = self.0.lock();
        lines.flush();
        lines.call = None;
    }

    /// Returns which of the two streams `stream` is, or `None` if it is another stream.
    pub(crate) fn identify(&self, stream: &mut DynOutputStream) -> Option<Handle> {
        self.0.lock().last_source = None;
        stream.write(Bytes::new()).ok()?;

        self.0.lock().last_source.map(|source| match source {
            Source::Stdout => Handle::Stdout,
            Source::Stderr => Handle::Stderr,
        })
    }

    fn stream(self: &Arc<Self>, source: Source) -> GuestStream {
        GuestStream {
            stdio: self.clone(),
            source,
        }
    }
}

impl Lines {
    fn take(&mut self, source: Source, mut bytes: &[u8]) {
        self.last_source = Some(source);
        if let (Source::Stderr, Some(report)) = (source, &mut self.report) {
            let end = bytes.iter().position(|byte| *byte == b'\n');
            let (piece, rest) = bytes.split_at(end.map_or(bytes.len(), |end| end + 1));
            report.extend_from_slice(piece);
            if end.is_some() || report.len() > REPORT_LEN_MAX {
                self.end_report();
            }
            bytes = rest;
        }
        while !bytes.is_empty() {
            let line = &mut self.started[source as usize];
            let room = LINE_LEN_MAX - line.len();
            let (piece, rest, ends) = match bytes.iter().take(room + 1).position(|byte| *byte == b'\n') {
                Some(end) => (&bytes[..end], &bytes[end + 1..], true),
                None if bytes.len() > room => (&bytes[..room], &bytes[room..], true),
                None => (bytes, &bytes[bytes.len()..], false),
            };
            line.extend_from_slice(piece);
            bytes = rest;
            if ends {
                self.emit(source);
            }
        }
    }

    /// Passes the pending report to its invocation. An invalid report is ordinary output.
    fn end_report(&mut self) {
        if let Some(report) = self.report.take()
            && !self.call.as_ref().is_some_and(|call| call.take_report(&report))
        {
            self.take(Source::Stderr, &report);
        }
    }

    fn emit(&mut self, source: Source) {
        let line = &mut self.started[source as usize];
        if let Some(call) = &self.call {
            if matches!(source, Source::Stderr) {
                let line = call.start_up.redacted(line);
                call.causes.read_stderr(&line);
                call.start_up.note_error(&line);
            }
            let (source, level) = match source {
                Source::Stdout => ("stdout", tracing::Level::INFO),
                Source::Stderr => ("stderr", tracing::Level::WARN),
            };
            let message = line.trim_suffix(b"\r");
            call.log(LogLine {
                level,
                source,
                context: None,
                attributes: None,
                message,
            });
        }
        line.clear();
    }

    fn flush(&mut self) {
        self.end_report();
        for source in [Source::Stdout, Source::Stderr] {
            if !self.started[source as usize].is_empty() {
                self.emit(source);
            }
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.flush();
    }
}

impl IsTerminal for GuestStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for GuestStream {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

impl GuestStream {
    fn take(&self, bytes: &[u8]) {
        self.stdio.0.lock().take(self.source, bytes);
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for GuestStream {
    async fn ready(&mut self) {}
}

impl OutputStream for GuestStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.take(&bytes);
        Ok(())
    }

    fn write_zeroes(&mut self, len: usize) -> StreamResult<()> {
        if len > WRITE_LEN_MAX {
            return Err(StreamError::trap(
                "cannot write more zeroes than `check-write` allows",
            ));
        }
        if let (0, Source::Stderr) = (len, self.source) {
            let mut lines = self.stdio.0.lock();
            lines.end_report();
            lines.report = Some(Vec::new());
        }
        self.take(&vec![0; len]);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_LEN_MAX)
    }
}

impl AsyncWrite for GuestStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.take(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
