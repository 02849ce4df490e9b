//! `weft test`: runs a command against a temporary host, whose data is in a temporary folder.

use std::env;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use http::Method;
use weft_api::{Changed, PutFault};
use weft_compose::injection::DURATION_MAX;

use super::build::build_all;
use super::fakes::FakeArgs;
use super::host::{LocalHost, read_env};
use super::process::{Process, catch_signals};
use super::sources::Scanner;
use super::{Project, ProjectArgs};
use crate::app::files;
use crate::app::overrides::Overrides;
use crate::app::source::RegistryArgs;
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
        It first replays the recordings that `weft replay --save` has written to tests/."
)]
pub(crate) struct Test {
    /// Command that runs the tests; by default `pytest`, `cargo test`, `npm test`, `go test` or the scripts
    /// tests/*_test.sh, whichever fits the project.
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
    overrides: Overrides,
}

pub(super) fn run(test: &Test, output: Output) -> Result<ExitCode, Failure> {
    let (project, started) = (test.project.find()?, Instant::now());
    let recordings = replay::saved_in(&project.path("tests"));
    let command = command(&project, &test.command);
    if command.is_none() && recordings.is_empty() {
        return Err(Failure::text(
            Exit::Usage,
            "no tests were found: pass the test command, as in `weft test -- ./check.sh`",
        ));
    }
    let faults = faults(test)?;
    catch_signals()?;
    let (mut manifest, text) = test.overrides.apply(&project.manifest)?;
    let fakes = test.fakes.of(&manifest);
    fakes.isolate(&mut manifest)?;
    build_all(&project, &manifest, &mut Scanner::new(&project), false)?;
    let replayed = if recordings.is_empty() || replay(test, &project, &recordings, output)? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };
    let Some(mut command) = command else {
        return Ok(replayed);
    };
    let deployment = fakes.deployment(&project, manifest.clone(), &text)?;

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
        let _: Changed = host.client.send(Method::PUT, "/v1/faults", fault)?;
    }
    print_stderr(&format!(
        "testing {} (ready after {} ms)",
        host.url,
        started.elapsed().as_millis()
    ));

    set_environment(&mut command, &project, &host.url, data.path());
    // On a terminal, the child stays in the foreground process group, because only that group may read input. Ctrl-C
    // then reaches the whole group anyway.
    if !std::io::stdin().is_terminal() {
        command.process_group(0);
    }
    let status = Process::start(&mut command)?.wait()?;
    if replayed != ExitCode::SUCCESS {
        print_stderr("weft: a saved recording has failed; its replay is above the output of the other tests");
    }
    if status.success() {
        return Ok(replayed);
    }
    Ok(status
        .code()
        .and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Replays saved recordings on the real actors. They need no fakes, because they contain the results of all calls.
fn replay(test: &Test, project: &Project, recordings: &[PathBuf], output: Output) -> Result<bool, Failure> {
    build_all(
        project,
        &test.overrides.apply(&project.manifest)?.0,
        &mut Scanner::new(project),
        false,
    )?;
    let (deployment, _) = files::one(&project.manifest, &test.overrides, &RegistryArgs::from_env())?;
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

fn command(project: &Project, given: &[OsString]) -> Option<Command> {
    /// The end of a test file's name, a file of the project that implies the runner, and the runner's command.
    const RUNNERS: [(&str, Option<&str>, &[&str]); 5] = [
        (".rs", Some("Cargo.toml"), &["cargo", "test"]),
        (".js", Some("package.json"), &["npm", "test"]),
        (".py", Some("requirements.txt"), &["pytest", "--quiet"]),
        ("_test.go", None, &["go", "test", "-count=1", "./tests/..."]),
        (
            "_test.sh",
            None,
            &[
                "sh",
                "-ec",
                r#"for test in tests/*_test.sh; do echo "$test"; sh -e "$test"; done"#,
            ],
        ),
    ];
    if let Some((program, args)) = given.split_first() {
        let mut command = Command::new(program);
        command.args(args);
        return Some(command);
    }
    let tests: Vec<_> = project
        .path("tests")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    let by_tests = RUNNERS
        .iter()
        .find(|(end, ..)| tests.iter().any(|file| file.to_string_lossy().ends_with(end)));
    let by_project = || {
        RUNNERS
            .iter()
            .find(|(_, file, _)| file.is_some_and(|file| project.path(file).exists()))
    };
    let (.., words) = by_tests.or_else(by_project)?;
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(project.path("."));
    Some(command)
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
