//! The on-disk cache of compiled machine code.
//!
//! The cache is the folder `aot/` in the data folder. Each entry is
//! `<engine fingerprint>/<sha256 of the component>.cwasm`, with a MAC in a `.mac` file next to it. Loaded machine
//! code runs without validation, so the host loads only files whose MAC matches its own key. Any other file is treated
//! as damaged: it is deleted, and the component is compiled again.
//!
//! The entry of a [split](super::split) component is its memory module, which names the entry of its template. `templates` shares the
//! loaded templates, `verified` remembers which files were verified, and `eviction` keeps the cache within its size limit.
//!
//! A file is opened by name only once, so the bytes that are verified are the bytes that are mapped. wasmtime keeps a
//! descriptor open while the component is loaded, because it maps the initial memory of instances from the file.

mod eviction;
mod templates;
mod verified;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use ring::hmac;
use wasmtime::Module;
use wasmtime::component::Component;
use weft_observability::HostMetrics;
use weft_observability::metrics::CacheResult;
use weft_os::platform;

pub(super) use self::eviction::{files, trim};
use self::templates::Templates;
use self::verified::VerifiedFiles;
use super::ComponentBytes;
use super::compile::{CompileError, Compiler, Source};
use super::memory_module::{self, Index};
use super::preinitialize::actor::Inputs;
use super::preinitialize::handles::KeptHandles;
use super::preinitialize::idle_start::without_idle_start;
use super::rewrite::has_reserve;
use super::shared::SharedCode;
use super::split::Split;
use crate::digest::Digest;
use crate::engine::{Abi, Engine};

/// The default limit for the machine code of components that are not deployed, in bytes. A typical component compiles to 0.2 to 0.5 MB,
/// so several thousand fit. Code that is already mapped stays usable after its file is evicted.
pub(super) const CACHE_BYTES_MAX: u64 = 2 << 30;

/// The start of a `.mac` file with a keyed BLAKE3 hash.
const BLAKE3_PREFIX: &str = "blake3:";

/// Machine code of all components that this host has compiled.
pub struct AotCache {
    folder: PathBuf,
    key: [u8; 32],
    compiler: Compiler,
    shared: Option<SharedCode>,
    /// Whether `shared` also gets the machine code of whole components, and not only templates.
    shares_components: bool,
    bytes_max: u64,
    deployed: OnceLock<Box<Deployed>>,
    verified: VerifiedFiles,
    templates: Templates,
    metrics: HostMetrics,
}

/// Returns the names of the machine code that must stay on disk, or `None` while they are unknown.
pub type Deployed = dyn Fn() -> Option<HashSet<Digest>> + Send + Sync;

/// Loaded machine code.
pub struct Code {
    /// The component, or the template that it shares with other components.
    pub component: Component,
    /// The memory that the template imports.
    pub memory: Option<Memory>,
    /// The handles that an initialization or a start-up has left open, if there are any.
    pub kept_handles: Option<KeptHandles>,
}

/// The memory of one app.
#[derive(Clone)]
pub struct Memory {
    /// The module that defines the memory.
    pub module: Module,
    /// The pages by which the memory is larger than the guest sees.
    pub reserve_pages: u64,
    /// Lets other apps find the template while this app is loaded.
    _template: Arc<Component>,
}

impl Code {
    pub(super) fn of_template(template: Arc<Component>, module: Module, index: &Index) -> Self {
        Self {
            component: Component::clone(&template),
            memory: Some(Memory {
                module,
                reserve_pages: index.reserve_pages(),
                _template: template,
            }),
            kept_handles: None,
        }
    }
}

/// The loaded template of a split component, and the verified file of its memory module.
pub(super) struct Parts {
    pub(super) template: Arc<Component>,
    pub(super) file: File,
    pub(super) index: Index,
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

/// Why a file of the cache was not loaded.
enum Unusable {
    Unreadable(io::Error),
    /// wasmtime rejects the file.
    Stale(wasmtime::Error),
}

impl From<io::Error> for Unusable {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error)
    }
}

impl Unusable {
    /// The error if the file at `path` has just been written.
    fn of_new_file(self, path: &Path) -> AotError {
        match self {
            Self::Unreadable(error) => failed("open", path)(error),
            Self::Stale(error) => AotError::Load(error),
        }
    }
}

