//! Components: from their bytes to something that can be instantiated.
//!
//! Owns reading, checking and loading a component. It must not know actors or HTTP routes. See [`aot`] for the cache of
//! machine code, [`compile`] for the child process that generates it, [`shared`] for what hosts of one user share,
//! [`description`] for what is known of a component that is not loaded, [`lazy`] for when it is loaded, [`inspect`] for
//! what `weft inspect` shows, [`rewrite`] for what is changed before it is compiled.

pub mod abi;
pub mod aot;
pub mod compile;
pub mod description;
mod functions;
pub mod imports;
pub mod inspect;
pub mod lazy;
pub mod rewrite;
pub mod shared;
mod wit;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use wasmtime::component::{Component, ComponentExportIndex, InstancePre, Linker};
use wasmtime_wasi_http::p2::bindings::ProxyIndices;
use weft_observability::HostMetrics;

use crate::admission::PoolSlots;
use crate::digest::Digest;
use crate::engine::{Engine, EngineError};
use crate::restore::Restorable;
use crate::store::InstanceState;
use crate::value::wire::LazySignature;
use crate::{bindings, call};
use abi::Abi;
use aot::{AotCache, AotError};
use compile::CompileError;
use description::Description;
use imports::{ActorImport, actor_imports, exported_functions, exported_interfaces};
use inspect::Unlinked;

/// Components above this size are refused: they would take minutes to compile (0.6 to 1.2 s per MB).
pub const COMPONENT_LEN_MAX: u64 = 256 << 20;

/// Why a component can't run here. Every text names the file and what to do.
#[derive(Debug, thiserror::Error)]
pub enum ComponentError {
    /// The file can't be read.
    #[error("failed to read the component {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file is larger than [`COMPONENT_LEN_MAX`].
    #[error("{} has {len} bytes or more, and a component may have {COMPONENT_LEN_MAX}; strip its debug information, for example with `wasm-tools strip`", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size in bytes.
        len: u64,
    },
    /// The file is not WebAssembly at all.
    #[error("{} is not a WebAssembly component: it starts with {found}, expected the bytes 00 61 73 6d 0d 00 01 00", path.display())]
    NotWasm {
        /// The file.
        path: PathBuf,
        /// What it starts with.
        found: String,
    },
    /// A core module instead of a component.
    #[error("{} is a core WebAssembly module, not a component; build it for the target wasm32-wasip2, or wrap it with `wasm-tools component new`", path.display())]
    CoreModule {
        /// The file.
        path: PathBuf,
    },
    /// Not valid, for example truncated.
    #[error("{} is not a valid component: {reason} (at byte {offset}); it may be cut short or damaged: build or fetch it again", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What the validator says.
        reason: String,
        /// The position in the file.
        offset: usize,
    },
    /// It uses a feature of WebAssembly that is disabled.
    #[error("{} uses a feature of WebAssembly that is disabled here: {reason}; build it without", path.display())]
    Feature {
        /// The file.
        path: PathBuf,
        /// What the validator says.
        reason: String,
    },
    /// It has imports that nothing here provides.
    #[error("{} imports what nothing here provides: {}; `weft inspect` lists all that it needs", path.display(), unlinked_list(.imports))]
    Unlinked {
        /// The file.
        path: PathBuf,
        /// The unresolved imports.
        imports: Vec<Unlinked>,
    },
    /// Getting its machine code failed.
    #[error("failed to get the machine code of {}", path.display())]
    Aot {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: AotError,
    },
    /// wasmtime refuses it, for example because it needs more tables than a slot has.
    #[error("{} can't be run here", path.display())]
    Refused {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: wasmtime::Error,
    },
    /// The engine that it needs can't be created.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Its stored description does not match it.
    #[error("the component {digest} does not match its stored description; remove {}.json from the folder of components and restart the host", .digest.to_hex())]
    Misdescribed {
        /// The component.
        digest: Digest,
    },
}

impl ComponentError {
    /// Whether the machine is at fault and not the component: it did not grant what is needed to compile it.
    pub fn is_the_machines(&self) -> bool {
        let Self::Aot { source, .. } = self else {
            return matches!(self, Self::Engine(_));
        };
        match source {
            AotError::Compile(error) => {
                matches!(error, CompileError::Process { .. } | CompileError::Failed(_))
            }
            AotError::Io { .. } => true,
            AotError::Load(_) => false,
        }
    }
}

