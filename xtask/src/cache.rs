//! The cache folder for the tools that `setup` installs. It outlives a checkout, and all checkouts of a user share it.
//!
//! An entry is created under a temporary name and renamed when it is complete, so an interrupted setup can simply be
//! repeated. A lock keeps two runs apart.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

/// The limit allows for the longest setup, which compiles wasmtime on a slow machine.
const LOCK_LIMIT: Duration = Duration::from_secs(60 * 60);
const LOCK_POLL: Duration = Duration::from_millis(200);

pub struct Cache {
    root: PathBuf,
    // The lock is released when the cache is dropped or the process exits.
    _lock: File,
}

impl Cache {
    /// Opens the folder, and waits until no other run has the lock.
    pub fn open() -> anyhow::Result<Self> {
        Self::open_at(root(|name| {
            std::env::var_os(name).filter(|value| !value.is_empty())
        })?)
    }

    /// Like [`Cache::open`], for another folder than the user's cache.
    pub(crate) fn open_at(root: PathBuf) -> anyhow::Result<Self> {
        fs::create_dir_all(&root).with_context(|| {
            format!(
                "failed to make the cache folder {}; set WEFT_CACHE_DIR",
                root.display()
            )
        })?;
        let lock = lock(&root.join("lock"))?;
        Ok(Self { root, _lock: lock })
    }

    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.root.join(name)
    }

    /// Returns the entry `name`. If it does not exist, `make` fills a new folder for it.
    pub fn entry(
        &self,
        name: &str,
        make: impl FnOnce(&Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<PathBuf> {
        let path = self.path(name);
        if path.exists() {
            return Ok(path);
        }
        let partial = self.path(format!("{name}.partial"));
        remove(&partial)?;
        fs::create_dir_all(&partial).with_context(|| format!("failed to make {}", partial.display()))?;
        make(&partial)?;
        fs::rename(&partial, &path).with_context(|| format!("failed to move {} in place", path.display()))?;
        Ok(path)
    }
}

/// Removes a folder with its content, if it exists.
pub fn remove(folder: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to remove {}", folder.display()))
        }
        _ => Ok(()),
    }
}

fn root<S: AsRef<OsStr>>(variable: impl Fn(&str) -> Option<S>) -> anyhow::Result<PathBuf> {
    let folder = |name| variable(name).map(|value| PathBuf::from(value.as_ref()));
    let root = folder("WEFT_CACHE_DIR")
        .or_else(|| Some(folder("XDG_CACHE_HOME")?.join("weft")))
        .or_else(|| Some(folder("HOME")?.join(".cache/weft")))
        .context("there is no home folder to keep a cache in; set WEFT_CACHE_DIR")?;
    std::path::absolute(&root).with_context(|| format!("failed to resolve {}", root.display()))
}

fn lock(path: &Path) -> anyhow::Result<File> {
    let context = || format!("failed to lock {}", path.display());
    let file = File::create(path).with_context(context)?;
    let start = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error).with_context(context),
            Err(TryLockError::WouldBlock) if start.elapsed() > LOCK_LIMIT => {
                bail!(
                    "another xtask has held {} for too long; is it stuck?",
                    path.display()
                )
            }
            Err(TryLockError::WouldBlock) => {}
        }
        if start.elapsed() < LOCK_POLL {
            eprintln!("waiting for another xtask that uses the cache folder");
        }
        std::thread::sleep(LOCK_POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root_of(variables: &[(&str, &'static str)]) -> anyhow::Result<PathBuf> {
        root(|name| {
            variables
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| *value)
        })
    }

    #[test]
    fn most_specific_variable_sets_the_cache_folder() {
        let all = [("WEFT_CACHE_DIR", "/a"), ("XDG_CACHE_HOME", "/b"), ("HOME", "/c")];
        assert_eq!(root_of(&all).unwrap(), Path::new("/a"));
        assert_eq!(root_of(&all[1..]).unwrap(), Path::new("/b/weft"));
        assert_eq!(root_of(&all[2..]).unwrap(), Path::new("/c/.cache/weft"));
        assert!(root_of(&[]).unwrap_err().to_string().contains("WEFT_CACHE_DIR"));
    }
}
