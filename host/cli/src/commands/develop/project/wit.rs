//! `weft wit`: the WIT packages in this binary, and adding one to an actor.

use serde_json::json;
use weft_compose::capability::BACKENDS;
use weft_compose::platform::{self, Service};
use weft_compose::{Capability, Manifest};

use super::ProjectArgs;
use super::add::check_actor;
use super::draft::Draft;
use crate::app::generate;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json};
use crate::table::{Column, table};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the WIT packages that actors can import.
    List,
    /// Add a WIT package to an actor.
    ///
    /// Adds the package's WIT files and the import. If the package needs them, also adds a link and a provider (a store
    /// or message broker) to the manifest.
    #[command(after_help = "Examples:\n  weft wit add weft:sql\n  weft wit add wasi:keyvalue --to codes")]
    Add {
        /// Package from `weft wit list`, or the name of a capability, such as key-value.
        package: String,
        /// Actor to add the package to. Required if the app has several actors.
        #[arg(long, value_name = "ACTOR")]
        to: Option<String>,
        #[command(flatten)]
        project: ProjectArgs,
    },
}

type Files = &'static [(&'static str, &'static str)];

macro_rules! files {
    ($($name:literal),+) => {
        &[$((concat!("wit/deps/", $name, ".wit"), include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit/deps/", $name, ".wit")))),+]
    };
}

pub(super) struct Package {
    name: &'static str,
    version: &'static str,
    interfaces: &'static [&'static str],
    /// The package's own file, followed by the files of the packages that it uses.
    files: Files,
    about: &'static str,
}

/// The WASI version that projects use. componentize-js exports its handler only for this version.
const WASI: &str = "0.2.10";
const WASI_IN_FILES: &str = "0.2.12";

const HTTP: Files = files!("http", "cli", "clocks", "filesystem", "io", "random", "sockets");

/// The packages that actors can import. If several offer one capability, the first is the default.
const PACKAGES: &[Package] = &[
    Package {
        name: "wasi:keyvalue",
        version: "0.2.0-draft",
        interfaces: &["store", "atomics", "batch"],
        files: files!("keyvalue"),
        about: "keys and values",
    },
    Package {
        name: "weft:sql",
        version: "0.1.0",
        interfaces: &["database"],
        files: files!("weft-sql"),
        about: "a SQL database",
    },
    Package {
        name: "wasi:blobstore",
        version: "0.2.0-draft",
        interfaces: &["blobstore"],
        files: files!("blobstore", "io"),
        about: "objects in containers",
    },
    Package {
        name: "wasmcloud:messaging",
        version: "0.2.0",
        interfaces: &["consumer"],
        files: files!("wasmcloud-messaging"),
        about: "a message broker",
    },
    Package {
        name: "wasmcloud:postgres",
        version: "0.1.1-draft",
        interfaces: &["query", "prepared"],
        files: files!("wasmcloud-postgres"),
        about: "a database, with the types of Postgres",
    },
    Package {
        name: "wasi:http",
        version: WASI,
        interfaces: &["outgoing-handler"],
        files: HTTP,
        about: "the HTTP servers in its link's `allow`",
    },
    Package {
        name: "wasi:config",
        version: "0.2.0-rc.1",
        interfaces: &["store"],
        files: files!("config-rc1"),
        about: "its `config: { KEY: VALUE }` in the manifest",
    },
    Package {
        name: "wasmcloud:secrets",
        version: "0.1.0-draft",
        interfaces: &["store", "reveal"],
        files: files!("wasmcloud-secrets"),
        about: "its `secrets: { KEY: secret:NAME }`, locally from .env",
    },
    Package {
        name: "wasi:logging",
        version: "0.1.0-draft",
        interfaces: &["logging"],
        files: files!("logging"),
        about: "the host's log, with levels",
    },
    Package {
        name: "wasmcloud:bus",
        version: "2.0.1",
        interfaces: &["lattice"],
        files: files!("wasmcloud-bus-2"),
        about: "named links, selected at run time",
    },
];

pub(super) fn run(command: &Command, output: Output) -> Result<(), Failure> {
    let Command::Add { package, to, project } = command else {
        return list(output);
    };
    let (package, mut draft) = (find(package)?, Draft::new(project.find()?));
    let manifest = draft.manifest()?;
    let only = manifest
        .actors
        .keys()
        .next()
        .filter(|_| manifest.actors.len() == 1);
    let actor = to
        .as_ref()
        .or(only)
        .ok_or_else(|| Failure::text(Exit::Usage, "choose the actor with --to"))?;
    check_actor(&manifest, actor)?;
    package.add(&mut draft, actor)?;
    draft.hints.push(format!(
        "{actor} can now use {}; see {} for the functions",
        package.about, package.files[0].0
    ));
    draft.save(output)
}

fn list(output: Output) -> Result<(), Failure> {
    const COLUMNS: &[Column<Package>] = &[
        ("PACKAGE", |package| package.name.to_owned()),
        ("VERSION", |package| package.version.to_owned()),
        ("LEADS TO", |package| package.about.to_owned()),
        ("BACKENDS", |package| package.backends().join(", ")),
    ];
    let listed = PACKAGES.iter().map(|package| {
        let (Package { name, version, about, .. }, backends) = (package, package.backends());
        json!({ "name": name, "version": version, "about": about, "capability": package.capability(), "backends": backends })
    });
    match output {
        Output::Json => print_json(&json!({ "packages": listed.collect::<Vec<_>>() })),
        Output::Text => print(&table(COLUMNS, PACKAGES)),
    }
}

/// Finds a package by its name, by one of its interfaces, or by its capability.
pub(super) fn find(text: &str) -> Result<&'static Package, Failure> {
    let (name, version) = text
        .split_once('@')
        .map_or((text, None), |(name, version)| (name, Some(version)));
    let name = name.split('/').next().unwrap_or_default().to_lowercase();
    let is_named = |package: &&Package| {
        package.name == name
            || package
                .capability()
                .is_some_and(|capability| capability.to_string() == name)
    };
    let found = PACKAGES
        .iter()
        .find(is_named)
        .filter(|package| version.is_none_or(|version| version == package.version));
    found.ok_or_else(|| {
        Failure::text(
            Exit::Input,
            format!("`{text}` is not among the packages of `weft wit list`"),
        )
    })
}

/// Adds the packages for a world that exports a handler of requests.
pub(super) fn provide_http(draft: &mut Draft) {
    provide(draft, HTTP);
}

fn provide(draft: &mut Draft, files: Files) {
    for (file, text) in files {
        draft.provide(file, text.replace(WASI_IN_FILES, WASI));
    }
}

impl Package {
    fn service(&self) -> Option<Service> {
        platform::interface(&format!("{}/{}", self.name, self.interfaces[0]))
            .map(|interface| interface.service)
    }

    fn capability(&self) -> Option<Capability> {
        match self.service()? {
            Service::Provider(capability) | Service::ProviderOn(capability, _) => Some(capability),
            _ => None,
        }
    }

    fn backends(&self) -> Vec<&'static str> {
        match self.service() {
            Some(Service::ProviderOn(_, backend)) => vec![backend],
            _ => BACKENDS
                .iter()
                .filter(|backend| Some(backend.capability) == self.capability())
                .map(|backend| backend.name)
                .collect(),
        }
    }

    /// Adds the WIT files, imports, link and provider that `actor` still needs to use this package.
    pub(super) fn add(&self, draft: &mut Draft, actor: &str) -> Result<(), Failure> {
        provide(draft, self.files);
        let import = |interface: &str| format!("{}/{interface}@{}", self.name, self.version);
        for interface in self.interfaces.iter().rev() {
            draft.add_to_world(actor, &format!("import {};", import(interface)));
        }
        let manifest = draft.manifest()?;
        let is_linked = manifest
            .actors
            .get(actor)
            .is_some_and(|actor| actor.link(&import(self.interfaces[0])).is_some());
        let link = match self.capability() {
            _ if is_linked => return Ok(()),
            Some(capability) => format!(
                "{}: {{ provider: {} }}",
                self.name,
                self.provider(draft, &manifest, capability)?
            ),
            None if self.service() == Some(Service::Http) => {
                "wasi:http/outgoing-handler: { allow: [] }".to_owned()
            }
            None => return Ok(()),
        };
        draft.declare(&["actors", actor, "links"], &link)
    }

    /// Returns the name of a provider that serves this package, and adds a provider if the app has none.
    fn provider(
        &self,
        draft: &mut Draft,
        manifest: &Manifest,
        capability: Capability,
    ) -> Result<String, Failure> {
        let mut providers = manifest.providers.iter();
        if let Some((name, _)) = providers.find(|(_, provider)| {
            provider.capability == capability && self.backends().contains(&provider.backend.value.as_str())
        }) {
            return Ok(name.clone());
        }
        let (name, backend, more) = match (self.service(), generate::embedded(capability)) {
            (Some(Service::ProviderOn(_, backend)), _) => {
                (backend, backend, r#", config: { url: "${secret:database-url}" }"#)
            }
            (_, (name, backend)) if capability == Capability::Sql => {
                if !draft.has("migrations") {
                    draft.provide("migrations/.gitkeep", String::new());
                }
                (name, backend, ", migrations: migrations")
            }
            (_, (name, backend)) => (name, backend, ""),
        };
        draft.declare(
            &["providers"],
            &format!("{name}: {{ capability: {capability}, backend: {backend}{more} }}"),
        )?;
        Ok(name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_packages_are_served_and_include_all_that_can_be_linked() {
        for package in PACKAGES {
            for interface in package.interfaces {
                let served = platform::interface(&format!("{}/{interface}", package.name)).unwrap();
                assert!(served.versions.contain(package.version), "{}", served.name);
            }
        }
        // Components that were built for other platforms bring their own WIT, and standard libraries bring the WIT for
        // sockets.
        let is_for_others = |interface: &platform::Interface| {
            platform::is_for_spin(interface.name)
                || interface.service == Service::Network
                || interface.versions.contain("0.3.0") && !interface.versions.contain("0.2.0")
        };
        for interface in platform::INTERFACES
            .iter()
            .filter(|interface| interface.is_linked() && !is_for_others(interface))
        {
            find(interface.name).unwrap();
        }
    }
}