fn failed(act: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AotError + use<> {
    let path = path.to_owned();
    move |source| AotError::Io { act, path, source }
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
        // A data folder of Weft 0.5 has a second cache there, which nothing reads or evicts.
        let _ = fs::remove_dir_all(folder.join("templates"));

        Self {
            folder,
            key,
            compiler,
            shared: None,
            shares_components: false,
            bytes_max: CACHE_BYTES_MAX,
            deployed: OnceLock::new(),
            verified: VerifiedFiles::default(),
            templates: Templates::default(),
            metrics,
        }
    }

    /// Makes the cache look for missing entries in `shared`, and copy newly compiled code there. Memory modules are never shared.
    pub fn sharing(self, shared: Option<SharedCode>) -> Self {
        Self {
            shares_components: true,
            ..self.sharing_templates(shared)
        }
    }

    /// Like [`Self::sharing`], but only for templates.
    pub fn sharing_templates(self, shared: Option<SharedCode>) -> Self {
        Self { shared, ..self }
    }

    /// Overrides the size limit of the cache, in bytes.
    pub fn bounded(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    /// Exempts machine code from the size limit. Only the first call has an effect.
    pub fn set_deployed(&self, deployed: Box<Deployed>) {
        let _ = self.deployed.set(deployed);
    }

    /// The number of templates that are loaded.
    pub fn templates_len(&self) -> usize {
        self.templates.len()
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
    ) -> Result<Code, AotError> {
        let key = inputs.map_or(component.digest, |inputs| inputs.key(component.digest));
        if let Some(code) = self.cached(engine, key) {
            return Ok(code);
        }
        let folder = self.folder.join(engine.fingerprint());
        fs::create_dir_all(&folder).map_err(failed("create", &folder))?;

        let may_split = inputs.is_none() && engine.abi() == Abi::Sync;
        let bytes = may_split.then(|| without_idle_start(&component.bytes));
        if let Some(split) = bytes.as_deref().and_then(Split::of) {
            match self.add_split(engine, component, split).await {
                Err(AotError::Compile(CompileError::NoTemplate(_))) => {}
                added => return added,
            }
        }

        let load = |path: &Path| self.load(engine, path);
        self.add(engine, key, component, Source::Deployed(inputs), load)
            .await
    }

    /// Writes the memory module of a component, and compiles its template if no other component has needed that.
    async fn add_split(
        &self,
        engine: &Engine,
        component: &ComponentBytes,
        mut split: Split<'_>,
    ) -> Result<Code, AotError> {
        let _turn = self.templates.turn(split.key).await;
        let code = ComponentBytes {
            path: component.path.clone(),
            bytes: std::mem::take(&mut split.code),
            digest: component.digest,
        };
        let template = match self.template(engine, split.key) {
            Some(template) => template,
            None => {
                let load = |path: &Path| self.load_template(engine, split.key, path);
                self.add(engine, split.key, &code, Source::Template, load).await?
            }
        };

        let path = self.path(engine, component.digest);
        let beside = beside(&path);
        let written = File::create(&beside)
            .map_err(wasmtime::Error::new)
            .and_then(|file| {
                memory_module::write(engine.report().profile, &split, has_reserve(&template), &file)
            });
        if let Err(error) = written {
            remove(&beside);
            return Err(error
                .downcast()
                .map_or_else(AotError::Load, failed("write", &path)));
        }

        self.seal(&beside, &path).await?;
        let code = self
            .load(engine, &path)
            .map_err(|unusable| unusable.of_new_file(&path));
        self.trim(&path);
        code
    }

    /// Adds the entry `key` from the shared cache, or else compiles it.
    async fn add<T>(
        &self,
        engine: &Engine,
        key: Digest,
        component: &ComponentBytes,
        source: Source<'_>,
        load: impl Fn(&Path) -> Result<T, Unusable>,
    ) -> Result<T, AotError> {
        let path = self.path(engine, key);
        let beside = beside(&path);
        let is_shared = self.shares_components || matches!(source, Source::Template);
        let entry = match self.shared.as_ref().filter(|_| is_shared) {
            // An error in the shared folder must not prevent a component from being served.
            Some(shared) => shared.entry(engine.fingerprint(), key).await.ok(),
            None => None,
        };

        if entry
            .as_ref()
            .is_some_and(|entry| entry.take(&beside).unwrap_or(false))
        {
            self.seal(&beside, &path).await?;
            if let Ok(loaded) = load(&path) {
                self.trim(&path);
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

        self.seal(&beside, &path).await?;
        if let Some(entry) = entry
            && let Err(error) = entry.put(&path)
        {
            tracing::info!(%error, "failed to add compiled machine code to the cache that the hosts on this machine \
                share");
        }
        self.trim(&path);
        load(&path).map_err(|unusable| unusable.of_new_file(&path))
    }

    /// Loads the component if its machine code is in the cache and intact. Files that must not be run are removed.
    pub fn cached(&self, engine: &Engine, digest: Digest) -> Option<Code> {
        let path = self.path(engine, digest);
        let loaded = self
            .load(engine, &path)
            .map_err(|unusable| discard(&path, &unusable));

        let result = loaded.as_ref().err().copied();
        self.metrics.artifact_cache(result.unwrap_or(CacheResult::Hit));
        loaded.ok()
    }

    /// Returns the parts of a component, or `None` if it is not split.
    pub(super) fn parts(&self, engine: &Engine, digest: Digest) -> wasmtime::Result<Option<Parts>> {
        let file = self.open(&self.path(engine, digest))?;
        let index = Index::of(&file);
        Ok(index
            .map(|index| self.parts_of(engine, file, index))
            .transpose()?)
    }

    fn parts_of(&self, engine: &Engine, file: File, index: Index) -> io::Result<Parts> {
        let template = self
            .template(engine, index.template)
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(Parts {
            template,
            file,
            index,
        })
    }

    /// Whether the cache contains all files of the component. Does not verify them.
    pub fn has(&self, engine: &Engine, digest: Digest) -> bool {
        let path = self.path(engine, digest);
        path.is_file() && template_of(&path).is_none_or(|template| template.exists())
    }

    fn path(&self, engine: &Engine, digest: Digest) -> PathBuf {
        self.folder.join(engine.fingerprint()).join(file_name(digest))
    }

    /// Returns a template if its machine code is in the cache and intact.
    fn template(&self, engine: &Engine, key: Digest) -> Option<Arc<Component>> {
        let path = self.path(engine, key);
        // A deleted file is compiled again now, because the next start of the host needs it.
        if let Some(loaded) = self
            .templates
            .get(&engine.wasmtime(), key)
            .filter(|_| path.exists())
        {
            return Some(loaded);
        }

        let loaded = self.load_template(engine, key, &path);
        let report = |unusable: &Unusable| match discard(&path, unusable) {
            CacheResult::Miss => {}
            result => self.metrics.artifact_cache(result),
        };
        loaded.inspect_err(report).ok()
    }

    fn load_template(&self, engine: &Engine, key: Digest, path: &Path) -> Result<Arc<Component>, Unusable> {
        let component = map_component(engine, &self.open(path)?)?;
        Ok(self.templates.insert(key, component))
    }

    fn load(&self, engine: &Engine, path: &Path) -> Result<Code, Unusable> {
        let file = self.open(path)?;
        let Some(index) = Index::of(&file) else {
            let component = map_component(engine, &file)?;
            return Ok(Code {
                kept_handles: KeptHandles::of(&component),
                component,
                memory: None,
            });
        };

        let Parts {
            template,
            file,
            index,
        } = self.parts_of(engine, file, index)?;
        // SAFETY: as in `map_component`. `add_split` has sealed the file, in which only the initial memory and the index are not the
        // compiler's output. wasmtime interprets neither.
        let module =
            unsafe { Module::deserialize_file(template.engine(), platform::path_of_open_file(&file)) };
        Ok(Code::of_template(
            template,
            module.map_err(Unusable::Stale)?,
            &index,
        ))
    }

    /// Opens a file, and checks its authentication code unless the file is unchanged since the last check.
    fn open(&self, path: &Path) -> io::Result<File> {
        // Opening a pipe would wait for a writer.
        if !fs::metadata(path)?.is_file() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let file = File::open(path)?;
        let mac = || File::open(mac_path(path)).map_err(|_| io::ErrorKind::InvalidData);

        self.verified.verify(path, &file, || {
            let stored = io::read_to_string(mac()?).map_err(|_| io::ErrorKind::InvalidData)?;
            is_authentic(&self.key, path, &file, &stored)
        })?;
        // For `trim`. Touching the code itself would make it look changed. If this fails, the file only looks older than it is.
        let _ = mac().map(|mac| mac.set_modified(SystemTime::now()));
        Ok(file)
    }

    /// Writes a file's authentication code, then moves the file into place. After a crash between the two steps, the
    /// component is compiled again.
    async fn seal(&self, beside: &Path, path: &Path) -> Result<(), AotError> {
        let seal = || {
            let file = File::open(beside)?;
            fs::write(mac_path(path), mac_of_code(&self.key, path, &file)?)?;
            fs::rename(beside, path)?;
            Ok(file.metadata()?.len())
        };
        let len = seal()
            .inspect_err(|_| remove(beside))
            .map_err(failed("write", path))?;

        verified::let_settle(len).await;
        Ok(())
    }

    fn trim(&self, keep: &Path) {
        let deployed = || {
            self.deployed
                .get()
                .map_or(Some(HashSet::new()), |deployed| deployed())
        };
        eviction::trim_beside(&self.folder, self.bytes_max, keep, deployed);
    }
}

/// Maps a file that [`AotCache::open`] has verified.
fn map_component(engine: &Engine, file: &File) -> Result<Component, Unusable> {
    // SAFETY: `deserialize_file` requires a file that wasmtime's compiler produced, and that does not change while
    // the component is loaded.
    // - The file's MAC requires the host's key. `seal` creates it only for the output of a compiler, or for a copy from the shared
    //   cache, which has its own authentication.
    // - The path refers to the verified descriptor, so renaming another file into place has no effect.
    // - Only this user can write to the folder, and the host replaces entries by renaming, never in place.
    //
    // On a wasmtime upgrade, recheck the function's contract, and that it still rejects code of other versions and
    // settings with an error.
    unsafe { Component::deserialize_file(&engine.wasmtime(), platform::path_of_open_file(file)) }
        .map_err(Unusable::Stale)
}

/// Removes a file that must not be run, and returns the result of the lookup.
fn discard(path: &Path, unusable: &Unusable) -> CacheResult {
    let (result, reason) = match unusable {
        Unusable::Unreadable(error) => match error.kind() {
            io::ErrorKind::NotFound => return CacheResult::Miss,
            io::ErrorKind::InvalidData => (CacheResult::Corrupt, "the file failed its integrity check"),
            _ => (CacheResult::Corrupt, "the file can't be read"),
        },
        Unusable::Stale(_) => (
            CacheResult::Stale,
            "the file was compiled by another build of Weft or for another processor",
        ),
    };

    tracing::warn!(path = %path.display(), reason, "cached machine code is invalid: recompiling");
    remove(path);
    remove(&mac_path(path));
    result
}

fn file_name(key: Digest) -> String {
    format!("{}.cwasm", key.to_hex())
}

/// The temporary name of a file that is being written.
fn beside(path: &Path) -> PathBuf {
    path.with_extension(format!("{}.new", std::process::id()))
}

/// The file of the template, if `path` is a memory module.
fn template_of(path: &Path) -> Option<PathBuf> {
    let index = Index::of(&File::open(path).ok()?)?;
    Some(path.with_file_name(file_name(index.template)))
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
    Ok(mac_of_code(key, path, code)? == stored.trim())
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
    use super::*;

    #[test]
    fn mac_covers_the_key_the_name_and_the_code() {
        let name = Path::new("a.cwasm");

        let stored = mac_of_code(&[1; 32], name, &b"code"[..]).unwrap();

        let accepts = |key, name, code: &str| {
            is_authentic(&[key; 32], Path::new(name), code.as_bytes(), &stored).unwrap()
        };
        assert!(accepts(1, "a.cwasm", "code"));
        assert!(!accepts(2, "a.cwasm", "code"));
        assert!(!accepts(1, "b.cwasm", "code"));
        assert!(!accepts(1, "a.cwasm", "coda"));
    }
}
