//! Stores components by digest, and manages which components are loaded.
//!
//! A deployed component is compiled and described once. Its machine code is mapped at its first call (see
//! [`self::lazy`]), and unloaded after a long idle time or when too many components are loaded. Actors with the same
//! component share it. This module must not know actors.
//!
//! [`stored`] decides which artifacts stay on disk, [`exchange`] transfers components between hosts, as a [`patch`] if it can, and [`files`]
//! unpacks the files of actors. [`preinitialized`] provides the components of actors with `preinitialize`, [`started`]
//! keeps the state of actors after their start-up, and [`prepare`] compiles components before calls need them.
//!
//! Each `<sha256>.wasm` has its [`Description`] in `<sha256>.json`. That file begins with an authentication code that
//! only this host can create, because the types in the description decide which links are accepted.

mod descriptions;
mod exchange;
pub mod files;
pub mod lazy;
pub mod patch;
mod preinitialized;
pub mod prepare;
pub mod started;
mod stored;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use std::{fs, io};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;
use weft_capabilities::error_chain;
use weft_engine::component::aot::authenticate;
use weft_engine::component::description::Description;
use weft_engine::component::{ComponentBytes, ComponentError};
use weft_engine::digest::{Digest, hex};
use weft_engine::engine::Engine;
use weft_engine::system::SystemFacts;
use weft_observability::metrics::Eviction;
use weft_observability::trace::step::traced;
use weft_observability::{HostMetrics, step};
use weft_os::files::write_whole;

use self::exchange::Patches;
use self::lazy::{LazyComponent, Loaded};
use self::prepare::{DeployedActors, Preparations};
use self::started::Images;
pub use self::stored::{Artifact, BYTES_MAX, Pins};
use crate::loader::{LoadedComponent, Loader};

/// The most components that are loaded at once, if the kernel's limits allow it. Each component needs one or two open files, and
/// about four of the memory mappings that the pool leaves free.
const LOADED_MAX: usize = 1_024;
/// Loaded components can use the open-file limit divided by this number. Connections need most of the rest.
const OPEN_FILES_SHARE: u64 = 8;
/// The images of start-ups can use the host's memory divided by this number. Guests need most of the rest.
const IMAGES_SHARE: u64 = 8;
/// The bytes for images on a system that does not report its memory.
const IMAGES_LEN_DEFAULT: u64 = 512 << 20;
/// The longest interval between checks for idle components, which is also the precision of the time of last use.
const TICK_MAX: Duration = Duration::from_secs(1);
/// How many unused digests can accumulate before the list is cleaned, which requires a full scan.
const SLOTS_SLACK: usize = 256;

/// How long a caller waits for another host to send a component. The fetch continues after that, and the caller
/// retries.
const FETCH_WAIT: Duration = Duration::from_secs(2);

/// Fetching a component from another host failed.
pub type FetchFailure = Box<dyn std::error::Error + Send + Sync>;

/// Fetches components from other hosts.
pub trait Fetch: Send + Sync + 'static {
    /// Ensures that the component is stored on this host. Dropping the future stops the wait, but not the fetch.
    fn fetch(&self, digest: Digest) -> BoxFuture<'static, Result<(), FetchFailure>>;

    /// Asks for the description of a component, and waits only briefly. Returns `None` if no host sends it.
    fn describe(&self, _: Digest) -> BoxFuture<'_, Option<Description>> {
        Box::pin(std::future::ready(None))
    }
}

/// How long components stay loaded.
#[derive(Debug, Clone, Copy)]
pub struct Residency {
    /// A component is unloaded after it has not been called for this long.
    pub idle: Duration,
    /// The most components that are loaded at once. Beyond that, the least recently called component is unloaded.
    pub loaded_max: usize,
    /// The most bytes that the images of start-ups occupy together.
    pub images_len_max: u64,
}

impl Residency {
    /// The default idle time. Loading takes less than a millisecond, which does not matter for rarer calls.
    pub const IDLE: Duration = Duration::from_secs(600);

    /// Allows as many loaded components as the system's limits in `facts` permit.
    pub fn of(facts: &SystemFacts, idle: Duration) -> Self {
        let files = facts.open_files.unwrap_or(u64::MAX) / OPEN_FILES_SHARE;
        Self {
            idle,
            loaded_max: usize::try_from(files).map_or(LOADED_MAX, |files| files.clamp(1, LOADED_MAX)),
            images_len_max: facts
                .memory
                .map_or(IMAGES_LEN_DEFAULT, |memory| memory / IMAGES_SHARE),
        }
    }

