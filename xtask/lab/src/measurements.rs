//! Measures weft and its baselines in the same run.
//!
//! Because machines are noisy, each server runs alone with its load generator, the servers alternate, and the result is
//! the median of the ratios of adjacent runs. `xtask/bench/README.md` has the method. The table is printed to
//! stdout, and is also written as JSON to `target/bench/result.json`.

#![expect(clippy::print_stdout, reason = "the table is this command's result")]

mod commits;
mod compile;
mod compute;
mod copy;
mod density;
mod growth;
mod handler;
mod hostile;
mod http;
mod in_process;
mod instructions;
mod interpreters;
mod jobs;
mod lattice;
mod mysql;
mod overload;
mod peers;
mod placement;
mod probe;
mod process;
mod record;
mod regions;
mod saves;
mod scale;
mod shop;
mod telemetry;
mod types;
mod wasi_0_3;
mod web;
mod workloads;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::ValueEnum as _;
use serde_json::{Value, json};
use xtask::cache::Cache;
use xtask::project::{Profile, Project};
use xtask::setup::Tool;
use xtask::{actors, setup};

const ROUNDS: usize = 7;
const ROUNDS_QUICK: usize = 3;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Measure for one second in three rounds instead of seven: shows that it works, but gives no reliable figures
    #[arg(long)]
    quick: bool,
    /// Run only these parts, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// The profile that the programs are built with
    #[arg(long, value_enum, default_value = "dist")]
    profile: Profile,
    /// Use the programs in this folder instead of building them
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// Another build's `weft`, which the parts `http`, `peers`, `record`, `commits`, `density`, `saves`, `scale`, `types`, `workloads` and `telemetry` measure beside this one
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Invocations in process
    Invocation,
    /// Calls from one actor to another, of 16 bytes to a megabyte
    Calls,
    /// Calls with equal and with converted types, against the build of `--before`
    Types,
    /// Reads of redb and SQLite by an actor
    Capabilities,
    /// Reads of a 64 MiB object from an S3 server by an actor
    Objects,
    /// Redis and Postgres operations by an actor, compared with bare clients
    Servers,
    /// HTTP hello at 1, 32 and 128 connections
    Http,
    /// HTTP hello of WASI 0.3, with restored, reused and shared instances
    #[value(name = "wasi-0.3")]
    Wasi0_3,
    /// HTTP hello against the newest wasmtime, also with reused instances, and the p99 at half the capacity
    Peers,
    /// A handler with JSON, key-value reads and a call of another actor
    Handler,
    /// The cost of recording that handler
    Record,
    /// The templates for JavaScript and Python against workerd, Node and uvicorn, and the time from a save to its answer
    Interpreters,
    /// The processor time of a save in TypeScript and in Python, against the build of `--before`
    Saves,
    /// Durable calls on Postgres, compared with Graphile Worker
    Jobs,
    /// `weft deploy --copy` of ten million rows and of a million keys, against a hundredth of that data. It runs only if it is named
    Copy,
    /// Static files against nginx, WebSockets against Pushpin, and Conduit against Node
    Web,
    /// New projects in Rust, JavaScript and Python with 31 routes, against Node.js
    Workloads,
    /// Thumbnails and text classification, compared with native code
    Compute,
    /// Where the instructions and the time of an HTTP hello go
    Instructions,
    /// How the cost grows with ten times the body size, manifest size, routes, actors or hosts
    Growth,
    /// One deploy beside 10,000 actors, against one deploy beside 500 actors
    Deploy,
    /// HTTP hello without spans, with spans in memory, and with 1 % and all of them exported
    Telemetry,
    /// Startup time and memory
    Process,
    /// The shop's memory, idle and after load
    Shop,
    /// Ten thousand deployed actors, and instances in flight. With `--before`, also the cost of an app in each language
    Density,
    /// A thousand TypeScript apps on one host, against a hundred processes of Node.js. It runs only if it is named
    Thousand,
    /// An actor's latency while another actor attacks the host
    Hostile,
    /// The requests that an actor which computes serves in time, at three times its capacity
    Overload,
    /// An actor's latency while 200 components are compiled
    Compile,
    /// Calls, requests and bodies that go to another host, and calls between two Node.js services
    Lattice,
    /// Commits to the control store, with one controller and with three
    Commits,
    /// The planner, and the distribution of a new component to ten hosts
    Placement,
    /// What a deploy costs the other hosts, among 10 and 50 hosts and beside 50 and 1,000 apps. It runs only if it is named
    Scale,
    /// One query through the example `mysql`, beside the backend `postgres` and Node.js. It runs only if it is named
    Mysql,
    /// Deploys, commits, calls and outages with 30 hosts in three distant regions
    Regions,
}