fn unlinked_list(imports: &[Unlinked]) -> String {
    imports
        .iter()
        .map(|import| import.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

/// A component that was read, but not compiled.
#[derive(Debug)]
pub struct ComponentBytes {
    /// Where it was read from.
    pub path: PathBuf,
    /// All of its bytes.
    pub bytes: Vec<u8>,
    /// The digest of the bytes.
    pub digest: Digest,
}

impl ComponentBytes {
    /// Reads a file and checks its header. [`validate`](Self::validate) and compiling check the rest.
    ///
    /// # Errors
    /// [`ComponentError::Read`], [`TooLarge`](ComponentError::TooLarge), [`NotWasm`](ComponentError::NotWasm) or
    /// [`CoreModule`](ComponentError::CoreModule).
    pub fn read(path: &Path) -> Result<Self, ComponentError> {
        let failed = |source| ComponentError::Read {
            path: path.to_owned(),
            source,
        };
        let file = std::fs::File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if metadata.is_dir() {
            return Err(failed(std::io::Error::from(std::io::ErrorKind::IsADirectory)));
        }
        let mut bytes = Vec::new();
        // A device or a pipe has no length, and may never end.
        if metadata.len() <= COMPONENT_LEN_MAX {
            let read = file.take(COMPONENT_LEN_MAX + 1).read_to_end(&mut bytes);
            read.map_err(failed)?;
        }
        let len = metadata.len().max(bytes.len() as u64);
        if len > COMPONENT_LEN_MAX {
            return Err(ComponentError::TooLarge {
                path: path.to_owned(),
                len,
            });
        }
        check_header(path, &bytes)?;
        let digest = Digest::of(&bytes);
        Ok(Self {
            path: path.to_owned(),
            bytes,
            digest,
        })
    }

    /// Validates all bytes, which takes some milliseconds per megabyte.
    ///
    /// # Errors
    /// [`ComponentError::Feature`], or [`Invalid`](ComponentError::Invalid) with
    /// the position of the first fault.
    pub fn validate(&self) -> Result<(), ComponentError> {
        let check = |features| {
            let mut validator = wasmparser::Validator::new_with_features(features);
            validator.validate_all(&self.bytes).map(drop)
        };
        let Err(error) = check(inspect::FEATURES) else {
            return Ok(());
        };
        let (path, reason) = (self.path.clone(), error.message().to_owned());
        Err(if check(wasmparser::WasmFeatures::all()).is_ok() {
            ComponentError::Feature { path, reason }
        } else {
            ComponentError::Invalid {
                path,
                reason,
                offset: error.offset(),
            }
        })
    }

    /// Checks that this host provides all of its imports, as far as its bytes show them.
    ///
    /// # Errors
    /// [`ComponentError::Unlinked`]
    pub fn check_imports(&self) -> Result<(), ComponentError> {
        let inspection = inspect::inspect(self).ok();
        let imports: Vec<_> = inspection.iter().flat_map(inspect::Inspection::missing).collect();
        match imports.is_empty() {
            true => Ok(()),
            false => Err(ComponentError::Unlinked {
                path: self.path.clone(),
                imports,
            }),
        }
    }
}

fn check_header(path: &Path, bytes: &[u8]) -> Result<(), ComponentError> {
    let path = || path.to_owned();
    if wasmparser::Parser::is_component(bytes) {
        Ok(())
    } else if wasmparser::Parser::is_core_wasm(bytes) {
        Err(ComponentError::CoreModule { path: path() })
    } else if bytes.is_empty() {
        Err(ComponentError::NotWasm {
            path: path(),
            found: "nothing".to_owned(),
        })
    } else {
        let found = bytes
            .iter()
            .take(8)
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .join(" ");
        Err(ComponentError::NotWasm { path: path(), found })
    }
}

/// A component with all imports resolved, which can be instantiated any number of times.
pub struct LoadedComponent {
    /// The digest of its bytes.
    pub digest: Digest,
    /// Differs between loads, also of the same bytes.
    pub(crate) id: u64,
    /// How its instances are restored, if they can be.
    pub(crate) restorable: Option<Arc<Restorable>>,
    /// The component with its imports resolved.
    pub pre: InstancePre<InstanceState>,
    /// Its `wasi:http/incoming-handler`, the export looked up once, if it has one.
    pub http: Option<ProxyIndices>,
    /// The function of its `wasi:http/handler`, which is preferred.
    pub service: Option<ComponentExportIndex>,
    /// Which engine runs it.
    pub abi: Abi,
    /// The functions of all the interfaces that it exports, in the order of its description.
    pub functions: Vec<ComponentExportIndex>,
    /// Their types, in the same order.
    signatures: Vec<Arc<LazySignature>>,
    /// Its imports from other actors.
    imports: Vec<ActorImport>,
}

impl LoadedComponent {
    /// Describes its imports and exports; `len` is the size of its wasm in bytes.
    pub fn describe(&self, len: usize) -> Description {
        Description::of(
            self.pre.component(),
            &self.imports,
            self.serves_http(),
            self.abi,
            len,
        )
    }

    fn serves_http(&self) -> bool {
        self.http.is_some() || self.service.is_some()
    }

    /// The types of an exported function, by its position in [`functions`](Self::functions).
    pub fn signature(&self, position: usize) -> Option<Arc<LazySignature>> {
        self.signatures.get(position).cloned()
    }

    /// Whether links that were made from `description` are valid for it. Types are compared again at the call.
    fn fits(&self, description: &Description) -> bool {
        let functions = description.exports.iter().map(|export| export.functions.len());
        let imports = std::iter::zip(&self.imports, &description.actor_imports).all(|(own, described)| {
            own.interface == described.interface
                && own
                    .functions
                    .iter()
                    .map(|function| &function.name)
                    .eq(described.functions.iter().map(|function| &function.name))
        });
        imports
            && self.imports.len() == description.actor_imports.len()
            && self.functions.len() == functions.sum::<usize>()
            && self.serves_http() == description.http
    }
}

/// Loads components into an engine: from the cache, or by compiling first.
pub struct Loader {
    target: ArcSwap<Target>,
    cache: AotCache,
    metrics: HostMetrics,
    slots: Option<PoolSlots>,
}

/// What components are loaded into.
struct Target {
    engine: Arc<Engine>,
    linker: Linker<InstanceState>,
    for_async: Mutex<Option<Arc<Target>>>,
}

impl Target {
    fn new(engine: Arc<Engine>, linker: Linker<InstanceState>) -> Arc<Self> {
        Arc::new(Self {
            engine,
            linker,
            for_async: Mutex::default(),
        })
    }
}

impl Loader {
    /// A loader that resolves imports with `linker` and stores machine code in `cache`.
    pub fn new(
        engine: Arc<Engine>,
        linker: Linker<InstanceState>,
        cache: AotCache,
        metrics: HostMetrics,
    ) -> Self {
        Self {
            target: ArcSwap::new(Target::new(engine, linker)),
            slots: None,
            cache,
            metrics,
        }
    }

    /// Has `slots` reduced if the second engine takes mappings that they need.
    pub fn with_slots(self, slots: PoolSlots) -> Self {
        Self {
            slots: Some(slots),
            ..self
        }
    }

    /// What components of `abi` are loaded into. Creating the second engine takes some milliseconds.
    fn target(&self, abi: Abi) -> Result<Arc<Target>, ComponentError> {
        let first = self.target.load_full();
        if abi == Abi::Sync {
            return Ok(first);
        }
        let mut second = first.for_async.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(second) = &*second {
            return Ok(second.clone());
        }
        let engine = first.engine.for_async()?;
        let linker = bindings::async_linker(engine).map_err(EngineError::from)?;
        if let Some(slots) = &self.slots {
            slots.shrink_to(first.engine.slots());
        }
        tracing::info!(
            slots = engine.slots(),
            slots_in_all = first.engine.slots(),
            "created the engine for WASI 0.3"
        );
        Ok(second.insert(Target::new(engine.clone(), linker)).clone())
    }

    /// The engine that components are loaded into.
    pub fn engine(&self) -> Arc<Engine> {
        self.target.load().engine.clone()
    }

    /// Loads components into `engine` from now on, with imports that `linker` resolves. It needs the same settings as
    /// the previous engine, since it runs the same machine code.
    pub fn replace(&self, engine: Arc<Engine>, linker: Linker<InstanceState>) {
        self.target.store(Target::new(engine, linker));
    }

    /// Whether there is machine code of the component for this engine. It is checked when it is loaded.
    pub(crate) fn is_compiled(&self, digest: Digest, abi: Abi) -> bool {
        self.target(abi)
            .is_ok_and(|target| self.cache.has(&target.engine, digest))
    }

    /// Loads a component: compiles it in a child process unless the cache has it, maps its machine code, resolves its
    /// imports.
    ///
    /// # Errors
    /// Any [`ComponentError`]. Nothing that runs is affected.
    pub async fn load(&self, component: &ComponentBytes) -> Result<LoadedComponent, ComponentError> {
        let started = std::time::Instant::now();
        let abi = Abi::of(&component.bytes);
        if abi == Abi::Async {
            // An invalid component must not cost the host a second engine.
            component.validate()?;
        }
        let target = self.target(abi)?;
        let loaded = match self.cache.get(&target.engine, component).await {
            Ok(loaded) => loaded,
            Err(source) => {
                // The validator's error says more than that of a failed compilation.
                component.validate()?;
                return Err(ComponentError::Aot {
                    path: component.path.clone(),
                    source,
                });
            }
        };
        let loaded = self.link(&target, abi, component.digest, &component.path, loaded)?;
        self.metrics.component_loaded(started.elapsed());
        Ok(loaded)
    }

    /// Loads a component whose machine code is in the cache, and resolves its imports. Takes a few hundred
    /// microseconds, in which it reads the file. `None` if it must be [loaded](Self::load) from its bytes.
    ///
    /// # Errors
    /// If it does not match `description`, or can't be linked.
    pub(crate) fn load_cached(
        &self,
        digest: Digest,
        description: &Description,
    ) -> Result<Option<LoadedComponent>, ComponentError> {
        let started = std::time::Instant::now();
        let target = self.target(description.abi)?;
        let Some(loaded) = self.cache.cached(&target.engine, digest) else {
            return Ok(None);
        };
        let loaded = self.link(
            &target,
            description.abi,
            digest,
            Path::new(&digest.to_string()),
            loaded,
        )?;
        if !loaded.fits(description) {
            return Err(ComponentError::Misdescribed { digest });
        }
        self.metrics.component_loaded(started.elapsed());
        Ok(Some(loaded))
    }

    fn link(
        &self,
        target: &Target,
        abi: Abi,
        digest: Digest,
        path: &Path,
        component: Component,
    ) -> Result<LoadedComponent, ComponentError> {
        let imports = actor_imports(&component);
        let unlinked = inspect::unlinked(&component, &imports);
        if !unlinked.is_empty() {
            return Err(ComponentError::Unlinked {
                path: path.to_owned(),
                imports: unlinked,
            });
        }
        let refused = |source| ComponentError::Refused {
            path: path.to_owned(),
            source,
        };
        let mut linker = target.linker.clone();
        let types = component.component_type();
        bindings::add_imported(&mut linker, &types, abi).map_err(refused)?;
        for (number, import) in imports.iter().enumerate() {
            call::add_to_linker(&mut linker, number, import, &types).map_err(refused)?;
        }
        let pre = linker.instantiate_pre(&component).map_err(refused)?;
        let (functions, signatures) = exported_interfaces(&component)
            .iter()
            .flat_map(|interface| exported_functions(&component, interface))
            .map(|(_, export)| (export.index, Arc::new(LazySignature::new(export.ty))))
            .unzip();
        let service = exported_interfaces(&component)
            .iter()
            .filter(|name| inspect::handler_abi(name) == Some(Abi::Async))
            .find_map(|name| {
                let (_, export) = exported_functions(&component, name)
                    .into_iter()
                    .find(|(name, _)| name == "handle")?;
                (abi == Abi::Async).then_some(export.index)
            });
        static LOADS: AtomicU64 = AtomicU64::new(0);
        Ok(LoadedComponent {
            id: LOADS.fetch_add(1, Ordering::Relaxed),
            restorable: Restorable::of(&component),
            service,
            abi,
            digest,
            http: ProxyIndices::new(&pre).ok(),
            pre,
            functions,
            signatures,
            imports,
        })
    }
}
