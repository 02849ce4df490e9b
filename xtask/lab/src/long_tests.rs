//! The ignored tests that parts of `faults`, `soak` and `bench` run. A filter that finds no test fails the part.

use std::path::Path;
use std::process::ExitCode;

use xtask::project::Project;
use xtask::setup::{self, Tool};
use xtask::test;

fn ignored(filters: &[impl AsRef<str>]) -> test::Args {
    test::Args {
        ignored: true,
        filters: filters.iter().map(|filter| filter.as_ref().to_owned()).collect(),
        ..test::Args::default()
    }
}

/// Like [`ignored`], for tests that print figures.
fn printing(filters: &[&str]) -> test::Args {
    test::Args {
        no_capture: true,
        ..ignored(filters)
    }
}

/// Runs the lattice's tests and the controllers' simulations, or the tests that `filters` find, in their long form and with `seeds`
/// seeds for each simulation.
pub(crate) fn faults(project: &Project, seeds: u64, filters: &[String]) -> anyhow::Result<ExitCode> {
    let all = ["weft-lattice", "store::simulation::"].map(str::to_owned);
    let args = test::Args {
        filters: if filters.is_empty() { &all } else { filters }.to_vec(),
        env: vec![
            ("WEFT_SIM_SEEDS", seeds.to_string()),
            ("WEFT_FAULTS_LONG", "1".to_owned()),
        ],
        is_long: true,
        ..test::Args::default()
    };
    test::run(project, &args)
}

/// Runs only the simulations.
pub(crate) fn simulations(project: &Project, seeds: u64) -> anyhow::Result<ExitCode> {
    faults(project, seeds, &["simulation::".to_owned()])
}

/// Runs the long tests of what the console, the commands, the alerts and an OTLP receiver show.
pub(crate) fn signals(project: &Project) -> anyhow::Result<ExitCode> {
    setup::run(project, &[Tool::Collector])?;
    let filters = [
        "console::all_views::",
        "telemetry::collector::",
        "project::telemetry::one_trace",
    ];
    test::run(project, &ignored(&filters))
}

/// Runs the long tests of joins, evictions and renewals.
pub(crate) fn members(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &ignored(&["lattice::members::"]))
}

/// Runs the long tests of durable calls.
pub(crate) fn jobs(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &ignored(&["jobs::across_hosts::"]))
}

/// Runs the long tests of two regions, which print their figures. They also append them to the file `figures`.
pub(crate) fn regions(project: &Project, figures: Option<&Path>) -> anyhow::Result<ExitCode> {
    let args = test::Args {
        env: Vec::from_iter(figures.map(|file| ("WEFT_FIGURES", file.display().to_string()))),
        ..printing(&["lattice::regions::"])
    };
    test::run(project, &args)
}

/// Runs the long form of the model of backends with `count` seeds from `first` on. `names` select backends by the start of their tests'
/// names.
pub(crate) fn backends(
    project: &Project,
    first: u64,
    count: u64,
    names: &[String],
) -> anyhow::Result<ExitCode> {
    let all = [String::new()];
    let names = if names.is_empty() { &all } else { names };
    let filters: Vec<_> = names
        .iter()
        .map(|name| format!("stores::model::{name}"))
        .collect();

    let args = test::Args {
        env: vec![("WEFT_MODEL_SEEDS", format!("{first} {count}"))],
        ..ignored(&filters)
    };
    test::run(project, &args)
}

/// Runs the tests of secured lattices that take minutes or need cosign.
pub(crate) fn access(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(
        project,
        &ignored(&["security::secured::", "security::signatures::"]),
    )
}

/// Runs the long tests of the SDKs for JavaScript and Python, and the suite that all SDKs pass.
pub(crate) fn sdk(project: &Project) -> anyhow::Result<ExitCode> {
    let filters = [
        "project::sdk::",
        "project::reports::",
        "project::sqlalchemy::",
        "project::telemetry::sdk_",
    ];
    test::run(project, &ignored(&filters))
}

/// Compares 10,000 exchanges on one host and on two, and makes sparse calls for 15 minutes.
pub(crate) fn mesh(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(
        project,
        &ignored(&["calls::comparison::ten_thousand", "calls::timeouts::"]),
    )
}

/// Builds the last release, and runs its hosts beside hosts of this build.
pub(crate) fn releases(project: &Project) -> anyhow::Result<ExitCode> {
    setup::run(project, &[Tool::Releases])?;
    test::run(project, &ignored(&["::released_host_"]))
}

/// Lets an app exhaust each shared budget, and prints the latency of a second app.
pub(crate) fn neighbours(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &printing(&["isolation::neighbours::"]))
}

/// Runs the long tests of the SDKs for C++ and Zig, and of the templates for providers.
pub(crate) fn languages(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(
        project,
        &ignored(&[
            "project::languages::",
            "project::conformance::languages::",
            "project::providers::",
        ]),
    )
}

/// Takes the example of two teams through each change of their interface.
pub(crate) fn teams(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &printing(&["interfaces::example"]))
}

/// Builds the example Conduit, and tests it on both databases, in a browser and in replays.
pub(crate) fn conduit(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &ignored(&["web::conduit", "replay::conduit"]))
}

/// Runs all pairs of a route's options in a browser.
pub(crate) fn pairs(project: &Project) -> anyhow::Result<ExitCode> {
    test::run(project, &ignored(&["web::all_pairs"]))
}
