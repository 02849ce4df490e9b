//! Generates a component from a file of canned answers, so that hosts need no special support for fakes.
//!
//! Each line is `FUNCTION(ARGUMENTS) -> RESULT`, with values in WAVE and `..` for any arguments. The function's types
//! come from the imports of its callers. The generated function tries the lines in order ([`code`]), and compares
//! arguments by their representation in the canonical ABI ([`layout`]).

mod code;
mod layout;

use std::collections::BTreeMap;

use wasm_wave::untyped::UntypedFuncCall;
use wasm_wave::value::{Value, resolve_wit_func_type};
use wasm_wave::wasm::WasmFunc as _;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::decoding::{DecodedWasm, decode};
use wit_parser::{Function, InterfaceId, Resolve, WorldId, WorldKey};

use crate::app::provider_world::ProviderWorld;

/// Why a fake could not be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FakeError {
    /// The interfaces that it would export cannot be read or combined.
    #[error("{0}")]
    Interfaces(String),
    /// A line of its file is invalid. The text follows the file's name and a colon.
    #[error("{line}: {reason}")]
    Line {
        /// The number of the line, from 1.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
}

/// The interfaces that a fake exports.
#[derive(Default)]
pub struct Interfaces {
    resolve: Resolve,
    ids: BTreeMap<String, InterfaceId>,
}

/// An exported function, with the answers that the file lists for it.
struct Export<'a> {
    interface: &'a str,
    function: &'a Function,
    answers: Vec<Answer>,
}

struct Answer {
    /// `None` matches any arguments.
    arguments: Option<Vec<Value>>,
    result: Option<Value>,
}

fn text(error: impl std::fmt::Display) -> String {
    format!("{error:#}")
}

impl Interfaces {
    /// Adds each interface that the component imports and for which `wanted` returns true.
    pub fn add_imports(&mut self, component: &[u8], wanted: impl Fn(&str) -> bool) -> Result<(), FakeError> {
        let DecodedWasm::Component(resolve, world) =
            decode(component).map_err(|error| FakeError::Interfaces(text(error)))?
        else {
            return Ok(());
        };
        let imports = resolve.worlds[world].imports.keys().filter_map(|key| match key {
            WorldKey::Interface(id) => Some((resolve.id_of(*id)?, *id)),
            WorldKey::Name(_) => None,
        });
        let imports: Vec<_> = imports.filter(|(name, _)| wanted(name)).collect();
        self.merge(resolve, imports).map_err(FakeError::Interfaces)
    }

    /// Adds the interfaces whose functions a provider calls.
    pub fn add_provider(
        &mut self,
        ProviderWorld {
            resolve, imported, ..
        }: ProviderWorld,
    ) -> Result<(), FakeError> {
        let called = imported
            .into_iter()
            .filter(|id| !resolve.interfaces[*id].functions.is_empty());
        let called = called.filter_map(|id| Some((resolve.id_of(id)?, id))).collect();
        self.merge(resolve, called).map_err(FakeError::Interfaces)
    }

