//! Checks a manifest against its components.
//!
//! Each import that needs a link must have one. Each link's target must export the imported interface with types
//! that fit. The actors of routes, subscriptions and watches must export the matching handlers. Each provider must have
//! the options that its backend requires.
//!
//! The check is a pure function of the manifest and the component descriptions, so the CLI reports the same errors
//! without a host.

use std::collections::BTreeMap;

use weft_compose::LinkTarget;
use weft_compose::capability::backend_actor;
use weft_compose::exports::Exports;
use weft_compose::fault::Collector;
use weft_compose::platform::is_for_spin;
use weft_compose::{ActorName, FaultKind, LinkKey, Manifest, ProviderName};
use weft_engine::component::description::{Description, Function, Interface};
use weft_engine::component::inspect::{Provision, is_replaceable, provision};
use weft_ingress::backends::missing_interface;
use weft_ingress::invoker;
use weft_ingress::triggers::missing_export;
use weft_lattice::codec::Severity;
use weft_runtime::call::failure::can_be_returned_by;
use weft_runtime::link::check::{Exporter, InterfaceFit, Misfit};

/// The available information about an actor of another app.
pub enum OtherActor<'a> {
    /// Nothing is known, because there is no host to ask.
    Unknown,
    /// It is not deployed.
    Missing,
    /// The description of its component.
    Deployed(&'a Description),
}

/// Checks `manifest` against its `components`, which are listed by actor. Actors without a component there are not
/// checked.
pub fn manifest<'a>(
    manifest: &Manifest,
    components: &BTreeMap<String, &'a Description>,
    elsewhere: impl Fn(&ActorName) -> OtherActor<'a>,
    faults: &mut Collector,
) {
    let target_of = |name: &ActorName| {
        if name.app_name() == manifest.app.value {
            // Parsing the manifest has already checked that its own actors exist.
            components
                .get(name.name())
                .map_or(OtherActor::Unknown, |component| OtherActor::Deployed(component))
        } else {
            elsewhere(name)
        }
    };

    for (name, provider) in &manifest.providers {
        if let Err(reason) = weft_providers::check_options(&provider.record()) {
            faults.push(provider.backend.span, || {
                FaultKind::Found(format!("no host can open the provider `{name}`: {reason}"))
            });
        }

        if let Some(actor) = backend_actor(&provider.backend.value, &provider.config)
            && let Some(component) = components.get(actor)
            && let Some(interface) = missing_interface(provider.capability, component)
        {
            faults.push(provider.backend.span, || {
                FaultKind::Found(format!("the actor `{actor}` cannot be the backend of `{name}`, because it does not export {interface}"))
            });
        }
    }

    for (name, actor) in &manifest.actors {
        for (key, link) in &actor.links {
            let LinkTarget::Actor { name: target } = &link.target.value else {
                continue;
            };
            let fault = match target_of(target) {
                OtherActor::Missing => {
                    format!("the actor {target}, which {name} is linked to, is not deployed")
                }
                OtherActor::Deployed(component) if key.is_http() && !component.http => {
                    no_http_handler(name, target)
                }
                _ => continue,
            };
            faults.push(link.target.span, || FaultKind::Found(fault));
        }
    }

    for (name, actor) in &manifest.actors {
        let Some(component) = components.get(name) else {
            continue;
        };
        if let Some(lacks) = actor
            .probe
            .as_ref()
            .and_then(|probe| invoker::missing_export(probe, component))
        {
            faults.push(actor.name.span, || {
                FaultKind::Found(format!(
                    "actor `{name}` exports {lacks}: change its `probe`; `weft inspect` lists what it exports"
                ))
            });
        }
        check_imports(actor, component, target_of, faults);
    }

    check_callees(manifest, components, faults);
    check_commands(manifest, faults);

    for (name, provider) in &manifest.providers {
        if provider.project.wit.is_some() {
            faults.push(provider.name.span, || {
                FaultKind::Found(format!(
                    "the functions of the provider `{name}` are unknown, because hosts do not read WIT files: deploy with \
                     `weft deploy`, or list the functions under `exports`"
                ))
            });
        }
    }
    custom_links(manifest, components, faults, |import, name| {
        match manifest.providers.get(name.name()) {
            Some(own) if own.name.value == *name && own.project.wit.is_none() => {
                check_import(import, Exporter::Provider(&own.exports), true)
            }
            _ => Ok(()),
        }
    });
}

