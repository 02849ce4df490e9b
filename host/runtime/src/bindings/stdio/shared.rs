//! Attributes the output of an instance that serves several requests at once to the request that writes it.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use wasmtime::component::{Access, FutureReader, Linker, Source, StreamConsumer, StreamReader, StreamResult};
use wasmtime_wasi::cli::{WasiCli, WasiCliView};
use wasmtime_wasi::p2::bindings::io::streams::{Host as _, HostOutputStream as _};
use wasmtime_wasi::p3::bindings::cli::types::ErrorCode;
use wasmtime_wasi::p3::bindings::cli::{stderr, stdout};

use super::GuestStream;
use crate::bindings::function::Context;
use crate::invocation::Invocation;
use crate::store::{InstanceState, logging_call};

pub(in crate::bindings) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut streams = linker.instance("wasi:io/streams@0.2.12")?;
    streams.func_wrap("[method]output-stream.write", |mut context, (stream, bytes)| {
        attribute(&mut context);
        let written = context.data_mut().table().write(stream, bytes);
        to_guest(&mut context, written)
    })?;

    streams.func_wrap(
        "[method]output-stream.write-zeroes",
        |mut context, (stream, len)| {
            attribute(&mut context);
            let written = context.data_mut().table().write_zeroes(stream, len);
            to_guest(&mut context, written)
        },
    )?;

    streams.func_wrap_async(
        "[method]output-stream.blocking-write-and-flush",
        |mut context, (stream, bytes)| {
            Box::new(async move {
                attribute(&mut context);
                let written = context
                    .data_mut()
                    .table()
                    .blocking_write_and_flush(stream, bytes)
                    .await;
                to_guest(&mut context, written)
            })
        },
    )?;

    linker
        .instance("wasi:cli/stdout@0.3.0")?
        .func_wrap("write-via-stream", |mut context, (data,)| {
            if is_shared(&context) {
                let stream = context.data_mut().stdio().stdout();
                return pipe(context, data, stream);
            }
            let access = Access::<_, WasiCli>::new(context, WasiCliView::cli);
            Ok((stdout::HostWithStore::write_via_stream(access, data)?,))
        })?;

    linker
        .instance("wasi:cli/stderr@0.3.0")?
        .func_wrap("write-via-stream", |mut context, (data,)| {
            if is_shared(&context) {
                let stream = context.data_mut().stdio().stderr();
                return pipe(context, data, stream);
            }
            let access = Access::<_, WasiCli>::new(context, WasiCliView::cli);
            Ok((stderr::HostWithStore::write_via_stream(access, data)?,))
        })
}

fn is_shared(context: &Context<'_>) -> bool {
    context.data().call().actor.limits.instance_concurrency > 1
}

/// Makes the request whose task runs the owner of the next output.
fn attribute(context: &mut Context<'_>) {
    if is_shared(context) {
        let call = logging_call(context);
        context.data_mut().stdio().begin(call);
    }
}

fn to_guest(
    context: &mut Context<'_>,
    written: wasmtime_wasi::p2::StreamResult<()>,
) -> wasmtime::Result<(Result<(), wasmtime_wasi::p2::bindings::io::streams::StreamError>,)> {
    Ok((match written {
        Ok(()) => Ok(()),
        Err(error) => Err(context.data_mut().table().convert_stream_error(error)?),
    },))
}

/// Writes cannot fail, so the result is ready when the guest drops its stream.
fn pipe(
    mut context: Context<'_>,
    data: StreamReader<u8>,
    stream: GuestStream,
) -> wasmtime::Result<(FutureReader<Result<(), ErrorCode>>,)> {
    let (_open, closed) = tokio::sync::oneshot::channel();
    let opener = Arc::downgrade(&logging_call(&mut context));
    data.pipe(
        &mut context,
        Consumer {
            stream,
            opener,
            _open,
        },
    )?;
    let ended = async {
        let _ = closed.await;
        wasmtime::Result::<_>::Ok(Ok(()))
    };
    Ok((FutureReader::new(context, ended)?,))
}

struct Consumer {
    stream: GuestStream,
    /// The request that has opened the stream. It owns what the event loop takes while no task of a request runs.
    opener: Weak<Invocation>,
    _open: tokio::sync::oneshot::Sender<()>,
}

impl StreamConsumer<InstanceState> for Consumer {
    type Item = u8;

    fn poll_consume(
        self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        mut store: Context<'_>,
        source: Source<'_, u8>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let state = store.data_mut();
        let writer = state
            .requests
            .current_or_ended()
            .cloned()
            .or_else(|| self.opener.upgrade());
        let owner = writer.unwrap_or_else(|| state.call().clone());
        state.stdio().begin(owner);

        let mut source = source.as_direct(store);
        let bytes = source.remaining()?;
        self.stream.take(bytes);
        let len = bytes.len();
        source.mark_read(len);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
