//! Finds the variables of a revision that would not have their effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_compose::fault::Collector;
use weft_compose::{FaultKind, Faults, Manifest};
use weft_runtime::artifact::lazy::LazyComponent;

/// Rejects the variables that a component has missed during its build, because each of its calls would fail.
pub fn check(manifest: &Manifest, components: &BTreeMap<String, Arc<LazyComponent>>) -> Result<(), Faults> {
    let mut faults = Collector::new(manifest.file.clone());

    for (name, actor) in &manifest.actors {
        let component = components.get(name);
        let Some(missed) = component.and_then(|component| component.description.missed_variables.as_ref())
        else {
            continue;
        };

        for (variable, value) in &actor.env {
            if let Some(place) = missed.place_of(variable, value) {
                faults.push(actor.name.span, || {
                    FaultKind::Found(format!(
                        "`{name}` was built without the variable {variable}, which its top-level code has read in {place}: add \
                         {variable} to `env` in the manifest of the build, with any value, and build again. That component then \
                         takes the value from each deploy"
                    ))
                });
            }
        }
    }

    faults.finish(Some(()))
}
