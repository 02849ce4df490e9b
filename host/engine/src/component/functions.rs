//! Caches the machine code of individual functions, for components that are rebuilt often.
//!
//! Each build of a JavaScript or Python actor is a new component with the same interpreter, so nearly all of its
//! functions have been compiled before. Each function is stored in a file that is named by Cranelift's hash of the
//! function and the settings. A file begins with an authentication code as in [`super::aot`], so a forged, damaged or
//! partly written file is a cache miss.

use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::aot::authenticate;
use crate::digest::hex;

/// The size limit of each of the 256 subfolders, in bytes. The total is four times the size of the JavaScript and
/// Python interpreters.
const SUBFOLDER_BYTES_MAX: u64 = 2 << 20;
/// The unit in which files take space on disk.
const BLOCK_LEN: u64 = 4 << 10;

/// Cranelift's incremental cache.
pub(super) struct FunctionCache {
    folder: PathBuf,
    key: [u8; 32],
    /// The subfolders that were written to.
    grown: Mutex<HashSet<PathBuf>>,
}

impl FunctionCache {
    pub(super) fn new(folder: PathBuf, key: [u8; 32]) -> Self {
        Self {
            folder,
            key,
            grown: Mutex::default(),
        }
    }

    /// Removes the least recently read functions from subfolders that exceed their size limit.
    pub(super) fn trim(&self) {
        for folder in self.grown.lock().drain() {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            let mut files: Vec<_> = entries
                .filter_map(|entry| Some((entry.metadata().ok()?, entry.path())))
                .collect();
            files.sort_by_key(|(about, _)| std::cmp::Reverse(about.accessed().ok()));
            let mut bytes = 0;
            for (about, path) in files {
                if bytes >= SUBFOLDER_BYTES_MAX {
                    // Another process may have removed it.
                    let _ = fs::remove_file(path);
                }
                bytes += about.len().next_multiple_of(BLOCK_LEN);
            }
        }
    }

    fn subfolder(&self, hash: &[u8]) -> PathBuf {
        self.folder.join(hex(hash.get(..1).unwrap_or_default()))
    }

    fn mac(&self, path: &Path, mut code: &[u8]) -> Option<[u8; 32]> {
        authenticate(&self.key, path, &mut code).ok()
    }
}

/// The functions that one compile process has compiled. The limits of that process bound the size.
#[derive(Debug, Default)]
pub(super) struct RecentFunctions(Mutex<HashMap<Vec<u8>, Vec<u8>>>);

impl wasmtime::CacheStore for RecentFunctions {
    fn get(&self, hash: &[u8]) -> Option<Cow<'_, [u8]>> {
        self.0.lock().get(hash).cloned().map(Cow::Owned)
    }

    fn insert(&self, hash: &[u8], code: Vec<u8>) -> bool {
        self.0.lock().insert(hash.to_vec(), code);
        true
    }
}

impl wasmtime::CacheStore for FunctionCache {
    fn get(&self, hash: &[u8]) -> Option<Cow<'_, [u8]>> {
        let path = self.subfolder(hash).join(hex(hash));
        let file = fs::read(&path).ok()?;
        let (mac, code) = file.split_first_chunk()?;
        (self.mac(&path, code)? == *mac).then(|| code.to_vec().into())
    }

    fn insert(&self, hash: &[u8], code: Vec<u8>) -> bool {
        let folder = self.subfolder(hash);
        let path = folder.join(hex(hash));
        let is_stored = fs::create_dir_all(&folder).is_ok()
            && self
                .mac(&path, &code)
                .is_some_and(|mac| fs::write(&path, [&mac[..], &code].concat()).is_ok());
        self.grown.lock().insert(folder);
        is_stored
    }
}

impl std::fmt::Debug for FunctionCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.folder.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::CacheStore as _;

    use super::*;

    #[test]
    fn only_intact_code_of_the_same_function_and_key_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let cache = |key| FunctionCache::new(folder.path().to_owned(), [key; 32]);
        assert!(cache(1).insert(&[1, 2], b"code".to_vec()));
        assert_eq!(cache(1).get(&[1, 2]).as_deref(), Some(&b"code"[..]));
        assert_eq!(cache(2).get(&[1, 2]), None);
        let file = folder.path().join("01/0102");
        fs::copy(&file, folder.path().join("01/0103")).unwrap();
        assert_eq!(cache(1).get(&[1, 3]), None);
        let whole = fs::read(&file).unwrap();
        for len in 0..whole.len() {
            fs::write(&file, &whole[..len]).unwrap();
            assert_eq!(cache(1).get(&[1, 2]), None);
        }
    }

    #[test]
    fn the_cache_of_functions_is_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let cache = FunctionCache::new(folder.path().to_owned(), [1; 32]);
        for function in 0..5 {
            cache.insert(&[1, function], vec![0; SUBFOLDER_BYTES_MAX as usize / 2]);
        }
        cache.trim();
        assert_eq!(fs::read_dir(folder.path().join("01")).unwrap().count(), 2);
    }
}
