//! The project's development commands, run as `cargo xtask COMMAND`.
//!
//! `setup` installs tools that the machine lacks into a cache folder and changes nothing in the system. The other
//! commands call the parts of it that they need, so each works on a fresh machine. Start reading at `setup.rs` for the
//! tools, at `actors.rs` for the guests.

mod actors;
mod bench;
#[cfg(test)]
mod borders;
mod cache;
mod dashboards;
mod docs;
mod faults;
mod hosts;
mod lint;
mod package;
mod project;
mod setup;
mod sh;
mod soak;
mod test;
mod up;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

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
        #[arg(value_enum, default_value = "guests")]
        what: Vec<setup::What>,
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
    },
    /// Build the guests and run all tests
    Test {
        /// Arguments for the test runner, which is cargo-nextest if it is installed, and otherwise `cargo test`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the tests of the lattice for longer, then cause failures of real hosts and see what is lost
    Faults(faults::Args),
    /// Measure weft against its baselines
    Bench(bench::Args),
    /// Put load on a host for minutes, and check that it releases all resources
    Soak(soak::Args),
    /// Write the Grafana dashboards in observability/dashboards from their panels
    Dashboards,
    /// Build the manual as a searchable site, in target/docs/site
    Docs,
    /// Make a tar.gz, a .deb, a Python wheel and an npm package, with checksums, in target/package
    Package(package::Args),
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
    let project = project::Project::find()?;
    match command {
        Command::Setup { what } => setup::run(&project, &what)?,
        Command::Actors { names } => actors::run(&project, &names)?,
        Command::Up { release, args } => return up::run(&project, release, &args),
        Command::Check { macos: false } => return test::check(&project),
        Command::Check { macos: true } => return test::check_macos(&project),
        Command::Test { args } => return test::run(&project, &args),
        Command::Faults(args) => return faults::run(&project, &args),
        Command::Bench(args) => bench::run(&project, &args)?,
        Command::Dashboards => dashboards::run(&project)?,
        Command::Docs => docs::run(&project)?,
        Command::Package(args) => package::run(&project, &args)?,
        Command::Soak(args) => return soak::run(&project, &args),
    }
    Ok(ExitCode::SUCCESS)
}
