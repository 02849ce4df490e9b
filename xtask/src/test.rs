//! `cargo xtask test`: chooses tests, prepares the tools and guests of their suites, and runs one suite after another.
//!
//! xtask lists the tests itself (`list`) and gives the runner their exact names (`runner`), so a selection means the same with
//! cargo-nextest and without it.

mod list;
mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::ensure;

use self::list::Test;
use self::runner::Runner;
use crate::actors::{self, Guests};
use crate::project::Project;
use crate::setup::Tool;
use crate::suite::Suite;
use crate::{setup, sh};

/// Includes the time to compile. cargo-nextest ends a hanging test much sooner.
const LIMIT: Duration = Duration::from_secs(3 * 60 * 60);
const FREE_BYTES_MIN: u64 = 8 << 30;

/// Which tests run, and how.
#[derive(clap::Args, Default)]
pub struct Args {
    /// Run this suite instead of the default suite, and install only its tools; can be repeated
    #[arg(long = "suite", value_enum, value_name = "NAME")]
    pub suites: Vec<Suite>,
    /// Run all suites
    #[arg(long, conflicts_with = "suites")]
    pub all: bool,
    /// Run the ignored tests that the filters find. They take minutes each, and may use the tools of all suites
    #[arg(long, requires = "filters")]
    pub ignored: bool,
    /// Run one test at a time, and show its output
    #[arg(long)]
    pub no_capture: bool,
    /// Run the tests of any suite whose name contains a filter, or whose crate has that name
    pub filters: Vec<String>,
    /// Environment variables for the tests.
    #[arg(skip)]
    pub env: Vec<(&'static str, String)>,
    /// Whether `env` makes tests take minutes, so that they need the time limits of ignored tests.
    #[arg(skip)]
    pub is_long: bool,
}

impl Args {
    /// The suites from which tests are taken.
    fn suites(&self) -> &[Suite] {
        if !self.suites.is_empty() {
            &self.suites
        } else if self.all || !self.filters.is_empty() {
            Suite::all()
        } else {
            &[Suite::Default]
        }
    }
}

/// Runs the selected tests, even after a failure, and fails if any of them did.
pub fn run(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    if args.ignored {
        return run_ignored(project, args);
    }

    // A missing tool must show before minutes of compiling. Which suites a filter needs is known only afterwards.
    let is_filtered = !args.filters.is_empty();
    set_up(
        project,
        if is_filtered {
            &[Suite::Default]
        } else {
            args.suites()
        },
    )?;

    let mut selected = BTreeMap::<_, BTreeSet<_>>::new();
    for test in select(list::compile(project)?, args)? {
        selected
            .entry(Suite::of_test(&test.name))
            .or_default()
            .insert(test.name);
    }
    let suites: Vec<_> = selected.keys().copied().collect();
    if is_filtered {
        set_up(project, &suites)?;
    }

    let mut outcomes = Vec::new();
    for (suite, names) in selected {
        let guests = actors::build(project, suite.guests())?;

        eprintln!("Running the suite `{}`", suite.name());
        let started = Instant::now();
        let mut has_passed = Runner::new(project, args)
            .confined_to(suite, &guests)?
            .run(&names)?;
        if suite == Suite::Languages && !is_filtered {
            has_passed &= sh::foreground(LIMIT, &mut guest_tests(project))?.success();
        }
        outcomes.push(Outcome {
            suite,
            has_passed,
            time: started.elapsed(),
        });
    }

    let code = exit_code(outcomes.iter().all(|outcome| outcome.has_passed));
    eprintln!("{}", summary(&outcomes, is_filtered));
    Ok(code)
}

/// Ignored tests belong to no suite, because most of them combine the tools of several suites.
fn run_ignored(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    // Few of them need the kernel's features, and those tests fail if a feature is missing.
    let mut tools: Vec<_> = Suite::all().iter().flat_map(|suite| suite.tools()).collect();
    tools.retain(|tool| !matches!(tool, Tool::Namespaces | Tool::PageScan));
    setup::run(project, &tools)?;

    let tests = select(list::compile(project)?, args)?;
    actors::build(project, Guests::All)?;

    let names = tests.into_iter().map(|test| test.name).collect();
    Ok(exit_code(Runner::new(project, args).run(&names)?))
}

fn set_up(project: &Project, suites: &[Suite]) -> anyhow::Result<()> {
    let tools: Vec<_> = suites.iter().flat_map(|suite| suite.tools()).collect();
    setup::run(project, &tools)
}

/// The tests that `args` selects. A filter that finds nothing is an error, because it may name a test that was renamed.
fn select(mut tests: Vec<Test>, args: &Args) -> anyhow::Result<Vec<Test>> {
    tests.retain(|test| {
        test.is_ignored == args.ignored && args.suites().contains(&Suite::of_test(&test.name))
    });

    let matches = |test: &Test, filter: &str| test.name.contains(filter) || test.package == filter;
    for filter in &args.filters {
        ensure!(
            tests.iter().any(|test| matches(test, filter)),
            "the filter `{filter}` finds no {}",
            match (args.ignored, args.suites.is_empty()) {
                (true, _) => "ignored test",
                (false, true) => "test; an ignored test needs --ignored",
                (false, false) => "test in the suites of --suite",
            }
        );
    }

    tests.retain(|test| args.filters.is_empty() || args.filters.iter().any(|filter| matches(test, filter)));
    ensure!(!tests.is_empty(), "the selected suites have no test");
    Ok(tests)
}

struct Outcome {
    suite: Suite,
    has_passed: bool,
    time: Duration,
}

/// The last line of a run.
fn summary(outcomes: &[Outcome], is_filtered: bool) -> String {
    let mut sentences = Vec::new();
    for (has_passed, verdict) in [(false, "FAILED"), (true, "Passed")] {
        let suites = outcomes.iter().filter(|outcome| outcome.has_passed == has_passed);
        let suites: Vec<_> = suites
            .map(|outcome| format!("{} ({} s)", outcome.suite.name(), outcome.time.as_secs()))
            .collect();
        if !suites.is_empty() {
            let part = if is_filtered { "the filtered tests of " } else { "" };
            sentences.push(format!("{verdict}: {part}{}.", suites.join(", ")));
        }
    }

    let has_run = |suite: &Suite| outcomes.iter().any(|outcome| outcome.suite == *suite);
    let not_run: Vec<_> = Suite::all()
        .iter()
        .filter(|suite| !has_run(suite))
        .map(|suite| suite.name())
        .collect();
    if !not_run.is_empty() {
        sentences.push(format!(
            "Suites that did not run: {} (use --suite NAME or --all).",
            not_run.join(", ")
        ));
    }
    sentences.join(" ")
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed {
        return ExitCode::SUCCESS;
    }
    explain_full_disk();
    ExitCode::FAILURE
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

/// The unit tests of the shop's actors and of the SDK for Rust, and the SDK's examples. They run natively without a host.
fn guest_tests(project: &Project) -> Command {
    let mut cargo = project.guest_cargo();
    cargo.args(["test", "--locked", "--quiet", "--package", "weft-sdk"]);
    for name in actors::SHOP {
        cargo.args(["--package", name]);
    }
    cargo
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(args: &Args) -> anyhow::Result<Vec<String>> {
        let test = |package: &str, name: &str, is_ignored| Test {
            package: package.to_owned(),
            name: name.to_owned(),
            is_ignored,
        };
        let tests = vec![
            test("one", "keys::quick", false),
            test("one", "keys::slow::long", false),
            test("one", "keys::endless", true),
            test("two", "browser::page", false),
        ];
        Ok(select(tests, args)?.into_iter().map(|test| test.name).collect())
    }

    fn filtered(filters: &[&str]) -> Args {
        Args {
            filters: filters.iter().map(|filter| (*filter).to_owned()).collect(),
            ..Args::default()
        }
    }

    #[test]
    fn only_the_default_suite_runs_unless_others_are_asked_for() {
        assert_eq!(selected(&Args::default()).unwrap(), ["keys::quick"]);

        let slow = Args {
            suites: vec![Suite::Slow],
            ..Args::default()
        };
        assert_eq!(selected(&slow).unwrap(), ["keys::slow::long"]);

        let all = Args {
            all: true,
            ..Args::default()
        };
        assert_eq!(
            selected(&all).unwrap(),
            ["keys::quick", "keys::slow::long", "browser::page"]
        );
    }

    #[test]
    fn filter_finds_the_tests_of_any_suite_by_name_or_crate() {
        assert_eq!(
            selected(&filtered(&["keys::"])).unwrap(),
            ["keys::quick", "keys::slow::long"]
        );
        assert_eq!(selected(&filtered(&["two"])).unwrap(), ["browser::page"]);

        let ignored = Args {
            ignored: true,
            ..filtered(&["keys::"])
        };
        assert_eq!(selected(&ignored).unwrap(), ["keys::endless"]);
    }

    #[test]
    fn each_filter_must_find_a_test() {
        let error = selected(&filtered(&["keys::", "endless"])).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("the filter `endless` finds no test"),
            "{error}"
        );
    }

    #[test]
    fn summary_names_failed_suites_and_those_that_did_not_run() {
        let outcome = |suite, has_passed| Outcome {
            suite,
            has_passed,
            time: Duration::from_secs(1),
        };

        assert_eq!(
            summary(
                &[outcome(Suite::Default, true), outcome(Suite::Slow, false)],
                false
            ),
            "FAILED: slow (1 s). Passed: default (1 s). Suites that did not run: services, languages, browser, kernel \
             (use --suite NAME or --all)."
        );
    }
}
