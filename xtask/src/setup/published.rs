//! Installs development tools from conda-forge. Without micromamba, cargo compiles those that are crates.
//!
//! The versions are the latest that conda-forge has, and can be behind those on crates.io.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::conda;
use crate::cache::Cache;
use crate::sh;

const LIMIT: Duration = Duration::from_secs(30 * 60);

/// A program whose package and crate have its name.
pub struct Published {
    name: &'static str,
    version: &'static str,
}

/// Builds the site of the manual.
pub const MDBOOK: Published = Published {
    name: "mdbook",
    version: "0.5.2",
};
/// Checks the licences and the sources of dependencies.
pub const CARGO_DENY: Published = Published {
    name: "cargo-deny",
    version: "0.19.0",
};
/// Runs tests.
pub(super) const CARGO_NEXTEST: Published = Published {
    name: "cargo-nextest",
    version: "0.9.132",
};

impl Published {
    /// The path of the program.
    pub fn ensure(&self, cache: &Cache) -> anyhow::Result<PathBuf> {
        let Self { name, version } = self;
        if conda::installer().is_some() {
            return Ok(conda::ensure(cache, &format!("{name}={version}"))?.join(name));
        }

        let folder = cache.entry(&format!("tools/{name}-{version}"), |folder| {
            let mut cargo = Command::new("cargo");
            crate::actors::clear_cargo_env(&mut cargo);
            cargo.args(["install", name, "--version", version, "--locked", "--debug"]);
            // Outside of the project, so that its cargo configuration does not apply.
            cargo.arg("--root").arg(folder.join("root")).current_dir(folder);
            sh::run(&format!("Compiling {name} {version}, once"), LIMIT, &mut cargo)
        })?;
        Ok(folder.join("root/bin").join(name))
    }
}

/// The path of the linter of GitHub's workflows.
pub fn actionlint(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("actionlint") {
        return Ok(program);
    }
    let folder = conda::ensure(cache, "actionlint=1.7.12");
    Ok(folder
        .context("actionlint is missing. Put actionlint or micromamba into PATH")?
        .join("actionlint"))
}
