//! Writes the npm package, which has the binaries of all architectures and a script that chooses one, and tries it with npx.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{LIMIT, Programs, VERSION, new_file, prints_version};
use crate::cache;
use crate::project::Project;
use crate::sh;

/// Writes the package into `output`, and returns its path.
pub(super) fn write(project: &Project, binaries: &[Programs<'_>], output: &Path) -> anyhow::Result<PathBuf> {
    let folder = output.join("npm");
    cache::remove(&folder)?;
    let mut cpus = Vec::new();
    for programs in binaries {
        programs.install(&folder.join(programs.architecture))?;
        // These are Node's names for the architectures.
        cpus.push(match programs.architecture {
            "x86_64" => "x64",
            "aarch64" => "arm64",
            other => other,
        });
    }
    fs::copy(
        project.root().join("host/packaging/npm/weft"),
        new_file(&folder, "bin/weft")?,
    )?;
    fs::copy(project.root().join("LICENSE"), folder.join("LICENSE"))?;
    let manifest = include_str!("../../../host/packaging/npm/package.json.in")
        .replace("{{version}}", VERSION)
        .replace("{{cpu}}", &serde_json::to_string(&cpus)?);
    fs::write(folder.join("package.json"), manifest)?;
    let mut pack = Command::new("npm");
    pack.args(["pack", "--pack-destination"])
        .arg(output)
        .current_dir(&folder);
    sh::run("Writing the npm package", LIMIT, &mut pack)?;
    cache::remove(&folder)?;
    Ok(output.join(format!("weft-cli-{VERSION}.tgz")))
}

/// Runs the package with npx, which keeps all of its files in `home`.
pub(super) fn try_out(package: &Path, home: &Path) -> anyhow::Result<()> {
    let mut npx = Command::new("npx");
    npx.args(["--yes", "--offline", "--cache"]).arg(home.join("npm"));
    npx.arg("--package").arg(package).arg("weft");
    prints_version("npx", npx.current_dir(home))
}
