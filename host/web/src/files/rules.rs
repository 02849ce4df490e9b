//! The rules in a site's `_headers` and `_redirects`, in Cloudflare's syntax.
//!
//! A deploy [compiles](RuleFile::compile) each of these files, and stores its valid lines under a hidden name. Hosts read only
//! that copy, so a stored revision keeps its behaviour. Paths are relative to the site's folder, like the paths of its files.

mod pattern;

use std::collections::BTreeSet;

use http::{HeaderName, HeaderValue, StatusCode};
use weft_compose::text::excerpt;
use weft_compose::trigger::route::response_headers::{check_value, checked_name};

pub(super) use self::pattern::TooLong;
use self::pattern::{Pattern, Table, encoded};
use crate::overrides::Overrides;
use crate::paths;

/// The most bytes in the headers that the rules give to one response, and in the target of a redirect.
const RESULT_LEN_MAX: usize = 64 << 10;

/// A file with rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleFile {
    /// `_headers`.
    Headers,
    /// `_redirects`.
    Redirects,
}

/// The result of [`RuleFile::compile`].
pub struct Compiled {
    /// The valid lines, at their original line numbers.
    pub text: String,
    /// The number of each line that has no effect, with the reason.
    pub problems: Vec<(usize, String)>,
}

impl RuleFile {
    /// Both files.
    pub const ALL: [Self; 2] = [Self::Headers, Self::Redirects];
    /// The longest file, in bytes.
    pub const LEN_MAX: usize = 1 << 20;

    /// Its name in the site's folder.
    pub fn name(self) -> &'static str {
        match self {
            Self::Headers => "_headers",
            Self::Redirects => "_redirects",
        }
    }

    /// The path of its compiled form in an artifact.
    pub fn stored_path(self) -> &'static str {
        match self {
            Self::Headers => ".weft/_headers",
            Self::Redirects => ".weft/_redirects",
        }
    }

    /// Checks the rules in `text`.
    pub fn compile(self, text: &str) -> Compiled {
        Rules::default().add(self, text)
    }
}

/// The rules of one site.
#[derive(Default)]
pub(super) struct Rules {
    /// For each pattern, the headers to set. A header without a value is removed.
    headers: Table<Vec<(HeaderName, Option<String>)>>,
    redirects: Table<Redirect>,
    /// The file, the line and the pattern of each rule.
    sources: Vec<(RuleFile, usize, String)>,
}

struct Redirect {
    to: String,
    status: StatusCode,
}

impl Rules {
    /// Reads the rules of one file.
    pub(super) fn add(&mut self, file: RuleFile, text: &str) -> Compiled {
        let mut valid = String::new();
        let mut problems = Vec::new();
        // Whether the last line with a pattern was valid.
        let mut block = None;

        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        for (line, number) in text.split(['\n', '\r']).map(str::trim).zip(1..) {
            let is_pattern = line.starts_with('/')
                || line
                    .split_once("://")
                    .is_some_and(|(scheme, _)| is_scheme(scheme));
            let added = match (file, block) {
                _ if line.is_empty() || line.starts_with('#') => None,
                (RuleFile::Redirects, _) => Some(self.add_redirect(line, number)),
                _ if is_pattern => {
                    let added = self.add_block(line, number);
                    block = Some(added.is_ok());
                    Some(added.map_err(|reason| format!("{reason}; the headers below it are not set")))
                }
                _ if is_meant_as_pattern(line) => {
                    block = Some(false);
                    Some(Err(
                        "expected a path that begins with a slash; the headers below it are not set"
                            .to_owned(),
                    ))
                }
                (_, Some(true)) => Some(self.add_header(line)),
                (_, Some(false)) => None,
                (_, None) => Some(Err(
                    "expected a path such as `/*` before the first header".to_owned()
                )),
            };

            match added {
                Some(Ok(())) => valid.push_str(line),
                Some(Err(reason)) => problems.push((number, reason)),
                None => {}
            }
            valid.push('\n');
        }

        valid.truncate(valid.trim_end().len());
        Compiled {
            text: valid,
            problems,
        }
    }

    fn add_block(&mut self, line: &str, number: usize) -> Result<(), String> {
        let pattern = without_comment(line);
        self.headers.add(Pattern::new(pattern)?, Vec::new())?;
        self.sources.push((RuleFile::Headers, number, pattern.to_owned()));
        Ok(())
    }

