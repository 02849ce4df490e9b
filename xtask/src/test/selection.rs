//! Determines what a selection of tests needs: packages to build, and servers and guests to set up.
//!
//! The test runner knows the names of tests only once it has built them, so they are read from the sources
//! (`sources.rs`). If none matches there, everything is set up.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use clap::ValueEnum as _;

use super::sources::{self, Module, words};
use crate::project::Project;
use crate::setup::What;

/// Packages whose tests run components in a host. They depend on nearly all of the workspace, so all of it is built as
/// for a full run; with other features its dependencies would be compiled again.
const HOST_PACKAGES: &[&str] = &["weft", "weft-bench", "weft-host"];
/// The package whose integration tests run guests.
const GUESTS_RUN_IN: &str = "weft";
/// What an integration test names if it starts a host. Any host may serve guests.
const HOST_NAMES: &[&str] = &["guest", "Weft", "CARGO_BIN_EXE_weft"];
/// The package that starts servers for tests, and how they import it.
const SERVERS: &str = "weft-servers";
const SERVERS_IMPORT: &str = "weft_servers::";
/// The items of that package that need a program.
const SERVER_TYPES: &[(&str, What)] = &[
    ("Azure", What::Azure),
    ("Nats", What::Nats),
    ("PgBouncer", What::Pgbouncer),
    ("Postgres", What::Postgres),
    ("Prometheus", What::Prometheus),
    ("Redis", What::Redis),
    ("Registry", What::Registry),
    ("S3", What::S3),
    ("S3At", What::S3),
    ("Tinyproxy", What::Tinyproxy),
    ("chromium", What::Console),
];
/// Helpers that look for a program by themselves name the command that installs it.
const INSTALLED_BY: &str = "cargo xtask setup ";

/// What has to be there before the selected tests run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    /// The packages to build; empty for all.
    pub(super) packages: Vec<String>,
    /// What the tests use.
    pub(super) setup: BTreeSet<What>,
}

impl Selection {
    /// Needed by all tests.
    pub(super) fn all() -> Self {
        Self {
            packages: Vec::new(),
            setup: [What::Guests, What::Nats, What::Provider, What::Servers].into(),
        }
    }

    /// Needed by the tests whose names contain `part`.
    pub(super) fn of(project: &Project, part: &str) -> anyhow::Result<Self> {
        let metadata = project.metadata(project.root())?;
        let packages = metadata["packages"]
            .as_array()
            .context("cargo metadata names no packages")?;
        let (mut found, mut setup) = (BTreeSet::new(), BTreeSet::new());
        for package in packages {
            let (Some(name), Some(manifest)) = (package["name"].as_str(), package["manifest_path"].as_str())
            else {
                continue;
            };
            let mut dependencies = package["dependencies"].as_array().into_iter().flatten();
            let package = Package {
                name,
                folder: Path::new(manifest).parent().unwrap_or(Path::new(".")),
                starts_servers: dependencies.any(|other| other["name"] == SERVERS),
            };
            if let Some(needs) = package.needs(part) {
                found.insert(name.to_owned());
                setup.extend(needs);
            }
        }
        if found.is_empty() {
            return Ok(Self::all());
        }
        if found.iter().any(|name| HOST_PACKAGES.contains(&name.as_str())) {
            found.clear();
        }
        Ok(Self {
            packages: found.into_iter().collect(),
            setup,
        })
    }
}

struct Package<'a> {
    name: &'a str,
    folder: &'a Path,
    /// Whether it depends on [`SERVERS`].
    starts_servers: bool,
}