/// Checks that each import of an actor has the links that it needs, and that their targets fit.
fn check_imports<'a>(
    actor: &weft_compose::manifest::Actor,
    component: &Description,
    target_of: impl Fn(&ActorName) -> OtherActor<'a>,
    faults: &mut Collector,
) {
    let name = actor.name.value.name();
    let chooses = component.selects_links();
    for (key, link) in actor
        .links
        .iter()
        .filter(|(key, _)| !key.is_default() && !chooses && !is_for_spin(&key.interface.package()))
        .filter(|(key, link)| !is_selected_by_host(key, &link.target.value))
    {
        faults.push(link.interface.span, || {
            FaultKind::Found(unselectable_link(name, key))
        });
    }

    let names = actor.link_names();
    let links = |import: &str| {
        let named = names.iter().filter_map(|name| actor.link_named(name, import));
        named.map(|(_, link)| link).collect::<Vec<_>>()
    };
    // A component that selects links by name needs no default link.
    let is_linked = |import: &str| actor.link(import).is_some() || chooses && !links(import).is_empty();
    for import in &component.actor_imports {
        if !is_linked(&import.interface) && !is_replaceable(&import.interface) {
            faults.push(actor.name.span, || {
                FaultKind::Found(unlinked(name, &import.interface, "actor: NAME"))
            });
        }
        for link in links(&import.interface) {
            if let LinkTarget::Actor { name: target } = &link.target.value
                && let OtherActor::Deployed(component) = target_of(target)
                && let Err(difference) = check_import(
                    import,
                    Exporter::Actor(component),
                    target.app_name() == actor.name.value.app_name(),
                )
            {
                faults.push(link.target.span, || {
                    FaultKind::Found(format!("{name} can't be linked to {target}: {difference}"))
                });
            }
        }
    }

    // Spin's world includes wasi:keyvalue, and an actor is denied the stores that are not linked.
    let has_spins_world = component.is_for_spin()
        || actor
            .links
            .keys()
            .any(|key| is_for_spin(&key.interface.package()));
    for import in component.provider_imports() {
        let is_optional = is_for_spin(import) || has_spins_world && import.starts_with("wasi:keyvalue/");
        if !is_linked(import) && !is_optional {
            faults.push(actor.name.span, || {
                FaultKind::Found(unlinked(name, import, "provider: NAME"))
            });
        }
    }
}

/// Rejects an import whose calls would fail. Moved parameters, and a case that another app lacks, are left to the review of a
/// deploy, because a link that already runs with them must stay deployable.
pub fn check_import(import: &Interface, target: Exporter<'_>, is_own_app: bool) -> Result<(), String> {
    let misfits = InterfaceFit::of(import, target).misfits();
    let fails = |misfit: &Misfit| {
        misfit.severity == Severity::AllCallsFail || is_own_app && misfit.severity == Severity::SomeCallsFail
    };
    Misfit::summary(&misfits)
        .filter(|_| misfits.iter().any(fails))
        .map_or(Ok(()), Err)
}

/// Applies `check` to each import that is linked to a custom provider.
pub fn custom_links(
    manifest: &Manifest,
    components: &BTreeMap<String, &Description>,
    faults: &mut Collector,
    check: impl Fn(&Interface, &ProviderName) -> Result<(), String>,
) {
    for (name, actor) in &manifest.actors {
        for import in components
            .get(name)
            .iter()
            .flat_map(|component| &component.actor_imports)
        {
            let names = actor.link_names().into_iter();
            for (_, link) in names.filter_map(|link| actor.link_named(link, &import.interface)) {
                if let LinkTarget::Provider { name: target, .. } = &link.target.value
                    && let Err(reason) = check(import, target)
                {
                    faults.push(link.target.span, || {
                        FaultKind::Found(format!("{name} can't be linked to {target}: {reason}"))
                    });
                }
            }
        }
    }
}

/// Checks an import against the functions of a deployed provider, which are `None` if the provider does not exist.
pub fn check_custom(import: &Interface, provider: Option<&Exports>) -> Result<(), String> {
    match provider {
        None => Err("that provider is not deployed".to_owned()),
        Some(exports) if exports.is_empty() => {
            Err(format!("that provider does not export {}", import.interface))
        }
        Some(exports) => check_import(import, Exporter::Provider(exports), false),
    }
}

/// Rejects variables by which an allowed program could be made to run other code as the host's user.
fn check_commands(manifest: &Manifest, faults: &mut Collector) {
    for (name, provider) in &manifest.providers {
        if let Some(variable) = provider
            .command
            .as_ref()
            .and_then(|command| command.code_loading_variable())
        {
            faults.push(provider.name.span, || {
                FaultKind::Found(format!(
                    "provider `{name}` cannot set {variable}, because that variable makes a program load other code: \
                     remove it, and if the program needs it, set it in a script in the folder of --allow-commands"
                ))
            });
        }
    }
}

/// Checks that actors with triggers export the functions that the triggers call.
fn check_callees(manifest: &Manifest, components: &BTreeMap<String, &Description>, faults: &mut Collector) {
    for declared in &manifest.triggers {
        let trigger = &declared.trigger;
        let component = trigger.actor().and_then(|actor| components.get(actor.name()));
        if let Some(missing) = component.and_then(|component| missing_export(trigger, component)) {
            faults.push(declared.actor, || FaultKind::Found(missing));
        }
    }
}

