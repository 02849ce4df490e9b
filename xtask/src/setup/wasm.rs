//! Installs Rust's standard library for wasm32-wasip2, and sets the environment that cargo needs to build with it.
//!
//! The library is looked up in the toolchain and in the cache. If it is missing, it is installed with rustup or from
//! Debian's packages. Debian's library also needs Debian's compiler, because a standard library works only with the
//! compiler that built it. The linker and cargo always come from the toolchain.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};

use crate::cache::{self, Cache};
use crate::sh;

use super::debian::{self, Packages};

const TARGET: &str = "wasm32-wasip2";
const ENTRY: &str = "rust-wasm32-wasip2";
const QUESTION_LIMIT: Duration = Duration::from_secs(30);
/// rustup retries for minutes if its server can't be reached.
const RUSTUP_LIMIT: Duration = Duration::from_secs(60);
const REMEDY: &str = "Rust's wasm32-wasip2 target is missing. Install it by `rustup target add wasm32-wasip2`, or, \
                      with Debian's own Rust, by `apt-get install libstd-rust-dev-wasm32` (Debian 14 or later)";

pub struct WasmTools {
    /// Changes whenever guests have to be built again.
    pub version: String,
    variables: Vec<(&'static str, PathBuf)>,
    /// The folders that go first in `PATH`.
    programs: Vec<PathBuf>,
}

impl WasmTools {
    /// Cargo for building guests, without the settings of the host's build.
    pub fn cargo(&self) -> anyhow::Result<Command> {
        let mut cargo = Command::new("cargo");
        crate::actors::clear_cargo_env(&mut cargo);
        cargo.envs(self.variables.iter().map(|(name, value)| (name, value)));
        if !self.programs.is_empty() {
            let old = std::env::var_os("PATH").unwrap_or_default();
            let all = self.programs.iter().cloned().chain(std::env::split_paths(&old));
            let path = std::env::join_paths(all);
            cargo.env(
                "PATH",
                path.context("a folder of the toolchain has a colon in its name")?,
            );
        }
        Ok(cargo)
    }

