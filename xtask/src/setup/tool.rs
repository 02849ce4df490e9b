//! Installs tools that are published both on conda-forge and as crates.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cache::Cache;
use crate::sh;

const LIMIT: Duration = Duration::from_secs(30 * 60);

/// A program whose package and crate have its name.
pub struct Tool {
    name: &'static str,
    version: &'static str,
}

/// Builds the site of the manual.
pub const MDBOOK: Tool = Tool {
    name: "mdbook",
    version: "0.5.2",
};
/// Checks the licences and the sources of dependencies.
pub const CARGO_DENY: Tool = Tool {
    name: "cargo-deny",
    version: "0.19.0",
};

impl Tool {
    /// The path of the program. It comes from conda-forge if the machine has micromamba, and is compiled otherwise.
    pub fn ensure(&self, cache: &Cache) -> anyhow::Result<PathBuf> {
        let Self { name, version } = self;
        let folder = cache.entry(&format!("tools/{name}-{version}"), |folder| {
            let root = folder.join("root");
            if sh::which("micromamba").is_some() {
                let mut micromamba = Command::new("micromamba");
                micromamba.args(["create", "--yes", "--channel", "conda-forge", "--prefix"]);
                micromamba.arg(root).arg(format!("{name}={version}"));
                return sh::run(
                    &format!("Getting {name} from conda-forge"),
                    LIMIT,
                    &mut micromamba,
                );
            }
            let mut cargo = Command::new("cargo");
            crate::actors::clear_cargo_env(&mut cargo);
            cargo.args(["install", name, "--version", version, "--locked", "--debug"]);
            // Outside of the project, so that its cargo configuration does not apply.
            cargo.arg("--root").arg(root).current_dir(folder);
            sh::run(&format!("Compiling {name} {version}, once"), LIMIT, &mut cargo)
        })?;
        Ok(folder.join("root/bin").join(name))
    }
}
