//! Reads and rewrites one core module of a valid component.
//!
//! [`Module::read`] collects the mutable globals and the positions of `memory.size` and `memory.grow`. It rejects a
//! module with an instruction that is not [allowed](super::allowed). [`Module::rewrite`] then changes the module
//! according to its roles:
//!
//! - The module that defines the memory exports it as [`MEMORY`], and its initial size increases by the reserve.
//! - The module that grows the memory gets the globals `spare` and `withheld` (see [`Reserve`]). `memory.size` becomes
//!   `memory.size - spare`. `memory.grow` becomes a call of a function that takes pages from `spare`, and grows the
//!   real memory only if the reserve is too small.
//! - A module that has mutable globals, including those two, exports [`RESET`].
//!
//! In a template, the module that defines the memory imports it instead. The initial size of the memory and the initial values of
//! [variables](split::Variable) are further globals, which [`INITIALIZE`] sets.
//!
//! New entries are appended to their sections, so existing indices do not change.

use std::borrow::Cow;
use std::ops::Range;

use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, Encode as _, EntityType, ExportKind, ExportSection, Function,
    FunctionSection, GlobalType, ImportSection, Instruction, InstructionSink, MemorySection, RawSection,
    SectionId, TypeSection, ValType,
};
use wasmparser::{BinaryReader, FunctionBody, MemoryType, Operator, Parser, Payload, TypeRef};

use super::allowed::check_instruction;
use super::{NotRestorable, sections};
use crate::component::indices;
use crate::component::{memory_module, split};

/// The name of the added function that sets all globals to their initial values. The lower half of its argument is the number of
/// reserve pages that the next invocation must not use, and the upper half is the number of pages by which it enlarges the reserve. It
/// returns the number of pages that the last invocation added to its memory, all of which belong to the reserve from then on.
pub(super) const RESET: &str = "weft:reset";
/// The name under which the memory is exported.
pub(super) const MEMORY: &str = "weft:memory";
/// The name of the function that a module of a template gets if it has variables or the reserve. It takes the initial pages of the memory
/// and the initial value of each variable, stores them for [`RESET`], and calls that function.
pub(super) const INITIALIZE: &str = "weft:initialize";

/// The order of sections in a module, which differs from the order of their IDs.
const ORDER: [SectionId; 13] = {
    use SectionId::{
        Code, Data, DataCount, Element, Export, Global, Import, Memory, Start, Table, Tag, Type,
    };
    [
        Type,
        Import,
        SectionId::Function,
        Table,
        Memory,
        Tag,
        Global,
        Export,
        Start,
        Element,
        DataCount,
        Code,
        Data,
    ]
};

/// The parts of a core module that the rewrite needs.
#[derive(Default)]
pub(super) struct Module<'a> {
    bytes: &'a [u8],
    /// The memories that the module defines.
    pub(super) memories: Vec<MemoryType>,
    /// Whether the module uses `memory.size` or `memory.grow`.
    pub(super) uses_size: bool,
    pub(super) has_start: bool,
    // The sizes of its index spaces.
    types: u32,
    functions: u32,
    globals: u32,
    /// The index of each mutable global that the module defines, with the instructions of its initializer.
    mutable: Vec<(u32, &'a [u8])>,
    /// The indices of the mutable globals whose initial values a template imports.
    pub(super) variables: Vec<u32>,
    bodies: Vec<Body>,
}

struct Body {
    range: Range<usize>,
    size_uses: Vec<(Range<usize>, SizeUse)>,
}

#[derive(Clone, Copy)]
enum SizeUse {
    Size,
    Grow,
}

/// The changes that a module needs because of its role in the component.
#[derive(Clone, Copy)]
pub(super) struct Changes {
    /// The pages in the reserve, if this module defines the memory.
    pub(super) added_pages: Option<u64>,
    /// The pages in the reserve, if this module grows the memory.
    pub(super) reserve: Option<u64>,
    /// The pages of the memory without the reserve.
    pub(super) initial_pages: u64,
    pub(super) is_template: bool,
}

/// An entry to append to a section.
struct Added {
    section: SectionId,
    bytes: Vec<u8>,
}