    fn add_header(&mut self, line: &str) -> Result<(), String> {
        let (name, value) = match (line.strip_prefix('!'), line.split_once(':')) {
            (Some(name), _) => (name, None),
            (None, Some((name, value))) => (name, Some(value.trim())),
            (None, None) => {
                return Err(
                    "expected `NAME: VALUE`, `! NAME`, or a path that begins with a slash".to_owned(),
                );
            }
        };
        let name = checked_name(name.trim())
            .map_err(|error| error.to_string())?
            .parse()
            .map_err(|_| "the name of the header is invalid")?;
        value
            .map_or(Ok(()), check_value)
            .map_err(|error| error.to_string())?;
        if let Some(block) = self.headers.last_mut() {
            block.push((name, value.map(str::to_owned)));
        }
        Ok(())
    }

    fn add_redirect(&mut self, line: &str, number: usize) -> Result<(), String> {
        let (from, to, status) = match Vec::from_iter(without_comment(line).split_whitespace())[..] {
            [from, to] => (from, to, "302"),
            [from, to, status] if !to.contains('=') || to.contains('/') => (from, to, status),
            _ => {
                return Err(
                    "expected `SOURCE TARGET` and an optional status; conditions are not supported"
                        .to_owned(),
                );
            }
        };
        let status = redirect_status(status)?;
        if from.contains("://") {
            return Err(
                "the source must be a path: to redirect a host name, add a route with `host` and `redirect`"
                    .to_owned(),
            );
        }
        let from = format!("/{}", from.trim_start_matches('/'));
        let to = redirect_target(to)?;
        let pattern = Pattern::new(&from)?;
        if pattern.matches_own_target(&to) {
            return Err("the target matches the source, so clients would be redirected endlessly".to_owned());
        }
        self.redirects.add(pattern, Redirect { to, status })?;
        self.sources.push((RuleFile::Redirects, number, from));
        Ok(())
    }

    /// The file, the line and the pattern of each rule.
    pub(super) fn sources(&self) -> impl Iterator<Item = (RuleFile, usize, &str)> {
        self.sources
            .iter()
            .map(|(file, line, pattern)| (*file, *line, pattern.as_str()))
    }

    /// A host name for each rule that names one, and the empty name for all other hosts.
    pub(super) fn example_hosts(&self) -> BTreeSet<&str> {
        let urls = self.sources().filter(|(.., pattern)| !pattern.starts_with('/'));
        // A placeholder matches its own name.
        urls.filter_map(|(.., url)| url.split('/').nth(2))
            .chain([""])
            .collect()
    }

    /// The changes of all rules that match one of `paths` on `host`.
    pub(super) fn headers<'p>(
        &self,
        host: &str,
        paths: impl IntoIterator<Item = &'p str>,
    ) -> Result<Overrides, TooLong> {
        let mut changes = Vec::new();
        let mut room = RESULT_LEN_MAX;
        for (block, values) in self.headers.matching(host, paths) {
            for (name, value) in block {
                let value = value
                    .as_ref()
                    .map(|value| values.fill(value, room, |part, _| part.to_owned()))
                    .transpose()?;
                let len = name.as_str().len() + value.as_ref().map_or(0, String::len);
                room = room.checked_sub(len).ok_or(TooLong)?;
                match value
                    .map(String::into_bytes)
                    .map(HeaderValue::try_from)
                    .transpose()
                {
                    Ok(value) => changes.push((name.clone(), value)),
                    Err(_) => return Err(TooLong),
                }
            }
        }
        Ok(Overrides(changes))
    }

    /// The status and the location of the first redirect for `path`. `prefix` is the part of the request's path before `path`.
    pub(super) fn redirect(
        &self,
        (prefix, path): (&str, &str),
        query: Option<&str>,
    ) -> Result<Option<(StatusCode, String)>, TooLong> {
        let Some((Redirect { to, status }, values)) = self.redirects.matching("", [path]).into_iter().next()
        else {
            return Ok(None);
        };
        let mut target = values.fill(to, RESULT_LEN_MAX, paths::escaped)?;
        if to.starts_with('/') {
            // A second slash would turn the client's path into a host name.
            target = format!(
                "{}/{}",
                paths::escaped(prefix, false),
                target.trim_start_matches('/')
            );
        }
        let has_query = to.split('#').next().is_some_and(|url| url.contains('?'));
        Ok(Some((
            *status,
            paths::location(&target, "", query.filter(|_| !has_query)),
        )))
    }
}

