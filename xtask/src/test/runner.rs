//! Runs tests by their exact names, with cargo-nextest if it is installed, and otherwise with `cargo test`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::{Args, LIMIT};
use crate::project::Project;
use crate::setup::{self, Tool};
use crate::sh;
use crate::suite::Suite;

/// The profile of `.config/nextest.toml` for tests that take minutes.
const LONG_PROFILE: &str = "long";

/// The variable from which generated tests take their seed.
const SEED: &str = "PROPTEST_RNG_SEED";

pub(super) struct Runner<'a> {
    project: &'a Project,
    args: &'a Args,
    cargo: Command,
    has_nextest: bool,
    suite: Suite,
}

impl<'a> Runner<'a> {
    pub(super) fn new(project: &'a Project, args: &'a Args) -> Self {
        let has_nextest = setup::nextest::is_available(project);
        let mut cargo = project.workspace_cargo(if has_nextest {
            &["nextest", "run"]
        } else {
            // `--tests` leaves out the doctests, which `cargo xtask check` runs.
            &["test", "--tests", "--no-fail-fast"]
        });
        cargo.envs(args.env.iter().cloned());
        // No command of a test may reach a lattice that the developer has joined.
        cargo.env("XDG_STATE_HOME", project.root().join("target/tmp/state"));
        // A host compiles at a low priority, at which the other tests would starve the compiler.
        cargo.env("WEFT_COMPILE_AT_NORMAL_PRIORITY", "tests");
        // The same commit gets the same verdict. The nightly workflow sets other seeds.
        if std::env::var_os(SEED).is_none() {
            cargo.env(SEED, "1");
        }
        cargo.env("PATH", setup::nextest::path(project));

        Self {
            project,
            args,
            cargo,
            has_nextest,
            suite: Suite::Default,
        }
    }

    /// Makes the tests fail if they use a tool or a guest that `suite` has not declared, although this machine has it.
    pub(super) fn confined_to(mut self, suite: Suite, guests: &[String]) -> anyhow::Result<Self> {
        let tools: Vec<_> = suite.tools().into_iter().map(Tool::name).collect();
        // `weft-servers` reads these variables.
        self.cargo.env("WEFT_TEST_TOOLS", tools.join(" "));
        self.cargo.env("WEFT_TEST_GUESTS", guests.join(" "));

        let path = setup::nextest::path(self.project);
        let path = std::iter::once(self.write_refusals(suite)?).chain(std::env::split_paths(&path));
        let path = std::env::join_paths(path).context("the project's path contains a colon")?;
        self.cargo.env("PATH", path);

        self.suite = suite;
        Ok(self)
    }

    /// Returns a folder for PATH with scripts that hide the commands of undeclared tools, because tests and `weft` start those by name.
    fn write_refusals(&self, suite: Suite) -> anyhow::Result<PathBuf> {
        let folder = self.project.tools().join("refused").join(suite.name());
        let undeclared = [Tool::Node, Tool::Utilities, Tool::Namespaces, Tool::Compilers]
            .into_iter()
            .filter(|tool| !suite.tools().contains(tool));

        crate::cache::remove(&folder)?;
        fs::create_dir_all(&folder).with_context(|| format!("failed to make {}", folder.display()))?;
        for tool in undeclared {
            let message = format!(
                "the suite {} does not declare the tool {}",
                suite.name(),
                tool.name()
            );
            for command in tool.commands() {
                sh::write_script(
                    &folder.join(command),
                    &format!("#!/bin/sh\necho '{message}' >&2\nexit 127\n"),
                )?;
            }
        }
        Ok(folder)
    }

    /// Returns whether all tests have passed.
    pub(super) fn run(mut self, names: &BTreeSet<String>) -> anyhow::Result<bool> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from).max(2);
        let threads = self.suite.tests_per_processor() * processors;

        if self.has_nextest {
            let is_long = self.args.ignored || self.args.is_long;
            self.cargo.args([
                "--profile",
                if is_long { LONG_PROFILE } else { self.suite.name() },
            ]);
            self.set_unless_set("NEXTEST_TEST_THREADS", threads);
        } else {
            // Only cargo-nextest can give the tests that cause load more room than other tests.
            let threads = if self.suite == Suite::Default {
                threads
            } else {
                threads.div_ceil(2)
            };
            self.set_unless_set(
                "RUST_TEST_THREADS",
                if self.args.no_capture { 1 } else { threads },
            );
            allow_more_open_files();
        }

        self.cargo.args(["--", "--exact"]);
        self.cargo.args(self.args.ignored.then_some("--ignored"));
        self.cargo.args(self.args.no_capture.then_some("--nocapture"));
        Ok(sh::foreground(LIMIT, self.cargo.args(names))?.success())
    }

    fn set_unless_set(&mut self, variable: &str, threads: usize) {
        if std::env::var_os(variable).is_none() {
            self.cargo.env(variable, threads.to_string());
        }
    }
}

/// `cargo test` runs a crate's tests in one process, which needs more than the usual 1,024 open files.
fn allow_more_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // With the old limit, the tests still run, and say what they lack.
    let _ = setrlimit(Resource::Nofile, limit);
}
