//! Hashes of files and folders, to detect changes.

use std::fmt;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use anyhow::Context as _;

/// Folders of generated files, which are not sources.
const IGNORED: [&str; 7] = [
    "node_modules",
    "__pycache__",
    "target",
    "build",
    "model",
    ".venv",
    ".weft",
];

/// A hash that is not cryptographically secure and may differ between versions of Rust. In that case everything is
/// built once more.
#[derive(Clone)]
pub(crate) struct Stamp(DefaultHasher);

impl Stamp {
    pub(crate) fn new() -> Self {
        Self(DefaultHasher::new())
    }

    pub(crate) fn text(&mut self, text: &str) {
        text.hash(&mut self.0);
    }

    pub(crate) fn file(&mut self, path: &Path) -> anyhow::Result<()> {
        let bytes = fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
        bytes.hash(&mut self.0);
        Ok(())
    }

    /// Adds all files in a folder with their names. The folder's own path does not matter.
    pub(crate) fn folder(&mut self, folder: &Path) -> anyhow::Result<()> {
        let context = || format!("failed to list {}", folder.display());
        let entries = fs::read_dir(folder).with_context(context)?;
        let mut entries = entries.collect::<Result<Vec<_>, _>>().with_context(context)?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            if IGNORED.contains(&name.as_str()) {
                continue;
            }
            self.text(&name);
            if entry.file_type().with_context(context)?.is_dir() {
                self.folder(&entry.path())?
            } else {
                self.file(&entry.path())?
            }
        }
        // Marks the end of the folder, so that a file after the folder does not hash like a file inside it.
        self.text("");
        Ok(())
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp_of(files: &[(&str, &str)]) -> String {
        static NUMBER: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let root = std::env::temp_dir().join(format!("weft-stamp-{}-{number}", std::process::id()));
        for (name, text) in files {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let mut stamp = Stamp::new();
        stamp.folder(&root).unwrap();
        fs::remove_dir_all(&root).unwrap();
        stamp.to_string()
    }

    #[test]
    fn stamp_of_equal_files_is_equal() {
        let files = [("a", "1"), ("b/c", "2")];
        assert_eq!(stamp_of(&files), stamp_of(&files));
    }

    #[test]
    fn stamp_depends_on_content_names_and_folders() {
        let stamps = [
            stamp_of(&[("a", "1"), ("b/c", "2")]),
            stamp_of(&[("a", "1"), ("b/c", "3")]),
            stamp_of(&[("a", "1"), ("b/d", "2")]),
            stamp_of(&[("a", "1"), ("c", "2")]),
        ];
        let unlike: std::collections::HashSet<_> = stamps.iter().collect();
        assert_eq!(unlike.len(), stamps.len());
    }

    #[test]
    fn stamp_ignores_files_that_tools_create() {
        let left = [("a", "1"), ("node_modules/x", "2"), ("__pycache__/y", "3")];
        assert_eq!(stamp_of(&left), stamp_of(&left[..1]));
    }
}
