//! Helpers that start hosts and send them requests and commands.

pub(crate) mod apps;
pub(crate) mod echoes;
pub(crate) mod lattice;
pub(crate) mod small_disk;
pub(crate) mod terminal;

use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
pub(crate) use weft_servers::guest;
use weft_servers::{HostLog, Signal, eventually, when};

/// How long a test waits for anything before it fails.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

/// How often a command asks a host that does not answer. Each attempt waits for a second.
const ATTEMPTS_MAX: usize = 15;

/// A host compiles before it is ready, which takes minutes for an interpreter on a busy machine.
const START_MAX: Duration = Duration::from_mins(15);

/// The guests that `cargo xtask actors` builds. A guest that no test runs is an unused constant, which does not
/// compile.
pub(crate) mod guests {
    pub(crate) const BLOB: &str = "blob";
    pub(crate) const BROKEN_RECOMMENDER: &str = "broken-recommender";
    pub(crate) const CALLEE: &str = "callee";
    pub(crate) const CALLER: &str = "caller";
    pub(crate) const CANDIDATE: &str = "candidate";
    pub(crate) const CHOOSER: &str = "chooser";
    pub(crate) const COMMAND: &str = "command";
    pub(crate) const CONFIG: &str = "config";
    pub(crate) const COUNTER: &str = "counter";
    pub(crate) const ECHO: &str = "echo";
    pub(crate) const FAULT: &str = "fault";
    pub(crate) const FETCH: &str = "fetch";
    pub(crate) const FOREIGN_JS: &str = "foreign-js";
    pub(crate) const FOREIGN_PYTHON: &str = "foreign-python";
    pub(crate) const GREEDY: &str = "greedy";
    pub(crate) const HELLO: &str = "hello";
    pub(crate) const HELLO_ASYNC: &str = "hello-async";
    pub(crate) const HELLO_JS: &str = "hello-js";
    pub(crate) const HELLO_PYTHON: &str = "hello-python";
    pub(crate) const HOSTILE: &str = "hostile";
    pub(crate) const INITIALIZED: &str = "initialized";
    pub(crate) const KV2: &str = "kv2";
    pub(crate) const KV: &str = "kv";
    pub(crate) const LARGE_IMAGE: &str = "large-image";
    pub(crate) const LOGGER: &str = "logger";
    pub(crate) const MAIL: &str = "mail";
    pub(crate) const MEMO: &str = "memo";
    pub(crate) const MESSENGER: &str = "messenger";
    pub(crate) const MESSENGER_RESOURCES: &str = "messenger-resources";
    pub(crate) const MESSENGER_STREAMS: &str = "messenger-streams";
    pub(crate) const MIDDLEWARE: &str = "middleware";
    pub(crate) const POSTGRES: &str = "postgres";
    pub(crate) const PUSHER: &str = "pusher";
    pub(crate) const RELAY: &str = "relay";
    pub(crate) const REPLY: &str = "reply";
    pub(crate) const RAFFLE: &str = "raffle";
    pub(crate) const INSTRUMENTED: &str = "instrumented";
    pub(crate) const REPORTING: &str = "reporting";
    pub(crate) const RESILIENT: &str = "resilient";
    pub(crate) const RUST_SDK: &str = "rust-sdk";
    pub(crate) const SAVEPOINTS: &str = "savepoints";
    pub(crate) const SCRIPTED: &str = "scripted";
    pub(crate) const BACKEND: &str = "backend";
    pub(crate) const STARTED: &str = "started";
    pub(crate) const SECRET: &str = "secret";
    pub(crate) const SERVICE: &str = "service";
    pub(crate) const SPIN_ASYNC: &str = "spin-async";
    pub(crate) const SPIN_SYNC: &str = "spin-sync";
    pub(crate) const SQL: &str = "sql";
    pub(crate) const SQL_BATCH: &str = "sql-batch";
    pub(crate) const TRACED: &str = "traced";
    pub(crate) const WATCHER: &str = "watcher";
}

/// A manifest on disk, in its own temporary folder.
pub(crate) struct AppFile(TempDir);

