//! Builds the `weft` of released commits, for the tests that run a released host beside a new host.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::Link;
use crate::cache::{self, Cache};
use crate::project::{Project, RELEASE_LIMIT};
use crate::sh;

/// The commits that `host/cli/tests/it/support.rs` names.
const COMMITS: [&str; 3] = ["0108790a", "56a7b851", "eb12a7ca"];

pub(super) fn ensure(project: &Project, cache: &Cache) -> anyhow::Result<Vec<Link>> {
    let link = |commit: &&str| {
        let name = format!("weft-{commit}");
        let folder = cache.entry(&format!("releases/{name}"), |folder| {
            build(project, commit, folder)
        })?;
        Ok(Link::new(&name, folder.join("bin/weft")))
    };
    COMMITS.iter().map(link).collect()
}

fn build(project: &Project, commit: &str, folder: &Path) -> anyhow::Result<()> {
    let source = folder.join("source");
    let mut unpack = Command::new("sh");
    unpack.args([
        "-ec",
        r#"git archive --output "$1.tar" "$0"; mkdir "$1"; tar -xf "$1.tar" -C "$1"; rm "$1.tar""#,
        commit,
    ]);
    sh::run(
        &format!("Unpacking {commit}"),
        RELEASE_LIMIT,
        unpack.arg(&source).current_dir(project.root()),
    )
    .context("a shallow clone gets the released commits by `git fetch --unshallow`")?;

    let mut cargo = Command::new("cargo");
    crate::actors::clear_cargo_env(&mut cargo);
    cargo
        .args(["install", "--locked", "--path", "host/cli", "--root"])
        .arg(folder);
    cargo.current_dir(&source).env("WEFT_COMMIT", commit);
    sh::run(
        &format!("Compiling the release {commit}, once"),
        RELEASE_LIMIT,
        &mut cargo,
    )?;
    cache::remove(&source)
}
