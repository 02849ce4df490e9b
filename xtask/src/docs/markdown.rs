//! Finds the links in a page. It understands only inline links, which is the form that the manual uses.

use std::ops::Range;
use std::path::Path;

/// A link or an image whose target is in the repository.
pub(super) struct Link {
    /// The position of the whole link in the page.
    pub(super) span: Range<usize>,
    /// The position at which the target's path ends, before any `#`.
    pub(super) path_end: usize,
    pub(super) label: String,
    /// The target's path from the root of the repository.
    pub(super) file: String,
}

pub(super) fn is_page(file: &str) -> bool {
    Path::new(file)
        .extension()
        .is_some_and(|extension| extension == "md")
}

/// Returns the links in `text`, which belongs to the file `page`, in their order.
pub(super) fn links(page: &str, text: &str) -> Vec<Link> {
    let prose = without_code_spans(&without_code_blocks(text));
    let link = |middle: usize| {
        let start = prose[..middle].rfind('[')?;
        let end = middle + prose[middle..].find(')')?;
        let path = text[middle + 2..end].split('#').next()?;
        (!path.contains(':')).then(|| Link {
            span: start..end + 1,
            path_end: middle + 2 + path.len(),
            label: text[start + 1..middle].to_owned(),
            file: resolve(page, path),
        })
    };
    prose
        .match_indices("](")
        .filter_map(|(middle, _)| link(middle))
        .collect()
}

/// Replaces fenced code with spaces, so that all other text keeps its position.
pub(super) fn without_code_blocks(text: &str) -> String {
    let mut prose = String::new();
    let mut in_block = false;
    for line in text.split_inclusive('\n') {
        let is_fence = line.trim_start().starts_with("```");
        if in_block || is_fence {
            prose.push_str(&" ".repeat(line.len() - 1));
            prose.push('\n');
        } else {
            prose.push_str(line);
        }
        in_block ^= is_fence;
    }
    prose
}

/// Replaces inline code with spaces. A span ends at the next run of as many backticks as it started with.
fn without_code_spans(text: &str) -> String {
    let mut prose = text.to_owned();
    let mut from = 0;
    while let Some(start) = text[from..].find('`').map(|offset| from + offset) {
        let inside = text.len() - text[start..].trim_start_matches('`').len();
        let ticks = &text[start..inside];
        from = text[inside..]
            .find(ticks)
            .map_or(inside, |len| inside + len + ticks.len());
        prose.replace_range(start..from, &" ".repeat(from - start));
    }
    prose
}

/// Converts a path that is relative to `page` to a path from the root of the repository.
fn resolve(page: &str, path: &str) -> String {
    let mut parts: Vec<_> = page.split('/').collect();
    if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_local_links_outside_of_code() {
        let text = "[`a`](../a.md#x) `[b](b.md)` [c](https://c.example)\n```\n[d](d.md)\n```\n[é\nf](#y) ``x`[g](g)``";
        let links = links("docs/start/page.md", text);
        let found: Vec<_> = links
            .iter()
            .map(|link| (link.label.as_str(), link.file.as_str()))
            .collect();
        assert_eq!(found, [("`a`", "docs/a.md"), ("é\nf", "docs/start/page.md")]);
        assert_eq!(&text[links[0].path_end..links[0].span.end], "#x)");
    }
}
