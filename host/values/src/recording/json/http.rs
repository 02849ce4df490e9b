//! The recorded forms of headers, responses and the errors of HTTP.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use serde_json::Value as Json;
use wasmtime_wasi_http::Error;

use super::{Fields, Out, Put, Take, convert, enums};

convert! {
    impl for HeaderValue: |this, out| out.bytes(this.as_bytes()), |json| Self::from_maybe_shared(<Bytes as Take>::take(json)?).ok();
    impl for HeaderName: |this, out| this.as_str().put(out), |json| json.as_str()?.parse().ok();
    impl for HeaderMap: |this, out| out.list(this), |json| {
        let mut headers = Self::new();
        for (name, value) in <Vec<(HeaderName, HeaderValue)> as Take>::take(json)? {
            headers.try_append(name, value).ok()?;
        }
        Some(headers)
    };
}

// These are the errors that the host's client, its bodies and its links can give to a guest.
enums! {
    Error {
        ConfigurationError, ConnectionLimitReached, ConnectionReadTimeout, ConnectionRefused, ConnectionTerminated, ConnectionTimeout,
        DestinationIpProhibited, DestinationUnavailable, DnsError { rcode, info_code }, HttpProtocolError, HttpRequestBodySize(len),
        HttpRequestDenied, HttpRequestHeaderSectionSize(len), HttpRequestMethodInvalid, HttpRequestUriInvalid, HttpRequestUriTooLong,
        HttpResponseBodySize(len), HttpResponseHeaderSectionSize(len), HttpResponseIncomplete, HttpResponseTimeout,
        InternalError(message), LoopDetected, TlsAlertReceived { alert_id, alert_message }, TlsCertificateError, TlsProtocolError
    } else HttpProtocolError;
}

impl<B> Put for Response<B> {
    fn put(&self, out: &mut Out) {
        Fields(&[("status", &self.status().as_u16()), ("headers", self.headers())]).put(out);
    }
}

impl Take for Response<()> {
    fn take(json: &Json) -> Option<Self> {
        let mut response = Response::builder()
            .status(u16::take(&json["status"])?)
            .body(())
            .ok()?;
        *response.headers_mut() = Take::take(&json["headers"])?;
        Some(response)
    }
}
