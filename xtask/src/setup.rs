//! Installs the tools that the project needs and the machine lacks.
//!
//! Each module has an `ensure` function, which returns its tool and installs it first if it is missing. [`run`] links the programs
//! that tests start into `target/tools`, where `weft-servers` finds them.

pub mod bench;
pub mod compilers;
mod conda;
pub mod console;
mod debian;
pub mod js;
mod machine;
mod mysql;
pub(crate) mod nextest;
pub mod published;
mod releases;
mod servers;
mod services;
pub mod venv;
pub mod wasm;
mod wheel;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;

use crate::cache::Cache;
use crate::project::Project;

/// The tools in the order in which they are set up. Those that cargo compiles come last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Tool {
    /// bash, curl and kill, which the machine must have
    Shell,
    /// python3, prlimit and script, which the machine must have
    Utilities,
    /// Node.js 26 or newer with npm, which the machine must have
    Node,
    /// User namespaces, which the machine must allow
    Namespaces,
    /// Linux 6.7 or newer, which can list the pages that a guest has written
    PageScan,
    /// Rust's standard library for wasm32-wasip2
    Wasm,
    /// nats-server 2.15 or newer
    Nats,
    /// Postgres 15 or newer
    Postgres,
    /// Redis 7 or newer
    Redis,
    /// componentize-js, from npm
    Js,
    /// componentize-py, from PyPI
    Python,
    /// Go and Zig
    Compilers,
    /// Tools that check and test the console: packages from npm, and Chromium
    Console,
    /// nats-py, cbor2 and aiosmtpd, from PyPI, for the examples of external providers in Python
    Provider,
    /// The WebSocket client `websockets`, from PyPI
    Websockets,
    /// Azurite, a server of Azure's protocol, from npm
    Azure,
    /// otel-tui, which contains the OTLP receiver of the OpenTelemetry Collector
    Collector,
    /// Mosquitto, an MQTT broker
    Mosquitto,
    /// MySQL 9 from conda-forge, and the example of a backend for it, whose build needs clang
    Mysql,
    /// Pebble, a certificate authority for tests
    Pebble,
    /// PgBouncer
    Pgbouncer,
    /// Prometheus 3, promtool and VictoriaMetrics
    Prometheus,
    /// docker-registry, an OCI registry
    Registry,
    /// Tinyproxy, a forward proxy
    Tinyproxy,
    /// The baseline and load generator for the benchmarks: the wasmtime command and wrk
    Bench,
    /// mdBook, from conda-forge if the machine has micromamba, and otherwise compiled by cargo
    Mdbook,
    /// cargo-nextest, from conda-forge if the machine has micromamba, and otherwise compiled by cargo
    Nextest,
    /// s3s-fs, a server of S3's protocol, compiled by cargo
    S3,
    /// The `weft` of the last release, compiled by cargo from its commit
    Releases,
}

/// A program or a folder of a tool, and the name by which tests ask for it.
pub(crate) struct Link {
    name: String,
    target: PathBuf,
}

impl Link {
    fn new(name: &str, target: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            target,
        }
    }
}