impl<'a> Module<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, NotRestorable> {
        let mut module = Self {
            bytes,
            ..Self::default()
        };
        for payload in Parser::new(0).parse_all(bytes) {
            match payload? {
                Payload::TypeSection(groups) => {
                    for group in groups {
                        module.types += group?.types().len() as u32;
                    }
                }
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        match import?.ty {
                            TypeRef::Func(_) | TypeRef::FuncExact(_) => module.functions += 1,
                            TypeRef::Global(_) => module.globals += 1,
                            _ => {}
                        }
                    }
                }
                Payload::FunctionSection(functions) => module.functions += functions.count(),
                Payload::MemorySection(memories) => {
                    module.memories = memories.into_iter().collect::<Result<_, _>>()?;
                }
                Payload::GlobalSection(globals) => {
                    let variables = split::variables(globals.clone())?.into_iter();
                    module.variables = variables
                        .map(|variable| module.globals + variable.position)
                        .collect();

                    for global in globals {
                        let global = global?;
                        if global.ty.mutable {
                            let mut initial = global.init_expr.get_binary_reader();
                            let without_end = initial.bytes_remaining().saturating_sub(1);
                            module
                                .mutable
                                .push((module.globals, initial.read_bytes(without_end)?));
                        }
                        module.globals += 1;
                    }
                }
                Payload::StartSection { .. } => module.has_start = true,
                Payload::CodeSectionEntry(body) => module.bodies.push(Body::read(&body)?),
                _ => {}
            }
        }
        module.uses_size = module.bodies.iter().any(|body| !body.size_uses.is_empty());
        Ok(module)
    }

    pub(super) fn has_mutable_globals(&self) -> bool {
        !self.mutable.is_empty()
    }

    pub(super) fn rewrite(&self, changes: Changes) -> Result<Vec<u8>, NotRestorable> {
        let reserve = changes.reserve.map(|pages| Reserve {
            pages: pages as i32,
            spare: self.globals,
            withheld: self.globals + 1,
            grow: self.functions + 1,
        });

        let mut sections: Vec<_> = sections(self.bytes)?
            .into_iter()
            .map(|(id, data)| (id, Cow::Borrowed(data)))
            .collect();
        if changes.is_template && changes.added_pages.is_some() {
            sections.retain(|(id, _)| *id != SectionId::Memory as u8);
        }

        for (id, data) in &mut sections {
            match (changes.added_pages, reserve) {
                (Some(pages), _) if *id == SectionId::Memory as u8 => {
                    *data = self.larger_memory(pages)?.into()
                }
                (_, Some(reserve)) if *id == SectionId::Code as u8 => *data = self.code(reserve).into(),
                _ => {}
            }
        }

        for added in self.additions(changes, reserve) {
            added.append_to(&mut sections)?;
        }

        let mut output = wasm_encoder::Module::new();
        for (id, data) in &sections {
            output.section(&RawSection { id: *id, data });
        }
        Ok(output.finish())
    }

    /// The type of the module's only memory, with `pages` more.
    pub(super) fn memory_with(&self, pages: u64) -> wasm_encoder::MemoryType {
        wasm_encoder::MemoryType {
            minimum: self.memories[0].initial + pages,
            maximum: self.memories[0].maximum,
            memory64: false,
            shared: false,
            page_size_log2: None,
        }
    }

    fn larger_memory(&self, pages: u64) -> Result<Vec<u8>, NotRestorable> {
        let mut bytes = Vec::new();
        MemorySection::new()
            .memory(self.memory_with(pages))
            .encode(&mut bytes);
        Ok(split_number(&bytes)?.1.to_vec())
    }

    /// Encodes the code section, with `memory.size` and `memory.grow` replaced so that they hide the reserve.
    fn code(&self, reserve: Reserve) -> Vec<u8> {
        let mut section = Vec::new();
        let mut code = Vec::new();
        self.bodies.len().encode(&mut section);
        for body in &self.bodies {
            let mut copied = body.range.start;
            for (range, used) in &body.size_uses {
                code.extend_from_slice(&self.bytes[copied..range.start]);
                let mut sink = InstructionSink::new(&mut code);
                match used {
                    SizeUse::Size => sink.memory_size(0).global_get(reserve.spare).i32_sub(),
                    SizeUse::Grow => sink.call(reserve.grow),
                };
                copied = range.end;
            }
            code.extend_from_slice(&self.bytes[copied..body.range.end]);
            code.as_slice().encode(&mut section);
            code.clear();
        }
        section
    }

    fn additions(&self, changes: Changes, reserve: Option<Reserve>) -> Vec<Added> {
        let mut added = Vec::new();
        let mut add = |section, write: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = Vec::new();
            write(&mut bytes);
            added.push(Added { section, bytes });
        };
        let export = |name: &'static str, kind: ExportKind, index: u32| {
            move |bytes: &mut Vec<u8>| {
                name.encode(bytes);
                kind.encode(bytes);
                index.encode(bytes);
            }
        };

        if changes.added_pages.is_some() {
            add(SectionId::Export, &export(MEMORY, ExportKind::Memory, 0));
        }
        if changes.added_pages.is_some() && changes.is_template {
            add(SectionId::Import, &|bytes| {
                MEMORY.encode(bytes);
                memory_module::MEMORY.encode(bytes);
                EntityType::Memory(self.memory_with(0)).encode(bytes);
            });
        }
        if self.mutable.is_empty() && reserve.is_none() {
            return added;
        }

        let mut globals = Vec::from_iter(reserve.iter().flat_map(|reserve| [reserve.pages, 0]));
        let is_initialized = changes.is_template && (reserve.is_some() || !self.variables.is_empty());
        let imported = is_initialized.then(|| self.globals + globals.len() as u32);
        let mut functions = vec![(self.types, self.reset(changes, reserve, imported))];
        functions.extend(reserve.map(|reserve| (self.types, reserve.grow())));
        add(SectionId::Type, &function_type(1, &[ValType::I32]));
        add(
            SectionId::Export,
            &export(RESET, ExportKind::Func, self.functions),
        );

        if let Some(first) = imported {
            let count = 1 + self.variables.len();
            let index = self.functions + functions.len() as u32;
            add(SectionId::Type, &function_type(count, &[]));
            add(SectionId::Export, &export(INITIALIZE, ExportKind::Func, index));
            functions.push((self.types + 1, self.initialize(first)));
            globals.resize(globals.len() + count, 0);
        }

        for (ty, function) in functions {
            add(SectionId::Function, &|bytes| ty.encode(bytes));
            add(SectionId::Code, &|bytes| function.encode(bytes));
        }
        for initial in globals {
            add(SectionId::Global, &|bytes| {
                let ty = GlobalType {
                    val_type: ValType::I32,
                    mutable: true,
                    shared: false,
                };
                ty.encode(bytes);
                ConstExpr::i32_const(initial).encode(bytes);
            });
        }
        added
    }

    /// Builds [`INITIALIZE`], which stores its arguments in the globals from `first` on.
    fn initialize(&self, first: u32) -> Function {
        let mut function = Function::new([]);
        let mut code = function.instructions();
        for argument in 0..=self.variables.len() as u32 {
            code.local_get(argument).global_set(first + argument);
        }

        code.i32_const(0).call(self.functions).drop().end();
        function
    }

    /// Builds [`RESET`]. `imported` is the first of the globals that [`INITIALIZE`] sets, if the module has that function.
    fn reset(&self, changes: Changes, reserve: Option<Reserve>, imported: Option<u32>) -> Function {
        let mut function = Function::new([]);
        for (index, initial) in &self.mutable {
            match imported.zip(self.variables.iter().position(|variable| variable == index)) {
                Some((first, number)) => {
                    function.instruction(&Instruction::GlobalGet(first + 1 + number as u32))
                }
                None => function.raw(initial.iter().copied()),
            };
            function.instructions().global_set(*index);
        }

        let initial_pages = |code: &mut InstructionSink<'_>| {
            match imported {
                Some(first) => code.global_get(first),
                None => code.i32_const(changes.initial_pages as i32),
            };
        };
        let mut code = function.instructions();
        match reserve {
            Some(Reserve { spare, withheld, .. }) => {
                initial_pages(code.memory_size(0).global_get(spare).i32_sub());
                code.i32_sub();
                code.local_get(0).i32_const(16).i32_shr_u().if_(BlockType::Empty);
                code.local_get(0)
                    .i32_const(16)
                    .i32_shr_u()
                    .memory_grow(0)
                    .drop()
                    .end();
                initial_pages(code.memory_size(0));
                code.i32_sub().global_set(spare);
                code.local_get(0).i32_const(0xffff).i32_and().global_set(withheld)
            }
            None => code.i32_const(0),
        }
        .end();
        function
    }
}

