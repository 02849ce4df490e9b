//! The on-disk cache of compiled machine code.
//!
//! The cache is the folder `aot/` in the data folder. Each entry is
//! `<engine fingerprint>/<sha256 of the component>.cwasm`, with a MAC in a `.mac` file next to it. Loaded machine
//! code runs without validation, so the host loads only files whose MAC matches its own key. Any other file is treated
//! as damaged: it is deleted, and the component is compiled again.
//!
//! The cache has a size limit. The least recently used files are evicted first, including files of older builds.
//!
//! A file is opened by name only once, so the bytes that are verified are the bytes that are mapped. wasmtime keeps a
//! descriptor open while the component is loaded, because it maps the initial memory of instances from the file.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use ring::hmac;
use wasmtime::component::Component;
use weft_observability::HostMetrics;
use weft_observability::metrics::CacheResult;
use weft_os::platform;

use super::ComponentBytes;
use super::compile::{CompileError, Compiler, Source};
use super::preinitialize::actor::Inputs;
use super::shared::SharedCode;
use crate::digest::{Digest, hex};
use crate::engine::Engine;

/// The default size limit of the cache, in bytes. A typical component compiles to 0.2 to 0.5 MB, so several thousand
/// fit. Code that is already mapped stays usable after its file is evicted.
pub(super) const CACHE_BYTES_MAX: u64 = 2 << 30;

/// The start of a `.mac` file with a keyed BLAKE3 hash. Releases up to 0.4 wrote an HMAC-SHA256, without a prefix.
const BLAKE3_PREFIX: &str = "blake3:";

/// Machine code of all components that this host has compiled.
pub struct AotCache {
    folder: PathBuf,
    key: [u8; 32],
    compiler: Compiler,
    shared: Option<SharedCode>,
    bytes_max: u64,
    metrics: HostMetrics,
}

