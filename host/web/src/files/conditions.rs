//! Conditional requests and range requests (RFC 9110, sections 13 and 14), for content without a date of modification.

use std::ops::Range;

use http::header::{IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE};
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::headers::items;

/// The part of a representation that a request gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Selection {
    Whole(Range<usize>),
    Part(Range<usize>),
    NotModified,
    PreconditionFailed,
    Unsatisfiable,
}

impl Selection {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Whole(_) => StatusCode::OK,
            Self::Part(_) => StatusCode::PARTIAL_CONTENT,
            Self::NotModified => StatusCode::NOT_MODIFIED,
            Self::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::Unsatisfiable => StatusCode::RANGE_NOT_SATISFIABLE,
        }
    }

    pub(super) fn content_range(&self, len: usize) -> Option<HeaderValue> {
        match self {
            Self::Part(range) => format!("bytes {}-{}/{len}", range.start, range.end - 1)
                .parse()
                .ok(),
            Self::Unsatisfiable => format!("bytes */{len}").parse().ok(),
            _ => None,
        }
    }
}

/// Evaluates the headers of a request in the order of section 13.2.2, for `len` bytes with the strong entity tag `tag`.
pub(super) fn select(request: &HeaderMap, tag: &HeaderValue, len: usize) -> Selection {
    if request.contains_key(IF_MATCH) && !items(request, IF_MATCH).any(|item| item == "*" || tag == item) {
        return Selection::PreconditionFailed;
    }
    if items(request, IF_NONE_MATCH).any(|item| item == "*" || tag == item.trim_start_matches("W/")) {
        return Selection::NotModified;
    }
    let range = request
        .get(RANGE)
        .filter(|_| len > 0 && request.get(IF_RANGE).is_none_or(|known| known == tag));
    match range
        .and_then(|range| satisfiable(range.to_str().ok()?, len))
        .as_deref()
    {
        Some([]) => Selection::Unsatisfiable,
        Some([only]) => Selection::Part(only.clone()),
        // A server may ignore `Range`. Several ranges would let a short request ask for a file many times over.
        _ => Selection::Whole(0..len),
    }
}

/// The ranges that overlap `len` bytes, or `None` if the header is invalid or has another unit.
fn satisfiable(header: &str, len: usize) -> Option<Vec<Range<usize>>> {
    let (_, set) = header
        .split_once('=')
        .filter(|(unit, set)| unit.eq_ignore_ascii_case("bytes") && set.contains('-'))?;
    let number = |text: &str| {
        (!text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()))
            .then(|| text.parse().unwrap_or(usize::MAX))
    };
    let mut ranges = Vec::new();
    for range in set.split(',').map(str::trim).filter(|range| !range.is_empty()) {
        ranges.push(match range.split_once('-')? {
            ("", suffix) => len.saturating_sub(number(suffix)?)..len,
            (first, "") => number(first)?..len,
            (first, last) if number(first)? <= number(last)? => {
                number(first)?..number(last)?.saturating_add(1).min(len)
            }
            _ => return None,
        });
    }
    ranges.retain(|range| !range.is_empty());
    Some(ranges)
}

#[cfg(test)]
mod tests {
    use super::Selection::*;
    use super::*;

    fn selected(headers: &[(&str, &str)]) -> Selection {
        select(
            &crate::headers::of(headers),
            &HeaderValue::from_static("\"a\""),
            100,
        )
    }

    #[test]
    fn ranges_follow_section_14() {
        for (range, expected) in [
            ("bytes=0-0", Part(0..1)),
            ("Bytes=90-", Part(90..100)),
            ("bytes=-10", Part(90..100)),
            ("bytes=-500", Part(0..100)),
            ("bytes=99-99999999999999999999999", Part(99..100)),
            ("bytes=200-300, 1-2", Part(1..3)),
            ("bytes=100-", Unsatisfiable),
            ("bytes=-0", Unsatisfiable),
            ("bytes=0-1,5-6", Whole(0..100)),
            ("bytes=5-1", Whole(0..100)),
            ("bytes=+1-2", Whole(0..100)),
            ("bytes=", Whole(0..100)),
            ("lines=1-2", Whole(0..100)),
        ] {
            assert_eq!(selected(&[("range", range)]), expected, "{range}");
        }
    }

    #[test]
    fn preconditions_follow_section_13_and_come_before_ranges() {
        let date = "Thu, 01 Jan 2099 00:00:00 GMT";
        for (name, value, expected) in [
            ("if-none-match", "\"b\", W/\"a\"", NotModified),
            ("if-none-match", "*", NotModified),
            ("if-none-match", "\"b\"", Part(1..3)),
            ("if-match", "\"b\", \"a\"", Part(1..3)),
            ("if-match", "*", Part(1..3)),
            ("if-match", "W/\"a\"", PreconditionFailed),
            ("if-range", "\"a\"", Part(1..3)),
            ("if-range", "W/\"a\"", Whole(0..100)),
            ("if-range", date, Whole(0..100)),
            ("if-modified-since", date, Part(1..3)),
        ] {
            assert_eq!(
                selected(&[("range", "bytes=1-2"), (name, value)]),
                expected,
                "{name}: {value}"
            );
        }
        assert_eq!(
            selected(&[("if-match", "\"b\""), ("if-none-match", "*")]),
            PreconditionFailed
        );
    }
}
