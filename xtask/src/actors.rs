//! Builds the guests, each from a folder in `actors/examples` or `actors/testing`.
//!
//! A folder with an `app.js` is a JavaScript guest, and a folder with an `app.py` is a Python guest. Each crate of the
//! `actors` workspace that builds a cdylib is a Rust guest. A stamp file beside each component identifies the sources
//! and tools that the component was built from.

pub(crate) mod stamp;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use crate::cache::{self, Cache};
use crate::project::Project;
use crate::setup::wasm::{self, WasmTools};
use crate::setup::{js, venv};
use crate::sh;
use stamp::Stamp;

const BUILD_LIMIT: Duration = Duration::from_secs(15 * 60);
/// The first bytes of a component; a core module differs in the version.
const COMPONENT_MAGIC: &[u8] = b"\0asm\x0d\0\x01\0";
/// The actors of the example shop, and the pricing rule that it can switch to.
pub const SHOP: [&str; 7] = [
    "catalog",
    "images",
    "orders",
    "pricing",
    "pricing-sale",
    "recommender",
    "storefront",
];
/// The version of WASI that the engine in componentize-js was built for. It exports its handler for no other version.
const WASI_OF_JS: &str = "0.2.10";

/// The guests in Rust that only named suites and benchmarks run.
const NOT_IN_DEFAULT_SUITE: &[&str] = &[
    "bench",
    "bench-compute",
    "bench-objects",
    "bench-quote",
    "bench-types",
    "bench-types-next",
    "greedy",
    "initialized",
    "large-image",
    "mail",
    "messenger-streams",
];

/// The guests that a suite of tests uses.
#[derive(Clone, Copy)]
pub enum Guests {
    OfDefaultSuite,
    InRust,
    All,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Rust,
    JavaScript,
    Python,
}

struct Guest {
    name: String,
    folder: PathBuf,
    language: Language,
}

/// Builds a suite's guests, and returns their names.
pub(crate) fn build(project: &Project, guests: Guests) -> anyhow::Result<Vec<String>> {
    let is_used = |guest: &Guest| match guests {
        Guests::OfDefaultSuite => {
            guest.language == Language::Rust && !NOT_IN_DEFAULT_SUITE.contains(&&*guest.name)
        }
        Guests::InRust => guest.language == Language::Rust,
        Guests::All => true,
    };
    let names: Vec<_> = known(project)?
        .into_iter()
        .filter(is_used)
        .map(|guest| guest.name)
        .collect();

    run(project, &names)?;
    Ok(names)
}

/// Builds the named guests, or all if `names` is empty, and prints how many were built.
pub fn run(project: &Project, names: &[impl AsRef<str>]) -> anyhow::Result<()> {
    let cache = Cache::open()?;
    let known = known(project)?;
    let shared = shared_folders(project, &known)?;
    let wanted = wanted(known, names)?;
    let mut built = 0;
    for language in [Language::Rust, Language::JavaScript, Language::Python] {
        let guests: Vec<_> = wanted.iter().filter(|guest| guest.language == language).collect();
        if !guests.is_empty() {
            built += Batch {
                project,
                cache: &cache,
                shared: &shared,
                language,
                guests,
            }
            .build()?;
        }
    }
    let rest = wanted.len() - built;
    eprintln!(
        "guests: {built} built, {rest} up to date, in {}",
        project.guests().display()
    );
    Ok(())
}

/// Removes the settings of an outer cargo build from the environment of another one. Network settings stay.
pub fn clear_cargo_env(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_build_setting) {
            command.env_remove(name);
        }
    }
}

fn is_build_setting(variable: &str) -> bool {
    const KEPT: [&str; 5] = [
        "CARGO_HOME",
        "CARGO_HTTP_",
        "CARGO_NET_",
        "CARGO_REGISTR",
        "CARGO_TERM_",
    ];
    const OTHERS: [&str; 7] = [
        "LD_LIBRARY_PATH",
        "RUSTC",
        "RUSTC_WRAPPER",
        "RUSTC_WORKSPACE_WRAPPER",
        "RUSTDOCFLAGS",
        "RUSTFLAGS",
        "RUSTUP_TOOLCHAIN",
    ];
    let is_cargo = variable == "CARGO" || variable.starts_with("CARGO_");
    let is_kept = KEPT.iter().any(|kept| variable.starts_with(kept));
    (is_cargo && !is_kept) || OTHERS.contains(&variable)
}

