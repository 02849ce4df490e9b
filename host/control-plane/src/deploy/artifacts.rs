//! Finds, stores and preinitializes the components and files of a deploy, and lists the artifacts that apps need.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_compose::fault::Collector;
use weft_compose::manifest::{Actor as ActorManifest, ComponentRef};
use weft_compose::mount::key_of_files;
use weft_compose::{ActorRecord, FaultKind, Manifest};
use weft_engine::component::{ComponentBytes, ComponentError};
use weft_engine::digest::Digest;
use weft_runtime::artifact::Components;
use weft_runtime::artifact::lazy::LazyComponent;
use weft_runtime::artifact::{ArtifactError, Pins};

use super::{DeployError, static_files};
use crate::desired::Desired;

/// Returns the components of the actors by their names, and the artifacts of all files by their keys.
pub(super) async fn load(
    store: &Arc<Components>,
    manifest: &Manifest,
    mut files: BTreeMap<String, ComponentBytes>,
    digests: &BTreeMap<String, Digest>,
) -> Result<BTreeMap<String, Arc<LazyComponent>>, DeployError> {
    let mut loaded = static_files::load_static_files(store, manifest, &mut files, digests).await?;
    for (name, actor) in &manifest.actors {
        let digest = match &actor.component.value {
            ComponentRef::Digest(text) => text.parse().ok(),
            ComponentRef::Path(_) | ComponentRef::Oci(_) => digests.get(name).copied(),
        };
        let component = artifact(store, files.remove(name), digest).await?;
        loaded.insert(
            name.clone(),
            component.ok_or_else(|| no_component(manifest, actor))?,
        );

        let Some(first) = actor.files.first() else {
            continue;
        };
        let key = key_of_files(name);
        let digest = actor
            .stored_files()
            .and_then(|text| text.parse().ok())
            .or(digests.get(&key).copied());
        let packed = artifact(store, files.remove(&key), digest)
            .await?
            .ok_or_else(|| {
                let text = format!(
                    "the files of `{name}` are not on this host: deploy with `weft deploy`, or set \
                `files` to the digest that `weft push FOLDER` prints"
                );
                DeployError::Faults(manifest.fault(first.span, FaultKind::Found(text)).into())
            })?;
        store.files(packed.digest).await?;
        loaded.insert(key, packed);
    }

    Ok(loaded)
}

/// Stores `file` as an artifact, or else looks up `digest`. Returns `None` if the artifact is not available.
pub(super) async fn artifact(
    store: &Arc<Components>,
    file: Option<ComponentBytes>,
    digest: Option<Digest>,
) -> Result<Option<Arc<LazyComponent>>, DeployError> {
    Ok(match (file, digest) {
        (Some(file), _) => Some(store.add(file).await?),
        (None, Some(digest)) if store.has(digest) || store.fetches() => Some(store.compiled(digest).await?),
        (None, _) => None,
    })
}

/// Replaces the component of each actor with `preinitialize` by its initialized form, so that a failure of the
/// initialization rejects the deploy.
pub(super) async fn preinitialize(
    store: &Arc<Components>,
    manifest: &Manifest,
    loaded: &mut BTreeMap<String, Arc<LazyComponent>>,
) -> Result<(), DeployError> {
    let mut faults = Collector::new(manifest.file.clone());
    for (name, actor) in manifest.actors.iter().filter(|(_, actor)| actor.preinitialize) {
        let files = loaded.get(&key_of_files(name)).map(|files| files.digest);
        let Some(component) = loaded.get_mut(name) else {
            continue;
        };
        let record = actor.record(component.digest.to_string(), files.map(|files| files.to_string()));
        match store.preinitialized(component.clone(), &record, files).await {
            Ok(initialized) => *component = initialized,
            Err(ArtifactError::Component(ComponentError::Preinitialize(reason))) => {
                faults.push(actor.name.span, || {
                    FaultKind::Found(format!("the initialization of `{name}` failed: {reason}"))
                });
            }
            Err(error) => return Err(error.into()),
        }
    }
    faults.finish(Some(())).map_err(DeployError::Faults)
}

/// The actors of the current revisions, of the revisions that are being rolled out, and of the previous revisions.
pub(super) fn deployed_actors(desired: &Desired) -> Vec<Arc<ActorRecord>> {
    let current = desired.actors.values();
    let new = desired
        .canaries
        .values()
        .flat_map(|canary| canary.actors.values());
    let previous = current
        .clone()
        .filter_map(|actor| desired.before_last_deploy(actor));

    let others = new.map(|(actor, _)| actor.clone()).chain(previous);
    current.cloned().chain(others.map(Arc::new)).collect()
}

/// The users of each component: the actors that run it, and the previous revisions of apps, which a rollback needs.
pub(super) fn pins(desired: &Desired) -> Pins {
    let mut pins = Pins::new();
    for (app, record) in &desired.apps {
        let Some(before) = &record.before else { continue };
        for (actor, component) in &before.components {
            if let Ok(digest) = component.parse() {
                let name = format!("{app}/{actor} (revision {})", before.revision);
                pins.entry(digest).or_default().push(name);
            }
        }
    }

    for record in desired.revisions.values().chain(desired.canary_parts.values()) {
        let app = &record.app;
        let revision = &record.revision;
        // Skip leftover revisions of deleted apps. Also skip the previous revision, whose components were pinned above.
        let Some(deployed) = desired.apps.get(app) else {
            continue;
        };
        let before = deployed.before.as_ref();
        if before.is_some_and(|before| before.revision == *revision) {
            continue;
        }

        for digest in record
            .components
            .iter()
            .filter_map(|component| component.parse().ok())
        {
            pins.entry(digest)
                .or_default()
                .push(format!("{app} (revision {revision})"));
        }
    }

    for (name, actor) in &desired.actors {
        for digest in actor.artifacts().filter_map(|digest| digest.parse().ok()) {
            pins.entry(digest).or_default().push(name.to_string());
        }
    }

    for (app, digest) in desired.static_files().collect::<std::collections::BTreeSet<_>>() {
        if let Ok(digest) = digest.parse() {
            pins.entry(digest)
                .or_default()
                .push(format!("{app} (static files)"));
        }
    }

    pins
}

fn no_component(manifest: &Manifest, actor: &ActorManifest) -> DeployError {
    let kind = FaultKind::NoComponent {
        actor: actor.name.value.name().to_owned(),
    };
    DeployError::Faults(manifest.fault(actor.component.span, kind).into())
}
