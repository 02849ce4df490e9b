//! The paths of requests: the part below a route, the target of a redirect, and how other software may read a path.

use percent_encoding::percent_decode_str;

/// The part of `path` below the route with the path `route`. The result is empty or begins with a slash.
pub fn below<'p>(route: &str, path: &'p str) -> &'p str {
    if route == "/" {
        return path;
    }
    // Normalization neither escapes nor unescapes slashes, so they can be counted.
    let end = path.match_indices('/').nth(route.matches('/').count());
    end.map_or("", |(at, _)| &path[at..])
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
/// decode `%2F` and join repeated slashes. The list is empty for an ordinary path.
pub fn other_readings(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\']) && !path.contains("/.") && !path.contains("//") {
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
