//! Caches the machine code of a whole component by its code, so that a component with only new data needs no compilation.
//!
//! Builds use this, and so do hosts for a component that they do not [split](super::split). The *template* of such a component has a
//! placeholder in place of its data. The template is compiled once, and the placeholder in its machine code is then overwritten with the
//! real data.
//!
//! This relies only on wasmtime storing the initial memory verbatim. If the placeholder does not occur exactly once in the machine
//! code, the component is compiled as it is. The cache never contains the data of a component.

use std::ops::Range;

use wasm_encoder::{
    ConstExpr, DataCountSection, DataSection, Encode as _, MemorySection, MemoryType, RawSection,
    Section as _,
};
use wasmparser::{Chunk, DataKind, Operator, Parser, Payload, TypeRef};

use super::rewrite::PAGE_LEN;
use super::shared::SharedCode;
use crate::component::indices;
use crate::digest::Digest;

/// A component with less data compiles quickly, or its data changes together with its code.
pub(super) const DATA_LEN_MIN: usize = 1 << 20;
/// The placeholder covers whole multiples of this length, so that it stays the same when the data grows a little.
const STEP_LEN: usize = 4 << 20;
/// The longest placeholder. Data that is spread over more memory is probably sparse.
pub(super) const IMAGE_LEN_MAX: usize = 128 << 20;
const CORE_MODULE_SECTION: u8 = 1;

/// Returns the machine code of `component`. `compile` is called for the component or for its template, unless `cache` has the
/// template's machine code. `fingerprint` identifies everything else that the result of `compile` depends on.
pub(super) fn machine_code(
    component: &[u8],
    cache: Option<&SharedCode>,
    fingerprint: &str,
    compile: impl Fn(&[u8]) -> wasmtime::Result<Vec<u8>>,
) -> wasmtime::Result<Vec<u8>> {
    let from_template = || {
        let cache = cache?;
        let template = Template::of(super::unused::split(component).0)?;
        let mut code = match cache.read(fingerprint, template.placeholder.key) {
            Some(code) => code,
            None => {
                // The error of the component itself is reported, if it has one.
                let code = compile(&template.component()).ok()?;
                // A cache that cannot be written only makes the next build slower.
                let _ = cache.write(fingerprint, template.placeholder.key, &code);
                code
            }
        };
        let filled = template.placeholder.fill(&mut code, &template.module.segments);
        filled.map(|()| code)
    };
    from_template().map_or_else(|| compile(component), Ok)
}

/// A component, split at the data of its core module with the most data.
struct Template<'a> {
    /// The bytes of the component before and after the section that contains the module.
    around: [&'a [u8]; 2],
    module: Module<'a>,
    placeholder: Placeholder,
}

/// The bytes that stand for the data of a component.
#[derive(Clone, Copy)]
struct Placeholder {
    /// The first address that it covers.
    start: usize,
    len: usize,
    /// The digest of everything except the data. The placeholder begins and ends with it, so the component cannot contain a
    /// copy of the placeholder.
    key: Digest,
}

/// A core module that defines one memory, and whose data is all in active segments within that memory.
#[derive(Default)]
pub(super) struct Module<'a> {
    sections: Vec<Section<'a>>,
    /// The address and the bytes of each segment, in the order in which they are applied.
    pub(super) segments: Vec<(usize, &'a [u8])>,
    pub(super) memory_len: usize,
    pub(super) memory_pages_max: Option<u64>,
}

enum Section<'a> {
    Other(RawSection<'a>),
    Memory,
    DataCount,
    Data,
}

impl<'a> Template<'a> {
    fn of(component: &'a [u8]) -> Option<Self> {
        let (section, module) = module_with_data(component)?;
        let start = module.segments.iter().map(|(at, _)| *at).min()?;
        let end = module.segments.iter().map(|(at, bytes)| at + bytes.len()).max()?;
        let end = end.next_multiple_of(STEP_LEN);
        let image = start - start % STEP_LEN..if end + STEP_LEN < module.memory_len {
            end
        } else {
            module.memory_len
        };
        if module.data_len() < DATA_LEN_MIN || !(DATA_LEN_MIN..=IMAGE_LEN_MAX).contains(&image.len()) {
            return None;
        }
        Some(Self::new(component, section, module, image))
    }

    fn new(component: &'a [u8], section: Range<usize>, module: Module<'a>, image: Range<usize>) -> Self {
        let around = [&component[..section.start], &component[section.end..]];
        let mut hash = blake3::Hasher::new();
        hash.update(format!("template {image:?}").as_bytes());
        for part in [around[0], &module.with_data(image.start, &[]), around[1]] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        Self {
            around,
            module,
            placeholder: Placeholder {
                start: image.start,
                len: image.len(),
                key: Digest::from_bytes(hash.finalize().into()),
            },
        }
    }

    fn component(&self) -> Vec<u8> {
        let Placeholder { start, len, .. } = self.placeholder;
        let marker = self.placeholder.marker();
        let placeholder = [&marker[..], &vec![0; len - 2 * marker.len()], &marker].concat();
        let mut component = self.around[0].to_vec();
        component.push(CORE_MODULE_SECTION);
        self.module.with_data(start, &placeholder)[..].encode(&mut component);
        component.extend_from_slice(self.around[1]);
        component
    }
}