impl Part {
    /// Whether the program `weft-bench` measures this part, without a server.
    fn in_process(self) -> bool {
        matches!(
            self,
            Self::Invocation | Self::Calls | Self::Capabilities | Self::Servers | Self::Objects
        )
    }

    /// The servers that this part starts.
    fn servers(self) -> &'static [Tool] {
        match self {
            Self::Lattice => &[Tool::Nats, Tool::Node],
            Self::Commits | Self::Regions | Self::Growth | Self::Placement | Self::Scale | Self::Density => {
                &[Tool::Nats]
            }
            Self::Servers | Self::Copy => &[Tool::Postgres, Tool::Redis],
            Self::Jobs | Self::Web | Self::Workloads => &[Tool::Postgres],
            Self::Objects => &[Tool::S3],
            Self::Mysql => &[Tool::Node, Tool::Postgres, Tool::Mysql],
            _ => &[],
        }
    }

    /// Whether this part needs `wasmtime` as its baseline.
    fn beside_wasmtime(self) -> bool {
        matches!(self, Self::Http | Self::Wasi0_3 | Self::Process | Self::Shop)
    }
}

/// The programs that are measured or measure, and the folders that they use.
struct Subjects {
    weft: PathBuf,
    native: PathBuf,
    in_process: PathBuf,
    /// The program that measures calls between two native processes.
    calls: PathBuf,
    /// The `weft` of another build.
    before: Option<PathBuf>,
    tools: Tools,
    wrk: PathBuf,
    guests: PathBuf,
    shop: PathBuf,
    scratch: PathBuf,
    quick: bool,
}

/// Third-party tools. An optional tool is set up only if a selected part needs it.
struct Tools {
    /// The baseline: the `wasmtime` command with the same engine version as weft.
    wasmtime: Option<PathBuf>,
    /// The newest release of the `wasmtime` command.
    newest_wasmtime: Option<PathBuf>,
    wac: Option<PathBuf>,
    /// The folder into which valgrind is unpacked.
    valgrind: Option<PathBuf>,
}

/// A program that is measured, with an environment that holds only what programs need to find their files. Other variables
/// change the results: with `RUST_BACKTRACE=1`, `wasmtime serve` is a sixth slower.
fn measured(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let kept = ["PATH", "HOME", "TMPDIR", "XDG_CACHE_HOME"].map(|name| Some((name, std::env::var_os(name)?)));
    let mut command = Command::new(program);
    command.env_clear().envs(kept.into_iter().flatten());
    command
}

impl Subjects {
    /// `weft up` for a component or a manifest, with a data folder of this name.
    fn up(&self, file: &Path, address: SocketAddr, data: &str) -> Command {
        let mut command = measured(&self.weft);
        command
            .arg("up")
            .arg(file)
            .args(["--http", &address.to_string(), "--data"]);
        command.arg(self.scratch.join(data));
        command
    }

    fn rounds(&self) -> usize {
        if self.quick { ROUNDS_QUICK } else { ROUNDS }
    }

    fn guest(&self, name: &str) -> PathBuf {
        self.guests.join(format!("{name}.wasm"))
    }

    /// The path of the manifest with an attacker and another actor.
    fn arena(&self) -> PathBuf {
        self.scratch.join("arena.yaml")
    }
}

