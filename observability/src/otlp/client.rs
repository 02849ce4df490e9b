//! Sends one signal to its receiver over gRPC or HTTP. The standard `OTEL_EXPORTER_OTLP_` variables configure it.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message as _;
use tonic::Code;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use weft_http::{AllowAll, HttpClient, Proxies, Settings};
use weft_tls::Identity;

use crate::environment::{Environment, Variable};
use crate::{InitError, truncated};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a response. A normal response contains only a count and a short message.
const RESPONSE_LEN_MAX: usize = 64 << 10;
/// The maximum length of a logged error. It is limited because the receiver controls the message.
const REASON_LEN_MAX: usize = 300;
const COMMON_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// One request to a receiver.
pub(crate) enum Export {
    Traces(ExportTraceServiceRequest),
    Metrics(ExportMetricsServiceRequest),
    Logs(ExportLogsServiceRequest),
}

pub(super) struct Client {
    signal: &'static str,
    uri: Uri,
    transport: Transport,
    headers: HeaderMap,
    gzip: bool,
    timeout: Duration,
    is_failing: bool,
}

enum Transport {
    Grpc(Channel),
    Http(HttpClient),
}

pub(super) struct SendError {
    reason: String,
    /// Whether the same request may succeed later.
    pub(super) is_temporary: bool,
}

impl Client {
    /// The client of `traces`, `metrics` or `logs`; `None` if they are not exported. It connects at the first export.
    pub(super) fn of(signal: &'static str, environment: Environment<'_>) -> Result<Option<Self>, InitError> {
        let upper = signal.to_ascii_uppercase();
        let get = |end: &str| {
            let own = environment.get(&format!("OTEL_EXPORTER_OTLP_{upper}_{end}"));
            own.or_else(|| environment.get(&format!("OTEL_EXPORTER_OTLP_{end}")))
        };
        let is = |variable: Option<Variable>, yes, no| variable.map_or(Ok(false), |set| set.either(yes, no));
        let is_true = |variable: Option<Variable>| variable.is_some_and(|set| set.is("true"));
        let is_off = is(environment.get(&format!("OTEL_{upper}_EXPORTER")), "none", "otlp")?
            || is_true(environment.get("OTEL_SDK_DISABLED"));
        let Some(endpoint) = get("ENDPOINT").filter(|_| !is_off) else {
            return Ok(None);
        };
        tokio::runtime::Handle::try_current().map_err(|_| InitError::NoRuntime)?;
        let is_http = is(get("PROTOCOL"), "http/protobuf", "grpc")?;
        let mut address = match (endpoint.value.contains("://"), is_true(get("INSECURE"))) {
            (true, _) => endpoint.value.clone(),
            (false, true) => format!("http://{}", endpoint.value),
            (false, false) => format!("https://{}", endpoint.value),
        };
        if is_http && endpoint.name == COMMON_ENDPOINT {
            address = format!("{}/v1/{signal}", address.trim_end_matches('/'));
        }
        let is_usable = |uri: &Uri| !is_http || matches!(uri.scheme_str(), Some("http" | "https"));
        let uri = address.parse().ok().filter(is_usable);
        let uri = uri.ok_or_else(|| {
            endpoint.expected("the address of an OTLP receiver, such as http://localhost:4317")
        })?;
        let files = ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"].map(get);
        let [ca_file, certificate, key] = files
            .each_ref()
            .map(|file| file.as_ref().map(|file| Path::new(&file.value)));
        // One file may contain both the certificate and the key.
        let identity = certificate
            .or(key)
            .zip(key.or(certificate))
            .map(|(certificate, key)| Identity {
                certificate: certificate.to_owned(),
                key: key.to_owned(),
            });
        let transport = Transport::new(
            &uri,
            is_http,
            ca_file,
            identity,
            Proxies::of_variables(environment.0),
        );
        let names: Vec<_> = files.into_iter().flatten().map(|file| file.name).collect();
        Ok(Some(Self {
            signal,
            uri,
            transport: transport.map_err(|source| InitError::Tls {
                variable: if names.is_empty() {
                    endpoint.name
                } else {
                    names.join(", ")
                },
                source,
            })?,
            headers: get("HEADERS").map(headers).transpose()?.unwrap_or_default(),
            gzip: is(get("COMPRESSION"), "gzip", "none")?,
            timeout: get("TIMEOUT").map_or(Ok(TIMEOUT_DEFAULT), |set| set.millis())?,
            is_failing: false,
        }))
    }

    /// Returns a warning if the endpoint uses the standard port of the other OTLP protocol.
    pub(super) fn hint(&self) -> Option<String> {
        let (port, protocol) = match (&self.transport, self.uri.port_u16()?) {
            (Transport::Grpc(_), port @ 4318) => (port, "http/protobuf"),
            (Transport::Http(_), port @ 4317) => (port, "grpc"),
            _ => return None,
        };
        Some(format!(
            "port {port} is the standard port for OTLP over {protocol}: if nothing arrives, set \
             OTEL_EXPORTER_OTLP_PROTOCOL={protocol}"
        ))
    }

