//! The HTTP client for the requests of actors.
//!
//! Owns connections: their allowed targets, how they are opened, and the pool. The policy checks each resolved address,
//! and the client connects to exactly that one. It checks again when another caller uses a pooled connection. It must
//! not know actors or manifests: the host passes a [`Policy`] with each request. Callers follow redirects themselves,
//! as new requests.
//!
//! Lookups, TLS and connections run on tasks of the client, never on the caller's stack, which may be a guest's.

pub mod address;
mod body;
mod connect;
mod error;
mod policy;
mod pool;
mod proxy;
mod replay;
mod resolve;
mod upload;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, COOKIE, HOST, HeaderMap, HeaderValue, PROXY_AUTHORIZATION, TE};
use http::uri::{PathAndQuery, Scheme};
use http::{Method, Request, Response, Version};
use http_body::Body;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use weft_tls::Identity;

use crate::body::Exchange;
pub use crate::body::ResponseBody;
use crate::connect::{Connector, Sender, through};
pub use crate::error::HttpError;
pub use crate::policy::{AllowAll, AllowList, Allowed, HostPattern, Policy, Verdict};
use crate::pool::{Key, Pool, Sharing};
pub use crate::proxy::{Proxies, Proxy};
pub use crate::replay::Replay;
use crate::resolve::Cache;
pub use crate::resolve::{Resolve, SystemResolver};
use crate::upload::{Upload, frame_for_http1};

/// An error of a request's body.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The longest name of a host, with a dot at its end (RFC 1035).
const NAME_LEN_MAX: usize = 254;
/// The body of a request.
pub type RequestBody = UnsyncBoxBody<Bytes, BodyError>;

/// Headers that apply to a single connection. The client sets them, not the caller.
const CONNECTION_HEADERS: [&str; 6] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
/// The maximum number of bytes of a request's headers. Most servers refuse more.
const REQUEST_HEADERS_LEN_MAX: usize = 64 << 10;
/// How many pooled connections are tried before a new one is opened: a restarted server has closed all of them.
const REUSE_TRIES_MAX: usize = 3;
/// The maximum number of bytes of a request's path and query.
const TARGET_LEN_MAX: usize = 16 << 10;

/// The timeouts of a request.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// For the lookup, the connection and the TLS handshake.
    pub connect_timeout: Duration,
    /// From the last progress of the request until the response's head.
    pub first_byte_timeout: Duration,
    /// Between two pieces of the response's body.
    pub between_bytes_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            first_byte_timeout: Duration::from_secs(60),
            between_bytes_timeout: Duration::from_secs(60),
        }
    }
}

/// The client's trusted authorities, certificate, proxies and resolver.
#[derive(Clone, Default)]
pub struct Settings {
    /// Certificate authorities besides the system's.
    pub extra_roots: Vec<CertificateDer<'static>>,
    /// The client certificate.
    pub identity: Option<Identity>,
    /// The forward proxies.
    pub proxies: Proxies,
    /// The DNS resolver; `None` for the system's resolver.
    pub resolver: Option<Arc<dyn Resolve>>,
}

/// The HTTP client of a host. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct HttpClient(Arc<Inner>);

struct Inner {
    connector: Connector,
    proxies: Proxies,
    names: Arc<Cache>,
    pool: Arc<Pool>,
    tasks: TaskTracker,
}

impl HttpClient {
    /// Creates a client for a host's own requests: it uses the proxies of this process, and trusts the system's roots
    /// and `extra_roots`.
    pub fn new(extra_roots: Vec<CertificateDer<'static>>) -> Self {
        Self::with(Settings {
            extra_roots,
            proxies: Proxies::from_env(),
            ..Settings::default()
        })
    }

    /// Creates a client. Certificates are loaded when a request first needs them.
    pub fn with(settings: Settings) -> Self {
        let tasks = TaskTracker::new();
        let resolver = settings.resolver;
        Self(Arc::new(Inner {
            connector: Connector::new(settings.extra_roots, settings.identity, tasks.clone()),
            proxies: settings.proxies,
            names: Arc::new(Cache::new(resolver.unwrap_or_else(|| Arc::new(SystemResolver)))),
            pool: Arc::default(),
            tasks,
        }))
    }

