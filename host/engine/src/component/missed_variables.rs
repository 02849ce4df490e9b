//! Reads which variables a component's top-level code has found unset during its build.
//!
//! The result of that code is part of the component, so a deploy cannot add such a variable. The SDKs write this as one line of
//! JSON into the [list of unused imports](super::unused).

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

const PREFIX: &str = "missed-variables ";
/// A longer line is ignored, because a description stays in memory. The component then reports a variable in its calls.
const LINE_LEN_MAX: usize = 64 << 10;

/// The variables that top-level code has found unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissedVariables {
    /// The place of the read of each variable.
    reads: BTreeMap<String, String>,
    /// The values that the code has assumed instead. A deploy may set the same values.
    defaults: BTreeMap<String, String>,
    /// The place at which the code has listed all variables, and so has missed each one that is not `known`.
    listing: Option<String>,
    known: BTreeSet<String>,
}

impl MissedVariables {
    pub(super) fn of(unused: &HashSet<&str>) -> Option<Self> {
        let line = unused.iter().filter_map(|line| line.strip_prefix(PREFIX)).min()?;
        serde_json::from_str(Some(line).filter(|line| line.len() <= LINE_LEN_MAX)?).ok()
    }

    /// Returns where the code has missed the variable `name`, if the component cannot run with that variable.
    pub fn place_of(&self, name: &str, value: &str) -> Option<&str> {
        if self.defaults.get(name).is_some_and(|default| default == value) {
            return None;
        }

        let listing = self.listing.as_ref().filter(|_| !self.known.contains(name));
        self.reads.get(name).or(listing).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variables_that_would_change_the_result_of_the_build_are_missed() {
        let reads =
            r#"missed-variables {"reads": {"A": "app.ts:1", "B": "app.py:2"}, "defaults": {"B": "same"}}"#;
        let listing = r#"missed-variables {"listing": "app.ts:3", "known": ["A"]}"#;

        for (line, name, value, place) in [
            (reads, "A", "same", Some("app.ts:1")),
            (reads, "B", "other", Some("app.py:2")),
            (reads, "B", "same", None),
            (reads, "C", "", None),
            (listing, "A", "", None),
            (listing, "C", "", Some("app.ts:3")),
        ] {
            let missed = MissedVariables::of(&HashSet::from(["weft-start", line])).unwrap();
            assert_eq!(missed.place_of(name, value), place, "{name}={value} in {line}");
        }
    }
}
