//! Splits a component into its code and its initial state, so that apps with the same code share one machine code.
//!
//! The state is the size and the data of the memory, and the initial values of a few globals. It becomes a
//! [memory module](super::memory_module). The rest is the source of a *template*, which [imports](super::rewrite::rewrite_template) that
//! module. The compiler of a template gets only the bytes that its key covers, so a template contains nothing of any one app.

use std::ops::Range;

use wasm_encoder::{
    ComponentSectionId, ConstExpr, Encode as _, MemorySection, MemoryType, RawSection, Section as _,
    SectionId,
};
use wasmparser::{BinaryReader, GlobalSectionReader, ImportSectionReader, Operator, TypeRef};

use super::memory_module::Layout;
use super::rewrite::{PAGE_LEN, sections};
use super::start_up::StartUpExport;
use super::template::{DATA_LEN_MIN, IMAGE_LEN_MAX, Module, has_data};
use super::unused;
use crate::component::indices;
use crate::digest::Digest;

/// A module with more mutable globals keeps their values in the template. Such a module is the table of addresses of a dynamic
/// linker, which changes only with the code.
const VARIABLES_MAX: usize = 16;
/// The longest range of data in a component with a start-up, which gets no image unless it is split.
const START_UP_RANGE_MAX: usize = 512 << 20;

/// A component in two parts.
pub(super) struct Split<'a> {
    /// The component with the smallest possible memory, no data, and zeros in its variables.
    pub(super) code: Vec<u8>,
    /// The name of the template that is made from `code`.
    pub(super) key: Digest,
    pub(super) layout: Layout,
    /// The address and the bytes of each data segment, in the order in which they are applied.
    pub(super) segments: Vec<(usize, &'a [u8])>,
    /// The addresses that the memory module covers, in whole pages.
    pub(super) range: Range<usize>,
}

impl<'a> Split<'a> {
    /// Splits a component that has a start-up or much data, if it has the usual shape. This reads no function.
    pub(super) fn of(component: &'a [u8]) -> Option<Self> {
        let sections = sections(unused::split(component).0).ok()?;
        let modules = sections
            .iter()
            .filter(|(id, _)| *id == ComponentSectionId::CoreModule as u8);
        let modules = Vec::from_iter(modules.map(|(_, module)| *module));
        let owner = owner_of_memory(&modules)?;

        let range = covered_range(&owner, StartUpExport::of(component) != StartUpExport::None)?;
        let pages = owner.memory_len as u64 / PAGE_LEN;
        let pages_min = imported_pages(&modules).filter(|least| *least <= pages)?;
        if owner.memory_pages_max.is_some_and(|most| most < pages) {
            return None;
        }

        let memory = MemoryType {
            minimum: pages_min,
            maximum: owner.memory_pages_max,
            memory64: false,
            shared: false,
            page_size_log2: None,
        };
        let mut variables = Vec::new();
        let mut code = wasm_encoder::Component::new();
        for (id, data) in sections {
            if id == ComponentSectionId::CoreModule as u8 {
                let data = &without_state(data, memory, &mut variables)?;
                code.section(&RawSection { id, data });
            } else {
                code.section(&RawSection { id, data });
            }
        }

        let code = code.finish();
        Some(Self {
            key: Digest::from_bytes(blake3::derive_key("Weft template", &code)),
            code,
            layout: Layout {
                pages,
                pages_max: owner.memory_pages_max,
                variables,
            },
            segments: owner.segments,
            range,
        })
    }
}

/// Returns the contents of the section `id` of a module.
fn section_of(module: &[u8], id: SectionId) -> Option<&[u8]> {
    let mut sections = sections(module).ok()?.into_iter();
    sections
        .find(|(found, _)| *found == id as u8)
        .map(|(_, data)| data)
}

/// Returns the only module that defines a memory, unless another module changes that memory during the instantiation.
fn owner_of_memory<'a>(modules: &[&'a [u8]]) -> Option<Module<'a>> {
    let (owners, others): (Vec<&[u8]>, Vec<&[u8]>) = modules
        .iter()
        .partition(|module| section_of(module, SectionId::Memory).is_some());
    let has_start = modules
        .iter()
        .any(|module| section_of(module, SectionId::Start).is_some());

    match owners[..] {
        [owner] if !has_start && !others.into_iter().any(has_data) => Module::read(owner),
        _ => None,
    }
}

/// Returns the addresses that the memory module must cover, or `None` if the component is not worth splitting.
fn covered_range(owner: &Module<'_>, has_start_up: bool) -> Option<Range<usize>> {
    let page_len = PAGE_LEN as usize;
    // An image can then reuse the module, unless the start-up grows the memory.
    if has_start_up && owner.memory_len <= IMAGE_LEN_MAX {
        return Some(0..owner.memory_len);
    }

    let starts = owner.segments.iter().map(|(at, _)| *at);
    let ends = owner.segments.iter().map(|(at, bytes)| at + bytes.len());
    let range =
        starts.min().unwrap_or(0) / page_len * page_len..ends.max().unwrap_or(0).next_multiple_of(page_len);

    let is_worth_it = if has_start_up {
        range.len() <= START_UP_RANGE_MAX
    } else {
        owner.data_len() >= DATA_LEN_MIN && range.len() <= IMAGE_LEN_MAX
    };
    is_worth_it.then_some(range)
}

