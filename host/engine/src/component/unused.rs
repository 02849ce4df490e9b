//! Reads the list of the imports that a component says it never calls.
//!
//! An interpreter that imports everything has the same code for every app, and so it is [compiled once](super::split). Its last
//! section lists the imports that the app leaves unused, one in each line. They need no link. The list is not trusted: only a link
//! grants access, and a call without one fails. The list can also name the export of a [start-up](super::start_up) that has nothing to do,
//! and the [variables that the build has missed](super::missed_variables).

use wasmparser::{BinaryReader, CustomSectionReader};

use super::rewrite::sections;

const SECTION: &str = "weft:unused-imports";

/// Returns the component without the list, and the names in the list.
pub(super) fn split(component: &[u8]) -> (&[u8], std::collections::HashSet<&str>) {
    /// Further names are ignored, so their imports need links.
    const NAMES_MAX: usize = 256;
    let found = || {
        let [.., (_, previous), (0, last)] = sections(component).ok()?[..] else {
            return None;
        };
        let list = CustomSectionReader::new(BinaryReader::new(last, 0))
            .ok()
            .filter(|list| list.name() == SECTION)?;
        let end = component.subslice_range(previous)?.end;
        Some((
            &component[..end],
            str::from_utf8(list.data())
                .ok()?
                .lines()
                .take(NAMES_MAX)
                .collect(),
        ))
    };
    found().unwrap_or((component, Default::default()))
}
