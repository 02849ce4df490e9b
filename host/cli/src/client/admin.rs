//! A client of the admin API, over the socket in a host's data folder, over TCP, or over the lattice's NATS servers.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use http::header::{AUTHORIZATION, CONTENT_RANGE, HeaderValue};
use http::request::Builder;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::runtime::Runtime;
use tokio::sync::OnceCell;
use weft_api::protocol::{DETAIL, STALE};
use weft_api::{ApiRequest, Empty, JsonLines, Problem, Pushed, Wasm};
use weft_compose::fault::{Fault, FaultKind, Faults, Span};
use weft_control_plane::view::LatticeSettings;
use weft_engine::settings::artifact_len_max;
use weft_folder::{admin_socket, socket_address};
use weft_observability::trace::CommandSpan;

use super::content::Content;
use super::lattice::LatticeConnection;
use super::lattice_args::LatticeArgs;
use super::member;
use super::tcp::TcpAddress;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

/// The longest accepted line of a log. Hosts truncate guests' lines far below this length.
const LINE_LEN_MAX: usize = 1 << 20;
/// The size of each chunk of an upload, when every request must fit into one NATS message. By default, NATS servers
/// accept 1 MiB, including the rest of the message.
const UPLOAD_CHUNK_LEN: usize = 768 << 10;
/// The maximum number of attempts at a chunked upload.
const UPLOAD_TRIES_MAX: usize = 3;
/// The longest accepted response: several hundred bytes for each of 100,000 links.
const ANSWER_LEN_MAX: usize = 64 << 20;

/// How long a host may take to begin its response to a read. The kernel accepts connections even for a suspended host,
/// so without this limit the command would hang.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a polling command keeps retrying without a response. This is longer than the restart of a host.
const PATIENCE: Duration = Duration::from_secs(60);
/// Environment variable with the token for `--server`. It has no flag, since other users can read command lines.
const TOKEN: &str = "WEFT_TOKEN";

/// The flags that name the host or lattice that a command connects to.
#[derive(Debug)]
pub(crate) struct HostArgs(HostFlags);

/// The flags as clap parses them. If `--data` is on the command line, [`HostArgs`] ignores environment variables that
/// name a lattice: a flag overrides any variable.
#[derive(Debug, clap::Args)]
struct HostFlags {
    /// Data folder of a host on this machine. The command connects to the Unix socket in this folder. If .weft has no
    /// host's data, the default is the lattice that you or this machine have joined.
    #[arg(long, value_name = "DIR", default_value = ".weft", env = "WEFT_DATA")]
    data: PathBuf,
    /// Connect over TCP to a host that was started with --admin at this address. Set the access token in WEFT_TOKEN. If the
    /// host has --admin-tls, write https://HOST:PORT.
    #[arg(long, value_name = "HOST:PORT", env = "WEFT_SERVER")]
    server: Option<String>,
    /// PEM file with the CA certificates that verify --server. Setting it makes TLS mandatory.
    #[arg(long, value_name = "FILE", env = "WEFT_SERVER_CA", hide_short_help = true)]
    server_ca: Option<PathBuf>,
    #[command(flatten)]
    lattice: LatticeArgs,
    /// With --nats: restrict the command to this namespace. The NATS user then needs permission to publish only to
    /// weft.LATTICE.api.read.NAME and, for changes, to weft.LATTICE.api.write.NAME.
    #[arg(long, value_name = "NAME", env = "WEFT_NAMESPACE")]
    namespace: Option<String>,
    /// Whether neither a flag nor a variable has named `data`.
    #[arg(skip)]
    is_default_data: bool,
}