impl AppFile {
    /// Writes a manifest with this text.
    pub(crate) fn new(text: &str) -> Self {
        let file = Self(tempfile::tempdir().unwrap());
        file.write(text);
        file
    }

    /// Replaces the manifest's text.
    pub(crate) fn write(&self, text: &str) {
        std::fs::write(self.path(), text).unwrap();
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("app.yaml")
    }

    /// The path as an argument of a command.
    pub(crate) fn arg(&self) -> String {
        self.path().display().to_string()
    }

    /// Writes another file into the manifest's folder.
    pub(crate) fn beside(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        path
    }
}

/// `weft` with a cache of compiled code that the tests share and that is separate from the user's.
pub(crate) fn command() -> Command {
    // Another build shows whether a test finds the faults of a released version.
    let program = std::env::var_os("WEFT_TEST_PROGRAM");
    let mut command = Command::new(program.unwrap_or_else(|| env!("CARGO_BIN_EXE_weft").into()));
    command.env("WEFT_CACHE_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/cache"));
    // No test may reach a lattice that the developer has joined.
    command.env("XDG_STATE_HOME", concat!(env!("CARGO_TARGET_TMPDIR"), "/state"));
    command
}

/// The `weft` of the last release, with the settings of [`command`]. `cargo xtask setup releases` builds it.
pub(crate) fn released_command() -> Command {
    let mut released = Command::new(weft_servers::program("releases", "weft-released"));
    released.envs(
        command()
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    released
}

/// Runs `weft` with these arguments until it exits.
pub(crate) fn weft(args: &[&str]) -> Output {
    command().args(args).stdin(Stdio::null()).output().unwrap()
}

/// Runs a command. A command that only reads is repeated while its output says that a host has answered too late, because hosts
/// wait only a second for each other. After [`ATTEMPTS_MAX`] attempts, that host counts as silent, and the output is returned.
fn answer_of_all_hosts(command: &mut Command) -> Output {
    let verb = command.get_args().next().and_then(|verb| verb.to_str());
    let only_reads = matches!(verb, Some("get" | "logs" | "top" | "trace"));

    for _ in 1..ATTEMPTS_MAX {
        let output = command.output().unwrap();
        if !only_reads || !lacks_a_host(&output) {
            return output;
        }
    }
    command.output().unwrap()
}

fn lacks_a_host(output: &Output) -> bool {
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let is_listed = answer["unanswered"]
        .as_array()
        .is_some_and(|hosts| !hosts.is_empty());
    is_listed || String::from_utf8_lossy(&output.stderr).contains("does not answer, so its")
}

fn stdout_of_success(args: &[&str], output: Output) -> String {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "`weft {}`: {error}", args.join(" "));
    String::from_utf8(output.stdout).unwrap()
}

/// A running host, killed when dropped.
pub(crate) struct Weft {
    host: weft_servers::Host,
    pub(crate) ready: Value,
    pub(crate) http: SocketAddr,
    pub(crate) monitor: SocketAddr,
    pub(crate) data: Arc<TempDir>,
}

impl Weft {
    /// Starts a host that serves `guests`, and waits until it is ready.
    pub(crate) fn start(guests: &[&str], args: &[&str]) -> Self {
        Self::start_with(guests, args, &[], Arc::new(tempfile::tempdir().unwrap()))
    }

    /// Like [`Weft::start`], with environment variables and a given data folder.
    pub(crate) fn start_with(
        guests: &[&str],
        args: &[&str],
        env: &[(&str, &str)],
        data: Arc<TempDir>,
    ) -> Self {
        let files: Vec<_> = guests.iter().map(|name| guest(name)).collect();
        Self::up(&files, args, env, data)
    }

    /// Starts a host that serves an app, with its own data folder.
    pub(crate) fn app(file: &AppFile, args: &[&str]) -> Self {
        Self::up(&[file.path()], args, &[], Arc::new(tempfile::tempdir().unwrap()))
    }

