//! Tests that every link and every path to a page leads to a file and to a heading that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::INDEX;
use super::markdown::{self, is_page};
use crate::project::Project;

/// The files and folders that are not part of the repository, or must not change.
const SKIPPED: [&str; 6] = [
    "node_modules",
    "target",
    "build",
    "released",
    "vendor",
    "api-types.d.ts",
];

struct Repository {
    root: PathBuf,
    /// The text files, by their paths from the root.
    files: BTreeMap<String, String>,
    /// The anchors of each page.
    anchors: BTreeMap<String, BTreeSet<String>>,
}

impl Repository {
    fn read() -> Self {
        let root = Project::find().unwrap().root().to_owned();
        let mut files = BTreeMap::new();
        read_folder(&root, "", &mut files);
        let pages = files.iter().filter(|(file, _)| is_page(file));
        let anchors = pages.map(|(page, text)| (page.clone(), anchors(text))).collect();
        Self { root, files, anchors }
    }

    /// Whether a path from the root exists, with its anchor if it has one.
    fn contains(&self, target: &str) -> bool {
        match target.split_once('#') {
            Some((page, anchor)) => self.anchors.get(page).is_some_and(|all| all.contains(anchor)),
            None => self.root.join(target).exists(),
        }
    }
}

fn read_folder(root: &Path, folder: &str, files: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(root.join(folder)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");
        let is_hidden = name.starts_with('.') && name != ".github";
        if is_hidden || (SKIPPED.contains(&name.as_str()) && path != "docs/build") {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            read_folder(root, &format!("{path}/"), files);
        } else if let Ok(text) = fs::read_to_string(entry.path()) {
            files.insert(path, text);
        }
    }
}

/// The anchors that GitHub and mdBook give to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in markdown::without_code_blocks(text).lines() {
        let Some(heading) = line.strip_prefix('#') else {
            continue;
        };
        let mut name = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
        let mut anchor = name.clone();
        let mut number = 0;
        while !anchors.insert(anchor) {
            number += 1;
            anchor = format!("{name}-{number}");
        }
    }
    anchors
}

/// The paths of pages in any text, such as a message or a comment.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let paths = text.match_indices("docs/").filter_map(|(start, _)| {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && !"/-_.#".contains(letter);
        Some(text[start..].split(is_end).next()?.trim_end_matches('.'))
    });
    paths.filter(|path| path.split('#').next().is_some_and(is_page))
}

#[test]
fn links_lead_to_files_and_headings() {
    let repository = Repository::read();
    let mut broken = Vec::new();
    for (page, text) in repository.files.iter().filter(|(file, _)| is_page(file)) {
        for link in markdown::links(page, text) {
            let target = format!("{}{}", link.file, &text[link.path_end..link.span.end - 1]);
            if !repository.contains(&target) {
                broken.push(format!("{page}: {}", &text[link.span]));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn messages_and_comments_name_current_pages() {
    let repository = Repository::read();
    let mut broken = Vec::new();
    for (file, text) in &repository.files {
        // These files contain examples of paths.
        if file.starts_with("xtask/src/docs/") {
            continue;
        }
        let paths = named_pages(text).filter(|path| !repository.contains(path));
        broken.extend(paths.map(|path| format!("{file}: {path}")));
    }
    assert!(broken.is_empty(), "missing pages:\n{}", broken.join("\n"));
}

#[test]
fn the_index_lists_every_page() {
    let repository = Repository::read();
    let links = markdown::links(INDEX, &repository.files[INDEX]);
    for page in repository.anchors.keys().filter(|page| page.starts_with("docs/")) {
        let is_listed = page == INDEX || links.iter().any(|link| link.file == *page);
        assert!(is_listed, "add {page} to {INDEX}");
    }
}

#[test]
fn the_manual_stays_short() {
    /// The manuals of comparable projects have 66,000 to 100,000 words.
    const WORDS_MAX: usize = 104_000;

    let repository = Repository::read();
    let pages = repository
        .files
        .iter()
        .filter(|(file, _)| file.starts_with("docs/") && is_page(file));
    let words: usize = pages.map(|(_, text)| text.split_whitespace().count()).sum();
    assert!(
        words <= WORDS_MAX,
        "the manual has {words} words: remove as much as you have added"
    );
}

#[test]
fn repeated_headings_get_numbered_anchors() {
    let found = anchors("# WASI 0.3\n## `weft up`\n```\n# code\n```\n## weft up\n");
    assert_eq!(Vec::from_iter(found), ["wasi-03", "weft-up", "weft-up-1"]);
}
