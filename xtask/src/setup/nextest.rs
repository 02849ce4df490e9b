//! Finds or installs cargo-nextest. Only that runner can give a test the whole machine, which the tests under load need.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::Context as _;

use super::{Link, published};
use crate::cache::Cache;
use crate::project::Project;
use crate::sh;

/// The link in the folder of tools that leads to the folder of an installed cargo-nextest.
const LINK: &str = "nextest";
const VERSION_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn ensure(project: &Project, cache: &Cache) -> anyhow::Result<Vec<Link>> {
    if is_available(project) {
        return Ok(Vec::new());
    }

    let program = published::CARGO_NEXTEST.ensure(cache)?;
    let folder = program.parent().context("cargo-nextest is in no folder")?;
    Ok(vec![Link::new(LINK, folder.to_owned())])
}

/// Whether cargo finds cargo-nextest, which it also looks for outside of PATH.
pub(crate) fn is_available(project: &Project) -> bool {
    let mut cargo = project.cargo();
    cargo.args(["nextest", "--version"]).env("PATH", path(project));
    sh::read(VERSION_LIMIT, &mut cargo).is_ok()
}

/// PATH, followed by the folder that setup may have installed cargo-nextest into.
pub(crate) fn path(project: &Project) -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":");
    path.push(project.tools().join(LINK));
    path
}
