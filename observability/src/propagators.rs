//! The header formats in which requests carry their trace and their baggage, as `OTEL_PROPAGATORS` selects them.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry_http::HeaderInjector;
use opentelemetry_propagator_b3::{B3Encoding, Propagator as B3};

use crate::environment::Environment;
use crate::propagation::TRACEPARENT;
use crate::trace::{Parent, Sampling};
use crate::{TraceContext, b3};

const BAGGAGE: HeaderName = HeaderName::from_static("baggage");
/// The length of baggage that W3C requires every participant to forward.
const BAGGAGE_LEN_MAX: usize = 8_192;

/// The formats that are read from incoming requests and written to outgoing requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Propagators {
    trace_context: bool,
    pub(crate) baggage: bool,
    b3: bool,
    b3_multi: bool,
}

impl Default for Propagators {
    fn default() -> Self {
        Self {
            trace_context: true,
            baggage: true,
            b3: false,
            b3_multi: false,
        }
    }
}

impl Propagators {
    /// Reads `OTEL_PROPAGATORS`. An unknown name adds a warning to `hints`, and the other names still apply.
    pub(crate) fn from_env(environment: Environment<'_>, hints: &mut Vec<String>) -> Self {
        const KNOWN: [&str; 5] = ["tracecontext", "baggage", "b3", "b3multi", "none"];
        let Some(variable) = environment.get("OTEL_PROPAGATORS") else {
            return Self::default();
        };

        let lower_case = variable.value.to_ascii_lowercase();
        let listed = lower_case
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty());
        let (names, unknown): (Vec<_>, Vec<_>) = listed.partition(|name| KNOWN.contains(name));
        if !unknown.is_empty() {
            let error = variable.expected("none, or a list of tracecontext, baggage, b3 and b3multi");
            hints.push(format!("{error}: {} is ignored", unknown.join(" and ")));
            if names.is_empty() {
                return Self::default();
            }
        }

        Self {
            trace_context: names.contains(&"tracecontext"),
            baggage: names.contains(&"baggage"),
            b3: names.contains(&"b3"),
            b3_multi: names.contains(&"b3multi"),
        }
    }

    /// Reads the context of an incoming request. If it has both formats, W3C's format is used.
    #[inline]
    pub(crate) fn extract(self, headers: &HeaderMap) -> Parent {
        let w3c = self
            .trace_context
            .then(|| TraceContext::extract(headers))
            .flatten();
        let (trace, sampling) = match w3c {
            None if self.b3 || self.b3_multi => b3::extract(headers),
            w3c => (w3c, Sampling::ByContext),
        };
        Parent {
            trace,
            sampling,
            baggage: (self.baggage && headers.contains_key(BAGGAGE))
                .then(|| joined_baggage(headers))
                .flatten(),
            ..Parent::default()
        }
    }

    /// Writes the context of an outgoing request. Baggage that the request already has is kept.
    pub(crate) fn inject(self, trace: Option<&TraceContext>, baggage: Option<&str>, headers: &mut HeaderMap) {
        if let Some(value) = baggage.and_then(|baggage| HeaderValue::from_bytes(baggage.as_bytes()).ok()) {
            headers.entry(BAGGAGE).or_insert(value);
        }
        let Some(trace) = trace else { return };
        if self.trace_context {
            trace.inject(headers);
        }
        let encodings = [
            (self.b3, B3Encoding::SingleHeader),
            (self.b3_multi, B3Encoding::MultipleHeader),
        ];
        for (_, encoding) in encodings.into_iter().filter(|(is_on, _)| *is_on) {
            B3::with_encoding(encoding).inject_context(&trace.to_sdk(), &mut HeaderInjector(headers));
        }
    }
}

/// Whether a request has a trace context in any format.
pub(crate) fn has_context(headers: &HeaderMap) -> bool {
    headers.contains_key(TRACEPARENT) || b3::ID_HEADERS.iter().any(|name| headers.contains_key(*name))
}

fn joined_baggage(headers: &HeaderMap) -> Option<Arc<str>> {
    let lines = headers
        .get_all(BAGGAGE)
        .iter()
        .filter_map(|line| line.to_str().ok());
    baggage_of(&lines.collect::<Vec<_>>().join(","))
}

/// The baggage to forward for the value of a `baggage` header: the members that fit into W3C's size limit.
///
/// Weft reads no member, so it forwards each member as it arrived. The SDK's propagator would cut a value at an equals
/// sign, and would not encode a percent sign again.
pub fn baggage_of(header: &str) -> Option<Arc<str>> {
    if !header.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        return None;
    }
    let fitting = match header.get(..=BAGGAGE_LEN_MAX) {
        Some(too_long) => too_long.rsplit_once(',')?.0,
        None => header,
    };
    fitting.contains('=').then(|| fitting.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const W3C: (&str, &str) = (
        "traceparent",
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03",
    );
    const B3_SINGLE: (&str, &str) = ("b3", "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-1");
    const BAG: (&str, &str) = ("baggage", "token=YQ==,discount=10%25;note");

    /// The headers that leave a host, if `incoming` arrived.
    fn forwarded(setting: &str, incoming: &[(&str, &str)]) -> Vec<(String, String)> {
        let propagators = Propagators::from_env(Environment(&|_| Some(setting.to_owned())), &mut Vec::new());
        let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        let parent = propagators.extract(&incoming.iter().map(header).collect());
        let mut outgoing = HeaderMap::new();
        propagators.inject(parent.trace.as_ref(), parent.baggage.as_deref(), &mut outgoing);
        let pairs = outgoing
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        pairs.collect()
    }

    #[test]
    fn only_the_selected_formats_are_forwarded_and_they_are_unchanged() {
        for (setting, expected) in [
            ("", vec![BAG, W3C]),
            ("TraceContext", vec![W3C]),
            ("b3, baggage", vec![BAG, B3_SINGLE]),
            ("jaeger,b3", vec![B3_SINGLE]),
            ("xray", vec![BAG, W3C]),
            ("none", vec![]),
        ] {
            let mut forwarded = forwarded(setting, &[W3C, B3_SINGLE, BAG]);
            // The B3 crate writes the separate headers even if only the single header is selected.
            forwarded.retain(|(name, _)| !(setting.contains("b3") && name.starts_with("x-b3-")));
            let forwarded: Vec<_> = forwarded
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .collect();
            assert_eq!(forwarded, expected, "{setting}");
        }
        let multi = forwarded("b3multi", &[B3_SINGLE]);
        assert!(
            multi.contains(&("x-b3-spanid".to_owned(), "00f067aa0ba902b7".to_owned())),
            "{multi:?}"
        );
    }

    #[test]
    fn long_baggage_is_cut_between_members() {
        let member = format!("k={}", "v".repeat(4_094));
        let fitting = format!("{member},{}", &member[..4_095]);
        assert_eq!(baggage_of(&fitting).as_deref(), Some(&*fitting));
        assert_eq!(baggage_of(&format!("{fitting},a=1")).as_deref(), Some(&*fitting));
        assert_eq!(baggage_of(&format!("{fitting}v")).as_deref(), Some(&*member));
        for invalid in ["", "word", "a=\r\nb: c", "a=ä", &member.repeat(3)] {
            assert_eq!(baggage_of(invalid), None);
        }
    }
}
