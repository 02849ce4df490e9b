//! Makes the files that Weft is installed from: a tar.gz and a .deb with the same content.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::cache::{self, Cache};
use crate::project::{Project, RELEASE_LIMIT};
use crate::sh;

const CARGO_DEB: &str = "3.8.0";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// For all but the release builds.
const LIMIT: Duration = Duration::from_secs(20 * 60);
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/weft"),
    ("fish", "share/fish/vendor_completions.d/weft.fish"),
    ("zsh", "share/zsh/vendor-completions/_weft"),
];
const FILES: [(&str, &str); 4] = [
    ("CHANGELOG.md", "share/doc/weft/CHANGELOG.md"),
    ("LICENSE", "share/doc/weft/LICENSE"),
    ("host/packaging/systemd/host.yaml", "share/weft/host.yaml"),
    (
        "host/packaging/systemd/weft.service",
        "lib/systemd/system/weft.service",
    ),
];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The architectures
    #[arg(value_parser = ["x86_64", "aarch64"], default_values = ["x86_64", "aarch64"])]
    architectures: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &Args) -> anyhow::Result<()> {
    // Before anything is built.
    for architecture in args
        .architectures
        .iter()
        .filter(|architecture| !is_native(architecture))
    {
        let (gcc, package) = (tool(architecture, "gcc"), architecture.replace('_', "-"));
        ensure!(
            sh::which(&gcc).is_some(),
            "{gcc} is missing. Install it (Debian: apt-get install gcc-{package}-linux-gnu), or name one architecture"
        );
        let mut rustup = Command::new("rustup");
        sh::run(
            "Adding a Rust target",
            LIMIT,
            rustup
                .args(["target", "add", &target(architecture)])
                .current_dir(project.root()),
        )?;
    }
    let (cargo_deb, output) = (cargo_deb()?, project.root().join("target/package"));
    let native = project.release(&["weft"])?.join("weft");
    for architecture in &args.architectures {
        let binary = if is_native(architecture) {
            native.clone()
        } else {
            cross_compile(project, architecture)?
        };
        let name = format!("weft-{VERSION}-{architecture}-linux");
        let folder = output.join(&name);
        cache::remove(&folder)?;
        lay_out(project, &native, &folder)?;
        // The names of functions stay, for backtraces.
        let mut strip = Command::new(tool(architecture, "strip"));
        sh::read(
            LIMIT,
            strip
                .arg("--strip-debug")
                .arg(&binary)
                .arg("-o")
                .arg(new_file(&folder, "bin/weft")?),
        )?;
        let mut tar = Command::new("tar");
        tar.args([
            "--owner=0",
            "--group=0",
            "--sort=name",
            "-czf",
            &format!("{name}.tar.gz"),
            &name,
        ]);
        sh::run(&format!("Writing {name}.tar.gz"), LIMIT, tar.current_dir(&output))?;
        deb(&cargo_deb, architecture, &folder, &output)?;
        cache::remove(&folder)?;
    }
    eprintln!("The packages are in {}", output.display());
    Ok(())
}

fn is_native(architecture: &str) -> bool {
    architecture == std::env::consts::ARCH
}

fn target(architecture: &str) -> String {
    format!("{architecture}-unknown-linux-gnu")
}

fn tool(architecture: &str, name: &str) -> String {
    if is_native(architecture) {
        name.to_owned()
    } else {
        format!("{architecture}-linux-gnu-{name}")
    }
}

fn cargo_deb() -> anyhow::Result<PathBuf> {
    let root = Cache::open()?.entry(&format!("tools/cargo-deb-{CARGO_DEB}"), |root| {
        let mut cargo = Command::new("cargo");
        crate::actors::clear_cargo_env(&mut cargo);
        cargo
            .args([
                "install",
                "cargo-deb",
                "--locked",
                "--version",
                CARGO_DEB,
                "--root",
            ])
            .arg(root);
        sh::run("Compiling cargo-deb, once", LIMIT, &mut cargo)
    })?;
    Ok(root.join("bin/cargo-deb"))
}

fn cross_compile(project: &Project, architecture: &str) -> anyhow::Result<PathBuf> {
    let (target, mut cargo) = (target(architecture), project.cargo());
    cargo.args([
        "build",
        "--release",
        "--locked",
        "--package",
        "weft",
        "--target",
        &target,
    ]);
    cargo.env(
        format!("CARGO_TARGET_{}_LINKER", target.to_uppercase().replace('-', "_")),
        tool(architecture, "gcc"),
    );
    sh::run(
        &format!("Building weft for {architecture} (release)"),
        RELEASE_LIMIT,
        &mut cargo,
    )?;
    Ok(project.target_dir()?.join(target).join("release/weft"))
}

/// The path of a file below `folder`, in a folder that exists.
fn new_file(folder: &Path, file: &str) -> anyhow::Result<PathBuf> {
    let path = folder.join(file);
    fs::create_dir_all(path.parent().unwrap_or(folder))
        .with_context(|| format!("failed to write to {}", folder.display()))?;
    Ok(path)
}

/// Writes all but the binary, as it is installed below /usr or /usr/local.
fn lay_out(project: &Project, weft: &Path, folder: &Path) -> anyhow::Result<()> {
    for (from, to) in FILES {
        fs::copy(project.root().join(from), new_file(folder, to)?)?;
    }
    for (shell, file) in COMPLETIONS {
        fs::write(
            new_file(folder, file)?,
            sh::read(LIMIT, Command::new(weft).args(["completions", shell]))?,
        )?;
    }
    let pages = folder.join("share/man/man1");
    fs::create_dir_all(&pages)?;
    sh::read(LIMIT, Command::new(weft).arg("man-pages").arg(pages)).map(drop)
}

/// Dependencies are read from the binary, as dpkg can't name them for another architecture.
fn deb(cargo_deb: &Path, architecture: &str, folder: &Path, output: &Path) -> anyhow::Result<()> {
    let versions = sh::read(
        LIMIT,
        Command::new("readelf")
            .arg("--version-info")
            .arg(folder.join("bin/weft")),
    )?;
    let libc = libc_version(&versions).context("the binary names no version of the C library")?;
    let manifest = include_str!("../../host/packaging/debian/deb.toml")
        .replace("{{version}}", VERSION)
        .replace("{{libc}}", &libc);
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::write(new_file(folder, "src/lib.rs")?, "")?;
    fs::write(
        new_file(folder, "debian/postinst")?,
        include_str!("../../host/packaging/debian/postinst"),
    )?;
    fs::write(
        folder.join("debian/prerm"),
        include_str!("../../host/packaging/debian/prerm"),
    )?;
    let mut deb = Command::new(cargo_deb);
    deb.args([
        "--no-build",
        "--no-strip",
        "--target",
        &target(architecture),
        "--output",
    ])
    .arg(output);
    sh::run(
        &format!("Writing the .deb for {architecture}"),
        LIMIT,
        deb.current_dir(folder),
    )
}

fn libc_version(versions: &str) -> Option<String> {
    let minors = versions
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("GLIBC_2.")?.parse::<u32>().ok());
    minors.max().map(|minor| format!("2.{minor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_needs_the_newest_c_library_that_its_binary_names() {
        let versions = "Name: GLIBC_2.2.5 Name: GLIBC_2.34 Name: GLIBC_2.9 Name: GCC_4.2.0";
        assert_eq!(libc_version(versions).as_deref(), Some("2.34"));
    }
}
