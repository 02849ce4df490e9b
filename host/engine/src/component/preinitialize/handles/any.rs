//! An export that takes any handles that a start-up can leave open, a few at a time.
//!
//! Each parameter is a variant with a case for each kind of resource that the component imports, and an empty case for the last call.

use wasm_encoder::{
    Alias, ComponentAliasSection, ComponentExportKind, ComponentExportSection, ComponentSection as _,
    ComponentTypeSection, ComponentValType,
};
use wasmparser::Validator;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Type, Val};

use super::{Handle, KeptHandles, creates_resources, export_taker, imported_resource};
use crate::component::inspect::FEATURES;

/// The names of the function and of the variant. They begin with the prefix that is reserved for the host.
const FUNCTION: &str = "weft-restore-pages-any-handles";
const VARIANT: &str = "weft-restore-pages-any-handle";
const EMPTY: &str = "empty";
/// One call is enough for two streams with their pollables.
const PARAMETERS: [&str; 4] = ["a", "b", "c", "d"];
/// A handle of each kind of resource.
const KINDS: [Handle; 4] = [
    Handle::Stdin,
    Handle::Stdout,
    Handle::Pollable { of: 0 },
    Handle::Files,
];

/// Appends the export, unless the guest may have handles that the host's table does not show.
///
/// # Errors
/// If the component is not valid.
pub(crate) fn append_export(component: &mut Vec<u8>) -> wasmtime::Result<()> {
    if creates_resources(component) {
        return Ok(());
    }
    let types = Validator::new_with_features(FEATURES).validate_all(component)?;
    let types = types.as_ref();
    let imported = KINDS.map(Handle::resource).into_iter();
    let imported = imported
        .filter_map(|(interface, name)| Some((imported_resource(component, types, interface, name)?, name)));
    let imported = Vec::from_iter(imported);

    let first = types.component_type_count();
    let count = imported.len() as u32;
    let mut aliases = ComponentAliasSection::new();
    let mut variant = ComponentTypeSection::new();
    let mut cases = vec![(EMPTY, None)];
    for (at, &(instance, name)) in (0..).zip(&imported) {
        let kind = ComponentExportKind::Type;
        aliases.alias(Alias::InstanceExport { instance, kind, name });
        variant.defined_type().own(first + at);
        cases.push((name, Some(ComponentValType::Type(first + count + at))));
    }
    variant.defined_type().variant(cases);

    let defined = first + 2 * count;
    let mut signature = ComponentTypeSection::new();
    let parameters = PARAMETERS.map(|name| (name, ComponentValType::Type(defined + 1)));
    signature.function().params(parameters).result(None);

    aliases.append_to_component(component);
    variant.append_to_component(component);
    ComponentExportSection::new()
        .export(VARIANT, ComponentExportKind::Type, defined, None)
        .append_to_component(component);
    signature.append_to_component(component);

    // A variant is passed as its case, and as the handle if any case has one.
    let core_values = PARAMETERS.len() * if imported.is_empty() { 1 } else { 2 };
    export_taker(component, types, FUNCTION, defined + 2, core_values);
    Ok(())
}

/// Returns how the instances of `template` get `handles`, or `None` if they cannot.
pub(crate) fn kept(template: &Component, handles: &[Handle]) -> Option<KeptHandles> {
    let (ComponentItem::ComponentFunc(function), export) = template.get_export(None, FUNCTION)? else {
        return None;
    };
    let (_, Type::Variant(variant)) = function.params().next()? else {
        return None;
    };

    let has_case = |handle: &Handle| variant.cases().any(|case| case.name == handle.resource().1);
    handles.iter().all(has_case).then(|| KeptHandles {
        export,
        handles: handles.to_vec(),
        takes_any: true,
    })
}

pub(super) fn calls(handles: &[Handle], resources: Vec<Val>) -> Vec<Vec<Val>> {
    let mut cases = std::iter::zip(handles, resources)
        .map(|(handle, resource)| Val::Variant(handle.resource().1.to_owned(), Some(Box::new(resource))));
    let mut next = |_| {
        cases
            .next()
            .unwrap_or_else(|| Val::Variant(EMPTY.to_owned(), None))
    };

    let calls = handles.chunks(PARAMETERS.len());
    calls.map(|_| PARAMETERS.map(&mut next).into()).collect()
}