/// The folders that hold a guest, a library or WIT.
fn source_folders(project: &Project) -> anyhow::Result<Vec<PathBuf>> {
    let mut folders = vec![project.wit(), project.actors().join("worlds")];
    let groups = [
        project.actors().join("examples"),
        project.actors().join("testing"),
        project.shop(),
    ];
    for group in &groups {
        for entry in fs::read_dir(group).with_context(|| format!("failed to list {}", group.display()))? {
            let path = entry?.path();
            if path.is_dir() && !groups.contains(&path) {
                folders.push(path);
            }
        }
    }
    folders.sort();
    Ok(folders)
}

/// All guests. Each has the name of its folder.
fn known(project: &Project) -> anyhow::Result<Vec<Guest>> {
    let rust_guests = rust_guests(project)?;
    let mut guests = Vec::new();
    for folder in source_folders(project)? {
        let name = folder
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let language = match () {
            () if rust_guests.contains(&name) => Language::Rust,
            () if folder.join("app.js").is_file() => Language::JavaScript,
            () if folder.join("app.py").is_file() => Language::Python,
            () => continue,
        };
        guests.push(Guest {
            name,
            folder,
            language,
        });
    }
    guests.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(guests)
}

/// The names of the crates in the guests' workspace that build a cdylib.
fn rust_guests(project: &Project) -> anyhow::Result<Vec<String>> {
    let metadata = project.metadata(&project.actors())?;
    let packages = metadata["packages"]
        .as_array()
        .context("cargo metadata names no packages")?;
    let guests = packages.iter().filter(|package| {
        let targets = package["targets"].as_array().into_iter().flatten();
        let mut kinds = targets.filter_map(|target| target["kind"].as_array()).flatten();
        kinds.any(|kind| kind == "cdylib")
    });
    Ok(guests
        .filter_map(|package| Some(package["name"].as_str()?.to_owned()))
        .collect())
}

/// The libraries and the WIT from which any guest may be built, besides its own folder.
fn shared_folders(project: &Project, guests: &[Guest]) -> anyhow::Result<Vec<PathBuf>> {
    let mut folders = source_folders(project)?;
    folders.retain(|folder| guests.iter().all(|guest| guest.folder != *folder));
    folders.push(project.actors().join("sdk/rust"));
    folders.push(project.actors().join("sdk/tests/conformance/wit"));
    Ok(folders)
}

fn wanted(known: Vec<Guest>, names: &[impl AsRef<str>]) -> anyhow::Result<Vec<Guest>> {
    let names: BTreeSet<_> = names.iter().map(AsRef::as_ref).collect();
    let unknown = names
        .iter()
        .find(|name| !known.iter().any(|guest| guest.name == **name));
    if let Some(name) = unknown {
        let all: Vec<_> = known.iter().map(|guest| guest.name.as_str()).collect();
        bail!("there is no guest `{name}`; there are {}", all.join(", "));
    }
    Ok(known
        .into_iter()
        .filter(|guest| names.is_empty() || names.contains(guest.name.as_str()))
        .collect())
}

/// The guests of one language, which are built with the same tools.
struct Batch<'a> {
    project: &'a Project,
    cache: &'a Cache,
    shared: &'a [PathBuf],
    language: Language,
    guests: Vec<&'a Guest>,
}