    /// Starts a host with `files`, which are manifests or components, and waits until it is ready.
    pub(crate) fn up(files: &[PathBuf], args: &[&str], env: &[(&str, &str)], data: Arc<TempDir>) -> Self {
        let mut command = command();
        command.arg("up").args(files).args(args).envs(env.iter().copied());
        Self::spawn(command, data)
    }

    /// Starts a host of a lattice and waits until it has joined.
    pub(crate) fn host(nats: &str, name: &str, args: &[&str], data: Arc<TempDir>) -> Self {
        Self::host_with(nats, name, args, &[], data)
    }

    /// Like [`Weft::host`], with environment variables.
    pub(crate) fn host_with(
        nats: &str,
        name: &str,
        args: &[&str],
        env: &[(&str, &str)],
        data: Arc<TempDir>,
    ) -> Self {
        let mut command = command();
        command.args(["host", "--nats", nats, "--name", name]).args(args);
        command.envs(env.iter().copied());
        if !args.contains(&"--root-key") && env.iter().all(|(name, _)| *name != WITHOUT_ROOT_KEY.0) {
            give_root_key(data.path());
        }
        Self::spawn(command, data)
    }

    /// Starts a host of a lattice that reads its settings from a file.
    pub(crate) fn host_by(config: &Path, args: &[&str], data: Arc<TempDir>) -> Self {
        let mut command = command();
        command.args(["host", "--config"]).arg(config).args(args);
        Self::spawn(command, data)
    }

    /// Runs a command that starts a host, and waits until that is ready.
    pub(crate) fn spawn(mut command: Command, data: Arc<TempDir>) -> Self {
        let host = weft_servers::Host::start(&mut command, data.path(), HostLog::Pipe, START_MAX);
        let host = host.unwrap_or_else(|error| panic!("{error}"));
        Self {
            ready: host.ready.clone(),
            http: host.http,
            monitor: host.monitor,
            host,
            data,
        }
    }

    /// The host's log so far. A line can arrive after the response that it belongs to, so assertions use [`Weft::wait_for_log`] or
    /// [`Weft::final_log`].
    pub(crate) fn log(&self) -> String {
        self.host.log()
    }

    /// Stops reading the host's standard error until the result is dropped.
    pub(crate) fn stall_log(&self) -> impl Sized + use<> {
        self.host.stall_log()
    }

    /// Waits until the log contains `text`.
    pub(crate) async fn wait_for_log(&self, text: &str) {
        eventually(&format!("the log has `{text}`"), async || {
            self.log().contains(text)
        })
        .await;
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        get(self.http, path).await
    }

    /// Sends a request with a body and returns the response.
    pub(crate) async fn send(&self, method: &str, path: &str, body: impl Into<Bytes>) -> Reply {
        send(self.http, request(method, path).body(full(body)).unwrap()).await
    }

    /// Like [`Weft::send`], but returns `None` if the connection ends before the response is complete.
    pub(crate) async fn try_send(&self, method: &str, path: &str, body: impl Into<Bytes>) -> Option<Reply> {
        try_send(self.http, request(method, path).body(full(body)).unwrap())
            .await
            .ok()
    }

    /// Runs `weft` as a client of this host, as [`answer_of_all_hosts`] does, and returns its stdout.
    pub(crate) async fn cli(&self, args: &[&str]) -> String {
        let mut command = self.client(args);
        let run = tokio::task::spawn_blocking(move || answer_of_all_hosts(&mut command));
        stdout_of_success(args, run.await.unwrap())
    }

    /// Like [`Weft::cli`], but runs the command once, and returns the output whether or not the command succeeds. Other tasks of the
    /// test go on meanwhile.
    pub(crate) async fn try_cli(&self, args: &[&str]) -> Output {
        let mut command = self.client(args);
        let run = tokio::task::spawn_blocking(move || command.output());
        run.await.unwrap().unwrap()
    }

    fn client(&self, args: &[&str]) -> Command {
        let mut command = command();
        command.args(args).arg("--data").arg(self.data.path());
        command.stdin(Stdio::null());
        command
    }

