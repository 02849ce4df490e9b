//! A separate, hand-written login that learns the `max_payload` of the user's account.
//!
//! The server reports that limit in a second `INFO`, after its first `PONG`. async-nats ignores that message.

use std::io;
use std::sync::Arc;

use async_nats::ServerAddr;
use async_nats::rustls::ClientConfig;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

use crate::Settings;

/// The longest line: an `INFO` with the addresses of a large cluster has some kilobytes.
const LINE_LEN_MAX: u64 = 64 << 10;

/// Returns the account's `max_payload`, or `None` if the account sets no limit. The caller must apply a timeout.
pub(crate) async fn payload_max(
    server: &ServerAddr,
    settings: &Settings,
    tls: &ClientConfig,
) -> io::Result<Option<usize>> {
    let addresses: Vec<_> = server.socket_addrs().await?.collect();
    let mut plain = BufReader::new(TcpStream::connect(&addresses[..]).await?);
    let early = if settings.tls.first {
        None
    } else {
        Some(read_line(&mut plain).await?)
    };
    let is_demanded = early
        .as_deref()
        .and_then(info)
        .is_none_or(|info| info["tls_required"] == true);
    let is_tls = is_demanded || settings.tls.required || server.tls_required();
    let mut stream = BufReader::new(if is_tls {
        let name = server.host().to_owned().try_into().map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(tls.clone()));
        Either::Left(connector.connect(name, plain.into_inner()).await?)
    } else {
        Either::Right(plain.into_inner())
    });
    let first = match early {
        Some(line) => line,
        None => read_line(&mut stream).await?,
    };
    let first = info(&first).ok_or_else(|| io::Error::other("the server sent no INFO"))?;
    let auth = settings
        .auth
        .answer(first["nonce"].as_str().unwrap_or_default().as_bytes())?;
    let login = json!({
        "name": "weft handshake",
        "protocol": 1,
        "verbose": false,
        "tls_required": is_tls,
        "user": auth.username,
        "pass": auth.password,
        "auth_token": auth.token,
        "jwt": auth.jwt,
        "nkey": auth.nkey,
        "sig": auth.signature.map(|signature| URL_SAFE_NO_PAD.encode(signature)),
    });
    stream
        .write_all(format!("CONNECT {login}\r\nPING\r\nPING\r\n").as_bytes())
        .await?;
    stream.flush().await?;
    let (mut pongs, mut limit) = (0, None);
    while pongs < 2 {
        match read_line(&mut stream).await?.trim_end() {
            "PONG" => pongs += 1,
            line if line.starts_with("-ERR") => return Err(io::Error::other(line.to_owned())),
            line => limit = info(line).and_then(|info| info["max_payload"].as_u64()).or(limit),
        }
    }
    // The server would log a connection that just ends as an error.
    let _ = stream.shutdown().await;
    Ok(limit
        .filter(|limit| *limit > 0)
        .and_then(|limit| limit.try_into().ok()))
}

fn info(line: &str) -> Option<Value> {
    serde_json::from_str(line.strip_prefix("INFO ")?).ok()
}

async fn read_line(stream: &mut BufReader<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut line = String::new();
    match stream.take(LINE_LEN_MAX).read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}
