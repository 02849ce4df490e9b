//! Sessions for a caller that names the server itself, runs any statement, and decodes values itself.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio_postgres::Client;
use tokio_postgres::error::DbError;
pub use tokio_postgres::types::Type;
use tokio_util::task::TaskTracker;
use weft_capabilities::sql::execution::{Effect, deadline_of};
use weft_capabilities::sql::{BoundedRows, SqlError, SqlValue, check_statement};
use weft_tls::Trust;

pub use crate::address::Address;
use crate::address::SslMode;
use crate::connect::{Connections, Connector};
use crate::param::{self, Param};
use crate::server::{Endpoint, Server};
use crate::session::Lease;
use crate::value::Raw;
pub use crate::value::{elements, text_of};
use crate::{OpenError, pool};

/// Twice a provider's default pool size, because these callers hold their connections between statements.
const CONNECTIONS_MAX: usize = 20;

/// The sessions of one address.
pub struct Pool(Arc<pool::Pool>);

/// A session. When it is dropped, its statement is cancelled, its transaction rolled back, and all else reset.
pub struct Connection(Lease);

/// The result of a statement.
pub struct Output {
    /// Names and types.
    pub columns: Vec<(String, Type)>,
    /// Each value is null, or a blob with its binary form.
    pub rows: Vec<Vec<SqlValue>>,
    /// The count that the server reports.
    pub rows_affected: u64,
}

/// Why a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum DirectError {
    /// The server refused it.
    #[error("{}", .0.message())]
    Server(Box<DbError>),
    /// A limit was reached, or the connection lost.
    #[error(transparent)]
    Other(#[from] SqlError),
}

impl From<tokio_postgres::Error> for DirectError {
    fn from(error: tokio_postgres::Error) -> Self {
        error
            .as_db_error()
            .map_or(SqlError::MayHaveCommitted.into(), |error| {
                crate::error::note(error);
                Self::Server(error.clone().into())
            })
    }
}

impl Pool {
    /// Creates a pool that connects only to `resolved`, which contains the addresses of each of [`Address::servers`].
    /// If `roots` contains PEM certificates, one of them must have issued the server's certificate. May block.
    ///
    /// # Errors
    /// If `roots` has no certificate.
    pub fn new(
        mut address: Address,
        resolved: Vec<Vec<SocketAddr>>,
        roots: Option<&str>,
    ) -> Result<Self, OpenError> {
        let trust = roots
            .map(|pem| Trust::of_pem("the CA root", pem.as_bytes()))
            .transpose()?;
        if trust.is_some() && matches!(address.ssl_mode, SslMode::Allow | SslMode::Prefer) {
            address.ssl_mode = SslMode::VerifyFull;
        }
        let servers =
            Server::all_of(&address, trust)?
                .into_iter()
                .zip(resolved)
                .map(|(mut server, addresses)| {
                    server.endpoint = Endpoint::Addresses(addresses);
                    server
                });
        let connector = Connector::new(&address, servers.collect(), true, TaskTracker::new());
        Ok(Self(pool::Pool::new(
            Connections::new(Arc::new(connector)),
            CONNECTIONS_MAX,
        )))
    }

    /// An idle session, or a new one.
    ///
    /// # Errors
    /// If the server can't be reached, or all sessions stay in use.
    pub async fn get(&self) -> Result<Connection, SqlError> {
        self.0
            .get(deadline_of(None))
            .await
            .map(Lease::new)
            .map(Connection)
    }
}

impl Connection {
    /// Runs a statement.
    ///
    /// # Errors
    /// [`DirectError`].
    pub async fn run(
        &mut self,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
    ) -> Result<Output, DirectError> {
        check_statement(text, params)?;
        self.0
            .with_client(async |client| run(client, text, params, effect).await)
            .await
    }
}

async fn run(
    client: &Client,
    text: &str,
    params: &[SqlValue],
    effect: Effect,
) -> Result<Output, DirectError> {
    let statement = client.prepare(text).await?;
    param::check(statement.params(), params)?;
    let mut stream = pin!(client.query_raw(&statement, params.iter().map(Param)).await?);
    let mut rows = BoundedRows::default();
    while let Some(row) = stream.try_next().await? {
        if effect == Effect::Rows {
            let mut values = Vec::with_capacity(row.len());
            for at in 0..row.len() {
                let Raw(raw) = row.try_get(at)?;
                rows.admit(raw.map_or(0, <[u8]>::len))?;
                values.push(raw.map_or(SqlValue::Null, |raw| SqlValue::Blob(Bytes::copy_from_slice(raw))));
            }
            rows.push(values)?;
        }
    }
    Ok(Output {
        columns: statement
            .columns()
            .iter()
            .map(|column| (column.name().to_owned(), column.type_().clone()))
            .collect(),
        rows: rows.finish().rows,
        rows_affected: stream.rows_affected().unwrap_or(0),
    })
}