    /// Whether no interface has been added.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    fn merge(&mut self, mut resolve: Resolve, imports: Vec<(String, InterfaceId)>) -> Result<(), String> {
        if imports.is_empty() {
            return Ok(());
        }
        // Empty the worlds, because the worlds of all components have the same name and can be merged only if they are
        // equal.
        for (_, world) in &mut resolve.worlds {
            world.imports.clear();
            world.exports.clear();
        }
        let moved = self.resolve.merge(resolve).map_err(text)?;
        self.ids.extend(
            imports
                .into_iter()
                .filter_map(|(name, id)| Some((name, moved.interfaces[id.index()]?))),
        );
        Ok(())
    }

    /// Generates the component that returns the answers in `file`. An error message begins with a line number.
    pub fn component(mut self, file: &str) -> Result<Vec<u8>, FakeError> {
        let world = self.add_world().map_err(FakeError::Interfaces)?;

        let mut exports = Vec::new();
        for (interface, id) in &self.ids {
            let functions = self.resolve.interfaces[*id].functions.values();
            exports.extend(functions.map(|function| Export {
                interface,
                function,
                answers: Vec::new(),
            }));
        }
        for (at, line) in file
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .enumerate()
        {
            if !(line.is_empty() || line.starts_with('#') || line.starts_with("//")) {
                add_line(&self.resolve, &mut exports, line)
                    .map_err(|reason| FakeError::Line { line: at + 1, reason })?;
            }
        }
        let module = code::module(&self.resolve, world, &exports).map_err(text);
        module
            .and_then(|module| self.wrap(world, module))
            .map_err(|why| FakeError::Line {
                line: 1,
                reason: format!("failed to build a component from this fake: {why}"),
            })
    }

    /// Adds the world that exports all interfaces.
    fn add_world(&mut self) -> Result<WorldId, String> {
        // `%` escapes names that may be WIT keywords.
        let exports: String = self
            .ids
            .keys()
            .map(|name| format!("export %{};", name.replace(':', ":%").replace('/', "/%")))
            .collect();
        let package = self
            .resolve
            .push_str(
                "fake.wit",
                &format!("package weft:fake; world fake {{ {exports} }}"),
            )
            .map_err(text)?;
        self.resolve.select_world(&[package], None).map_err(text)
    }

    fn wrap(&self, world: WorldId, mut module: Vec<u8>) -> Result<Vec<u8>, String> {
        embed_component_metadata(&mut module, &self.resolve, world, StringEncoding::UTF8, false)
            .map_err(text)?;
        ComponentEncoder::default()
            .validate(true)
            .module(&module)
            .map_err(text)?
            .encode()
            .map_err(text)
    }
}

fn add_line(resolve: &Resolve, exports: &mut [Export<'_>], line: &str) -> Result<(), String> {
    const FORM: &str = "expected FUNCTION(ARGUMENTS) -> RESULT on one line, or FUNCTION(..) -> RESULT";
    let (name, rest) = line.split_once('(').ok_or(FORM)?;
    let export = find(exports, name.trim())?;
    let types = resolve_wit_func_type(resolve, export.function).map_err(text)?;

    // Try each arrow, because a string among the arguments may also contain one.
    let arrows = rest
        .match_indices("->")
        .map(|(at, _)| (rest[..at].trim(), rest[at + 2..].trim()));
    let (call, result) = arrows
        .chain([(rest, "")])
        .find_map(|(arguments, result)| match arguments {
            "..)" => Some((None, result)),
            _ => Some((
                Some(
                    UntypedFuncCall::parse(&format!("f({arguments}"))
                        .ok()?
                        .into_owned(),
                ),
                result,
            )),
        })
        .ok_or(FORM)?;

    let params: Vec<_> = types.params().collect();
    let arguments = call
        .map(|call| call.to_wasm_params(&params))
        .transpose()
        .map_err(|error| format!("the arguments don't match the signature {types}: {error}"))?;

    let result = match types.results().next() {
        Some(ty) => Some(
            wasm_wave::from_str(&ty, result)
                .map_err(|error| format!("the result does not match the signature {types}: {error}"))?,
        ),
        None if result.is_empty() => None,
        None => return Err(format!("{name} returns nothing: remove the result")),
    };

    export.answers.push(Answer { arguments, result });
    Ok(())
}

/// The export that `FUNCTION` or `INTERFACE.FUNCTION` names.
fn find<'e, 'a>(exports: &'e mut [Export<'a>], name: &str) -> Result<&'e mut Export<'a>, String> {
    let full = |export: &Export<'_>| {
        format!(
            "{}.{}",
            export.interface.split(['/', '@']).nth(1).unwrap_or_default(),
            export.function.name
        )
    };
    let known: Vec<_> = exports.iter().map(full).collect();
    let mut named = exports
        .iter_mut()
        .filter(|export| export.function.name == name || full(export) == name);
    match (named.next(), named.next()) {
        (Some(export), None) => Ok(export),
        _ => Err(format!(
            "`{name}` is not one of the functions that the actor's callers use: [{}]",
            known.join(", ")
        )),
    }
}
