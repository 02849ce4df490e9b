//! Builds the `weft` of the last release, for the tests that run a released host beside a new host.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::Link;
use crate::cache::{self, Cache};
use crate::project::{Project, RELEASE_LIMIT};
use crate::sh;

const COMMIT: &str = "f9c6442a";

pub(super) fn ensure(project: &Project, cache: &Cache) -> anyhow::Result<Vec<Link>> {
    let folder = cache.entry(&format!("releases/weft-{COMMIT}"), |folder| {
        build(project, folder)
    })?;
    Ok(vec![Link::new("weft-released", folder.join("bin/weft"))])
}

fn build(project: &Project, folder: &Path) -> anyhow::Result<()> {
    let source = folder.join("source");
    let mut unpack = Command::new("sh");
    unpack.args([
        "-ec",
        r#"git archive --output "$1.tar" "$0"; mkdir "$1"; tar -xf "$1.tar" -C "$1"; rm "$1.tar""#,
        COMMIT,
    ]);
    sh::run(
        &format!("Unpacking {COMMIT}"),
        RELEASE_LIMIT,
        unpack.arg(&source).current_dir(project.root()),
    )
    .context("a shallow clone gets the released commit by `git fetch --unshallow`")?;

    let mut cargo = Command::new("cargo");
    crate::actors::clear_cargo_env(&mut cargo);
    cargo
        .args(["install", "--locked", "--path", "host/cli", "--root"])
        .arg(folder);
    cargo.current_dir(&source).env("WEFT_COMMIT", COMMIT);
    sh::run(
        &format!("Compiling the release {COMMIT}, once"),
        RELEASE_LIMIT,
        &mut cargo,
    )?;
    cache::remove(&source)
}