fn unlinked(actor: &str, import: &str, target: &str) -> String {
    let interface = import.split('@').next().unwrap_or(import);
    let key = match provision(import) {
        Provision::Link => interface.split('/').next().unwrap_or(interface),
        _ => interface,
    };
    format!(
        "actor `{actor}` imports {import}, and nothing is linked to it: add `{key}: {{ {target} }}` to its links"
    )
}

pub fn unselectable_link(actor: &str, link: &LinkKey) -> String {
    format!(
        "actor `{actor}` does not import {}, so it can't select the named link {link}: leave out `#{}`",
        weft_engine::component::description::LINK_CHOICE,
        link.name()
    )
}

/// Whether a request selects this link by the host in its address, without `wasmcloud:bus`.
pub fn is_selected_by_host(link: &LinkKey, target: &LinkTarget) -> bool {
    link.is_http() && matches!(target, LinkTarget::Actor { .. })
}

pub fn no_http_handler(actor: &str, target: &ActorName) -> String {
    format!("{actor} can't send HTTP requests to {target}, which exports no HTTP handler")
}

/// Names the functions to which an option of their link does not apply. Such a link is valid, because it may cover other
/// functions too. Also names the parameters that have moved within the app.
pub fn notes(manifest: &Manifest, components: &BTreeMap<String, &Description>) -> Vec<String> {
    let mut notes = Vec::new();

    for (name, actor) in &manifest.actors {
        for (key, link) in &actor.links {
            let callee = match &link.target.value {
                LinkTarget::Actor { name } if name.app_name() == manifest.app.value => {
                    manifest.actors.get(name.name())
                }
                _ => None,
            };
            let unused = link
                .options
                .without_effect(actor.limits.timeout, callee.map(|callee| callee.limits.timeout));
            notes.extend(
                unused
                    .into_iter()
                    .map(|note| format!("actor `{name}`, link {key}: {note}")),
            );
        }

        let awaits_calls = components
            .get(name)
            .is_some_and(|component| component.awaits_calls());
        let imports = components
            .get(name)
            .into_iter()
            .flat_map(|component| &component.actor_imports);
        for (import, link_name) in
            imports.flat_map(|import| actor.link_names().into_iter().map(move |link| (import, link)))
        {
            let Some((key, link)) = actor.link_named(link_name, &import.interface) else {
                continue;
            };

            let target = match &link.target.value {
                LinkTarget::Actor { name } if name.app_name() == manifest.app.value => {
                    components.get(name.name()).map(|actor| Exporter::Actor(actor))
                }
                LinkTarget::Provider { name, .. } if name.app_name() == manifest.app.value => manifest
                    .providers
                    .get(name.name())
                    .map(|provider| Exporter::Provider(&provider.exports)),
                _ => None,
            };
            if let Some(moved) =
                target.and_then(|target| Misfit::summary(&InterfaceFit::of(import, target).misfits()))
            {
                notes.push(format!(
                    "actor `{name}`, link {key}: a deploy is refused unless this link runs already: {moved}"
                ));
            }

            let is_durable = |function: &Function| link.options.queue.is_some() && !function.has_result();
            let mut note = |is_affected: &dyn Fn(&Function) -> bool, text: &str| {
                let names: Vec<_> = import
                    .functions
                    .iter()
                    .filter(|function| is_affected(function))
                    .map(|function| format!("`{}`", function.name))
                    .collect();
                if !names.is_empty() {
                    notes.push(format!(
                        "actor `{name}`, link {key}: {text}: {}",
                        names.join(", ")
                    ));
                }
            };

            // An awaited call returns its failure, whatever the result of its function is.
            if link.options.returns_failures && !awaits_calls {
                note(
                    &|function| !is_durable(function) && !can_be_returned_by(&function.signature),
                    "a failed blocking call of these functions still ends the caller, because they return no `result` whose error is a string \
                     or contains the `failure` of weft:calls/failures",
                );
            }

            let only_for_waiting_callers = [
                ("onFailure", link.options.returns_failures),
                ("circuitBreaker", link.options.circuit_breaker.is_some()),
            ];
            for (option, is_set) in only_for_waiting_callers {
                if is_set && import.functions.iter().all(is_durable) {
                    note(
                        &is_durable,
                        &format!(
                            "`{option}` has no effect on these functions, because they run later, as jobs"
                        ),
                    );
                }
            }

            if link.options.queue.is_some() {
                note(
                    &|function| !is_durable(function),
                    "these functions are called at once instead of through the queue, because they have a result",
                );
            }
        }
    }

    notes
}
