//! Finds the files that a build reads, and computes their digests.
//!
//! Changes are detected by comparing two scans. Unlike file system notifications, that also works on network drives and
//! in container volumes.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use ignore::WalkBuilder;
use ignore::gitignore::GitignoreBuilder;
use weft_compose::manifest::{Actor, ComponentRef};
use weft_engine::digest::Digest;

use crate::Project;
use crate::app::{files, preview1};
use crate::components::Components;
use crate::failure::{Exit, Failure};
use crate::file_version::FileVersion;

/// Build outputs and temporary files of editors. Like hidden files, they are ignored even without a `.gitignore`.
const IGNORED: [&str; 12] = [
    "/target/",
    "node_modules/",
    "__pycache__/",
    "*.wasm",
    "*.stamp",
    "*.log",
    "nohup.out",
    "*~",
    r"\#*#",
    "4913",
    "*___jb_*",
    "*.tmp",
];
/// The maximum number of source files. Scanning this many takes about a second.
const FILES_MAX: usize = 200_000;
/// The size of the largest file that is hashed. A larger file is compared by its size and timestamps.
const HASHED_LEN_MAX: u64 = 64 << 20;

pub type Files = BTreeMap<PathBuf, Digest>;

/// Computes the digests of files, and reads a file again only if its size or timestamps have changed.
pub struct Scanner<'p> {
    project: &'p Project,
    known: HashMap<PathBuf, (FileVersion, Digest)>,
    pub components: Components,
}

impl<'p> Scanner<'p> {
    pub fn new(project: &'p Project) -> Self {
        Self {
            project,
            known: HashMap::new(),
            components: Components::default(),
        }
    }

    /// Returns the files and folders that an actor's component depends on.
    pub fn inputs(&self, actor: &Actor) -> Vec<PathBuf> {
        match (&actor.component.value, &actor.build) {
            (ComponentRef::Path(file), None) => vec![self.project.path(file)],
            (ComponentRef::Path(_), Some(_)) => self.roots(&actor.sources),
            _ => Vec::new(),
        }
    }

    /// Returns the files and folders that a build with these `sources` reads.
    pub fn roots(&self, sources: &[String]) -> Vec<PathBuf> {
        match sources {
            [] => vec![self.project.path(".")],
            _ => sources.iter().map(|path| self.project.path(path)).collect(),
        }
    }

    /// Returns the digests of the `roots` that are files, and of the files that are not ignored in the `roots` that are
    /// folders.
    pub fn scan(&mut self, roots: &[PathBuf]) -> Result<Files, Failure> {
        let mut ignored = GitignoreBuilder::new(self.project.path("."));
        for line in IGNORED {
            ignored
                .add_line(None, line)
                .map_err(|error| Failure::new(Exit::Failed, &error))?;
        }
        ignored.add(self.project.path(".gitignore"));
        let ignored = ignored
            .build()
            .map_err(|error| Failure::new(Exit::Input, &error))?;

        let mut files = Files::new();
        for root in roots {
            let mut walk = WalkBuilder::new(root);
            let ignored = ignored.clone();
            // The project may be in a folder that a repository around it ignores.
            walk.parents(false)
                .git_global(false)
                .require_git(false)
                .follow_links(true);
            walk.filter_entry(move |entry| {
                !ignored
                    .matched(entry.path(), entry.file_type().is_some_and(|kind| kind.is_dir()))
                    .is_ignore()
            });

            // Skip missing and unreadable files, because the build will report them.
            for entry in walk.build().flatten() {
                let path = entry.path().trim_prefix(".");
                files.extend(self.digest(path).map(|digest| (path.to_owned(), digest)));
                if files.len() > FILES_MAX {
                    let text = format!(
                        "{} has more than {FILES_MAX} files: narrow `sources`, or exclude files in .gitignore",
                        root.display()
                    );
                    return Err(Failure::text(Exit::Input, text));
                }
            }
        }

        Ok(files)
    }

    /// Like [`Self::digest`], but keeps a component for the deploy that follows its build.
    pub(crate) fn digest_of_output(&mut self, file: &Path) -> Option<Digest> {
        if files::is_component(file)
            && let Ok(component) = self.components.get(file, preview1::read)
        {
            return Some(component.digest);
        }
        self.digest(file)
    }

    /// Returns the digest of a file, or `None` if the path is not a readable file.
    pub fn digest(&mut self, file: &Path) -> Option<Digest> {
        let version = FileVersion::of(file)?;
        let is_settled = version.is_settled();
        if let Some((_, digest)) = self.known.get(file).filter(|(known, _)| *known == version) {
            return Some(*digest);
        }
        let digest = match version.len {
            ..=HASHED_LEN_MAX => Digest::of(&std::fs::read(file).ok()?),
            _ => Digest::of(format!("{version:?}").as_bytes()),
        };
        if self.known.len() > 2 * FILES_MAX {
            self.known.clear();
        }
        if is_settled {
            self.known.insert(file.to_owned(), (version, digest));
        }
        Some(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_and_files_of_editors_are_no_sources() {
        let folder = tempfile::tempdir().unwrap();
        let project = Project {
            manifest: folder.path().join("app.yaml"),
        };
        let all = "api/app.py api/.app.py.swp api/app.py~ api/#app.py# api/4913 api/__pycache__/a api/x.gen .weft/a target/a out/a a.wasm";
        for file in all.split(' ').map(|file| project.path(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        std::fs::write(project.path(".gitignore"), "/out/\r\n*.gen\r\n").unwrap();
        for (root, found) in [(".", "api/app.py"), ("api", "api/app.py"), ("a.wasm", "a.wasm")] {
            let files = Scanner::new(&project)
                .scan(&[project.path(root), project.path("missing")])
                .unwrap();
            assert_eq!(files.into_keys().collect::<Vec<_>>(), [project.path(found)]);
        }
    }
}
