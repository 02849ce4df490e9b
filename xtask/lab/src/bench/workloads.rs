//! Compares small services on Postgres as a Rust actor and as a Hono actor with the same services on Node.js and on axum.
//! `xtask/bench/workloads` has the programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use weft_servers::Postgres;
use xtask::project::Project;
use xtask::{cache, sh};

use super::http::{self, Load, Request};
use super::process::{Kind, Server};
use super::{Row, Subjects, measured, median};
use crate::hosts::free_address;

const BUILD_LIMIT: Duration = Duration::from_secs(10 * 60);

/// The name and the path of each request, and the targets of the two actors as multiples of the processor time of Node.js.
const WORKLOADS: [(&str, &str, [&str; 2]); 7] = [
    ("JSON", "/plain", ["at most 1", "at most 5"]),
    ("one query", "/db", ["at most 0.9", "at most 4"]),
    ("fortunes", "/fortunes", ["at most 0.9", "at most 7"]),
    ("20 rows", "/rows/20", ["at most 0.9", "at most 4"]),
    ("1,000 rows", "/rows/1000", ["at most 1.5", "at most 2.5"]),
    ("20 queries", "/queries", ["at most 0.4", "at most 1.5"]),
    ("20 queries and 20 updates", "/updates", ["", ""]),
];

const ECHO: &str = "echo of 10 MB";
const ECHO_LEN: usize = 10_000_000;

/// A running service.
struct Subject {
    name: String,
    server: Server,
    /// The index of its targets, if it has any.
    target: Option<usize>,
    /// Whether it runs on the host of `--before`, and therefore uses no batches.
    is_before: bool,
}

pub(super) fn measure(project: &Project, subjects: &Subjects, rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    let (folder, postgres) = (build(project, subjects)?, crate::hosts::durable_postgres());
    let (services, mut raw) = (start(subjects, &folder, &postgres)?, json!({}));
    for (what, path, targets) in WORKLOADS {
        eprintln!("Measuring {what}");
        let load = |service: &Subject| {
            let path = match path {
                "/queries" if service.is_before => "/single-queries",
                "/updates" if service.is_before => "/single-updates",
                path => path,
            };
            http::load_with(
                subjects,
                &service.server,
                if path == "/rows/1000" { 2 } else { 16 },
                Request { path, body: "" },
            )
        };
        // The compiler of Node.js needs longer than the usual warm-up.
        load(&services[0])?;
        let loads = in_turns(subjects, &services, load)?;
        for (index, (service, own)) in services.iter().zip(&loads).enumerate() {
            raw[what][&service.name] = http::rounds(own);
            let reach = service.target.map_or("", |index| targets[index]);
            rows.extend((index > 0).then(|| {
                row(
                    format!("{what}: {}", service.name),
                    own,
                    ("Node.js", &loads[0]),
                    reach,
                )
            }));
        }
    }
    raw[ECHO] = measure_echo(subjects, &services, rows)?;
    drop(services);
    raw["hello"] = measure_sdk(subjects, &folder, rows)?;
    Ok(raw)
}

/// Compares an echo by the Rust actors with an echo by axum, which comes before them in `services`.
fn measure_echo(subjects: &Subjects, services: &[Subject], rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    eprintln!("Measuring {ECHO}");
    let (body, mut raw) = (&"x".repeat(ECHO_LEN), json!({}));
    let services = Vec::from_iter(
        services
            .iter()
            .filter(|service| service.name == "axum" || service.name.starts_with("Rust")),
    );
    let request = Request { path: "/echo", body };
    let loads = in_turns(subjects, &services, |service| {
        http::load_with(subjects, &service.server, 1, request)
    })?;
    for (index, (service, own)) in services.iter().zip(&loads).enumerate() {
        raw[&service.name] = http::rounds(own);
        let reach = service.target.map_or("", |_| "at most 3");
        rows.extend((index > 0).then(|| {
            row(
                format!("{ECHO}: {}", service.name),
                own,
                ("axum", &loads[0]),
                reach,
            )
        }));
    }
    Ok(raw)
}

/// Compares a hello on the SDK for Rust, with and without axum, with a hello on wstd alone.
fn measure_sdk(subjects: &Subjects, folder: &Path, rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    const HELLOS: [(&str, &str); 3] = [("on-wstd", ""), ("on-sdk", "at most 1.1"), ("on-axum", "")];
    eprintln!("Measuring the SDK for Rust");
    let (mut servers, mut raw) = (Vec::new(), json!({}));
    for (name, _) in HELLOS {
        let (mut host, address, data) = (measured(&subjects.weft), free_address()?, folder.join(name));
        cache::remove(&data)?;
        host.args(["up", "--http", &address.to_string(), "--data"])
            .arg(data);
        host.arg(folder.join(format!("target/wasm32-wasip2/release/{name}.wasm")));
        servers.push(Server::run(Kind::Weft, &mut host, address)?);
    }
    let request = Request {
        path: "/plain",
        body: "",
    };
    let loads = in_turns(subjects, &servers, |server| {
        http::load_with(subjects, server, 16, request)
    })?;
    for (index, ((name, reach), own)) in HELLOS.into_iter().zip(&loads).enumerate() {
        raw[name] = http::rounds(own);
        rows.extend(
            (index > 0).then(|| row(format!("hello: {name}"), own, ("wstd alone", &loads[0]), reach)),
        );
    }
    Ok(raw)
}

