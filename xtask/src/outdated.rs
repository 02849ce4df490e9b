//! `cargo xtask check --outdated`: finds the direct dependencies that are behind their latest release without a reason.
//!
//! A reason is a comment in the same file that begins with `NAME stays behind, because`. A `package.json` has such comments under
//! the key `//`. The check asks the registries, so the nightly workflow runs it instead of each change.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context as _;
use semver::{Version, VersionReq};
use serde_json::Value;

use crate::project::Project;
use crate::sh;

/// One question to a registry takes about a second.
const LIMIT: Duration = Duration::from_secs(120);

/// The manifest of a crate without dependencies, to which cargo would add the latest release of any crate.
const PROBE: &str =
    "[package]\nname = \"probe\"\nedition = \"2024\"\n[lib]\npath = \"none.rs\"\n[workspace]\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Registry {
    Cargo,
    Npm,
    Pip,
}

/// A direct dependency.
#[derive(Debug, PartialEq, Eq)]
struct Dependency {
    name: String,
    /// The requirement, as its file has it.
    wanted: String,
}

/// A release candidate can be later than the release that its registry calls the latest.
fn is_at_least(own: &str, version: &str) -> bool {
    let parsed = Version::parse(own).ok().zip(Version::parse(version).ok());
    parsed.map_or(own == version, |(own, version)| own >= version)
}

/// Prints each dependency that is behind without a reason, and fails if there is one.
pub fn run(project: &Project) -> anyhow::Result<ExitCode> {
    let files = sh::read(
        LIMIT,
        Command::new("git").arg("ls-files").current_dir(project.root()),
    )?;
    let probe = project.root().join("target/outdated");
    fs::create_dir_all(&probe)?;
    fs::write(probe.join("Cargo.toml"), PROBE)?;

    let mut latest_releases = BTreeMap::new();
    let mut code = ExitCode::SUCCESS;

    for (file, registry) in files.lines().filter_map(|file| Some((file, Registry::of(file)?))) {
        let path = project.root().join(file);
        let text = fs::read_to_string(&path).with_context(|| format!("failed to read {file}"))?;

        for Dependency { name, wanted } in registry.dependencies(&text) {
            if has_reason(&text, &name) {
                continue;
            }
            let key = (registry, name.clone());
            if !latest_releases.contains_key(&key) {
                latest_releases.insert(key.clone(), registry.latest(&name, &probe)?);
            }

            let latest = &latest_releases[&key];
            let locked = registry.locked(&path, &name);
            if !registry.admits(&wanted, latest)
                || !locked.is_empty() && !locked.iter().any(|version| is_at_least(version, latest))
            {
                eprintln!(
                    "{file}: {name} is behind {latest}: update it, or add the comment `{name} stays behind, because ...`"
                );
                code = ExitCode::FAILURE;
            }
        }
    }

    eprintln!("Checked {} packages.", latest_releases.len());
    Ok(code)
}

fn has_reason(text: &str, name: &str) -> bool {
    ["# ", "\""]
        .iter()
        .any(|start| text.contains(&format!("{start}{name} stays behind, because ")))
}

impl Registry {
    /// The registry of a file that lists dependencies, including the templates of `weft new`.
    fn of(file: &str) -> Option<Self> {
        match file.rsplit('/').next()? {
            "package.json" => Some(Self::Npm),
            "requirements.txt" => Some(Self::Pip),
            name => (name == "Cargo.toml" || name.ends_with(".toml.in")).then_some(Self::Cargo),
        }
    }

