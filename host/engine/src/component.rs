//! Reads, checks, describes and compiles component files, without running them.
//!
//! - [`aot`] caches machine code, and [`shared`] shares it between the hosts of one user.
//! - [`compile`] generates machine code in a child process, after [`rewrite`] has made the component restorable.
//! - `split` separates the code of a component from its [`memory_module`], so that apps share machine code.
//! - `template` reuses the machine code of a component that is not split, if it differs only in its data.
//! - [`preinitialize`] is the exception that runs a component: it saves the state after the component's initialization.
//! - [`start_up`] keeps the memory that an actor's start-up has left.
//! - [`description`] stores the imports and exports of a component that is not loaded.
//! - [`inspect`] produces the output of `weft inspect`.
//!
//! This module must not know actors or HTTP routes.

pub(crate) mod abi;
pub mod aot;
pub mod compile;
pub mod description;
pub mod exported;
mod functions;
pub mod imports;
pub mod inspect;
pub mod memory_module;
pub mod missed_variables;
pub mod preinitialize;
pub mod rewrite;
pub mod shared;
pub mod signature;
mod slots;
mod split;
pub mod start_up;
mod template;
mod unused;
pub mod wit;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use self::aot::AotError;
use self::compile::CompileError;
use self::inspect::Unlinked;
use crate::digest::Digest;
use crate::engine::EngineError;
use crate::settings::artifact_len_max;

/// The most modules and components within a component. wasmtime accepts 1,000, and the rewrite adds some.
pub const PARTS_MAX: usize = 900;

/// Converts wasmparser's offsets to indices. They fit, because the parsed bytes are in memory.
pub(crate) fn indices(offsets: std::ops::Range<u64>) -> std::ops::Range<usize> {
    offsets.start as usize..offsets.end as usize
}

/// Why a component cannot run on this host. Each message names the file and a remedy.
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
    /// The file is larger than [`artifact_len_max`].
    #[error("{} has {len} bytes or more, but a component is limited to {} bytes; strip its debug information, for \
             example with `wasm-tools strip`, or raise WEFT_MAX_ARTIFACT_SIZE", path.display(), artifact_len_max())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size in bytes.
        len: u64,
    },
    /// The component contains more than [`PARTS_MAX`] modules and components.
    #[error("{} contains more than {PARTS_MAX} modules and components: compose fewer, and link the others as actors", path.display())]
    TooManyParts {
        /// The file.
        path: PathBuf,
    },
    /// The file is not WebAssembly at all.
    #[error("{} is not a WebAssembly component: it starts with {found}, expected the bytes 00 61 73 6d 0d 00 01 00", path.display())]
    NotWasm {
        /// The file.
        path: PathBuf,
        /// The first bytes of the file.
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
        /// The validator's message.
        reason: String,
        /// The position in the file.
        offset: usize,
    },
    /// It uses a feature of WebAssembly that is disabled.
    #[error("{} uses a WebAssembly feature that is disabled in Weft: {reason}; build it without that \
        feature", path.display())]
    Feature {
        /// The file.
        path: PathBuf,
        /// The validator's message.
        reason: String,
    },
    /// The component has imports that this host does not provide.
    #[error("{} has imports that this host does not provide: {}; \
             `weft inspect` lists all of its imports", path.display(), unlinked_list(.imports))]
    Unlinked {
        /// The file.
        path: PathBuf,
        /// The unresolved imports.
        imports: Vec<Unlinked>,
    },
    /// Getting its machine code failed.
    #[error("failed to compile or load the machine code of {}", path.display())]
    Aot {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: AotError,
    },
    /// The initialization that `preinitialize` asks for failed.
    #[error("the actor could not be preinitialized: {0}")]
    Preinitialize(String),
    /// wasmtime rejects the component, for example because it needs more tables than a slot has.
    #[error("the WebAssembly engine rejected the component {}", path.display())]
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
    #[error("the component {digest} does not match its cached metadata; remove {}.json from the host's component \
        folder and restart the host", .digest.to_hex())]
    Misdescribed {
        /// The component.
        digest: Digest,
    },
}

impl ComponentError {
    /// Whether the machine caused the error, by not granting the resources to compile, and the component is not at
    /// fault.
    pub fn is_host_error(&self) -> bool {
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
#[derive(Debug, Clone)]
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
        if metadata.len() <= artifact_len_max() {
            let read = file.take(artifact_len_max() + 1).read_to_end(&mut bytes);
            read.map_err(failed)?;
        }
        let len = metadata.len().max(bytes.len() as u64);
        if len > artifact_len_max() {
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

    /// Checks the limits on a new component, before anything costly is done with it. Stored components are exempt.
    ///
    /// # Errors
    /// [`ComponentError::TooManyParts`].
    pub fn within_limits(self) -> Result<Self, ComponentError> {
        use wasmparser::Payload::{ComponentSection, ModuleSection};
        let payloads = wasmparser::Parser::new(0)
            .parse_all(&self.bytes)
            .map_while(Result::ok);
        let mut parts =
            payloads.filter(|payload| matches!(payload, ModuleSection { .. } | ComponentSection { .. }));
        if parts.nth(PARTS_MAX).is_some() {
            return Err(ComponentError::TooManyParts {
                path: self.path.clone(),
            });
        }
        drop(parts);
        Ok(self)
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
        let path = self.path.clone();
        let reason = error.message().to_owned();
        Err(if check(wasmparser::WasmFeatures::all()).is_ok() {
            ComponentError::Feature { path, reason }
        } else {
            ComponentError::Invalid {
                path,
                reason,
                offset: error.offset() as usize,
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
        if imports.is_empty() {
            Ok(())
        } else {
            Err(ComponentError::Unlinked {
                path: self.path.clone(),
                imports,
            })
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
