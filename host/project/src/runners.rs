//! Chooses the commands that run the tests of each language in a project, and names the tests that they do not cover.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const SCRIPT_EXTENSIONS: [&str; 8] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];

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
        has_tests: is_javascript_test,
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
        has_tests: |name| name.ends_with("_test.sh"),
        words: &[
            "sh",
            "-ec",
            r#"for test in tests/*_test.sh; do echo "$test"; sh -e "$test"; done"#,
        ],
    },
];

/// What `weft test` does without a command of the user.
#[derive(Debug, Default)]
pub struct Plan {
    pub commands: Vec<Command>,
    /// The tests that belong to another package or folder than the commands cover.
    pub uncovered: Vec<PathBuf>,
}

/// The project's script would succeed without running this test.
#[derive(Debug, thiserror::Error)]
#[error(
    "`node --test` would skip {}: name it NAME.test.js or NAME.test.ts, or change the script \
     `test` in package.json to a command that runs it",
    .0.display()
)]
pub struct Skipped(PathBuf);

/// Plans the tests of the project in `folder`. The paths of its `files` are relative to that folder.
///
/// # Errors
/// [`Skipped`].
pub fn plan(folder: &Path, files: &[&Path]) -> Result<Plan, Skipped> {
    let script = test_script(folder);
    let members = cargo_members(folder);
    let first = RUNNERS
        .iter()
        .find(|runner| {
            files
                .iter()
                .any(|file| is_in_tests(file) && name_of(file).ends_with(runner.ending))
        })
        .or_else(|| RUNNERS[..3].iter().find(|runner| runner.is_for(folder)));

    let mut plan = Plan::default();
    for runner in &RUNNERS {
        let tests = files
            .iter()
            .copied()
            .filter(|file| (runner.has_tests)(name_of(file)));
        let (covered, uncovered): (Vec<_>, Vec<_>) =
            tests.partition(|file| runner.covers(folder, members.as_deref(), file));
        let has_test = |file: &&Path| {
            runner.ending != ".rs"
                || fs::read_to_string(folder.join(file)).is_ok_and(|text| text.contains("test]"))
        };
        plan.uncovered
            .extend(uncovered.into_iter().filter(has_test).map(Path::to_owned));

        let script = script.as_deref().filter(|_| runner.ending == ".js");
        if script.is_some_and(is_plain_node)
            && let Some(file) = covered.iter().find(|file| !is_found_by_node(file))
        {
            return Err(Skipped(file.to_path_buf()));
        }

        let is_first = first.is_some_and(|first| first.ending == runner.ending);
        if is_first || script.is_some() || !covered.is_empty() {
            plan.commands.extend(match runner.ending {
                ".py" => commands_for_python(folder, runner, &covered),
                _ => vec![runner.command(folder)],
            });
        }
    }

    // Such a file may also be a helper, or match a pattern in the script, so it is no error.
    if let Some(script) = script.filter(|script| script.starts_with("node --test")) {
        let is_unnamed = |file: &&&Path| {
            may_be_node_test(folder, file) && !script.contains(name_of(file)) && !is_found_by_node(file)
        };
        plan.uncovered
            .extend(files.iter().filter(is_unnamed).map(|file| file.to_path_buf()));
    }
    Ok(plan)
}

impl Runner {
    fn command(&self, folder: &Path) -> Command {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]).current_dir(folder);
        command
    }

    fn is_for(&self, folder: &Path) -> bool {
        self.project_file.is_some_and(|file| folder.join(file).exists())
    }

    /// Whether this runner's command in `folder` is responsible for the tests in `file`.
    fn covers(&self, folder: &Path, members: Option<&[PathBuf]>, file: &Path) -> bool {
        let inner = file
            .ancestors()
            .skip(1)
            .filter(|above| !above.as_os_str().is_empty());
        let mut inner = inner.map(|above| folder.join(above));
        match self.ending {
            ".py" => self.is_for(folder) || folder.join("pyproject.toml").exists() || is_in_tests(file),
            "_test.sh" => is_in_tests(file),
            ".rs" => {
                self.is_for(folder)
                    && inner
                        .find(|above| self.is_for(above))
                        .is_none_or(|package| is_member(members, &package))
            }
            _ => self.is_for(folder) && !inner.any(|above| self.is_for(&above)),
        }
    }
}

fn name_of(file: &Path) -> &str {
    file.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

fn is_in_tests(file: &Path) -> bool {
    file.parent() == Some(Path::new("tests"))
}

/// Returns the manifests of the workspace's members. If cargo cannot list them, its tests fail anyway.
fn cargo_members(folder: &Path) -> Option<Vec<PathBuf>> {
    let manifest = folder.join("Cargo.toml").canonicalize().ok()?;
    let mut cargo = Command::new("cargo");
    cargo
        .args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"])
        .arg(manifest);

    let metadata: serde_json::Value = serde_json::from_slice(&cargo.output().ok()?.stdout).ok()?;
    let packages = metadata["packages"].as_array()?.iter();
    packages
        .map(|package| fs::canonicalize(package["manifest_path"].as_str()?).ok())
        .collect()
}

fn is_member(members: Option<&[PathBuf]>, package: &Path) -> bool {
    let manifest = package.join("Cargo.toml").canonicalize().unwrap_or_default();
    members.is_none_or(|members| members.contains(&manifest))
}

/// Whether a script lets Node.js find the tests, without an option that adds TypeScript.
fn is_plain_node(script: &str) -> bool {
    let mut words = script.split_whitespace();
    words.next() == Some("node")
        && words.clone().any(|word| word == "--test")
        && words.all(|word| word.starts_with("--") && !word.ends_with("-types") && !word.contains("tsx"))
}

fn is_javascript_test(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(stem, extension)| {
        SCRIPT_EXTENSIONS.contains(&extension)
            && [".test", "-test", "_test", ".spec"]
                .iter()
                .any(|end| stem.ends_with(end))
    })
}

