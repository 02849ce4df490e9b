//! W3C Trace Context for requests: parses and writes `traceparent` and `tracestate`.
//!
//! Owns the parser, which allocates only for a `tracestate`. The SDK's parser is not used for requests, because it accepts ids of the
//! wrong length and drops the random flag. This module must not decide whether a trace is recorded: that is
//! [`crate::sampling`]. [`crate::propagators`] chooses between this format and others.

use std::collections::BTreeSet;
use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceState};
use opentelemetry::{Context, TraceFlags};

/// The header that carries the ids and the sampled flag.
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The header with the vendor-specific data of other tracing systems.
pub(crate) const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// The exact length of version 00: `00-<32 hex>-<16 hex>-<2 hex>`.
const TRACEPARENT_LEN: usize = 55;
/// The length that every participant has to forward.
const TRACESTATE_LEN_MAX: usize = 512;
/// Members above this length are the first to be removed from a state that is too long.
const TRACESTATE_LONG_MEMBER: usize = 128;
const TRACESTATE_MEMBERS_MAX: usize = 32;
const FLAG_SAMPLED: u8 = 1;
const FLAG_RANDOM: u8 = 2;

/// The position of a request in a trace: received with a request, or sent with an outgoing call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// Never zero.
    pub trace_id: u128,
    /// The id of the sender's span. Never zero.
    pub span_id: u64,
    /// True when the sender records its part of the trace.
    pub sampled: bool,
    /// True when the sender says that the trace id is random. The flag is forwarded unchanged.
    pub is_random: bool,
    /// `tracestate`, already validated and shortened.
    pub state: Option<HeaderValue>,
}

impl TraceContext {
    /// Extracts the context of a request. Returns `None` if it is missing, or if the W3C standard says to ignore it.
    ///
    /// An invalid `tracestate` is dropped, and the rest of the context is kept. Two `traceparent` headers are both
    /// ignored, because it is unknown which is right.
    pub fn extract(headers: &HeaderMap) -> Option<Self> {
        let mut parents = headers.get_all(&TRACEPARENT).iter();
        let parent = parents.next()?;
        if parents.next().is_some() {
            return None;
        }
        let mut context = Self::parse(parent.as_bytes())?;
        context.state = extract_state(headers);
        Some(context)
    }

    /// Parses the value of a `traceparent` header, without a state.
    ///
    /// A version above 00 may be longer; the fields of version 00 are read from it.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (head, rest) = value.split_at_checked(TRACEPARENT_LEN)?;
        let [version, trace_id, span_id, flags] = fields(head)?;
        let version = hex(version)?;
        match (version, rest.first()) {
            (0xff, _) => return None,
            (_, None) => {}
            (0, Some(_)) => return None,
            (_, Some(&next)) if next != b'-' => return None,
            (_, Some(_)) => {}
        }
        let trace_id = hex(trace_id)?;
        let span_id = hex(span_id)? as u64;
        let flags = hex(flags)? as u8;
        if trace_id == 0 || span_id == 0 {
            return None;
        }
        Some(Self {
            trace_id,
            span_id,
            sampled: flags & FLAG_SAMPLED != 0,
            is_random: flags & FLAG_RANDOM != 0,
            state: None,
        })
    }

    /// A new trace, for tests.
    #[cfg(any(test, feature = "test-util"))]
    pub fn root(sampled: bool) -> Self {
        Self::new(
            rand::random::<u128>().max(1),
            rand::random::<u64>().max(1),
            sampled,
        )
    }

    /// A context without a state.
    pub fn new(trace_id: u128, span_id: u64, sampled: bool) -> Self {
        Self {
            trace_id,
            span_id,
            sampled,
            is_random: false,
            state: None,
        }
    }

    /// Converts the SDK's context. Returns `None` if it has no valid span.
    pub(crate) fn from_sdk(context: &Context) -> Option<Self> {
        let span = context.span();
        let ids = span.span_context();
        ids.is_valid().then(|| {
            let trace_id = u128::from_be_bytes(ids.trace_id().to_bytes());
            Self::new(
                trace_id,
                u64::from_be_bytes(ids.span_id().to_bytes()),
                ids.is_sampled(),
            )
        })
    }

    /// Converts it to the SDK's context of a remote parent, without the state.
    pub(crate) fn to_sdk(&self) -> Context {
        let flags = TraceFlags::default().with_sampled(self.sampled);
        let ids = SpanContext::new(
            self.trace_id.into(),
            self.span_id.into(),
            flags,
            true,
            TraceState::NONE,
        );
        Context::new().with_remote_span_context(ids)
    }

    fn flags(&self) -> u8 {
        u8::from(self.sampled) * FLAG_SAMPLED + u8::from(self.is_random) * FLAG_RANDOM
    }

    /// Writes the context into `headers`, and replaces any that was there.
    pub fn inject(&self, headers: &mut HeaderMap) {
        let value = HeaderValue::from_bytes(&self.to_traceparent())
            .expect("hex digits and dashes are a header value");
        headers.insert(TRACEPARENT, value);
        match &self.state {
            Some(state) => headers.insert(TRACESTATE, state.clone()),
            None => headers.remove(TRACESTATE),
        };
    }

    /// The value of a `traceparent` header: ASCII, version 00.
    pub fn to_traceparent(&self) -> [u8; TRACEPARENT_LEN] {
        let mut out = *b"00-00000000000000000000000000000000-0000000000000000-00";
        write_hex(&mut out[3..35], self.trace_id);
        write_hex(&mut out[36..52], u128::from(self.span_id));
        write_hex(&mut out[53..55], self.flags().into());
        out
    }
}

