//! Pending changes to the files of a project. They are written together at the end, so a command that is rejected
//! changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use weft_compose::manifest::edit;
use weft_compose::{Manifest, parse};

use crate::Project;
use crate::app::files;
use crate::failure::{Exit, Failure};
use crate::package::PackageName;

pub struct Draft {
    project: Project,
    files: BTreeMap<PathBuf, String>,
    removed: Vec<PathBuf>,
    /// Next steps to print for the user.
    pub(crate) hints: Vec<String>,
}

/// The result of saving a draft.
pub struct Saved {
    /// All files of the draft.
    pub files: Vec<PathBuf>,
    /// One line for each file that was added, changed or removed.
    pub lines: Vec<String>,
    /// The next steps for the user.
    pub hints: Vec<String>,
}

impl Draft {
    pub(crate) fn new(project: Project) -> Self {
        Self {
            project,
            files: BTreeMap::new(),
            removed: Vec::new(),
            hints: Vec::new(),
        }
    }

    pub(crate) fn has(&self, file: &str) -> bool {
        let path = self.project.path(file);
        self.files.keys().any(|new| new.starts_with(&path)) || path.exists()
    }

    /// The project's WIT files with the pending changes, by their paths in the project.
    pub(crate) fn wit_files(&self) -> BTreeMap<String, String> {
        let folder = self.project.path("wit");
        let entries = walkdir::WalkDir::new(&folder)
            .follow_links(true)
            .max_depth(3)
            .into_iter()
            .flatten();
        let paths = entries
            .map(walkdir::DirEntry::into_path)
            .chain(self.files.keys().cloned());
        let read = |path: PathBuf| {
            let file = path
                .strip_prefix(&folder)
                .ok()?
                .to_str()
                .filter(|file| file.ends_with(".wit"))?;
            let text = self
                .files
                .get(&path)
                .cloned()
                .or_else(|| files::text_of("the file", &path).ok())?;
            Some((format!("wit/{file}"), text))
        };
        paths
            .filter(|path| !self.removed.contains(path))
            .filter_map(read)
            .collect()
    }

    /// The project's own WIT package.
    pub(crate) fn package(&self) -> PackageName {
        let mut own = self
            .wit_files()
            .into_iter()
            .filter(|(file, _)| file.matches('/').count() == 1);
        own.find_map(|(_, text)| PackageName::declared_in(&text))
            .unwrap_or_else(PackageName::unnamed)
    }

    /// Adds or replaces a file.
    pub(crate) fn write(&mut self, file: &str, text: String) {
        self.files.insert(self.project.path(file), text);
    }

    /// Deletes a file, and its folder if that is then empty.
    pub(crate) fn remove(&mut self, file: &str) {
        let path = self.project.path(file);
        self.files.remove(&path);
        self.removed.push(path);
    }

    /// Adds a file that must not exist.
    pub(crate) fn create(&mut self, file: &str, text: String) -> Result<(), Failure> {
        if self.has(file) {
            let text = format!(
                "{} exists already: choose another name, or remove that file",
                self.project.path(file).display()
            );
            return Err(Failure::text(Exit::Input, text));
        }
        self.provide(file, text);
        Ok(())
    }

    /// Adds a file unless it exists.
    pub(crate) fn provide(&mut self, file: &str, text: String) {
        if !self.has(file) {
            self.files.insert(self.project.path(file), text);
        }
    }

    /// The text of a file, with the pending changes.
    pub(crate) fn text(&self, file: &str) -> Option<String> {
        let path = self.project.path(file);
        self.files
            .get(&path)
            .cloned()
            .or_else(|| fs::read_to_string(&path).ok())
    }

    /// Edits a file. If that is not possible, the hint `by_hand` tells the user how to make the edit.
    pub(crate) fn edit(&mut self, file: &str, by_hand: String, edit: impl FnOnce(&str) -> Option<String>) {
        match self.text(file).and_then(|text| edit(&text)) {
            Some(edited) => self.write(file, edited),
            None => self.hints.push(by_hand),
        }
    }

    /// The code of the WIT file of an actor, without comments and spaces.
    pub(crate) fn world_code(&self, actor: &str) -> String {
        without_layout(
            &self
                .wit_files()
                .remove(&format!("wit/{actor}.wit"))
                .unwrap_or_default(),
        )
    }

