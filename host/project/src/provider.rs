//! Adds an external provider to a project, and builds its program.
//!
//! A build writes the SDK and the [`bindings`] of the provider's world, and puts the program into [`PROGRAMS`]. `weft dev`
//! starts programs from that folder, and an operator copies its content to the hosts.

mod bindings;

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::app::files;
use crate::app::provider_world::ProviderWorld;
use crate::draft::Draft;
use crate::failure::{Exit, Failure};
use crate::language::{Language, Values, template};
use crate::{Project, inputs, sdk};

/// The folder of the built programs, relative to the project.
pub const PROGRAMS: &str = "build/providers";
/// Starts a provider in Python. Its code and its packages are in a folder that is named after this script.
const PYTHON_STARTER: &str = r#"#!/bin/sh
folder="$(readlink -f -- "$0").d"
PYTHONPATH="$folder/sdk:$folder/packages" exec python3 -u "$folder/app/main.py" "$@"
"#;

#[derive(Debug, Clone, Copy)]
pub enum Source {
    Rust,
    Python,
}

/// Adds the files of a new provider, and its entry in the manifest.
pub fn add(draft: &mut Draft, name: &str, language: Language) -> Result<(), Failure> {
    let (flag, files) = match language {
        Language::Rust => (
            "rust",
            [
                ("Cargo.toml", template!("provider/Cargo.toml")),
                ("src/main.rs", template!("provider/main.rs")),
            ],
        ),
        Language::Python => (
            "python",
            [
                ("requirements.txt", template!("provider/requirements.txt")),
                ("main.py", template!("provider/main.py")),
            ],
        ),
        _ => {
            return Err(Failure::text(
                Exit::Usage,
                "providers have templates only for `--lang rust` and `--lang python`",
            ));
        }
    };

    let values = Values {
        package: draft.package(),
        app: "",
        actor: name,
        flags: vec![flag],
    };

    for (file, template) in files {
        draft.create(&format!("{name}/{file}"), values.fill(template))?;
    }
    draft.create(
        &format!("wit/{name}.wit"),
        values.fill(template!("provider/provider.wit")),
    )?;

    draft.declare(
        &["providers"],
        values.fill(template!("provider/entry.yaml")).trim_end(),
    )
}

/// Builds the provider whose sources are in the folder `name`. `flags` are further arguments for cargo or pip.
pub fn build(project: &Project, name: &str, language: Source, flags: &[OsString]) -> Result<(), Failure> {
    let (manifest, _) = files::parsed(&project.manifest)?;
    let found = manifest
        .providers
        .get(name)
        .and_then(|provider| Some((provider, provider.command.as_ref()?.args.first()?)));
    let (provider, program) = found.ok_or_else(|| {
        Failure::text(
            Exit::Input,
            format!("the app has no provider `{name}` with a `command`: add it to the manifest"),
        )
    })?;

    let invalid = |reason| Failure::text(Exit::Input, reason);
    let world =
        ProviderWorld::read(&project.path("."), provider).map_err(|error| invalid(error.to_string()))?;

    let (folder, generated) = match language {
        Source::Rust => ("src/bindings", bindings::rust::generate(&world)),
        Source::Python => ("bindings", bindings::python::generate(&world)),
    };
    write_bindings(&project.path(name).join(folder), &generated.map_err(invalid)?)?;

    let program = project.path(PROGRAMS).join(program);
    let content = match language {
        Source::Rust => build_rust(project, name, &program, flags)?,
        Source::Python => build_python(project, name, &program.with_added_extension("d"), flags)?,
    };

    // A running program cannot be overwritten, but it can be replaced.
    let new = program.with_added_extension("new");
    fs::create_dir_all(project.path(PROGRAMS))
        .and_then(|()| fs::write(&new, content))
        .and_then(|()| fs::set_permissions(&new, fs::Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&new, &program))
        .map_err(Failure::io("write", &program))
}

/// Replaces the generated files in `folder`, and never changes a file that the user has written.
fn write_bindings(folder: &Path, files: &[(String, String)]) -> Result<(), Failure> {
    let is_generated =
        |file: &Path| fs::read_to_string(file).is_ok_and(|text| text.contains(bindings::NOTICE));
    let existing = folder
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let existing: Vec<_> = existing
        .filter(|file| file.extension().is_some_and(|end| end == "rs" || end == "py"))
        .collect();
    if let Some(file) = existing.iter().find(|file| !is_generated(file)) {
        let text = format!(
            "{} is in the folder for generated bindings: move it to another folder",
            file.display()
        );
        return Err(Failure::text(Exit::Input, text));
    }
    for file in existing
        .iter()
        .filter(|file| files.iter().all(|(name, _)| !file.ends_with(name)))
    {
        fs::remove_file(file).map_err(Failure::io("delete", file))?;
    }
    sdk::write(&folder.join(".gitignore"), "*\n")?;
    files
        .iter()
        .try_for_each(|(name, text)| sdk::write(&folder.join(name), text))
}

