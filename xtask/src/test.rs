//! The static checks and the tests that a change has to pass.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use crate::actors;
use crate::cache::Cache;
use crate::project::Project;
use crate::setup::{self, What};
use crate::sh;

/// Includes the time to compile. The test runner itself ends a hanging test much sooner.
const LIMIT: Duration = Duration::from_secs(2 * 60 * 60);
/// If this variable is set, clippy compiles the workspace's crates for `check` and `test`. Both then share one build, which
/// saves a run without cached crates the separate pass over all dependencies. `.ci/run` sets it.
const LINT_BUILD: &str = "WEFT_LINT_BUILD";
const TEST_THREADS: &str = "NEXTEST_TEST_THREADS";
/// Many tests wait for a deadline or a restart. With more tests than this, the processors are so busy that some time out.
const TESTS_PER_PROCESSOR: usize = 4;
const FREE_BYTES_MIN: u64 = 8 << 30;
const MACOS: &str = "aarch64-apple-darwin";

/// Builds the guests and runs the tests. Returns the exit code of the test runner. With `args`, which select among the
/// project's tests, the guests' own tests are skipped.
pub fn run(project: &Project, args: &[String]) -> anyhow::Result<ExitCode> {
    run_with(project, args, &[])
}

/// Like [`run`], with environment variables for the tests.
fn run_with(project: &Project, args: &[String], env: &[(&str, String)]) -> anyhow::Result<ExitCode> {
    // This releases the lock on the cache before the tests start, because they may run xtask.
    setup::run(
        project,
        &[
            What::Guests,
            What::Compilers,
            What::Nats,
            What::Provider,
            What::Websockets,
            What::Servers,
        ],
    )?;
    actors::run(project, &[] as &[&str])?;
    let guests = match args {
        [] => Some(sh::foreground(LIMIT, &mut guest_tests(project))?),
        _ => None,
    };
    let mut cargo = project.cargo();
    match sh::which("cargo-nextest") {
        Some(_) => cargo.args(["nextest", "run"]),
        None => cargo.arg("test"),
    };
    // A smaller selection of packages would have other features, and compile the dependencies again.
    cargo.arg("--workspace").envs(env.iter().cloned());
    if std::env::var_os(TEST_THREADS).is_none() {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        cargo.env(
            TEST_THREADS,
            (TESTS_PER_PROCESSOR * processors.max(2)).to_string(),
        );
    }
    if is_lint_build() {
        compile_with_clippy(&mut cargo);
    }
    let tests = sh::foreground(LIMIT, cargo.args(args))?;
    if !tests.success() {
        explain_full_disk();
    }
    let failed = guests.filter(|guests| tests.success() && !guests.success());
    Ok(sh::exit_code(failed.unwrap_or(tests)))
}

/// JetStream reserves gigabytes for the streams of tests, and hosts report a disk that is nearly full as a problem.
fn explain_full_disk() {
    let folder = std::env::temp_dir();
    let free = rustix::fs::statvfs(&folder).map(|disk| {
        (
            disk.f_bavail.saturating_mul(disk.f_frsize),
            disk.f_bavail < disk.f_blocks / 100,
        )
    });
    if let Ok((bytes, is_nearly_full)) = free
        && (is_nearly_full || bytes < FREE_BYTES_MIN)
    {
        eprintln!(
            "Only {} MiB are free in {}. The tests need {} GiB and 1% of the disk: make room, for example with `cargo clean`.",
            bytes >> 20,
            folder.display(),
            FREE_BYTES_MIN >> 30
        );
    }
}

fn is_lint_build() -> bool {
    std::env::var_os(LINT_BUILD).is_some_and(|value| !value.is_empty())
}

/// Makes clippy compile the workspace's crates and deny warnings, as `cargo clippy -- -D warnings` does for a check.
fn compile_with_clippy(cargo: &mut Command) {
    cargo.args(["--config", "build.rustc-workspace-wrapper='clippy-driver'"]);
    cargo.env("CLIPPY_ARGS", "-Dwarnings");
}

/// Runs the lattice's tests and the controllers' simulations, with `seeds` seeds for each simulation, in their long form.
/// Returns the exit code of the test runner.
pub fn faults(project: &Project, seeds: u64, args: &[String]) -> anyhow::Result<ExitCode> {
    setup::nats::ensure(&Cache::open()?)?;
    lattice_tests(project, seeds, "", args)
}

