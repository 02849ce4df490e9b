//! Reads the files that commands deploy: manifests with their components, and components without a manifest.

use std::collections::{BTreeMap, HashSet};
use std::io::Read as _;
use std::iter;
use std::path::{Path, PathBuf};

use weft_checks::components::{self as check, OtherActor};
use weft_compose::TEXT_LEN_MAX;
use weft_compose::fault::{Collector, FAULTS_MAX, Faults};
use weft_compose::manifest::{ComponentRef, Manifest, decode_text, parse};
use weft_compose::mount::{Mount, key_of_files};
use weft_compose::name::DEFAULT_NAMESPACE;
use weft_compose::{AllowPattern, AppName, FaultKind, Limits};
use weft_control_plane::config::Deployment;
use weft_control_plane::deploy::{BY_COMPONENT, BY_MANIFEST};
use weft_engine::component::description::Description;
use weft_engine::component::{ComponentBytes, ComponentError};

use super::manifest_text::ManifestText;
use super::oci::Registries;
use super::overrides::Overrides;
use super::provider_world::ProviderWorld;
use super::source::{self, RegistrySettings, is_reference, suggested_reference};
use super::{generate, packing, preview1, schema_files};
use crate::components::Components;
use crate::failure::{Exit, Failure};
use crate::terminal::print_stderr;

/// Reads all files. A single component is served at `/`; with several, each is served at `/NAME`. If one component
/// imports an interface that another exports, all components are combined into one app.
pub fn read(
    files: &[PathBuf],
    limits: &Limits,
    allow_http: &[AllowPattern],
) -> Result<Vec<Deployment>, Failure> {
    let bare = files.iter().filter(|file| !is_manifest(file)).count();
    let manifests = files
        .iter()
        .map(|file| is_manifest(file).then(|| parsed(file)).transpose())
        .collect::<Result<Vec<_>, _>>()?;

    let in_manifests = manifests
        .iter()
        .flatten()
        .flat_map(|(manifest, _)| references(manifest));
    let named = files.iter().filter_map(|file| file.to_str());
    let registries = RegistrySettings::from_env().registries(in_manifests.chain(named))?;

    let mut deployments: Vec<Deployment> = Vec::new();
    for (file, manifest) in iter::zip(files, manifests) {
        let deployment = match manifest {
            Some((manifest, text)) => with_components(manifest, &text, file, &registries)?,
            None => component(file, bare == 1, limits, allow_http, &registries)?,
        };
        if deployments
            .iter()
            .any(|other| other.manifest.app.value == deployment.manifest.app.value)
        {
            let app = &deployment.manifest.app.value;
            let text = format!("two files define the app {app}: change `name` in one of the manifests");
            return Err(Failure::text(Exit::Usage, text));
        }
        deployments.push(deployment);
    }

    let (bare, mut apps): (Vec<_>, Vec<_>) = deployments
        .into_iter()
        .partition(|deployment| deployment.by == BY_COMPONENT);
    apps.extend(if bare.len() > 1 && import_each_other(&bare) {
        vec![combine_components(bare)?]
    } else {
        bare
    });
    Ok(apps)
}

/// Returns the deployment that `--print-manifest` prints: the only deployment, or several components combined into one
/// app.
pub fn printed(mut deployments: Vec<Deployment>) -> Result<Deployment, Failure> {
    let is_bare = deployments.iter().all(|deployment| deployment.by == BY_COMPONENT);
    if is_bare && deployments.len() > 1 {
        return combine_components(deployments);
    }
    let refused = |text: &str| Err(Failure::text(Exit::Usage, text));
    match (deployments.pop(), deployments.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(_), false) => refused(
            "--print-manifest prints a single manifest: pass only components, which are combined into one app, and \
             leave out files that are manifests already",
        ),
        (None, _) => {
            refused("--print-manifest generates a manifest from components: pass at least one .wasm file")
        }
    }
}

/// The manifest of each component, with the description of its imports and exports.
fn descriptions(bare: &[Deployment]) -> Vec<(&Manifest, Option<Description>)> {
    let descriptions = bare.iter().map(|deployment| {
        let component = deployment.files.values().next();
        (&deployment.manifest, component.and_then(Description::read))
    });
    descriptions.collect()
}

fn import_each_other(bare: &[Deployment]) -> bool {
    let parts = descriptions(bare);
    let mut imports = parts
        .iter()
        .flat_map(|(_, description)| description)
        .flat_map(|description| &description.actor_imports);
    imports.any(|import| generate::exporter_of(&import.interface, &parts).is_some())
}