impl FromArgMatches for HostArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = HostFlags::from_arg_matches(matches)?;
        let is_on_command_line = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        if !is_on_command_line("server") && (is_on_command_line("data") || is_on_command_line("nats")) {
            flags.server = None;
        }
        if is_on_command_line("data") || flags.server.is_some() {
            if !is_on_command_line("nats") {
                flags.lattice.clear_servers();
            }
            if !is_on_command_line("namespace") {
                flags.namespace = None;
            }
        }

        // A command for a stopped `weft dev` must never reach production instead.
        flags.is_default_data = matches.value_source("data") == Some(ValueSource::DefaultValue);
        if flags.is_default_data && !flags.data.join("version").exists() {
            flags.data = member::default_data().unwrap_or(flags.data);
        }
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for HostArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        HostFlags::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        HostFlags::augment_args_for_update(command)
    }
}

impl HostArgs {
    /// The host that `data` or `lattice` names; `None` if neither does. `data` is always a flag, so it overrides
    /// `lattice`, which may come from a variable.
    pub(crate) fn named(data: Option<&PathBuf>, lattice: &LatticeArgs) -> Option<Self> {
        let mut lattice = lattice.clone();
        if data.is_some() {
            lattice.clear_servers();
        }
        (lattice.is_named() || data.is_some()).then(|| {
            Self(HostFlags {
                data: data.cloned().unwrap_or_default(),
                lattice,
                server: None,
                server_ca: None,
                namespace: None,
                is_default_data: false,
            })
        })
    }

    /// Returns the data folder, if the flags name one and it contains a control store. Used to make changes while the
    /// host is stopped.
    pub(crate) fn stopped(&self) -> Option<&Path> {
        let is_local = !self.is_over_nats() && self.0.server.is_none();
        let folder = self.0.data.as_path();
        (is_local && folder.join("control.redb").exists()).then_some(folder)
    }

    /// Whether the command connects to a lattice over NATS, not to a host on this machine.
    pub(crate) fn is_over_nats(&self) -> bool {
        self.0.lattice.is_named()
            || self.0.server.is_none() && matches!(member::person_in(&self.0.data), Ok(Some(_)))
    }

    /// The client of a command that uses the current project unless it has a `file`. In each folder of a project, such a
    /// command reaches the same host.
    pub(crate) fn client_for(&self, file: Option<&Path>) -> Result<AdminClient, Failure> {
        let flags = &self.0;
        let names_nothing = flags.is_default_data && flags.server.is_none() && !flags.lattice.is_named();
        if file.is_some() || !names_nothing {
            return self.client();
        }

        let data = weft_project::Project::find(None)?.path(".weft");
        if !data.join("version").exists() {
            return self.client();
        }
        Self(HostFlags {
            data,
            server: None,
            server_ca: None,
            lattice: flags.lattice.clone(),
            namespace: flags.namespace.clone(),
            is_default_data: false,
        })
        .client()
    }

    pub(crate) fn client(&self) -> Result<AdminClient, Failure> {
        let flags = &self.0;
        if !flags.lattice.is_named() {
            if flags.namespace.is_some() && !self.is_over_nats() {
                let text =
                    "--namespace only works with a lattice: pass the URL of its NATS server with --nats";
                return Err(Failure::text(Exit::Usage, text));
            }
            if let Some(server) = &flags.server {
                return AdminClient::of(tcp_endpoint(server, flags.server_ca.as_deref())?);
            }
            return member::client(&flags.data, flags.namespace.as_deref());
        }
        if flags.server.is_some() {
            return Err(Failure::text(
                Exit::Usage,
                "--server and --nats exclude each other: use only one of these flags",
            ));
        }
        let mut faults = Vec::new();
        let settings = flags.lattice.settings(BTreeMap::new(), false, &mut faults);
        match settings.filter(|_| faults.is_empty()) {
            Some(settings) => AdminClient::of(Endpoint::Lattice(Box::new(settings), flags.namespace.clone())),
            None => Err(Failure::text(Exit::Usage, faults.join("\n"))),
        }
    }
}