/// Runs the long tests of what the console, the commands, the alerts and an OTLP receiver show.
pub fn signals(project: &Project) -> anyhow::Result<ExitCode> {
    setup::run(project, &[What::Collector])?;
    // cargo and nextest both accept these arguments.
    let args = [
        "--",
        "--ignored",
        "console::all_views::",
        "mesh::collector::",
        "project::telemetry::one_trace",
    ];
    run(project, &args.map(str::to_owned))
}

/// Runs the long tests of durable calls.
pub fn jobs(project: &Project) -> anyhow::Result<ExitCode> {
    run(project, &["--", "--ignored", "mesh::jobs::"].map(str::to_owned))
}

/// Runs the long tests of two regions, which print their figures. They also append them to the file `figures`.
pub fn regions(project: &Project, figures: Option<&std::path::Path>) -> anyhow::Result<ExitCode> {
    let env = figures.map(|file| ("WEFT_FIGURES", file.display().to_string()));
    run_with(
        project,
        &["--", "--ignored", "--nocapture", "mesh::regions::"].map(str::to_owned),
        env.as_slice(),
    )
}

/// Runs the long form of the model of backends with `count` seeds from `first` on. `names` select backends by the start of their tests' names.
pub fn backends(project: &Project, first: u64, count: u64, names: &[String]) -> anyhow::Result<ExitCode> {
    let mut args = Vec::from(["--", "--ignored"].map(str::to_owned));
    let all = [String::new()];
    args.extend(
        if names.is_empty() { &all } else { names }
            .iter()
            .map(|name| format!("mesh::model::{name}")),
    );
    run_with(
        project,
        &args,
        &[("WEFT_MODEL_SEEDS", format!("{first} {count}"))],
    )
}

/// Runs the tests of secured lattices that take minutes or need cosign.
pub fn access(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &["--", "--ignored", "mesh::secured::", "mesh::signatures::"].map(str::to_owned),
    )
}

/// Runs the long tests of the SDKs for JavaScript and Python, and the suite that all SDKs pass.
pub fn sdk(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &[
            "--",
            "--ignored",
            "project::sdk::",
            "project::reports::",
            "project::sqlalchemy::",
            "project::telemetry::sdk_",
        ]
        .map(str::to_owned),
    )
}

/// Compares 10,000 exchanges on one host and on two, and makes sparse calls for 15 minutes.
pub fn mesh(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &[
            "--",
            "--ignored",
            "mesh::comparison::ten_thousand",
            "mesh::timeouts::",
        ]
        .map(str::to_owned),
    )
}

/// Lets an app exhaust each shared budget, and prints the latency of a second app.
pub fn neighbours(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &["--", "--ignored", "--nocapture", "neighbours::"].map(str::to_owned),
    )
}

/// Runs the long tests of the SDKs for C++ and Zig, and of the templates for providers.
pub fn languages(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &["--", "--ignored", "project::languages::", "project::providers::"].map(str::to_owned),
    )
}

/// Takes the example of two teams through each change of their interface.
pub fn teams(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &["--", "--ignored", "--nocapture", "interfaces::example"].map(str::to_owned),
    )
}

/// Builds the example Conduit, and tests it on both databases, in a browser and in replays.
pub fn conduit(project: &Project) -> anyhow::Result<ExitCode> {
    run(
        project,
        &["--", "--ignored", "web::conduit", "replay::conduit"].map(str::to_owned),
    )
}

/// Runs all pairs of a route's options in a browser.
pub fn pairs(project: &Project) -> anyhow::Result<ExitCode> {
    run(project, &["--", "--ignored", "web::all_pairs"].map(str::to_owned))
}

/// Runs only the simulations, which need no server.
pub fn simulations(project: &Project, seeds: u64) -> anyhow::Result<ExitCode> {
    lattice_tests(project, seeds, "simulation::", &[])
}

/// Runs the lattice tests and controller simulations whose names contain `part`.
fn lattice_tests(project: &Project, seeds: u64, part: &str, args: &[String]) -> anyhow::Result<ExitCode> {
    let mut cargo = project.cargo();
    // With the whole workspace selected, dependencies keep the features that they were compiled with before.
    match sh::which("cargo-nextest") {
        Some(_) => {
            cargo.args(["nextest", "run", "--workspace", "--profile", "faults"]);
            let tests = "package(weft-lattice) | (package(weft-control) & test(simulation::))";
            cargo.args(["-E", tests, "--success-output", "final"]);
        }
        None => {
            cargo.args(["test", "-p", "weft-lattice", "-p", "weft-control"]);
        }
    }
    if !part.is_empty() {
        cargo.arg(part);
    }
    cargo.args(args);
    cargo.env("WEFT_SIM_SEEDS", seeds.to_string());
    cargo.env("WEFT_FAULTS_LONG", "1");
    Ok(sh::exit_code(sh::foreground(LIMIT, &mut cargo)?))
}