fn may_be_node_test(folder: &Path, file: &Path) -> bool {
    let is_script = file
        .extension()
        .is_some_and(|own| SCRIPT_EXTENSIONS.iter().any(|known| own == *known));
    let is_named_as_test = is_javascript_test(name_of(file)) || file.starts_with("test");
    let imports_runner =
        || fs::read_to_string(folder.join(file)).is_ok_and(|text| text.contains("node:test"));

    is_script && (is_named_as_test || imports_runner())
}

fn is_found_by_node(file: &Path) -> bool {
    let runs_typescript = || {
        let mut node = Command::new("node");
        node.args(["--eval", "process.exit(process.features.typescript ? 0 : 1)"]);
        node.status().is_ok_and(|status| status.success())
    };

    let name = name_of(file);
    let has_known_name = is_javascript_test(name) && !name.contains(".spec.")
        || name.starts_with("test-")
        || name.starts_with("test.")
        || file.iter().any(|part| part == "test");
    has_known_name && (name.ends_with("js") || name.ends_with("ts") && runs_typescript())
}

/// Returns the script `test` of package.json, unless it is the placeholder of `npm init`.
fn test_script(folder: &Path) -> Option<String> {
    let text = fs::read_to_string(folder.join("package.json")).ok()?;
    let package: serde_json::Value = serde_json::from_str(text.trim_start_matches('\u{feff}')).ok()?;
    let script = package["scripts"]["test"].as_str()?.trim();
    (!script.contains("no test specified")).then(|| script.to_owned())
}

/// Runs the unit tests of each actor apart from the other tests, because the SDK imports that actor's generated modules.
fn commands_for_python(folder: &Path, runner: &Runner, tests: &[&Path]) -> Vec<Command> {
    let actor_of = |file: &&Path| {
        let first = file.iter().next()?;
        let has_types = folder.join("types").join(first).join("wit_world").is_dir();
        has_types.then(|| first.to_string_lossy().into_owned())
    };
    let places = BTreeSet::from_iter(tests.iter().map(actor_of));

    let mut commands = Vec::new();
    let mut others = runner.command(folder);
    for actor in places.iter().flatten() {
        let own = [format!("types/{actor}"), "lib".to_owned(), actor.clone()].map(PathBuf::from);
        let given = env::var_os("PYTHONPATH");
        let paths = env::join_paths(own.into_iter().chain(given.iter().flat_map(env::split_paths)));
        let mut command = runner.command(folder);
        command.arg(actor).envs(paths.map(|paths| ("PYTHONPATH", paths)));
        commands.push(command);
        others.args(["--ignore", actor]);
    }

    if commands.is_empty() || places.contains(&None) {
        commands.push(others);
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans a project with a Rust actor and these further files. Returns the programs, and then the uncovered tests.
    fn planned(script: &str, files: &str) -> Result<String, Skipped> {
        let folder = tempfile::tempdir().unwrap();
        let files = Vec::from_iter(
            files
                .split(' ')
                .chain(["Cargo.toml", "api/lib.rs"])
                .map(Path::new),
        );
        for file in files.iter().map(|file| folder.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(
                file,
                serde_json::json!({ "scripts": { "test": script }, "imports": "node:test" }).to_string(),
            )
            .unwrap();
        }

        let plan = plan(folder.path(), &files)?;
        let programs = plan.commands.iter().map(Command::get_program);
        let words = programs.chain(plan.uncovered.iter().map(|file| file.as_os_str()));
        Ok(Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" "))
    }

    #[test]
    fn each_test_is_run_or_named() {
        for (script, files, expected) in [
            ("vitest run", "package.json tests/api.test.ts", "cargo npm"),
            ("mocha checks", "package.json checks/api.js", "cargo npm"),
            ("echo no test specified", "package.json", "cargo"),
            (
                "echo no test specified",
                "package.json front/a.spec.mjs",
                "cargo npm",
            ),
            ("", "pyproject.toml ship/test_rates.py", "cargo pytest"),
            ("jest", "web/package.json web/a.test.tsx", "cargo web/a.test.tsx"),
            (
                "",
                "tests/a_test.sh tests/more/b_test.sh",
                "cargo sh tests/more/b_test.sh",
            ),
            ("", "scripts/load_test.py", "cargo scripts/load_test.py"),
            (
                "node --test",
                "package.json tests/a.test.js tests/orders.js",
                "cargo npm tests/orders.js",
            ),
            ("", "tool/go.mod tool/a_test.go", "cargo tool/a_test.go"),
        ] {
            assert_eq!(planned(script, files).unwrap(), expected, "{files}");
        }
    }

    #[test]
    fn skipped_test_is_named_although_it_does_not_import_the_runner() {
        let folder = tempfile::tempdir().unwrap();
        let package = r#"{ "scripts": { "test": "node --test tests/" } }"#;
        fs::write(folder.path().join("package.json"), package).unwrap();

        let files = ["tests/a.spec.js", "test/page.tsx", "tests/mock.js"].map(Path::new);
        assert_eq!(plan(folder.path(), &files).unwrap().uncovered, files[..2]);
    }

    #[test]
    fn test_that_the_script_of_a_new_project_would_skip_is_an_error() {
        for file in ["tests/api.spec.js", "front/page.test.tsx"] {
            let Skipped(skipped) = planned(
                "node --test --test-reporter=spec",
                &format!("package.json tests/a.test.js {file}"),
            )
            .unwrap_err();
            assert_eq!(skipped, Path::new(file));
        }
    }
}