/// Returns the rounds of each service.
fn in_turns<S>(
    subjects: &Subjects,
    services: &[S],
    load: impl Fn(&S) -> anyhow::Result<Load>,
) -> anyhow::Result<Vec<Vec<Load>>> {
    let mut loads = Vec::from_iter(services.iter().map(|_| Vec::new()));
    for _ in 0..subjects.rounds() {
        for (service, loads) in services.iter().zip(&mut loads) {
            loads.push(load(service)?);
        }
    }
    Ok(loads)
}

fn row(what: String, own: &[Load], (name, baseline): (&str, &[Load]), reach: &'static str) -> Row {
    let ratio = median(
        own.iter()
            .zip(baseline)
            .map(|(own, baseline)| own.cpu_us_per_request / baseline.cpu_us_per_request)
            .collect(),
    );
    Row {
        what,
        weft: http::figure(own),
        baseline: format!("{name} {}", http::figure(baseline)),
        ratio: Some(ratio),
        reach,
        met: reach
            .trim_start_matches("at most ")
            .parse()
            .ok()
            .map(|most: f64| ratio <= most),
    }
}

/// Builds the actors in a copy of their folder, and returns that copy.
fn build(project: &Project, subjects: &Subjects) -> anyhow::Result<PathBuf> {
    let (source, folder) = (
        project.root().join("xtask/bench/workloads"),
        subjects.scratch.join("workloads"),
    );
    sh::read(
        BUILD_LIMIT,
        Command::new("cp").arg("-R").arg(&source).arg(&subjects.scratch),
    )?;
    sh::run(
        "Building the Hono actor",
        BUILD_LIMIT,
        Command::new(&subjects.weft).arg("build").current_dir(&folder),
    )?;
    for (feature, file) in [("", "build/rust.wasm"), ("before", "build/rust-before.wasm")] {
        let mut cargo = Command::new("sh");
        cargo.args([
            "-c",
            r#". "$0"; cargo build --release --target wasm32-wasip2 --features "$1""#,
        ]);
        cargo.arg(subjects.guests.join("rust-tools.sh")).arg(feature);
        sh::run(
            "Building the Rust actor",
            BUILD_LIMIT,
            cargo
                .env("CARGO_TARGET_DIR", folder.join("target"))
                .current_dir(source.join("rust")),
        )?;
        fs::copy(
            folder.join("target/wasm32-wasip2/release/workloads.wasm"),
            folder.join(file),
        )?;
    }
    Ok(folder)
}

/// Starts all services. Node.js is the first in the result.
fn start(subjects: &Subjects, folder: &Path, postgres: &Postgres) -> anyhow::Result<Vec<Subject>> {
    let mut services = Vec::new();
    for (weft, is_before) in [(&subjects.weft, false)]
        .into_iter()
        .chain(subjects.before.iter().map(|before| (before, true)))
    {
        for (index, (name, component)) in [("Rust actor", "rust"), ("Hono actor", "api")]
            .into_iter()
            .enumerate()
        {
            let [name, component] = if is_before {
                [format!("{name}, before"), format!("{component}-before")]
            } else {
                [name, component].map(str::to_owned)
            };
            let mut database =
                json!({ "capability": "sql", "backend": "postgres", "config": { "url": postgres.url() } });
            if services.is_empty() {
                database["migrations"] = json!("migrations");
            }
            let actor = json!({ "component": format!("build/{component}.wasm"), "links": { "weft:sql": { "provider": "db" } } });
            let app = json!({ "apiVersion": "weft/v1", "name": "workloads", "actors": { "api": actor }, "providers": { "db": database }, "routes": [{ "actor": "api" }] });
            fs::write(folder.join("served.yaml"), app.to_string())?;
            let (mut host, address, data) = (
                measured(weft),
                free_address()?,
                folder.join(format!("{component}-data")),
            );
            cache::remove(&data)?;
            host.args(["up", "served.yaml", "--http", &address.to_string(), "--data"])
                .arg(data)
                .current_dir(folder);
            services.push(Subject {
                name,
                server: Server::run(Kind::Weft, &mut host, address)?,
                target: (!is_before).then_some(index),
                is_before,
            });
        }
    }
    for (name, program, script) in [
        ("axum", subjects.weft.with_file_name("native-workloads"), None),
        ("Node.js", "node".into(), Some("node.js")),
    ] {
        let (mut command, address) = (measured(program), free_address()?);
        command
            .args(script)
            .args([&address.port().to_string(), &postgres.url()])
            .current_dir(folder);
        services.insert(
            0,
            Subject {
                name: name.to_owned(),
                server: Server::run(Kind::Other(name), &mut command, address)?,
                target: None,
                is_before: false,
            },
        );
    }
    Ok(services)
}
