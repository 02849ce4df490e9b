//! Decides from a component's bytes which engine runs it, and lets imports of the last WASI 0.3 release candidate link.

use wasmparser::{Parser, Payload, Validator};
use weft_compose::platform::LAST_CANDIDATE;

use super::inspect::SYNC_FEATURES;
use crate::engine::Abi;

/// [`LAST_CANDIDATE`] spelled as build metadata. The linker treats this version as 0.3.0, but the name does not collide
/// with an import of 0.3.0 in the same component.
const LINKED_CANDIDATE: &str = "0.3.0+rc-2026-03-15";

impl Abi {
    /// Determines the ABI that a component needs, without reading its code. The result is arbitrary for an invalid
    /// component.
    pub fn of(component: &[u8]) -> Self {
        let mut validator = Validator::new_with_features(SYNC_FEATURES);
        let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
        let is_sync = payloads.all(|payload| validator.payload(&payload).is_ok());
        if is_sync && !wasi_imports(component).iter().any(|name| name.contains("@0.3.")) {
            Self::Sync
        } else {
            Self::Async
        }
    }
}

/// The names of WASI's interfaces that the outermost component imports.
pub(super) fn wasi_imports(component: &[u8]) -> Vec<&str> {
    let mut names = imports(component);
    names.retain(|name| name.starts_with("wasi:"));
    names
}

/// The names of all imports of the outermost component.
pub(super) fn imports(component: &[u8]) -> Vec<&str> {
    let mut names = Vec::new();
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(component).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(imports) if depth == 1 => {
                names.extend(
                    imports
                        .into_iter()
                        .map_while(Result::ok)
                        .map(|import| import.name.name),
                );
            }
            _ => {}
        }
    }
    names
}

/// Renames imports of the release candidate in the bytes that are compiled.
pub(super) fn rename_candidates(component: &mut [u8]) {
    let before_versions = wasi_imports(component)
        .into_iter()
        .filter_map(|name| name.strip_suffix(LAST_CANDIDATE));
    let starts: Vec<_> = before_versions
        .filter_map(|name| Some(component.subslice_range(name.as_bytes())?.end))
        .collect();
    for start in starts {
        component[start..][..LINKED_CANDIDATE.len()].copy_from_slice(LINKED_CANDIDATE.as_bytes());
    }
}

/// Returns the name that an import of a compiled component had before [`rename_candidates`].
pub(super) fn original_name(import: &str) -> String {
    import.replace(LINKED_CANDIDATE, LAST_CANDIDATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(items: &str) -> Vec<u8> {
        wat::parse_str(format!("(component {items})")).unwrap()
    }

    #[test]
    fn only_components_of_wasi_0_3_get_the_event_loop() {
        for (items, abi) in [
            (r#"(import "wasi:random/random@0.2.6" (instance))"#, Abi::Sync),
            (r#"(import "a:b/c@0.3.0" (instance))"#, Abi::Sync),
            (r#"(import "wasi:random/random@0.3.0" (instance))"#, Abi::Async),
            ("(type (stream u8))", Abi::Async),
            ("(type (func async))", Abi::Async),
        ] {
            assert_eq!(Abi::of(&component(items)), abi, "{items}");
        }
    }

    #[test]
    fn imports_of_inner_components_keep_their_names() {
        let import = |version| format!(r#"(import "wasi:cli/exit@{version}" (instance))"#);
        let nested = |outer| {
            component(&format!(
                "(component {}) {}",
                import(LAST_CANDIDATE),
                import(outer)
            ))
        };
        let mut bytes = nested(LAST_CANDIDATE);
        rename_candidates(&mut bytes);
        assert_eq!(bytes, nested(LINKED_CANDIDATE));
    }
}
