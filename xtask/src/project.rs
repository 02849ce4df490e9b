//! The paths of the project, and how to call cargo for its workspace.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::sh;

/// Reading a manifest needs no network, so a longer run is a hang.
const METADATA_LIMIT: Duration = Duration::from_secs(60);
/// An optimized build from scratch takes about half an hour on two cores, because all crates are optimized together.
pub const RELEASE_LIMIT: Duration = Duration::from_secs(90 * 60);
/// Adding a target downloads its standard library.
const RUSTUP_LIMIT: Duration = Duration::from_secs(20 * 60);

/// The optimized profiles of Cargo.toml.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Profile {
    /// The profile of `cargo install`
    Release,
    /// The profile of packages and published figures, with fat link-time optimization
    Dist,
}

impl Profile {
    pub fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Dist => "dist",
        }
    }
}

/// Whether clippy compiles the workspace's crates for `check` and `test`, and denies warnings. Both commands then share one build, which
/// saves a run without cached crates the separate pass over all dependencies. `.ci/run` sets the variable.
pub(crate) fn is_lint_build() -> bool {
    std::env::var_os("WEFT_LINT_BUILD").is_some_and(|value| !value.is_empty())
}

pub struct Project {
    root: PathBuf,
}

impl Project {
    /// Finds the project from the running package's folder, which `cargo run` sets at run time. The compile-time path is only a
    /// fallback for running xtask directly, because it may point to another checkout if checkouts share a target
    /// folder.
    pub fn find() -> anyhow::Result<Self> {
        let xtask = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let xtask = xtask.unwrap_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")));
        let root = xtask
            .ancestors()
            .find(|folder| folder.join("xtask/Cargo.toml").is_file())
            .with_context(|| format!("failed to find the project above {}", xtask.display()))?;
        Ok(Self {
            root: root.to_owned(),
        })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The workspace of the guests.
    pub fn actors(&self) -> PathBuf {
        self.root.join("actors")
    }

    pub fn wit(&self) -> PathBuf {
        self.root.join("wit")
    }

    /// The example app that `cargo xtask up` serves.
    pub fn shop(&self) -> PathBuf {
        self.root.join("actors/examples/shop")
    }

    /// The folder of the built guests. Tests look for them here, so it does not follow `CARGO_TARGET_DIR`.
    pub fn guests(&self) -> PathBuf {
        self.root.join("target/guests")
    }

    /// The folder of links to the programs that tests start. It does not follow `CARGO_TARGET_DIR` either.
    pub fn tools(&self) -> PathBuf {
        self.root.join("target/tools")
    }

    /// The target folder for building guests.
    pub fn guest_build(&self) -> PathBuf {
        self.root.join("target/guest-build")
    }

    /// The target folder for the guests' own tests, which run on this machine.
    pub fn guest_tests(&self) -> PathBuf {
        self.root.join("target/guest-tests")
    }

    /// Cargo for the host's workspace, with the environment as it is except for what `cargo run` adds.
    pub fn cargo(&self) -> Command {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.current_dir(&self.root);
        // `cargo run` sets these variables for xtask's own package. Build scripts that read them (ring's) would run
        // again whenever cargo is called in another way, and everything that depends on them would be compiled again.
        for (name, _) in std::env::vars_os() {
            let of_package =
                |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
            if name.to_str().is_some_and(of_package) {
                cargo.env_remove(name);
            }
        }
        cargo
    }

    /// Cargo for the guests' workspace, which compiles them for this machine.
    pub(crate) fn guest_cargo(&self) -> Command {
        let mut cargo = Command::new("cargo");
        crate::actors::clear_cargo_env(&mut cargo);
        cargo
            .current_dir(self.actors())
            .env("CARGO_TARGET_DIR", self.guest_tests());
        cargo
    }

    /// A command of cargo for all packages of the host's workspace. Fewer packages would have other features, and would compile the
    /// dependencies again.
    pub fn workspace_cargo(&self, args: &[&str]) -> Command {
        let mut cargo = self.cargo();
        cargo.args(args).arg("--workspace");
        if is_lint_build() {
            cargo.args(["--config", "build.rustc-workspace-wrapper='clippy-driver'"]);
            cargo.env("CLIPPY_ARGS", "-Dwarnings");
        }
        cargo
    }

    /// Builds programs of the host's workspace for production, and returns their folder.
    pub fn release(&self, profile: Profile, programs: &[&str]) -> anyhow::Result<PathBuf> {
        let mut cargo = self.cargo();
        // All commands select the same packages, so that they share a build.
        cargo.args(["build", "--profile", profile.name(), "--workspace"]);
        cargo.args(programs.iter().flat_map(|program| ["--bin", *program]));
        let step = format!("Building {} ({})", programs.join(", "), profile.name());
        sh::run(&step, RELEASE_LIMIT, &mut cargo)?;
        Ok(self.target_dir()?.join(profile.name()))
    }

    /// Installs the standard library of another target.
    pub fn add_target(&self, target: &str) -> anyhow::Result<()> {
        let mut rustup = Command::new("rustup");
        rustup.args(["target", "add", target]).current_dir(&self.root);
        sh::run(
            &format!("Adding the Rust target {target}"),
            RUSTUP_LIMIT,
            &mut rustup,
        )
    }

    /// The target folder of the host's workspace, whether cargo's default or a configured one.
    pub fn target_dir(&self) -> anyhow::Result<PathBuf> {
        let metadata = self.metadata(&self.root)?;
        let folder = metadata["target_directory"]
            .as_str()
            .context("cargo metadata names no target folder")?;
        Ok(folder.into())
    }

    /// The metadata of a workspace, without its dependencies.
    pub fn metadata(&self, workspace: &Path) -> anyhow::Result<serde_json::Value> {
        let mut cargo = self.cargo();
        cargo.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"]);
        let text = sh::read(METADATA_LIMIT, cargo.arg(workspace.join("Cargo.toml")))?;
        serde_json::from_str(&text).context("failed to read the answer of cargo metadata")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compilations of `cargo build` with these arguments.
    fn unit_graph(args: &[&str]) -> serde_json::Value {
        let mut cargo = Project::find().unwrap().cargo();
        cargo.args(["build", "--offline"]).args(args);
        // Only this unstable option shows the settings without a build.
        cargo
            .args(["--unit-graph", "-Zunstable-options"])
            .env("RUSTC_BOOTSTRAP", "1");

        serde_json::from_str(&sh::read(METADATA_LIMIT, &mut cargo).unwrap()).unwrap()
    }

    /// The `strip` that cargo passes to the linker of `weft`, after all overrides of the profile.
    fn strip_of_weft(profile: Profile) -> String {
        let graph = unit_graph(&["--package", "weft", "--profile", profile.name()]);
        let root = graph["roots"][0].as_u64().unwrap() as usize;
        graph["units"][root]["profile"]["strip"].to_string()
    }

    #[test]
    fn macros_and_the_host_share_the_parsers_of_wasm() {
        let graph = unit_graph(&["--workspace", "--bin", "weft", "--example", "features"]);
        let units = graph["units"].as_array().unwrap();

        for name in ["wasmparser", "wit_parser", "wit_component"] {
            let builds = units.iter().filter(|unit| unit["target"]["name"] == name);
            // The generators of bindings have another version.
            let mut versions = Vec::from_iter(builds.map(|unit| unit["pkg_id"].as_str().unwrap()));
            versions.sort_unstable();
            assert!(
                !versions.is_empty() && versions.is_sorted_by(|a, b| a < b),
                "{name}: add the features that differ to xtask/features"
            );
        }
    }

    #[test]
    fn only_the_installed_binary_loses_its_symbols() {
        assert!(strip_of_weft(Profile::Release).contains("symbols"));
        assert!(strip_of_weft(Profile::Dist).contains("None"));
    }
}