    /// Sends a request with an absolute `http` or `https` URI, if `policy` allows it.
    ///
    /// Returns when the response's head has arrived. Dropping the future aborts the exchange. Dropping the response's
    /// body ends it after the request has been sent. A request that the server has not processed is retried. A request
    /// that the server may have processed is retried once if its method is idempotent.
    ///
    /// # Errors
    /// An [`HttpError`], whose variants match the error codes of `wasi:http`.
    pub async fn send<B>(
        &self,
        policy: &dyn Policy,
        request: Request<B>,
        options: Options,
    ) -> Result<Response<ResponseBody>, HttpError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BodyError>,
    {
        let mut key = target(&request)?;
        let named = is_named(policy, &key)?;
        key.is_h2c = !key.tls && policy.speaks_h2c(key.bare_host(), key.port);
        let proxy = self.0.proxies.of(request.uri());

        // The proxy resolves the name, so the address can't be checked here. The policy must therefore name the host.
        if proxy.is_some() && !named && !policy.names_host(key.scheme(), key.bare_host(), key.port) {
            return Err(HttpError::HttpRequestDenied);
        }
        check_address(policy, &key, named)?;

        let takes_trailers = takes_trailers(request.headers());
        let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        for name in CONNECTION_HEADERS {
            request.headers_mut().remove(name);
        }
        if takes_trailers {
            request
                .headers_mut()
                .insert(TE, HeaderValue::from_static("trailers"));
        }
        join_cookies(request.headers_mut());

        let allows = |address: IpAddr| {
            proxy.is_some() || policy.allows_address(key.scheme(), address, key.port, named)
        };
        let replay = Replay::new(request);
        let mut tries = 0;
        let mut was_repeated = false;
        loop {
            tries += 1;
            let connection = match self.reused(&key, policy.owner(), &allows, tries).await {
                Some(connection) => connection,
                None => {
                    self.connected(
                        &key,
                        policy.owner(),
                        proxy.as_ref(),
                        &allows,
                        options.connect_timeout,
                    )
                    .await?
                }
            };

            let Some((request, sent)) = replay.request() else {
                return Err(HttpError::ConnectionTerminated);
            };
            let (error, taken) = match exchange(
                connection,
                request,
                &key,
                proxy.as_ref(),
                options.first_byte_timeout,
            )
            .await
            {
                Ok((sender, response)) => return Ok(self.respond(sender, response, key, options, sent)),
                Err(failed) => failed,
            };

            let again = match taken {
                Processed::No => tries <= REUSE_TRIES_MAX,
                // The connection closed without a response: it may have been processed (RFC 9110, section 9.2.2).
                Processed::Maybe => {
                    let is_closed = matches!(error, HttpError::ConnectionTerminated);
                    is_closed && replay.is_idempotent() && !std::mem::replace(&mut was_repeated, true)
                }
            };
            if !again || !replay.is_replayable() {
                return Err(error);
            }
        }
    }

    /// Returns a pooled connection that accepts a request. After [`REUSE_TRIES_MAX`] tries, the server has probably
    /// restarted and closed all of them.
    async fn reused(
        &self,
        key: &Key,
        owner: &str,
        allows: &(dyn Fn(IpAddr) -> bool + Sync),
        tries: usize,
    ) -> Option<pool::Connection> {
        if tries > REUSE_TRIES_MAX {
            return None;
        }
        loop {
            let mut kept = self.0.pool.take(key, owner, allows)?;
            if kept.sender.ready().await {
                return Some(kept);
            }
        }
    }

    /// Opens a connection. If it is HTTP/2, other requests of `owner` can share it at once.
    async fn connected(
        &self,
        key: &Key,
        owner: &str,
        proxy: Option<&Proxy>,
        allows: &(dyn Fn(IpAddr) -> bool + Sync),
        timeout: Duration,
    ) -> Result<pool::Connection, HttpError> {
        let connecting = tokio::time::timeout(timeout, self.connect(key, owner, proxy, allows));
        let mut connection = connecting.await.map_err(|_| HttpError::ConnectionTimeout)??;
        if let Some(shared) = connection.share() {
            connection.begin_stream();
            self.0.pool.keep(key.clone(), shared);
        }
        Ok(connection)
    }