    /// The dependencies that come from this registry. The text is read by lines, because templates have lines with conditions.
    fn dependencies(self, text: &str) -> Vec<Dependency> {
        let mut found = Vec::new();
        let mut is_in_list = self == Self::Pip;

        // A `package.json` may be a single line.
        let json = serde_json::from_str::<Value>(text)
            .ok()
            .filter(|_| self == Self::Npm);
        let text = json.map_or_else(|| text.to_owned(), |json| format!("{json:#}"));

        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            match self {
                Self::Cargo if line.starts_with('[') => is_in_list = line.ends_with("dependencies]"),
                Self::Npm if line.ends_with('{') => is_in_list = line.ends_with("ependencies\": {"),
                Self::Npm if line.starts_with('}') => is_in_list = false,
                _ if is_in_list => found.extend(self.dependency(line)),
                _ => {}
            }
        }
        found
    }

    fn dependency(self, line: &str) -> Option<Dependency> {
        let first_string = |text| str::split(text, '"').nth(1);
        let (name, wanted) = match self {
            Self::Cargo => {
                let (key, value) = line.split_once(" = ")?;
                let field = |name| first_string(value.split_once(name)?.1);
                let wanted = if value.starts_with('"') {
                    first_string(value)
                } else {
                    field("version = ")
                };
                (
                    field("package = ").unwrap_or(key),
                    wanted.filter(|_| field("path = ").is_none())?,
                )
            }
            // A requirement with a colon is a file or an address.
            Self::Npm => (
                first_string(line)?,
                line.split('"').nth(3).filter(|wanted| !wanted.contains(':'))?,
            ),
            Self::Pip => {
                let (name, rest) = line.split_once("==")?;
                (name.split('[').next()?, rest.split([' ', ';']).next()?)
            }
        };

        Some(Dependency {
            name: name.to_owned(),
            wanted: wanted.to_owned(),
        })
    }

    /// Whether a requirement admits a version, or pins a later one.
    fn admits(self, wanted: &str, version: &str) -> bool {
        if self == Self::Pip || self == Self::Npm && Version::parse(wanted).is_ok() {
            return is_at_least(wanted, version);
        }
        let parsed = VersionReq::parse(wanted).ok().zip(Version::parse(version).ok());
        parsed.is_some_and(|(wanted, version)| wanted.matches(&version))
    }

    /// The versions of a package in the lock file that belongs to `manifest`.
    fn locked(self, manifest: &Path, name: &str) -> Vec<String> {
        match self {
            Self::Cargo if manifest.ends_with("Cargo.toml") => {
                let mut folders = manifest.ancestors().skip(1);
                let lock = folders
                    .find_map(|folder| fs::read_to_string(folder.join("Cargo.lock")).ok())
                    .unwrap_or_default();
                let start = format!("name = \"{name}\"\nversion = \"");
                let entries = lock.split(&start).skip(1);
                entries
                    .filter_map(|rest| Some(rest.split(['"', '+']).next()?.to_owned()))
                    .collect()
            }
            Self::Npm => {
                let lock = fs::read(manifest.with_file_name("package-lock.json")).unwrap_or_default();
                let lock: Value = serde_json::from_slice(&lock).unwrap_or_default();
                let version = lock["packages"][format!("node_modules/{name}")]["version"].as_str();
                Vec::from_iter(version.map(str::to_owned))
            }
            Self::Cargo | Self::Pip => Vec::new(),
        }
    }

    /// The latest release of a package, without its previews. `probe` is the folder of an empty crate.
    fn latest(self, name: &str, probe: &Path) -> anyhow::Result<String> {
        let (program, args, start): (_, &[&str], _) = match self {
            Self::Cargo => (
                "cargo",
                &["add", "--dry-run", "--color=never", name],
                &*format!("Adding {name} v"),
            ),
            Self::Npm => ("npm", &["view", name, "version"], ""),
            Self::Pip => (
                "python3",
                &["-m", "pip", "index", "versions", "--ignore-requires-python", name],
                "Available versions: ",
            ),
        };
        let answer = sh::read_both(LIMIT, Command::new(program).args(args).current_dir(probe))?;

        let mut lines = answer.stdout.lines().chain(answer.stderr.lines()).map(str::trim);
        let versions = lines.find_map(|line| line.strip_prefix(start));
        let latest = versions.and_then(|versions| versions.split([' ', ',', '+']).next());
        latest
            .map(str::to_owned)
            .with_context(|| format!("{program} names no version of {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_file_gives_only_the_dependencies_from_its_registry() {
        let cargo = "[package]\nname = \"x\"\n[dev-dependencies]\n# c = \"3\"\na = \"1\"\nown = { path = \"..\", version = \"1\" }\n\
            alias = { package = \"b\", version = \"=2.0.1\" }\nd.workspace = true\n";
        let npm = "{\n\"scripts\": {\n\"c\": \"3\"\n},\n\"devDependencies\": {\n\"a\": \"1\",\n\"own\": \"file:..\",\n\"b\": \"=2.0.1\"\n},\n\"d\": \"4\"}";
        let pip = "# c==3\n-r more.txt\na[extra]==1 \\\n--hash=sha256:0\nb===2.0.1; python_version > '3'\n";

        for (registry, text) in [
            (Registry::Cargo, cargo),
            (Registry::Npm, npm),
            (Registry::Npm, &npm.replace('\n', "")),
            (Registry::Pip, pip),
        ] {
            let found = registry.dependencies(text);
            let found = Vec::from_iter(found.iter().map(|found| (&*found.name, &*found.wanted)));
            assert_eq!(found, [("a", "1"), ("b", "=2.0.1")], "{registry:?}");
        }
    }

    #[test]
    fn bare_version_is_a_range_only_for_cargo() {
        let admits = |registry: Registry| registry.admits("1.2.0", "1.3.0");
        assert_eq!(
            [Registry::Cargo, Registry::Npm, Registry::Pip].map(admits),
            [true, false, false]
        );
        assert!(Registry::Npm.admits("^1.2.0", "1.3.0") && !Registry::Cargo.admits("0.2", "0.3.0"));
    }

    #[test]
    fn reason_counts_only_for_the_package_that_it_names() {
        let text = "# wasm-keys stays behind, because it must.";
        assert!(has_reason(text, "wasm-keys") && !has_reason(text, "keys"));
    }
}
