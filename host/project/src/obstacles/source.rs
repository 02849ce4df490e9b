//! A source file, as far as the check needs to understand it: its comments, its strings and its brackets.

use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::{Runtime, pattern};

static BEFORE_REGEX: LazyLock<Regex> = LazyLock::new(|| pattern(r"(^|[=(,:\[!&|?;{}>]|[^+]\+|\breturn)$"));
/// The blocks of Python that an actor does not run.
static UNUSED_BLOCK: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?m)^if (__name__ *==.*|(\w+\.)?TYPE_CHECKING *:.*)(\n([ \t\r].*)?)*"));

/// The comment that accepts the loss of a package's state. The SDKs accept it for variables.
pub(super) const MARK: &str = "weft: disposable";

/// How much of the code before a position [`BEFORE_REGEX`] needs.
const CONTEXT_LEN: usize = 16;

pub(super) struct Source {
    /// The path from the project's folder.
    pub(super) path: String,
    /// The text, with spaces in place of its comments.
    pub(super) code: String,
    /// Like [`Self::code`], but also with spaces in place of the content of its strings. All positions are equal in both.
    pub(super) bare: String,
    line_starts: Vec<usize>,
    /// The positions of the [`MARK`].
    marks: Vec<usize>,
}

impl Source {
    pub(super) fn new(path: String, text: &str, runtime: Runtime) -> Self {
        // Other characters would not fit a position that is replaced with a space.
        let ascii = |character: char| if character.is_ascii() { character } else { '_' };
        let mut code = String::from_iter(text.trim_start_matches('\u{feff}').chars().map(ascii));
        let marks = code.match_indices(MARK).map(|(at, _)| at).collect();
        let mut bare = code.clone();
        blank_comments_and_strings(&mut code, &mut bare, runtime);

        if runtime == Runtime::Python {
            for block in Vec::from_iter(UNUSED_BLOCK.find_iter(&bare).map(|found| found.range())) {
                blank(&mut code, block.clone());
                blank(&mut bare, block);
            }
        }

        Self {
            path,
            line_starts: code.match_indices('\n').map(|(at, _)| at + 1).collect(),
            marks,
            code,
            bare,
        }
    }

    /// Whether the [`MARK`] is in a line of the import at `import`, or in the comments before it.
    pub(super) fn is_marked(&self, import: Range<usize>) -> bool {
        let line_start = |at: usize| self.bare[..at].rfind('\n').map_or(0, |end| end + 1);
        let line_end = |at: usize| self.bare[at..].find('\n').map_or(self.bare.len(), |len| at + len);

        // In JavaScript, a list of names can precede the package.
        let names = self.bare[..import.start]
            .trim_end_matches([' ', '='])
            .strip_suffix('}');
        let start = line_start(names.and_then(|names| names.rfind('{')).unwrap_or(import.start));
        let comments = match self.bare[..start].trim_end().len() {
            0 => 0,
            end_of_code => line_end(end_of_code),
        };

        let next = self.marks.partition_point(|at| *at < comments);
        self.marks.get(next).is_some_and(|at| *at < line_end(import.end))
    }

    /// Returns `FILE:LINE` for a position.
    pub(super) fn place(&self, at: usize) -> String {
        format!(
            "{}:{}",
            self.path,
            self.line_starts.partition_point(|start| *start <= at) + 1
        )
    }

    /// Returns the matches that begin outside of strings, each with its position.
    pub(super) fn find<'s>(&'s self, wanted: &'s Regex) -> impl Iterator<Item = (usize, Captures<'s>)> {
        let found = wanted
            .captures_iter(&self.code)
            .map(|found| (found.get_match().start(), found));
        found.filter(|(at, _)| self.code.as_bytes().get(*at) == self.bare.as_bytes().get(*at))
    }

    /// The position of the bracket that closes the brackets which contain `at`, or the end of the file.
    pub(super) fn end_of_brackets(&self, at: usize) -> usize {
        let mut depth = 0_usize;
        let end = self.bare[at..].bytes().position(|byte| match byte {
            b'(' | b'[' | b'{' => {
                depth += 1;
                false
            }
            b')' | b']' | b'}' => depth.checked_sub(1).map(|outer| depth = outer).is_none(),
            _ => false,
        });
        end.map_or(self.bare.len(), |len| at + len)
    }
}

/// Replaces a part with spaces, except for its line breaks.
fn blank(text: &mut String, part: Range<usize>) {
    let spaces = text[part.clone()].replace(|character| character != '\n', " ");
    text.replace_range(part, &spaces);
}

/// The end of the code before `at`, without white space.
fn before(bare: &str, at: usize) -> &str {
    let earlier = bare[..at].trim_end();
    &earlier[earlier.len().saturating_sub(CONTEXT_LEN)..]
}

fn blank_comments_and_strings(code: &mut String, bare: &mut String, runtime: Runtime) {
    let is_python = runtime == Runtime::Python;
    let mut at = 0;

    while let Some(skipped) = code[at..].find(['/', '#', '"', '\'', '`']) {
        at += skipped;
        let rest = &code[at..];

        let comment_len = match rest.as_bytes() {
            [b'#', ..] if is_python => Some(rest.find('\n')),
            [b'/', b'/', ..] if !is_python => Some(rest.find('\n')),
            [b'/', b'*', ..] if !is_python => Some(rest[2..].find("*/").map(|len| len + 4)),
            _ => None,
        };
        if let Some(len) = comment_len.map(|len| len.unwrap_or(rest.len())) {
            blank(code, at..at + len);
            blank(bare, at..at + len);
            at += len;
            continue;
        }

        let quote = match rest.as_bytes() {
            [b'"', b'"', b'"', ..] | [b'\'', b'\'', b'\'', ..] if is_python => &rest[..3],
            [b'"' | b'\'', ..] => &rest[..1],
            [b'`', ..] if !is_python => "`",
            [b'/', ..] if !is_python && BEFORE_REGEX.is_match(before(bare, at)) => "/",
            _ => {
                at += 1;
                continue;
            }
        };

        let start = at + quote.len();
        let end = start + string_len(&code[start..], quote);
        at = (end + quote.len()).min(code.len());
        blank(bare, start..end);
    }
}

/// The length of a string's content. Most strings end with their line, which limits the effect of an apostrophe in JSX.
fn string_len(text: &str, quote: &str) -> usize {
    let has_lines = quote == "`" || quote.len() == 3;
    let mut open_brackets = 0_usize;
    let mut at = 0;

    while let Some(rest) = text.get(at..).filter(|rest| !rest.is_empty()) {
        if rest.starts_with(quote) && open_brackets == 0 || rest.starts_with('\n') && !has_lines {
            return at;
        }

        // A template can contain templates, and a class of characters can contain a slash.
        match (quote, rest.as_bytes()) {
            (_, [b'\\', ..]) => at += 1,
            ("`", [b'$', b'{', ..]) if open_brackets == 0 => {
                open_brackets = 1;
                at += 1;
            }
            ("`", [b'{', ..]) if open_brackets > 0 => open_brackets += 1,
            ("/", [b'[', ..]) => open_brackets = 1,
            ("`", [b'}', ..]) | ("/", [b']', ..]) => open_brackets = open_brackets.saturating_sub(1),
            _ => {}
        }
        at += 1;
    }

    text.len()
}
