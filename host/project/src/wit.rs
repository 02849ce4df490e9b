//! The WIT packages in this crate, and adding one to an actor. `callee` adds the interfaces of another app.

mod callee;
mod dependencies;
mod packages;

use std::path::Path;

use weft_api::ExportedWit;
use weft_compose::Capability;
use weft_compose::capability::BACKENDS;
use weft_compose::platform::{self, Service};

pub(crate) use self::packages::WASI;
pub use self::packages::{EXPORTS, Export, PACKAGES, Package};
use self::packages::{Files, HTTP, OTHER_PACKAGES, PACKED_HANDLER, WASI_IN_FILES};
use crate::Project;
use crate::add::check_actor;
use crate::app::generate;
use crate::draft::Draft;
use crate::failure::{Exit, Failure};

/// A package, or one of its interfaces.
pub(crate) struct Choice {
    package: &'static Package,
    /// `None` for the interfaces that the package lists.
    interface: Option<String>,
}

/// The source that `weft wit add` was asked to add.
enum Addition {
    Package(Choice),
    Callee(callee::Callee),
}

/// Asks a host for the interfaces of the deployed actor with this name.
pub type ExportsOf<'a> = &'a dyn Fn(String) -> Result<ExportedWit, Failure>;

/// Drafts the changes that add `package` to the actor `to`, or to the only actor. `file` is the manifest, if it is not the default.
pub fn draft(
    file: Option<&Path>,
    package: &str,
    to: Option<&String>,
    exports_of: ExportsOf<'_>,
) -> Result<Draft, Failure> {
    let addition = match find(package) {
        Ok(choice) => Addition::Package(choice),
        Err(unknown) => {
            let own = Project::find(file)
                .and_then(|project| Draft::new(project).manifest())
                .ok();
            let namespace = own.as_ref().map_or("default", |own| own.app.value.namespace());
            Addition::Callee(callee::Callee::read(package, namespace, exports_of)?.ok_or(unknown)?)
        }
    };

    let mut draft = Draft::new(Project::find(file)?);
    let manifest = draft.manifest()?;
    let only = manifest
        .actors
        .keys()
        .next()
        .filter(|_| manifest.actors.len() == 1);
    let actor = to
        .or(only)
        .ok_or_else(|| Failure::text(Exit::Usage, "choose the actor with --to"))?;
    check_actor(&manifest, actor)?;

    let choice = match addition {
        Addition::Package(choice) => choice,
        Addition::Callee(callee) => return callee.add(&mut draft, actor).map(|()| draft),
    };
    choice.add(&mut draft, actor)?;

    let Package { about, files, .. } = choice.package;
    let hint = match choice.export() {
        None => format!(
            "{actor} can now use {about}; see {} for the functions",
            files[0].0
        ),
        Some(export) => {
            let provider = choice.provider(&mut draft)?.unwrap_or_default();
            let trigger = export
                .trigger
                .replace("ACTOR", actor)
                .replace("PROVIDER", &provider);
            format!(
                "{actor} now exports {}: implement its functions, which are in {}\n\
                 the host calls them after you have added a trigger to the manifest, such as:\n    {trigger}",
                export.name, files[0].0
            )
        }
    };
    draft.hints.push(hint);
    Ok(draft)
}

/// Finds a package by its name, by one of its interfaces, or by its capability.
pub(crate) fn find(text: &str) -> Result<Choice, Failure> {
    let lower = text.to_lowercase();
    let (name, version) = lower
        .split_once('@')
        .map_or((&*lower, None), |(name, version)| (name, Some(version)));
    let (name, interface) = name
        .split_once('/')
        .map_or((name, None), |(name, interface)| (name, Some(interface)));

    let fits = |package: &&Package| {
        let is_named = package.name == name
            || package
                .capability()
                .is_some_and(|capability| capability.to_string() == name);
        let is_wasi =
            |version: &str| package.version == WASI && version.starts_with("0.2.") && !version.contains('-');
        is_named
            && version.is_none_or(|version| version == package.version || is_wasi(version))
            && interface.is_none_or(|interface| package.has(interface))
    };

    let package = PACKAGES.iter().chain(OTHER_PACKAGES).find(fits).ok_or_else(|| {
        let is_served = platform::interface(&format!("{name}/{}", interface.unwrap_or_default()))
            .is_some_and(|served| version.is_none_or(|version| served.versions.contain(version)));
        Failure::text(
            Exit::Input,
            if is_served {
                format!("hosts accept `{text}`, but this command has no WIT files for it: take them from the SDK that uses it")
            } else {
                format!("`{text}` is not among the packages of `weft wit list`")
            },
        )
    })?;

    let interface =
        interface.filter(|interface| !package.interfaces.contains(interface) && *interface != "types");
    Ok(Choice {
        package,
        interface: interface.map(str::to_owned),
    })
}