    /// Runs a command that must fail with the exit code `code`, and returns its stderr.
    pub(crate) async fn cli_fails(&self, code: i32, args: &[&str]) -> String {
        let output = self.try_cli(args).await;
        let told = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {told}");
        told
    }

    /// Repeats a command until its stdout has `text`, and returns that.
    pub(crate) async fn cli_until(&self, args: &[&str], text: &str) -> String {
        eventually(
            &format!("`weft {}` prints `{text}`", args.join(" ")),
            async || {
                when(
                    String::from_utf8(self.try_cli(args).await.stdout).unwrap(),
                    |printed| printed.contains(text),
                )
            },
        )
        .await
    }

    /// The response to a GET of the admin API.
    pub(crate) fn api(&self, path: &str) -> Value {
        serde_json::from_str(&over_unix(&self.data.path().join("admin.sock"), path)).unwrap()
    }

    /// The value of the series at `/metrics` whose name and attributes begin with `series`.
    pub(crate) async fn metric(&self, series: &str) -> Option<f64> {
        let reply = get(self.monitor, "/metrics").await;
        let line = reply.text().lines().find(|line| line.starts_with(series));
        line?.rsplit(' ').next()?.parse().ok()
    }

    /// Kills the host with SIGKILL and returns its data folder.
    pub(crate) fn kill(mut self) -> Arc<TempDir> {
        self.signal(Signal::KILL);
        self.wait();
        self.data.clone()
    }

    /// Stops the host gracefully and returns its data folder.
    pub(crate) fn stop(mut self) -> Arc<TempDir> {
        self.signal(Signal::TERM);
        assert_eq!(self.wait().code(), Some(0));
        self.data.clone()
    }

    /// Stops the host gracefully, and returns its whole log. Only this log can show that a line is absent, or how often a line occurs.
    pub(crate) fn final_log(&mut self) -> String {
        if !self.has_exited() {
            self.signal(Signal::TERM);
        }
        assert_eq!(self.wait().code(), Some(0));
        self.log()
    }

    /// The id of the host's process.
    pub(crate) fn id(&self) -> u32 {
        self.host.process.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.host.process.signal(signal);
    }

    /// Sends SIGSTOP, and waits until all threads of the host have stopped. SIGCONT resumes the host.
    pub(crate) fn freeze(&self) {
        self.host.process.freeze();
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.host.process.is_over()
    }

    /// Waits until the process has exited.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.host.wait().unwrap_or_else(|error| panic!("{error}"))
    }

    /// A value in KiB from `/proc/PID/status`, such as `VmRSS`.
    pub(crate) fn memory_kib(&self, key: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.host.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        line.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
    }

    /// Number of files and sockets that the process has open.
    pub(crate) fn open_files(&self) -> usize {
        let files = std::fs::read_dir(format!("/proc/{}/fd", self.host.process.id())).unwrap();
        files.count()
    }

    /// Ids of running child processes whose arguments contain `what`.
    pub(crate) fn children(&self, what: &str) -> Vec<u32> {
        let own = self.host.process.id().to_string();
        let of_ours = |pid: &u32| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            // The fields after the name in brackets are the state and the parent's id.
            let parent = stat
                .rsplit_once(')')
                .and_then(|(_, rest)| rest.split_whitespace().nth(1));
            parent == Some(own.as_str()) && arguments.contains(what)
        };
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(of_ours).collect()
    }

    /// Number of live instances.
    pub(crate) fn live_instances(&self) -> u64 {
        let path = self.data.path().join("admin.sock");
        let status: Value = serde_json::from_str(&over_unix(&path, "/v1/host")).unwrap();
        status["live_instances"].as_u64().unwrap()
    }

    /// Waits until no instance is live.
    pub(crate) async fn wait_until_idle(&self) {
        eventually("no instance is live", async || self.live_instances() == 0).await;
    }

    /// Waits until `count` instances are live.
    pub(crate) async fn wait_until_live(&self, count: u64) {
        eventually(&format!("{count} instances are live"), async || {
            self.live_instances() == count
        })
        .await;
    }
}

