//! Checks that the functions that one component imports match the functions that its link's target exports.
//!
//! A mismatch is reported with the types of both sides.

use weft_compose::InterfacePattern;
use weft_compose::exports::Exports;
use weft_engine::component::description::{Description, Interface};

/// Returns the [positions](Description::position) of the functions of `target` that match the functions of `import`, in
/// the order of the import.
///
/// # Errors
/// One sentence that names the missing interface or function, or describes the mismatch.
pub fn exports(import: &Interface, target: &Description) -> Result<Vec<usize>, String> {
    let wanted: InterfacePattern = import
        .interface
        .parse()
        .map_err(|error| format!("the caller's import {} is invalid: {error}", import.interface))?;
    let Some(export) = target
        .exports
        .iter()
        .find(|export| wanted.matches(&export.interface))
    else {
        let names: Vec<_> = target
            .exports
            .iter()
            .map(|export| export.interface.as_str())
            .collect();
        let offered = if names.is_empty() {
            "no interface".to_owned()
        } else {
            names.join(", ")
        };
        return Err(format!(
            "the caller imports {}, but the target exports {offered}",
            import.interface
        ));
    };
    import
        .functions
        .iter()
        .map(|function| {
            let found = export.functions.iter().find(|own| own.name == function.name);
            let Some((found, at)) = found.zip(target.position(&export.interface, &function.name)) else {
                return Err(format!(
                    "the caller imports the function `{}` of {}, which the target's {} does not have",
                    function.name, import.interface, export.interface
                ));
            };
            if function.types.is_some() && function.types == found.types {
                Ok(at)
            } else {
                Err(format!(
                    "`{}` of {} is {} where it is imported and {} where it is exported",
                    function.name, import.interface, function.signature, found.signature
                ))
            }
        })
        .collect()
}

/// Returns the name under which a custom provider exports the interface `import`.
///
/// # Errors
/// One sentence that names the missing interface or function, or describes the mismatch.
pub fn provides<'e>(import: &Interface, provider: &'e Exports) -> Result<&'e str, String> {
    let functions = import.functions.iter();
    provider.serving(
        &import.interface,
        functions.map(|function| (&*function.name, &*function.signature)),
    )
}
