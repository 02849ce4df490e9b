//! Compares the export `wizer-initialize` of components with the settings of their actors.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_compose::fault::Collector;
use weft_compose::manifest::Actor;
use weft_compose::secret::has_reference;
use weft_compose::{FaultKind, Faults, Manifest};
use weft_runtime::artifact::lazy::LazyComponent;

/// Rejects an export `wizer-initialize` that would see a variable as unset, because the variable refers to a secret.
pub fn check(manifest: &Manifest, components: &BTreeMap<String, Arc<LazyComponent>>) -> Result<(), Faults> {
    let mut faults = Collector::new(manifest.file.clone());
    for (name, actor) in with_initializer(manifest, components).filter(|(_, actor)| actor.preinitialize) {
        for (variable, _) in actor.env.iter().filter(|(_, text)| has_reference(text)) {
            faults.push(actor.name.span, || {
                FaultKind::Found(format!(
                    "the initialization of `{name}` gets no secrets, so the actor would see {variable} as unset: pass that value with `secrets` instead"
                ))
            });
        }
    }
    faults.finish(Some(()))
}

/// Warnings about initializations that do not run.
pub fn warnings(manifest: &Manifest, components: &BTreeMap<String, Arc<LazyComponent>>) -> Vec<String> {
    let skipped = with_initializer(manifest, components).filter(|(_, actor)| !actor.preinitialize);
    Vec::from_iter(skipped.map(|(name, _)| {
        format!(
            "{name} exports `wizer-initialize`, but hosts call it only if the actor sets `preinitialize: true`: add \
             that setting, unless the build has already run the function"
        )
    }))
}

fn with_initializer<'a>(
    manifest: &'a Manifest,
    components: &'a BTreeMap<String, Arc<LazyComponent>>,
) -> impl Iterator<Item = (&'a String, &'a Actor)> {
    let has_initializer = |name: &String| {
        components
            .get(name)
            .is_some_and(|component| component.description.has_initializer)
    };
    manifest
        .actors
        .iter()
        .filter(move |(name, _)| has_initializer(name))
}
