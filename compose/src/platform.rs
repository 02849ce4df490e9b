//! The table of interfaces that the platform serves to guests.
//!
//! Owns their names and versions, and what each needs to be served. To add one, add a row here, a file in
//! `runtime/src/bindings`, and a line to the linker there.

use crate::capability::Capability;
use crate::interface::InterfacePattern;
use crate::release::{Release, Requirement};

/// An interface that the platform serves.
#[derive(Debug)]
pub struct Interface {
    /// `namespace:package/interface`.
    pub name: &'static str,
    /// The first release whose hosts can run a component that imports it.
    pub since: Release,
    /// The versions that are served.
    pub versions: Versions,
    /// How the interface is served.
    pub service: Service,
}

/// The release candidate that has the same types as WASI 0.3.0.
pub const LAST_CANDIDATE: &str = "0.3.0-rc-2026-03-15";

/// Which versions of an interface are served.
#[derive(Debug, Clone, Copy)]
pub enum Versions {
    /// Exactly these versions. An empty string stands for the unversioned interface.
    Exact(&'static [&'static str]),
    /// Every release of these WASI series, such as `0.2`. Release candidates are excluded because they define different
    /// types under the same names. [`LAST_CANDIDATE`] is the exception.
    Wasi(&'static [&'static str]),
}

/// How the platform serves an interface, and which link it requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// Needs no link. The interface is available to every actor.
    BuiltIn,
    /// Needs no link. The actor gets no input or terminals, and only the variables and files from the manifest.
    Empty,
    /// Needs no link. Every use is denied.
    Denied,
    /// A link to a provider of this capability.
    Provider(Capability),
    /// A link to a provider of this capability with this backend.
    ProviderOn(Capability, &'static str),
    /// A link with the allowed destinations of HTTP requests, or a link to an actor that handles them.
    Http,
    /// A link with the allowed destinations of connections.
    Network,
    /// A link to an actor. Without one, the platform answers.
    Replaceable,
}

/// The kind of link that an import requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// A link to a provider of this capability.
    Provider(Capability),
    /// A link with the allowed destinations.
    Http,
    /// No link. The interface is available to every actor.
    Nothing,
    /// A link to an actor.
    Actor,
    /// The import cannot be served, because it is in a namespace of the platform but the platform does not define it.
    Unknown,
}