impl Drop for Weft {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}: {}", self.ready["host"], self.host.end_of_log());
        }
    }
}

/// Runs `work` while each of `hosts` gets one GET of `path` after another. Returns its result, and the responses.
pub(crate) async fn under_requests<T>(
    hosts: &[Weft],
    path: &str,
    work: impl Future<Output = T>,
) -> (T, Vec<Reply>) {
    let is_over = std::cell::Cell::new(false);
    let clients = hosts.iter().map(async |host| {
        let mut replies = Vec::new();
        while !is_over.get() {
            replies.push(host.get(path).await);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        replies
    });
    let work = async {
        let result = work.await;
        is_over.set(true);
        result
    };
    let (replies, result) = tokio::join!(futures::future::join_all(clients), work);
    (result, replies.into_iter().flatten().collect())
}

/// Asserts that each response is a 200.
#[track_caller]
pub(crate) fn assert_all_ok(replies: &[Reply]) {
    let failed: Vec<_> = replies.iter().filter(|reply| reply.status != 200).collect();
    assert!(
        failed.is_empty(),
        "{} of {} failed: {:?}",
        failed.len(),
        replies.len(),
        failed.first()
    );
}

/// Asserts that `text` contains `part`.
#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

/// Sends a GET over the admin socket and returns the body of the response.
pub(crate) fn over_unix(socket: &Path, path: &str) -> String {
    use std::io::Write as _;
    let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    if !head.to_lowercase().contains("transfer-encoding: chunked") {
        return body.to_owned();
    }
    let mut whole = String::new();
    let mut rest = body;
    while let Some((len, after)) = rest.split_once("\r\n") {
        let len = usize::from_str_radix(len, 16).unwrap();
        whole.push_str(&after[..len]);
        rest = after[len..].trim_start_matches("\r\n");
    }
    whole
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: http::HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<http::HeaderMap>,
}

impl Reply {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The status, and the code of the problem document in the body.
    pub(crate) fn problem(&self) -> (u16, String) {
        let code = self.json()["code"].as_str().unwrap_or_default().to_owned();
        (self.status, code)
    }

    pub(crate) async fn read(response: Response<Incoming>) -> Self {
        Self::try_read(response).await.unwrap()
    }

    async fn try_read(response: Response<Incoming>) -> hyper::Result<Self> {
        let (head, body) = response.into_parts();
        let body = body.collect().await?;
        let trailers = body.trailers().cloned();
        Ok(Self {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.to_bytes(),
            trailers,
        })
    }
}

pub(crate) type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, std::io::Error>;

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// A connection that a background task drives. It is closed on drop.
pub(crate) struct Http1 {
    pub(crate) sender: http1::SendRequest<Body>,
    driver: AbortHandle,
}

impl Drop for Http1 {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

pub(crate) async fn http1(address: SocketAddr) -> Http1 {
    try_http1(address).await.unwrap()
}

#[expect(clippy::disallowed_methods, reason = "the handle aborts it")]
async fn try_http1(address: SocketAddr) -> std::io::Result<Http1> {
    let stream = TcpStream::connect(address).await?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(std::io::Error::other)?;
    Ok(Http1 {
        sender,
        driver: tokio::spawn(connection).abort_handle(),
    })
}

/// HTTP/2 with prior knowledge.
#[expect(clippy::disallowed_methods, reason = "it ends with its sender")]
pub(crate) async fn http2(address: SocketAddr) -> http2::SendRequest<Body> {
    let stream = TcpStream::connect(address).await.unwrap();
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    sender
}

pub(crate) fn request(method: &str, path: &str) -> http::request::Builder {
    Request::builder()
        .method(method)
        .uri(path)
        .header("host", "weft.test")
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> Reply {
    send(address, request("GET", path).body(empty()).unwrap()).await
}

pub(crate) async fn send(address: SocketAddr, request: Request<Body>) -> Reply {
    try_send(address, request).await.expect("the host answers")
}

/// The response to a GET request, or `None` if the host is down or dies meanwhile.
pub(crate) async fn try_get(address: SocketAddr, path: &str) -> Option<Reply> {
    try_send(address, request("GET", path).body(empty()).unwrap())
        .await
        .ok()
}

/// The complete response, or the error that ended the connection before.
pub(crate) async fn try_send(address: SocketAddr, request: Request<Body>) -> std::io::Result<Reply> {
    let answer = async {
        let mut connection = try_http1(address).await?;
        let answer = async {
            let response = connection.sender.send_request(request).await?;
            Reply::try_read(response).await
        };
        answer.await.map_err(std::io::Error::other)
    };
    tokio::time::timeout(WAIT_MAX, answer)
        .await
        .expect("no answer in time")
}

/// Length in bytes of each part that [`put_until`] sends.
const PIECE_LEN: usize = 100_000;

/// Uploads a body part by part until `is_over`, and returns its bytes once the response has arrived.
pub(crate) async fn put_until(weft: &Weft, path: &str, is_over: impl Fn() -> bool) -> Vec<u8> {
    let mut connection = http1(weft.http).await;
    let (sender, receiver) = mpsc::channel::<std::io::Result<Frame<Bytes>>>(1);
    let body = futures::stream::unfold(receiver, async |mut receiver| {
        Some((receiver.recv().await?, receiver))
    });
    let body = StreamBody::new(body).boxed_unsync();
    let answer = connection
        .sender
        .send_request(request("PUT", path).body(body).unwrap());
    let pieces = async {
        let mut sent = Vec::new();
        for n in 0.. {
            let text = format!("{n} ");
            let mut piece = text.repeat(PIECE_LEN / text.len() + 1).into_bytes();
            piece.truncate(PIECE_LEN);
            sent.extend_from_slice(&piece);
            sender.send(Ok(Frame::data(piece.into()))).await.unwrap();
            if is_over() {
                break;
            }
            // The pause grows, or a slow machine would get an object that it cannot read back in time.
            tokio::time::sleep(Duration::from_millis(u64::clamp(n * 2, 50, 1_000))).await;
        }
        drop(sender);
        sent
    };
    let (answer, sent) = tokio::join!(answer, pieces);
    let reply = Reply::try_read(answer.unwrap()).await.unwrap();
    assert_eq!(reply.status, 200, "PUT {path}: {}", reply.text());
    sent
}

/// A copy of a folder that keeps as much as a copy can.
pub(crate) fn copy_of_folder(folder: &Path) -> Arc<TempDir> {
    let copy = tempfile::tempdir().unwrap();
    let copied = Command::new("cp")
        .arg("-a")
        .arg(folder.join("."))
        .arg(copy.path())
        .status();
    assert!(copied.unwrap().success(), "{}", folder.display());
    Arc::new(copy)
}

/// Copies a stopped host's data folder as a block-level snapshot would, in which files keep their inodes and creation times.
pub(crate) fn snapshot_of_folder(folder: &Path) -> Arc<TempDir> {
    let copy = copy_of_folder(folder);
    let host_id = copy.path().join("host-id");
    std::fs::remove_file(&host_id).unwrap();
    std::fs::hard_link(folder.join("host-id"), host_id).unwrap();
    copy
}

/// A variable for [`Weft::host_with`], with which the host gets no root key.
pub(crate) const WITHOUT_ROOT_KEY: (&str, &str) = ("TEST_WITHOUT_ROOT_KEY", "1");

/// Gives a data folder the root key that all hosts of this process share, because a deploy seals the passwords of its manifest.
fn give_root_key(data: &Path) {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;

    static KEY: std::sync::LazyLock<Vec<u8>> = std::sync::LazyLock::new(|| {
        let folder = tempfile::tempdir().unwrap();
        let file = weft_folder::root_key(folder.path());
        weft_secrets::Keyring::add(&file).unwrap();
        std::fs::read(file).unwrap()
    });

    let created = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(weft_folder::root_key(data));
    if let Ok(mut file) = created {
        file.write_all(&KEY).unwrap();
    }
}
