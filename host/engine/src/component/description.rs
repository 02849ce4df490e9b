//! Describes the imports and exports of a component.
//!
//! A description contains enough to check and resolve links without loading the machine code. It is stored next to the
//! component ([`crate::artifact`]), and depends only on the component's bytes. Calls by reflection need the loaded
//! component ([`crate::artifact::lazy`]).

use serde::{Deserialize, Serialize};
use wasmparser::component_types::{ComponentEntityType, ComponentItem};
use wasmparser::types::{Types, TypesRef};
use wasmparser::{Parser, Payload, ValidPayload, Validator};
use wasmtime::component::Component;
use weft_compose::release::Requirement;
use wit_parser::decoding::{DecodedWasm, decode};
use wit_parser::{Resolve, WorldItem, WorldKey};

use super::abi::original_name;
use super::imports::{ActorImport, PACKED_HANDLER, exported_functions, exported_interfaces};
use super::inspect::{FEATURES, Provision, provision, provision_of, serves_http};
use super::missed_variables::MissedVariables;
use super::preinitialize::actor::INITIALIZE;
use super::signature::Signature;
use super::start_up::StartUpExport;
use super::{ComponentBytes, slots, unused, wit};
use crate::engine::Abi;

/// The interface that an actor imports to select links.
pub const LINK_CHOICE: &str = "wasmcloud:bus/lattice";

/// The version of the format. A description of another version is regenerated from the component.
const VERSION: u32 = 1;

/// The imports and exports of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    v: u32,
    /// The size of the component's Wasm file, in bytes.
    pub len: usize,
    /// Whether it can answer HTTP requests.
    pub http: bool,
    /// Which engine runs it.
    #[serde(default)]
    pub abi: Abi,
    /// Whether it uses WebAssembly exceptions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_exceptions: bool,
    /// Whether it exports the function that `preinitialize` calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_initializer: bool,
    /// The export that runs its start-up. Releases up to 0.4 did not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start_up: Option<StartUpExport>,
    /// The variables that its top-level code has found unset during its build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_variables: Option<Box<MissedVariables>>,
    /// The slots of the instance pool that one instance fills. Releases up to 0.3 did not store this, which reads as 0.
    #[serde(default)]
    pub slots: u32,
    /// All of its imports, and how they were provided when this was written.
    imports: Vec<Import>,
    /// Its imports from other actors, in the component's order.
    pub actor_imports: Vec<Interface>,
    /// Its exports, in the component's order.
    pub exports: Vec<Interface>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Import {
    name: String,
    provision: Provision,
    /// Whether the component says that it [never calls](unused) the import.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unused: bool,
}

/// An interface and its functions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// With its version, for example `shop:api/catalog@0.1.0`.
    pub interface: String,
    /// The interface's functions. For an import, only the functions that the component uses.
    pub functions: Vec<Function>,
}

/// A function and its type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// Its type as WIT writes it, with all named types written out. The rule of compatibility reads this text.
    pub signature: String,
    /// A digest of the types of its parameters and result, by which two functions are compared; names of parameters are
    /// not part of it. `None` if one of the types can't be passed between actors.
    pub types: Option<String>,
}

impl Function {
    /// Whether the function has a result. Only a function without a result can be stored as a job.
    pub fn has_result(&self) -> bool {
        self.signature.contains(") -> ")
    }

    fn new(name: &str, signature: &Signature) -> Self {
        Self {
            name: name.to_owned(),
            signature: signature.to_string(),
            types: signature.types(),
        }
    }
}

/// An item of a world, if it is an interface, with the functions that `has` accepts. A world lists an interface once,
/// even if the component imports fewer of its functions than it exports.
fn interface(
    resolve: &Resolve,
    (key, item): (&WorldKey, &WorldItem),
    has: impl Fn(&str, &str) -> bool,
) -> Option<Interface> {
    let WorldItem::Interface { id, .. } = item else {
        return None;
    };
    let name = resolve.name_world_key(key);
    let functions = resolve.interfaces[*id].functions.values();
    let own = functions.filter(|function| has(&name, &function.name));
    let functions = own.map(|function| Function::new(&function.name, &wit::signature(resolve, function)));
    Some(Interface {
        functions: functions.collect(),
        interface: name,
    })
}

