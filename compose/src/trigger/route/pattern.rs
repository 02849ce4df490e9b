//! The grammar of hosts, paths, methods and headers in routes, and their canonical forms.

use std::borrow::Cow;

use crate::allow::is_host_name;

/// Methods a route can name. CONNECT opens tunnels, and TRACE shows headers to scripts: actors serve neither.
pub(crate) const METHODS: &[&str] = &["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];

/// The longest path of a route, in bytes: a claim is a key of the control store.
pub(crate) const PATH_LEN_MAX: usize = 512;

/// The longest value of a header, in bytes. It is limited because it becomes part of a key of the control store.
pub(crate) const HEADER_LEN_MAX: usize = 256;

/// The normal form of a path (RFC 3986, section 6.2.2): only characters that need an escape have one, in upper case.
pub fn normal_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return path.into();
    }
    let mut normal = String::with_capacity(path.len());
    let mut rest = path;
    while let Some(at) = rest.find('%') {
        normal.push_str(&rest[..at]);
        let digits = rest.get(at + 1..at + 3);
        let digits = digits.filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
        let Some((digits, byte)) =
            digits.and_then(|digits| Some((digits, u8::from_str_radix(digits, 16).ok()?)))
        else {
            normal.push('%');
            rest = &rest[at + 1..];
            continue;
        };
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            normal.push(char::from(byte));
        } else {
            normal.push('%');
            normal.push_str(&digits.to_ascii_uppercase());
        }
        rest = &rest[at + 3..];
    }
    normal.push_str(rest);
    normal.into()
}

/// Whether other routers read a segment as a wildcard for all paths below.
fn is_rest(segment: &str) -> bool {
    matches!(segment, "*" | "**" | "...") || segment.starts_with("{*") && segment.ends_with('}')
}

/// Whether other routers read a segment as a pattern, and Weft does not.
fn is_pattern(segment: &str) -> bool {
    let is_name = |name: &str| header_name(name).is_some();
    let is_named = segment.strip_prefix(':').is_some_and(|name| !is_name(name))
        || segment.starts_with('{') && segment.ends_with('}');
    is_named || is_rest(segment) || segment.contains('*')
}

/// The part of the path before its first unsupported pattern, or `None` if `text` contains no such pattern.
pub(crate) fn before_patterns(text: &str) -> Option<String> {
    let at = text.split('/').position(is_pattern)?;
    let kept: Vec<_> = text
        .split('/')
        .take(at)
        .filter(|segment| !segment.is_empty())
        .collect();
    path(&format!("/{}", kept.join("/")))
}

/// The canonical, lower-case form of a route's host; `None` if it is invalid.
pub(crate) fn host(text: &str) -> Option<String> {
    is_host_name(text.trim_prefix("*.")).then(|| text.to_ascii_lowercase())
}

/// The canonical form of a route's path, without a slash at its end; `None` if it is invalid.
pub(crate) fn path(text: &str) -> Option<String> {
    let text = &*normal_path(text);
    let trimmed = match text.strip_suffix('/') {
        Some("") => return Some("/".to_owned()),
        Some(rest) => rest,
        None => text,
    };
    // A wildcard at the end changes nothing: a route matches all paths below its own anyway.
    let trimmed = match trimmed.rsplit_once('/') {
        Some(("", rest)) if is_rest(rest) => return Some("/".to_owned()),
        Some((before, rest)) if is_rest(rest) => before,
        _ => trimmed,
    };
    let segments = trimmed.strip_prefix('/')?;
    let fits = |s: &str| {
        let is_plain = s.bytes().all(|b| b.is_ascii_graphic() && !b"?#".contains(&b));
        !matches!(s, "" | "." | "..") && is_plain && !is_pattern(s)
    };
    (trimmed.len() <= PATH_LEN_MAX && segments.split('/').all(fits)).then(|| trimmed.to_owned())
}

/// The canonical, lower-case form of a header's name; `None` if it is invalid.
pub(crate) fn header_name(text: &str) -> Option<String> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    ((1..=63).contains(&text.len()) && text.bytes().all(fits)).then(|| text.to_ascii_lowercase())
}

/// Whether `text` is a valid header value: visible ASCII characters, with spaces only inside.
pub(crate) fn is_header_value(text: &str) -> bool {
    text.len() <= HEADER_LEN_MAX
        && text.trim() == text
        && text.bytes().all(|b| b.is_ascii_graphic() || b == b' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_path_has_whole_segments_and_its_trailing_slash_is_ignored() {
        assert_eq!(path("/").as_deref(), Some("/"));
        assert_eq!(path("/shop/").as_deref(), Some("/shop"));
        for text in ["", "shop", "//", "/a//b", "/a/../b", "/a?b", "/a#b", "/ä", "/a b"] {
            assert_eq!(path(text), None, "{text} was accepted");
        }
    }

    #[test]
    fn path_wildcard_is_allowed_only_at_the_end() {
        for text in ["/api/*", "/api/**", "/api/...", "/api/{*rest}", "/api/*/"] {
            assert_eq!(path(text).as_deref(), Some("/api"), "{text}");
        }
        assert_eq!(path("/*").as_deref(), Some("/"));
        for (text, before) in [
            ("/a/*/b", "/a"),
            ("/a/:id.json", "/a"),
            ("/files*", "/"),
            ("/a/{id}/b", "/a"),
        ] {
            assert_eq!(path(text), None, "{text} was accepted");
            assert_eq!(before_patterns(text).as_deref(), Some(before));
        }
    }

    #[test]
    fn equivalent_route_paths_have_one_canonical_form() {
        for (text, normal) in [
            ("/%7Ea", "/~a"),
            ("/%c3%a9", "/%C3%A9"),
            ("/a%2fb", "/a%2Fb"),
            ("/%", "/%"),
            ("/%zz%4", "/%zz%4"),
            ("/é%41", "/éA"),
        ] {
            assert_eq!(normal_path(text), normal);
        }
        assert_eq!(path("/a/%2e%2e"), None);
    }

    #[test]
    fn route_host_with_a_scheme_or_port_is_refused() {
        assert_eq!(host("*.Shop.example").as_deref(), Some("*.shop.example"));
        for text in ["", "*", "http://a", "a:80", "a.*", "a..b", "*.*.a"] {
            assert_eq!(host(text), None, "{text} was accepted");
        }
    }
}
