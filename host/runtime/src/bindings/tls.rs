//! `wasi:tls`: TLS over streams that a guest has opened.
//!
//! The interface opens no connection, so the `allow` of the link of `wasi:sockets` stays the only rule about destinations.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime::component::Linker;
use wasmtime_wasi_tls::p2::LinkOptions;
use wasmtime_wasi_tls::{Error, TlsProvider, TlsStream, TlsTransport, WasiTlsCtx, WasiTlsCtxBuilder};
use weft_http::HttpClient;

use crate::invocation::Invocation;
use crate::link::NameIndex;
use crate::store::InstanceState;

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    wasmtime_wasi_tls::p2::add_to_linker(linker, LinkOptions::default().tls(true))
}

/// The context for the handshakes of the actor that `call` invokes.
pub(crate) fn context_for(call: &Invocation) -> WasiTlsCtx {
    let link = call.target().links.by(NameIndex::DEFAULT).http.as_ref();
    let provider = Handshakes(link.map(|link| link.client.clone()));
    WasiTlsCtxBuilder::new().provider(Box::new(provider)).build()
}

/// Makes handshakes with the trust of the link's client, if the actor has a link.
struct Handshakes(Option<HttpClient>);

impl TlsProvider for Handshakes {
    fn connect(
        &self,
        name: String,
        transport: Box<dyn TlsTransport>,
    ) -> BoxFuture<'static, Result<Box<dyn TlsStream>, Error>> {
        let client = self.0.clone();
        Box::pin(async move {
            let client = client.ok_or_else(|| Error::msg("the actor has no link of wasi:sockets"))?;
            let stream = client.secure(name, transport).await?;
            Ok(Box::new(Encrypted(Box::new(stream))) as _)
        })
    }
}

/// Only a type of this crate can implement [`TlsStream`].
struct Encrypted(Box<dyn TlsTransport>);

impl TlsStream for Encrypted {}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
