//! Shows the problems of a lattice in `weft top` and `weft doctor`.

use weft_api::problems::{LatticeProblem, Problems};

use crate::table::text;

/// A problem as one line of a terminal.
pub(super) fn line(problem: &LatticeProblem) -> String {
    let mut line = format!("{}: {}", problem.subject, problem.reason);
    if !problem.effects.is_empty() {
        line += &format!(". Affected: {}", problem.effects.join(", "));
    }
    if let Some(remedy) = &problem.remedy {
        line += &format!(". What to do: {remedy}");
    }
    text(&line)
}

/// A line for each piece of evidence that could not be read.
pub(super) fn unchecked(found: &Problems) -> impl Iterator<Item = String> {
    found
        .unchecked
        .iter()
        .map(|gap| text(&format!("not checked: {gap}")))
}
