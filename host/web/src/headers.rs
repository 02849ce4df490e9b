//! Reads and extends headers whose values are lists.

use http::header::{AsHeaderName, CACHE_CONTROL, CONTENT_TYPE, COOKIE, VARY};
use http::{HeaderMap, HeaderName, HeaderValue};

/// The name of the cookie that keeps a client on one revision.
pub const ROLLOUT_COOKIE: &str = "weft-rollout";

/// The names and values of a request's cookies, which may have any bytes.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    let lines = headers.get_all(COOKIE).into_iter();
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let cookies = cookies
        .map(<[u8]>::trim_ascii)
        .filter(|cookie| !cookie.is_empty());
    cookies.map(|cookie| match cookie.iter().position(|byte| *byte == b'=') {
        Some(at) => (&cookie[..at], &cookie[at + 1..]),
        None => (&[][..], cookie),
    })
}

/// The value of the first cookie called `name`.
pub fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    cookies(headers).find_map(|(own, value)| (own == name.as_bytes()).then_some(value))
}

/// Whether a header tells caches how long to keep a response. Content delivery networks prefer their own such headers.
pub(crate) fn is_for_caches(name: &HeaderName) -> bool {
    name.as_str().ends_with("cache-control")
        || ["surrogate-control", "x-accel-expires"].contains(&name.as_str())
}

/// Keeps a response out of shared caches.
pub(crate) fn make_private(headers: &mut HeaderMap) {
    let is_for_shared_caches = |directive: &&str| {
        let name = directive.split('=').next().unwrap_or_default();
        // A list of fields in quotes has been split at its commas.
        directive.contains('"')
            || ["public", "private", "s-maxage"]
                .iter()
                .any(|own| name.eq_ignore_ascii_case(own))
    };
    let kept = items(headers, CACHE_CONTROL).filter(|directive| !is_for_shared_caches(directive));
    let caching = Vec::from_iter(["private"].into_iter().chain(kept)).join(", ");
    for name in Vec::from_iter(headers.keys().filter(|name| is_for_caches(name)).cloned()) {
        headers.remove(name);
    }
    if let Ok(caching) = HeaderValue::try_from(caching.into_bytes()) {
        // This fails only if a guest has filled the header map.
        let _ = headers.try_insert(CACHE_CONTROL, caching);
    }
}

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
        .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()))
        .collect()
}
