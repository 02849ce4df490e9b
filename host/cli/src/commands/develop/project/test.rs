//! `weft test`: runs a command against a temporary host, whose data is in a temporary folder.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use weft_api::{Changed, PutFault, ops};
use weft_compose::injection::DURATION_MAX;
use weft_project::app::files;
use weft_project::app::source::RegistrySettings;
use weft_project::build::build_all;
use weft_project::build_lock::BuildLock;
use weft_project::process::{Process, catch_signals};
use weft_project::runners::{self, Plan};
use weft_project::sdk;
use weft_project::sources::Scanner;

use super::databases::Databases;
use super::fakes::FakeArgs;
use super::host::{LocalHost, read_env};
use super::{Project, ProjectArgs};
use crate::app_args::OverrideArgs;
use crate::commands::develop::replay;
use crate::commands::operate::fault::Effect;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft test\n  weft test -- pytest -k orders\n  weft test --fake pricing=tests/pricing.wave --fake key-value=tests/carts.json\n  weft test --fault api wasi:keyvalue --fail 20% --delay 50ms\n\n\
        Builds the project, serves it on a free port, and runs the test command. WEFT_URL contains the\n\
        app's address, and WEFT_DATA points other `weft` commands at the test host. The exit code is the\n\
        exit code of the test command.\n\n\
        A provider on Postgres gets an empty database on the server in WEFT_TEST_POSTGRES, or else on a\n\
        temporary server if Postgres is installed.\n\n\
        The command first replays the recordings that `weft replay --save` has written to tests/."
)]
pub(crate) struct Test {
    /// Command that runs the tests; by default each of `cargo test --workspace`, `npm test`, `pytest`,
    /// `go test ./...` and the scripts tests/*_test.sh for which the project has tests.
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    fakes: FakeArgs,
    /// Inject a fault into the calls of an actor through an interface, as `weft fault` does, while the tests run.
    #[arg(long, num_args = 2, value_names = ["ACTOR", "INTERFACE"])]
    fault: Vec<String>,
    #[command(flatten)]
    effect: Effect,
    /// With --fault: how long the fault lasts. Default: until the tests end.
    #[arg(long = "for", value_name = "DURATION", value_parser = crate::args::duration, requires = "fault")]
    duration: Option<Duration>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    overrides: OverrideArgs,
}

pub(super) fn run(test: &Test, output: Output) -> Result<ExitCode, Failure> {
    let project = test.project.find()?;
    let started = Instant::now();
    let recordings = replay::saved_in(&project.path("tests"));
    if plan(&project, &test.command)?.commands.is_empty() && recordings.is_empty() {
        return Err(Failure::text(
            Exit::Usage,
            "no tests were found: pass the test command, as in `weft test -- ./check.sh`",
        ));
    }
    let faults = faults(test)?;
    catch_signals()?;
    let lock = BuildLock::acquire(&project)?;
    let (mut manifest, text) = test.overrides.get().apply(&project.manifest)?;
    let fakes = test.fakes.of(&manifest);
    // The host is declared later, so it stops before its databases are dropped.
    let mut databases = Databases::new(&project);
    fakes.isolate(&mut manifest, &mut databases)?;
    let mut scanner = Scanner::new(&project);
    build_all(&project, &lock, &manifest, &mut scanner, false)?;

    // The commands for Python depend on the modules that the build has generated.
    let Plan { commands, uncovered } = plan(&project, &test.command)?;
    let replayed = if recordings.is_empty() || replay(test, &project, &lock, &recordings, output)? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };
    if commands.is_empty() {
        warn_of(&uncovered);
        return Ok(replayed);
    }
    // The tests need the crate even if fakes have replaced all actors in Rust.
    sdk::update_rust(&project)?;
    let deployment = fakes.deployment(&project, manifest.clone(), &text, &mut scanner.components)?;
    drop((lock, scanner));

    let data = tempfile::Builder::new()
        .prefix("weft-test-")
        .tempdir()
        .map_err(Failure::io("write to", &env::temp_dir()))?;
    let mut host = LocalHost::start(
        &project,
        "test",
        Some(&manifest),
        data.path(),
        ([127, 0, 0, 1], 0).into(),
    )?;
    host.deploy(&project, deployment, &text, output)?;
    fakes.fill_stores(&host.client, &manifest)?;
    for fault in &faults {
        let _: Changed = host.client.send(&ops::PUT_FAULT.body(fault))?;
    }
    print_stderr(&format!(
        "testing {} (ready after {} ms)",
        host.url,
        started.elapsed().as_millis()
    ));

    let mut failed = None;
    let has_several = commands.len() > 1;
    for mut command in commands {
        set_environment(&mut command, &project, &host.url, data.path());
        // On a terminal, the child stays in the foreground process group, because only that group may read input. Ctrl-C
        // then reaches the whole group anyway.
        if !std::io::stdin().is_terminal() {
            command.process_group(0);
        }
        let status = Process::start(&mut command)?.wait()?;
        if !status.success() {
            failed = failed.or(Some((status, command.get_program().to_owned())));
        }
    }
    warn_of(&uncovered);
    if let Some((_, program)) = failed.as_ref().filter(|_| has_several) {
        print_stderr(&format!("weft: the tests of `{}` have failed", program.display()));
    }
    if replayed != ExitCode::SUCCESS {
        print_stderr("weft: a saved recording has failed; its replay is above the output of the other tests");
    }
    Ok(failed.map_or(replayed, |(status, _)| exit_code(status)))
}

