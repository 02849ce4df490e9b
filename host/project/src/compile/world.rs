//! Reads the WIT world of an actor, adds the imports of the SDKs, and generates bindings.
//!
//! The linkers drop the imports that an actor does not use, so the additions cost nothing.

use std::collections::HashSet;

use anyhow::Context as _;

use wit_bindgen_core::{Files, WorldGenerator};
use wit_component::WitPrinter;
use wit_parser::{Resolve, WorldId, WorldKey};

use super::super::Project;
use super::super::wit::{self, WASI};
use crate::failure::{Exit, Failure};

/// The interface that the SDKs export for an actor that serves HTTP.
const HANDLER: &str = "wasi:http/incoming-handler";
/// The SDK for Go uses this interface, but an actor that imports it itself still gets bindings.
const JSON_ROWS: &str = "weft:sql-batch/json-rows@0.1.0";

/// The worlds from which the bindings of one actor are generated.
pub(super) struct Worlds {
    pub(super) resolve: Resolve,
    /// The world that the actor's author wrote.
    own: WorldId,
    /// The imports that the SDKs use, and the handler of HTTP if the actor exports it.
    pub(super) sdk: WorldId,
    /// Both worlds together. The component has this type.
    pub(super) with_sdk: WorldId,
    pub(super) serves_http: bool,
}

impl Worlds {
    /// With `has_start_up`, the component also exports `weft-start`.
    pub(super) fn read(project: &Project, actor: &str, has_start_up: bool) -> Result<Self, Failure> {
        let mut resolve = Resolve::new();
        Self::read_into(&mut resolve, project, actor, has_start_up).map_err(|error| {
            let reason = resolve.render_error(&error);
            Failure::text(
                Exit::Input,
                format!("failed to read the WIT of {actor}: {reason}"),
            )
        })
    }

    /// Reads the worlds of `actor`, and takes `resolve` only on success, because an error is rendered with its sources.
    fn read_into(
        resolve: &mut Resolve,
        project: &Project,
        actor: &str,
        has_start_up: bool,
    ) -> anyhow::Result<Self> {
        let world = format!("{actor}-actor");
        let package = crate::app::wit_limits::push(resolve, &project.path("wit"))?;
        let own = resolve.select_world(&[package], Some(&world))?;
        crate::app::wit_limits::check_world(resolve, own)?;

        for (name, text) in wit::packages_of_compiled_sdks() {
            if !resolve
                .package_names
                .keys()
                .any(|known| known.to_string() == name)
            {
                resolve.push_str(name, &text)?;
            }
        }

        let mut exports = resolve.worlds[own].exports.keys();
        let serves_http = exports.any(|key| resolve.name_world_key(key) == format!("{HANDLER}@{WASI}"));
        let text = Self::build_package(
            &resolve.packages[package].name.interface_id(&world),
            serves_http,
            has_start_up,
        );
        let package = resolve.push_str("the world of the SDK", &text)?;

        let sdk = resolve.select_world(&[package], Some("sdk"))?;
        let with_sdk = resolve.select_world(&[package], Some("actor"))?;
        Ok(Self {
            resolve: std::mem::take(resolve),
            own,
            sdk,
            with_sdk,
            serves_http,
        })
    }

    /// Returns the WIT of a package with the world `sdk`, and with the world `actor`, which also includes `own_world`.
    fn build_package(own_world: &str, serves_http: bool, has_start_up: bool) -> String {
        let export = if serves_http {
            format!("export {HANDLER}@{WASI};")
        } else {
            String::new()
        };
        let sdk = format!(
            "import wasi:http/outgoing-handler@{WASI}; import wasi:cli/environment@{WASI};
                import wasi:keyvalue/store@0.2.0-draft; import wasi:keyvalue/atomics@0.2.0-draft;
                import weft:sql/database@0.1.0; import weft:sql-batch/batches@0.1.0;
                import weft:sql-timeout/timeouts@0.1.0; import wasi:cli/stderr@{WASI};
                import {JSON_ROWS}; import weft:sql-errors/server-errors@0.1.0; {export}"
        );

        // `%` escapes names that may be keywords.
        let name = own_world.replace(':', ":%").replace('/', "/%");
        let start_up = if has_start_up {
            "export weft-start: func();"
        } else {
            ""
        };
        format!(
            "package weft:build; world sdk {{ {sdk} }} world actor {{ include sdk; include %{name}; {start_up} }}"
        )
    }