impl Placeholder {
    /// The ends are not zero, because wasmtime does not store the zeros at the ends of an initial memory.
    fn marker(&self) -> [u8; 32] {
        self.key.to_bytes().map(|byte| byte | 1)
    }

    /// Overwrites the placeholder in the template's machine code with `segments`, each of which has an address and bytes.
    fn fill(&self, code: &mut [u8], segments: &[(usize, &[u8])]) -> Option<()> {
        let marker = self.marker();
        let found: Vec<_> = memchr::memmem::find_iter(code, &marker).take(3).collect();
        let &[first, last] = &found[..] else { return None };
        let image = &mut code[first..last + marker.len()];
        if image.len() != self.len {
            return None;
        }
        image[..marker.len()].fill(0);
        image[last - first..].fill(0);
        for (at, bytes) in segments {
            let place = image.get_mut(at.checked_sub(self.start)?..)?;
            place.get_mut(..bytes.len())?.copy_from_slice(bytes);
        }
        Some(())
    }
}

/// Returns the module that defines a memory and has the most data, with the position of its section.
fn module_with_data(component: &[u8]) -> Option<(Range<usize>, Module<'_>)> {
    // A start function may run before the compilation, and it must see the real data.
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    if payloads.any(|payload| matches!(payload, Payload::StartSection { .. })) {
        return None;
    }

    let modules = modules_of(component)?.into_iter();
    let modules = modules.filter_map(|(section, bytes)| Some((section, Module::read(bytes)?)));
    modules.max_by_key(|(_, module)| module.data_len())
}

/// Whether a module has a data segment that is not empty.
pub(super) fn has_data(module: &[u8]) -> bool {
    Parser::new(0).parse_all(module).any(|payload| match payload {
        Ok(Payload::DataSection(segments)) => segments
            .into_iter()
            .any(|segment| !segment.is_ok_and(|segment| segment.data.is_empty())),
        _ => false,
    })
}

/// The core modules at the top level of a component, each with the position of its whole section.
fn modules_of(component: &[u8]) -> Option<Vec<(Range<usize>, &[u8])>> {
    let mut parser = Parser::new(0);
    let mut at = 0;
    let mut modules = Vec::new();
    loop {
        let Chunk::Parsed { consumed, payload } = parser.parse(component.get(at..)?, true).ok()? else {
            return None;
        };
        let start = at;
        at += consumed;
        match payload {
            Payload::ModuleSection { unchecked_range, .. } => {
                at = unchecked_range.end as usize;
                modules.push((start..at, component.get(indices(unchecked_range))?));
            }
            Payload::ComponentSection { unchecked_range, .. } => at = unchecked_range.end as usize,
            Payload::End(_) => return Some(modules),
            _ => {}
        }
    }
}

impl<'a> Module<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut module = Self::default();
        let mut memories = 0;

        // The parser rejects a data count that differs from the number of segments.
        for payload in Parser::new(0).parse_all(bytes) {
            let payload = payload.ok()?;
            match &payload {
                Payload::ImportSection(imports) => {
                    for import in imports.clone().into_imports() {
                        (!matches!(import.ok()?.ty, TypeRef::Memory(_))).then_some(())?;
                    }
                }
                Payload::MemorySection(defined) => {
                    for memory in defined.clone() {
                        let memory = memory.ok().filter(|memory| {
                            !memory.memory64 && !memory.shared && memory.page_size_log2.is_none()
                        })?;
                        module.memory_len = usize::try_from(memory.initial.checked_mul(1 << 16)?).ok()?;
                        module.memory_pages_max = memory.maximum;
                        memories += 1;
                    }
                }
                Payload::DataSection(segments) => {
                    for segment in segments.clone() {
                        let segment = segment.ok()?;
                        // Wizer leaves these in place of the old segments. To the code, they equal an active segment.
                        if matches!(segment.kind, DataKind::Passive) && segment.data.is_empty() {
                            continue;
                        }

                        let at = address_of(&segment.kind)
                            .filter(|at| at + segment.data.len() <= module.memory_len)?;
                        module.segments.push((at, segment.data));
                    }
                }
                _ => {}
            }

            module.sections.extend(match (&payload, payload.as_section()) {
                (Payload::MemorySection(_), _) => Some(Section::Memory),
                (Payload::DataSection(_), _) => Some(Section::Data),
                (Payload::DataCountSection { .. }, _) => Some(Section::DataCount),
                (_, Some((id, range))) => Some(Section::Other(RawSection {
                    id,
                    data: bytes.get(indices(range))?,
                })),
                (_, None) => None,
            });
        }

        (memories == 1).then_some(module)
    }

    pub(super) fn data_len(&self) -> usize {
        self.segments.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    /// Encodes the module with a single data segment. Code that names another segment makes the result invalid.
    fn with_data(&self, at: usize, data: &[u8]) -> Vec<u8> {
        let mut bytes = wasm_encoder::Module::HEADER.to_vec();
        for section in &self.sections {
            match section {
                Section::Other(section) => section.append_to(&mut bytes),
                Section::Memory => MemorySection::new()
                    .memory(MemoryType {
                        minimum: self.memory_len as u64 / PAGE_LEN,
                        maximum: self.memory_pages_max,
                        memory64: false,
                        shared: false,
                        page_size_log2: None,
                    })
                    .append_to(&mut bytes),
                Section::DataCount => DataCountSection { count: 1 }.append_to(&mut bytes),
                Section::Data => {
                    let address = ConstExpr::i32_const(u32::try_from(at).unwrap_or(u32::MAX).cast_signed());
                    let mut segments = DataSection::new();
                    segments.active(0, &address, data.iter().copied());
                    segments.append_to(&mut bytes);
                }
            }
        }
        bytes
    }
}

