//! Installs componentize-js, which builds components from JavaScript. The lock file of `actors/examples/hello-js` sets its
//! version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use crate::actors::stamp::Stamp;
use crate::cache::Cache;
use crate::project::Project;
use crate::sh;

const INSTALL_LIMIT: Duration = Duration::from_secs(10 * 60);
const VERSION_LIMIT: Duration = Duration::from_secs(20);
const NODE_MAJOR_MIN: u32 = 26;
const NODE: &str = "Install Node.js 26 or later with npm from https://nodejs.org/en/download";
/// The files that define an installation.
const FILES: [&str; 4] = ["package.json", "package-lock.json", ".npmrc", "build.mjs"];

pub struct JsTools {
    /// Its arguments are the source, the folder with the WIT, the world and the output file.
    pub build_script: PathBuf,
}

/// The name of the cache entry for the current lock file.
pub fn version(project: &Project) -> anyhow::Result<String> {
    let mut stamp = Stamp::new();
    for file in FILES {
        stamp.file(&project.actors().join("examples/hello-js").join(file))?;
    }
    Ok(format!("js-{stamp}"))
}

pub fn ensure(project: &Project, cache: &Cache) -> anyhow::Result<JsTools> {
    // Node.js is also needed to build guests, so this is checked even if the packages are installed.
    check_node()?;
    let source = project.actors().join("examples/hello-js");
    let folder = cache.entry(&version(project)?, |folder| {
        for file in FILES {
            fs::copy(source.join(file), folder.join(file))
                .with_context(|| format!("failed to copy {file}"))?;
        }
        install("componentize-js", folder, &[])
    })?;
    Ok(JsTools {
        build_script: folder.join("build.mjs"),
    })
}

/// Installs the packages of the lock file in `folder` unless they are current, and returns the folder.
pub fn locked_packages(what: &str, folder: PathBuf) -> anyhow::Result<PathBuf> {
    check_node()?;
    let mut stamp = Stamp::new();
    let installed = folder.join("node_modules/.stamp");
    stamp.file(&folder.join("package-lock.json"))?;
    if fs::read_to_string(&installed).ok() != Some(stamp.to_string()) {
        install(what, &folder, &[])?;
        fs::write(installed, stamp.to_string())?;
    }
    Ok(folder)
}

/// Installs the packages from the lock file in `folder`.
pub(super) fn install(what: &str, folder: &Path, args: &[&str]) -> anyhow::Result<()> {
    let mut npm = Command::new("npm");
    // No package here needs its install scripts, and some would download programs.
    npm.args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"])
        .args(args)
        .current_dir(folder);
    sh::run(&format!("Installing {what} from npm"), INSTALL_LIMIT, &mut npm)
}

/// Returns the path of `node`, if it is new enough and comes with npm.
pub fn check_node() -> anyhow::Result<PathBuf> {
    for program in ["node", "npm"] {
        ensure!(sh::which(program).is_some(), "{program} is not installed. {NODE}");
    }
    let version = sh::read(VERSION_LIMIT, Command::new("node").arg("--version"))?;
    match major(&version) {
        Some(major) if major >= NODE_MAJOR_MIN => sh::which("node").context(NODE),
        _ => bail!("node is {}, which is too old. {NODE}", version.trim()),
    }
}

/// `20` from `v20.1.0`.
fn major(version: &str) -> Option<u32> {
    version.trim().strip_prefix('v')?.split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_major_version_of_node() {
        assert_eq!(major("v20.20.2\n"), Some(20));
        assert_eq!(major("nonsense"), None);
    }
}