impl Body {
    fn read(body: &FunctionBody<'_>) -> Result<Self, NotRestorable> {
        let mut operators = body.get_operators_reader()?;
        let mut size_uses = Vec::new();
        while !operators.eof() {
            let (operator, start) = operators.read_with_offset()?;
            let used = match operator {
                Operator::MemorySize { .. } => SizeUse::Size,
                Operator::MemoryGrow { .. } => SizeUse::Grow,
                _ => {
                    check_instruction(&operator)?;
                    continue;
                }
            };
            size_uses.push((indices(start..operators.original_position()), used));
        }
        Ok(Self {
            range: indices(body.range()),
            size_uses,
        })
    }
}

/// The size of the reserve, and the indices of the items that are added to the module that grows the memory.
#[derive(Clone, Copy)]
struct Reserve {
    pages: i32,
    /// The global that counts the unused pages of the reserve.
    spare: u32,
    /// The global that counts the reserve pages that exceed the actor's memory limit.
    withheld: u32,
    /// The function that replaces `memory.grow`.
    grow: u32,
}

impl Reserve {
    fn grow(self) -> Function {
        let Self { spare, withheld, .. } = self;
        let wanted = 0;
        let size = 1;
        let mut function = Function::new([(1, ValType::I32)]);
        let mut code = function.instructions();
        code.memory_size(0).global_get(spare).i32_sub().local_set(size);

        code.local_get(wanted)
            .global_get(spare)
            .global_get(withheld)
            .i32_sub();
        code.i32_le_u().if_(BlockType::Empty);
        code.global_get(spare)
            .local_get(wanted)
            .i32_sub()
            .global_set(spare);
        code.local_get(size).return_().end();

        // Grow the real memory by the pages that the reserve lacks. If the request fails only because pages are
        // withheld, ask for one page, so that the host denies it and records that the memory limit was reached.
        code.local_get(wanted).global_get(spare).i32_sub().i32_const(1);
        code.local_get(wanted).global_get(spare).i32_gt_u().select();
        code.memory_grow(0).i32_const(-1).i32_eq().if_(BlockType::Empty);
        code.i32_const(-1).return_().end();

        code.i32_const(0).global_set(spare).local_get(size).end();
        function
    }
}