    fn tick(&self) -> Duration {
        (self.idle / 4).clamp(Duration::from_millis(10), TICK_MAX)
    }
}

/// The components of a host.
pub struct Components {
    loader: Loader,
    folder: PathBuf,
    key: [u8; 32],
    residency: Residency,
    metrics: HostMetrics,
    known: Mutex<Known>,
    descriptions: Mutex<HashMap<Digest, Arc<Description>>>,
    /// The components whose machine code is loaded. Some of them may no longer be deployed.
    loaded: Mutex<Vec<Weak<LazyComponent>>>,
    clock: Arc<AtomicU32>,
    /// Loads that calls have started.
    loads: TaskTracker,
    preparations: Preparations,
    images: Images,
    runtime: Handle,
    stop: CancellationToken,
    /// The size limit, in bytes, for stored components that no record refers to.
    bytes_max: AtomicU64,
    /// Number of components on disk, and their bytes, for metrics.
    stored: [AtomicU64; 2],
    pins: OnceLock<Box<dyn Fn() -> Pins + Send + Sync>>,
    deployed: OnceLock<Box<DeployedActors>>,
    fetch: OnceLock<Arc<dyn Fetch>>,
    patches: Patches,
    this: Weak<Self>,
}

#[derive(Default)]
struct Known {
    slots: HashMap<Digest, Arc<Slot>>,
    /// The length at which the list is cleaned.
    clean_at: usize,
}

/// A component that may be in use. The lock is held during creation, so that the component is created only once.
type Slot = tokio::sync::Mutex<Weak<LazyComponent>>;

/// A component can't be stored or found.
#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// The folder can't be written.
    #[error("failed to store the component {digest} in {}; \
             check the free disk space and the folder's permissions", path.display())]
    Write {
        /// The component.
        digest: Digest,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file's bytes don't match the digest in its name.
    #[error("the content of {} does not match its digest {digest}: delete the file, and deploy the component \
        again", path.display())]
    Damaged {
        /// The component.
        digest: Digest,
        /// The file.
        path: PathBuf,
    },
    /// The folder can't be read.
    #[error("failed to read the component folder {}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Another host has the artifact, but it exceeds the size limit of this host.
    #[error(
        "the artifact {digest} has {len} bytes, but this host accepts at most {}: restart this host with a higher \
         WEFT_MAX_ARTIFACT_SIZE",
        weft_engine::settings::artifact_len_max()
    )]
    TooLarge {
        /// The artifact.
        digest: Digest,
        /// Its size in bytes.
        len: u64,
    },
    /// The component is not on this host, and no other host has sent it.
    #[error(
        "the component {digest} is not on this host, and could not be fetched from another; `weft push` it again"
    )]
    Fetch {
        /// The component.
        digest: Digest,
        /// The cause.
        #[source]
        source: FetchFailure,
    },
    /// It is still being fetched.
    #[error("the component {0} is still being fetched from another host")]
    Fetching(Digest),
    /// The artifact is used as an actor's files, but is not a file artifact.
    #[error(
        "{0} is not an uploaded folder of files: upload a folder with `weft push FOLDER`, and use its digest"
    )]
    NoFiles(Digest),
    /// The component can't be run.
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// The host stopped during the compilation.
    #[error("the host stopped before it had compiled the component")]
    Stopping,
    /// Loading it panicked, or the host stopped meanwhile.
    #[error("loading a component was interrupted")]
    Broken(#[source] tokio::task::JoinError),
}

impl Components {
    /// Opens the component store in `folder`, and creates the folder if necessary. `key` is this host's key. Call this
    /// on the runtime that should load the components.
    ///
    /// # Errors
    /// If the folder can't be created.
    pub fn open(
        loader: Loader,
        folder: PathBuf,
        key: [u8; 32],
        residency: Residency,
        metrics: HostMetrics,
    ) -> io::Result<Arc<Self>> {
        fs::create_dir_all(&folder)?;
        stored::remove_parts(&folder)?;

        let components = Arc::new_cyclic(|this| Self {
            loader,
            folder,
            key,
            residency,
            metrics,
            known: Mutex::default(),
            descriptions: Mutex::default(),
            loaded: Mutex::default(),
            clock: Arc::default(),
            loads: TaskTracker::new(),
            preparations: Preparations::default(),
            images: Images::default(),
            runtime: Handle::current(),
            stop: CancellationToken::new(),
            bytes_max: AtomicU64::new(BYTES_MAX),
            stored: Default::default(),
            pins: OnceLock::new(),
            deployed: OnceLock::new(),
            fetch: OnceLock::new(),
            patches: Patches::default(),
            this: this.clone(),
        });

        components.recount();
        Ok(components)
    }

