//! The project's development commands, run as `cargo xtask COMMAND`.

use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Parser, Subcommand};
use xtask::project::Project;
use xtask::suite::Suite;
use xtask::{actors, check, dashboards, docs, outdated, package, setup, test, up};

#[derive(Parser)]
#[command(bin_name = "cargo xtask", about = "Development commands for Weft")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install missing tools into the cache folder
    ///
    /// The folder is $WEFT_CACHE_DIR, else $XDG_CACHE_HOME/weft, else ~/.cache/weft. Installed tools are not fetched
    /// again, and an interrupted run can be repeated.
    Setup {
        /// The tools; those of the default suite of tests if none is named
        #[arg(value_enum)]
        tools: Vec<setup::Tool>,
    },
    /// Build the guests, into target/guests/NAME.wasm
    ///
    /// A guest is built again only if its sources or its tools changed. Tools that are missing are set up first.
    Actors {
        /// The guests to build; all if none is named
        names: Vec<String>,
    },
    /// Build weft and the shop, an app of six actors, and start a host that serves it
    ///
    /// No server is needed. The host stores its data in the folder `.weft`, so orders survive a restart.
    Up {
        /// Build as for production, which takes longer. This option must come first
        #[arg(long)]
        release: bool,
        /// Passed on to `weft up`; manifests (.yaml) and components (.wasm) among them take the place of the shop.
        /// `--hosts N` alone starts a nats-server and N hosts, and spreads the shop over them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Check format, lints and dependencies, as continuous integration does
    Check {
        /// Check instead that weft compiles for macOS
        #[arg(long)]
        macos: bool,
        /// Check instead that no direct dependency is behind its latest release without a reason
        #[arg(long, conflicts_with = "macos")]
        outdated: bool,
    },
    /// Run the default suite of tests, or others
    ///
    /// Tools and guests that are missing are set up first. cargo-nextest runs the tests. Without it, the default suite uses `cargo test`.
    Test(test::Args),
    /// Run the tests of the lattice for longer, then cause failures of real hosts and see what is lost
    Faults(LabArgs),
    /// Measure weft against its baselines
    Bench(LabArgs),
    /// Put load on a host for minutes, and check that it releases all resources
    Soak(LabArgs),
    /// Write the Grafana dashboards in observability/dashboards from their panels
    Dashboards,
    /// Build the manual as a searchable site, in target/docs/site
    Docs,
    /// Make a tar.gz, a .deb, a Python wheel and an npm package, with checksums, in target/package
    Package(package::Args),
}

/// The arguments of a command of `xtask/lab`, which parses them and prints their help.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct LabArgs {
    /// `--help` lists the options
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    let project = Project::find()?;
    match command {
        Command::Setup { tools } if tools.is_empty() => setup::run(&project, &Suite::Default.tools())?,
        Command::Setup { tools } => setup::run(&project, &tools)?,
        Command::Actors { names } => actors::run(&project, &names)?,
        Command::Up { release, args } => return up::run(&project, release, &args),
        Command::Check { macos: true, .. } => return check::macos(&project),
        Command::Check { outdated: true, .. } => return outdated::run(&project),
        Command::Check { .. } => return check::run(&project),
        Command::Test(args) => return test::run(&project, &args),
        Command::Faults(args) => return Err(start_lab(&project, "faults", &args)),
        Command::Bench(args) => return Err(start_lab(&project, "bench", &args)),
        Command::Dashboards => dashboards::run(&project)?,
        Command::Docs => docs::run(&project)?,
        Command::Package(args) => package::run(&project, &args)?,
        Command::Soak(args) => return Err(start_lab(&project, "soak", &args)),
    }
    Ok(ExitCode::SUCCESS)
}

/// Replaces this process by a command of `xtask/lab`, which cargo compiles first. Returns only if that fails.
fn start_lab(project: &Project, command: &str, lab: &LabArgs) -> anyhow::Error {
    let mut cargo = project.cargo();
    cargo.args([
        "run",
        "--profile",
        "xtask",
        "--package",
        "weft-lab",
        "--",
        command,
    ]);
    anyhow!(cargo.args(&lab.args).exec()).context("failed to start cargo")
}