const fn wasi(name: &'static str, lines: &'static [&'static str], service: Service) -> Interface {
    Interface {
        name,
        since: Release::OLDEST,
        versions: Versions::Wasi(lines),
        service,
    }
}

const fn exact(name: &'static str, versions: &'static [&'static str], service: Service) -> Interface {
    Interface {
        name,
        since: Release::OLDEST,
        versions: Versions::Exact(versions),
        service,
    }
}

const WASI_0_2: &[&str] = &["0.2"];
const WASI_0_3: &[&str] = &["0.3"];
const BOTH: &[&str] = &["0.2", "0.3"];
const SECRETS: &[&str] = &["0.1.0-draft", "1.0.0", "2.0.0", "2.1.0"];
const OTEL: &[&str] = &["0.2.0-rc.2"];

const BLOB_STORE: Service = Service::Provider(Capability::BlobStore);
const KEY_VALUE: Service = Service::Provider(Capability::KeyValue);
const MESSAGING: Service = Service::Provider(Capability::Messaging);
const POSTGRES: Service = Service::ProviderOn(Capability::Sql, "postgres");
const SQLITE: Service = Service::ProviderOn(Capability::Sql, "sqlite");
const SQL: Service = Service::Provider(Capability::Sql);

/// All interfaces. An unlisted interface of a listed package needs the same link as the package's first entry.
pub const INTERFACES: &[Interface] = &[
    exact("fermyon:spin/llm", &["2.0.0"], Service::Replaceable),
    exact("fermyon:spin/key-value", &["2.0.0"], KEY_VALUE),
    exact("fermyon:spin/mqtt", &["2.0.0"], Service::Denied),
    exact("fermyon:spin/mysql", &["2.0.0"], Service::Denied),
    exact("fermyon:spin/postgres", &["2.0.0"], Service::Network),
    exact("fermyon:spin/redis", &["2.0.0"], Service::Network),
    exact("fermyon:spin/sqlite", &["2.0.0"], SQLITE),
    exact("fermyon:spin/variables", &["2.0.0"], Service::Replaceable),
    exact("spin:key-value/key-value", &["3.0.0"], KEY_VALUE),
    exact("spin:mqtt/mqtt", &["3.0.0"], Service::Denied),
    exact("spin:mysql/mysql", &["3.0.0"], Service::Denied),
    exact(
        "spin:postgres/postgres",
        &["3.0.0", "4.0.0", "4.1.0", "4.2.0"],
        Service::Network,
    ),
    exact("spin:redis/redis", &["3.0.0"], Service::Network),
    exact("spin:sqlite/sqlite", &["3.0.0", "3.1.0"], SQLITE),
    exact("spin:variables/variables", &["3.0.0"], Service::Replaceable),
    exact("wasi:blobstore/blobstore", &["0.2.0-draft"], BLOB_STORE),
    exact("wasi:blobstore/container", &["0.2.0-draft"], BLOB_STORE),
    exact("wasi:blobstore/types", &["0.2.0-draft"], BLOB_STORE),
    wasi("wasi:cli/environment", BOTH, Service::Empty),
    wasi("wasi:cli/exit", BOTH, Service::BuiltIn),
    wasi("wasi:cli/stderr", BOTH, Service::BuiltIn),
    wasi("wasi:cli/stdin", BOTH, Service::Empty),
    wasi("wasi:cli/stdout", BOTH, Service::BuiltIn),
    wasi("wasi:cli/terminal-input", BOTH, Service::Empty),
    wasi("wasi:cli/terminal-output", BOTH, Service::Empty),
    wasi("wasi:cli/terminal-stderr", BOTH, Service::Empty),
    wasi("wasi:cli/terminal-stdin", BOTH, Service::Empty),
    wasi("wasi:cli/terminal-stdout", BOTH, Service::Empty),
    wasi("wasi:clocks/monotonic-clock", BOTH, Service::BuiltIn),
    wasi("wasi:clocks/system-clock", WASI_0_3, Service::BuiltIn),
    wasi("wasi:clocks/wall-clock", WASI_0_2, Service::BuiltIn),
    exact(
        "wasi:config/store",
        &["0.2.0-draft", "0.2.0-draft-2024-09-27", "0.2.0-rc.1"],
        Service::BuiltIn,
    ),
    exact("wasi:config/runtime", &["0.2.0-draft"], Service::BuiltIn),
    wasi("wasi:filesystem/preopens", BOTH, Service::Empty),
    wasi("wasi:filesystem/types", BOTH, Service::Empty),
    wasi("wasi:http/types", BOTH, Service::BuiltIn),
    wasi("wasi:http/outgoing-handler", WASI_0_2, Service::Http),
    wasi("wasi:http/client", WASI_0_3, Service::Http),
    wasi("wasi:http/handler", WASI_0_3, Service::Http),
    wasi("wasi:io/error", WASI_0_2, Service::BuiltIn),
    wasi("wasi:io/poll", WASI_0_2, Service::BuiltIn),
    wasi("wasi:io/streams", WASI_0_2, Service::BuiltIn),
    exact("wasi:keyvalue/store", &["0.2.0-draft", "0.2.0-draft2"], KEY_VALUE),
    exact(
        "wasi:keyvalue/atomics",
        &["0.2.0-draft", "0.2.0-draft2"],
        KEY_VALUE,
    ),
    exact("wasi:keyvalue/batch", &["0.2.0-draft", "0.2.0-draft2"], KEY_VALUE),
    exact("wasi:logging/logging", &["", "0.1.0-draft"], Service::BuiltIn),
    exact("wasi:otel/logs", OTEL, Service::BuiltIn),
    exact("wasi:otel/metrics", OTEL, Service::BuiltIn),
    exact("wasi:otel/tracing", OTEL, Service::BuiltIn),
    wasi("wasi:random/insecure", BOTH, Service::BuiltIn),
    wasi("wasi:random/insecure-seed", BOTH, Service::BuiltIn),
    wasi("wasi:random/random", BOTH, Service::BuiltIn),
    wasi("wasi:sockets/instance-network", WASI_0_2, Service::Network),
    wasi("wasi:sockets/ip-name-lookup", BOTH, Service::Network),
    wasi("wasi:sockets/network", WASI_0_2, Service::Network),
    wasi("wasi:sockets/tcp", WASI_0_2, Service::Network),
    wasi("wasi:sockets/tcp-create-socket", WASI_0_2, Service::Network),
    wasi("wasi:sockets/types", WASI_0_3, Service::Network),
    wasi("wasi:sockets/udp", WASI_0_2, Service::Network),
    wasi("wasi:sockets/udp-create-socket", WASI_0_2, Service::Network),
    // It encrypts streams that the guest already has, so it reaches nothing that the link of `wasi:sockets` denies.
    exact("wasi:tls/types", &["0.2.0-draft"], Service::BuiltIn),
    exact(
        "wasmcloud:bus/lattice",
        &["1.0.0", "2.0.0", "2.0.1"],
        Service::BuiltIn,
    ),
    exact("wasmcloud:messaging/types", &["0.2.0", "0.3.0"], Service::BuiltIn),
    exact("wasmcloud:messaging/consumer", &["0.2.0", "0.3.0"], MESSAGING),
    exact("wasmcloud:messaging/producer", &["0.3.0"], MESSAGING),
    exact("wasmcloud:messaging/request-reply", &["0.3.0"], MESSAGING),
    exact("wasmcloud:postgres/query", &["0.1.1-draft"], POSTGRES),
    exact("wasmcloud:postgres/prepared", &["0.1.1-draft"], POSTGRES),
    exact("wasmcloud:postgres/types", &["0.1.1-draft"], POSTGRES),
    exact("wasmcloud:secrets/store", SECRETS, Service::BuiltIn),
    exact("wasmcloud:secrets/reveal", SECRETS, Service::BuiltIn),
    exact("weft:awaited/awaited-calls", &["0.1.0"], Service::BuiltIn),
    exact("weft:calls/failures", &["0.1.0"], Service::BuiltIn),
    exact("weft:calls/jobs", &["0.1.0"], Service::BuiltIn),
    // Its functions take a bucket of `wasi:keyvalue`, and use the link of that interface.
    exact("weft:keyvalue/expiry", &["0.1.0"], Service::BuiltIn),
    exact("weft:passwords/hashing", &["0.1.0"], Service::BuiltIn),
    exact("weft:sql/database", &["0.1.0"], SQL),
    exact("weft:sql/types", &["0.1.0"], SQL),
    // See `linked_as`.
    exact("weft:sql-batch/batches", &["0.1.0"], Service::BuiltIn),
    exact("weft:sql-batch/json-rows", &["0.1.0"], Service::BuiltIn),
    exact("weft:sql-errors/server-errors", &["0.1.0"], Service::BuiltIn),
    exact("weft:sql-timeout/timeouts", &["0.1.0"], Service::BuiltIn),
];

/// Package namespaces that are reserved for the platform. Actors cannot serve them to each other, except
/// that outgoing HTTP requests can go to an actor.
const NAMESPACES: &[&str] = &["wasi", "weft"];

impl Versions {
    /// Whether a version is served.
    pub fn contain(self, version: &str) -> bool {
        match self {
            Self::Exact(versions) => versions.contains(&version),
            Self::Wasi(lines) if version == LAST_CANDIDATE => lines.contains(&"0.3"),
            Self::Wasi(lines) => {
                !version.contains('-')
                    && version
                        .rsplit_once('.')
                        .is_some_and(|(line, _)| lines.contains(&line))
            }
        }
    }
}

impl Service {
    /// The kind of link that this service requires.
    pub const fn need(self) -> Need {
        match self {
            Self::BuiltIn | Self::Empty | Self::Denied => Need::Nothing,
            Self::Provider(capability) | Self::ProviderOn(capability, _) => Need::Provider(capability),
            Self::Http | Self::Network => Need::Http,
            Self::Replaceable => Need::Actor,
        }
    }
}

impl Interface {
    /// `namespace:package`.
    pub fn package(&self) -> &'static str {
        self.name
            .split_once('/')
            .map_or(self.name, |(package, _)| package)
    }

    /// Whether its calls go to the target of a link. Interfaces that only have types of others have no calls.
    pub fn is_linked(&self) -> bool {
        !matches!(self.service.need(), Need::Nothing | Need::Actor) && !self.name.ends_with("/types")
    }
}

/// The requirement of a component that imports the platform's interface `name`, which may have a version.
pub fn requirement(name: &str) -> Option<Requirement> {
    let name = name.split('@').next()?;
    let interface = INTERFACES.iter().find(|interface| interface.name == name)?;
    Some(Requirement {
        since: interface.since,
        what: format!("the interface {}", interface.package()).into(),
    })
}

/// The import whose link serves the import `name`. A component that only runs batches does not import the database itself.
pub fn linked_as(name: &str) -> &str {
    if name.starts_with("weft:sql-batch/") {
        "weft:sql/database@0.1.0"
    } else {
        name
    }
}

/// The index of an interface in [`INTERFACES`]. In a constant, an unknown name is a compile error.
pub const fn position(name: &str) -> usize {
    let mut at = 0;
    while at < INTERFACES.len() {
        if is_same(INTERFACES[at].name.as_bytes(), name.as_bytes()) {
            return at;
        }
        at += 1;
    }
    panic!("the platform serves no interface of this name");
}

const fn is_same(a: &[u8], b: &[u8]) -> bool {
    let mut at = 0;
    while at < a.len() && at < b.len() && a[at] == b[at] {
        at += 1;
    }
    at == a.len() && at == b.len()
}

/// The versions of an interface with [`Versions::Exact`].
pub const fn versions(name: &str) -> &'static [&'static str] {
    match INTERFACES[position(name)].versions {
        Versions::Exact(versions) => versions,
        Versions::Wasi(_) => panic!("every release of its lines is served"),
    }
}

