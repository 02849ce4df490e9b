//! Checks that take longer than tests may: overload for a minute, mixed load for ten, a container without free memory,
//! fuzzing, simulations with thousands of seeds, and the templates of `weft new`.
//!
//! Most parts start a host and put load on it from a separate process (`xtask/load`). Each part returns findings, which
//! are figures with their targets. To add a part, add a variant of [`Part`], a module with `run`, and a line in
//! [`run`]. `xtask/bench/README.md` has the method.

#![expect(clippy::print_stdout, reason = "the table is this command's result")]

mod foreign;
mod fuzz;
mod host;
mod memory;
mod mixed;
mod overload;
mod scripts;
mod templates;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use crate::long_tests;
use anyhow::Context as _;
use clap::ValueEnum as _;
use serde_json::{Value, json};
use xtask::project::{Profile, Project};
use xtask::{actors, sh};

/// How much longer than its given duration a load generator may take.
const LOAD_SLACK: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only this part
    #[arg(long, value_enum)]
    only: Option<Part>,
    /// Minutes of mixed load, and of fuzzing; the published figures come from a run of ten minutes
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// Seconds of overload
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of seeds for each simulation; the slowest simulations run every tenth seed
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Use `weft` and `weft-load` in this folder instead of building them
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// A host in a container whose guests want more memory than it has; needs root, for a cgroup
    Memory,
    /// Ten times the requests that an actor can serve
    Overload,
    /// All kinds of load at once, including attacks
    Mixed,
    /// Readers of untrusted input, given random bytes
    Fuzz,
    /// Simulated lattices and controllers with faults, for thousands of seeds
    Simulation,
    /// A new project in each language, from an empty folder to two actors and a test; the example for Next.js
    Templates,
    /// Actors in Go, C, C++, Zig and AssemblyScript, and the examples `polyglot` and `search`
    Languages,
    /// The same service as an actor and as a container; needs root, for runc
    Containers,
    /// The same components on x86-64, arm64 and riscv64; needs qemu-user and the C compilers of the other architectures
    Architectures,
    /// The SDKs for JavaScript and Python, and 45 packages; writes the table of packages in the docs
    Sdk,
    /// The example Conduit on both databases and in two browsers, and 1,000 replays of it and of the shop
    Conduit,
    /// All pairs of a route's options in a browser: at rest, through a second host and during a rollout
    Pairs,
    /// The example of two teams that change their interface under load
    Teams,
    /// Components built with the SDKs of Spin, wasmCloud and others; writes their table in the docs
    Foreign,
    /// A call of over two minutes in a secured lattice, and signatures; needs cosign 2.6 or later
    Access,
    /// 10,000 exchanges on one host and on two, and sparse slow calls for 15 minutes
    Mesh,
    /// An app that exhausts each shared budget in turn, beside a second app; prints the latency of that app
    Neighbours,
    /// Hosts of the last two releases beside hosts of this build; compiles those releases once
    Releases,
}

/// The programs and folders that the parts use.
struct Subjects {
    weft: PathBuf,
    load: PathBuf,
    guests: PathBuf,
    shop: PathBuf,
    scratch: PathBuf,
}

/// One figure, and whether it meets its target.
struct Finding {
    what: String,
    figure: String,
    reach: String,
    met: bool,
}

impl Finding {
    fn new(what: &str, figure: impl Into<String>, reach: impl Into<String>, met: bool) -> Self {
        Self {
            what: what.to_owned(),
            figure: figure.into(),
            reach: reach.into(),
            met,
        }
    }
}