fn warn_of(uncovered: &[PathBuf]) {
    for folder in BTreeSet::from_iter(uncovered.iter().filter_map(|file| file.parent())) {
        print_stderr(&format!(
            "weft: warning: some tests in {} may not have run, because the project's own test commands do not cover them: \
             run them with `weft test -- COMMAND`",
            Path::new(".").join(folder).display()
        ));
    }
}

/// The exit code after a test command has failed.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Replays saved recordings on the real actors. They need no fakes, because they contain the results of all calls.
fn replay(
    test: &Test,
    project: &Project,
    lock: &BuildLock,
    recordings: &[PathBuf],
    output: Output,
) -> Result<bool, Failure> {
    build_all(
        project,
        lock,
        &test.overrides.get().apply(&project.manifest)?.0,
        &mut Scanner::new(project),
        false,
    )?;
    let (deployment, _) = files::one(
        &project.manifest,
        test.overrides.get(),
        &RegistrySettings::from_env(),
    )?;
    replay::run_tests(recordings, deployment, read_env(project)?, output)
}

fn faults(test: &Test) -> Result<Vec<PutFault>, Failure> {
    if test.fault.is_empty() && test.effect.is_given() {
        return Err(Failure::text(
            Exit::Usage,
            "--fail, --delay and --header describe a fault: add `--fault ACTOR INTERFACE`",
        ));
    }
    let (pairs, _) = test.fault.as_chunks();
    let duration = test.duration.unwrap_or(DURATION_MAX);
    pairs
        .iter()
        .map(|[actor, interface]| test.effect.request(actor, interface, duration))
        .collect()
}

/// Plans the given command, or else a command for each language in which the project has tests.
fn plan(project: &Project, given: &[OsString]) -> Result<Plan, Failure> {
    if let Some((program, args)) = given.split_first() {
        let mut command = Command::new(program);
        command.args(args);
        return Ok(Plan {
            commands: vec![command],
            ..Plan::default()
        });
    }

    let folder = project.path(".");
    let files = Scanner::new(project).scan(std::slice::from_ref(&folder))?;
    let files = Vec::from_iter(files.keys().map(|file| file.trim_prefix(&folder)));
    runners::plan(&folder, &files).map_err(|error| Failure::new(Exit::Input, &error))
}

fn set_environment(command: &mut Command, project: &Project, url: &str, data: &Path) {
    command.env("WEFT_URL", url).env("WEFT_DATA", data);
    // `weft` commands in a test must not reach the user's lattice.
    for name in ["WEFT_NATS", "WEFT_SERVER", "WEFT_NAMESPACE"] {
        command.env_remove(name);
    }
    let direct = match env::var("no_proxy")
        .or_else(|_| env::var("NO_PROXY"))
        .unwrap_or_default()
    {
        all if all == "*" => all,
        some => format!("127.0.0.1,localhost,{some}")
            .trim_end_matches(',')
            .to_owned(),
    };
    command.env("NO_PROXY", &direct).env("no_proxy", &direct);
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = project
        .path(".venv/bin")
        .canonicalize()
        .into_iter()
        .chain(env::split_paths(&path));
    command.env("PATH", env::join_paths(folders).as_ref().unwrap_or(&path));
}