fn is_scheme(text: &str) -> bool {
    text.eq_ignore_ascii_case("https") || text.eq_ignore_ascii_case("http")
}

/// Whether a line of `_headers` that does not begin like a path is still more like a path than like a header.
fn is_meant_as_pattern(line: &str) -> bool {
    let line = without_comment(line);
    let name = line.split([':', ' ', '\t']).next().unwrap_or_default();
    !line.starts_with('!') && (name == line || name.is_empty() || name.contains(['/', '*']))
}

fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices('#').map(|(at, _)| at);
    let end = marks.find(|at| line[..*at].ends_with(char::is_whitespace));
    line[..end.unwrap_or(line.len())].trim_end()
}

fn redirect_status(text: &str) -> Result<StatusCode, String> {
    match text.parse::<StatusCode>() {
        Ok(status) if [301, 302, 303, 307, 308].contains(&status.as_u16()) => Ok(status),
        _ if text.starts_with("200") => Err(
            "the status 200 would serve another path or proxy a request, which is not supported: for a single-page app, set \
             the route's `fallback`"
                .to_owned(),
        ),
        _ if text.ends_with('!') => Err("the mark `!` is not supported: remove it, because every redirect takes precedence over a file".to_owned()),
        _ => Err(format!("expected the status 301, 302, 303, 307 or 308, but found `{}`", excerpt(text))),
    }
}

/// A path that begins with one slash, or a URL whose host does not depend on the request.
fn redirect_target(text: &str) -> Result<String, String> {
    let target = encoded(text)?;
    match target
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains(['/', '?', '#']))
    {
        Some((scheme, rest)) => {
            let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
            let has_placeholder = authority
                .split(':')
                .skip(1)
                .any(|port| port.starts_with(char::is_alphabetic));
            if !is_scheme(scheme) || authority.is_empty() || has_placeholder && !authority.starts_with('[') {
                return Err("the target must be a path, or a URL with a fixed host such as `https://example.com/:splat`".to_owned());
            }
            Ok(target)
        }
        None if target.starts_with("//") => {
            Err("the target begins with two slashes: write `https://` before its host".to_owned())
        }
        None if target.split_once(':').is_some_and(|(scheme, _)| {
            !scheme.is_empty() && scheme.bytes().all(|b| b.is_ascii_alphabetic())
        }) =>
        {
            Err("the target must be a path, or a URL that begins with `https://` or `http://`".to_owned())
        }
        None => Ok(format!("/{}", target.trim_start_matches('/'))),
    }
}

#[cfg(test)]
mod tests {
    use http::Response;
    use proptest::prelude::*;

    use super::*;

    /// Compiles `text` as a deploy does, and reads the result as a host does. Also returns the lines with problems.
    fn rules(file: RuleFile, text: &str) -> (Rules, Vec<usize>) {
        let Compiled { text, problems } = file.compile(text);
        let mut rules = Rules::default();
        assert_eq!(rules.add(file, &text).problems, []);
        (rules, problems.into_iter().map(|(line, _)| line).collect())
    }