/// The WIT files of the interfaces that the SDKs import, with their paths.
pub(crate) fn files_for_sdk() -> impl Iterator<Item = (&'static str, String)> {
    let own = PACKAGES.iter().map(|package| package.files[0]);
    let own = own.chain([PACKED_HANDLER[0]]);
    own.map(|(file, text)| (file, text.replace(WASI_IN_FILES, WASI)))
}

/// The full names and the WIT of the packages that the SDKs for Go and C use. Each package follows the packages that it uses.
pub(crate) fn packages_of_compiled_sdks() -> impl Iterator<Item = (String, String)> {
    let names = "wasi:io wasi:clocks wasi:random wasi:filesystem wasi:sockets wasi:cli wasi:http wasi:keyvalue \
        weft:sql weft:sql-batch weft:sql-errors weft:sql-timeout";
    let packages = names
        .split(' ')
        .filter_map(|name| PACKAGES.iter().find(|package| package.name == name));
    packages.map(
        |Package {
             name, version, files, ..
         }| {
            (
                format!("{name}@{version}"),
                files[0].1.replace(WASI_IN_FILES, WASI),
            )
        },
    )
}

/// Adds the packages for a world that exports a handler of requests.
pub(crate) fn provide_http(draft: &mut Draft) {
    provide(draft, HTTP);
}

/// Adds the packages whose interfaces the actor of a backend exports.
pub(crate) fn provide_backend(draft: &mut Draft) {
    provide(draft, packages::BACKEND);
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

    pub fn capability(&self) -> Option<Capability> {
        match self.service()? {
            Service::Provider(capability) | Service::ProviderOn(capability, _) => Some(capability),
            _ => None,
        }
    }

    pub fn backends(&self) -> Vec<&'static str> {
        match self.service() {
            Some(Service::ProviderOn(_, backend)) => vec![backend],
            _ => BACKENDS
                .iter()
                .filter(|backend| Some(backend.capability) == self.capability())
                .map(|backend| backend.name)
                .collect(),
        }
    }

    /// Whether the package defines this interface, and hosts serve or call it.
    fn has(&self, interface: &str) -> bool {
        let name = format!("{}/{interface}", self.name);
        self.files[0].1.contains(&format!("interface {interface} {{"))
            && (platform::interface(&name).is_some() || EXPORTS.iter().any(|export| export.name == name))
    }

    pub fn exports(&self) -> Vec<&'static str> {
        let own = EXPORTS
            .iter()
            .filter_map(|export| export.name.strip_prefix(self.name)?.strip_prefix('/'));
        own.filter(|interface| self.has(interface)).collect()
    }
}

impl Choice {
    fn interfaces(&self) -> Vec<String> {
        let names = self
            .interface
            .as_deref()
            .map_or_else(|| self.package.interfaces.to_vec(), |interface| vec![interface]);
        names
            .iter()
            .map(|interface| format!("{}/{interface}", self.package.name))
            .collect()
    }