impl Tool {
    /// The name that `cargo xtask setup` takes.
    pub(crate) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The commands of this tool that are started through PATH.
    pub(crate) fn commands(self) -> &'static [&'static str] {
        match self {
            Self::Shell => &["bash", "curl", "kill"],
            Self::Utilities => &["python3", "prlimit", "script"],
            Self::Node => &["node", "npm"],
            Self::Namespaces => &["unshare"],
            Self::Compilers => &["go", "zig"],
            _ => &[],
        }
    }

    fn may_compile(self) -> bool {
        matches!(
            self,
            Self::Mdbook | Self::Mysql | Self::Nextest | Self::S3 | Self::Releases
        )
    }

    fn ensure(self, project: &Project, cache: &Cache) -> anyhow::Result<Vec<Link>> {
        let no_links = |()| Vec::new();
        let one = |name: &str, target: PathBuf| vec![Link::new(name, target)];
        let python = |environment| venv::ensure(cache, environment, project);

        Ok(match self {
            Self::Shell | Self::Utilities => no_links(machine::check_commands(self.commands())?),
            Self::Node => one("node", js::check_node()?),
            Self::Namespaces => no_links(machine::check_namespaces()?),
            Self::PageScan => no_links(machine::check_page_scan()?),
            Self::Wasm => no_links(wasm::ensure(cache).map(drop)?),
            Self::Nats => servers::NATS.ensure(cache)?,
            Self::Postgres => servers::POSTGRES.ensure(cache)?,
            Self::Redis => servers::REDIS.ensure(cache)?,
            Self::Js => no_links(js::ensure(project, cache).map(drop)?),
            Self::Python => no_links(python(&venv::COMPONENTIZE).map(drop)?),
            Self::Compilers => no_links(compilers::ensure(project, cache).map(drop)?),
            Self::Console => {
                console::packages(project)?;
                one("chromium", console::chromium(cache)?)
            }
            Self::Provider => one("provider-python", python(&venv::PROVIDER)?),
            Self::Websockets => one("websockets-python", python(&venv::WEBSOCKETS)?),
            Self::Azure => one("azurite", services::azurite(cache)?),
            Self::Collector => servers::COLLECTOR.ensure(cache)?,
            Self::Mosquitto => servers::MOSQUITTO.ensure(cache)?,
            Self::Mysql => mysql::ensure(project, cache)?,
            Self::Pebble => servers::PEBBLE.ensure(cache)?,
            Self::Pgbouncer => servers::PGBOUNCER.ensure(cache)?,
            Self::Prometheus => servers::PROMETHEUS.ensure(cache)?,
            Self::Registry => servers::REGISTRY.ensure(cache)?,
            Self::Tinyproxy => servers::TINYPROXY.ensure(cache)?,
            Self::Bench => no_links(bench::wrk(cache).and_then(|_| bench::wasmtime(cache)).map(drop)?),
            Self::Mdbook => no_links(published::MDBOOK.ensure(cache).map(drop)?),
            Self::Nextest => nextest::ensure(project, cache)?,
            Self::S3 => one("s3s-fs", services::s3(cache)?),
            Self::Releases => releases::ensure(project, cache)?,
        })
    }
}

/// Sets up each tool, and fails with one list of all tools that it cannot get. After a failure, it compiles nothing.
pub fn run<'a>(project: &Project, tools: impl IntoIterator<Item = &'a Tool>) -> anyhow::Result<()> {
    let cache = Cache::open()?;
    let mut missing = Vec::new();

    for tool in tools.into_iter().collect::<BTreeSet<_>>() {
        if tool.may_compile() && !missing.is_empty() {
            break;
        }
        match tool.ensure(project, &cache) {
            Ok(links) => publish(*tool, &links, &project.tools())?,
            Err(error) => missing.push(format!("- {}: {error:#}", tool.name()).replace('\n', "\n    ")),
        }
    }

    if !missing.is_empty() {
        bail!(
            "these tools are missing. Get them, and run the command again:\n{}",
            missing.join("\n")
        );
    }
    Ok(())
}

/// Says that a tool is ready, and links its programs into `folder`.
fn publish(tool: Tool, links: &[Link], folder: &Path) -> anyhow::Result<()> {
    let place = links.first().map(|link| format!(" ({})", link.target.display()));
    eprintln!("ready: {}{}", tool.name(), place.unwrap_or_default());

    let context = || format!("failed to link {} into {}", tool.name(), folder.display());
    fs::create_dir_all(folder).with_context(context)?;
    for Link { name, target } in links {
        // A running test may be reading the old link, so it is replaced in one step.
        let partial = folder.join("partial");
        let _ = fs::remove_file(&partial);
        symlink(target, &partial).with_context(context)?;
        fs::rename(&partial, folder.join(name)).with_context(context)?;
    }
    Ok(())
}