/// Returns the most pages that any module requires of a memory that it imports.
fn imported_pages(modules: &[&[u8]]) -> Option<u64> {
    let mut pages = 0;
    for section in modules
        .iter()
        .filter_map(|module| section_of(module, SectionId::Import))
    {
        for import in ImportSectionReader::new(BinaryReader::new(section, 0))
            .ok()?
            .into_imports()
        {
            if let TypeRef::Memory(memory) = import.ok()?.ty {
                pages = pages.max(memory.initial);
            }
        }
    }
    Some(pages)
}

/// Returns `module` without its state, and appends the values of its variables to `values`. A memory that it defines becomes `memory`.
fn without_state(module: &[u8], memory: MemoryType, values: &mut Vec<i32>) -> Option<Vec<u8>> {
    let is_owner = section_of(module, SectionId::Memory).is_some();
    let mut output = module.get(..wasm_encoder::Module::HEADER.len())?.to_vec();

    for (id, data) in sections(module).ok()? {
        if id == SectionId::Memory as u8 {
            MemorySection::new().memory(memory).append_to(&mut output);
        } else if id == SectionId::Global as u8 {
            let data = &without_values(data, values)?;
            RawSection { id, data }.append_to(&mut output);
        } else if !is_owner || id != SectionId::Data as u8 && id != SectionId::DataCount as u8 {
            RawSection { id, data }.append_to(&mut output);
        }
    }
    Some(output)
}

/// Returns a section of globals in which all variables start as zero, and appends their values to `values`.
fn without_values(section: &[u8], values: &mut Vec<i32>) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    let mut copied = 0;
    for variable in variables(GlobalSectionReader::new(BinaryReader::new(section, 0)).ok()?).ok()? {
        output.extend_from_slice(section.get(copied..variable.initializer.start)?);
        ConstExpr::i32_const(0).encode(&mut output);
        copied = variable.initializer.end;
        values.push(variable.value);
    }

    output.extend_from_slice(section.get(copied..)?);
    Some(output)
}

/// A mutable global whose initial value belongs to the app, such as a pointer into the heap.
pub(super) struct Variable {
    /// Its position among the globals that its module defines.
    pub(super) position: u32,
    initializer: Range<usize>,
    value: i32,
}

/// Finds the variables of a module.
pub(super) fn variables(globals: GlobalSectionReader<'_>) -> wasmparser::Result<Vec<Variable>> {
    let mut found = Vec::new();
    for (position, global) in (0..).zip(globals) {
        let global = global?;
        let mut operators = global.init_expr.get_operators_reader();
        let start = operators.original_position();

        if global.ty.mutable
            && let Operator::I32Const { value } = operators.read()?
            && let Operator::End = operators.read()?
        {
            found.push(Variable {
                position,
                initializer: indices(start..operators.original_position()),
                value,
            });
        }
    }

    if found.len() > VARIABLES_MAX {
        found.clear();
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(owner: &str, more: &str) -> Vec<u8> {
        wat::parse_str(format!(
            r#"(component
                (core module $m (func (export "start")) {owner})
                (core instance $i (instantiate $m))
                {more}
                (func (export "weft-start") (canon lift (core func $i "start"))))"#
        ))
        .unwrap()
    }

    fn key(owner: &str) -> Digest {
        Split::of(&component(owner, "")).unwrap().key
    }

    #[test]
    fn key_covers_the_code_and_nothing_of_the_state() {
        let first = key("(memory 1) (global (mut i32) (i32.const 1)) (global i32 (i32.const 2))");

        let state = r#"(memory 300) (global (mut i32) (i32.const -900000)) (global i32 (i32.const 2)) (data (i32.const 9) "x")"#;
        assert_eq!(key(state), first);
        for code in [
            "(memory 1) (global (mut i32) (i32.const 1)) (global i32 (i32.const 3))",
            "(memory 1 2) (global (mut i32) (i32.const 1)) (global i32 (i32.const 2))",
            "(memory 1) (global (mut i32) (i32.const 1)) (global i32 (i32.const 2)) (func)",
        ] {
            assert_ne!(key(code), first, "{code}");
        }
    }

    #[test]
    fn component_of_another_shape_is_not_split() {
        for (owner, more) in [
            ("", ""),
            ("(memory 1) (memory 1)", ""),
            ("(memory i64 1)", ""),
            ("(memory 2 1)", ""),
            ("(memory 1) (start 0)", ""),
            (r#"(memory 1) (data "passive")"#, ""),
            (r#"(memory 1) (data (i32.const 65536) "beyond")"#, ""),
            (
                r#"(memory 60000) (data (i32.const 0) "a") (data (i32.const 2000000000) "b")"#,
                "",
            ),
            ("(memory 1)", "(core module (memory 1))"),
            ("(memory 1)", r#"(core module (import "" "" (memory 2)))"#),
            (
                "(memory 1)",
                r#"(core module (import "" "" (memory 1)) (data (i32.const 0) "x"))"#,
            ),
        ] {
            assert!(Split::of(&component(owner, more)).is_none(), "{owner} {more}");
        }
    }

    proptest::proptest! {
        #[test]
        fn damaged_component_causes_no_panic(changes: Vec<(proptest::sample::Index, u8)>) {
            let mut bytes = component(r#"(memory 1) (global (mut i32) (i32.const 7)) (data (i32.const 0) "x")"#, "");
            for (at, byte) in changes.into_iter().take(2) {
                *at.get_mut(&mut bytes[8..]) = byte;
            }

            if let Some(split) = Split::of(&bytes) {
                let is_covered = |(at, data): &(usize, &[u8])| split.range.start <= *at && at + data.len() <= split.range.end;
                assert!(split.segments.iter().all(is_covered));
                let _ = super::super::rewrite::rewrite_template(&split.code);
            }
        }
    }
}