/// The interface of this name, without a version.
pub fn interface(name: &str) -> Option<&'static Interface> {
    INTERFACES.iter().find(|served| served.name == name)
}

fn of_package(package: &str) -> impl Iterator<Item = &'static Interface> {
    INTERFACES
        .iter()
        .filter(move |served| served.package() == package)
}

/// The kind of link that an interface requires. For a whole package, the first interface that needs a link decides.
pub fn need(interface: &InterfacePattern) -> Need {
    let package = interface.package();
    let Some(first) = of_package(&package).next() else {
        return if NAMESPACES.contains(&interface.namespace()) {
            Need::Unknown
        } else {
            Need::Actor
        };
    };
    let wanted = match interface.interface() {
        Some(name) => of_package(&package).find(|served| served.name.ends_with(&format!("/{name}"))),
        None => of_package(&package).find(|served| served.service.need() != Need::Nothing),
    };
    wanted.unwrap_or(first).service.need()
}

/// The only backend that supports an interface; `None` if all backends of its capability do.
pub fn only_backend(interface: &InterfacePattern) -> Option<&'static str> {
    of_package(&interface.package()).find_map(|served| match served.service {
        Service::ProviderOn(_, backend) if served.service.need() == need(interface) => Some(backend),
        _ => None,
    })
}

