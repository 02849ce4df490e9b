//! Installs mdBook, which builds the site of the manual.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cache::Cache;
use crate::sh;

const VERSION: &str = "0.5.2";
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// The path of the `mdbook` program. It comes from conda-forge if the machine has micromamba, and is compiled otherwise.
pub(crate) fn ensure(cache: &Cache) -> anyhow::Result<PathBuf> {
    let folder = cache.entry(&format!("tools/mdbook-{VERSION}"), |folder| {
        let root = folder.join("root");
        if sh::which("micromamba").is_some() {
            let mut micromamba = Command::new("micromamba");
            micromamba.args(["create", "--yes", "--channel", "conda-forge", "--prefix"]);
            micromamba.arg(root).arg(format!("mdbook={VERSION}"));
            return sh::run("Getting mdBook from conda-forge", LIMIT, &mut micromamba);
        }
        let mut cargo = Command::new("cargo");
        crate::actors::clear_cargo_env(&mut cargo);
        cargo.args(["install", "mdbook", "--version", VERSION, "--locked", "--debug"]);
        // Outside of the project, so that its cargo configuration does not apply.
        cargo.arg("--root").arg(root).current_dir(folder);
        sh::run(&format!("Compiling mdBook {VERSION}, once"), LIMIT, &mut cargo)
    })?;
    Ok(folder.join("root/bin/mdbook"))
}
