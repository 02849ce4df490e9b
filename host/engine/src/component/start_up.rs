//! Joins the machine code of a component with the memory that its start-up has left.
//!
//! That memory contains secrets, so it reaches neither a compiler nor a disk. The host compiles the component's
//! [template](super::template) like any other component, and replaces the placeholder in a copy of the machine code. This module
//! must not know how a start-up runs.

use std::fs::File;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use wasmtime::component::Component;
use weft_os::platform;

use super::aot::{AotCache, AotError};
use super::compile::Source;
use super::preinitialize::handles::{self, Handle};
use super::rewrite::{PAGE_LEN, exports};
use super::template::{Placeholder, Template};
use super::{ComponentBytes, unused};
use crate::digest::Digest;
use crate::engine::Engine;

/// A memory that has grown is rounded up, so that other settings mostly need no other template. Small components compile
/// quickly, and get small steps.
const SMALL_STEP_LEN: usize = 1 << 20;
const LARGE_STEP_LEN: usize = 4 << 20;
const SMALL_MEMORY_LEN_MAX: usize = 8 << 20;

/// The export that runs the start-up of a component. Its type is `func()`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartUpExport {
    /// The component has no start-up.
    #[default]
    None,
    /// `weft-start`. Without an image, the host calls it before each invocation, and refuses its writes.
    Start,
    /// `weft-resume`. Without an image, the component runs its start-up within each invocation.
    Resume,
}

impl StartUpExport {
    /// Finds the export, unless the component lists it as [unused](super::unused).
    pub fn of(component: &[u8]) -> Self {
        let (_, unused) = unused::split(component);
        let is_exported = |kind: &Self| {
            kind.name()
                .is_some_and(|name| !unused.contains(name) && exports(component).any(|own| own == name))
        };
        [Self::Start, Self::Resume]
            .into_iter()
            .find(is_exported)
            .unwrap_or_default()
    }

    /// The name of the export.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Start => Some("weft-start"),
            Self::Resume => Some("weft-resume"),
        }
    }
}

/// The state of an instance after its start-up. Globals are not part of it.
pub struct State {
    /// The memory, as far as the guest sees it.
    pub memory: Vec<u8>,
    /// The handles that the guest has left open.
    pub handles: Vec<Handle>,
}

/// A component with a placeholder for its whole memory. It contains nothing that a start-up has computed.
pub struct ImageTemplate {
    /// The component. Its digest only names its machine code.
    pub component: ComponentBytes,
    placeholder: Placeholder,
}

impl ImageTemplate {
    /// Creates the template of `original` that has room for `state`. `memory_len_max` is the actor's limit.
    ///
    /// # Errors
    /// Returns why the state of this component cannot be saved.
    pub fn new(original: &ComponentBytes, state: &State, memory_len_max: u64) -> Result<Self, String> {
        let (component, _) = unused::split(&original.bytes);
        let component = handles::with_export(component.to_vec(), &state.handles)
            .map_err(|_| "it leaves handles open that the host cannot open again")?;

        let len = state.memory.len();
        let step = if len <= SMALL_MEMORY_LEN_MAX {
            SMALL_STEP_LEN
        } else {
            LARGE_STEP_LEN
        };
        let limit = usize::try_from(memory_len_max / PAGE_LEN * PAGE_LEN).unwrap_or(usize::MAX);
        let rounded = len.next_multiple_of(step).min(limit).max(len);
        let template = Template::of_whole_memory(
            &component,
            |initial| if len > initial { rounded } else { initial },
        )
        .ok_or("its component has a start function, or data in several modules")?;

        let placeholder = template.placeholder;
        Ok(Self {
            component: ComponentBytes {
                path: PathBuf::from(format!("the template of {}", original.digest)),
                bytes: template.component(),
                digest: Digest::of(format!("template {}", placeholder.key).as_bytes()),
            },
            placeholder,
        })
    }

    /// Compiles the template, unless `cache` already contains its machine code.
    ///
    /// # Errors
    /// If the compilation fails.
    pub async fn compile(&self, cache: &AotCache, engine: &Engine) -> Result<(), AotError> {
        let compiled = cache.get_from(engine, &self.component, Source::Template).await;
        compiled.map(drop)
    }
}

/// Machine code whose initial memory is the state after a start-up. It exists only in the host's memory.
pub struct Image {
    code: Code,
    /// The most memory that it occupies, in bytes.
    pub len: u64,
}

enum Code {
    File(File),
    /// For systems that cannot map code from a file in memory.
    Bytes(Vec<u8>),
}

impl Image {
    /// Fills the machine code of `template`, which must be in `cache`, with `memory`. This blocks for tens of milliseconds.
    ///
    /// # Errors
    /// If the machine code cannot be read, or has no placeholder.
    pub fn new(
        cache: &AotCache,
        engine: &Engine,
        template: &ImageTemplate,
        memory: &[u8],
    ) -> Result<Self, AotError> {
        let mut code = cache.read(engine, template.component.digest)?;
        template
            .placeholder
            .fill(&mut code, &[(0, memory)])
            .ok_or_else(|| {
                AotError::Load(wasmtime::format_err!(
                    "the machine code has no room for the memory"
                ))
            })?;

        let len = code.len() as u64;
        let mapped = platform::sealed_memory_file(&code).map(|file| Self {
            code: Code::File(file),
            len,
        });
        Ok(mapped
            .ok()
            .filter(|image| image.load(engine).is_ok())
            .unwrap_or(Self {
                code: Code::Bytes(code),
                len,
            }))
    }

    /// Loads the component.
    ///
    /// # Errors
    /// If the machine code cannot be mapped.
    pub fn load(&self, engine: &Engine) -> wasmtime::Result<Component> {
        // SAFETY: both functions require the output of wasmtime's compiler, and `deserialize_file` requires a file that does not
        // change. `AotCache::read` has verified the bytes with the host's key. `Placeholder::fill` has changed only the initial
        // memory, which wasmtime never interprets. The file is sealed against writes.
        unsafe {
            match &self.code {
                Code::File(file) => {
                    Component::deserialize_file(&engine.wasmtime(), platform::path_of_open_file(file))
                }
                Code::Bytes(code) => Component::deserialize(&engine.wasmtime(), code),
            }
        }
    }
}