impl Added {
    /// Appends the entry to its section, and creates the section if necessary.
    fn append_to(self, sections: &mut Vec<(u8, Cow<'_, [u8]>)>) -> Result<(), NotRestorable> {
        let id = self.section as u8;
        let rank = |id| ORDER.iter().position(|other| *other as u8 == id);
        let at = sections.iter().position(|(other, _)| rank(*other) >= rank(id));
        let at = at.unwrap_or(sections.len());
        if sections.get(at).is_none_or(|(other, _)| *other != id) {
            sections.insert(at, (id, Cow::Borrowed(&[0])));
        }
        let (count, entries) = split_number(&sections[at].1)?;
        let mut data = Vec::new();
        (count + 1).encode(&mut data);
        data.extend_from_slice(entries);
        data.extend_from_slice(&self.bytes);
        sections[at].1 = data.into();
        Ok(())
    }
}

/// Returns an encoder of the type of a function that takes `count` integers.
fn function_type(count: usize, results: &[ValType]) -> impl Fn(&mut Vec<u8>) {
    const FUNCTION_TYPE: u8 = 0x60;

    move |bytes| {
        bytes.push(FUNCTION_TYPE);
        vec![ValType::I32; count].as_slice().encode(bytes);
        results.encode(bytes);
    }
}

/// Splits `bytes` into a leading LEB128 number and the rest.
fn split_number(bytes: &[u8]) -> Result<(u32, &[u8]), NotRestorable> {
    let mut reader = BinaryReader::new(bytes, 0);
    Ok((
        reader.read_var_u32()?,
        reader.read_bytes(reader.bytes_remaining())?,
    ))
}

/// Builds a module whose reset function calls the reset functions of `count` other instances and sums their results. It
/// imports them from modules named `0`, `1` and so on.
pub(super) fn calling_all(count: usize) -> wasm_encoder::Module {
    let mut types = TypeSection::new();
    let mut imports = ImportSection::new();
    let mut function = Function::new([]);
    types.ty().function([ValType::I32], [ValType::I32]);
    function.instructions().i32_const(0);
    for at in 0..count as u32 {
        imports.import(&at.to_string(), RESET, EntityType::Function(0));
        function.instructions().local_get(0).call(at).i32_add();
    }
    function.instructions().end();
    let mut module = wasm_encoder::Module::new();
    module
        .section(&types)
        .section(&imports)
        .section(FunctionSection::new().function(0))
        .section(ExportSection::new().export(RESET, ExportKind::Func, count as u32))
        .section(CodeSection::new().function(&function));
    module
}
