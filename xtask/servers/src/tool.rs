//! Finds the programs and guests that `cargo xtask` has prepared, and refuses those that the running suite has not declared.
//!
//! xtask alone decides which copy of a program is used. It leaves a link to that copy in `target/tools`.

use std::fs;
use std::path::{Path, PathBuf};

/// The variables in which `cargo xtask test` lists what the running suite has declared, separated by spaces. Without them, nothing
/// is refused.
const DECLARED_TOOLS: &str = "WEFT_TEST_TOOLS";
const DECLARED_GUESTS: &str = "WEFT_TEST_GUESTS";

/// The folder `name` in the project's `target`, which does not follow `CARGO_TARGET_DIR`.
pub(crate) fn target(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    root.join("target").join(name)
}

/// Says that the running test needs `tool`, which is a name that `cargo xtask setup` takes.
///
/// # Panics
/// If the running suite has not declared the tool, even if this machine has it.
pub fn require(tool: &str) {
    check_declared(std::env::var(DECLARED_TOOLS).ok().as_deref(), "tool", tool);
}

/// Whether the running suite may use `tool`.
pub fn is_declared(tool: &str) -> bool {
    is_listed(std::env::var(DECLARED_TOOLS).ok().as_deref(), tool)
}

/// The path of a program of `tool`.
///
/// # Panics
/// If the program is missing, or if the running suite has not declared the tool.
pub fn program(tool: &str, name: &str) -> PathBuf {
    require(tool);

    let path = fs::read_link(target("tools").join(name)).ok();
    path.filter(|path| path.exists())
        .unwrap_or_else(|| panic!("{name} is missing: run `cargo xtask setup {tool}`"))
}

/// The Python that has the packages of `tool`.
///
/// # Panics
/// Same as [`program`].
pub fn python(tool: &str) -> PathBuf {
    program(tool, &format!("{tool}-python"))
}

/// The path of a guest's component.
///
/// # Panics
/// If the guest is not built, or if the running suite has not declared it.
pub fn guest(name: &str) -> PathBuf {
    check_declared(std::env::var(DECLARED_GUESTS).ok().as_deref(), "guest", name);

    let path = target("guests").join(format!("{name}.wasm"));
    assert!(
        path.exists(),
        "{} is missing: run `cargo xtask actors {name}`",
        path.display()
    );
    path
}

fn is_listed(declared: Option<&str>, name: &str) -> bool {
    declared.is_none_or(|declared| declared.split(' ').any(|each| each == name))
}

fn check_declared(declared: Option<&str>, kind: &str, name: &str) {
    assert!(
        is_listed(declared, name),
        "the suite of this test does not declare the {kind} `{name}`. Move the test into the module of a suite that does: \
         xtask/src/suite.rs lists the suites"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "does not declare the tool `post`"]
    fn a_tool_that_the_suite_has_not_declared_is_refused() {
        check_declared(Some("nats postgres"), "tool", "post");
    }
}