/// Why there is no machine code.
#[derive(Debug, thiserror::Error)]
pub enum AotError {
    /// The component could not be compiled.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The cache can't be written or read.
    #[error("failed to {act} {}", path.display())]
    Io {
        /// The operation that failed, as a verb.
        act: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Machine code that was just compiled can't be loaded.
    #[error("the component was compiled, but the host failed to load the result")]
    Load(#[source] wasmtime::Error),
}

/// The result of a lookup in the cache.
enum Found {
    Hit(Component),
    Miss,
    /// The file exists, but must not be run.
    Bad(CacheResult, &'static str),
}

impl AotCache {
    /// Opens the cache in `folder`, which must be writable only by this user.
    ///
    /// Removes temporary files that a host left behind because it was killed during a compilation.
    pub fn new(folder: PathBuf, key: [u8; 32], compiler: Compiler, metrics: HostMetrics) -> Self {
        for unfinished in files(&folder)
            .into_iter()
            .filter(|file| file.has_extension("new"))
        {
            let _ = fs::remove_file(unfinished.path);
        }
        Self {
            folder,
            key,
            compiler,
            shared: None,
            bytes_max: CACHE_BYTES_MAX,
            metrics,
        }
    }

    /// Makes the cache look for missing entries in `shared`, and copy newly compiled code there.
    pub fn sharing(self, shared: Option<SharedCode>) -> Self {
        Self { shared, ..self }
    }

    /// Overrides the size limit of the cache, in bytes.
    pub fn bounded(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    /// Loads the component from an intact cache entry, or else compiles it in a child process. With `inputs`, the
    /// child preinitializes the component first.
    ///
    /// # Errors
    /// [`AotError`]; no half-written file is left in the cache.
    pub async fn get(
        &self,
        engine: &Engine,
        component: &ComponentBytes,
        inputs: Option<&Inputs>,
    ) -> Result<Component, AotError> {
        self.get_from(engine, component, Source::Deployed(inputs)).await
    }

    pub(super) async fn get_from(
        &self,
        engine: &Engine,
        component: &ComponentBytes,
        source: Source<'_>,
    ) -> Result<Component, AotError> {
        let key = source
            .inputs()
            .map_or(component.digest, |inputs| inputs.key(component.digest));
        if let Some(loaded) = self.cached(engine, key) {
            return Ok(loaded);
        }
        let folder = self.folder.join(engine.fingerprint());
        let path = self.path(engine, key);
        let failed = |act, path: &Path| {
            let path = path.to_owned();
            move |source| AotError::Io { act, path, source }
        };
        fs::create_dir_all(&folder).map_err(failed("create", &folder))?;
        let beside = folder.join(format!("{}.{}.new", key.to_hex(), std::process::id()));
        let entry = match &self.shared {
            Some(shared) => shared.entry(engine.fingerprint(), key).await,
            None => Err(io::ErrorKind::NotFound.into()),
        };
        // An error in the shared folder must not prevent a component from being served.
        let entry = entry.ok();
        if entry
            .as_ref()
            .is_some_and(|entry| entry.take(&beside).unwrap_or(false))
        {
            self.seal(&beside, &path).map_err(failed("write", &path))?;
            if let Found::Hit(loaded) = self.look_up(engine, &path) {
                trim(&self.folder, self.bytes_max, &path);
                return Ok(loaded);
            }
        }
        let compiled = self
            .compiler
            .compile(engine.report().profile, component, source, &beside)
            .await;
        if let Err(error) = compiled {
            let _ = fs::remove_file(&beside);
            return Err(error.into());
        }
        self.seal(&beside, &path).map_err(failed("write", &path))?;
        if let Some(entry) = entry
            && let Err(error) = entry.put(&path)
        {
            tracing::info!(%error, "failed to add compiled machine code to the cache that the hosts on this machine \
                share");
        }
        trim(&self.folder, self.bytes_max, &path);
        self.open(engine, &path)
            .map_err(failed("open", &path))?
            .map_err(AotError::Load)
    }

    /// Loads the component if its machine code is in the cache and intact. Files that must not be run are removed.
    pub fn cached(&self, engine: &Engine, digest: Digest) -> Option<Component> {
        let path = self.path(engine, digest);
        match self.look_up(engine, &path) {
            Found::Hit(loaded) => {
                self.metrics.artifact_cache(CacheResult::Hit);
                return Some(loaded);
            }
            Found::Miss => self.metrics.artifact_cache(CacheResult::Miss),
            Found::Bad(result, reason) => {
                self.metrics.artifact_cache(result);
                tracing::warn!(path = %path.display(), reason, "cached machine code is invalid: recompiling");
                remove(&path);
                remove(&mac_path(&path));
            }
        }
        None
    }

    /// Returns a verified copy of the machine code of a component.
    pub(super) fn read(&self, engine: &Engine, digest: Digest) -> Result<Vec<u8>, AotError> {
        let path = self.path(engine, digest);
        let read = || {
            let (stored, code) = (fs::read_to_string(mac_path(&path))?, fs::read(&path)?);
            is_authentic(&self.key, &path, &code[..], &stored)?
                .then_some(code)
                .ok_or(io::ErrorKind::InvalidData.into())
        };

        read().map_err(|source| AotError::Io {
            act: "read",
            path,
            source,
        })
    }

    /// Whether the cache contains a file for the component. Does not verify the file.
    pub fn has(&self, engine: &Engine, digest: Digest) -> bool {
        self.path(engine, digest).exists()
    }

    /// Whether the machine code of `needed` leaves room for more. If so, that code is marked as used, so that more code evicts
    /// other files first.
    pub fn has_room_beside(&self, engines: &[Arc<Engine>], needed: &HashSet<Digest>) -> bool {
        let paths = || {
            engines
                .iter()
                .flat_map(|engine| needed.iter().map(|digest| self.path(engine, *digest)))
        };
        let bytes: u64 = paths().filter_map(|path| Some(path.metadata().ok()?.len())).sum();
        // The largest components take an eighth of the default size.
        if bytes > self.bytes_max - self.bytes_max / 8 {
            return false;
        }

        for file in paths().filter(|path| path.is_file()).flat_map(File::open) {
            // If this fails, the file only looks older than it is.
            let _ = file.set_modified(SystemTime::now());
        }
        true
    }

    fn path(&self, engine: &Engine, digest: Digest) -> PathBuf {
        let folder = self.folder.join(engine.fingerprint());
        folder.join(format!("{}.cwasm", digest.to_hex()))
    }

    fn look_up(&self, engine: &Engine, path: &Path) -> Found {
        match self.open(engine, path) {
            Ok(Ok(component)) => Found::Hit(component),
            Ok(Err(_)) => Found::Bad(
                CacheResult::Stale,
                "the file was compiled by another build of Weft or for another processor",
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Found::Miss,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Found::Bad(CacheResult::Corrupt, "the file failed its integrity check")
            }
            Err(_) => Found::Bad(CacheResult::Corrupt, "the file can't be read"),
        }
    }

    /// Checks a file's authentication code, then maps that same file.
    fn open(&self, engine: &Engine, path: &Path) -> io::Result<wasmtime::Result<Component>> {
        // Opening a pipe would wait for a writer.
        if !fs::metadata(path)?.is_file() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let file = File::open(path)?;
        let stored = match fs::read_to_string(mac_path(path)) {
            Ok(stored) => stored,
            Err(_) => return Err(io::ErrorKind::InvalidData.into()),
        };
        if !is_authentic(&self.key, path, &file, &stored)? {
            return Err(io::ErrorKind::InvalidData.into());
        }
        // For `trim`. If this fails, the file only looks older than it is.
        let _ = file.set_modified(SystemTime::now());
        let same_file = platform::path_of_open_file(&file);
        // SAFETY: `deserialize_file` requires a file that wasmtime's compiler produced, and that does not change while
        // the component is loaded.
        // - The MAC that was just verified requires the host's key. `seal` creates it only for the output of the
        //   compile process, or for a copy from the shared cache, which has its own authentication.
        // - `same_file` refers to the verified descriptor, so renaming another file into place has no effect.
        // - Only this user can write to the folder, and the host replaces entries by renaming, never in place.
        //
        // On a wasmtime upgrade, recheck the function's contract, and that it still rejects code of other versions and
        // settings with an error.
        Ok(unsafe { Component::deserialize_file(&engine.wasmtime(), same_file) })
    }

    /// Writes a file's authentication code, then moves the file into place. After a crash between the two steps, the
    /// component is compiled again.
    fn seal(&self, beside: &Path, path: &Path) -> io::Result<()> {
        let mac = mac_of_code(&self.key, path, File::open(beside)?)?;
        fs::write(mac_path(path), mac)?;
        fs::rename(beside, path)
    }
}

/// Computes the authentication code of machine code, and of the name under which it may be loaded.
pub(super) fn mac_of_code(key: &[u8; 32], path: &Path, code: impl io::Read) -> io::Result<String> {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let key = blake3::derive_key("Weft machine code", &[key, name].concat());

    let mac = blake3::Hasher::new_keyed(&key).update_reader(code)?.finalize();
    Ok(format!("{BLAKE3_PREFIX}{mac}"))
}

/// Whether `stored`, which is the text of a `.mac` file, authenticates `code` under the name of `path`.
pub(super) fn is_authentic(
    key: &[u8; 32],
    path: &Path,
    code: impl io::Read,
    stored: &str,
) -> io::Result<bool> {
    let mac = if stored.starts_with(BLAKE3_PREFIX) {
        mac_of_code(key, path, code)?
    } else {
        hex(&authenticate(
            key,
            path,
            &mut io::BufReader::with_capacity(64 << 10, code),
        )?)
    };
    Ok(mac == stored.trim())
}

/// Computes the HMAC-SHA256 of a file's name and contents. Only a holder of `key` can create it.
///
/// # Errors
/// If the bytes can't be read.
pub fn authenticate(key: &[u8; 32], path: &Path, bytes: &mut impl io::BufRead) -> io::Result<[u8; 32]> {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    mac.update(&(name.len() as u64).to_le_bytes());
    mac.update(name);
    loop {
        let read = bytes.fill_buf()?;
        mac.update(read);
        match read.len() {
            0 => return mac.sign().as_ref().try_into().map_err(io::Error::other),
            len => bytes.consume(len),
        }
    }
}

/// A file of the cache.
pub(super) struct CacheFile {
    pub(super) path: PathBuf,
    len: u64,
    pub(super) used: SystemTime,
}

impl CacheFile {
    pub(super) fn has_extension(&self, extension: &str) -> bool {
        self.path.extension().is_some_and(|own| own == extension)
    }
}

/// All files in the folders of all engines. Those that can't be read are left out.
pub(super) fn files(folder: &Path) -> Vec<CacheFile> {
    let list = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let about = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        let used = metadata.modified().ok()?;
        Some(CacheFile {
            path: entry.path(),
            len: metadata.len(),
            used,
        })
    };
    list(folder.to_owned())
        .flat_map(|engine| list(engine.path()))
        .filter_map(about)
        .collect()
}

/// Removes the least recently used machine code until at most `bytes_max` are left; never `keep`.
pub(super) fn trim(folder: &Path, bytes_max: u64, keep: &Path) {
    let mut code: Vec<_> = files(folder)
        .into_iter()
        .filter(|file| file.has_extension("cwasm"))
        .collect();
    let mut bytes: u64 = code.iter().map(|file| file.len).sum();
    code.sort_by_key(|file| file.used);
    for file in code {
        if bytes <= bytes_max {
            return;
        }
        if file.path == keep {
            continue;
        }
        bytes -= file.len;
        let _ = fs::remove_file(mac_path(&file.path));
        let _ = fs::remove_file(&file.path);
        tracing::info!(path = %file.path.display(), "evicted the least recently used machine code");
    }
}

/// Removes a file or a folder. If this fails, writing to the path reports the error.
fn remove(path: &Path) {
    if fs::remove_file(path).is_err() {
        let _ = fs::remove_dir_all(path);
    }
}

pub(super) fn mac_path(path: &Path) -> PathBuf {
    path.with_extension("mac")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn both_kinds_of_mac_cover_the_key_the_name_and_the_code() {
        let name = Path::new("a.cwasm");
        let released = hex(&authenticate(&[1; 32], name, &mut &b"code"[..]).unwrap());

        for stored in [released, mac_of_code(&[1; 32], name, &b"code"[..]).unwrap()] {
            let accepts = |key, name, code: &str| {
                is_authentic(&[key; 32], Path::new(name), code.as_bytes(), &stored).unwrap()
            };
            assert!(accepts(1, "a.cwasm", "code"));
            assert!(!accepts(2, "a.cwasm", "code"));
            assert!(!accepts(1, "b.cwasm", "code"));
            assert!(!accepts(1, "a.cwasm", "coda"));
        }
    }

    fn write(folder: &Path, name: &str, len: usize, age_s: u64) -> PathBuf {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, vec![0; len]).unwrap();
        let file = File::options().append(true).open(&path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(age_s))
            .unwrap();
        path
    }

    #[test]
    fn least_recently_used_machine_code_is_evicted_across_engine_versions() {
        let dir = tempfile::tempdir().unwrap();
        let newest = write(dir.path(), "engine/a.cwasm", 100, 1);
        let older = write(dir.path(), "engine/b.cwasm", 100, 2);
        let oldest = write(dir.path(), "old-engine/c.cwasm", 100, 3);
        let its_code = write(dir.path(), "old-engine/c.mac", 10, 3);
        trim(dir.path(), 200, &newest);
        assert!(newest.exists() && older.exists() && !oldest.exists() && !its_code.exists());
    }

    #[test]
    fn newest_machine_code_is_kept_even_if_larger_than_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let new = write(dir.path(), "engine/a.cwasm", 300, 9);
        let other = write(dir.path(), "engine/b.cwasm", 100, 1);
        trim(dir.path(), 200, &new);
        assert!(new.exists() && !other.exists());
    }
}
