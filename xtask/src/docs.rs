//! Builds the manual as a searchable site with mdBook.
//!
//! The pages are written to be read in the repository, so they link to files outside of `docs`. This module copies every
//! file that can be reached from the index into a folder with the layout of the repository, and derives mdBook's table
//! of contents from the index. The tests of the submodules check the links, and write the generated tables.

#[cfg(test)]
mod generated;
#[cfg(test)]
mod links;
mod markdown;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use self::markdown::is_page;
use crate::cache::{self, Cache};
use crate::project::Project;
use crate::{setup, sh};

const INDEX: &str = "docs/README.md";
const LIMIT: Duration = Duration::from_secs(5 * 60);
/// The site's own front page. mdBook would put a copy of the index there, whose relative links would be wrong.
const FRONT_PAGE: &str = "<!doctype html>\n<title>The Weft manual</title>\n\
                          <meta http-equiv=\"refresh\" content=\"0; url=docs/README.html\">\n";

pub fn run(project: &Project) -> anyhow::Result<()> {
    let mdbook = setup::published::MDBOOK.ensure(&Cache::open()?)?;
    let book = project.root().join("target/docs");
    cache::remove(&book)?;
    collect(project.root(), &book)?;
    sh::run(
        "Building the manual",
        LIMIT,
        Command::new(mdbook).arg("build").arg(&book),
    )?;
    let front_page = book.join("site/index.html");
    write(&front_page, FRONT_PAGE.as_bytes())?;
    eprintln!("open {}", front_page.display());
    Ok(())
}

/// Writes the sources of the site into the folder `book`.
fn collect(root: &Path, book: &Path) -> anyhow::Result<()> {
    for name in ["book.toml", "site.css"] {
        write(&book.join(name), &read(&root.join("xtask/src/docs").join(name))?)?;
    }
    let sources = book.join("src");
    let mut seen = BTreeSet::from([INDEX.to_owned()]);
    let mut waiting = vec![INDEX.to_owned()];
    while let Some(file) = waiting.pop() {
        if !is_page(&file) {
            let copy = sources.join(format!("{file}{}", suffix(&file)));
            write(&copy, &read(&root.join(&file))?)?;
            continue;
        }
        let (text, linked) = for_site(root, &file)?;
        write(&sources.join(&file), text.as_bytes())?;
        waiting.extend(linked.into_iter().filter(|file| seen.insert(file.clone())));
    }
    write(&sources.join("SUMMARY.md"), summary(root, &seen)?.as_bytes())
}

/// Returns the text of a page with links that work in the site, and the files that the page links to.
fn for_site(root: &Path, page: &str) -> anyhow::Result<(String, Vec<String>)> {
    let mut text = read_page(root, page)?;
    let mut linked = Vec::new();
    // Going backwards keeps the positions of the remaining links valid.
    for link in markdown::links(page, &text).into_iter().rev() {
        let readme = format!("{}/README.md", link.file);
        if root.join(&readme).is_file() {
            text.insert_str(link.path_end, "/README.md");
            linked.push(readme);
        } else if root.join(&link.file).is_dir() {
            // The site cannot show a folder.
            text.replace_range(link.span, &link.label);
        } else {
            text.insert_str(link.path_end, suffix(&link.file));
            linked.push(link.file);
        }
    }
    Ok((text, linked))
}

/// The suffix that makes a browser show a source file instead of downloading it.
fn suffix(file: &str) -> &'static str {
    match Path::new(file)
        .extension()
        .and_then(|extension| extension.to_str())
    {
        Some("md" | "png" | "svg" | "json" | "html") => "",
        _ => ".txt",
    }
}

/// Returns mdBook's table of contents: the pages in the lists of the index, and then the other pages among `files`.
fn summary(root: &Path, files: &BTreeSet<String>) -> anyhow::Result<String> {
    let mut lines = vec![format!("[The Weft manual]({INDEX})")];
    let mut listed = BTreeSet::from([INDEX.to_owned()]);
    for section in read_page(root, INDEX)?.split("\n## ").skip(1) {
        let rows = section.lines().filter(|line| line.starts_with("- ["));
        let pages: Vec<_> = rows
            .filter_map(|row| markdown::links(INDEX, row).into_iter().next())
            .collect();
        if !pages.is_empty() {
            lines.push(format!("\n# {}\n", section.lines().next().unwrap_or_default()));
        }
        for page in pages {
            lines.push(format!("- [{}]({})", page.label, page.file));
            listed.insert(page.file);
        }
    }
    lines.push("\n# More from the repository\n".to_owned());
    for page in files.difference(&listed).filter(|file| is_page(file)) {
        let text = read_page(root, page)?;
        let title = text.lines().find_map(|line| line.strip_prefix("# "));
        lines.push(format!("- [{}]({page})", title.unwrap_or(page)));
    }
    Ok(lines.join("\n") + "\n")
}

fn read_page(root: &Path, page: &str) -> anyhow::Result<String> {
    fs::read_to_string(root.join(page)).with_context(|| format!("failed to read {page}"))
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(file).with_context(|| format!("failed to read {}", file.display()))
}

fn write(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    let folder = file.parent().map_or(Ok(()), fs::create_dir_all);
    folder
        .and_then(|()| fs::write(file, content))
        .with_context(|| format!("failed to write {}", file.display()))
}
