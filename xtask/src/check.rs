//! `cargo xtask check`: the formatters, linters and type checkers that a change has to pass.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use crate::cache::Cache;
use crate::project::{self, Project};
use crate::{actors, setup, sh};

/// Includes the time to compile.
const LIMIT: Duration = Duration::from_secs(2 * 60 * 60);
const MACOS: &str = "aarch64-apple-darwin";

/// The example of two teams is a project of its own.
const PAYMENTS: &str = "actors/examples/teams/payments/Cargo.toml";
const MYSQL: &str = "actors/examples/mysql/Cargo.toml";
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

/// Checks the Rust code of the example `checkout` in a copy, which gets the SDK that `weft build` would write.
fn checkout_check(project: &Project) -> Command {
    let script = r#"copy=$CARGO_TARGET_DIR/checkout; rm -rf "$copy"; mkdir -p "$copy/.weft-sdk"
        cp -RL ../../sdk/rust "$copy/.weft-sdk/rust-actor"; cp -R Cargo.* orders wit ../../../rustfmt.toml "$copy"
        cargo fmt --check --package orders --manifest-path "$copy/Cargo.toml"
        cargo clippy --quiet --locked --manifest-path "$copy/Cargo.toml" -- -Dwarnings"#;

    let mut check = Command::new("sh");
    actors::clear_cargo_env(&mut check);
    check
        .args(["-ec", script])
        .env("CARGO_TARGET_DIR", project.guest_tests());
    check.current_dir(project.actors().join("examples/checkout"));
    check
}

/// Runs all checks, even after a failure, and fails if any of them did.
pub fn run(project: &Project) -> anyhow::Result<ExitCode> {
    let guests = ["--manifest-path", "actors/Cargo.toml"];
    let mut checks = vec![
        check_of(project, &["fmt", "--all", "--check"], &[]),
        check_of(project, &["fmt", "--all", "--check"], &guests),
        check_of(
            project,
            &["fmt", "--all", "--check"],
            &["--manifest-path", "actors/examples/search/Cargo.toml"],
        ),
        check_of(project, &["fmt", "--check"], &["--manifest-path", MYSQL]),
        check_of(project, &["fmt", "--check"], &["--manifest-path", PAYMENTS]),
        separate_clippy(project, PAYMENTS),
        separate_clippy(project, MYSQL),
        check_of(project, &["fmt", "--check"], &["--manifest-path", WORKLOADS]),
        separate_clippy(project, WORKLOADS),
        checkout_check(project),
        host_clippy(project),
        doctests(project),
        // The guests are checked for the native target instead of Wasm. Their Wasm standard library may come from
        // another compiler (setup/wasm.rs), which clippy cannot read, and their bindings also compile natively.
        guest_clippy(project),
        sdk_clippy(project, ""),
        sdk_clippy(project, "--cfg tokio_unstable"),
        npm_check(&setup::console::packages(project)?),
        npm_check(&setup::js::locked_packages(
            "the tools that check the SDK",
            project.actors().join("sdk"),
        )?),
    ];
    checks.extend(python_checks(project)?);
    checks.push(go_format(project)?);
    checks.extend(crate::lint::checks(project)?);
    checks.push(workflow_check(project)?);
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
    let mut deny = Command::new(setup::published::CARGO_DENY.ensure(&Cache::open()?)?);
    deny.current_dir(project.root());
    deny.args(["--log-level", "error", "check", "bans", "licenses", "sources"]);
    Ok(deny)
}

fn check_of(project: &Project, first: &[&str], last: &[&str]) -> Command {
    let mut cargo = project.cargo();
    cargo.args(first).args(last);
    cargo
}

/// Checks the workflows of GitHub.
fn workflow_check(project: &Project) -> anyhow::Result<Command> {
    let mut actionlint = Command::new(setup::published::actionlint(&Cache::open()?)?);
    // Without names of files, actionlint needs a git repository.
    let workflows = std::fs::read_dir(project.root().join(".github/workflows"))?;
    actionlint
        .current_dir(project.root())
        .args(workflows.flatten().map(|file| file.path()));
    Ok(actionlint)
}

/// Compiles or checks every target, and so the tests of all suites.
fn host_clippy(project: &Project) -> Command {
    if project::is_lint_build() {
        return project.workspace_cargo(&["build", "--all-targets"]);
    }
    let mut cargo = project.workspace_cargo(&["clippy", "--all-targets"]);
    cargo.args(["--", "-D", "warnings"]);
    cargo
}

/// Compiles the examples in the documentation of the crates, such as `weft-provider`, because nextest does not.
fn doctests(project: &Project) -> Command {
    // With `--doc`, cargo would not reuse the build of the tests, and would compile wasmtime again.
    let mut cargo = project.workspace_cargo(&["test", "--quiet"]);
    // Only the name of a doctest contains its line number.
    cargo.args(["--", "(line"]);
    cargo
}

/// Checks that `weft` compiles for macOS. Zig compiles the C code of the dependencies, because it brings the headers.
pub fn macos(project: &Project) -> anyhow::Result<ExitCode> {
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
    let folders = "actors/sdk/go actors/examples/polyglot/in-go actors/sdk/tests/conformance/in-go host/cli/tests/languages host/cli/tests/reports host/cli/tests/rules";
    let mut check = Command::new("sh");
    check.current_dir(project.root()).env("GOFMT", gofmt);
    check.args([
        "-ec",
        &format!(r#"changes=$("$GOFMT" -d {folders} 2>&1 || true); echo "$changes"; [ -z "$changes" ]"#),
    ]);
    Ok(check)
}

/// The linter, the formatter and the type checker for the Python SDK, and for the other programs in Python.
fn python_checks(project: &Project) -> anyhow::Result<[Command; 6]> {
    const SCRIPTS: &str = "../../../xtask/lab/src/soak/scripts ../../../xtask/lab/src/faults/production";
    let python = setup::venv::ensure(&Cache::open()?, &setup::venv::SDK_CHECKS, project)?;
    let ruff = |verb: &str| {
        format!(
            "ruff {verb} --quiet --no-cache --config pyproject.toml . ../tests ../../../host/cli/tests/clients {SCRIPTS} \
             ../../examples/search/tests ../../examples/polyglot/in-python ../provider ../../examples/mail/smtp \
             ../../../capabilities/provider/tests ../../../host/cli/tests/reports ../../../host/cli/tests/rules \
             ../../../host/cli/tests/sqlalchemy ../../../host/cli/tests/telemetry \
             ../../examples/checkout/shipping ../../../xtask/bench/workloads/python"
        )
    };
    Ok([
        ruff("check"),
        ruff("format --check"),
        "mypy .".to_owned(),
        "mypy ../provider/weft_provider".to_owned(),
        format!("mypy {SCRIPTS}"),
        "mypy ../../examples/checkout/shipping".to_owned(),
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
    let mut cargo = project.guest_cargo();
    cargo.args(["clippy", "--workspace", "--locked", "--", "-D", "warnings"]);
    cargo
}

/// Checks the SDK for Rust with all of its features, and its tests. The flags select one of its two event loops for tokio.
fn sdk_clippy(project: &Project, flags: &str) -> Command {
    let mut cargo = project.guest_cargo();
    cargo.args([
        "clippy",
        "--quiet",
        "--locked",
        "--package",
        "weft-sdk",
        "--all-features",
        "--all-targets",
    ]);
    cargo.args(["--", "-Dwarnings"]);
    if !flags.is_empty() {
        cargo.env("RUSTFLAGS", flags);
    }
    cargo
}

fn described(command: &Command) -> String {
    let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    format!("{} {}", program.display(), args.join(" "))
}