    /// Uses `fetch` for components that are not here, from now on.
    pub fn set_fetch(&self, fetch: Arc<dyn Fetch>) {
        // A host joins only one lattice, so this is called only once.
        let _ = self.fetch.set(fetch);
    }

    /// Whether components that are not here may be fetched from other hosts.
    pub fn fetches(&self) -> bool {
        self.fetch.get().is_some()
    }

    /// The engine that they run in.
    pub fn engine(&self) -> Arc<Engine> {
        self.loader.engine()
    }

    /// Unloads idle components until `stop`, then cancels the loads that run.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let tick = self.residency.tick();
        let idle_ticks = u32::try_from(self.residency.idle.as_nanos() / tick.as_nanos()).unwrap_or(u32::MAX);
        let mut ticks = tokio::time::interval(tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                _ = ticks.tick() => {}
            }
            self.clock.fetch_add(1, Ordering::Relaxed);
            self.patches.drop_old();
            for cold in self.all_loaded() {
                if cold.idle_ticks() > idle_ticks {
                    self.evict(&cold, Eviction::Idle);
                }
            }
        }
        self.stop.cancel();
        self.loads.close();
        self.loads.wait().await;
    }

    /// Compiles a component if necessary, and stores it. A component that cannot run is not stored.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn add(&self, component: ComponentBytes) -> Result<Arc<LazyComponent>, ArtifactError> {
        let slot = self.slot(component.digest).lock_owned().await;
        self.add_to(slot, component).await
    }

    /// Like [`Self::add`], but the compilation continues if the future is dropped, and a repeated call waits for it. `permit` is held
    /// until the compilation ends.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn add_in_task(
        self: &Arc<Self>,
        component: ComponentBytes,
        permit: impl Send + 'static,
    ) -> Result<Arc<LazyComponent>, ArtifactError> {
        let waiting = self.preparations.pushes.clone();
        let slot = self.slot(component.digest).lock_owned().await;
        let this = self.clone();
        let task = async move {
            let _held = (permit, waiting);
            this.add_to(slot, component).await
        };

        let task = self
            .stop
            .clone()
            .run_until_cancelled_owned(task.in_current_span());
        let added = self.loads.spawn_on(task, &self.runtime).await;
        added
            .map_err(ArtifactError::Broken)?
            .ok_or(ArtifactError::Stopping)?
    }

    /// Waits until no task compiles the component `digest`.
    pub async fn wait_for_compilation(&self, digest: Digest) {
        let _waiting = self.preparations.pushes.clone();
        drop(self.slot(digest).lock_owned().await);
    }

    async fn add_to(
        &self,
        mut slot: OwnedMutexGuard<Weak<LazyComponent>>,
        component: ComponentBytes,
    ) -> Result<Arc<LazyComponent>, ArtifactError> {
        let digest = component.digest;
        let found = match self.find(&slot, digest) {
            Some(found) if self.loader.is_compiled(digest, found.description.abi) => found,
            found => self.make(&component, found).await?,
        };
        *slot = Arc::downgrade(&found);
        let path = self.path(digest, "wasm");
        if path.exists() {
            self.touch(digest);
        } else {
            write_whole(&path, &component.bytes).map_err(|source| ArtifactError::Write {
                digest,
                path,
                source,
            })?;
            self.enforce_limit(digest);
        }
        Ok(found)
    }

    /// Returns the component with this digest. Loads it only if it has no stored description.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn get(&self, digest: Digest) -> Result<Arc<LazyComponent>, ArtifactError> {
        let slot = self.slot(digest);
        let mut slot = slot.lock().await;
        let found = match self.find(&slot, digest) {
            Some(found) => found,
            None => self.make(&self.bytes_of(digest).await?, None).await?,
        };
        *slot = Arc::downgrade(&found);
        Ok(found)
    }

    /// Like [`Self::get`], but also compiles a component whose machine code was evicted, or belongs to another engine.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn compiled(&self, digest: Digest) -> Result<Arc<LazyComponent>, ArtifactError> {
        let found = self.get(digest).await?;

        let _locked = self.slot(digest).lock_owned().await;
        if self.loader.is_compiled(digest, found.description.abi) {
            return Ok(found);
        }
        Ok(self.make(&self.bytes_of(digest).await?, Some(found)).await?)
    }

    /// Whether the component is stored here.
    pub fn has(&self, digest: Digest) -> bool {
        self.path(digest, "wasm").exists()
    }

    /// Number of loaded components.
    pub fn loaded_len(&self) -> usize {
        self.all_loaded().len()
    }

    /// The number of loaded templates, each of which serves all components with the same code.
    pub fn templates_len(&self) -> usize {
        self.loader.cache().templates_len()
    }

    /// The most components that are loaded at once.
    pub fn loaded_max(&self) -> usize {
        self.residency.loaded_max
    }

    /// Returns the component if it is in use, or else creates it from its stored description.
    fn find(&self, slot: &Weak<LazyComponent>, digest: Digest) -> Option<Arc<LazyComponent>> {
        slot.upgrade().or_else(|| {
            let description = self.described(digest)?;
            Some(Arc::new(self.lazy(digest, description)))
        })
    }

    fn lazy(&self, digest: Digest, description: Description) -> LazyComponent {
        LazyComponent::new(digest, description, self.this.clone(), self.clock.clone())
    }

    /// Loads a component, compiling it if necessary, and describes it.
    async fn make(
        &self,
        component: &ComponentBytes,
        found: Option<Arc<LazyComponent>>,
    ) -> Result<Arc<LazyComponent>, ComponentError> {
        let loaded = self.loader.load(component).await;
        self.metrics.component_load(loaded.is_ok());
        let loaded = loaded?;
        let made = match found {
            Some(found) => found,
            None => {
                let description = loaded.describe(&component.bytes);
                if let Err(error) = self.write_description(component.digest, &description) {
                    tracing::warn!(component = %component.digest, error = error_chain(&error), "failed to cache a \
                        component's metadata: the host will load the component at its next start to regenerate the \
                        metadata");
                }
                Arc::new(self.lazy(component.digest, description))
            }
        };
        self.put(&made, Arc::new(loaded));
        Ok(made)
    }

    /// Runs a load that calls wait for; `done` gets its result, unless the host stops.
    pub(crate) fn spawn(
        &self,
        load: impl Future<Output = Loaded> + Send + 'static,
        done: impl FnOnce(Loaded) + Send + 'static,
    ) {
        let stop = self.stop.clone();
        let task = async move {
            if let Some(loaded) = stop.run_until_cancelled(load).await {
                done(loaded);
            }
        };
        self.loads.spawn_on(task, &self.runtime);
    }

    /// Loads a component that has a description, from its machine code if that is cached.
    pub(crate) async fn load(self: Arc<Self>, component: Arc<LazyComponent>) -> Loaded {
        let loaded = match (&component.preinitialized, &component.started) {
            (Some(inputs), _) => self.load_preinitialized(&component, inputs).await,
            (None, Some(started)) => self.load_started(&component, started).await,
            (None, None) => self.load_described(&component).await,
        };
        self.metrics.component_load(loaded.is_ok());
        let loaded = Arc::new(loaded.map_err(|error| error_chain(&error))?);
        self.put(&component, loaded.clone());
        if component.started.is_some() {
            self.make_room(&component);
        }
        Ok(loaded)
    }

    async fn load_described(
        self: &Arc<Self>,
        component: &Arc<LazyComponent>,
    ) -> Result<LoadedComponent, ArtifactError> {
        let this = self.clone();
        let wanted = component.clone();
        let read = tokio::task::spawn_blocking(move || {
            match this
                .loader
                .load_cached(wanted.digest, wanted.digest, &wanted.description)?
            {
                Some(loaded) => Ok(Ok(loaded)),
                None => Ok(Err(this.read(wanted.digest))),
            }
        });
        match read.await {
            Ok(Ok(Ok(loaded))) => Ok(loaded),
            // The machine code was evicted from the cache, or belongs to another engine.
            Ok(Ok(Err(Ok(bytes)))) => Ok(self.loader.load(&bytes).await?),
            Ok(Ok(Err(Err(error)))) => {
                let bytes = self.fetched(component.digest, error).await?;
                Ok(self.loader.load(&bytes).await?)
            }
            Ok(Err(error)) => Err(error),
            Err(error) => Err(ArtifactError::Broken(error)),
        }
    }

    fn put(&self, component: &Arc<LazyComponent>, loaded: Arc<LoadedComponent>) {
        component.put(loaded);
        {
            let mut all = self.loaded.lock();
            let known = all.iter().any(|other| other.as_ptr() == Arc::as_ptr(component));
            if !known {
                all.push(Arc::downgrade(component));
            }
        }
        let mut all = self.all_loaded();
        while all.len() > self.residency.loaded_max {
            // The list is in load order, so a tie unloads the component that was loaded first.
            let coldest = (0..all.len())
                .filter(|at| !Arc::ptr_eq(&all[*at], component))
                .max_by_key(|at| (all[*at].idle_ticks(), std::cmp::Reverse(*at)));
            let Some(coldest) = coldest else { return };
            let coldest = all.remove(coldest);
            self.evict(&coldest, Eviction::Bound);
        }
    }

    fn evict(&self, component: &Arc<LazyComponent>, why: Eviction) -> Option<Arc<LoadedComponent>> {
        let evicted = component.evict()?;
        self.metrics.component_evicted(why);
        tracing::debug!(component = %component.digest, reason = why.as_str(), "unloaded the machine code of a component");
        Some(evicted)
    }

    /// Returns the loaded components, and removes all other entries from the list.
    fn all_loaded(&self) -> Vec<Arc<LazyComponent>> {
        let mut all = self.loaded.lock();
        let mut loaded = Vec::with_capacity(all.len());
        all.retain(|component| {
            let component = component.upgrade().filter(|component| component.is_loaded());
            let is_loaded = component.is_some();
            loaded.extend(component);
            is_loaded
        });
        loaded
    }

    fn lock_known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    fn slot(&self, digest: Digest) -> Arc<Slot> {
        let mut known = self.lock_known();
        if known.slots.len() >= known.clean_at {
            // Slots whose component is neither in use nor being created are not needed.
            known.slots.retain(|_, slot| {
                Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|made| made.strong_count() > 0)
            });
            known.clean_at = known.slots.len() * 2 + SLOTS_SLACK;
        }
        known.slots.entry(digest).or_default().clone()
    }

    /// The component's bytes, fetched from another host if they are missing here or damaged.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn bytes_of(&self, digest: Digest) -> Result<ComponentBytes, ArtifactError> {
        match self.read(digest) {
            Ok(bytes) => {
                self.touch(digest);
                Ok(bytes)
            }
            Err(error) => self.fetched(digest, error).await,
        }
    }

    /// Fetches a component from another host, after reading it locally failed with `why`.
    async fn fetched(&self, digest: Digest, why: ArtifactError) -> Result<ComponentBytes, ArtifactError> {
        let damaged = matches!(why, ArtifactError::Damaged { .. });
        let fetch = self.fetch.get().filter(|_| damaged || !self.has(digest));
        let Some(fetch) = fetch else { return Err(why) };
        if damaged {
            tracing::error!(component = %digest, "a component is damaged on this host's disk: fetching it again; check the disk");
            self.remove(digest);
        }
        let fetched = async {
            match tokio::time::timeout(FETCH_WAIT, fetch.fetch(digest)).await {
                Ok(Ok(())) => self.read(digest),
                Ok(Err(source)) => Err(exchange::fetch_error(digest, source)),
                Err(_) => Err(ArtifactError::Fetching(digest)),
            }
        };
        traced(step!("fetch artifact", weft.component = %digest), fetched).await
    }

    fn read(&self, digest: Digest) -> Result<ComponentBytes, ArtifactError> {
        let path = self.path(digest, "wasm");
        let component = ComponentBytes::read(&path)?;
        if component.digest != digest {
            return Err(ArtifactError::Damaged { digest, path });
        }
        Ok(component)
    }

    /// Returns a component's stored description, if this host wrote it and it is still current.
    fn described(&self, digest: Digest) -> Option<Description> {
        let path = self.path(digest, "json");
        let text = fs::read_to_string(&path).ok()?;
        let (code, text) = text.split_once('\n')?;
        if authenticate(&self.key, &path, &mut text.as_bytes()).is_ok_and(|own| hex(&own) == code) {
            let description: Description = serde_json::from_str(text).ok()?;
            return description.is_current().then_some(description);
        }
        tracing::warn!(path = %path.display(), "a component's cached metadata failed its integrity check: regenerating \
            the metadata");
        None
    }

    fn write_description(&self, digest: Digest, description: &Description) -> io::Result<()> {
        let path = self.path(digest, "json");
        let text = serde_json::to_string(description)?;
        let code = authenticate(&self.key, &path, &mut text.as_bytes())?;
        write_whole(&path, format!("{}\n{text}", hex(&code)).as_bytes())
    }

    fn path(&self, digest: Digest, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", digest.to_hex()))
    }
}