fn tcp_endpoint(server: &str, authorities: Option<&Path>) -> Result<Endpoint, Failure> {
    let address = TcpAddress::parse(server, authorities)?;
    let token = std::env::var(TOKEN).ok().filter(|token| !token.trim().is_empty());
    let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {}", token.trim())).ok());
    let missing = || {
        Failure::text(
            Exit::Usage,
            format!("--server needs a token in {TOKEN}: create a token with `weft token create`"),
        )
    };
    Ok(Endpoint::Tcp(address, header.ok_or_else(missing)?))
}

/// A command that takes this long prints the id of its trace.
const SLOW_COMMAND: Duration = Duration::from_secs(5);

/// How the client connects.
pub(crate) enum Endpoint {
    /// To a host, over the socket in its data folder.
    Socket(PathBuf),
    /// Over TCP to a host at this address, with this `Authorization` header.
    Tcp(TcpAddress, HeaderValue),
    /// Over NATS. Without a namespace, requests go to a controller. With a namespace, they go to any host and need
    /// permissions only for that namespace.
    Lattice(Box<LatticeSettings>, Option<String>),
}

/// A response that a command prints as JSON or as text. It keeps the JSON as the host sent it, including fields that
/// this build does not know. [`Answer::read`] converts it to `T`.
pub(crate) struct Answer<T> {
    pub(crate) json: Value,
    is: PhantomData<T>,
}

impl<'de, T> Deserialize<'de> for Answer<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(from)?;
        Ok(Self {
            json,
            is: PhantomData,
        })
    }
}

impl<T: DeserializeOwned> Answer<T> {
    pub(crate) fn read(&self) -> Result<T, Failure> {
        T::deserialize(&self.json).map_err(|error| unreadable(&error))
    }
}

/// A type into which the response `R` can be read: `R` itself, or an [`Answer`] that keeps its JSON.
pub(crate) trait Reads<R>: DeserializeOwned {}

impl<R: DeserializeOwned> Reads<R> for R {}
impl<R> Reads<R> for Answer<R> {}

pub(crate) struct AdminClient {
    /// The reason why a host said that one of its answers may be out of date.
    staleness: Mutex<Option<String>>,
    pub(crate) endpoint: Endpoint,
    pub(crate) runtime: Runtime,
    /// The trace that the client's changes belong to, and whether a host has answered one of them.
    pub(crate) trace: Option<(CommandSpan, AtomicBool)>,
}

impl AdminClient {
    /// A client of the host whose data folder is `data`.
    pub(crate) fn new(data: &Path) -> Result<Self, Failure> {
        Self::of(Endpoint::Socket(admin_socket(data)))
    }

    /// The namespace that `--namespace` restricts this client to.
    pub(crate) fn namespace(&self) -> Option<&str> {
        match &self.endpoint {
            Endpoint::Lattice(_, namespace) => namespace.as_deref(),
            _ => None,
        }
    }