/// Runs cargo, lists its inputs beside `output`, and returns the content of the program.
fn build_rust(project: &Project, name: &str, output: &Path, flags: &[OsString]) -> Result<Vec<u8>, Failure> {
    sdk::copy(project, "rust")?;
    let lock = project.path(name).join("Cargo.lock");
    if !lock.exists() {
        // The first build uses the versions with which the SDK was tested. Cargo removes the other packages from the file.
        fs::copy(project.path(sdk::FOLDER).join("rust/Cargo.lock"), &lock)
            .map_err(Failure::io("write", &lock))?;
    }

    let mut cargo = Command::new("cargo");
    cargo.args([
        "build",
        "--release",
        "--target-dir=target/providers",
        "--message-format=json-render-diagnostics",
    ]);
    cargo
        .arg(format!("--manifest-path={name}/Cargo.toml"))
        .args(flags);
    let messages = run(project, Language::Rust, &mut cargo)?;

    let programs = messages.lines().filter_map(|line| {
        Some(
            serde_json::from_str::<Value>(line).ok()?["executable"]
                .as_str()?
                .to_owned(),
        )
    });
    match &programs.collect::<Vec<_>>()[..] {
        [program] => {
            let mut listed = inputs::listed_for(Path::new(program)).unwrap_or_default();
            listed.retain(|file| {
                !file
                    .parent()
                    .is_some_and(|folder| folder.ends_with("src/bindings"))
            });

            // The provider may have been written in Python before.
            if output.with_extension("d").is_dir() {
                remove(&output.with_extension("d"))?;
            }
            inputs::write(output, &listed)?;
            fs::read(program).map_err(Failure::io("read", Path::new(program)))
        }
        _ => Err(Failure::text(
            Exit::Input,
            format!("{name} must build exactly one program: add `-- --bin NAME` to its `build`"),
        )),
    }
}

/// Fills `folder` with the provider's code and packages, and returns the content of the script that starts it.
fn build_python(
    project: &Project,
    name: &str,
    folder: &Path,
    flags: &[OsString],
) -> Result<Vec<u8>, Failure> {
    sdk::copy(project, "provider")?;
    let version = check_python(project, name)?;
    update_packages(project, name, folder, &version, flags)?;

    copy_folder(&project.path(sdk::FOLDER).join("provider"), &folder.join("sdk"))?;
    copy_folder(&project.path(name), &folder.join("app"))?;
    Ok(PYTHON_STARTER.into())
}

/// Checks the version of Python and the syntax of the provider's `main.py`, and returns that version.
fn check_python(project: &Project, name: &str) -> Result<String, Failure> {
    let check = "import ast, sys; sys.tracebacklimit = 0; assert sys.version_info >= (3, 10), 'Python 3.10 is required'; \
        ast.parse(open(sys.argv[1], 'rb').read(), sys.argv[1]); print(sys.version)";
    run(
        project,
        Language::Python,
        Command::new("python3").args(["-c", check, &format!("{name}/main.py")]),
    )
}

/// Installs the requirements of the SDK and of the provider into `folder`, unless they are installed already.
fn update_packages(
    project: &Project,
    name: &str,
    folder: &Path,
    version: &str,
    flags: &[OsString],
) -> Result<(), Failure> {
    let sources = std::path::absolute(project.path(name)).map_err(Failure::io("find", Path::new(name)))?;
    let mut lists = vec![
        sources
            .with_file_name(sdk::FOLDER)
            .join("provider/requirements.txt"),
        sources.join("requirements.txt"),
    ];
    lists.retain(|list| list.exists());

    let mut wanted = format!("{version}{flags:?}\n");
    for list in &lists {
        wanted += &(files::text_of("the file", list)? + "\n");
    }
    if has_line(&wanted, &["-e", "--editable"]) {
        let text = format!(
            "{name}/requirements.txt has an editable package, which would be missing on other machines: remove `-e`"
        );
        return Err(Failure::text(Exit::Input, text));
    }

    // A list can contain the password of a package index, so only its digest is shipped.
    let digest = weft_engine::digest::Digest::of(wanted.as_bytes()).to_hex();
    let stamp = folder.join("packages/.stamp");
    // Only pip knows what other lists and local packages contain, so they are installed by each build.
    if has_local_files(&wanted) || !fs::read_to_string(&stamp).is_ok_and(|installed| installed == digest) {
        install_packages(project, &sources, &lists, folder, flags)?;
        sdk::write(&stamp, &digest)?;
    }
    Ok(())
}

