//! Implements `wasmcloud:bus/lattice`, with which components for wasmCloud 1.x select links by name.
//!
//! [`crate::link::SelectedLinks`] stores the selection and determines how long it lasts.

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceType};
use weft_compose::{InterfacePattern, platform};
use weft_engine::component::description::LINK_CHOICE;

use super::function::{Held, hold_name};
use crate::store::InstanceState;

/// The version whose function can't return an error.
const WITHOUT_ERROR: &str = "1.0.0";
const VERSIONS: &[&str] = platform::versions(LINK_CHOICE);

type Context<'a> = StoreContextMut<'a, InstanceState>;

/// The host's side of a guest's `call-target-interface`: an interface that it imports, without a version.
pub(crate) struct CallTarget {
    interface: String,
    _held: Option<Held>,
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for version in VERSIONS {
        let mut lattice = linker.instance(&format!("{LINK_CHOICE}@{version}"))?;
        lattice.resource(
            "call-target-interface",
            ResourceType::host::<CallTarget>(),
            |mut context: Context<'_>, rep| {
                context
                    .data_mut()
                    .table()
                    .delete(Resource::<CallTarget>::new_own(rep))?;
                Ok(())
            },
        )?;
        lattice.func_wrap("[constructor]call-target-interface", new_target)?;
        if *version == WITHOUT_ERROR {
            lattice.func_wrap("set-link-name", set_or_trap)?;
        } else {
            lattice.func_wrap("set-link-name", set)?;
        }
    }
    Ok(())
}

fn new_target(
    mut context: Context<'_>,
    (namespace, package, interface): (String, String, String),
) -> wasmtime::Result<(Resource<CallTarget>,)> {
    let interface = format!("{namespace}:{package}/{interface}");
    let _held = hold_name(context.data_mut(), &interface)?;
    let target = CallTarget { interface, _held };
    Ok((context.data_mut().table().push(target)?,))
}

type Args = (String, Vec<Resource<CallTarget>>);

fn set(mut context: Context<'_>, args: Args) -> wasmtime::Result<(Result<(), String>,)> {
    let selected = select(&mut context, args)?;
    if let Err(reason) = &selected {
        let call = context.data().call();
        if call.actor.may_log_failure() {
            tracing::warn!(
                actor = call.actor.name.as_str(),
                invocation = %call.id,
                reason,
                "failed to select a link by name; add a link with the requested name to the actor's `links`"
            );
        }
    }
    Ok((selected,))
}

/// Selects a link, and traps on an error, because the guest would otherwise continue with the wrong link.
fn set_or_trap(mut context: Context<'_>, args: Args) -> wasmtime::Result<()> {
    select(&mut context, args)?.map_err(wasmtime::Error::msg)
}

/// Drops all handles of `interfaces`, even if it fails.
fn select(context: &mut Context<'_>, (name, interfaces): Args) -> wasmtime::Result<Result<(), String>> {
    let mut targets = Vec::with_capacity(interfaces.len());
    for handle in interfaces {
        targets.push(context.data_mut().table().delete(handle)?.interface);
    }
    let parsed = targets.iter().map(|target| target.parse::<InterfacePattern>());
    let targets = match parsed.collect::<Result<Vec<_>, _>>() {
        Ok(targets) => targets,
        Err(error) => return Ok(Err(error.to_string())),
    };
    let call = context.data().call();
    let target = call.target();
    let component = &target.actor.component.description;
    Ok(call.selected.set(&target.links, component, &name, &targets))
}
