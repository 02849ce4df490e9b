//! Exports the host's own spans and log lines with `opentelemetry-otlp`.
//!
//! The crate encodes, compresses and retries. It reports partial successes and retries only in its internal log, so
//! each exporter runs with a [`Listener`] that reads that log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry::InstrumentationScope;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    Compression, ExporterBuildError, LogExporter, Protocol, RetryPolicy, SpanExporter, WithExportConfig as _,
    WithHttpConfig as _, WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, LogExporter as _, SdkLogRecord};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tracing::instrument::WithSubscriber as _;
use tracing::{Dispatch, Event, Level, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use super::queue::Sink;
use super::receiver::{Receiver, Transport};
use super::report::{Accepted, Delivery};
use super::{RETRIES_MAX, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use crate::logs::Fields;

/// The time limit for all attempts to export one batch.
const BATCH_TIMEOUT: Duration = Duration::from_mins(3);
/// The crate's error for a gRPC connection that broke during a request contains this text, followed by the cause. The
/// crate does not retry in this case, although the receiver may only be restarting.
const CONNECTION_BROKE: &str = "gRPC code: Unknown: ";
/// The start of the error of an export that has not ended by itself.
const UNAVAILABLE: &str = "the OTLP receiver is unavailable";

/// An exporter of `opentelemetry-otlp`.
pub(crate) struct Exporter<E> {
    inner: E,
    listener: Listener,
    dispatch: Dispatch,
}

/// Builds an exporter of `$kind` that uses the connection and the settings of `$receiver`.
macro_rules! build {
    ($kind:ident, $receiver:expr, $resource:expr) => {{
        let receiver: &Receiver = $receiver;
        let mut exporter = if let Transport::Grpc(channel) = &receiver.transport {
            let builder = $kind::builder().with_tonic().with_channel(channel.clone());
            let builder = builder.with_metadata(MetadataMap::from_headers(receiver.headers.clone()));
            build!(@finish builder, receiver)
        } else {
            let builder = $kind::builder().with_http().with_http_client(receiver.clone());
            let builder = builder.with_protocol(Protocol::HttpBinary).with_endpoint(receiver.uri.to_string());
            build!(@finish builder, receiver)
        };
        exporter.set_resource($resource);
        Ok(Exporter::new(exporter))
    }};
    (@finish $builder:ident, $receiver:ident) => {{
        let builder = $builder.with_timeout(BATCH_TIMEOUT).with_retry_policy(retry_policy());
        if $receiver.gzip { builder.with_compression(Compression::Gzip) } else { builder }.build()?
    }};
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy::recommended()
        .with_max_retries(RETRIES_MAX)
        .with_initial_delay(RETRY_PAUSE_MIN)
        .with_max_delay(RETRY_PAUSE_MAX)
        .with_max_jitter(RETRY_PAUSE_MIN)
}

impl Exporter<SpanExporter> {
    pub(crate) fn of_spans(receiver: &Receiver, resource: &Resource) -> Result<Self, ExporterBuildError> {
        build!(SpanExporter, receiver, resource)
    }
}

impl Exporter<LogExporter> {
    pub(super) fn of_logs(receiver: &Receiver, resource: &Resource) -> Result<Self, ExporterBuildError> {
        build!(LogExporter, receiver, resource)
    }
}

impl Sink<SpanData> for Exporter<SpanExporter> {
    async fn send(&self, batch: Vec<SpanData>, stop: &CancellationToken) -> Delivery {
        self.deliver(|| self.inner.export(batch.clone()), stop).await
    }
}

impl Sink<SdkLogRecord> for Exporter<LogExporter> {
    async fn send(&self, batch: Vec<SdkLogRecord>, stop: &CancellationToken) -> Delivery {
        let scope = InstrumentationScope::default();
        let lines: Vec<_> = batch.iter().map(|line| (line, &scope)).collect();
        self.deliver(|| self.inner.export(LogBatch::new(&lines)), stop)
            .await
    }
}

impl<E> Exporter<E> {
    fn new(inner: E) -> Self {
        let listener = Listener::default();
        let filter = Targets::new().with_target("opentelemetry", Level::DEBUG);
        Self {
            inner,
            dispatch: Dispatch::new(Registry::default().with(listener.clone()).with(filter)),
            listener,
        }
    }

    /// Runs `export`, and runs it once more if the connection broke, or if `stop` has ended a pause between retries.
    async fn deliver<F>(&self, export: impl Fn() -> F, stop: &CancellationToken) -> Delivery
    where
        F: Future<Output = OTelSdkResult>,
    {
        let was_stopped = stop.is_cancelled();
        let delivery = self.attempt(export(), stop).await;
        let may_succeed = |reason: &String| {
            reason.contains(CONNECTION_BROKE) || stop.is_cancelled() && reason.starts_with(UNAVAILABLE)
        };
        if !was_stopped && delivery.as_ref().is_err_and(may_succeed) {
            stop.run_until_cancelled(sleep(RETRY_PAUSE_MIN)).await;
            return self.attempt(export(), stop).await;
        }
        delivery
    }

    /// Runs an export with the crate's retries. After `stop`, it ends as soon as one attempt has failed.
    async fn attempt(
        &self,
        export: impl Future<Output = OTelSdkResult>,
        stop: &CancellationToken,
    ) -> Delivery {
        let retrying = CancellationToken::new();
        *self.listener.0.lock() = Heard {
            retrying: retrying.clone(),
            ..Heard::default()
        };
        let exported = tokio::select! {
            exported = timeout(BATCH_TIMEOUT, export.with_subscriber(self.dispatch.clone())) => exported.ok(),
            _ = async { tokio::join!(stop.cancelled(), retrying.cancelled()) } => None,
        };
        let heard = std::mem::take(&mut *self.listener.0.lock());
        match exported {
            Some(Ok(())) => Ok(heard.accepted),
            Some(Err(error)) => Err(format!("{error} {}", heard.reason).trim_end().to_owned()),
            None => Err(format!("{UNAVAILABLE} {}", heard.reason).trim_end().to_owned()),
        }
    }
}

/// Reads the crate's internal log during an export.
#[derive(Clone, Default)]
struct Listener(Arc<Mutex<Heard>>);

#[derive(Default)]
struct Heard {
    accepted: Accepted,
    /// The message of the receiver or of the network about the last failure, in parentheses.
    reason: String,
    /// Cancelled when the crate pauses before another attempt.
    retrying: CancellationToken,
}

impl<S: Subscriber> Layer<S> for Listener {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut heard = self.0.lock();
        if event.metadata().name().starts_with("Export.InProgress.") {
            heard.retrying.cancel();
        }
        for (name, value) in Fields::of(event).0 {
            match name {
                "rejected_spans" | "rejected_log_records" => {
                    heard.accepted.rejected = value.to_string().parse().unwrap_or_default();
                }
                "error_message" => heard.accepted.message = value.to_string(),
                "grpc_message" | "response_body" | "error" => heard.reason = format!("({value})"),
                _ => {}
            }
        }
    }
}

#[async_trait::async_trait]
impl HttpClient for Receiver {
    async fn send_bytes(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, HttpError> {
        Ok(self.post(request).await?)
    }
}