/// Whether a line of `requirements` begins with one of `starts`.
fn has_line(requirements: &str, starts: &[&str]) -> bool {
    requirements
        .lines()
        .any(|line| starts.iter().any(|start| line.trim_start().starts_with(start)))
}

/// Whether `requirements` refers to another list or to a local package.
fn has_local_files(requirements: &str) -> bool {
    has_line(requirements, &["-r", "--requirement", "-c", "--constraint", "."])
        || requirements
            .split_whitespace()
            .any(|word| word.contains("file:") || word.contains('/') && !word.contains("://"))
}

/// Runs pip in `sources`, and replaces the packages in `folder` with the packages that `lists` name.
fn install_packages(
    project: &Project,
    sources: &Path,
    lists: &[std::path::PathBuf],
    folder: &Path,
    flags: &[OsString],
) -> Result<(), Failure> {
    // The previous packages stay usable if the installation fails.
    let new = std::path::absolute(folder.join("packages.new")).map_err(Failure::io("find", folder))?;
    remove(&new)?;

    let mut pip = pip(project)?;
    pip.args([
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-warn-conflicts",
        "--target",
    ])
    .arg(&new);
    pip.args(lists.iter().flat_map(|list| [Path::new("--requirement"), list]))
        .current_dir(sources)
        .args(flags);
    run(
        project,
        Language::Python,
        pip.env("PIP_ROOT_USER_ACTION", "ignore"),
    )?;

    let packages = folder.join("packages");
    remove(&packages)?;
    fs::rename(&new, &packages).map_err(Failure::io("write", &packages))?;
    Ok(())
}

/// The machine's pip, or else the pip of a new virtual environment.
fn pip(project: &Project) -> Result<Command, Failure> {
    let mut pip = Command::new("python3");
    if !Command::new("python3")
        .args(["-c", "import pip"])
        .output()
        .is_ok_and(|ran| ran.status.success())
    {
        let venv = project.path("build/.cache/pip");
        let venv = std::path::absolute(&venv).map_err(Failure::io("find", &venv))?;
        run(project, Language::Python, pip.args(["-m", "venv"]).arg(&venv))?;
        pip = Command::new(venv.join("bin/python"));
    }
    pip.args(["-m", "pip"]);
    Ok(pip)
}

/// Runs a tool, by default in the project's folder, and returns its stdout.
fn run(project: &Project, language: Language, tool: &mut Command) -> Result<String, Failure> {
    let folder = project.path(".");
    if tool.get_current_dir().is_none() {
        tool.current_dir(&folder);
    }
    let ran = tool.stderr(Stdio::inherit()).output();
    let program = Path::new(tool.get_program());
    match ran {
        Ok(ran) if ran.status.success() => Ok(String::from_utf8_lossy_owned(ran.stdout)),
        _ if let Some(remedy) = language.missing_tool(&folder) => {
            Err(Failure::text(Exit::Environment, remedy))
        }
        Ok(ran) => Err(Failure::text(
            Exit::Failed,
            format!("{} failed ({})", program.display(), ran.status),
        )),
        Err(error) => Err(Failure::io("run", program)(error)),
    }
}

fn remove(folder: &Path) -> Result<(), Failure> {
    if folder.exists() {
        fs::remove_dir_all(folder).map_err(Failure::io("delete", folder))?;
    }
    Ok(())
}

/// Replaces `to` with a copy of `from`. Hidden files are left out, because a file such as `.env` contains secrets.
/// Virtual environments are left out too.
fn copy_folder(from: &Path, to: &Path) -> Result<(), Failure> {
    remove(to)?;
    let is_wanted = |entry: &walkdir::DirEntry| {
        entry.depth() == 0
            || entry.file_name() != "__pycache__"
                && !entry.file_name().as_encoded_bytes().starts_with(b".")
                && !entry.path().join("pyvenv.cfg").exists()
    };
    for entry in walkdir::WalkDir::new(from)
        .follow_links(true)
        .into_iter()
        .filter_entry(is_wanted)
    {
        let entry = entry.map_err(|error| Failure::new(Exit::Input, &error))?;
        let Ok(relative) = entry.path().strip_prefix(from) else {
            continue;
        };
        let copy = to.join(relative);
        let copied = if entry.file_type().is_dir() {
            fs::create_dir_all(&copy)
        } else {
            fs::copy(entry.path(), &copy).map(drop)
        };
        copied.map_err(Failure::io("write", &copy))?;
    }
    Ok(())
}