    pub(crate) fn of(endpoint: Endpoint) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Failure::new(Exit::Failed, &error))?;
        Ok(Self {
            endpoint,
            runtime,
            trace: None,
            staleness: Mutex::default(),
        })
    }

    /// Runs the command `name`, and makes all its changes one trace. If the command fails or is slow, a line of text
    /// tells how to see the trace.
    pub(crate) fn traced<T>(
        &mut self,
        name: &str,
        output: Output,
        command: impl FnOnce(&Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.trace = Some((CommandSpan::start(name.to_owned()), AtomicBool::new(false)));
        let result = command(self);
        if let Some((span, _)) = self
            .trace
            .take()
            .filter(|(_, is_answered)| is_answered.load(Ordering::Relaxed))
        {
            if output == Output::Text && (result.is_err() || span.elapsed() >= SLOW_COMMAND) {
                let id = span.context().trace_id;
                print_stderr(&format!(
                    "to see the steps on each host, run `weft trace {id:032x}` with the same connection flags"
                ));
            }
            self.runtime.block_on(span.export(result.is_err()));
        }
        result
    }

    /// The reason, if a host has said since the last call that its answer may be out of date.
    pub(crate) fn take_staleness(&self) -> Option<String> {
        self.staleness.lock().take()
    }

    /// Prints a warning if a host has said that its answer may be out of date.
    pub(crate) fn warn_if_stale(&self) {
        if let Some(reason) = self.take_staleness() {
            print_stderr(&format!(
                "weft: warning: this answer may be out of date, because it comes from {reason}"
            ));
        }
    }

    /// Sends a request, and reads its response as JSON.
    pub(crate) fn send<R, T: Reads<R>>(&self, request: &ApiRequest<R>) -> Result<T, Failure> {
        self.exchange(request, async |response| {
            let status = response.status();
            read_json(status, &read_body(response).await?)
        })
    }

    /// Like [`Self::send`], with `content` as the body.
    pub(crate) fn upload<R, T: Reads<R>>(
        &self,
        request: &ApiRequest<R>,
        content: Content,
    ) -> Result<T, Failure> {
        let head = Request::builder().method(&request.method).uri(&request.uri);
        self.exchange_of(head, content, async |response| {
            read_json(response.status(), &read_body(response).await?)
        })
    }

    /// Like [`Self::send`], but warns if the host knows that its answer may be out of date.
    pub(crate) fn get_state<R, T: Reads<R>>(&self, request: &ApiRequest<R>) -> Result<T, Failure> {
        let answer = self.send(request);
        self.warn_if_stale();
        answer
    }

    /// Like [`Self::send`], but retries while hosts restart or the leader changes. For commands that poll for progress.
    pub(crate) fn get_with_retries<R, T: Reads<R>>(&self, request: &ApiRequest<R>) -> Result<T, Failure> {
        let started = Instant::now();
        loop {
            match self.send(request) {
                Err(failure) if failure.exit != Exit::Input && started.elapsed() < PATIENCE => {
                    std::thread::sleep(Duration::from_secs(1))
                }
                answered => return answered,
            }
        }
    }

    /// The members of a joined lattice.
    pub(crate) fn members(&self) -> Result<weft_api::Members, Failure> {
        self.send(&weft_api::ops::LIST_MEMBERS.request())
    }

    /// The problems of the lattice.
    pub(crate) fn problems(&self) -> Result<weft_api::problems::Problems, Failure> {
        self.send(&weft_api::ops::LIST_PROBLEMS.request())
    }

    /// Uploads a component. The upload is split into chunks if each request must fit into one NATS message.
    pub(crate) fn put(&self, upload: &ApiRequest<Pushed>) -> Result<Pushed, Failure> {
        let bytes = &upload.body;
        let total = bytes.len();
        let is_split = matches!(self.endpoint, Endpoint::Lattice(_, Some(_))) && total > UPLOAD_CHUNK_LEN;
        if !is_split {
            return self.send(upload);
        }
        let mut at = 0;
        let mut tries = 1;
        loop {
            let end = total.min(at + UPLOAD_CHUNK_LEN);
            let range = format!("bytes {at}-{}/{total}", end - 1);
            let request = Request::builder().header(CONTENT_RANGE, range);
            let request = request.method(&upload.method).uri(&upload.uri);
            let (status, answer) = self.exchange_of(request, bytes.slice(at..end), async |response| {
                Ok((response.status(), read_body(response).await?))
            })?;
            if status == StatusCode::CONFLICT && tries < UPLOAD_TRIES_MAX {
                // The leader has changed, and the new leader does not have the earlier chunks. Start again.
                (at, tries) = (0, tries + 1);
                continue;
            }
            if !status.is_success() {
                return Err(refused(status, &answer));
            }
            if end == total {
                return serde_json::from_slice(&answer).map_err(|error| unreadable(&error));
            }
            at = end;
        }
    }

    /// Downloads a component.
    pub(crate) fn component(&self, request: &ApiRequest<Wasm>) -> Result<Bytes, Failure> {
        self.exchange(request, async |response| {
            let status = response.status();
            if !status.is_success() {
                return Err(refused(status, &read_body(response).await?));
            }
            let len_max = usize::try_from(artifact_len_max()).unwrap_or(usize::MAX);
            to_bytes(response.into_body(), len_max)
                .await
                .map_err(incomplete_response)
        })
    }

    /// Sends a request, and returns the body of the response as it is.
    pub(crate) fn bytes<R>(&self, request: &ApiRequest<R>) -> Result<Bytes, Failure> {
        self.exchange(request, async |response| {
            let status = response.status();
            let body = read_body(response).await?;
            if status.is_success() {
                Ok(body)
            } else {
                Err(refused(status, &body))
            }
        })
    }

    /// Sends a request, and passes each piece of the response's body to `write`.
    pub(crate) fn download<R>(
        &self,
        request: &ApiRequest<R>,
        mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.exchange(request, async |response| {
            let status = response.status();
            if !status.is_success() {
                return Err(refused(status, &read_body(response).await?));
            }

            let mut body = response.into_body();
            while let Some(frame) = tokio::time::timeout(READ_TIMEOUT, body.frame())
                .await
                .map_err(|late| incomplete_response(axum::Error::new(late)))?
            {
                frame
                    .map_err(incomplete_response)?
                    .data_ref()
                    .map_or(Ok(()), |piece| write(piece))?;
            }
            Ok(())
        })
    }

    /// Whether the resource that a `HEAD` names exists.
    pub(crate) fn has(&self, request: &ApiRequest<Empty>) -> Result<bool, Failure> {
        self.exchange(request, async |response| match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            status => {
                let detail = response
                    .headers()
                    .get(DETAIL)
                    .and_then(|detail| detail.to_str().ok());
                let detail = detail.map_or_else(|| format!("the host answered {status}"), str::to_owned);
                Err(Failure::text(exit_of(status), detail))
            }
        })
    }

    /// Passes each line of the response to `each` as soon as it arrives.
    pub(crate) fn lines(
        &self,
        request: &ApiRequest<JsonLines>,
        mut each: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.exchange(request, async |response| {
            if response.status() != StatusCode::OK {
                return Err(refused(response.status(), &read_body(response).await?));
            }

            let mut body = response.into_body();
            let mut buffer = Vec::new();
            while let Some(frame) = body.frame().await {
                let Ok(data) = frame.map_err(incomplete_response)?.into_data() else {
                    continue;
                };
                buffer.extend_from_slice(&data);

                while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                    // The host sends empty lines as keep-alives.
                    if end > 0 {
                        each(&String::from_utf8_lossy(&buffer[..end]))?;
                    }
                    buffer.drain(..=end);
                }

                if buffer.len() > LINE_LEN_MAX {
                    return Err(Failure::text(
                        Exit::Failed,
                        format!(
                            "stopped reading the host's output, because one line exceeds {LINE_LEN_MAX} bytes"
                        ),
                    ));
                }
            }

            Ok(())
        })
    }

    fn exchange<R, T>(
        &self,
        request: &ApiRequest<R>,
        read: impl AsyncFnOnce(Response<Body>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let head = Request::builder().method(&request.method).uri(&request.uri);
        self.exchange_of(head, request.body.clone(), read)
    }

    fn exchange_of<T>(
        &self,
        request: Builder,
        body: impl Into<Content>,
        read: impl AsyncFnOnce(Response<Body>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let is_change = request.method_ref().is_some_and(|method| !method.is_safe());
        let trace = self.trace.as_ref().filter(|_| is_change);
        let request = match trace {
            Some((span, _)) => request.header("traceparent", span.context().to_string()),
            None => request,
        };
        let read = async |response: Response<Body>| {
            if let Some(reason) = response.headers().get(STALE) {
                *self.staleness.lock() = Some(String::from_utf8_lossy(reason.as_bytes()).into_owned());
            }
            trace.inspect(|(_, is_answered)| is_answered.store(true, Ordering::Relaxed));
            read(response).await
        };
        self.runtime
            .block_on(self.endpoint.exchange(request, body, None, read))
    }
}

impl Endpoint {
    /// Sends one request. Over NATS, it uses the connection in `shared` if that is given, and otherwise opens a
    /// temporary connection.
    pub(crate) async fn exchange<T>(
        &self,
        request: Builder,
        body: impl Into<Content>,
        shared: Option<&OnceCell<LatticeConnection>>,
        read: impl AsyncFnOnce(Response<Body>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut request = request
            .header("host", "localhost")
            .body(body.into())
            .map_err(|error| Failure::new(Exit::Usage, &error))?;

        match self {
            Self::Socket(socket) => over_socket(socket, request, read).await,
            Self::Tcp(address, authorization) => {
                request.headers_mut().insert(AUTHORIZATION, authorization.clone());
                over_stream(
                    address.connect(READ_TIMEOUT).await?,
                    address.as_str(),
                    request,
                    read,
                )
                .await
            }
            Self::Lattice(settings, namespace) => {
                let own = OnceCell::new();
                let open = || LatticeConnection::open(settings, namespace.as_deref());
                let connection = shared.unwrap_or(&own).get_or_try_init(open).await?;
                let read = async { read(connection.send(settings, request).await?).await }.await;
                if let Some(connection) = own.into_inner() {
                    connection.close().await;
                }
                read
            }
        }
    }
}

async fn over_socket<T>(
    socket: &Path,
    request: Request<Content>,
    read: impl AsyncFnOnce(Response<Body>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let connected = async {
        let (_folder, address) = socket_address(socket)?;
        UnixStream::connect(address).await
    };
    let stream = connected.await.map_err(|error| {
        let remedy = match member::default_data() {
            _ if socket.with_file_name("lattice").exists() => {
                "start this machine's host, for example with `sudo systemctl start weft`".to_owned()
            }
            Some(joined) => format!(
                "start a host with `weft up`, or use the lattice that you have joined with --data {}",
                joined.display()
            ),
            None => "start a host with `weft up`, or pass the data folder of a running host with --data"
                .to_owned(),
        };
        Failure::text(
            Exit::Unreachable,
            format!("no host answers on {} ({error}); {remedy}", socket.display()),
        )
    })?;
    over_stream(stream, &socket.display().to_string(), request, read).await
}

async fn over_stream<T>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    address: &str,
    request: Request<Content>,
    read: impl AsyncFnOnce(Response<Body>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(connection_failed)?;
    let read_timeout = match *request.method() {
        Method::GET | Method::HEAD => READ_TIMEOUT,
        // A change may take long, for example while the host compiles a component.
        _ => Duration::MAX,
    };
    let talk = async {
        let response = tokio::time::timeout(read_timeout, sender.send_request(request)).await;
        let response = response
            .map_err(|_| unresponsive_host(address))?
            .map_err(connection_failed)?;
        read(response.map(Body::new)).await
    };
    let drive = async {
        // If the connection ends, `talk` gets the error when it reads.
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        result = talk => result,
        never = drive => never,
    }
}

fn unresponsive_host(address: &str) -> Failure {
    let text = format!(
        "the host on {address} did not respond within {} s: is its process stopped, or its disk stuck?",
        READ_TIMEOUT.as_secs()
    );
    Failure::text(Exit::Unreachable, text)
}

fn connection_failed(error: hyper::Error) -> Failure {
    if error.is_parse() {
        return Failure::text(
            Exit::Unreachable,
            "the answer is not HTTP: if the host has --admin-tls, use an https:// URL or --server-ca",
        );
    }
    Failure::new(Exit::Unreachable, &error)
}

fn incomplete_response(error: axum::Error) -> Failure {
    Failure::text(
        Exit::Unreachable,
        format!("the host's response was cut off: {error}"),
    )
}

/// Reads the body of a response to its end.
pub(crate) async fn read_body(response: Response<Body>) -> Result<Bytes, Failure> {
    to_bytes(response.into_body(), ANSWER_LEN_MAX)
        .await
        .map_err(incomplete_response)
}

/// Reads the JSON of a successful response, or the problem document of any other response.
pub(super) fn read_json<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, Failure> {
    if !status.is_success() {
        return Err(refused(status, body));
    }
    serde_json::from_slice(body).map_err(|error| unreadable(&error))
}

/// The failure for a response body that does not have the expected type.
fn unreadable(error: &serde_json::Error) -> Failure {
    let text =
        format!("failed to read the host's answer ({error}): does the host run another version of weft?");
    Failure::text(Exit::Failed, text)
}

/// The exit code for a request that the host did not carry out.
fn exit_of(status: StatusCode) -> Exit {
    match status.as_u16() {
        401 | 403 | 408 | 500.. => Exit::Failed,
        _ => Exit::Input,
    }
}

/// The failure that a problem document describes.
fn refused(status: StatusCode, document: &[u8]) -> Failure {
    let problem: Problem = match serde_json::from_slice(document) {
        Ok(problem) => problem,
        Err(error) => {
            let text = format!("the host answered {status} without a reason ({error})");
            return Failure::text(Exit::Failed, text);
        }
    };
    let Problem { code, detail, .. } = problem;
    match problem.may_have_started {
        _ if code == "draining" => Failure::text(Exit::Unreachable, detail),
        Some(true) => Failure::text(
            exit_of(status),
            format!("{detail} ({code}; the request may have run)"),
        ),
        Some(false) => Failure::text(
            exit_of(status),
            format!("{detail} ({code}; the request has not run)"),
        ),
        None => Failure {
            faults: problem.faults.map(|listed| faults_of(listed, problem.more)),
            code: Some(code),
            ..Failure::text(exit_of(status), detail)
        },
    }
}

fn faults_of(listed: Vec<weft_api::Fault>, more: Option<u64>) -> Faults {
    let listed = listed.into_iter().map(|fault| {
        let [line, column, len] =
            [fault.line, fault.column, fault.len].map(|number| u32::try_from(number).unwrap_or(0));
        Fault {
            file: "the manifest".into(),
            span: Span { line, column, len },
            kind: FaultKind::Found(fault.text),
        }
    });
    Faults {
        listed: listed.collect(),
        more: more.unwrap_or_default() as usize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_output_keeps_fields_that_this_build_does_not_know() {
        let text = r#"{"provider":"default/shop/carts","new":[1]}"#;
        let answer: Answer<weft_api::CancelledMove> = serde_json::from_str(text).unwrap();
        assert_eq!(answer.json.to_string().len(), text.len());
        assert_eq!(answer.json["new"][0], 1);
        assert_eq!(answer.read().unwrap().provider, "default/shop/carts");
        let other: Answer<weft_api::CancelledMove> = serde_json::from_str("{}").unwrap();
        let failure = other.read().unwrap_err();
        assert!(
            failure.message.contains("another version of weft"),
            "{}",
            failure.message
        );
    }

    #[test]
    fn error_message_includes_the_hosts_reason() {
        let told = |status, document: &str| {
            let failure = refused(status, document.as_bytes());
            (failure.exit, failure.message)
        };
        let document = |code, more| {
            format!(r#"{{"type":"about:blank","title":"T","status":1,"code":"{code}","detail":"no"{more}}}"#)
        };
        let unknown = document("unknown-name", "");
        assert_eq!(
            told(StatusCode::NOT_FOUND, &unknown),
            (Exit::Input, "no".to_owned())
        );
        let draining = document("draining", "");
        assert_eq!(
            told(StatusCode::SERVICE_UNAVAILABLE, &draining),
            (Exit::Unreachable, "no".to_owned())
        );
        let trap = document("trap", r#","may_have_started":true"#);
        assert_eq!(
            told(StatusCode::INTERNAL_SERVER_ERROR, &trap),
            (Exit::Failed, "no (trap; the request may have run)".to_owned())
        );
        let (exit, text) = told(StatusCode::BAD_GATEWAY, "<html>");
        assert!(exit == Exit::Failed && text.contains("502"), "{text}");
    }
}