    /// Adds an item to the WIT world of an actor, unless the world already contains it.
    pub(crate) fn add_to_world(&mut self, actor: &str, item: &str) {
        let by_hand = format!("add `{item}` to the WIT world that {actor} is built with");
        self.edit(&format!("wit/{actor}.wit"), by_hand, |text| {
            let world = text.find(&format!("world {actor}-actor"))?;
            let (head, body) = text.split_at(world + text[world..].find('{')? + 1);
            let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
            Some(if without_layout(body).contains(&without_layout(item)) {
                text.to_owned()
            } else {
                format!("{head}{newline}    {item}{body}")
            })
        });
    }

    /// Lets `caller` import the interface `name`, which the actor or provider with the same name serves.
    pub(crate) fn link(&mut self, caller: &str, name: &str, kind: &str) -> Result<(), Failure> {
        self.add_to_world(caller, &format!("import {name};"));
        self.declare(
            &["actors", caller, "links"],
            &format!(
                "{}/{name}: {{ {kind}: {name}, onFailure: error }}",
                self.package().plain()
            ),
        )
    }

    fn manifest_text(&self) -> Result<String, Failure> {
        let file = &self.project.manifest;
        self.files
            .get(file)
            .cloned()
            .map_or_else(|| files::text(file), Ok)
    }

    pub(crate) fn manifest(&self) -> Result<Manifest, Failure> {
        let text = self.manifest_text()?;
        parse(&self.project.manifest.to_string_lossy(), &text)
            .map_err(|faults| Failure::text(Exit::Input, faults.render(&text)))
    }

    /// Adds an entry to a map of the manifest.
    pub(crate) fn declare(&mut self, path: &[&str], entry: &str) -> Result<(), Failure> {
        let edited = edit::insert(&self.manifest_text()?, path, entry).ok_or_else(|| {
            let text = format!(
                "failed to add to {} in {}: write that section as a plain map, without a YAML alias",
                path.join("."),
                self.project.manifest.display()
            );
            Failure::text(Exit::Input, text)
        })?;
        self.files.insert(self.project.manifest.clone(), edited);
        Ok(())
    }

    /// Puts `comment` above the line of the manifest that has only `entry`.
    pub(crate) fn comment_on(&mut self, entry: &str, comment: &str) -> Result<(), Failure> {
        let text = self.manifest_text()?;
        let lines = text
            .split_inclusive('\n')
            .map(|line| match line.split_once(entry) {
                Some((indent, end)) if indent.trim().is_empty() && end.trim().is_empty() => {
                    format!("{indent}# {comment}{end}{line}")
                }
                _ => line.to_owned(),
            });
        self.files.insert(self.project.manifest.clone(), lines.collect());
        Ok(())
    }

    /// Writes the files, and lists them.
    pub fn save(self) -> Result<Saved, Failure> {
        self.manifest()?;

        let mut lines = Vec::new();
        for (path, text) in &self.files {
            if fs::read_to_string(path).is_ok_and(|old| old == *text) {
                continue;
            }

            let folder = path.parent().unwrap_or(path);
            let shown = if folder.ends_with("wit/deps") {
                folder
            } else {
                path
            };
            lines.push(format!(
                "{} {}",
                if path.exists() { '~' } else { '+' },
                shown.display()
            ));

            fs::create_dir_all(folder)
                .and_then(|()| fs::write(path, text))
                .map_err(Failure::io("write", path))?;
        }

        for path in &self.removed {
            fs::remove_file(path).map_err(Failure::io("delete", path))?;
            drop(path.parent().map(fs::remove_dir));
            lines.push(format!("- {}", path.display()));
        }

        // Editors and `cargo test` need the crate before the first build.
        super::sdk::update_rust(&self.project)?;

        lines.dedup();
        Ok(Saved {
            files: self.files.into_keys().collect(),
            lines,
            hints: self.hints,
        })
    }
}

fn without_layout(wit: &str) -> String {
    let code = wit.lines().filter_map(|line| line.split("//").next());
    code.flat_map(|code| code.split([' ', '\t', '%'])).collect()
}
