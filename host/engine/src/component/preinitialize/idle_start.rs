//! Removes a start function that does nothing, without running or compiling it.
//!
//! A component that is made from a library in Rust calls `_initialize` of wasi-libc, which notes that it has run and then calls the
//! static constructors. Most actors have none. With that call, they would be compiled twice, and would get no image of their start-up.

use std::borrow::Cow;

use wasm_encoder::{ComponentSectionId, SectionId};
use wasmparser::{ExternalKind, FunctionBody, Operator, Parser, Payload, TypeRef};

use crate::component::indices;
use crate::component::rewrite::sections;

const INITIALIZE: &str = "_initialize";

/// Returns the component without its start function, if that is an `_initialize` without constructors.
pub(in crate::component) fn without_idle_start(component: &[u8]) -> Cow<'_, [u8]> {
    let Some(at) = idle_start_section(component) else {
        return Cow::Borrowed(component);
    };

    // The section becomes a custom section of the same length with an empty name, so no other byte moves.
    let mut changed = component.to_vec();
    changed[at] = SectionId::Custom as u8;
    changed[at + 2] = 0;
    Cow::Owned(changed)
}

/// The position of the start section that can be removed. Its length has one byte, and is not zero.
fn idle_start_section(component: &[u8]) -> Option<usize> {
    let mut modules = Vec::new();
    for (id, data) in sections(component).ok()? {
        if id == ComponentSectionId::CoreModule as u8 {
            modules.push(Outline::read(data)?);
        }
    }

    let caller = only(modules.iter().filter(|module| module.start.is_some()))?;
    let owner = only(modules.iter().filter(|module| module.initialize.is_some()))?;
    let (function, contents) = caller.start?;
    if *caller.imports.get(function as usize)? != INITIALIZE || !owner.has_idle_initialize()? {
        return None;
    }

    let at = component.element_offset(contents.first()?)?.checked_sub(2)?;
    let head = [SectionId::Start as u8, u8::try_from(contents.len()).ok()?];
    component[at..].starts_with(&head).then_some(at)
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The functions of a core module.
#[derive(Default)]
struct Outline<'a> {
    /// The names of the imported functions, which have the first indices.
    imports: Vec<&'a str>,
    bodies: Vec<FunctionBody<'a>>,
    /// The function that is exported as [`INITIALIZE`].
    initialize: Option<u32>,
    /// The start function, and the contents of its section.
    start: Option<(u32, &'a [u8])>,
}

impl<'a> Outline<'a> {
    fn read(module: &'a [u8]) -> Option<Self> {
        let mut outline = Self::default();
        for payload in Parser::new(0).parse_all(module) {
            match payload.ok()? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        let import = import.ok()?;
                        if matches!(import.ty, TypeRef::Func(_) | TypeRef::FuncExact(_)) {
                            outline.imports.push(import.name);
                        }
                    }
                }
                Payload::ExportSection(exports) => {
                    let mut exports = exports.into_iter().map_while(Result::ok);
                    let found = exports.find(|own| own.name == INITIALIZE && own.kind == ExternalKind::Func);
                    outline.initialize = found.map(|export| export.index);
                }
                Payload::StartSection { func, range } => {
                    outline.start = Some((func, module.get(indices(range))?))
                }
                Payload::CodeSectionEntry(body) if outline.initialize.is_some() => outline.bodies.push(body),
                _ => {}
            }
        }
        Some(outline)
    }

    /// Whether [`INITIALIZE`] only traps on a second call, and calls an empty function.
    fn has_idle_initialize(&self) -> Option<bool> {
        use Operator::{
            Block, BrIf, Call, End, GlobalGet, I32Add, I32Const, I32Eqz, I32Load, I32Store, Unreachable,
        };

        #[rustfmt::skip]
        let [
            Block { .. }, GlobalGet { .. }, I32Const { value: read }, I32Add, I32Load { .. }, I32Eqz, BrIf { .. }, Unreachable, End,
            GlobalGet { .. }, I32Const { value: written }, I32Add, I32Const { value: 1 }, I32Store { .. },
            Call { function_index: constructors }, End,
        ] = self.first_instructions(self.initialize?)?[..] else {
            return None;
        };

        Some(read == written && self.first_instructions(constructors)? == [End])
    }

    fn first_instructions(&self, function: u32) -> Option<Vec<Operator<'a>>> {
        const LEN_MAX: usize = 32;

        let body = self
            .bodies
            .get((function as usize).checked_sub(self.imports.len())?)?;
        let instructions = body.get_operators_reader().ok()?.into_iter().take(LEN_MAX);
        instructions.collect::<Result<_, _>>().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A component as Rust's linker makes it.
    fn component(constructors: &str, after_them: &str, called: &str) -> Vec<u8> {
        let flag = "(i32.add (global.get 0) (i32.const 64))";
        wat::parse_str(format!(
            r#"(component
                (core module $main
                    (memory 1) (global i32 (i32.const 0))
                    (func $constructors {constructors})
                    (func (export "other") unreachable)
                    (func (export "_initialize")
                        (block (br_if 0 (i32.eqz (i32.load {flag}))) unreachable)
                        (i32.store {flag} (i32.const 1))
                        (call $constructors) {after_them}))
                (core instance $main (instantiate $main))
                (core module $fixup (import "main" "{called}" (func)) (start 0))
                (core instance (instantiate $fixup (with "main" (instance $main)))))"#
        ))
        .unwrap()
    }

    fn has_start(component: &[u8]) -> bool {
        wasmparser::validate(component).unwrap();
        let mut payloads = Parser::new(0).parse_all(component);
        payloads.any(|payload| matches!(payload, Ok(Payload::StartSection { .. })))
    }

    #[test]
    fn a_start_function_is_removed_only_if_it_does_nothing() {
        const WRITE: &str = "(i32.store (i32.const 0) (i32.const 7))";

        for (constructors, after_them, called, stays) in [
            ("", "", INITIALIZE, false),
            (WRITE, "", INITIALIZE, true),
            ("", WRITE, INITIALIZE, true),
            ("", "", "other", true),
        ] {
            let component = component(constructors, after_them, called);
            assert_eq!(has_start(&without_idle_start(&component)), stays);
        }
    }

    #[test]
    fn a_damaged_component_causes_no_panic() {
        let whole = component("", "", INITIALIZE);

        for at in 0..whole.len() {
            for byte in [0, 1, 8, 0x80, 0xff] {
                let mut damaged = whole.clone();
                damaged[at] = byte;
                assert_eq!(without_idle_start(&damaged).len(), whole.len());
            }
        }
    }
}