/// The `traceparent` form, for log lines.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id,
            self.span_id,
            self.flags()
        )
    }
}

/// Splits the 55 bytes at their dashes.
fn fields(head: &[u8]) -> Option<[&[u8]; 4]> {
    if head[2] != b'-' || head[35] != b'-' || head[52] != b'-' {
        return None;
    }
    Some([&head[0..2], &head[3..35], &head[36..52], &head[53..55]])
}

/// Lower-case hexadecimal, at most 32 digits.
fn hex(digits: &[u8]) -> Option<u128> {
    let mut value = 0;
    for digit in digits {
        let digit = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        value = value << 4 | u128::from(digit);
    }
    Some(value)
}

fn write_hex(out: &mut [u8], mut value: u128) {
    for place in out.iter_mut().rev() {
        *place = b"0123456789abcdef"[(value & 0xf) as usize];
        value >>= 4;
    }
}

fn extract_state(headers: &HeaderMap) -> Option<HeaderValue> {
    let mut values = headers.get_all(&TRACESTATE).iter();
    let first = values.next()?;
    let whole = match values.next() {
        None => first.clone(),
        // Several header lines form one list. This is rare enough to pay for the copy, whose size is bounded by the
        // limit of the HTTP head.
        Some(second) => {
            let mut joined = first.as_bytes().to_vec();
            for value in std::iter::once(second).chain(values) {
                joined.push(b',');
                joined.extend_from_slice(value.as_bytes());
            }
            HeaderValue::from_bytes(&joined).ok()?
        }
    };
    let mut members = state_members(whole.to_str().ok()?)?;
    let given = members.len();
    let mut keys = BTreeSet::new();
    members.retain(|(key, _)| keys.insert(*key));
    if members.len() == given && whole.len() <= TRACESTATE_LEN_MAX {
        return (given > 0).then(|| whole.clone());
    }
    shortened(members.into_iter().map(|(_, member)| member).collect())
}

/// Returns the members `key=value` of a valid list, each with its key.
fn state_members(list: &str) -> Option<Vec<(&str, &str)>> {
    let members = list.split(',').map(str::trim).filter(|member| !member.is_empty());
    let with_key = |(count, member): (usize, _)| {
        let (key, value) = str::split_once(member, '=')?;
        let is_valid = is_state_key(key.as_bytes()) && is_state_value(value.as_bytes());
        (is_valid && count < TRACESTATE_MEMBERS_MAX).then_some((key, member))
    };
    members.enumerate().map(with_key).collect()
}