/// One row of the table.
#[derive(Default)]
struct Row {
    what: String,
    /// Weft's figure with its unit.
    weft: String,
    /// The baseline's name and figure.
    baseline: String,
    ratio: Option<f64>,
    /// The target that the figure should meet, in words.
    reach: &'static str,
    met: Option<bool>,
}

pub(crate) fn run(project: &Project, args: &Args) -> anyhow::Result<()> {
    let is_usual = |part: &Part| {
        !matches!(part, Part::Copy | Part::Thousand | Part::Scale | Part::Mysql)
            && (!matches!(part, Part::Saves | Part::Types) || args.before.is_some())
    };
    let wanted = |part: &Part| args.only.is_empty() && is_usual(part) || args.only.contains(part);
    let parts: Vec<_> = Part::value_variants().iter().copied().filter(wanted).collect();
    let subjects = prepare(project, &parts, args)?;

    let mut rows = Vec::new();
    let mut raw = serde_json::Map::new();
    for part in parts {
        let result = match part {
            Part::Invocation => in_process::invocation(&subjects, &mut rows),
            Part::Saves => saves::measure(&subjects, &mut rows),
            Part::Calls => in_process::calls(&subjects, &mut rows),
            Part::Capabilities => in_process::capabilities(&subjects, &mut rows),
            Part::Servers => in_process::servers(&subjects, &mut rows),
            Part::Objects => in_process::objects(&subjects, &mut rows),
            Part::Http => http::measure(&subjects, &mut rows),
            Part::Wasi0_3 => wasi_0_3::measure(&subjects, &mut rows),
            Part::Peers => peers::measure(&subjects, &mut rows),
            Part::Handler => handler::measure(&subjects, &mut rows),
            Part::Record => record::measure(&subjects, &mut rows),
            Part::Interpreters => interpreters::measure(project, &subjects, &mut rows),
            Part::Jobs => jobs::measure(project, &subjects, &mut rows),
            Part::Types => types::measure(&subjects, &mut rows),
            Part::Copy => copy::measure(&subjects, &mut rows),
            Part::Web => web::measure(project, &subjects, &mut rows),
            Part::Workloads => workloads::measure(project, &subjects, &mut rows),
            Part::Compute => compute::measure(project, &subjects, &mut rows),
            Part::Instructions => instructions::measure(&subjects, &mut rows),
            Part::Growth => growth::measure(&subjects, &mut rows),
            Part::Deploy => growth::one_deploy(&subjects, &mut rows),
            Part::Telemetry => telemetry::measure(&subjects, &mut rows),
            Part::Process => process::measure(&subjects, &mut rows),
            Part::Shop => shop::measure(&subjects, &mut rows),
            Part::Density => density::measure(&subjects, &mut rows),
            Part::Thousand => density::thousand::measure(project, &subjects, &mut rows),
            Part::Hostile => hostile::measure(&subjects, &mut rows),
            Part::Overload => overload::measure(&subjects, &mut rows),
            Part::Compile => compile::measure(&subjects, &mut rows),
            Part::Lattice => lattice::measure(project, &subjects, &mut rows),
            Part::Commits => commits::measure(&subjects, &mut rows),
            Part::Regions => regions::measure(project, &subjects, &mut rows),
            Part::Mysql => mysql::measure(project, &subjects, &mut rows),
            Part::Scale => scale::measure(&subjects, &mut rows),
            Part::Placement => placement::measure(&subjects, &mut rows),
        };
        let name = part.to_possible_value().map(|value| value.get_name().to_owned());
        raw.insert(name.unwrap_or_default(), result?);
    }

    print_table(&rows);
    let file = project.root().join("target/bench/result.json");
    let result = json!({ "rows": rows.iter().map(Row::to_json).collect::<Vec<_>>(), "raw": raw });
    fs::write(&file, format!("{result:#}\n"))
        .with_context(|| format!("failed to write {}", file.display()))?;
    println!("\nwritten to {}", file.display());
    Ok(())
}

