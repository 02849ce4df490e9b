//! The core module that gives a [template](super::split) the memory of one app.
//!
//! The module has no function. It exports its memory, the size of that memory, and the initial values of the template's variables. The
//! host compiles it in its own process from those numbers alone, and then writes the data into the result. That relies only on wasmtime
//! storing an initial memory verbatim, and it keeps the data from the compiler.
//!
//! The file of a module ends with an [`Index`], which wasmtime ignores.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use serde::{Deserialize, Serialize};
use wasm_encoder::{
    ConstExpr, DataSection, ExportKind, ExportSection, GlobalSection, GlobalType, MemorySection, MemoryType,
    ValType,
};
use weft_os::files::write_with_holes;
use weft_os::platform;

use super::rewrite::{PAGE_LEN, reserve_pages};
use super::split::Split;
use crate::digest::Digest;
use crate::engine::{Profile, module_engine};

/// The name under which a template imports the module. It begins with the prefix that is reserved for the host.
pub const IMPORT: &str = "weft-restore-pages-memory";
/// The export with the memory.
pub(super) const MEMORY: &str = "memory";
/// The export with the number of pages that the guest sees at first. Each variable is exported under its number.
pub(super) const PAGES: &str = "pages";
/// The type of the exported numbers.
pub(super) const NUMBER: GlobalType = GlobalType {
    val_type: ValType::I32,
    mutable: false,
    shared: false,
};

/// The last bytes of a module's file. The length of the index precedes them.
const MAGIC: &[u8; 12] = b"weft memory\n";
/// An index of thousands of variables is shorter.
const INDEX_LEN_MAX: u64 = 1 << 20;

/// The initial state of an app, apart from its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The size of the memory, without the reserve.
    pub(super) pages: u64,
    pub(super) pages_max: Option<u64>,
    pub(super) variables: Vec<i32>,
}

/// Describes the machine code of a module.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Index {
    /// The key of the template.
    pub(super) template: Digest,
    pub(super) layout: Layout,
    /// Whether the template hides a reserve from the guest.
    pub(super) has_reserve: bool,
    /// The addresses whose contents are stored. The rest of the memory contains zeros.
    pub(super) range: Range<usize>,
    /// The position of those contents.
    pub(super) offset: usize,
    /// The length of the machine code.
    len: usize,
}

/// The machine code of a module without the contents of its memory. It has a few kilobytes.
pub(super) struct Frame {
    pub(super) index: Index,
    /// The bytes before and after the contents.
    pub(super) around: [Box<[u8]>; 2],
}

impl Index {
    /// Reads the index of a file in the cache. Returns `None` if the file contains a component.
    pub(super) fn of(file: &File) -> Option<Self> {
        let mut end = [0; 4 + MAGIC.len()];
        let end_at = file.metadata().ok()?.len().checked_sub(end.len() as u64)?;
        file.read_exact_at(&mut end, end_at).ok()?;

        let len = u32::from_le_bytes(end.strip_suffix(MAGIC)?.try_into().ok()?);
        let at = end_at
            .checked_sub(len.into())
            .filter(|_| u64::from(len) <= INDEX_LEN_MAX)?;
        let mut json = vec![0; len as usize];
        file.read_exact_at(&mut json, at).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// The pages by which the memory is larger than the guest sees.
    pub(super) fn reserve_pages(&self) -> u64 {
        if self.has_reserve {
            reserve_pages(self.layout.pages, self.layout.pages_max)
        } else {
            0
        }
    }

    /// Reads the initial memory at `address` from the module's `file` into `bytes`, which must lie within one WebAssembly page.
    pub(super) fn read_memory(&self, file: &File, address: usize, bytes: &mut [u8]) -> io::Result<()> {
        if !self.range.contains(&address) {
            bytes.fill(0);
            return Ok(());
        }
        file.read_exact_at(bytes, (self.offset + address - self.range.start) as u64)
    }

    /// Encodes the module, with `marker` at both ends of its range.
    fn placeholder(&self, marker: &[u8]) -> Vec<u8> {
        let mut memories = MemorySection::new();
        memories.memory(MemoryType {
            minimum: self.layout.pages + self.reserve_pages(),
            maximum: self.layout.pages_max,
            memory64: false,
            shared: false,
            page_size_log2: None,
        });

        let mut globals = GlobalSection::new();
        let mut exports = ExportSection::new();
        exports.export(MEMORY, ExportKind::Memory, 0);
        let variables = self.layout.variables.iter().enumerate();
        let variables = variables.map(|(number, value)| (number.to_string(), *value));
        for (name, value) in variables.chain([(PAGES.to_owned(), self.layout.pages as i32)]) {
            exports.export(&name, ExportKind::Global, globals.len());
            globals.global(NUMBER, &ConstExpr::i32_const(value));
        }

        let mut data = DataSection::new();
        if !self.range.is_empty() {
            for address in [self.range.start, self.range.end - marker.len()] {
                data.active(
                    0,
                    &ConstExpr::i32_const((address as u32).cast_signed()),
                    marker.iter().copied(),
                );
            }
        }

        let mut module = wasm_encoder::Module::new();
        module
            .section(&memories)
            .section(&globals)
            .section(&exports)
            .section(&data);
        module.finish()
    }
}

impl Frame {
    /// Compiles the module that `index` describes, apart from its `offset` and `len`. This blocks for about a millisecond per megabyte.
    fn compile(profile: Profile, mut index: Index) -> wasmtime::Result<Self> {
        // wasmtime does not store the zeros at the ends of an initial memory.
        let marker = rand::random::<[u8; 32]>().map(|byte| byte | 1);
        let code = module_engine(profile)?.precompile_module(&index.placeholder(&marker))?;

        index.len = code.len();
        index.offset = memchr::memmem::find(&code, &marker).unwrap_or_default();
        let end = index.offset + index.range.len();
        let is_verbatim = code
            .get(..end)
            .is_some_and(|code| index.range.is_empty() || code.ends_with(&marker));
        wasmtime::ensure!(is_verbatim, "the machine code has no room for the memory");

        let around = [code[..index.offset].into(), code[end..].into()];
        Ok(Self { index, around })
    }

