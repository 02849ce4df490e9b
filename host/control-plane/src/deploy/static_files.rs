//! Stores and checks the static files of a manifest's routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_compose::text::listed_up_to;
use weft_compose::{FaultKind, Manifest, RouteRecord};
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_runtime::artifact::Components;
use weft_runtime::artifact::lazy::LazyComponent;
use weft_web::files::{Immutable, RuleFile, Site};

use super::{Context, DeployError, artifacts};
use crate::desired::Desired;

/// The most files that one message names.
const NAMED_MAX: usize = 20;

/// Returns the artifacts of all static files by their keys. Each is taken from `packed`, or found by its digest.
pub(super) async fn load_static_files(
    store: &Arc<Components>,
    manifest: &Manifest,
    packed: &mut BTreeMap<String, ComponentBytes>,
    digests: &BTreeMap<String, Digest>,
) -> Result<BTreeMap<String, Arc<LazyComponent>>, DeployError> {
    let mut loaded: BTreeMap<String, Arc<LazyComponent>> = BTreeMap::new();
    for (files, span) in manifest.static_files().collect::<Vec<_>>() {
        let fault = |text: String| DeployError::Faults(manifest.fault(span, FaultKind::Found(text)).into());
        let key = files.key();
        // Several routes may serve the same folder.
        let digest = files
            .source
            .parse()
            .ok()
            .or(digests.get(&key).copied())
            .or(loaded.get(&key).map(|known| known.digest));
        let artifact = artifacts::artifact(store, packed.remove(&key), digest).await?.ok_or_else(|| {
            fault("the files of this route are not on this host: deploy with `weft deploy`, or set `files` to the digest that `weft push FOLDER` prints".to_owned())
        })?;
        let site = store.site(artifact.digest).await?;
        files
            .check_fallback(|path| site.contains(path))
            .map_err(|error| fault(error.to_string()))?;
        Immutable::new(files.immutable.as_deref()).map_err(|error| fault(error.to_string()))?;
        loaded.insert(key, artifact);
    }
    Ok(loaded)
}

/// Rejects static files whose `_headers` or `_redirects` would be served instead of applied.
pub(super) async fn check_rule_files(
    context: &Context,
    manifest: &Manifest,
    loaded: &BTreeMap<String, Arc<LazyComponent>>,
) -> Result<(), DeployError> {
    for (files, span) in manifest.static_files().collect::<Vec<_>>() {
        let Some(artifact) = loaded.get(&files.key()) else {
            continue;
        };
        let site = context.components.site(artifact.digest).await?;

        if let Some(name) = RuleFile::ALL
            .into_iter()
            .map(RuleFile::name)
            .find(|name| site.contains(name))
        {
            let text = format!(
                "{name} would be served as a file and have no effect, because `files` is a digest: name the folder or its `oci://` reference instead"
            );
            return Err(DeployError::Faults(
                manifest.fault(span, FaultKind::Found(text)).into(),
            ));
        }
    }
    Ok(())
}

/// Rejects new content in a file that stays immutable, because browsers would keep its old content.
pub(super) async fn check_immutable_files(
    context: &Context,
    manifest: &Manifest,
    loaded: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
) -> Result<(), DeployError> {
    for route in manifest.routes() {
        let artifact = route
            .options
            .files
            .as_ref()
            .and_then(|files| loaded.get(&files.key()));
        let before = desired
            .triggers
            .get(&route.id())
            .and_then(|trigger| trigger.as_route());
        let Some((artifact, before)) = artifact.zip(before) else {
            continue;
        };
        let served = before
            .files_digest()
            .and_then(|digest| digest.parse::<Digest>().ok());
        if served == Some(artifact.digest) {
            continue;
        }

        let site = context.components.site(artifact.digest).await?;
        let immutable = Immutable::of(route);
        // A file may return after a deploy has removed it.
        let replaced = desired.replaced_files(before).filter_map(|(files, _)| {
            Some((
                files.digest.parse().ok()?,
                Immutable::new(files.immutable.as_deref()).unwrap_or_default(),
            ))
        });
        let earlier = Vec::from_iter(
            served
                .map(|digest| (digest, Immutable::of(before)))
                .into_iter()
                .chain(replaced),
        );

        let mut newer: Vec<Site> = Vec::new();
        let mut changed = BTreeSet::new();
        for (digest, was_immutable) in earlier {
            let Ok(old) = context.components.site(digest).await else {
                continue;
            };
            let cached = BTreeSet::from_iter(old.changed_in(&site, &was_immutable));
            let is_stale = |path: &&str| {
                cached.contains(path)
                    && !newer.iter().any(|newer| newer.contains(path))
                    && !site.is_empty_file(path)
            };
            changed.extend(site.changed_in(&old, &immutable).into_iter().filter(is_stale));
            newer.push(old);
        }

        if !changed.is_empty() {
            return Err(DeployError::refused(format!(
                "{route}: browsers would keep the old content of these files for up to a year, because they are immutable: {}. \
                 Give the new content new names, or list only files that never change in the route's `immutable`",
                listed_up_to(&Vec::from_iter(&changed), NAMED_MAX)
            )));
        }
    }
    Ok(())
}

/// The warnings about the routes whose files a deploy changes. `loaded` is the result of [`load_static_files`].
pub(super) async fn file_warnings(
    context: &Context,
    manifest: &Manifest,
    loaded: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for route in manifest.routes() {
        let Some(artifact) = route
            .options
            .files
            .as_ref()
            .and_then(|files| loaded.get(&files.key()))
        else {
            continue;
        };

        let before = desired
            .triggers
            .get(&route.id())
            .and_then(|trigger| trigger.as_route());
        let old_digest = before.and_then(|before| before.files_digest()?.parse::<Digest>().ok());
        let patterns = |route: &RouteRecord| route.options.files.as_ref()?.immutable.clone();
        if old_digest == Some(artifact.digest) && before.and_then(patterns) == patterns(route) {
            continue;
        }

        let Ok(site) = context.components.site(artifact.digest).await else {
            continue;
        };

        let mut found = ineffective_rules(route, &site);
        found.extend(patterns(route).into_iter().flatten().filter_map(|pattern| {
            let alone = Immutable::new(Some(std::slice::from_ref(&pattern))).ok()?;
            (!site.has_any(&alone))
                .then(|| format!("`immutable` lists {pattern}, but no file in the folder matches that"))
        }));

        warnings.extend(found.into_iter().map(|warning| format!("{route}: {warning}")));
    }

    warnings
}

fn ineffective_rules(route: &RouteRecord, site: &Site) -> Vec<String> {
    let mut found = Vec::new();
    for file in RuleFile::ALL {
        let name = file.name();
        let mut rules = site.rules().filter(|(own, ..)| *own == file);
        let repeats_route = |pattern: &str| {
            pattern
                .strip_prefix(&route.path)
                .is_some_and(|rest| rest.starts_with('/'))
        };
        found.extend(rules.find(|(.., pattern)| repeats_route(pattern)).map(|(_, line, pattern)| {
            format!("{name}:{line}: this rule applies to {0}{pattern}, because its paths are relative to the folder that is served at {0}", route.path)
        }));
    }
    found
}