    /// Closes idle connections, and returns when every exchange has ended. Later requests are still sent.
    pub async fn close(&self) {
        self.0.pool.clear();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Resolves a host, which may be a name or an IP address, in a turn of `owner`.
    ///
    /// # Errors
    /// Fails if the host has no address.
    pub async fn resolve(&self, owner: &str, host: &str) -> Result<Vec<IpAddr>, HttpError> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Ok(vec![address]);
        }
        if host.len() > NAME_LEN_MAX {
            return Err(HttpError::DnsError("the name is too long".to_owned()));
        }
        let names = self.0.names.clone();
        let owner = owner.to_owned();
        let host = host.to_ascii_lowercase();
        self.on_task(async move { names.resolve(&owner, &host).await })
            .await
    }

    /// Makes a TLS handshake with `server_name` on a connection of a guest. It trusts the same authorities as requests do.
    ///
    /// # Errors
    /// Fails if the name is invalid, the certificate is not trusted, or the connection breaks.
    pub async fn secure<S>(
        &self,
        server_name: String,
        connection: S,
    ) -> std::io::Result<tokio_rustls::client::TlsStream<S>>
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    {
        let name = rustls::pki_types::ServerName::try_from(server_name).map_err(std::io::Error::other)?;
        let config = self
            .0
            .connector
            .tls_of_sockets()
            .await
            .map_err(std::io::Error::other)?;
        tokio_rustls::TlsConnector::from(config)
            .connect(name, connection)
            .await
    }

    async fn connect(
        &self,
        key: &Key,
        owner: &str,
        proxy: Option<&Proxy>,
        allows: &(dyn Fn(IpAddr) -> bool + Sync),
    ) -> Result<pool::Connection, HttpError> {
        let (host, port) = proxy.map_or(Ok((key.host.as_str(), key.port)), Proxy::address)?;
        let found = self
            .resolve(owner, host)
            .await
            .map_err(|error| through(proxy, error))?;

        let first = found.first().copied();
        let addresses: Vec<_> = found
            .into_iter()
            .filter(|&address| allows(address))
            .map(|address| SocketAddr::new(address, port))
            .collect();
        if addresses.is_empty() {
            return Err(HttpError::DestinationIpProhibited(first));
        }

        let share = self
            .0
            .pool
            .try_reserve(owner)
            .ok_or(HttpError::ConnectionLimitReached)?;

        let connector = self.0.connector.clone();
        let key = key.clone();
        let proxy = proxy.cloned();
        let sharing = Sharing::new(owner);
        self.on_task(async move {
            connector
                .connect(&addresses, &key, proxy.as_ref(), share, sharing)
                .await
        })
        .await
    }

    async fn on_task<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, HttpError>> + Send + 'static,
    ) -> Result<T, HttpError> {
        let ended = AbortOnDropHandle::new(self.0.tasks.spawn(work)).await;
        ended.unwrap_or_else(|_| {
            Err(HttpError::Internal(
                "an internal task of the HTTP client ended \
            unexpectedly"
                    .to_owned(),
            ))
        })
    }

    fn respond(
        &self,
        sender: pool::Connection,
        response: Response<hyper::body::Incoming>,
        key: Key,
        options: Options,
        sent: CancellationToken,
    ) -> Response<ResponseBody> {
        let exchange = Exchange {
            kept: Some((self.0.pool.clone(), key, sender)),
            sent,
            tasks: self.0.tasks.clone(),
        };
        response.map(|incoming| ResponseBody::new(incoming, options.between_bytes_timeout, exchange))
    }
}

/// Checks a request against `policy`, as far as that needs neither a proxy nor the addresses of a name.
///
/// # Errors
/// The error that [`HttpClient::send`] would return.
pub fn check<B>(policy: &dyn Policy, request: &Request<B>) -> Result<(), HttpError> {
    let key = target(request)?;
    check_address(policy, &key, is_named(policy, &key)?)
}

/// Whether `policy` lets the destination have a private address. Fails if the policy denies the destination.
fn is_named(policy: &dyn Policy, key: &Key) -> Result<bool, HttpError> {
    match policy.allows(key.scheme(), key.bare_host(), key.port) {
        Verdict::Denied => Err(HttpError::HttpRequestDenied),
        Verdict::Public => Ok(false),
        Verdict::Private => Ok(true),
    }
}

fn check_address(policy: &dyn Policy, key: &Key, named: bool) -> Result<(), HttpError> {
    let is_denied = |address: &IpAddr| !policy.allows_address(key.scheme(), *address, key.port, named);
    match key.address().filter(is_denied) {
        Some(address) => Err(HttpError::DestinationIpProhibited(Some(address))),
        None => Ok(()),
    }
}

/// Checks the request's form, and returns its target.
fn target<B>(request: &Request<B>) -> Result<Key, HttpError> {
    if request.method() == Method::CONNECT {
        return Err(HttpError::HttpRequestMethodInvalid);
    }

    let uri = request.uri();
    let tls = match uri.scheme() {
        Some(scheme) if *scheme == Scheme::HTTP => false,
        Some(scheme) if *scheme == Scheme::HTTPS => true,
        _ => return Err(HttpError::HttpRequestUriInvalid),
    };
    let authority = uri.authority().ok_or(HttpError::HttpRequestUriInvalid)?;
    if !is_name_or_address(authority.host()) || authority.as_str().contains('@') {
        return Err(HttpError::HttpRequestUriInvalid);
    }

    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    if path.len() > TARGET_LEN_MAX {
        return Err(HttpError::HttpRequestUriTooLong);
    }
    // A caller that builds a URI from parts may have put a second URI into its path (`http://169.254.169.254/`). If it
    // were sent unchanged, a server that is also a proxy would forward the request to that address, which nobody has
    // checked.
    let is_star = path == "*" && request.method() == Method::OPTIONS;
    if !path.starts_with(['/', '?']) && !is_star {
        return Err(HttpError::HttpRequestUriInvalid);
    }

    let headers = request.headers().iter();
    if headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum::<usize>()
        > REQUEST_HEADERS_LEN_MAX
    {
        return Err(HttpError::HttpRequestHeaderSectionSize);
    }

    // `example.com`, `Example.COM` and `example.com.` are the same host.
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
    Ok(Key {
        tls,
        host,
        port,
        is_h2c: false,
    })
}

