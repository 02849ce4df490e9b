//! Keeps the memory that the start-up of a component has left.
//!
//! That memory contains secrets, so it reaches neither a compiler nor a disk. An [`Image`] usually holds only the pages that differ from the
//! component's [memory module](super::memory_module). A load applies them to a copy of that module, in a sealed file without a name.
//! This module must not know how a start-up runs.

use std::fs::File;
use std::io;

use serde::{Deserialize, Serialize};
use wasmtime::Module;
use weft_os::files::write_with_holes;
use weft_os::platform;

use super::aot::{AotCache, Code, Parts};
use super::memory_module::Frame;
use super::preinitialize::handles::{self, Handle};
use super::rewrite::{PAGE_LEN, exports};
use super::unused;
use crate::digest::Digest;
use crate::engine::Engine;

/// The unit in which changes are kept, in bytes.
const CHANGE_LEN: usize = 4 << 10;
/// An image with more changes is kept as a whole, because a load would hold them twice. Few such images fit into a host.
const CHANGES_LEN_MAX: usize = 16 << 20;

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

    /// Whether the component has such an export, even if it is unused.
    pub(super) fn is_in(component: &[u8]) -> bool {
        exports(component).any(|name| [Self::Start.name(), Self::Resume.name()].contains(&Some(name)))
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

/// The parts of a memory that may differ from the initial memory.
#[derive(Default)]
pub struct MemoryCopy {
    /// The size of the memory, as far as the guest sees it.
    pub len: usize,
    /// The address and the bytes of each part, in ascending order. Each part consists of whole pages of the system.
    pub parts: Vec<(usize, Vec<u8>)>,
}

/// The state of an instance after its start-up. Globals are not part of it.
pub struct State {
    /// The memory.
    pub memory: MemoryCopy,
    /// The handles that the guest has left open.
    pub handles: Vec<Handle>,
}

/// Why the state after a start-up was not saved.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The component runs without a template.
    #[error("its component has a start function, or data in several modules or more than 512 MiB apart")]
    NotSplit,
    /// The template has no export for the handles.
    #[error("it leaves handles open that the host cannot open again")]
    Handles,
    /// The host lacks the machine code or other resources.
    #[error("failed to read the machine code of the component")]
    Host(#[source] wasmtime::Error),
}

/// The state of a component after its start-up. It exists only in the host's memory.
pub struct Image {
    /// The name of the module whose memory was changed.
    component: Digest,
    frame: Frame,
    contents: Contents,
    handles: Vec<Handle>,
}

enum Contents {
    Changes {
        /// The address of each change, in ascending order.
        addresses: Box<[usize]>,
        bytes: Box<[u8]>,
    },
    /// The sealed file of the module.
    Whole(File),
}

impl Image {
    /// Saves `state`, which an instance of `component` has left. This blocks for some milliseconds.
    ///
    /// # Errors
    /// [`ImageError`].
    pub fn new(
        cache: &AotCache,
        engine: &Engine,
        component: Digest,
        state: State,
    ) -> Result<Self, ImageError> {
        let parts = cache.parts(engine, component).map_err(ImageError::Host)?;
        let parts = parts.ok_or(ImageError::NotSplit)?;
        handles::any::kept(&parts.template, &state.handles).ok_or(ImageError::Handles)?;

        let frame = Frame::of_whole_memory(
            engine.report().profile,
            &parts.file,
            &parts.index,
            state.memory.len,
        );
        let frame = frame.map_err(ImageError::Host)?;
        let changes = changes(&parts, &state.memory).map_err(|error| ImageError::Host(error.into()))?;

        let is_large = changes.len() * CHANGE_LEN > CHANGES_LEN_MAX;
        let whole = is_large
            .then(|| sealed(&frame, &parts, changes.iter().copied()).ok())
            .flatten();
        let contents = match whole.filter(|file| map(&parts, file).is_ok()) {
            Some(file) => Contents::Whole(file),
            None => {
                let (addresses, pieces): (Vec<usize>, Vec<&[u8]>) = changes.into_iter().unzip();
                Contents::Changes {
                    addresses: addresses.into(),
                    bytes: pieces.concat().into(),
                }
            }
        };

        Ok(Self {
            component,
            frame,
            contents,
            handles: state.handles,
        })
    }

    /// The most bytes that it occupies while it is not loaded.
    pub fn unloaded_len(&self) -> u64 {
        let around: usize = self.frame.around.iter().map(|bytes| bytes.len()).sum();
        let contents = match &self.contents {
            Contents::Changes { addresses, bytes } => size_of_val(&**addresses) + bytes.len(),
            Contents::Whole(_) => self.frame.len(),
        };
        (around + contents) as u64
    }

    /// The most bytes that it occupies while it is loaded.
    pub fn loaded_len(&self) -> u64 {
        match self.contents {
            Contents::Changes { .. } => self.unloaded_len() + self.frame.len() as u64,
            Contents::Whole(_) => self.unloaded_len(),
        }
    }

    /// Loads the component in this state. This blocks for about a millisecond per megabyte of memory.
    ///
    /// # Errors
    /// If the cache lacks the machine code of the component, or the system lacks memory.
    pub fn load(&self, cache: &AotCache, engine: &Engine) -> wasmtime::Result<Code> {
        let parts = cache.parts(engine, self.component)?;
        let parts = parts.ok_or_else(|| wasmtime::format_err!("the component has no template"))?;
        let module = self.module(&parts)?;

        let handles = handles::any::kept(&parts.template, &self.handles).filter(|_| !self.handles.is_empty());
        let mut code = Code::of_template(parts.template, module, &self.frame.index);
        code.kept_handles = handles;
        Ok(code)
    }

    fn module(&self, parts: &Parts) -> wasmtime::Result<Module> {
        let changes = match &self.contents {
            Contents::Changes { addresses, bytes } => addresses.iter().copied().zip(bytes.chunks(CHANGE_LEN)),
            Contents::Whole(file) => return map(parts, file),
        };
        if let Ok(file) = sealed(&self.frame, parts, changes.clone())
            && let Ok(module) = map(parts, &file)
        {
            return Ok(module);
        }

        // Some systems cannot map code from a file in memory.
        let mut code = vec![0; self.frame.len()];
        assemble(&self.frame, parts, changes, |bytes, at| {
            code[at..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        })?;
        // SAFETY: as in `map`, for the same bytes.
        unsafe { Module::deserialize(parts.template.engine(), code) }
    }
}

/// Maps a file of [`sealed`].
fn map(parts: &Parts, file: &File) -> wasmtime::Result<Module> {
    // SAFETY: `deserialize_file` requires the output of wasmtime's compiler, in a file that does not change. This process has compiled the
    // frame, or has read it from a file that it had verified with the host's key. Everything else is the initial memory, which wasmtime
    // never interprets. The file is sealed against writes.
    unsafe { Module::deserialize_file(parts.template.engine(), platform::path_of_open_file(file)) }
}

/// Returns a file in memory with the module that [`assemble`] makes.
fn sealed<'c>(
    frame: &Frame,
    parts: &Parts,
    changes: impl Iterator<Item = (usize, &'c [u8])>,
) -> io::Result<File> {
    platform::sealed_memory_file(|file| {
        file.set_len(frame.len() as u64)?;
        assemble(frame, parts, changes, |bytes, at| {
            write_with_holes(file, bytes, at as u64)
        })
    })
}

/// Makes the machine code of a module from `frame`, the initial memory and `changes`. Passes its pieces to `write`, with their positions.
fn assemble<'c>(
    frame: &Frame,
    parts: &Parts,
    changes: impl Iterator<Item = (usize, &'c [u8])>,
    mut write: impl FnMut(&[u8], usize) -> io::Result<()>,
) -> io::Result<()> {
    frame.write(&mut write)?;

    let mut changes = changes.peekable();
    let mut page = vec![0; PAGE_LEN as usize];
    for start in frame.index.range.clone().step_by(page.len()) {
        parts.index.read_memory(&parts.file, start, &mut page)?;
        while let Some((address, change)) = changes.next_if(|(address, _)| *address < start + page.len()) {
            page[address - start..][..CHANGE_LEN].copy_from_slice(change);
        }
        write(&page, frame.index.offset + start)?;
    }
    Ok(())
}

/// Returns the pieces of `memory` that differ from the initial memory, with their addresses.
fn changes<'m>(parts: &Parts, memory: &'m MemoryCopy) -> io::Result<Vec<(usize, &'m [u8])>> {
    let copied = memory.parts.iter();
    let pieces = copied.flat_map(|(start, bytes)| {
        (*start..memory.len)
            .step_by(CHANGE_LEN)
            .zip(bytes.chunks(CHANGE_LEN))
    });

    let mut changes = Vec::new();
    let mut initial = [0; CHANGE_LEN];
    for (address, piece) in pieces {
        parts.index.read_memory(&parts.file, address, &mut initial)?;
        if piece != initial {
            changes.push((address, piece));
        }
    }
    Ok(changes)
}
