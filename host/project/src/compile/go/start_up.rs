//! Turns the initialization of Go into a start-up, whose result a host can save.
//!
//! A host saves only the memory, but Go and the adapter for WASI preview 1 also keep state in globals. Each export therefore gets a
//! wrapper. It copies the globals into the memory after each call, and copies them back before the first call of an instance. If
//! the memory has no such copy yet, the wrapper initializes Go.

use anyhow::Context as _;
use wasm_encoder::{
    BlockType, ConstExpr, Encode as _, ExportKind, Function, GlobalType, InstructionSink, MemArg,
    MemArgTarget, RawSection, SectionId,
};
use wasmparser::{BinaryReader, Export, ExternalKind, Parser, Payload, TypeRef, ValType};

/// The export that starts Go's runtime. A component would run it for each instance.
const INITIALIZE: &str = "_initialize";
/// The addresses of the copies. Go leaves the first 4 KiB of its memory unused.
const OF_GO: u64 = 1024;
const OF_ADAPTER: u64 = 2048;
/// A copy begins with a flag, and has this many bytes for the flag and for each global.
const CELL_LEN: u64 = 8;

/// The parts of a core module that its wrappers depend on.
#[derive(Default)]
struct Module<'a> {
    sections: Vec<RawSection<'a>>,
    /// The number of parameters of each type.
    param_counts: Vec<u32>,
    /// The type of each function, including the imported functions.
    functions: Vec<u32>,
    globals_len: u32,
    mutable_globals: Vec<(u32, ValType)>,
    exports: Vec<Export<'a>>,
    imports_memory: bool,
}

/// Wraps the exports of the module that Go has compiled.
pub(in crate::compile) fn of_module(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    Module::read(module)?.wrapped(OF_GO)
}

/// Wraps the exports of the adapter in `component`. The adapter gets its final form only within the component.
pub(in crate::compile) fn of_adapter(component: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut wrapped = wasm_encoder::Component::new();
    let mut reader = BinaryReader::new(component, 0);
    reader.read_bytes(wasm_encoder::Component::HEADER.len())?;

    while !reader.eof() {
        let (id, len) = (reader.read_u8()?, reader.read_var_u32()?);
        let data = reader.read_bytes(len as usize)?;

        let is_module = id == u8::from(wasm_encoder::ComponentSectionId::CoreModule);
        let module = is_module.then(|| Module::read(data)).transpose()?;
        let adapter = module.filter(|module| module.imports_memory && !module.mutable_globals.is_empty());
        let adapter = adapter.map(|adapter| adapter.wrapped(OF_ADAPTER)).transpose()?;
        wrapped.section(&RawSection {
            id,
            data: adapter.as_deref().unwrap_or(data),
        });
    }
    Ok(wrapped.finish())
}

impl<'a> Module<'a> {
    fn read(bytes: &'a [u8]) -> anyhow::Result<Self> {
        let mut module = Self::default();
        for payload in Parser::new(0).parse_all(bytes) {
            let payload = payload?;
            if let Some((id, range)) = payload.as_section() {
                let data = bytes.get(range.start as usize..range.end as usize);
                module.sections.push(RawSection {
                    id,
                    data: data.context("the module is truncated")?,
                });
            }
            module.note(payload)?;
        }
        Ok(module)
    }