/// Whether an interface or a package belongs to Spin. Links are optional for these interfaces, because Spin components
/// often import all of them and open their stores by link name.
pub fn is_for_spin(name: &str) -> bool {
    let package = name.split(['/', '@']).next().unwrap_or_default();
    (package == "fermyon:spin" || package.starts_with("spin:")) && of_package(package).next().is_some()
}

/// Names that can be linked: packages, or single interfaces if others of their package need no link.
pub(crate) fn linkable() -> impl Iterator<Item = &'static str> {
    let mut last = "";
    INTERFACES
        .iter()
        .filter(|served| served.is_linked())
        .map(|served| {
            let is_whole = of_package(served.package()).all(|other| other.service.need() != Need::Nothing);
            if is_whole { served.package() } else { served.name }
        })
        .filter(move |name| std::mem::replace(&mut last, *name) != *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_platform_import_maps_to_what_it_needs() {
        for (interface, expected) in [
            (
                "wasi:keyvalue/store@0.2.0-draft",
                Need::Provider(Capability::KeyValue),
            ),
            ("wasi:keyvalue", Need::Provider(Capability::KeyValue)),
            ("weft:sql/client", Need::Provider(Capability::Sql)),
            ("wasmcloud:messaging", Need::Provider(Capability::Messaging)),
            (
                "wasmcloud:messaging/consumer@0.2.0",
                Need::Provider(Capability::Messaging),
            ),
            ("wasmcloud:messaging/types@0.2.0", Need::Nothing),
            ("wasmcloud:messaging/handler@0.2.0", Need::Nothing),
            ("wasi:http/outgoing-handler@0.2.6", Need::Http),
            ("wasi:http/types@0.2.6", Need::Nothing),
            ("wasi:http/incoming-handler@0.2.6", Need::Nothing),
            ("wasi:http@0.2.6", Need::Http),
            ("wasi:blobstore", Need::Provider(Capability::BlobStore)),
            (
                "wasmcloud:postgres/query@0.1.1-draft",
                Need::Provider(Capability::Sql),
            ),
            ("wasmcloud:bus/lattice@2.0.1", Need::Nothing),
            ("wasi:sockets", Need::Http),
            ("fermyon:spin", Need::Actor),
            ("fermyon:spin/config", Need::Actor),
            ("fermyon:spin/variables", Need::Actor),
            ("fermyon:spin/sqlite", Need::Provider(Capability::Sql)),
            ("wasi:messaging", Need::Unknown),
            ("shop:pricing/pricing", Need::Actor),
        ] {
            assert_eq!(need(&interface.parse().unwrap()), expected, "{interface}");
        }
    }

    #[test]
    fn linkable_interfaces_are_listed_once() {
        let names: Vec<_> = linkable().collect();
        assert_eq!(
            names,
            [
                "fermyon:spin/key-value",
                "fermyon:spin/postgres",
                "fermyon:spin/redis",
                "fermyon:spin/sqlite",
                "spin:key-value",
                "spin:postgres",
                "spin:redis",
                "spin:sqlite",
                "wasi:blobstore",
                "wasi:http/outgoing-handler",
                "wasi:http/client",
                "wasi:http/handler",
                "wasi:keyvalue",
                "wasi:sockets",
                "wasmcloud:messaging/consumer",
                "wasmcloud:messaging/producer",
                "wasmcloud:messaging/request-reply",
                "wasmcloud:postgres",
                "weft:sql",
            ]
        );
    }

    #[test]
    fn interface_position_constants_match_the_table() {
        for (at, served) in INTERFACES.iter().enumerate() {
            assert_eq!(position(served.name), at, "{}", served.name);
        }
    }
}
