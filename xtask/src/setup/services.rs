//! Installs the emulators of cloud services: Azurite from npm, and an S3 server that cargo compiles.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::js;
use crate::cache::{self, Cache};
use crate::sh;

/// The version of s3s-fs, the S3 server. It is not a dependency of the workspace, because it would change the features
/// with which wasmtime's dependencies are compiled.
const S3: &str = "0.17.0";
/// The version of Azurite, the Azure server. Its lock file has old versions of packages that it loads but does not use
/// here, for telemetry and SQL Server; the versions that it asks for take 280 MB.
const AZURITE: &str = "3.38.0";
/// The files that define an installation.
const AZURITE_FILES: [(&str, &str); 3] = [
    ("package.json", include_str!("../../servers/azurite/package.json")),
    (
        "package-lock.json",
        include_str!("../../servers/azurite/package-lock.json"),
    ),
    (".npmrc", include_str!("../../servers/azurite/.npmrc")),
];
/// Compiling takes a quarter of an hour on a slow machine.
const COMPILE_LIMIT: Duration = Duration::from_secs(30 * 60);

/// Returns the folder of Azurite's packages.
pub(super) fn azurite(cache: &Cache) -> anyhow::Result<PathBuf> {
    js::check_node()?;
    cache.entry(&format!("tools/azurite-{AZURITE}"), |folder| {
        for (file, text) in AZURITE_FILES {
            fs::write(folder.join(file), text).with_context(|| format!("failed to write {file}"))?;
        }
        js::install("Azurite", folder, &["--omit=optional", "--omit=peer"])
    })
}

pub(super) fn s3(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("s3s-fs") {
        return Ok(program);
    }

    let root = cache.path(format!("tools/s3s-fs-{S3}-hashes"));
    let program = root.join("bin/s3s-fs");
    // Cargo moves the program there only when it is complete, so a cache entry is not needed.
    if program.exists() {
        return Ok(program);
    }

    // An interrupted build resumes from this folder. An unoptimized build takes a third of the time. Only the hash
    // functions are optimized, because each byte of an object passes through two of them.
    let build = cache.path("tools/s3s-fs-build");
    let mut cargo = Command::new("cargo");
    crate::actors::clear_cargo_env(&mut cargo);
    cargo.args([
        "install",
        "s3s-fs",
        "--version",
        S3,
        "--features",
        "binary",
        "--locked",
        "--debug",
        "--config",
        "profile.dev.debug-assertions=false",
    ]);
    for digest in ["sha2", "md-5", "hybrid-array"] {
        cargo.args(["--config", &format!("profile.dev.package.{digest}.opt-level=3")]);
    }
    cargo.arg("--root").arg(&root);
    // Outside of the project, so that its cargo configuration does not apply.
    cargo.env("CARGO_TARGET_DIR", &build).current_dir(cache.path(""));

    sh::run(&format!("Compiling s3s-fs {S3}, once"), COMPILE_LIMIT, &mut cargo)?;
    cache::remove(&build)?;
    Ok(program)
}