    /// The lines that give a shell the environment of [`WasmTools::cargo`].
    pub fn shell_lines(&self) -> String {
        let quoted = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
        let variables = self.variables.iter();
        let variables = variables.map(|(name, value)| format!("export {name}={}\n", quoted(value)));
        let programs = self.programs.iter().rev();
        let programs = programs.map(|folder| format!("export PATH={}:\"$PATH\"\n", quoted(folder)));
        variables.chain(programs).collect()
    }
}

/// Returns the tools if they are installed.
pub fn find(cache: &Cache) -> anyhow::Result<Option<WasmTools>> {
    let sysroot = sysroot()?;
    if sysroot.join("lib/rustlib").join(TARGET).is_dir() {
        let version = rustc_version(Command::new("rustc"))?;
        return Ok(Some(WasmTools {
            version,
            variables: Vec::new(),
            programs: Vec::new(),
        }));
    }
    let folder = cache.path(ENTRY);
    if folder.is_dir() {
        return Ok(Some(debian_tools(&folder, &sysroot)?));
    }
    Ok(None)
}

pub fn ensure(cache: &Cache) -> anyhow::Result<WasmTools> {
    if let Some(tools) = find(cache)? {
        return Ok(tools);
    }
    if let Err(error) = add_by_rustup() {
        eprintln!("  not available: {error:#}");
        add_from_debian(cache)
            .map_err(|error| anyhow!("{REMEDY}.\nDebian's packages did not help: {error:#}"))?;
    }
    find(cache)?.context("the target is missing though it was just installed")
}

fn sysroot() -> anyhow::Result<PathBuf> {
    let mut rustc = clean_rustc(Command::new("rustc"));
    Ok(sh::read(QUESTION_LIMIT, rustc.args(["--print", "sysroot"]))?
        .trim()
        .into())
}

/// Removes the settings that `cargo run` passes on, which could select another toolchain than the guests are built
/// with.
fn clean_rustc(mut rustc: Command) -> Command {
    crate::actors::clear_cargo_env(&mut rustc);
    rustc
}

fn rustc_version(rustc: Command) -> anyhow::Result<String> {
    Ok(sh::read(QUESTION_LIMIT, clean_rustc(rustc).arg("-vV"))?
        .trim()
        .to_owned())
}

fn add_by_rustup() -> anyhow::Result<()> {
    ensure!(sh::which("rustup").is_some(), "rustup is not installed");
    let mut rustup = Command::new("rustup");
    crate::actors::clear_cargo_env(&mut rustup);
    let what = format!("Adding Rust's {TARGET} target by rustup");
    sh::attempt(&what, RUSTUP_LIMIT, rustup.args(["target", "add", TARGET]))
}

fn add_from_debian(cache: &Cache) -> anyhow::Result<()> {
    debian::check_is_debian()?;
    // Fails early without a linker, before 200 MB are downloaded.
    linker_folders(&sysroot()?)?;
    let packages = Packages {
        with_dependencies: &["libstd-rust-dev", "libstd-rust-dev-wasm32"],
        // The only dependency of rustc that would be new is the C compiler, and the machine's own works.
        alone: &["rustc"],
    };
    cache.entry(ENTRY, |folder| {
        let what = format!("Rust with {TARGET}");
        debian::unpack(&what, &packages, &cache.path("apt"), &folder.join("root"))?;
        remove_other_targets(&folder.join("root/usr/lib/rustlib"))?;
        debian::write_starter(&folder.join("rustc"), "root", "usr/bin/rustc")?;
        let version = rustc_version(Command::new(folder.join("rustc")))?;
        std::fs::write(folder.join("version"), version).context("failed to note the version")
    })?;
    Ok(())
}

/// The package contains the libraries of all Wasm targets, each with 100 MB.
fn remove_other_targets(rustlib: &Path) -> anyhow::Result<()> {
    for entry in
        std::fs::read_dir(rustlib).with_context(|| format!("failed to list {}", rustlib.display()))?
    {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("wasm32-") && name != TARGET {
            cache::remove(&entry.path())?;
        }
    }
    Ok(())
}

fn debian_tools(folder: &Path, sysroot: &Path) -> anyhow::Result<WasmTools> {
    let version = std::fs::read_to_string(folder.join("version")).with_context(|| {
        format!(
            "failed to read the version; remove {} and try again",
            folder.display()
        )
    })?;
    let [bin, gcc_ld] = linker_folders(sysroot)?;
    let linker = bin.join("wasm-component-ld");
    Ok(WasmTools {
        version,
        variables: vec![
            ("RUSTC", folder.join("rustc")),
            ("CARGO_TARGET_WASM32_WASIP2_LINKER", linker),
        ],
        programs: vec![bin, gcc_ld],
    })
}

/// The folders in rustup's toolchain with `wasm-component-ld`, and with the `wasm-ld` that it calls.
fn linker_folders(sysroot: &Path) -> anyhow::Result<[PathBuf; 2]> {
    let host = rustc_version(Command::new("rustc"))?;
    let host = host.lines().find_map(|line| line.strip_prefix("host: "));
    let bin = sysroot
        .join("lib/rustlib")
        .join(host.context("rustc names no host")?)
        .join("bin");
    ensure!(
        bin.join("wasm-component-ld").is_file(),
        "the Rust toolchain has no wasm-component-ld; use a toolchain from rustup"
    );
    let gcc_ld = bin.join("gcc-ld");
    Ok([bin, gcc_ld])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_gets_the_environment_of_cargo() {
        let tools = WasmTools {
            version: String::new(),
            variables: vec![("RUSTC", "/it's/rustc".into())],
            programs: vec!["/first".into(), "/second".into()],
        };
        let script = format!("PATH=/old\n{}echo \"$RUSTC $PATH\"", tools.shell_lines());
        let printed = sh::read(QUESTION_LIMIT, Command::new("sh").args(["-c", &script])).unwrap();
        assert_eq!(printed, "/it's/rustc /first:/second:/old\n");
    }
}