/// Combines several components into one app.
fn combine_components(bare: Vec<Deployment>) -> Result<Deployment, Failure> {
    let manifest = generate::combine_components(&descriptions(&bare))
        .map_err(|error| Failure::new(Exit::Usage, &error))?;
    Ok(Deployment {
        manifest,
        files: bare.into_iter().flat_map(|deployment| deployment.files).collect(),
        migrations: BTreeMap::new(),
        by: BY_COMPONENT,
    })
}

pub fn is_manifest(file: &Path) -> bool {
    let is = |known: &str| {
        file.extension()
            .is_some_and(|own| own.eq_ignore_ascii_case(known))
    };
    is("yaml") || is("yml")
}

pub fn is_component(file: &Path) -> bool {
    file.extension()
        .is_some_and(|own| own.eq_ignore_ascii_case("wasm"))
}

/// Returns the app that the file named `text` deploys, without reading any component. Returns `None` if `text` is not a
/// file name but an app name, which cannot contain a dot.
pub fn app_of(text: &str) -> Result<Option<AppName>, Failure> {
    let file = Path::new(text);
    if is_manifest(file) {
        return parsed(file).map(|(manifest, _)| Some(manifest.app.value));
    }
    if !is_component(file) {
        return Ok(None);
    }
    let name = AppName::new(DEFAULT_NAMESPACE, &generate::label(file));
    name.map(Some).map_err(|error| Failure::new(Exit::Usage, &error))
}

/// Reads the file of an app or component to deploy. Returns the deployment and the text of its manifest.
pub fn one(
    file: &Path,
    overrides: &Overrides,
    registries: &RegistrySettings,
) -> Result<(Deployment, ManifestText), Failure> {
    if is_component(file) || is_reference(&file.to_string_lossy()) {
        if !overrides.is_empty() {
            let text = "--overlay and --set are for manifests, not components: generate a manifest with `weft up \
                 --print-manifest`";
            return Err(Failure::text(Exit::Usage, text));
        }
        let registries = registries.registries(file.to_str())?;
        let made = component(file, true, &Limits::default(), &[], &registries)?;
        let text = ManifestText::generated(made.manifest.to_yaml());
        return Ok((made, text));
    }
    let (manifest, text) = overrides.apply(file)?;
    let registries = registries.registries(references(&manifest))?;
    Ok((with_components(manifest, &text, file, &registries)?, text))
}

/// Checks a manifest against its components, without a host and without compiling them. Reports all errors at once.
/// Returns notes about links whose options do not apply to all of their functions.
pub fn check(deployment: &Deployment, text: &ManifestText) -> Result<Vec<String>, Failure> {
    check_with(deployment, text, &mut Components::default())
}

/// Like [`check`], but describes only the components that are not `known`.
pub fn check_with(
    deployment: &Deployment,
    text: &ManifestText,
    known: &mut Components,
) -> Result<Vec<String>, Failure> {
    let manifest = &deployment.manifest;
    let known = known.describe(deployment.files.values());
    let descriptions = deployment.files.iter().filter_map(|(actor, component)| {
        let description = known.get(&component.digest)?.as_ref()?;
        Some((actor.clone(), description))
    });
    let descriptions = descriptions.collect();
    let mut faults = Collector::new(manifest.file.clone());
    check::manifest(manifest, &descriptions, |_| OtherActor::Unknown, &mut faults);
    let checked = faults.finish(Some(check::notes(manifest, &descriptions)));
    checked.map_err(|faults| text.failure(faults))
}

/// The deployment of a component without a manifest.
pub fn component(
    file: &Path,
    only: bool,
    limits: &Limits,
    allow_http: &[AllowPattern],
    registries: &Registries,
) -> Result<Deployment, Failure> {
    let component = source::component(file, registries)?;
    let label = generate::label(file);
    let route = if only { "/".to_owned() } else { format!("/{label}") };
    let manifest = generate::manifest(&component, &route, limits, allow_http)
        .map_err(|error| Failure::new(Exit::Usage, &error))?;
    Ok(Deployment {
        manifest,
        files: BTreeMap::from([(label, component)]),
        migrations: BTreeMap::new(),
        by: BY_COMPONENT,
    })
}

