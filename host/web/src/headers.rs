//! Reads and extends headers whose values are lists.

use http::header::{AsHeaderName, CONTENT_TYPE, VARY};
use http::{HeaderMap, HeaderValue};

/// The comma-separated items of all headers called `name`.
pub(crate) fn items(headers: &HeaderMap, name: impl AsHeaderName) -> impl Iterator<Item = &str> {
    let lines = headers
        .get_all(name)
        .into_iter()
        .filter_map(|line| line.to_str().ok());
    lines
        .flat_map(|line| line.split(','))
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Whether the header `name` lists `token`, in any letter case.
pub fn has_token(headers: &HeaderMap, name: impl AsHeaderName, token: &str) -> bool {
    items(headers, name).any(|item| item.eq_ignore_ascii_case(token))
}

/// The `Content-Type` in lower case, without its parameters. The result is empty if the header is missing.
pub fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    String::from_utf8_lossy(value)
        .split([';', ','])
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase()
}

/// Tells caches that the response depends on the request header `name`.
pub(crate) fn vary(headers: &mut HeaderMap, name: &'static str) {
    if !has_token(headers, VARY, name) {
        // This fails only if a guest has filled the header map.
        let _ = headers.try_append(VARY, HeaderValue::from_static(name));
    }
}

#[cfg(test)]
pub(crate) fn of(pairs: &[(&str, &str)]) -> HeaderMap {
    pairs
        .iter()
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
        .collect()
}