/// The unit tests of the shop's actors and of the SDK for Rust, and the SDK's examples. They run natively without a host.
fn guest_tests(project: &Project) -> Command {
    let mut cargo = guest_cargo(project);
    cargo.env("CARGO_TARGET_DIR", project.guest_tests());
    cargo.args(["test", "--locked", "--quiet", "--package", "weft-sdk"]);
    for name in actors::SHOP {
        cargo.args(["--package", name]);
    }
    cargo
}

/// The example of two teams is a project of its own.
const PAYMENTS: &str = "actors/examples/teams/payments/Cargo.toml";
const WORKLOADS: &str = "xtask/bench/workloads/rust/Cargo.toml";

fn separate_clippy(project: &Project, manifest: &str) -> Command {
    let mut clippy = check_of(
        project,
        &["clippy", "--quiet", "--manifest-path", manifest],
        &["--", "-Dwarnings"],
    );
    clippy.env("CARGO_TARGET_DIR", project.guest_tests());
    clippy
}

/// Runs all checks, even after a failure, and fails if any of them did.
pub fn check(project: &Project) -> anyhow::Result<ExitCode> {
    let guests = ["--manifest-path", "actors/Cargo.toml"];
    let mut checks = vec![
        check_of(project, &["fmt", "--all", "--check"], &[]),
        check_of(project, &["fmt", "--all", "--check"], &guests),
        check_of(
            project,
            &["fmt", "--all", "--check"],
            &["--manifest-path", "actors/examples/search/Cargo.toml"],
        ),
        check_of(project, &["fmt", "--check"], &["--manifest-path", PAYMENTS]),
        separate_clippy(project, PAYMENTS),
        check_of(project, &["fmt", "--check"], &["--manifest-path", WORKLOADS]),
        separate_clippy(project, WORKLOADS),
        host_clippy(project),
        doctests(project),
        // The guests are checked for the native target instead of Wasm. Their Wasm standard library may come from
        // another compiler (setup/wasm.rs), which clippy cannot read, and their bindings also compile natively.
        guest_clippy(project),
        npm_check(&setup::console::packages(project)?),
        npm_check(&setup::js::locked_packages(
            "the tools that check the SDK",
            project.actors().join("sdk"),
        )?),
    ];
    checks.extend(python_checks(project)?);
    checks.push(go_format(project)?);
    checks.extend(crate::lint::checks(project)?);
    checks.push(dependency_check(project)?);
    let mut failed = Vec::new();
    for mut check in checks {
        let name = described(&check);
        eprintln!("{name}");
        if !sh::foreground(LIMIT, &mut check)?.success() {
            failed.push(name);
        }
    }
    // Repeat the failures, because later checks may have printed a lot.
    for name in &failed {
        eprintln!("failed: {name}");
    }
    Ok(if failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Checks the licences, the bans and the sources of dependencies. Advisories are left to the nightly workflow, because they
/// come from a server, and a new one would fail a commit that has changed nothing.
fn dependency_check(project: &Project) -> anyhow::Result<Command> {
    let mut deny = Command::new(setup::tool::CARGO_DENY.ensure(&Cache::open()?)?);
    deny.current_dir(project.root());
    deny.args(["--log-level", "error", "check", "bans", "licenses", "sources"]);
    Ok(deny)
}

fn check_of(project: &Project, first: &[&str], last: &[&str]) -> Command {
    let mut cargo = project.cargo();
    cargo.args(first).args(last);
    cargo
}

fn host_clippy(project: &Project) -> Command {
    let all = ["--workspace", "--all-targets"];
    let mut cargo = project.cargo();
    if is_lint_build() {
        compile_with_clippy(cargo.arg("build").args(all));
    } else {
        cargo.arg("clippy").args(all).args(["--", "-D", "warnings"]);
    }
    cargo
}

/// Compiles the examples in the documentation of the crates, such as `weft-provider`, because nextest does not.
fn doctests(project: &Project) -> Command {
    let mut cargo = project.cargo();
    // With `--doc` or fewer packages, cargo would not reuse the build of the tests, and would compile wasmtime again.
    cargo.args(["test", "--quiet", "--workspace"]);
    if is_lint_build() {
        compile_with_clippy(&mut cargo);
    }
    // Only the name of a doctest contains its line number.
    cargo.args(["--", "(line"]);
    cargo
}

/// Checks that `weft` compiles for macOS. Zig compiles the C code of the dependencies, because it brings the headers.
pub fn check_macos(project: &Project) -> anyhow::Result<ExitCode> {
    project.add_target(MACOS)?;
    let python = setup::venv::ensure(&Cache::open()?, &setup::venv::ZIG, project)?;
    let mut cargo = Command::new(python.with_file_name("cargo-zigbuild"));
    actors::clear_cargo_env(&mut cargo);
    cargo
        .current_dir(project.root())
        .env("CARGO_ZIGBUILD_PYTHON_PATH", &python);
    // Zig lacks the headers of CommonCrypto, which mimalloc includes from macOS 10.15 on.
    cargo.env(
        "CFLAGS_aarch64_apple_darwin",
        "-DMAC_OS_X_VERSION_MIN_REQUIRED=101400",
    );
    cargo.args([
        "check",
        "--keep-going",
        "--locked",
        "--package",
        "weft",
        "--target",
        MACOS,
    ]);
    Ok(sh::exit_code(sh::foreground(LIMIT, &mut cargo)?))
}

fn npm_check(folder: &Path) -> Command {
    let mut npm = Command::new("npm");
    npm.args(["run", "--silent", "check", "--prefix"]).arg(folder);
    npm
}

/// Checks the format of all Go code. `go vet` needs generated bindings, so the test of the SDK for Go runs it.
fn go_format(project: &Project) -> anyhow::Result<Command> {
    let gofmt = setup::compilers::ensure(project, &Cache::open()?)?.join("gofmt");
    let folders =
        "actors/sdk/go actors/examples/polyglot/in-go host/cli/tests/languages host/cli/tests/reports";
    let mut check = Command::new("sh");
    check.current_dir(project.root()).env("GOFMT", gofmt);
    check.args([
        "-ec",
        &format!(r#"changes=$("$GOFMT" -d {folders} 2>&1 || true); echo "$changes"; [ -z "$changes" ]"#),
    ]);
    Ok(check)
}

/// The linter, the formatter and the type checker for the Python SDK, and for the other programs in Python.
fn python_checks(project: &Project) -> anyhow::Result<[Command; 5]> {
    const SCRIPTS: &str = "../../../xtask/lab/src/soak/scripts";
    let python = setup::venv::ensure(&Cache::open()?, &setup::venv::SDK_CHECKS, project)?;
    let ruff = |verb: &str| {
        format!(
            "ruff {verb} --quiet --no-cache --config pyproject.toml . ../tests ../../../host/cli/tests/clients {SCRIPTS} \
             ../../examples/search/tests ../../examples/polyglot/in-python ../provider ../../examples/mail/smtp \
             ../../../capabilities/provider/tests ../../../host/cli/tests/reports \
             ../../../host/cli/tests/sqlalchemy ../../../host/cli/tests/telemetry"
        )
    };
    Ok([
        ruff("check"),
        ruff("format --check"),
        "mypy .".to_owned(),
        "mypy ../provider/weft_provider".to_owned(),
        format!("mypy {SCRIPTS}"),
    ]
    .map(|args| {
        let mut check = Command::new(&python);
        check
            .arg("-m")
            .args(args.split(' '))
            .current_dir(project.actors().join("sdk/python"));
        check.env("MYPY_CACHE_DIR", project.root().join("target/mypy"));
        check
    }))
}

fn guest_clippy(project: &Project) -> Command {
    let mut cargo = guest_cargo(project);
    cargo.env("CARGO_TARGET_DIR", project.guest_tests());
    cargo.args(["clippy", "--workspace", "--locked", "--", "-D", "warnings"]);
    cargo
}

/// Cargo for the guests' workspace.
fn guest_cargo(project: &Project) -> Command {
    let mut cargo = Command::new("cargo");
    actors::clear_cargo_env(&mut cargo);
    cargo.current_dir(project.actors());
    cargo
}

fn described(command: &Command) -> String {
    let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    format!("{} {}", program.display(), args.join(" "))
}