/// Joins members, and removes long members and then the last ones until the list fits.
fn shortened(mut members: Vec<&str>) -> Option<HeaderValue> {
    while members.iter().map(|member| member.len() + 1).sum::<usize>() > TRACESTATE_LEN_MAX + 1 {
        let long = members
            .iter()
            .rposition(|member| member.len() > TRACESTATE_LONG_MEMBER);
        members.remove(long.unwrap_or(members.len() - 1));
    }
    HeaderValue::try_from(members.join(","))
        .ok()
        .filter(|list| !list.is_empty())
}

fn is_state_key(key: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    key.len() <= 256
        && key.first().is_some_and(is_plain)
        && key.iter().all(|byte| is_plain(byte) || b"_-*/@".contains(byte))
}

fn is_state_value(value: &[u8]) -> bool {
    !value.is_empty() && value.len() <= 256 && value.iter().all(|b| matches!(b, b' '..=b'~') && *b != b'=')
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.clone(), HeaderValue::try_from(*value).unwrap()))
            .collect()
    }

    #[test]
    fn parses_the_example_of_the_trace_context_recommendation() {
        let context = TraceContext::parse(VALID.as_bytes()).unwrap();
        assert_eq!(context.trace_id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(context.span_id, 0x00f0_67aa_0ba9_02b7);
        assert!(context.sampled);
        assert_eq!(context.to_string(), VALID);
    }

    #[test]
    fn ignores_what_the_recommendation_says_to_ignore() {
        for bad in [
            "",
            "00",
            // Version ff, and versions that are not lower-case hexadecimal.
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "0G-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "CC-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            // Zero ids.
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            // Upper case.
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00F067AA0BA902B7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0A",
            // Version 00 has exactly one valid length.
            "00-4bf92f3577b34da6a3ce929d0e0e473-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e47360-0f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-1",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-what-follows",
            // A later version continues after a dash or not at all.
            "cc-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01.what-follows",
            "cc-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0",
            // Other separators, other characters, spaces.
            "00_4bf92f3577b34da6a3ce929d0e0e4736_00f067aa0ba902b7_01",
            "00-4bf92f3577b34da6a3ce929d0e0e473\u{e9}-00f067aa0ba902b7-01",
            " 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        ] {
            assert_eq!(TraceContext::parse(bad.as_bytes()), None, "{bad:?}");
        }
    }

    #[test]
    fn reads_later_versions_as_far_as_it_knows_them() {
        let known = TraceContext::parse(VALID.as_bytes());
        for later in [
            "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "cc-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-what-follows",
            // Only the two lowest flags have a meaning.
            "fe-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-fd-",
        ] {
            assert_eq!(TraceContext::parse(later.as_bytes()), known, "{later:?}");
        }
    }

    #[test]
    fn duplicate_traceparent_headers_are_ignored() {
        let headers = headers(&[(TRACEPARENT, VALID), (TRACEPARENT, VALID)]);
        assert_eq!(TraceContext::extract(&headers), None);
    }

    #[test]
    fn several_tracestate_headers_are_joined() {
        let headers = headers(&[(TRACEPARENT, VALID), (TRACESTATE, "a=1,b=2"), (TRACESTATE, "c=3")]);
        let state = TraceContext::extract(&headers).unwrap().state.unwrap();
        assert_eq!(state, "a=1,b=2,c=3");
    }

    #[test]
    fn invalid_tracestate_does_not_invalidate_the_traceparent() {
        let member = "k=v,".repeat(33);
        let long = format!("a={}", "x".repeat(511));
        for bad in [
            "", ",", "a", "a=", "=1", "A=1", "@a=1", "a=1=2", "a\tb=1", "a=1,b=", &member, &long,
        ] {
            let headers = headers(&[(TRACEPARENT, VALID), (TRACESTATE, bad)]);
            assert_eq!(TraceContext::extract(&headers).unwrap().state, None, "{bad:?}");
        }
        for good in [
            "a=1",
            "a=1, b=2 ,,c=3",
            "0t@sys=x y",
            "a_-*/0=!~",
            "1a@=1",
            "a@fifteen-letters@1=1",
        ] {
            let headers = headers(&[(TRACEPARENT, VALID), (TRACESTATE, good)]);
            assert_eq!(TraceContext::extract(&headers).unwrap().state.unwrap(), good);
        }
        let no_parent = headers(&[(TRACESTATE, "a=1")]);
        assert_eq!(TraceContext::extract(&no_parent), None);
    }

    #[test]
    fn tracestate_loses_only_repeated_keys_and_whole_members() {
        let [long, a, b, c, d, e] = [
            ("l", 200),
            ("a", 120),
            ("b", 120),
            ("c", 120),
            ("d", 120),
            ("e", 120),
        ]
        .map(|(key, len)| format!("{key}={}", "x".repeat(len)));
        for (given, kept) in [
            ("a=1, b=2,a=3".to_owned(), "a=1,b=2".to_owned()),
            (format!("{long},{a},{b},{c}"), format!("{a},{b},{c}")),
            (format!("{a},{b},{c},{d},{e}"), format!("{a},{b},{c},{d}")),
        ] {
            let headers = headers(&[(TRACEPARENT, VALID), (TRACESTATE, &given)]);
            assert_eq!(TraceContext::extract(&headers).unwrap().state.unwrap(), kept);
        }
    }

    #[test]
    fn injecting_replaces_what_was_there() {
        let mut headers = headers(&[(TRACEPARENT, VALID), (TRACEPARENT, VALID), (TRACESTATE, "a=1")]);
        let context = TraceContext::root(false);
        context.inject(&mut headers);
        assert_eq!(TraceContext::extract(&headers), Some(context));
        assert!(!headers.contains_key(TRACESTATE));
    }

    fn contexts() -> impl Strategy<Value = TraceContext> {
        let state = proptest::option::of(
            "[a-z][a-z0-9_*/-]{0,8}=[!-+.-<>-~]{1,8}(,[0-9][a-z]{0,3}@[a-z]{1,5}=[a-z]{1,4})?",
        );
        (1..=u128::MAX, 1..=u64::MAX, any::<bool>(), state).prop_map(|(trace_id, span_id, sampled, state)| {
            let state = state.map(|state| HeaderValue::try_from(state).unwrap());
            TraceContext {
                trace_id,
                span_id,
                sampled,
                is_random: span_id % 2 == 0,
                state,
            }
        })
    }

    proptest! {
        #[test]
        fn injected_trace_context_is_extracted_unchanged(context in contexts()) {
            let mut headers = HeaderMap::new();
            context.inject(&mut headers);
            prop_assert_eq!(TraceContext::extract(&headers), Some(context.clone()));
            prop_assert_eq!(context.to_string().into_bytes(), context.to_traceparent());
        }

        #[test]
        fn parsing_any_trace_headers_never_panics(parent in vec(any::<u8>(), 0..80), state in vec(any::<u8>(), 0..600)) {
            let mut headers = HeaderMap::new();
            if let Ok(value) = HeaderValue::from_bytes(&parent) {
                headers.insert(TRACEPARENT, value);
            }
            if let Ok(value) = HeaderValue::from_bytes(&state) {
                headers.insert(TRACESTATE, value);
            }
            let _ = TraceContext::parse(&parent);
            let _ = TraceContext::extract(&headers);
        }

        /// Almost valid values reach further into the parser than random bytes do.
        #[test]
        fn damaged_traceparent_is_refused_or_parsed_as_written(
            at in 0..55usize,
            byte in any::<u8>(),
            cut in 0..=60usize,
        ) {
            let mut value = VALID.as_bytes().to_vec();
            value.resize(cut, b'-');
            if let Some(place) = value.get_mut(at) {
                *place = byte;
            }
            if let Some(context) = TraceContext::parse(&value) {
                let again = context.to_traceparent();
                prop_assert_eq!(&again[2..53], &value[2..53]);
                prop_assert!(!value[..55].iter().any(u8::is_ascii_uppercase));
                prop_assert!(&value[..2] != b"ff" && (value.len() == 55 || &value[..2] != b"00"));
            }
        }
    }
}
