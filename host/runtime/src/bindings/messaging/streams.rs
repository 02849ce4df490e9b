//! `wasmcloud:messaging@0.3.0` of wasmCloud 2: asynchronous, with bodies as streams.

use std::pin::Pin;
use std::task::Poll;

use tokio::sync::oneshot;
use wasmtime::component::{
    ComponentExportIndex, Instance, Source, StreamConsumer, StreamReader, StreamResult,
};
use wasmtime::{AsContextMut as _, Store};
use weft_capabilities::messaging::{BODY_LEN_MAX, Message, MessagingError};
use weft_engine::engine::Abi;

use self::wit::wasmcloud::messaging::types::{BrokerMessage, Error, HandleMessageError};
use super::{CONSUMED, SendError, publish, request};
use crate::bindings::function::{Context, HeapLen, Held, Interface, define, hold, plain, stream};
use crate::store::InstanceState;

mod wit {
    wasmtime::component::bindgen!({
        path: "../../wit/compat/wasmcloud-messaging-streams.wit",
        inline: "
            package weft:front;
            world messaging {
                import wasmcloud:messaging/consumer@0.3.0;
                import wasmcloud:messaging/handler@0.3.0;
            }
        ",
    });
}

pub(super) fn add(consumer: &mut Interface<'_>) -> wasmtime::Result<()> {
    define(
        consumer,
        Abi::Async,
        "publish",
        plain,
        |context,
         call,
         (BrokerMessage {
             subject,
             body,
             reply_to,
         },)| {
            let body = read(context, body)?;
            Ok(Box::pin(async move {
                let (body, _held) = body.await.map_err(|_| Error::MessageTooLarge)?;
                Ok::<_, Error>(
                    publish(
                        &call,
                        call.links(CONSUMED),
                        Message {
                            reply_to,
                            ..Message::new(subject, body)
                        },
                    )
                    .await?,
                )
            }))
        },
    )?;

    let finish = |context: Context<'_>, reply| {
        Ok(match reply {
            Ok(reply) => Ok(for_guest(context, reply)?),
            Err(error) => Err(error),
        })
    };
    define(
        consumer,
        Abi::Async,
        "request",
        finish,
        |context, call, (subject, body, timeout_ms): (String, _, _)| {
            let body = read(context, body)?;
            Ok(Box::pin(async move {
                let (body, _held) = body.await.map_err(|_| Error::MessageTooLarge)?;
                Ok::<_, Error>(
                    request(
                        &call,
                        call.links(CONSUMED),
                        Message::new(subject, body),
                        timeout_ms,
                    )
                    .await?,
                )
            }))
        },
    )
}

pub(super) async fn deliver(
    message: Message,
    store: &mut Store<InstanceState>,
    instance: &Instance,
    export: &ComponentExportIndex,
) -> wasmtime::Result<Result<(), String>> {
    let handler = instance
        .get_typed_func::<(BrokerMessage,), (Result<(), HandleMessageError>,)>(&mut *store, export)?;
    let message = for_guest(store.as_context_mut(), message)?;
    Ok(handler
        .call_async(store, (message,))
        .await?
        .0
        .map_err(|error| match error {
            HandleMessageError::Reject => "reject".to_owned(),
            HandleMessageError::Retry => "retry".to_owned(),
            HandleMessageError::Other(text) => text,
        }))
}

fn for_guest(mut context: Context<'_>, message: Message) -> wasmtime::Result<BrokerMessage> {
    Ok(BrokerMessage {
        subject: message.subject,
        body: stream(&mut context, message.body.into())?,
        reply_to: message.reply_to,
    })
}

type Body = (Vec<u8>, Option<Held>);

/// Reads a body to its end. The receiver gets nothing if it is too long.
fn read(context: Context<'_>, body: StreamReader<u8>) -> wasmtime::Result<oneshot::Receiver<Body>> {
    let (whole, read) = oneshot::channel();
    body.pipe(
        context,
        Collector {
            body: Body::default(),
            whole: Some(whole),
        },
    )?;
    Ok(read)
}

/// Collects a body from a stream, and is dropped when the stream ends.
struct Collector {
    body: Body,
    whole: Option<oneshot::Sender<Body>>,
}

impl StreamConsumer<InstanceState> for Collector {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        mut store: Context<'_>,
        source: Source<'_, u8>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let len = self.body.0.len() + source.remaining(&mut store)?;
        if len > BODY_LEN_MAX {
            self.whole = None;
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        self.body.1 = Some(hold(store.data_mut(), len)?);
        let mut source = source.as_direct(store);
        let piece = source.remaining()?;
        self.body.0.extend_from_slice(piece);
        let read = piece.len();
        source.mark_read(read);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        if let Some(whole) = self.whole.take() {
            let _ = whole.send(std::mem::take(&mut self.body));
        }
    }
}

impl HeapLen for BrokerMessage {
    fn heap_len(&self) -> usize {
        self.subject.len() + self.reply_to.heap_len()
    }
}

impl From<SendError> for Error {
    fn from(error: SendError) -> Self {
        use MessagingError as Backend;
        match error {
            SendError::Unlinked | SendError::Denied | SendError::Backend(Backend::Denied { .. }) => {
                Self::AccessDenied
            }
            SendError::Quota(_) => Self::QuotaExceeded,
            SendError::Backend(Backend::BadSubject { .. }) => Self::SubjectInvalid,
            SendError::Backend(Backend::Timeout { .. }) => Self::Timeout,
            SendError::Backend(Backend::TooLarge { .. }) => Self::MessageTooLarge,
            SendError::Backend(Backend::Closed | Backend::Unavailable(_)) => Self::BrokerUnavailable,
            SendError::Backend(error) => Self::Other(error.to_string()),
        }
    }
}
