//! Finds a project, which is a folder with a manifest and the sources of its actors.

use std::path::{Path, PathBuf};

use crate::failure::{Exit, Failure};

/// The default name of the manifest.
pub const MANIFEST: &str = "app.yaml";

pub struct Project {
    pub manifest: PathBuf,
}

impl Project {
    /// The project of the manifest `file`, or else the project in the current folder or the nearest one above it.
    pub fn find(file: Option<&Path>) -> Result<Self, Failure> {
        let depth = std::env::current_dir().map_or(1, |folder| folder.ancestors().count());
        let mut candidates = (0..depth).map(|up| PathBuf::from("../".repeat(up) + MANIFEST));
        let found = file
            .map(Path::to_owned)
            .or_else(|| candidates.find(|file| file.is_file()));
        found.map(|manifest| Project { manifest }).ok_or_else(|| {
            let text = format!("there is no {MANIFEST} in this folder or above it: go to a project, or create one with `weft new`");
            Failure::text(Exit::Usage, text)
        })
    }

    /// Resolves a path that is relative to the manifest.
    pub fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        let path = self.manifest.parent().unwrap_or(Path::new("")).join(relative);
        let is_named = |part: &std::path::Component<'_>| *part != std::path::Component::CurDir;
        let path: PathBuf = path.components().filter(is_named).collect();
        if path.as_os_str().is_empty() {
            ".".into()
        } else {
            path
        }
    }
}