/// Whether an instance that a component imports or exports has `function`.
fn has_function(types: TypesRef<'_>, instance: Option<&ComponentItem>, function: &str) -> bool {
    match instance.map(|instance| instance.ty) {
        Some(ComponentEntityType::Instance(id)) => types[id].exports.contains_key(function),
        _ => false,
    }
}

/// Returns the types of a component. The bodies of its functions are left to the compiler, because they take long to validate.
fn types_of(component: &[u8]) -> Option<Types> {
    let mut validator = Validator::new_with_features(FEATURES);
    let mut outermost = None;
    for payload in Parser::new(0).parse_all(component) {
        if let ValidPayload::End(types) = validator.payload(&payload.ok()?).ok()? {
            outermost = Some(types);
        }
    }
    outermost
}

/// Whether a component defines a tag, without which it cannot throw an exception.
fn has_exceptions(component: &[u8]) -> bool {
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    payloads.any(|payload| matches!(payload, Payload::TagSection(_)))
}

impl Description {
    /// Describes a component whose file is `bytes`; `http` is whether it exports an HTTP handler of the right types.
    pub fn of(component: &Component, imports: &[ActorImport], http: bool, abi: Abi, bytes: &[u8]) -> Self {
        let ty = component.component_type();
        let (_, unused) = unused::split(bytes);
        let all = ty.imports(component.engine());
        let all = all
            .filter(|(name, _)| *name != super::memory_module::IMPORT)
            .map(|(name, _)| Import {
                name: original_name(name),
                provision: provision(&original_name(name)),
                is_unused: unused.contains(&*original_name(name)),
            });

        let actor_imports = imports.iter().map(|import| {
            let functions = import.functions.iter();
            Interface {
                interface: import.interface.clone(),
                functions: functions
                    .map(|f| Function::new(&f.name, &(&f.ty).into()))
                    .collect(),
            }
        });

        let exports = exported_interfaces(component).into_iter().map(|interface| {
            let functions = exported_functions(component, &interface);
            Interface {
                functions: functions
                    .iter()
                    .map(|(name, export)| Function::new(name, &(&export.ty).into()))
                    .collect(),
                interface,
            }
        });

        let has_exceptions = has_exceptions(bytes);
        Self {
            v: VERSION,
            len: bytes.len(),
            has_exceptions,
            slots: slots::count(bytes, has_exceptions),
            start_up: Some(StartUpExport::of(bytes)),
            missed_variables: MissedVariables::of(&unused).map(Box::new),
            has_initializer: component.get_export_index(None, INITIALIZE).is_some(),
            http,
            abi,
            imports: all.collect(),
            actor_imports: actor_imports.collect(),
            exports: exports.collect(),
        }
    }

    /// The names of the parameters of a function that the component exports or imports. `interface` has no version.
    pub fn parameter_names(&self, interface: &str, function: &str) -> Vec<String> {
        let interfaces = self.exports.iter().chain(&self.actor_imports);
        let found = interfaces
            .filter(|known| known.interface.split('@').next() == Some(interface))
            .find_map(|known| known.functions.iter().find(|known| known.name == function));
        let mut depth = 0_i32;
        // The types of parameters contain colons and commas too, but only within brackets.
        let outermost = found
            .into_iter()
            .flat_map(|found| found.signature.chars())
            .map_while(|c| {
                depth += i32::from("(<{".contains(c)) - i32::from(")>}".contains(c));
                (depth > 0 || c != ')').then_some((depth == 1 && c != '(').then_some(c))
            });
        let list = String::from_iter(outermost.flatten());
        let names = list.split(',').filter_map(|parameter| parameter.split_once(':'));
        names.map(|(name, _)| name.trim().to_owned()).collect()
    }