    /// Sends a request, and returns how many of its items the receiver rejected. Logs one line per outage.
    pub(super) async fn send(&mut self, export: Export) -> Result<u64, SendError> {
        let sent = async {
            match &self.transport {
                Transport::Grpc(channel) => self.grpc(channel.clone(), export).await,
                Transport::Http(client) => self.http(client, export).await,
            }
        };
        let sent = tokio::time::timeout(self.timeout, sent)
            .await
            .unwrap_or_else(|_| {
                Err(SendError {
                    reason: format!("the OTLP receiver did not respond within {:?}", self.timeout),
                    is_temporary: true,
                })
            });
        let signal = self.signal;
        match (&sent, std::mem::replace(&mut self.is_failing, sent.is_err())) {
            (Err(error), false) => tracing::warn!(
                error = truncated(&error.reason, REASON_LEN_MAX),
                "failed to export {signal}: check the OTLP receiver, or set OTEL_{}_EXPORTER=none if it does not \
                 accept {signal}",
                signal.to_ascii_uppercase()
            ),
            (Ok(_), true) => tracing::info!("exporting {signal} works again"),
            _ => {}
        }
        sent.map(|rejected| u64::try_from(rejected).unwrap_or_default())
    }

    async fn grpc(&self, channel: Channel, export: Export) -> Result<i64, SendError> {
        macro_rules! send {
            ($client:ident, $message:ident, $rejected:ident) => {{
                let mut client = $client::new(channel);
                if self.gzip {
                    client = client.send_compressed(CompressionEncoding::Gzip);
                }
                let mut request = tonic::Request::new($message);
                *request.metadata_mut() = MetadataMap::from_headers(self.headers.clone());
                let partial = client.export(request).await?.into_inner().partial_success;
                Ok(partial.map_or(0, |partial| partial.$rejected))
            }};
        }
        match export {
            Export::Traces(message) => send!(TraceServiceClient, message, rejected_spans),
            Export::Metrics(message) => send!(MetricsServiceClient, message, rejected_data_points),
            Export::Logs(message) => send!(LogsServiceClient, message, rejected_log_records),
        }
    }

    async fn http(&self, client: &HttpClient, export: Export) -> Result<i64, SendError> {
        let mut body = match export {
            Export::Traces(message) => message.encode_to_vec(),
            Export::Metrics(message) => message.encode_to_vec(),
            Export::Logs(message) => message.encode_to_vec(),
        };
        let mut request = http::Request::post(&self.uri).header(CONTENT_TYPE, "application/x-protobuf");
        if self.gzip {
            let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
            body = encoder
                .write_all(&body)
                .and_then(|()| encoder.finish())
                .map_err(temporary)?;
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        let mut request = request.body(Full::new(Bytes::from(body))).map_err(temporary)?;
        request.headers_mut().extend(self.headers.clone());
        let response = client
            .send(&AllowAll, request, Default::default())
            .await
            .map_err(temporary)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_LEN_MAX)
            .collect()
            .await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        if !status.is_success() {
            return Err(SendError {
                reason: format!("{status}: {}", String::from_utf8_lossy(&body)),
                is_temporary: matches!(status.as_u16(), 429 | 502..=504),
            });
        }
        // The responses of all signals have the same fields.
        let partial = ExportTraceServiceResponse::decode(body)
            .unwrap_or_default()
            .partial_success;
        Ok(partial.map_or(0, |partial| partial.rejected_spans))
    }
}

impl Transport {
    /// Trusts the certificate authorities of the system, and those in `ca_file`.
    fn new(
        uri: &Uri,
        is_http: bool,
        ca_file: Option<&Path>,
        identity: Option<Identity>,
        proxies: Proxies,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let pem = ca_file.map(weft_tls::read_pem).transpose()?;
        let own = identity.as_ref().map(Identity::read_pem).transpose()?;
        if is_http {
            let roots = ca_file.map(weft_tls::read_certificates).transpose()?;
            return Ok(Self::Http(HttpClient::with(Settings {
                extra_roots: roots.unwrap_or_default(),
                identity,
                proxies,
                resolver: None,
            })));
        }
        let mut endpoint = Endpoint::from(uri.clone()).connect_timeout(CONNECT_TIMEOUT);
        if uri.scheme_str() == Some("https") {
            let mut tls = ClientTlsConfig::new().with_enabled_roots();
            if let Some((certificate, key)) = own {
                tls = tls.identity(tonic::transport::Identity::from_pem(certificate, key));
            }
            endpoint = endpoint.tls_config(tls.ca_certificates(pem.map(Certificate::from_pem)))?;
        }
        let Some(proxy) = proxies.of(uri) else {
            return Ok(Self::Grpc(endpoint.connect_lazy()));
        };
        let mut tunnel = Tunnel::new(proxy.uri, HttpConnector::new());
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(Self::Grpc(endpoint.connect_with_connector_lazy(tunnel)))
    }
}

impl From<tonic::Status> for SendError {
    fn from(status: tonic::Status) -> Self {
        let code = status.code();
        Self {
            reason: format!("{code} ({})", status.message()),
            is_temporary: matches!(
                code,
                Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted
            ),
        }
    }
}

fn temporary(error: impl Error) -> SendError {
    SendError {
        reason: error.to_string(),
        is_temporary: true,
    }
}

fn headers(variable: Variable) -> Result<HeaderMap, InitError> {
    let header = |(name, value): (&str, Vec<u8>)| {
        Some((
            HeaderName::try_from(name).ok()?,
            HeaderValue::try_from(value).ok()?,
        ))
    };
    let headers: Option<HeaderMap> = variable.pairs().map(|pair| header(pair?)).collect();
    // Headers may contain the receiver's password.
    let hidden = Variable {
        value: "(not shown)".to_owned(),
        ..variable
    };
    headers.ok_or_else(|| hidden.expected("comma-separated key=value pairs, percent-encoded"))
}