    #[test]
    fn the_first_matching_redirect_applies_and_stays_on_the_site() {
        let text = "\u{feff}# moved\r\n/blog/* https://blog.example/:splat 301\r\n/blog/first /never\r\n/über /about#team # a comment\r\n\
                    /u/:name/:tab /users/:name?tab=:tab 308\r\n/any/* /:splat\r\nold new";
        let (rules, problems) = rules(RuleFile::Redirects, text);
        assert_eq!(problems, [0; 0]);
        for (prefix, path, expected) in [
            ("", "/blog/first", Some((301, "https://blog.example/first?q=1"))),
            ("", "/blog", None),
            ("/docs", "/%C3%BCber", Some((302, "/docs/about?q=1#team"))),
            ("", "/u/ada/a&b", Some((308, "/users/ada?tab=a%26b"))),
            ("", "/u/ada/a/b", None),
            ("", "/any//other.example", Some((302, "/other.example?q=1"))),
            ("", "/any/\\other.example", Some((302, "/%5Cother.example?q=1"))),
            ("", "/old", Some((302, "/new?q=1"))),
        ] {
            let found = rules.redirect((prefix, path), Some("q=1")).unwrap();
            assert_eq!(
                found.as_ref().map(|(status, to)| (status.as_u16(), to.as_str())),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn each_unsupported_redirect_is_reported_and_has_no_effect() {
        let lines = [
            "/* /index.html 200",
            "/api/* https://api.example/:splat 200",
            "/a /b 404",
            "/a /b 301!",
            "/a id=:id /b/:id",
            "/a /b 302 Country=de",
            "/a?b=c /d",
            "https://old.example/* https://new.example/:splat",
            "/a/* https://example.com:splat",
            "/a //other.example",
            "/a mailto:a@example.com",
            "/*/b/* /c",
            "/* /en/:splat",
            "/a",
        ];
        let (rules, problems) = rules(RuleFile::Redirects, &lines.join("\n"));
        assert_eq!(problems, Vec::from_iter(1..=lines.len()));
        assert_eq!(rules.sources().count(), 0);
    }

    #[test]
    fn all_matching_blocks_of_headers_apply_in_their_order() {
        let text = "X-Early: a\n/*\n  X-A: 1\n  X-Gone: 1\n  Content-Length: 1\n/m/:title\n  x-a: :title\n  ! X-Gone\n\
                    /*/two/*\n  X-Lost: 1\nhttps://:sub.Example.com/*\n  Link: <https://:sub.example.com:8443/:splat>";
        let (rules, problems) = rules(RuleFile::Headers, text);
        assert_eq!(problems, [1, 5, 9]);
        for (host, path, expected) in [
            ("a.b.example.com", "/", &[("x-a", "1"), ("x-gone", "1")][..]),
            (
                "www.example.com",
                "/m/up",
                &[("x-a", "1, up"), ("link", "<https://www.example.com:8443/m/up>")],
            ),
        ] {
            let mut response = Response::new(());
            rules.headers(host, [path]).unwrap().apply(&mut response, false);
            assert_eq!(*response.headers(), crate::headers::of(expected), "{host}{path}");
        }
    }

    #[test]
    fn a_placeholder_can_put_any_text_into_a_header() {
        let (rules, problems) = rules(RuleFile::Headers, "/by/:name\n  X-Author: :name");
        assert_eq!(problems, [0; 0]);

        let mut response = Response::new(());
        rules
            .headers("a", ["/by/Zoë"])
            .unwrap()
            .apply(&mut response, false);
        assert_eq!(response.headers()["x-author"].as_bytes(), "Zoë".as_bytes());
    }

    #[test]
    fn headers_below_a_malformed_pattern_do_not_join_the_previous_block() {
        for pattern in [
            "assets/*",
            "*.html",
            "about # a page",
            "users/:id",
            ":id",
            "example.com/a",
        ] {
            let (rules, problems) = rules(
                RuleFile::Headers,
                &format!("/*\nX-A 1\nX-B: 1\n{pattern}\nX-C: 1"),
            );
            assert_eq!(problems, [2, 4], "{pattern}");
            assert_eq!(
                rules.headers("", ["/", "/index.html"]).unwrap().0.len(),
                1,
                "{pattern}"
            );
        }
    }

    #[test]
    fn a_long_path_cannot_multiply_into_a_huge_response() {
        let (rules, _) = rules(RuleFile::Headers, &format!("/*\nX-A: {}", ":splat".repeat(1_000)));
        assert!(rules.headers("", ["/a"]).is_ok());
        assert!(rules.headers("", [&*"/a".repeat(1_000)]).is_err());
    }

    proptest! {
        #[test]
        fn any_text_compiles_to_valid_rules(
            lines in prop::collection::vec("(/|https://|! |)[/*:a-cé#?%\\\\. -]{0,12}( 30[1-9])?", 0..8),
            path in "/[/a-c%.]{0,8}",
        ) {
            for file in RuleFile::ALL {
                let (rules, _) = rules(file, &lines.join("\n"));
                prop_assert!(rules.headers("a", [&*path]).is_ok());
                let location = rules.redirect(("", &path), None).unwrap().unwrap_or_default().1;
                prop_assert!(!location.starts_with("//") && !location.starts_with("/\\"), "{}", location);
            }
        }
    }
}