impl Batch<'_> {
    /// Builds the guests that changed, and returns their number.
    fn build(&self) -> anyhow::Result<usize> {
        let tools = self.tools()?;
        let mut changed = Vec::new();
        for guest in &self.guests {
            let stamp = self.stamp(guest, &tools)?.to_string();
            if !self.is_built(guest, &stamp) {
                changed.push((*guest, stamp));
            }
        }
        if changed.is_empty() {
            return Ok(0);
        }
        let guests: Vec<_> = changed.iter().map(|(guest, _)| *guest).collect();
        match self.language {
            Language::Rust => self.build_rust(&guests)?,
            Language::JavaScript => self.build_js(&guests)?,
            Language::Python => self.build_python(&guests)?,
        }
        for (guest, stamp) in &changed {
            fs::write(self.stamp_file(guest), stamp)
                .with_context(|| format!("failed to write the stamp file of {}", guest.name))?;
        }
        Ok(changed.len())
    }

    /// An identifier that changes when the tools do. For Rust the tools must be installed to get it; for the others it
    /// comes from their lock files.
    fn tools(&self) -> anyhow::Result<String> {
        match self.language {
            Language::Rust => {
                let tools = wasm::ensure(self.cache)?;
                self.write_shell_lines(&tools)?;
                Ok(tools.version)
            }
            Language::JavaScript => js::version(self.project),
            Language::Python => venv::version(&venv::COMPONENTIZE, self.project),
        }
    }

    /// Writes a shell script that sets up the Rust tools, for a test that builds a component as users do.
    fn write_shell_lines(&self, tools: &WasmTools) -> anyhow::Result<()> {
        let file = self.project.guests().join("rust-tools.sh");
        let lines = tools.shell_lines();
        // A test may be reading it, so it is written only if it changes.
        if fs::read_to_string(&file).is_ok_and(|old| old == lines) {
            return Ok(());
        }
        let context = || format!("failed to write {}", file.display());
        fs::create_dir_all(self.project.guests()).with_context(context)?;
        fs::write(&file, lines).with_context(context)
    }

    fn stamp(&self, guest: &Guest, tools: &str) -> anyhow::Result<Stamp> {
        let actors = self.project.actors();
        let mut stamp = Stamp::new();
        stamp.text(tools);
        stamp.text(WASI_OF_JS);
        if self.language == Language::Rust {
            stamp.file(&actors.join("Cargo.toml"))?;
            stamp.file(&actors.join("Cargo.lock"))?;
        }
        stamp.folder(&guest.folder)?;
        // Guests in other languages use only WIT from the shared folders.
        let shared = self.shared.iter();
        let has_wit = |folder: &Path| folder.ends_with("wit") || folder.ends_with("worlds");
        for folder in shared.filter(|folder| self.language == Language::Rust || has_wit(folder)) {
            stamp.folder(folder)?;
        }
        Ok(stamp)
    }

    fn is_built(&self, guest: &Guest, stamp: &str) -> bool {
        let noted = fs::read_to_string(self.stamp_file(guest)).unwrap_or_default();
        noted == stamp && self.component(&guest.name).is_file()
    }

    fn component(&self, name: &str) -> PathBuf {
        self.project.guests().join(format!("{name}.wasm"))
    }

    fn stamp_file(&self, guest: &Guest) -> PathBuf {
        self.project.guests().join(format!("{}.stamp", guest.name))
    }

    fn build_rust(&self, guests: &[&Guest]) -> anyhow::Result<()> {
        let names: Vec<_> = guests.iter().map(|guest| guest.name.as_str()).collect();
        let target = self.project.guest_build();
        let mut cargo = wasm::ensure(self.cache)?.cargo()?;
        cargo
            .current_dir(self.project.actors())
            .env("CARGO_TARGET_DIR", &target);
        cargo.args(["build", "--release", "--locked", "--target", "wasm32-wasip2"]);
        for name in &names {
            cargo.args(["--package", name]);
        }
        sh::run(&format!("Building {}", names.join(", ")), BUILD_LIMIT, &mut cargo)?;
        for name in names {
            let file = format!("wasm32-wasip2/release/{}.wasm", name.replace('-', "_"));
            self.place(name, &target.join(file))?;
        }
        Ok(())
    }

    fn build_js(&self, guests: &[&Guest]) -> anyhow::Result<()> {
        let tools = js::ensure(self.project, self.cache)?;
        let wit = self.stage_wit("wit-js", Some(WASI_OF_JS))?;
        for Guest { name, folder, .. } in guests {
            let output = self.project.guest_build().join(format!("{name}.wasm"));
            let mut node = Command::new("node");
            node.arg(&tools.build_script).arg(folder.join("app.js"));
            sh::run(
                &format!("Building {name}"),
                BUILD_LIMIT,
                node.arg(&wit).arg(self.world(name)?).arg(&output),
            )?;
            self.place(name, &output)?;
        }
        Ok(())
    }

    fn build_python(&self, guests: &[&Guest]) -> anyhow::Result<()> {
        let python = venv::ensure(self.cache, &venv::COMPONENTIZE, self.project)?;
        let wit = self.stage_wit("wit-python", None)?;
        for Guest { name, folder, .. } in guests {
            let output = self.project.guest_build().join(format!("{name}.wasm"));
            let mut componentize = Command::new(&python);
            componentize.args(["-c", "from componentize_py import script; script()"]);
            componentize.arg("--wit-path").arg(&wit);
            componentize.args(["--world", self.world(name)?, "componentize", "--python-path"]);
            componentize.arg(folder).args(["app", "--output"]).arg(&output);
            // Otherwise Python creates `__pycache__` beside the source.
            componentize.env("PYTHONDONTWRITEBYTECODE", "1");
            sh::run(&format!("Building {name}"), BUILD_LIMIT, &mut componentize)?;
            self.place(name, &output)?;
        }
        Ok(())
    }

    /// The WIT world for a guest in JavaScript or Python: the one with its name if it exists, else `http`.
    fn world<'n>(&self, guest: &'n str) -> anyhow::Result<&'n str> {
        let worlds = read(&self.project.actors().join("worlds/guests.wit"))?;
        let is_own = worlds.lines().any(|line| line == format!("world {guest} {{"));
        Ok(if is_own { guest } else { "http" })
    }

    /// Copies the WIT of the guests and its dependencies into one folder, and replaces the version of WASI if `wasi` is
    /// given.
    fn stage_wit(&self, name: &str, wasi: Option<&str>) -> anyhow::Result<PathBuf> {
        let stage = self.project.guest_build().join(name);
        cache::remove(&stage)?;
        let dependencies = self.project.wit().join("deps");
        let own = wasi_version(&read(&dependencies.join("http.wit"))?)?;
        let wasi = wasi.unwrap_or(&own);
        for (from, to) in [
            (self.project.actors().join("worlds"), stage.clone()),
            (dependencies, stage.join("deps")),
        ] {
            fs::create_dir_all(&to).with_context(|| format!("failed to make {}", to.display()))?;
            for entry in fs::read_dir(&from).with_context(|| format!("failed to list {}", from.display()))? {
                let entry = entry?;
                let text = read(&entry.path())?.replace(&own, wasi);
                fs::write(to.join(entry.file_name()), text).context("failed to copy the WIT")?;
            }
        }
        Ok(stage)
    }

    /// Moves a component to where tests look for it. The rename is atomic, because a test may be reading the old file.
    fn place(&self, name: &str, built: &Path) -> anyhow::Result<()> {
        let bytes = fs::read(built).with_context(|| format!("failed to read {}", built.display()))?;
        ensure!(
            bytes.starts_with(COMPONENT_MAGIC),
            "{} is not a component",
            built.display()
        );
        let to = self.component(name);
        let context = || format!("failed to write {}", to.display());
        fs::create_dir_all(self.project.guests()).with_context(context)?;
        let partial = to.with_extension("partial");
        fs::write(&partial, bytes).with_context(context)?;
        fs::rename(&partial, &to).with_context(context)
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

/// `0.2.12` from the line `package wasi:http@0.2.12;`.
fn wasi_version(http_wit: &str) -> anyhow::Result<String> {
    let version = http_wit
        .lines()
        .find_map(|line| line.strip_circumfix("package wasi:http@", ';'));
    Ok(version
        .context("http.wit has no line `package wasi:http@VERSION;`")?
        .to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_settings_are_cleared_from_the_environment_and_network_settings_kept() {
        for name in [
            "CARGO",
            "CARGO_MANIFEST_DIR",
            "CARGO_TARGET_DIR",
            "RUSTFLAGS",
            "RUSTUP_TOOLCHAIN",
        ] {
            assert!(is_build_setting(name), "{name}");
        }
        for name in [
            "CARGO_HOME",
            "CARGO_NET_OFFLINE",
            "CARGO_HTTP_PROXY",
            "PATH",
            "RUSTUP_HOME",
            "CARGOX",
        ] {
            assert!(!is_build_setting(name), "{name}");
        }
    }

    #[test]
    fn unknown_guest_is_refused_listing_the_known_ones() {
        let known = || {
            vec![Guest {
                name: "hello".to_owned(),
                folder: PathBuf::new(),
                language: Language::Rust,
            }]
        };
        let error = wanted(known(), &["helo"]).err().unwrap().to_string();
        assert!(
            error.contains("helo") && error.contains("there are hello"),
            "{error}"
        );
        assert_eq!(wanted(known(), &[] as &[&str]).unwrap().len(), 1);
    }

    #[test]
    fn reads_the_version_of_wasi() {
        assert_eq!(wasi_version("package wasi:http@0.2.12;\n").unwrap(), "0.2.12");
        assert!(wasi_version("interface types {}\n").is_err());
    }
}