/// The address of an active segment of the first memory, if the address is a constant.
fn address_of(kind: &DataKind<'_>) -> Option<usize> {
    let DataKind::Active {
        memory_index: 0,
        offset_expr,
    } = kind
    else {
        return None;
    };
    let mut operators = offset_expr.get_operators_reader();
    match (operators.read().ok()?, operators.read().ok()?) {
        (Operator::I32Const { value }, Operator::End) => usize::try_from(value.cast_unsigned()).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use wasmtime::component::{Component, Linker};
    use wasmtime::{Engine, Store};

    use super::*;

    /// A component that returns a byte of its memory, which contains a megabyte of `x` at 65,536, and then `more`.
    fn component(more: &str) -> Vec<u8> {
        let filler = "x".repeat(DATA_LEN_MIN);
        wat::parse_str(format!(
            r#"(component
                (core module $m (memory 48) (data (i32.const 65536) "{filler}") {more}
                    (func (export "at") (param i32) (result i32) (i32.load8_u (local.get 0))))
                (core instance $i (instantiate $m))
                (func (export "at") (param "at" u32) (result u8) (canon lift (core func $i "at"))))"#
        ))
        .unwrap()
    }

    #[test]
    fn components_that_differ_in_their_unused_imports_are_compiled_once() {
        let folder = tempfile::tempdir().unwrap();
        let cache = SharedCode::open(&folder.path().join("aot")).unwrap();
        let engine = Engine::default();
        let compiles = Cell::new(0);
        for unused in ["", "a:b/c", "a:b/c\na:b/d"] {
            let mut bytes = component("");
            wasm_encoder::CustomSection {
                name: "weft:unused-imports".into(),
                data: unused.as_bytes().into(),
            }
            .append_to(&mut bytes);
            assert_eq!(super::super::unused::split(&bytes).1, unused.lines().collect());
            let compile = |bytes: &[u8]| {
                compiles.set(compiles.get() + 1);
                engine.precompile_component(bytes)
            };
            machine_code(&bytes, Some(&cache), "engine", compile).unwrap();
        }
        assert_eq!(compiles.get(), 1);
    }

    #[test]
    fn only_new_code_is_compiled_and_each_component_gets_exactly_its_own_data() {
        let folder = tempfile::tempdir().unwrap();
        let cache = SharedCode::open(&folder.path().join("aot")).unwrap();
        let engine = Engine::default();
        let compiles = Cell::new(0);
        let addresses = [0, 31, 65_535, 65_536, 65_537, 2_000_000, 3_145_727];
        for (more, expected, compiles_so_far) in [
            ("", *b"\0\0\0xx\0\0", 1),
            (r#"(data (i32.const 2000000) "a")"#, *b"\0\0\0xxa\0", 1),
            (
                r#"(data (i32.const 0) "b") (data (i32.const 65537) "c") (data (i32.const 3145727) "d")"#,
                *b"b\0\0xc\0d",
                1,
            ),
            (r#"(data "") (data (i32.const 31) "w")"#, *b"\0w\0xx\0\0", 1),
            ("(func)", *b"\0\0\0xx\0\0", 2),
            // A passive segment with data, and code that names a segment, rule out a template.
            (
                r#"(data "e") (func $s (memory.init 1 (i32.const 31) (i32.const 0) (i32.const 1))) (start $s)"#,
                *b"\0e\0xx\0\0",
                3,
            ),
            (
                r#"(data (i32.const 31) "f") (func (data.drop 1))"#,
                *b"\0f\0xx\0\0",
                5,
            ),
        ] {
            let code = machine_code(&component(more), Some(&cache), "engine", |bytes| {
                compiles.set(compiles.get() + 1);
                engine.precompile_component(bytes)
            });
            // SAFETY: this engine has compiled the code, and only the initial memory was changed since.
            let component = unsafe { Component::deserialize(&engine, code.unwrap()) }.unwrap();
            let mut store = Store::new(&engine, ());
            let instance = Linker::new(&engine).instantiate(&mut store, &component).unwrap();
            let at = instance
                .get_typed_func::<(u32,), (u8,)>(&mut store, "at")
                .unwrap();
            let found = addresses.map(|address| at.call(&mut store, (address,)).unwrap().0);
            assert_eq!((found, compiles.get()), (expected, compiles_so_far), "{more}");
        }
    }
}
