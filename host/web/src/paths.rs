//! The paths of requests: the part below a route, the target of a redirect, and how other software may read a path.

use http::header::HOST;
use http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;
use weft_compose::trigger::route::options::Redirect;

/// The host that a request is for, without its port and without a trailing dot.
pub fn host<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> Option<&'r str> {
    let host = uri
        .host()
        .or_else(|| Some(without_port(headers.get(HOST)?.to_str().ok()?)))?;
    Some(host.trim_suffix('.'))
}

/// The host name or the address in `authority`.
pub fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        // An IPv6 address also contains colons, inside brackets.
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => authority,
    }
}

/// The part of `path` below the route with the path `route`. The result is empty or begins with a slash.
pub fn below<'p>(route: &str, path: &'p str) -> &'p str {
    if route == "/" {
        return path;
    }
    // Normalization neither escapes nor unescapes slashes, so they can be counted.
    let end = path.match_indices('/').nth(route.matches('/').count());
    end.map_or("", |(at, _)| &path[at..])
}

/// The target of `redirect` for a request with `path`, which has matched the route with the path `route`.
pub fn filled(redirect: &Redirect, route: &str, path: &str) -> String {
    redirect.filled(|name, is_in_query| {
        let mut segments = std::iter::zip(route.split('/'), path.split('/'));
        let (_, value) = segments.find(|(own, _)| own.strip_prefix(':') == Some(name))?;
        Some(escaped(value, is_in_query))
    })
}

/// Escapes a part of a client's path for the target of a redirect, in which it must not begin a host name or another parameter.
pub(crate) fn escaped(part: &str, is_in_query: bool) -> String {
    let part = part.replace('\\', "%5C");
    if is_in_query {
        part.replace('&', "%26").replace('=', "%3D").replace('+', "%2B")
    } else {
        part
    }
}

/// The location of a redirect to `to`, for a request with the path `rest` below its route and with `query`.
pub fn location(to: &str, rest: &str, query: Option<&str>) -> String {
    let (to, fragment) = to.split_at(to.find('#').unwrap_or(to.len()));
    let (base, own_query) = to.split_at(to.find('?').unwrap_or(to.len()));
    // After the target `/`, a second slash would turn the client's path into a host name.
    let mut location = match rest.trim_start_matches(['/', '\\']) {
        "" => format!("{base}{own_query}"),
        rest => format!("{}/{rest}{own_query}", base.trim_end_matches('/')),
    };
    if let Some(query) = query {
        location.push(if own_query.is_empty() { '?' } else { '&' });
        location.push_str(query);
    }
    location + fragment
}

/// The other ways in which web frameworks read `path`. Some resolve `.` and `..` and take a backslash for a slash. Some also
/// decode `%2F` and join repeated slashes, or ignore what follows a semicolon. The list is empty for an ordinary path.
pub fn other_readings(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("/.") && !path.contains("//") {
        return Vec::new();
    }
    // Characters that a URI cannot contain stay escaped.
    let escaped = |b: u8| {
        if b.is_ascii_alphanumeric() || b"/\\-._~!$&'()*+,;=:@".contains(&b) {
            char::from(b).to_string()
        } else {
            format!("%{b:02X}")
        }
    };
    let decoded: String = percent_decode_str(path).map(escaped).collect();
    let mut readings = Vec::new();
    for path in [&*weft_compose::trigger::route::normal_path(path), &decoded] {
        for (resolves_dots, joins_slashes) in [(true, false), (true, true), (false, true)] {
            let mut segments = Vec::new();
            for segment in path.split(['/', '\\']).skip(1) {
                match segment {
                    "" if joins_slashes => {}
                    "." if resolves_dots => {}
                    ".." if resolves_dots => drop(segments.pop()),
                    name => segments.push(name),
                }
            }
            readings.push(format!("/{}", segments.join("/")));
        }
    }
    if let Some((start, _)) = path.split_once(';') {
        let segments = path.split('/').filter_map(|segment| segment.split(';').next());
        readings.extend([start.to_owned(), Vec::from_iter(segments).join("/")]);
    }
    readings.dedup();
    readings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_path_and_query_and_never_changes_its_host() {
        for (to, path, query, expected) in [
            ("https://b.example", "/old", None, "https://b.example"),
            (
                "https://b.example/x/",
                "/old/a%20b/",
                Some("q=1"),
                "https://b.example/x/a%20b/?q=1",
            ),
            (
                "/new?from=old#top",
                "/old/a",
                Some("q=1"),
                "/new/a?from=old&q=1#top",
            ),
            ("/", "/old//other.example", None, "/other.example"),
            ("/", "/old/\\other.example", None, "/other.example"),
        ] {
            assert_eq!(location(to, below("/old", path), query), expected);
        }
    }

    #[test]
    fn a_parameter_of_a_redirect_stays_one_segment_or_one_value() {
        for (to, path, expected) in [
            (
                "https://b.example:8443/:id/:ids/v:id",
                "/a/7/8",
                "https://b.example:8443/7/8/v7",
            ),
            ("/:id-:ids.html", "/a/:ids/8", "/:ids-8.html"),
            ("/:id", "/a/\\other.example/8", "/%5Cother.example"),
            ("/:id?q=:id&r=:other", "/a/x&y=1/8", "/x&y=1?q=x%26y%3D1&r=:other"),
        ] {
            let redirect = Redirect {
                to: to.to_owned(),
                status: 302,
            };
            assert_eq!(filled(&redirect, "/a/:id/:ids", path), expected);
        }
    }

    #[test]
    fn every_detour_to_a_path_is_among_its_readings() {
        for path in [
            "/x/../a/b",
            "/x/%2e%2E/a/b",
            "//a/b",
            "/a%2Fb",
            "/a\\b",
            "/./a/b",
            "/a//../b",
            "/x%2Fy/../a/b",
        ] {
            assert!(other_readings(path).contains(&"/a/b".to_owned()), "{path}");
        }
        assert!(other_readings("/a/b.txt").is_empty());
    }
}
