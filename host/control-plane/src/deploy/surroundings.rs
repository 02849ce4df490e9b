//! Checks a manifest against what surrounds it: the other apps, the running moves, and the versions of the hosts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use weft_checks::components::{self as check, OtherActor};
use weft_compose::fault::Collector;
use weft_compose::migration::{MigrationRecord, Step};
use weft_compose::trigger::DeclaredTrigger;
use weft_compose::{ActorName, FaultKind, HostName, LinkTarget, Manifest};
use weft_runtime::artifact::ArtifactError;
use weft_runtime::artifact::lazy::LazyComponent;

use super::regions::AppRegions;
use super::{Context, DeployError, DeployOptions, order, stores};
use crate::desired::Desired;
use crate::view::LatticeView;

/// Checks the manifest against its components ([`check::manifest`]) and against what is deployed.
pub(super) async fn check_manifest(
    context: &Context,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
    options: &DeployOptions,
) -> Result<(), DeployError> {
    let mut faults = Collector::new(manifest.file.clone());
    check_scope(manifest, desired, &mut faults);
    order::check(manifest, desired, context.purpose, &mut faults);

    let mut elsewhere = HashMap::new();
    for link in manifest.actors.values().flat_map(|actor| actor.links.values()) {
        if let LinkTarget::Actor { name } = &link.target.value
            && name.app_name() != manifest.app.value
            && let Some(component) = deployed(context, name, desired).await?
        {
            elsewhere.insert(name.clone(), component);
        }
    }

    let described = components
        .iter()
        .map(|(name, component)| (name.clone(), &component.description));
    let is_unchanged = |target: &str| has_same_callers(target, manifest, components, desired);
    let others = |name: &ActorName| match elsewhere.get(name) {
        _ if is_unchanged(name.as_str()) => OtherActor::Unknown,
        // An app that may not call an actor must not learn its types.
        _ if desired
            .actors
            .get(name)
            .is_some_and(|actor| !actor.allows(&manifest.app.value)) =>
        {
            OtherActor::Unknown
        }
        Some(component) => OtherActor::Deployed(&component.description),
        None => OtherActor::Missing,
    };

    let described = described.collect();
    check::manifest(manifest, &described, others, &mut faults);
    check::custom_links(manifest, &described, &mut faults, |import, name| {
        match desired.providers.get(name) {
            _ if name.app_name() == manifest.app.value || is_unchanged(name.as_str()) => Ok(()),
            // An app that may not use a provider must not learn its types.
            Some(record) if !record.allows(&manifest.app.value) => Ok(()),
            record => check::check_custom(import, record.map(|record| &record.exports)),
        }
    });

    for provider in manifest.providers.values() {
        let name = &provider.name.value;
        let is_running = |migration: &&Arc<MigrationRecord>| migration.step < Step::Switched;
        if let Some(migration) = desired.migrations.get(name).filter(is_running)
            && !options.copied.contains(name)
            && (&migration.from.backend, &migration.from.config)
                != (&provider.backend.value, &provider.config)
        {
            faults.push(provider.backend.span, || {
                FaultKind::Found(format!(
                    "the data of {name} is being moved to {}: wait for the move to finish \
                     (see `weft get providers`), or cancel it with `weft provider cancel {name}`",
                    migration.to.backend
                ))
            });
        }
    }
    faults.finish(Some(())).map_err(DeployError::Faults)
}

/// The component of a deployed actor.
pub(super) async fn deployed(
    context: &Context,
    name: &ActorName,
    desired: &Desired,
) -> Result<Option<Arc<LazyComponent>>, ArtifactError> {
    match desired
        .actors
        .get(name)
        .and_then(|record| record.component.parse().ok())
    {
        Some(digest) => Ok(Some(context.components.get(digest).await?)),
        None => Ok(None),
    }
}

/// Rejects a deploy that uses something that an older host would ignore or fail on.
pub(super) fn check_versions(
    mesh: Option<&dyn LatticeView>,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
) -> Result<(), DeployError> {
    let Some(mesh) = mesh else { return Ok(()) };

    let of_components = components
        .values()
        .flat_map(|component| component.description.requirements());
    let mut all = manifest.requirements().into_iter().chain(of_components);
    all.try_for_each(|requirement| mesh.require(requirement))
        .map_err(DeployError::refused)
}

/// The warnings about a manifest among the deployed apps and the running hosts.
pub(super) fn warnings(
    mesh: Option<&dyn LatticeView>,
    manifest: &Manifest,
    homes: &BTreeMap<String, HostName>,
    desired: &Desired,
) -> Vec<String> {
    let mut warnings = manifest.route_warnings();
    warnings.extend(stores::backups_beside_their_data(manifest, homes, desired));
    warnings.extend(stores::resized_caches(manifest, desired));

    if let Some(mesh) = mesh {
        warnings.extend(order::warnings(manifest));
        warnings.extend(
            AppRegions {
                homes: mesh.homes(),
                manifest,
                new_homes: homes,
                desired,
            }
            .warnings(),
        );
    }
    warnings.extend(manifest.providers.iter().filter_map(|(name, provider)| {
        let has_no_host = mesh?.has_no_host(provider.command.as_ref()?);
        has_no_host.then(|| format!("provider {name}: {}", crate::view::NO_HOST_FOR_COMMAND))
    }));
    warnings
}

/// Whether each link of `manifest` to `target` is deployed already, with the same component. If the target has broken such a
/// link, the app must still be able to make other changes.
fn has_same_callers(
    target: &str,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
) -> bool {
    manifest.actors.iter().all(|(short, actor)| {
        let name = &actor.name.value;
        let mut links = actor
            .links
            .iter()
            .filter(|(_, link)| link.target.value.name() == Some(target));
        links.all(|(key, link)| {
            let revisions = desired.actors.get(name).zip(components.get(short));
            revisions.is_some_and(|(deployed, new)| deployed.component == new.digest.to_string())
                && desired
                    .links_of(name)
                    .iter()
                    .any(|own| own.interface == *key && own.target == link.target.value)
        })
    })
}

/// Checks that linked actors and providers of other apps allow this app.
fn check_scope(manifest: &Manifest, desired: &Desired, faults: &mut Collector) {
    let app = &manifest.app.value;
    for actor in manifest.actors.values() {
        for link in actor.links.values() {
            let target = &link.target.value;
            if !desired.allows(app, target) {
                faults.push(link.target.span, || {
                    FaultKind::not_allowed(&actor.name.value, target.name().unwrap_or_default())
                });
            }
        }
    }
    for DeclaredTrigger {
        trigger,
        provider: at,
        ..
    } in &manifest.triggers
    {
        let (Some(actor), Some(provider)) = (trigger.actor(), trigger.provider()) else {
            continue;
        };
        let known = desired.providers.get(provider);
        if known.is_some_and(|known| !known.allows(app)) {
            faults.push(*at, || FaultKind::not_allowed(actor, provider.as_str()));
        }
    }
}
