//! Serves requests with components that export `wasi:http/handler` of WASI 0.3.
//!
//! This module runs one request in an instance's event loop: it calls the handler and transfers the response's body.
//! [`shared`] runs several requests in one instance. This module must not know connections, deadlines or threads.

pub mod shared;

use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::HOST;
use http::uri::{Authority, Scheme};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::{mpsc, oneshot};
use wasmtime::AsContextMut as _;
use wasmtime::component::Accessor;
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpView as _, p3};

use crate::artifact::lazy::ComponentGuard;
use crate::instance::{Handler, LiveInstance};
use crate::invocation::Invocation;
use crate::record::Record;
use crate::store::InstanceState;
use crate::store::requests::SharedRequests;

/// Frames of a body that wait for the client. A small response fits, so that its guest ends without waiting.
const FRAMES_MAX: usize = 4;

/// A response, or the error that the guest gave instead.
pub type Answer = Result<http::Response<WasiBody>, ErrorCode>;

/// A request, with the scheme by which it arrived.
pub type Request = (Scheme, http::Request<WasiBody>);

/// Serves a request in a dedicated instance, until the guest has no more work. `respond` gets the response's head.
///
/// # Errors
/// If the guest traps, or can't be instantiated.
pub async fn serve(
    live: &mut LiveInstance,
    component: ComponentGuard,
    record: &mut Record,
    request: Request,
    respond: impl FnOnce(Answer) + Send,
) -> wasmtime::Result<()> {
    let handler = handler(live, component).await?;
    record.started = Some(record.call.arrived.elapsed());
    let served = live.store.run_concurrent(async |accessor| {
        exchange(accessor, handler, &record.call, request, respond).await?;
        poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
        Ok(())
    });
    served.await?
}

async fn handler(live: &mut LiveInstance, component: ComponentGuard) -> wasmtime::Result<Handler> {
    let instance = live.instantiate(&component).await?;
    if let Some(handler) = live.service {
        return Ok(handler);
    }
    let export = component
        .service
        .ok_or_else(|| wasmtime::format_err!("{} exports no HTTP handler", component.digest))?;
    Ok(*live
        .service
        .insert(instance.get_typed_func(&mut live.store, export)?))
}

/// Calls the handler, and passes on its response up to the end of the body.
async fn exchange(
    accessor: &Accessor<InstanceState>,
    handler: Handler,
    call: &Arc<Invocation>,
    (scheme, mut request): Request,
    respond: impl FnOnce(Answer) + Send,
) -> wasmtime::Result<()> {
    // wasmtime carries extensions through the guest, but the host's marks on one message do not apply to the next exchange.
    request.extensions_mut().clear();
    let started = accessor.with(|mut store| {
        let host = request
            .headers()
            .get(HOST)
            .and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let http = store.data_mut().http();
        let (mut request, _) = p3::Request::from_http(http.hooks, request);
        request.scheme = Some(scheme);
        request.authority = request.authority.or(host);
        let request = http.table.push(request)?;

        let started = handler.start_call_concurrent(&mut store, (request,))?;
        if !Arc::ptr_eq(store.data_mut().call(), call) {
            SharedRequests::begin(store.as_context_mut(), started.group(), call);
        }
        wasmtime::Result::<_>::Ok(started)
    })?;

    let response = match handler.finish_call_concurrent(accessor, started).await?.0 {
        Ok(response) => response,
        Err(code) => {
            respond(Err(code));
            return Ok(());
        }
    };

    let (sent, was_sent) = oneshot::channel();
    let response = accessor.with(|mut store| {
        let response = store.data_mut().table().delete(response)?;
        response.into_http(store, async {
            was_sent.await.map_err(|_| Error::ConnectionTerminated)
        })
    })?;
    let (mut head, mut body) = response.into_parts();
    head.extensions.clear();

    let (frames, received) = mpsc::channel(FRAMES_MAX);
    // A guest that ends in the middle of the response has failed.
    let unfinished = DropGuard::new(call, |call| call.fail());
    let len = Arc::<OnceLock<u64>>::default();
    let transferred = Transferred {
        frames: Some(received),
        len: len.clone(),
        read: 0,
    };
    respond(Ok(http::Response::from_parts(head, transferred.boxed_unsync())));

    // A body with trailers gets no length, because HTTP/1.1 sends trailers only after chunks.
    let mut written = Some(0);
    loop {
        let frame = body.frame().await;
        match (&frame, written) {
            (None, Some(written)) => drop(len.set(written)),
            _ => written = written.zip(data_len(&frame)).map(|(before, more)| before + more),
        }

        let is_last = frame.is_none();
        let is_error = matches!(frame, Some(Err(_)));
        if let Some(Err(error)) = &frame
            && !frames.is_closed()
        {
            call.causes
                .set_broken_body(Some(format!("the body of the response broke off: {error}")));
        }

        // The reader drops a body with a `content-length` without reading its end marker.
        let is_read = frames.send(frame).await.is_ok();
        if is_last {
            let _ = sent.send(());
            break;
        }
        if is_error || !is_read {
            break;
        }
    }

    DropGuard::dismiss(unfinished);
    Ok(())
}

/// A frame, or the end of a body.
type Polled = Option<Result<Frame<Bytes>, Error>>;

/// A response's body outside its instance. It ends with an error unless it receives an explicit end marker.
struct Transferred {
    frames: Option<mpsc::Receiver<Polled>>,
    /// The length of the whole body, which is set when the guest has completed it.
    len: Arc<OnceLock<u64>>,
    read: u64,
}

fn data_len(frame: &Polled) -> Option<u64> {
    Some(frame.as_ref()?.as_ref().ok()?.data_ref()?.len() as u64)
}

impl Body for Transferred {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Polled> {
        let Some(frames) = &mut self.frames else {
            return Poll::Ready(None);
        };
        let frame = ready!(frames.poll_recv(cx)).unwrap_or(Some(Err(Error::HttpProtocolError)));
        if frame.is_none() {
            self.frames = None;
        }
        self.read += data_len(&frame).unwrap_or_default();
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        self.len
            .get()
            .map_or_else(SizeHint::new, |len| SizeHint::with_exact(len - self.read))
    }
}