    /// Generates the bindings of a world, under the name `actor`. Returns the paths and texts of the files.
    pub(super) fn bindings(
        &self,
        generator: Box<dyn WorldGenerator>,
        world: WorldId,
    ) -> Result<Vec<(String, String)>, Failure> {
        generate(generator, &self.resolve, world)
    }

    /// Generates the bindings of the actor's own world, without the parts for which the SDK has an API.
    pub(super) fn own_bindings(
        &self,
        generator: Box<dyn WorldGenerator>,
    ) -> Result<Vec<(String, String)>, Failure> {
        let mut resolve = self.resolve.clone();
        let sdk = &self.resolve.worlds[self.sdk];
        let world = &mut resolve.worlds[self.own];
        world.exports.retain(|key, _| !sdk.exports.contains_key(key));
        let uses = |key: &WorldKey| match key {
            WorldKey::Interface(id) => self
                .resolve
                .interface_direct_deps(*id)
                .map(WorldKey::Interface)
                .collect(),
            WorldKey::Name(_) => sdk.imports.keys().cloned().collect::<Vec<_>>(),
        };
        // An import comes after the imports whose types it uses.
        let mut needed: HashSet<_> = world.exports.keys().flat_map(uses).collect();
        for key in world.imports.keys().rev() {
            if !self.is_hidden_by_sdk(key) || needed.contains(key) {
                needed.extend(uses(key).into_iter().chain([key.clone()]));
            }
        }
        world.imports.retain(|key, _| needed.contains(key));
        generate(generator, &resolve, self.own)
    }

    /// Whether the actor's own world has anything for which the SDK has no API.
    pub(super) fn has_own_interfaces(&self) -> bool {
        let own = &self.resolve.worlds[self.own];
        let sdk = &self.resolve.worlds[self.sdk];
        own.imports.keys().any(|key| !self.is_hidden_by_sdk(key))
            || own.exports.keys().any(|key| !sdk.exports.contains_key(key))
    }

    fn is_hidden_by_sdk(&self, import: &WorldKey) -> bool {
        self.resolve.worlds[self.sdk].imports.contains_key(import)
            && self.resolve.name_world_key(import) != JSON_ROWS
    }
}

fn generate(
    mut generator: Box<dyn WorldGenerator>,
    resolve: &Resolve,
    world: WorldId,
) -> Result<Vec<(String, String)>, Failure> {
    let failed =
        |error: anyhow::Error| Failure::text(Exit::Input, format!("failed to generate bindings: {error:#}"));
    let (mut resolve, world) = for_generators(resolve, world).map_err(failed)?;
    "actor".clone_into(&mut resolve.worlds[world].name);

    let mut files = Files::default();
    // The generators panic on the parts of WIT that they do not support.
    let generate = std::panic::AssertUnwindSafe(|| generator.generate(&mut resolve, world, &mut files));
    let generated = std::panic::catch_unwind(generate).unwrap_or_else(|_| {
        Err(anyhow::anyhow!(
            "the generator does not support a type in the actor's WIT"
        ))
    });
    generated.map_err(failed)?;
    // The generators also write the world as an object file, but this command embeds the world itself.
    let texts = files.iter().filter(|(path, _)| !path.ends_with(".o"));
    Ok(texts
        .map(|(path, bytes)| (path.to_owned(), String::from_utf8_lossy(bytes).into_owned()))
        .collect())
}

/// Passes a world as text to the generators, which have another version of the parser.
fn for_generators(
    resolve: &Resolve,
    world: WorldId,
) -> anyhow::Result<(
    wit_bindgen_core::wit_parser::Resolve,
    wit_bindgen_core::wit_parser::WorldId,
)> {
    let world = &resolve.worlds[world];
    let main = world.package.context("the world has no package")?;
    let others = Vec::from_iter(resolve.packages.iter().map(|(id, _)| id).filter(|id| *id != main));
    let mut printer = WitPrinter::default();
    printer.print(resolve, main, &others)?;

    let mut parsed = wit_bindgen_core::wit_parser::Resolve::new();
    let main = parsed.push_str("the world of the actor", &printer.output.to_string())?;
    let world = parsed.select_world(&[main], Some(&world.name))?;
    Ok((parsed, world))
}