    /// Describes a component from its embedded WIT, without compiling it. Returns `None` if it has no readable WIT.
    pub fn read(component: &ComponentBytes) -> Option<Self> {
        let DecodedWasm::Component(resolve, world) = decode(&component.bytes).ok()? else {
            return None;
        };

        let types = types_of(&component.bytes)?;
        let types = types.as_ref();
        let imported = |interface: &str, function: &str| {
            has_function(types, types.component_item_for_import(interface), function)
        };
        let exported = |interface: &str, function: &str| {
            has_function(types, types.component_item_for_export(interface), function)
        };

        let world = &resolve.worlds[world];
        let is_actors = |(key, item): &(&WorldKey, &WorldItem)| {
            provision_of(&resolve, &resolve.name_world_key(key), item) == Provision::Actor
        };

        let (_, unused) = unused::split(&component.bytes);
        let imports = world.imports.keys().map(|key| {
            let name = resolve.name_world_key(key);
            Import {
                provision: provision(&name),
                is_unused: unused.contains(&*name),
                name,
            }
        });

        let actor_imports = world.imports.iter().filter(is_actors);
        let actor_imports = actor_imports.filter_map(|import| interface(&resolve, import, imported));
        let exports = world.exports.iter();
        let exports = exports.filter_map(|export| interface(&resolve, export, exported));
        let exports: Vec<_> = exports
            .filter(|export| export.interface != PACKED_HANDLER)
            .collect();

        let has_exceptions = has_exceptions(&component.bytes);
        Some(Self {
            v: VERSION,
            len: component.bytes.len(),
            has_exceptions,
            slots: slots::count(&component.bytes, has_exceptions),
            start_up: Some(StartUpExport::of(&component.bytes)),
            missed_variables: MissedVariables::of(&unused).map(Box::new),
            has_initializer: types.component_item_for_export(INITIALIZE).is_some(),
            abi: Abi::of(&component.bytes),
            http: exports.iter().any(|export| serves_http(&export.interface)),
            imports: imports.collect(),
            actor_imports: actor_imports
                .filter(|import| !import.functions.is_empty())
                .collect(),
            exports,
        })
    }

    /// Whether the description is still valid: neither its format nor the platform's interfaces have changed.
    pub fn is_current(&self) -> bool {
        self.v == VERSION
            && self.slots > 0
            && self.start_up.is_some()
            && self
                .imports
                .iter()
                .all(|import| provision(&import.name) == import.provision)
    }

    /// The export that runs its start-up.
    pub fn start_up(&self) -> StartUpExport {
        self.start_up.unwrap_or_default()
    }

    /// The imported interfaces that providers serve.
    pub fn provider_imports(&self) -> impl Iterator<Item = &str> {
        let used = self.imports.iter().filter(|import| !import.is_unused);
        let mut seen = std::collections::HashSet::new();
        used.map(|import| weft_compose::platform::linked_as(&import.name))
            .filter(move |name| {
                provision(name) == Provision::Link && !name.contains("/types@") && seen.insert(*name)
            })
    }

    /// Whether it imports an interface of Spin.
    pub fn is_for_spin(&self) -> bool {
        self.imports
            .iter()
            .any(|import| weft_compose::platform::is_for_spin(&import.name))
    }

    /// The interfaces that it uses, and that all hosts must therefore support.
    pub fn requirements(&self) -> impl Iterator<Item = Requirement> {
        self.imports
            .iter()
            .filter_map(|import| weft_compose::platform::requirement(&import.name))
    }

    /// Whether it can select links by name.
    pub fn selects_links(&self) -> bool {
        self.uses(LINK_CHOICE)
    }

    /// Whether it can make awaited calls.
    pub fn awaits_calls(&self) -> bool {
        self.uses("weft:awaited/awaited-calls")
    }

    fn uses(&self, interface: &str) -> bool {
        let is_named = |import: &Import| import.name.split('@').next() == Some(interface);
        self.imports
            .iter()
            .any(|import| !import.is_unused && is_named(import))
    }

    /// An exported function with its [position](Self::position). Versions of the interface match as they do for links.
    pub fn export(&self, interface: &str, function: &str) -> Option<(usize, &Function)> {
        // A name without a version stands for any version that has the function.
        let candidates = self.exports.iter().filter(|export| {
            interface.contains('@') || export.functions.iter().any(|own| own.name == function)
        });
        let name = weft_compose::serving_export(interface, candidates.map(|export| &*export.interface))?;

        let export = self.exports.iter().find(|export| export.interface == name)?;
        let found = export.functions.iter().find(|own| own.name == function)?;
        Some((self.position(&export.interface, function)?, found))
    }

    /// The position of an exported function among all exported functions: its index in
    /// [`LoadedComponent::functions`](crate::loader::LoadedComponent::functions).
    pub fn position(&self, interface: &str, function: &str) -> Option<usize> {
        let mut before = 0;
        for export in &self.exports {
            if export.interface == interface {
                let at = export.functions.iter().position(|own| own.name == function)?;
                return Some(before + at);
            }
            before += export.functions.len();
        }
        None
    }
}