impl Package<'_> {
    /// What the package's tests whose names contain `part` need, or `None` if it has no such test.
    fn needs(&self, part: &str) -> Option<BTreeSet<What>> {
        let selected = |module: &Module| module.tests.iter().any(|test| test.name.contains(part));
        let mut needs = Vec::new();
        for module in sources::modules(&self.folder.join("src")).values() {
            if selected(module) {
                needs.push(self.needs_of_unit_tests(&module.code));
            }
        }
        for modules in sources::integration_tests(&self.folder.join("tests")) {
            for (path, module) in &modules {
                if !selected(module) {
                    continue;
                }
                let used = sources::used(&modules, path);
                let helpers = used.into_iter().filter_map(|path| modules.get(path));
                needs.extend(helpers.map(|module| self.needs_of(&module.helpers)));
                let tests = module.tests.iter().filter(|test| test.name.contains(part));
                needs.extend(tests.map(|test| self.needs_of(&test.code)));
            }
        }
        (!needs.is_empty()).then(|| needs.into_iter().flatten().collect())
    }

    /// What the unit tests of a file with this code need. They run no guests. Only imports count, as the product's own
    /// types may have the same names as servers.
    fn needs_of_unit_tests(&self, code: &str) -> BTreeSet<What> {
        let imports = code.split(SERVERS_IMPORT).skip(1);
        let imports = imports.filter_map(|rest| rest.split(';').next());
        imports.flat_map(|names| self.servers(names)).collect()
    }

    /// What this code of an integration test needs.
    fn needs_of(&self, code: &str) -> BTreeSet<What> {
        let installed = code.split(INSTALLED_BY).skip(1).filter_map(|rest| {
            let name = words(rest).next()?;
            What::from_str(name, false).ok()
        });
        let starts_host = self.name == GUESTS_RUN_IN && HOST_NAMES.iter().any(|name| code.contains(name));
        let guests = starts_host.then_some(What::Guests);
        self.servers(code).chain(installed).chain(guests).collect()
    }

    /// The servers that `code` names.
    fn servers(&self, code: &str) -> impl Iterator<Item = What> {
        let starts_servers = self.starts_servers;
        let names = words(code).filter(move |_| starts_servers);
        names.filter_map(|name| {
            let known = SERVER_TYPES.iter().find(|(server, _)| *server == name);
            known.map(|(_, what)| *what)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_packages_that_have_the_tests() {
        let project = Project::find().unwrap();
        let one = Selection::of(&project, "selects_the_packages_that_have_the_tests").unwrap();
        assert_eq!(one.packages, ["xtask"]);
        assert!(one.setup.is_empty());
        let host = Selection::of(&project, "released::programs::").unwrap();
        assert_eq!(host.packages, [""; 0]);
        assert_eq!(
            Selection::of(&project, "no test has this name").unwrap(),
            Selection::all()
        );
    }

    /// By the paths of modules, as tests are renamed more often.
    #[test]
    fn selects_only_the_servers_and_guests_that_tests_use() {
        let project = Project::find().unwrap();
        for (part, expected) in [
            // Unit tests of the host, without and with a server.
            ("ingress::", vec![]),
            ("migration::tables::", vec![What::Postgres]),
            // Integration tests of `weft` that start no host, that start one, and that start servers too.
            ("released::programs::", vec![]),
            ("admin::document::", vec![]),
            ("apps::sql::", vec![What::Guests]),
            ("mesh::local_lattice::", vec![What::Guests, What::Nats]),
            ("artifacts::", vec![What::Guests, What::Registry]),
            // Packages that look for programs by themselves.
            ("simulation::", vec![]),
            ("nats::stopped::", vec![What::Nats]),
        ] {
            let selection = Selection::of(&project, part).unwrap();
            assert_eq!(selection.setup, BTreeSet::from_iter(expected), "{part}");
        }
    }

    #[test]
    fn knows_all_servers_that_tests_can_start() {
        let project = Project::find().unwrap();
        let file = project.root().join("xtask/servers/src/lib.rs");
        let text = std::fs::read_to_string(file).unwrap();
        let types: BTreeSet<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("pub use crate::")?.split_once("::"))
            .flat_map(|(_, names)| words(names))
            .collect();
        let without_server = ["Certificate", "Proxy"];
        let known = SERVER_TYPES.iter().map(|(name, _)| *name);
        let known: BTreeSet<_> = known.chain(without_server).collect();
        assert_eq!(types, known);
    }
}