/// The references to registries in a manifest.
pub fn references(manifest: &Manifest) -> impl Iterator<Item = &str> {
    let components = manifest.actors.values().map(|actor| &actor.component.value);
    let files = manifest
        .actors
        .values()
        .flat_map(|actor| &actor.files)
        .filter_map(|mount| match &mount.value {
            Mount::Source { source, .. } if is_reference(source) => Some(source.as_str()),
            _ => None,
        });
    components
        .filter_map(|component| match component {
            ComponentRef::Oci(reference) => Some(reference.as_str()),
            ComponentRef::Path(_) | ComponentRef::Digest(_) => None,
        })
        .chain(files)
        .chain(
            manifest
                .static_files()
                .map(|(files, _)| files.source.as_str())
                .filter(|source| is_reference(source)),
        )
}

/// Reads the components that the manifest in `file` refers to by path or registry reference, and its schema migrations.
/// Replaces the `wit` of each provider with its `exports`. Reports all errors at once.
pub fn with_components(
    manifest: Manifest,
    text: &ManifestText,
    file: &Path,
    registries: &Registries,
) -> Result<Deployment, Failure> {
    with_components_from(manifest, text, file, registries, preview1::read)
}

/// Like [`with_components`], but gets the component in each file from `component_in`.
pub fn with_components_from(
    mut manifest: Manifest,
    text: &ManifestText,
    file: &Path,
    registries: &Registries,
    component_in: impl FnMut(&Path) -> Result<ComponentBytes, ComponentError>,
) -> Result<Deployment, Failure> {
    let folder = file.parent().unwrap_or(Path::new(""));
    let mut faults = Vec::new();
    let mut files = read_actors(&manifest, folder, registries, component_in, &mut faults);
    files.extend(pack_routes(&manifest, folder, registries, &mut faults));
    let migrations = read_migrations(&manifest, folder, &mut faults);
    replace_wit_with_exports(&mut manifest, folder, &mut faults);

    if !faults.is_empty() {
        let more = faults.len().saturating_sub(FAULTS_MAX);
        faults.truncate(FAULTS_MAX);
        return Err(text.failure(Faults { listed: faults, more }));
    }

    Ok(Deployment {
        manifest,
        files,
        migrations,
        by: BY_MANIFEST,
    })
}

/// Reads the component of each actor, and packs the actor's `files`.
fn read_actors(
    manifest: &Manifest,
    folder: &Path,
    registries: &Registries,
    mut component_in: impl FnMut(&Path) -> Result<ComponentBytes, ComponentError>,
    faults: &mut Vec<weft_compose::Fault>,
) -> BTreeMap<String, ComponentBytes> {
    let mut files = BTreeMap::new();
    for (name, actor) in &manifest.actors {
        if !actor.files.is_empty() && actor.stored_files().is_none() {
            match packing::pack(folder, &actor.files, registries) {
                Ok(packed) => drop(files.insert(key_of_files(name), packed)),
                Err(packing::PackError { span, reason }) => {
                    faults.push(manifest.fault(span, FaultKind::Found(reason)))
                }
            }
        }

        let read = match &actor.component.value {
            ComponentRef::Digest(_) => continue,
            ComponentRef::Path(path) if actor.build.is_some() && !folder.join(path).exists() => Err(format!(
                "{path} is not built yet: run `weft build`, with the same overlays if you use any"
            )),
            ComponentRef::Path(path) => {
                let read = component_in(&folder.join(path));
                read.map_err(|error| match suggested_reference(Path::new(path), &error) {
                    Some(suggested_reference) => format!(
                        "there is no file {path}; for a component in a registry write `{suggested_reference}`"
                    ),
                    None => weft_capabilities::error_chain(&error),
                })
            }
            ComponentRef::Oci(reference) => {
                source::pull(reference, registries).map_err(|failure| failure.message)
            }
        };

        match read {
            Ok(component) => drop(files.insert(name.clone(), component)),
            Err(reason) => faults.push(manifest.fault(actor.component.span, FaultKind::Found(reason))),
        }
    }

    files
}

/// Packs the static files of each route, and prints the warnings about them.
fn pack_routes(
    manifest: &Manifest,
    folder: &Path,
    registries: &Registries,
    faults: &mut Vec<weft_compose::Fault>,
) -> BTreeMap<String, ComponentBytes> {
    let mut files = BTreeMap::new();
    let mut warnings = Vec::new();
    for (of_route, span) in manifest
        .static_files()
        .filter(|(files, _)| files.digest().is_none())
    {
        match packing::pack_static(folder, of_route, registries, &mut warnings) {
            Ok(packed) => drop(files.insert(of_route.key(), packed)),
            Err(reason) => faults.push(manifest.fault(span, FaultKind::Found(reason))),
        }
    }

    // Several routes may serve the same folder.
    let mut printed = HashSet::new();
    for warning in warnings.iter().filter(|warning| printed.insert(*warning)) {
        print_stderr(&crate::terminal::text(&format!("weft: warning: {warning}")));
    }

    files
}