    fn export(&self) -> Option<&'static Export> {
        EXPORTS.iter().find(|export| self.interfaces()[0] == export.name)
    }

    /// How hosts serve the import. For an export, this is the service of the package, whose provider causes the calls.
    fn service(&self) -> Option<Service> {
        platform::interface(&self.interfaces()[0])
            .map_or_else(|| self.package.service(), |served| Some(served.service))
    }

    fn provide_files(&self, draft: &mut Draft) {
        let files = self.package.files;
        provide(draft, files);
        // The packages of WASI use each other, and some other packages use them too.
        if files.len() == 1 && files[0].1.contains(WASI_IN_FILES) {
            provide(draft, HTTP);
        }
    }

    /// Adds the WIT files, imports or export, link and provider that `actor` still needs.
    pub(crate) fn add(&self, draft: &mut Draft, actor: &str) -> Result<(), Failure> {
        let Package { name, version, .. } = self.package;
        self.provide_files(draft);

        let interfaces = self.interfaces();
        let verb = if self.export().is_some() {
            "export"
        } else {
            "import"
        };
        for interface in interfaces.iter().rev() {
            draft.add_to_world(actor, &format!("{verb} {interface}@{version};"));
        }

        let manifest = draft.manifest()?;
        let own = manifest.actors.get(actor);
        if verb == "export"
            || own.is_some_and(|own| own.link(&format!("{}@{version}", interfaces[0])).is_some())
        {
            return Ok(());
        }

        // The interfaces of Spin 2 need different providers, so each has its own link.
        let key = if *name == "fermyon:spin" {
            &interfaces[0]
        } else {
            *name
        };
        let link = match (self.provider(draft)?, self.service()) {
            (Some(provider), _) => format!("{key}: {{ provider: {provider} }}"),
            (None, Some(Service::Http)) => "wasi:http/outgoing-handler: { allow: [] }".to_owned(),
            (None, Some(Service::Network)) => format!("{key}: {{ allow: [] }}"),
            (None, _) => return Ok(()),
        };
        draft.declare(&["actors", actor, "links"], &link)
    }

    /// Returns the name of a provider that serves the package, and adds a provider if the app has none. Returns `None` if the
    /// package needs no provider.
    fn provider(&self, draft: &mut Draft) -> Result<Option<String>, Failure> {
        let (capability, only) = match self.service() {
            Some(Service::Provider(capability)) => (capability, None),
            Some(Service::ProviderOn(capability, backend)) => (capability, Some(backend)),
            _ => return Ok(None),
        };

        let manifest = draft.manifest()?;
        if let Some((name, _)) = manifest.providers.iter().find(|(_, provider)| {
            provider.capability == capability && only.is_none_or(|backend| backend == provider.backend.value)
        }) {
            return Ok(Some(name.clone()));
        }

        let (name, backend, more) = match (only, generate::embedded(capability)) {
            (Some(backend), (_, embedded)) if backend != embedded => (
                backend,
                backend,
                r#", config: { url: "${secret:database-url}", isolation: read-committed }"#,
            ),
            (_, (name, backend)) if capability == Capability::Sql => {
                if !draft.has("migrations") {
                    draft.provide("migrations/.gitkeep", String::new());
                }
                (
                    name,
                    backend,
                    ", migrations: migrations, config: { isolation: read-committed }",
                )
            }
            (_, (name, backend)) => (name, backend, ""),
        };

        let entry = format!("{name}: {{ capability: {capability}, backend: {backend}{more} }}");
        draft.declare(&["providers"], &entry)?;
        if backend == weft_compose::capability::LATTICE {
            draft.comment_on(&entry, "`lattice` delivers at most once, so a failed handler loses its message. Jobs and `jetstream` retry.")?;
        }
        Ok(Some(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_package_is_served_and_each_served_interface_can_be_added() {
        for package in PACKAGES.iter().chain(OTHER_PACKAGES) {
            for interface in package.interfaces {
                let served = platform::interface(&format!("{}/{interface}", package.name)).unwrap();
                assert!(
                    served.versions.contain(package.version) && package.has(interface),
                    "{}",
                    served.name
                );
            }
        }
        // The WIT of WASI 0.3 comes with its SDKs. Two packages of Spin are only ever denied.
        let has_no_files = |interface: &&platform::Interface| {
            interface.service == Service::Denied
                || interface.versions.contain("0.3.0")
                    && interface.name.starts_with("wasi:")
                    && !interface.versions.contain("0.2.0")
        };
        let served = platform::INTERFACES
            .iter()
            .filter(|interface| !has_no_files(interface));
        for name in served
            .map(|interface| interface.name)
            .chain(EXPORTS.iter().map(|export| export.name))
        {
            let interfaces = find(name).unwrap().interfaces();
            assert!(
                interfaces.contains(&name.to_owned()) || name.ends_with("/types"),
                "{name}"
            );
        }
    }
}
