//! Installs programs from conda-forge, which works on any Linux and for any user.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::cache::{self, Cache};
use crate::sh;

const LIMIT: Duration = Duration::from_secs(30 * 60);

/// A program that can install from conda-forge.
pub(super) fn installer() -> Option<PathBuf> {
    ["micromamba", "mamba", "conda"].into_iter().find_map(sh::which)
}

/// The cache entry that exists once `package` is installed.
pub(super) fn entry_name(package: &str) -> String {
    format!("conda/{}", package.replace('=', "-"))
}

/// Installs a package such as `postgresql=17` unless the cache has it, and returns the folder of its programs.
pub(super) fn ensure(cache: &Cache, package: &str) -> anyhow::Result<PathBuf> {
    let name = entry_name(package);
    // Installed programs contain their own path, so they cannot be in an entry, which is renamed when it is complete.
    let prefix = cache.path(format!("{name}-files"));
    cache.entry(&name, |_| install(cache, package, &prefix))?;
    Ok(prefix.join("bin"))
}

fn install(cache: &Cache, package: &str, prefix: &Path) -> anyhow::Result<()> {
    let mut conda = Command::new(installer().context("micromamba is not installed")?);
    cache::remove(prefix)?;

    conda.args([
        "create",
        "--yes",
        "--override-channels",
        "--channel",
        "conda-forge",
        package,
    ]);
    conda.arg("--prefix").arg(prefix);
    conda.env("CONDA_PKGS_DIRS", cache.path("conda/packages"));
    sh::run(&format!("Getting {package} from conda-forge"), LIMIT, &mut conda)
}