/// Reads the schema migrations of each provider.
fn read_migrations(
    manifest: &Manifest,
    folder: &Path,
    faults: &mut Vec<weft_compose::Fault>,
) -> BTreeMap<String, Vec<weft_api::SchemaFile>> {
    let mut migrations = BTreeMap::new();
    for (name, provider) in &manifest.providers {
        let Some(named) = &provider.migrations else {
            continue;
        };
        match schema_files::read(&folder.join(&named.value), &provider.backend.value) {
            Ok(files) => drop(migrations.insert(name.clone(), files)),
            Err(failure) => faults.push(manifest.fault(named.span, FaultKind::Found(failure.message))),
        }
    }

    migrations
}

/// Replaces the `wit` of each provider with the `exports` of its world.
fn replace_wit_with_exports(manifest: &mut Manifest, folder: &Path, faults: &mut Vec<weft_compose::Fault>) {
    let mut unreadable = Vec::new();
    for provider in manifest.providers.values_mut() {
        let world = ProviderWorld::read(folder, provider);
        provider.project.world = None;
        match (provider.project.wit.take(), world) {
            (Some(_), Ok(world)) => provider.exports = world.exports,
            (Some(wit), Err(error)) => unreadable.push((wit.span, FaultKind::Found(error.to_string()))),
            (None, _) => {}
        }
    }

    for (span, kind) in unreadable {
        faults.push(manifest.fault(span, kind));
    }
}

/// The largest file that is read as text or as a key, in bytes.
pub const FILE_LEN_MAX: u64 = 128 << 20;

/// Reads the text of a manifest.
pub fn text(file: &Path) -> Result<String, Failure> {
    // The limit applies to UTF-8, and UTF-16 takes up to twice the bytes and a mark.
    read_text(
        "the manifest",
        file,
        2 * TEXT_LEN_MAX as u64 + 2,
        TEXT_LEN_MAX as u64,
    )
}

/// Reads a text file. Error messages refer to the file as `what`.
pub fn text_of(what: &str, file: &Path) -> Result<String, Failure> {
    read_text(what, file, FILE_LEN_MAX, FILE_LEN_MAX)
}

pub fn read_text(what: &str, file: &Path, file_len_max: u64, text_len_max: u64) -> Result<String, Failure> {
    let refused = |why: String| {
        let text = format!("failed to read {what} {}: {why}", file.display());
        Failure::text(Exit::Input, text)
    };
    let bytes = read_within(file, file_len_max).map_err(|error| refused(error.to_string()))?;
    let bytes = bytes.ok_or_else(|| refused(too_large(text_len_max)))?;
    decode_text(bytes).ok_or_else(|| refused("it is neither UTF-8 nor UTF-16: save it as UTF-8".to_owned()))
}

/// Reads a file of at most [`FILE_LEN_MAX`] bytes.
pub fn bytes_of(file: &Path) -> std::io::Result<Vec<u8>> {
    read_within(file, FILE_LEN_MAX)?.ok_or_else(|| std::io::Error::other(too_large(FILE_LEN_MAX)))
}

pub fn too_large(len_max: u64) -> String {
    format!(
        "it is larger than the limit of {} MiB: check that it is the right file",
        len_max >> 20
    )
}

/// Returns `None` for a file of more than `len_max` bytes. A device or a pipe has no length, and may never end.
pub fn read_within(file: &Path, len_max: u64) -> std::io::Result<Option<Vec<u8>>> {
    let file = std::fs::File::open(file)?;
    let metadata = file.metadata()?;
    // Growing the buffer would leave its earlier copies in memory.
    let len = if metadata.is_file() {
        metadata.len()
    } else {
        len_max
    };
    if len > len_max {
        return Ok(None);
    }
    let mut bytes = Vec::with_capacity(len as usize);
    let mut limited = file.take(len_max);
    limited.read_to_end(&mut bytes)?;
    Ok((limited.into_inner().read(&mut [0])? == 0).then_some(bytes))
}

/// Reads a manifest without its components. Returns it with its text.
pub fn parsed(file: &Path) -> Result<(Manifest, ManifestText), Failure> {
    let text = text(file)?;
    match parse(&file.display().to_string(), &text) {
        Ok(manifest) => Ok((
            manifest,
            ManifestText {
                files: vec![(file.display().to_string(), text.clone())],
                text,
            },
        )),
        Err(faults) => Err(Failure::text(Exit::Input, faults.render(&text))),
    }
}
