//! Installs the tools that the project needs and the machine lacks. Each tool has a separate module.
//!
//! Each module has an `ensure` function, which returns the tool and installs it first if it is missing.

pub mod bench;
pub mod compilers;
pub mod console;
mod debian;
pub mod js;
pub mod nats;
mod servers;
pub mod tool;
pub mod venv;
pub mod wasm;
mod wheel;

use self::servers::Server;
use crate::cache::Cache;
use crate::project::Project;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum What {
    /// Rust's standard library for wasm32-wasip2
    Wasm,
    /// componentize-js, from npm
    Js,
    /// componentize-py, from PyPI
    Python,
    /// Go, from Debian unless the machine has it, and Zig, from PyPI
    Compilers,
    /// The baseline and load generator for the benchmarks: the wasmtime command and wrk
    Bench,
    /// Tools that check and test the console: packages from npm, and Chromium unless the machine has it
    Console,
    /// mdBook, from conda-forge if the machine has micromamba, and otherwise compiled by cargo
    Mdbook,
    /// nats-server, from PyPI
    Nats,
    /// nats-py, cbor2 and aiosmtpd, from PyPI, for the examples of external providers in Python
    Provider,
    /// The WebSocket client `websockets`, from PyPI
    Websockets,
    /// Azurite, a server of Azure's protocol, from npm
    Azure,
    /// otel-tui, which contains the OTLP receiver of the OpenTelemetry Collector, from conda-forge with micromamba
    Collector,
    /// Mosquitto, an MQTT broker, unless the machine has it
    Mosquitto,
    /// PgBouncer, unless the machine has it
    Pgbouncer,
    /// Postgres, unless the machine has it
    Postgres,
    /// Prometheus 3, promtool and VictoriaMetrics, unless the machine has them
    Prometheus,
    /// Redis, unless the machine has it
    Redis,
    /// docker-registry, an OCI registry, unless the machine has it
    Registry,
    /// s3s-fs, a server of S3's protocol, compiled by cargo
    S3,
    /// Tinyproxy, a forward proxy, unless the machine has it
    Tinyproxy,
    /// azure, mosquitto, pgbouncer, postgres, prometheus, redis, registry, s3, tinyproxy and console, which tests start
    Servers,
    /// wasm, js and python
    Guests,
}

pub fn run<'a>(project: &Project, what: impl IntoIterator<Item = &'a What>) -> anyhow::Result<()> {
    let cache = Cache::open()?;
    for what in what {
        match what {
            What::Wasm => wasm(&cache)?,
            What::Js => js(project, &cache)?,
            What::Python => python(project, &cache)?,
            What::Compilers => eprintln!("ready: {}", compilers::ensure(project, &cache)?.display()),
            What::Bench => bench(&cache)?,
            What::Console => console(project, &cache)?,
            What::Mdbook => eprintln!("ready: {}", tool::MDBOOK.ensure(&cache)?.display()),
            What::Nats => nats(&cache)?,
            What::Provider => environment(project, &cache, &venv::PROVIDER)?,
            What::Websockets => environment(project, &cache, &venv::WEBSOCKETS)?,
            What::Azure => server(&cache, Server::Azure)?,
            What::Collector => server(&cache, Server::Collector)?,
            What::Mosquitto => server(&cache, Server::Mosquitto)?,
            What::Pgbouncer => server(&cache, Server::PgBouncer)?,
            What::Tinyproxy => server(&cache, Server::Tinyproxy)?,
            What::Postgres => server(&cache, Server::Postgres)?,
            What::Prometheus => server(&cache, Server::Prometheus)?,
            What::Redis => server(&cache, Server::Redis)?,
            What::Registry => server(&cache, Server::Registry)?,
            What::S3 => server(&cache, Server::S3)?,
            What::Servers => {
                servers(&cache)?;
                for each in [
                    Server::Azure,
                    Server::Mosquitto,
                    Server::PgBouncer,
                    Server::Prometheus,
                    Server::Tinyproxy,
                ] {
                    server(&cache, each)?;
                }
                console(project, &cache)?;
            }
            What::Guests => guests(project, &cache)?,
        }
    }
    Ok(())
}

/// Installs the tools that building all guests needs.
fn guests(project: &Project, cache: &Cache) -> anyhow::Result<()> {
    wasm(cache)?;
    js(project, cache)?;
    python(project, cache)
}

fn wasm(cache: &Cache) -> anyhow::Result<()> {
    let version = wasm::ensure(cache)?.version;
    eprintln!(
        "ready: wasm32-wasip2 of {}",
        version.lines().next().unwrap_or_default()
    );
    Ok(())
}

fn js(project: &Project, cache: &Cache) -> anyhow::Result<()> {
    js::ensure(project, cache)?;
    eprintln!("ready: componentize-js");
    Ok(())
}

fn python(project: &Project, cache: &Cache) -> anyhow::Result<()> {
    venv::ensure(cache, &venv::COMPONENTIZE, project)?;
    eprintln!("ready: componentize-py");
    Ok(())
}

fn bench(cache: &Cache) -> anyhow::Result<()> {
    let (wrk, wasmtime) = (bench::wrk(cache)?, bench::wasmtime(cache)?);
    eprintln!("ready: {}, {}", wasmtime.display(), wrk.display());
    Ok(())
}

fn console(project: &Project, cache: &Cache) -> anyhow::Result<()> {
    console::packages(project)?;
    eprintln!("ready: {}", console::chromium(cache)?.display());
    Ok(())
}

fn nats(cache: &Cache) -> anyhow::Result<()> {
    let program = nats::ensure(cache)?;
    eprintln!("ready: {}", program.display());
    Ok(())
}

fn environment(project: &Project, cache: &Cache, packages: &venv::Environment) -> anyhow::Result<()> {
    let python = venv::ensure(cache, packages, project)?;
    eprintln!("ready: {}", python.display());
    Ok(())
}

fn server(cache: &Cache, server: Server) -> anyhow::Result<()> {
    let path = servers::ensure(cache, server)?;
    eprintln!("ready: {}", path.display());
    Ok(())
}

/// Installs the servers that tests and benchmarks both start.
pub fn servers(cache: &Cache) -> anyhow::Result<()> {
    for each in [Server::Redis, Server::Postgres, Server::Registry, Server::S3] {
        server(cache, each)?;
    }
    Ok(())
}

/// Returns the path of `redis-server`, which it installs if necessary.
pub fn redis(cache: &Cache) -> anyhow::Result<std::path::PathBuf> {
    servers::ensure(cache, Server::Redis)
}