    /// Returns a frame that covers a whole memory of `len` bytes, and is otherwise like the module in the verified `file`.
    pub(super) fn of_whole_memory(
        profile: Profile,
        file: &File,
        index: &Index,
        len: usize,
    ) -> wasmtime::Result<Self> {
        let mut index = index.clone();
        let pages = len as u64 / PAGE_LEN;
        if index.range != (0..len) || index.layout.pages != pages {
            index.range = 0..len;
            index.layout.pages = pages;
            return Self::compile(profile, index);
        }

        let read = |range: Range<usize>| {
            let mut bytes = vec![0; range.len()];
            file.read_exact_at(&mut bytes, range.start as u64)?;
            io::Result::Ok(bytes.into_boxed_slice())
        };
        let around = [read(0..index.offset)?, read(index.offset + len..index.len)?];
        Ok(Self { index, around })
    }

    /// The length of the machine code, including the contents.
    pub(super) fn len(&self) -> usize {
        self.index.len
    }

    /// Passes the bytes around the contents to `write`, with their positions.
    pub(super) fn write(&self, mut write: impl FnMut(&[u8], usize) -> io::Result<()>) -> io::Result<()> {
        write(&self.around[0], 0)?;
        write(&self.around[1], self.index.offset + self.index.range.len())
    }
}

/// Writes the module of `split` and its index into an empty `file`. Pages of zeros take no space on a disk.
pub(super) fn write(
    profile: Profile,
    split: &Split<'_>,
    has_reserve: bool,
    file: &File,
) -> wasmtime::Result<()> {
    let index = Index {
        template: split.key,
        layout: split.layout.clone(),
        has_reserve,
        range: split.range.clone(),
        offset: 0,
        len: 0,
    };
    let frame = Frame::compile(profile, index)?;

    // Such a file system allocates a hole when a mapping reads it, and kills the process if it is full.
    let is_in_memory = platform::is_in_memory(file);
    let write = |bytes: &[u8], at: usize| {
        if is_in_memory {
            file.write_all_at(bytes, at as u64)
        } else {
            write_with_holes(file, bytes, at as u64)
        }
    };
    frame.write(write)?;

    let mut memory = vec![0; split.range.len()];
    for (address, bytes) in &split.segments {
        memory[address - split.range.start..][..bytes.len()].copy_from_slice(bytes);
    }
    write(&memory, frame.index.offset)?;

    let json = serde_json::to_vec(&frame.index)?;
    let len = u32::try_from(json.len())?.to_le_bytes();
    Ok(file.write_all_at(&[&json[..], &len, MAGIC].concat(), frame.len() as u64)?)
}
