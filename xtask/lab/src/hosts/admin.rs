//! A client of a host's admin API (docs/reference/api.md), over the socket in its data folder.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

/// A connection, for one request after another.
pub(crate) struct Admin(BufReader<UnixStream>);

impl Admin {
    /// Connects to the host with this data folder. Requests fail if the host is silent for `limit`.
    pub(crate) fn connect(data: &Path, limit: Duration) -> anyhow::Result<Self> {
        let context = || format!("no host answers in {}", data.display());
        let folder = File::open(data).with_context(context)?;
        // Connect through the folder's file descriptor, because a socket path is limited to 107 bytes.
        let address = format!("/proc/self/fd/{}/admin.sock", folder.as_raw_fd());
        let stream = UnixStream::connect(address).with_context(context)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends a request with a JSON body, or none if `body` is null, and returns the answer. Fails unless it is a 200.
    pub(crate) fn ask(&mut self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let status = self.line()?;
        let mut len: Option<usize> = None;
        loop {
            let line = self.line()?.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                len = Some(value.trim().parse()?);
            }
        }
        let mut answer = vec![0; len.with_context(|| format!("{path} answered {status} without a length"))?];
        self.0.read_exact(&mut answer)?;
        let answer: Value = serde_json::from_slice(&answer)
            .with_context(|| format!("{path} answered {status} without JSON"))?;
        if status.split(' ').nth(1) != Some("200") {
            let reason = answer["detail"].as_str().unwrap_or_default();
            bail!("{method} {path} answered {status}: {reason}");
        }
        Ok(answer)
    }

    /// Reads the next line of a response head, without the line ending.
    fn line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        ensure!(
            self.0.read_line(&mut line)? > 0,
            "the host closed the connection before it answered"
        );
        Ok(line.trim_end().to_owned())
    }
}