/// Whether `host` is a plain name or IP address. A proxy might parse anything else, such as `[::1%25.example.com]`,
/// differently from the policy.
fn is_name_or_address(host: &str) -> bool {
    match host.strip_circumfix('[', ']') {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
        }
    }
}

type Exchanged = (pool::Connection, Response<hyper::body::Incoming>);

/// Whether the server processed a request that got no response.
enum Processed {
    /// Certainly not: nothing was sent, or the server said so.
    No,
    Maybe,
}

/// Sends one request, and waits for the response's head.
async fn exchange(
    mut connection: pool::Connection,
    request: Request<RequestBody>,
    key: &Key,
    proxy: Option<&Proxy>,
    first_byte_timeout: Duration,
) -> Result<Exchanged, (HttpError, Processed)> {
    let invalid = |error| (error, Processed::Maybe);
    let mut request = shape(request, &connection.sender, key, proxy)
        .map_err(invalid)?
        .map(Upload::new);
    if matches!(connection.sender, Sender::Http1 { .. }) {
        frame_for_http1(&mut request).await.map_err(invalid)?;
    }

    let waiting = connection.waiting();
    let progress = request.body().progress();
    let response = tokio::select! {
        biased;
        sent = connection.sender.send(request) => sent?,
        () = progress.stalled_for(first_byte_timeout) => {
            return Err((HttpError::ConnectionReadTimeout, Processed::Maybe));
        }
    };
    if let Some(waiting) = waiting {
        waiting.answered();
    }
    Ok((connection, response))
}

/// Adapts the request to the connection's HTTP version.
fn shape(
    mut request: Request<RequestBody>,
    sender: &Sender,
    key: &Key,
    proxy: Option<&Proxy>,
) -> Result<Request<RequestBody>, HttpError> {
    let uri = request.uri().clone();
    match sender {
        Sender::Http1 { .. } => {
            *request.version_mut() = Version::HTTP_11;
            let host =
                HeaderValue::from_str(&key.authority()).map_err(|_| HttpError::HttpRequestUriInvalid)?;
            request.headers_mut().insert(HOST, host);
            if request.headers().contains_key(TE) {
                // `Connection` must list this hop-by-hop header (RFC 9110, section 10.1.4).
                request
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("te"));
            }

            let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
            let path = match path.strip_prefix('?') {
                Some(query) => format!("/?{query}").parse(),
                None => path.parse(),
            };
            // Parse it as a path only: parsed as a URI, it might yield an authority.
            let path: PathAndQuery = path.map_err(|_| HttpError::HttpRequestUriInvalid)?;

            *request.uri_mut() = match proxy.filter(|_| !key.needs_tunnel()) {
                Some(proxy) => {
                    request.headers_mut().remove(PROXY_AUTHORIZATION);
                    request.headers_mut().extend(
                        proxy
                            .authorization
                            .clone()
                            .map(|value| (PROXY_AUTHORIZATION, value)),
                    );

                    let target = http::Uri::builder()
                        .scheme("http")
                        .authority(key.authority())
                        .path_and_query(path);
                    target.build().map_err(|_| HttpError::HttpRequestUriInvalid)?
                }
                None => path.into(),
            };
        }
        Sender::Http2(_) => {
            *request.version_mut() = Version::HTTP_2;
            request.headers_mut().remove(HOST);
        }
    }

    Ok(request)
}

/// Whether the caller accepts trailers. No other value of `TE` may be forwarded (RFC 9113, section 8.2.2).
fn takes_trailers(headers: &HeaderMap) -> bool {
    let values = headers.get_all(TE).iter().filter_map(|value| value.to_str().ok());
    let mut codings = values.flat_map(|value| value.split(','));
    codings.any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Joins several `Cookie` headers into one: HTTP/2 may split them, but applications expect one (RFC 9113, section
/// 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }
    let crumbs: Vec<&[u8]> = headers
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if let Ok(joined) = HeaderValue::from_bytes(&crumbs.join(&b"; "[..])) {
        headers.insert(COOKIE, joined);
    }
}
