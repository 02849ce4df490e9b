//! Asks one server for its certificate, and whether it accepts a login.

use std::io;

use async_nats::ServerAddr;
use async_nats::rustls::ClientConfig;
use async_nats::rustls::pki_types::{CertificateDer, ServerName};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::reconnect::GREETING_WAIT;

/// The longest line of a server that is read.
const LINE_LEN_MAX: u64 = 64 << 10;

/// An encrypted connection that has not logged in. The caller limits the time of each method.
pub struct Probe(BufReader<TlsStream<TcpStream>>);

impl Probe {
    /// Makes the TLS handshake with `server`. Returns `None` if the server does not offer TLS.
    ///
    /// # Errors
    /// If the server can't be reached, or if `tls` rejects its certificate.
    pub async fn open(server: &ServerAddr, tls: ClientConfig) -> io::Result<Option<Self>> {
        let mut stream = BufReader::new(TcpStream::connect((server.host(), server.port())).await?);
        // A server that sends no greeting waits for the handshake.
        let offers_tls = match server.scheme() {
            "ws" => false,
            "wss" => true,
            _ => match timeout(GREETING_WAIT, line(&mut stream)).await {
                Ok(greeting) => greeting?.contains("\"tls_"),
                Err(_) => true,
            },
        };
        if !offers_tls {
            return Ok(None);
        }
        let name = ServerName::try_from(server.host().to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(std::sync::Arc::new(tls))
            .connect(name, stream.into_inner())
            .await?;
        Ok(Some(Self(BufReader::new(stream))))
    }

    /// The server's own certificate.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.0.get_ref().get_ref().1.peer_certificates()?.first()
    }

    /// Whether the server accepts a user's JWT that needs no signature (a bearer token).
    ///
    /// # Errors
    /// If the server neither accepts the login nor refuses it.
    pub async fn accepts(mut self, jwt: &str) -> io::Result<bool> {
        let login = json!({ "jwt": jwt, "verbose": false, "name": "weft probe" });
        self.0
            .write_all(format!("CONNECT {login}\r\nPING\r\n").as_bytes())
            .await?;
        self.0.flush().await?;
        loop {
            match line(&mut self.0).await?.trim() {
                "PONG" => return Ok(true),
                error if error.to_ascii_lowercase().contains("authorization violation") => return Ok(false),
                error if error.starts_with("-ERR") => return Err(io::Error::other(format!("{error:.100}"))),
                _ => {}
            }
        }
    }
}

async fn line(stream: &mut BufReader<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut line = String::new();
    match stream.take(LINE_LEN_MAX).read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}
