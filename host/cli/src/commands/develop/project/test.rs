//! `weft test`: runs a command against a temporary host, whose data is in a temporary folder.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use http::Method;
use weft_api::{Changed, PutFault};
use weft_compose::injection::DURATION_MAX;

use super::build::build_all;
use super::build_lock::BuildLock;
use super::fakes::FakeArgs;
use super::host::{LocalHost, read_env};
use super::process::{Process, catch_signals};
use super::sources::{Files, Scanner};
use super::{Project, ProjectArgs, sdk};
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
    overrides: Overrides,
}

pub(super) fn run(test: &Test, output: Output) -> Result<ExitCode, Failure> {
    let (project, started) = (test.project.find()?, Instant::now());
    let recordings = replay::saved_in(&project.path("tests"));
    let commands = commands(&project, &test.command)?;
    if commands.is_empty() && recordings.is_empty() {
        return Err(Failure::text(
            Exit::Usage,
            "no tests were found: pass the test command, as in `weft test -- ./check.sh`",
        ));
    }
    let faults = faults(test)?;
    catch_signals()?;
    let lock = BuildLock::acquire(&project)?;
    let (mut manifest, text) = test.overrides.apply(&project.manifest)?;
    let fakes = test.fakes.of(&manifest);
    fakes.isolate(&mut manifest)?;
    build_all(&project, &lock, &manifest, &mut Scanner::new(&project), false)?;
    let replayed = if recordings.is_empty() || replay(test, &project, &lock, &recordings, output)? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };
    if commands.is_empty() {
        return Ok(replayed);
    }
    // The tests need the crate even if fakes have replaced all actors in Rust.
    sdk::update_rust(&project)?;
    let deployment = fakes.deployment(&project, manifest.clone(), &text)?;
    drop(lock);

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
    if let Some((_, program)) = failed.as_ref().filter(|_| has_several) {
        print_stderr(&format!("weft: the tests of `{}` have failed", program.display()));
    }
    if replayed != ExitCode::SUCCESS {
        print_stderr("weft: a saved recording has failed; its replay is above the output of the other tests");
    }
    Ok(failed.map_or(replayed, |(status, _)| exit_code(status)))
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

/// A program that runs the tests of one language.
struct Runner {
    /// The end of the name of a file in `tests/` that selects this runner.
    ending: &'static str,
    /// The file that a project in this language has.
    project_file: Option<&'static str>,
    /// Whether a file with this name, in any folder, may contain tests.
    has_tests: fn(&str) -> bool,
    words: &'static [&'static str],
}

impl Runner {
    fn command(&self, project: &Project) -> Command {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]).current_dir(project.path("."));
        command
    }
}

const RUNNERS: [Runner; 5] = [
    Runner {
        ending: ".rs",
        project_file: Some("Cargo.toml"),
        has_tests: |name| name.ends_with(".rs"),
        words: &["cargo", "test", "--workspace", "--no-fail-fast"],
    },
    Runner {
        ending: ".js",
        project_file: Some("package.json"),
        has_tests: |name| name.ends_with(".test.js"),
        words: &["npm", "test"],
    },
    Runner {
        ending: ".py",
        project_file: Some("requirements.txt"),
        has_tests: |name| name.ends_with("_test.py") || name.starts_with("test_") && name.ends_with(".py"),
        words: &["pytest", "--quiet"],
    },
    Runner {
        ending: "_test.go",
        project_file: Some("go.mod"),
        has_tests: |name| name.ends_with("_test.go"),
        words: &["go", "test", "-count=1", "./..."],
    },
    Runner {
        ending: "_test.sh",
        project_file: None,
        has_tests: |_| false,
        words: &[
            "sh",
            "-ec",
            r#"for test in tests/*_test.sh; do echo "$test"; sh -e "$test"; done"#,
        ],
    },
];

/// Returns the given command, or else a command for each language in which the project has tests.
fn commands(project: &Project, given: &[OsString]) -> Result<Vec<Command>, Failure> {
    if let Some((program, args)) = given.split_first() {
        let mut command = Command::new(program);
        command.args(args);
        return Ok(vec![command]);
    }
    let files = Scanner::new(project).scan(&[project.path(".")])?;
    let name_of = |file: &PathBuf| {
        file.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let folder = project.path("tests");
    let in_tests = Vec::from_iter(
        files
            .keys()
            .filter(|file| file.parent() == Some(&folder))
            .map(name_of),
    );
    let is_of_project = |runner: &&Runner| {
        runner
            .project_file
            .is_some_and(|file| project.path(file).exists())
    };
    let first = RUNNERS
        .iter()
        .find(|runner| in_tests.iter().any(|name| name.ends_with(runner.ending)))
        .or_else(|| RUNNERS[..3].iter().find(is_of_project));
    let is_wanted = |runner: &&Runner| {
        first.is_some_and(|first| first.ending == runner.ending)
            || is_of_project(runner) && files.keys().any(|file| (runner.has_tests)(&name_of(file)))
            || runner.project_file.is_none() && in_tests.iter().any(|name| name.ends_with(runner.ending))
    };
    let commands_of = |runner: &Runner| match runner.ending {
        ".py" => commands_for_python(project, runner, &files),
        _ => vec![runner.command(project)],
    };
    Ok(RUNNERS.iter().filter(is_wanted).flat_map(commands_of).collect())
}

/// Runs the unit tests of each actor apart from the other tests, because the SDK imports that actor's generated modules.
fn commands_for_python(project: &Project, runner: &Runner, files: &Files) -> Vec<Command> {
    let actor_of = |file: &PathBuf| {
        let folder = project.path(".");
        let first = file.strip_prefix(folder).unwrap_or(file).iter().next()?;
        let has_types = project.path("types").join(first).join("wit_world").is_dir();
        has_types.then(|| first.to_string_lossy().into_owned())
    };
    let is_test =
        |file: &&PathBuf| (runner.has_tests)(&file.file_name().unwrap_or_default().to_string_lossy());
    let places = BTreeSet::from_iter(files.keys().filter(is_test).map(actor_of));
    let (mut commands, mut others) = (Vec::new(), runner.command(project));
    for actor in places.iter().flatten() {
        let own = [format!("types/{actor}"), "lib".to_owned(), actor.clone()].map(PathBuf::from);
        let given = env::var_os("PYTHONPATH");
        let paths = env::join_paths(own.into_iter().chain(given.iter().flat_map(env::split_paths)));
        let mut command = runner.command(project);
        command.arg(actor).envs(paths.map(|paths| ("PYTHONPATH", paths)));
        commands.push(command);
        others.args(["--ignore", actor]);
    }
    if commands.is_empty() || places.contains(&None) {
        commands.push(others);
    }
    commands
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