/// Runs the selected parts. Returns a failure if a figure misses its target.
pub(crate) fn run(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    let budget = Duration::from_secs(args.minutes.saturating_mul(60));
    match args.only {
        Some(Part::Fuzz) => {
            fuzz::run(project, budget)?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(Part::Foreign) => return Ok(ExitCode::from(u8::from(!foreign::run(project)?.met))),
        Some(Part::Sdk) => return long_tests::sdk(project),
        Some(Part::Conduit) => return long_tests::conduit(project),
        Some(Part::Pairs) => return long_tests::pairs(project),
        Some(Part::Teams) => return long_tests::teams(project),
        Some(Part::Access) => return long_tests::access(project),
        Some(Part::Mesh) => return long_tests::mesh(project),
        Some(Part::Neighbours) => return long_tests::neighbours(project),
        Some(Part::Releases) => return long_tests::releases(project),
        Some(Part::Simulation) => return long_tests::simulations(project, args.seeds),
        Some(
            Part::Overload
            | Part::Mixed
            | Part::Memory
            | Part::Templates
            | Part::Languages
            | Part::Containers
            | Part::Architectures,
        )
        | None => {}
    }

    let subjects = prepare(project, args)?;
    let mut findings = Vec::new();
    for part in Part::value_variants() {
        if args.only.is_some_and(|only| only != *part) {
            continue;
        }
        findings.extend(run_part(project, args, &subjects, *part, budget)?);
    }

    print_table(&findings);
    write_result(&subjects, &findings)?;

    let missed: Vec<_> = findings.iter().filter(|finding| !finding.met).collect();
    for Finding {
        what, figure, reach, ..
    } in &missed
    {
        eprintln!("missed: {what}: {figure}, wanted {reach}");
    }

    Ok(if missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs one part and returns its findings.
fn run_part(
    project: &Project,
    args: &Args,
    subjects: &Subjects,
    part: Part,
    fuzz_budget: Duration,
) -> anyhow::Result<Vec<Finding>> {
    let failed = |what: &str, error: anyhow::Error, reach: &str| {
        vec![Finding::new(what, format!("{error:#}"), reach, false)]
    };
    let tested = |what: &str, figure: &str, reach: &str, code: ExitCode| {
        vec![Finding::new(what, figure, reach, code == ExitCode::SUCCESS)]
    };

    Ok(match part {
        Part::Overload => overload::run(subjects, args.seconds)?,
        Part::Mixed => mixed::run(subjects, args.minutes)?,
        Part::Templates => templates::run(project, subjects)?,
        Part::Languages => scripts::languages(project, subjects)?,
        Part::Foreign => vec![foreign::run(project)?],
        Part::Fuzz => {
            fuzz::run(project, fuzz_budget)?;
            vec![Finding::new("fuzz targets", "no crash", "no crash", true)]
        }

        // If these parts lack the permissions that they need, the other parts still run.
        Part::Memory => memory::run(subjects).unwrap_or_else(|error| failed("memory", error, "run as root")),
        Part::Containers => scripts::containers(project, subjects)
            .unwrap_or_else(|error| failed("containers", error, "run as root")),
        // A machine without the cross compilers can still run the other parts.
        Part::Architectures => scripts::architectures(project, subjects)
            .unwrap_or_else(|error| failed("architectures", error, "works")),

        Part::Sdk => {
            let code = long_tests::sdk(project)?;
            tested("SDKs and packages", "1 test", "it passes", code)
        }
        Part::Conduit => tested("Conduit", "2 tests", "both pass", long_tests::conduit(project)?),
        Part::Pairs => {
            let code = long_tests::pairs(project)?;
            tested("pairs of route options", "1 test", "it passes", code)
        }
        Part::Teams => tested("Two teams", "1 test", "passes", long_tests::teams(project)?),
        Part::Mesh => {
            let code = long_tests::mesh(project)?;
            tested("calls between hosts", "2 tests", "both pass", code)
        }
        Part::Neighbours => {
            let code = long_tests::neighbours(project)?;
            tested("a second app beside a greedy one", "1 test", "it passes", code)
        }
        Part::Releases => {
            let code = long_tests::releases(project)?;
            tested("released hosts in a lattice", "2 tests", "all pass", code)
        }
        Part::Access => {
            let code = long_tests::access(project)?;
            tested("long call and signatures", "2 tests", "both pass", code)
        }
        Part::Simulation => {
            let code = long_tests::simulations(project, args.seeds)?;
            let figure = format!("{} seeds each", args.seeds);
            tested("simulations", &figure, "all hold", code)
        }
    })
}

/// Prints each finding as a row of a table.
fn print_table(findings: &[Finding]) {
    println!("\n{:<52} {:>34}  reach", "what", "figure");
    for Finding {
        what,
        figure,
        reach,
        met,
    } in findings
    {
        let met = if *met { "met" } else { "MISSED" };
        println!("{what:<52} {figure:>34}  {met}: {reach}");
    }
}

/// Writes the findings to `result.json` in the scratch folder, and prints the path of that file.
fn write_result(subjects: &Subjects, findings: &[Finding]) -> anyhow::Result<()> {
    let to_json = |finding: &Finding| json!({ "what": finding.what, "figure": finding.figure, "reach": finding.reach, "met": finding.met });
    let result: Vec<_> = findings.iter().map(to_json).collect();

    let file = subjects.scratch.join("result.json");
    fs::write(&file, format!("{:#}\n", Value::from(result)))
        .with_context(|| format!("failed to write {}", file.display()))?;
    println!("\nwritten to {}", file.display());

    Ok(())
}

fn prepare(project: &Project, args: &Args) -> anyhow::Result<Subjects> {
    let programs = match &args.programs {
        Some(folder) => std::path::absolute(folder)?,
        None => {
            let mut guests = vec![
                "hello",
                "hello-async",
                "echo",
                "kv",
                "sql",
                "caller",
                "callee",
                "fault",
                "hostile",
                "large-image",
                "pricing-sale",
            ];
            guests.extend(actors::SHOP);
            actors::run(project, &guests)?;
            project.release(Profile::Release, &["weft", "weft-load"])?
        }
    };

    let scratch = project.root().join("target/soak");
    fs::create_dir_all(&scratch)?;
    Ok(Subjects {
        weft: programs.join("weft"),
        load: programs.join("weft-load"),
        guests: project.guests(),
        shop: project.shop(),
        scratch,
    })
}

impl Subjects {
    /// Writes a manifest to the scratch folder, with the path of the guests filled in.
    fn manifest(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let file = self.scratch.join(name);
        fs::write(&file, text.replace("GUESTS", &self.guests.display().to_string()))?;
        Ok(file)
    }

    /// Runs a load generator and returns its result.
    fn load(&self, duration: Duration, args: &[&str]) -> anyhow::Result<Value> {
        let mut load = Command::new(&self.load);
        let text = sh::read(duration + LOAD_SLACK, load.args(args))?;
        serde_json::from_str(&text).context("failed to read what weft-load found")
    }
}