    fn note(&mut self, payload: Payload<'a>) -> anyhow::Result<()> {
        match payload {
            Payload::TypeSection(types) => {
                for function in types.into_iter_err_on_gc_types() {
                    self.param_counts.push(function?.params().len().try_into()?);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    match import?.ty {
                        TypeRef::Func(of_type) => self.functions.push(of_type),
                        TypeRef::Global(_) => self.globals_len += 1,
                        TypeRef::Memory(_) => self.imports_memory = true,
                        _ => {}
                    }
                }
            }
            Payload::FunctionSection(functions) => {
                for of_type in functions {
                    self.functions.push(of_type?);
                }
            }
            Payload::GlobalSection(globals) => {
                for global in globals {
                    let of_type = global?.ty;
                    if of_type.mutable {
                        self.mutable_globals
                            .push((self.globals_len, of_type.content_type));
                    }
                    self.globals_len += 1;
                }
            }
            Payload::ExportSection(exports) => {
                self.exports = exports.into_iter().collect::<Result<_, _>>()?
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the module with its wrappers, whose copy of the globals is at `address`.
    fn wrapped(&self, address: u64) -> anyhow::Result<Vec<u8>> {
        let mut exports = wasm_encoder::ExportSection::new();
        let (mut types, mut bodies) = (Vec::new(), Vec::new());
        let first = u32::try_from(self.functions.len())?;
        let mut added = 0;

        for export in self.exports.iter().filter(|export| export.name != INITIALIZE) {
            match export.kind {
                ExternalKind::Func => {
                    let of_type = *self
                        .functions
                        .get(export.index as usize)
                        .context("an export has no function")?;
                    of_type.encode(&mut types);
                    self.wrapper(export.index, of_type, address)?.encode(&mut bodies);
                    exports.export(export.name, ExportKind::Func, first + added);
                    added += 1;
                }
                ExternalKind::Memory => drop(exports.export(export.name, ExportKind::Memory, export.index)),
                _ => anyhow::bail!("the export {} is neither a function nor a memory", export.name),
            }
        }

        let mut flag = Vec::new();
        GlobalType {
            val_type: wasm_encoder::ValType::I32,
            mutable: true,
            shared: false,
        }
        .encode(&mut flag);
        ConstExpr::i32_const(0).encode(&mut flag);

        let additions = [
            (SectionId::Function, added, types),
            (SectionId::Code, added, bodies),
            (SectionId::Global, 1, flag),
        ];
        let mut module = wasm_encoder::Module::new();
        for section @ &RawSection { id, data } in &self.sections {
            let longer = additions.iter().find(|(kind, ..)| id == u8::from(*kind));
            if let Some((_, count, entries)) = longer {
                module.section(&RawSection {
                    id,
                    data: &extended(data, *count, entries)?,
                });
            } else if id == u8::from(SectionId::Export) {
                module.section(&exports);
            } else {
                module.section(section);
            }
        }
        Ok(module.finish())
    }

    fn wrapper(&self, function: u32, of_type: u32, address: u64) -> anyhow::Result<Function> {
        let param_count = *self
            .param_counts
            .get(of_type as usize)
            .context("a function has no type")?;
        let has_begun = self.globals_len;
        let mut wrapper = Function::new([]);
        let code = &mut wrapper.instructions();

        code.global_get(has_begun).i32_eqz().if_(BlockType::Empty);
        code.i32_const(1).global_set(has_begun);
        code.i32_const(0).i32_load(cell(address, 0)).if_(BlockType::Empty);
        self.load_globals(code, address);
        code.else_().i32_const(0).i32_const(1).i32_store(cell(address, 0));
        if let Some(initialize) = self.exports.iter().find(|export| export.name == INITIALIZE) {
            code.call(initialize.index);
        }
        code.end().end();

        for param in 0..param_count {
            code.local_get(param);
        }
        code.call(function);

        self.store_globals(code, address);
        code.end();
        Ok(wrapper)
    }

    fn load_globals(&self, code: &mut InstructionSink<'_>, address: u64) {
        for (at, (global, of_type)) in (1..).zip(&self.mutable_globals) {
            code.i32_const(0);
            match of_type {
                ValType::I64 => code.i64_load(cell(address, at)),
                _ => code.i32_load(cell(address, at)),
            };
            code.global_set(*global);
        }
    }

    fn store_globals(&self, code: &mut InstructionSink<'_>, address: u64) {
        for (at, (global, of_type)) in (1..).zip(&self.mutable_globals) {
            code.i32_const(0).global_get(*global);
            match of_type {
                ValType::I64 => code.i64_store(cell(address, at)),
                _ => code.i32_store(cell(address, at)),
            };
        }
    }
}

fn cell(address: u64, at: u64) -> MemArg {
    MemArg {
        offset: address + at * CELL_LEN,
        align: 0,
        target: MemArgTarget::Memory(0),
        ordering: None,
    }
}

/// Appends `count` encoded `entries` to the content of a section.
fn extended(section: &[u8], count: u32, entries: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut reader = BinaryReader::new(section, 0);
    let mut extended = Vec::new();
    (reader.read_var_u32()? + count).encode(&mut extended);

    extended.extend(reader.read_bytes(reader.bytes_remaining())?);
    extended.extend(entries);
    Ok(extended)
}
