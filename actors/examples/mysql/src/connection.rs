//! The instance's connection, which it keeps between calls.

use std::cell::{Cell, OnceCell};
use std::io;
use std::net::ToSocketAddrs as _;
use std::sync::LazyLock;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Opts, OptsBuilder, SslOpts};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::errors::{ends_connection, is_read_only};

/// A health check waits 6 s, and should get the reason of a failure before that.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(4);
/// A firewall may have forgotten an idle connection without telling either side.
const CHECK_TIME_MAX: Duration = Duration::from_secs(2);

/// These settings follow each connect and each reset. The lexer of statements relies on this `sql_mode`. A wait for a lock
/// must end before the actor's timeout, because it would go on after its instance is dropped.
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, \
    innodb_lock_wait_timeout = 10, lock_wait_timeout = 10, sql_mode = \
    'STRICT_ALL_TABLES,NO_ZERO_DATE,NO_ZERO_IN_DATE,ERROR_FOR_DIVISION_BY_ZERO,ONLY_FULL_GROUP_BY,NO_ENGINE_SUBSTITUTION'";

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime opens nothing in WebAssembly")
});

thread_local! {
    static OPTIONS: OnceCell<Opts> = const { OnceCell::new() };
    static KEPT: Cell<Option<Conn>> = const { Cell::new(None) };
    static IS_ABANDONED: Cell<bool> = const { Cell::new(false) };
}

/// Takes the provider's `url`. The variable `MYSQL_CA` may contain the certificates to trust instead of the public authorities.
pub fn configure(url: &str) -> Result<(), String> {
    const FORM: &str = "`url` must have the form mysql://USER:PASSWORD@HOST:PORT/DATABASE, optionally followed by ?tls=off or ?ssl-mode=MODE";

    let (address, query) = url.trim().split_once('?').unwrap_or((url.trim(), ""));
    // Each mode with TLS verifies the server.
    let has_tls = match query.to_ascii_lowercase().replace("sslmode", "ssl-mode").as_str() {
        ""
        | "ssl-mode=preferred"
        | "ssl-mode=required"
        | "ssl-mode=verify_ca"
        | "ssl-mode=verify_identity" => true,
        "tls=off" | "ssl-mode=disabled" => false,
        _ => return Err(FORM.to_owned()),
    };
    let parsed = Opts::from_url(address)
        .ok()
        .filter(|parsed| parsed.db_name().is_some());

    // The driver would read a file on another thread, so it gets the certificates themselves.
    let mut tls = SslOpts::default();
    if let Ok(certificates) = std::env::var("MYSQL_CA") {
        tls = tls
            .with_disable_built_in_roots(true)
            .with_root_certs(vec![certificates.into_bytes().into()]);
    }

    let options = OptsBuilder::from_opts(parsed.ok_or(FORM)?)
        .ssl_opts(has_tls.then_some(tls))
        .prefer_socket(false)
        .client_found_rows(true)
        .setup(vec![SETTINGS]);
    OPTIONS.with(|known| {
        known
            .set(options.into())
            .map_err(|_| "the backend is open already".to_owned())
    })
}

/// Opens a further connection.
pub async fn connect() -> Result<Conn, Error> {
    let options = OPTIONS.with(|known| known.get().cloned());
    let options =
        options.ok_or_else(|| io::Error::other("this actor serves only as the backend of a provider"))?;

    // tokio would resolve the name on another thread.
    let server = (
        options.ip_or_hostname().trim_matches(['[', ']']),
        options.tcp_port(),
    );
    let addresses = Vec::from_iter(server.to_socket_addrs()?.map(|address| address.ip()));
    let options = OptsBuilder::from_opts(options).resolved_ips(Some(addresses));
    within(CONNECT_TIME_MAX, Conn::new(options)).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = || {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the server did not answer within {limit:?}"),
        )
    };
    timeout(limit, work).await.map_err(|_| late())?
}

/// Runs `work` on the kept connection, or on a new connection. A failure of the connection closes it.
pub fn run<T>(work: impl AsyncFnOnce(&mut Conn) -> Result<T, Error>) -> Result<T, Error> {
    let mut connection = match KEPT.take() {
        Some(connection) => connection,
        None => RUNTIME.block_on(connect())?,
    };

    // Outside the runtime, dropping a connection closes its socket at once.
    let result = RUNTIME.block_on(work(&mut connection));
    if !IS_ABANDONED.take()
        && !result
            .as_ref()
            .is_err_and(|error| ends_connection(error) || is_read_only(error))
    {
        KEPT.set(Some(connection));
    }
    result
}

/// Makes the current [`run`] close its connection, on which a result is left unread.
pub fn abandon() {
    IS_ABANDONED.set(true);
}

/// Like [`run`], for work that changes nothing. If the server has closed the kept connection, the work runs on a new connection.
pub fn run_repeatable<T>(work: impl AsyncFn(&mut Conn) -> Result<T, Error>) -> Result<T, Error> {
    let was_open = is_open();
    match run(&work) {
        Err(error) if was_open && ends_connection(&error) => run(&work),
        result => result,
    }
}

/// Replaces a connection that the server has closed. After a write, such a failure would leave its outcome unknown.
pub fn check() -> Result<(), Error> {
    run_repeatable(async |connection| within(CHECK_TIME_MAX, connection.ping()).await)
}

/// Begins a transaction with the isolation `level`, on a connection that has just been checked by that.
pub fn begin(level: &'static str) -> Result<(), Error> {
    let text = format!("SET TRANSACTION ISOLATION LEVEL {level}; START TRANSACTION");
    run_repeatable(async |connection| within(CHECK_TIME_MAX, connection.query_drop(&text)).await)
}

/// Ends the session's transaction, and drops its variables, temporary tables and locks. Closing the connection does that too.
pub fn reset() {
    if is_open()
        && !matches!(
            run(async |connection| within(CHECK_TIME_MAX, connection.reset()).await),
            Ok(true)
        )
    {
        close();
    }
}

pub fn close() {
    KEPT.take();
}

pub fn is_open() -> bool {
    let kept = KEPT.take();
    let is_open = kept.is_some();
    KEPT.set(kept);
    is_open
}