fn prepare(project: &Project, parts: &[Part], args: &Args) -> anyhow::Result<Subjects> {
    setup::run(project, parts.iter().flat_map(|part| part.servers()))?;

    let (tools, wrk) = {
        let cache = Cache::open()?;
        let beside_wasmtime = parts.iter().any(|part| part.beside_wasmtime());
        let tool = |is_needed: bool, ensure: fn(&Cache) -> anyhow::Result<PathBuf>| {
            is_needed.then(|| ensure(&cache)).transpose()
        };
        let tools = Tools {
            wasmtime: tool(beside_wasmtime, setup::bench::wasmtime)?,
            newest_wasmtime: tool(
                [
                    Part::Http,
                    Part::Peers,
                    Part::Handler,
                    Part::Compute,
                    Part::Process,
                ]
                .iter()
                .any(|part| parts.contains(part)),
                setup::bench::newest_wasmtime,
            )?,
            wac: tool(parts.contains(&Part::Handler), setup::bench::wac)?,
            valgrind: tool(parts.contains(&Part::Instructions), setup::bench::valgrind)?,
        };
        (tools, setup::bench::wrk(&cache)?)
    };

    let mut guests = vec![
        "hello",
        "hello-async",
        "hostile",
        "scripted",
        "reply",
        "bench",
        "bench-objects",
        "bench-quote",
        "callee",
        "caller",
        "config",
        "echo",
        "fault",
        "kv",
        "logger",
        "pusher",
        "resilient",
        "sql",
    ];
    guests.extend(actors::SHOP);
    actors::run(project, &guests)?;

    let programs = match &args.programs {
        Some(folder) => std::path::absolute(folder)?,
        None => build(project, args.profile, parts)?,
    };

    let scratch = project.root().join("target/bench");
    fs::create_dir_all(&scratch)?;
    Ok(Subjects {
        weft: programs.join("weft"),
        native: programs.join("native-hello"),
        in_process: programs.join("weft-bench"),
        calls: programs.join("lattice-calls"),
        before: args.before.as_ref().map(std::path::absolute).transpose()?,
        tools,
        wrk,
        guests: project.guests(),
        shop: project.shop(),
        scratch,
        quick: args.quick,
    })
}

/// Builds only the programs that these parts need, because linking takes minutes. Returns their folder.
fn build(project: &Project, profile: Profile, parts: &[Part]) -> anyhow::Result<PathBuf> {
    let mut programs = vec!["weft"];
    if parts
        .iter()
        .any(|part| matches!(part, Part::Http | Part::Peers | Part::Process))
    {
        programs.push("native-hello");
    }
    if parts
        .iter()
        .any(|part| part.in_process() || matches!(part, Part::Density | Part::Placement))
    {
        programs.push("weft-bench");
    }
    if parts.contains(&Part::Peers) {
        programs.push("weft-load");
    }
    if parts.contains(&Part::Lattice) {
        programs.push("lattice-calls");
    }
    project.release(profile, &programs)
}

impl Row {
    fn to_json(&self) -> Value {
        json!({
            "what": self.what,
            "weft": self.weft,
            "yardstick": self.baseline,
            "ratio": self.ratio,
            "reach": self.reach,
            "met": self.met,
        })
    }
}

fn print_table(rows: &[Row]) {
    println!(
        "\n{:<56} {:>26} {:>54} {:>7}  reach",
        "what", "weft", "baseline", "ratio"
    );
    for row in rows {
        let ratio = row.ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
        let met = match row.met {
            Some(true) => "met: ",
            Some(false) => "MISSED: ",
            None => "",
        };
        println!(
            "{:<56} {:>26} {:>54} {ratio:>7}  {met}{}",
            row.what, row.weft, row.baseline, row.reach
        );
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_programs_do_not_inherit_the_environment() {
        let output = measured("env").output().unwrap();
        let seen = String::from_utf8(output.stdout).unwrap();
        // Cargo gives each test this variable.
        assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
        assert!(
            seen.contains("PATH=") && !seen.contains("CARGO_MANIFEST_DIR"),
            "{seen}"
        );
    }
}
