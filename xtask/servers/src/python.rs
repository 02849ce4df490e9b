//! Finds the Python environments that tests use.

use std::path::PathBuf;

/// Finds the Python that `cargo xtask setup WHAT` has installed.
///
/// # Panics
/// If it is missing.
pub fn python(what: &str) -> PathBuf {
    let folder = |name| std::env::var_os(name).map(PathBuf::from);
    let root = folder("WEFT_CACHE_DIR")
        .or_else(|| Some(folder("XDG_CACHE_HOME")?.join("weft")))
        .or_else(|| Some(folder("HOME")?.join(".cache/weft")));
    let entries = root
        .and_then(|root| std::fs::read_dir(root).ok())
        .into_iter()
        .flatten();
    let python = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&format!("{what}-python-")) && path.extension().is_none()
        })
        .map(|path| path.join("bin/python"))
        .filter(|python| python.exists())
        // Environments with older requirements stay in the cache.
        .max_by_key(|python| python.symlink_metadata().and_then(|link| link.modified()).ok());
    python.unwrap_or_else(|| panic!("Python packages are missing: run `cargo xtask setup {what}`"))
}
