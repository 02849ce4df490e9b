//! Runs the `build` commands of a manifest.
//!
//! A `.stamp` file beside each component records the digests of the last build's command, sources and component. An
//! actor is rebuilt only if one of them has changed. The sources include the files that the compiler has read ([`inputs`]).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime};

use serde_json::json;
use weft_compose::Manifest;
use weft_compose::manifest::{Actor, ComponentRef};
use weft_compose::mount::Mount;
use weft_engine::digest::Digest;

use crate::build_lock::BuildLock;
use crate::failure::{Exit, Failure};
use crate::language::Language;
use crate::obstacles::Obstacles;
use crate::provider::PROGRAMS;
use crate::sources::{Files, Scanner};
use crate::terminal::print_stderr;
use crate::{Project, cargo, inputs, sdk};

/// An actor or a provider that has a `build` command.
struct Target<'m> {
    name: &'m str,
    command: &'m str,
    sources: &'m [String],
    /// The file that the build writes, and the advice if that file is missing afterwards.
    file: String,
    remedy: &'static str,
    /// The value of `WEFT_SETTINGS` for the build.
    settings: Option<String>,
}

fn actors_of<'m>(manifest: &'m Manifest, command: &'m str) -> impl Iterator<Item = &'m Actor> {
    let actors = manifest.actors.values();
    actors.filter(move |actor| actor.build.as_deref() == Some(command))
}

/// Tells an SDK what the actors that `command` builds can read at run time. It gets names, and never a value.
fn settings_for(manifest: &Manifest, command: &str) -> Option<String> {
    let actors = || actors_of(manifest, command);
    let settings = json!({
        "variables": BTreeSet::from_iter(actors().flat_map(|actor| actor.env.keys())),
        "secrets": BTreeSet::from_iter(actors().flat_map(|actor| actor.secrets.keys())),
        "hasFiles": actors().any(|actor| !actor.files.is_empty()),
        "files": BTreeSet::from_iter(actors().flat_map(|actor| &actor.files).filter_map(|files| match &files.value {
            Mount::Source { source, .. } => Some(source),
            _ => None,
        })),
        "hasSockets": actors().flat_map(|actor| actor.links.keys()).any(|key| key.to_string().starts_with("wasi:sockets")),
    });
    let names = |language: &str| command.contains(&format!("{}/{language}/", sdk::FOLDER));
    let is_of_sdk = names("js") || names("python") || command.contains("weft-build-js");
    is_of_sdk.then(|| settings.to_string())
}

fn targets(manifest: &Manifest) -> Vec<Target<'_>> {
    let actors = manifest.actors.iter().filter_map(|(name, actor)| {
        let ComponentRef::Path(file) = &actor.component.value else {
            return None;
        };
        Some(Target {
            name,
            command: actor.build.as_ref()?,
            sources: &actor.sources,
            file: file.clone(),
            remedy: "correct the actor's `component` path; for cargo, `--target-dir` sets the output folder",
            settings: settings_for(manifest, actor.build.as_ref()?),
        })
    });
    let providers = manifest.providers.iter().filter_map(|(name, provider)| {
        Some(Target {
            name,
            command: provider.project.build.as_ref()?,
            sources: &provider.project.sources,
            file: format!("{PROGRAMS}/{}", provider.command.as_ref()?.args.first()?),
            remedy: "the first word of the provider's `command` must name the program that the build writes",
            settings: None,
        })
    });
    actors.chain(providers).collect()
}

/// Returns the files that the compilers have read in their last builds. A compiler that fails lists no files, so after a failure
/// that may be any file of the project.
pub fn inputs_of_compilers(project: &Project, manifest: &Manifest, has_failed: bool) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for Target { command, file, .. } in targets(manifest) {
        all.extend(inputs::of(project, &project.path(file)).into_iter().flatten());
        if has_failed && (command.contains("cargo ") || command.contains("--lang go")) {
            all.push(project.path("."));
        }
    }
    all
}

/// Builds the actors and providers that are out of date, and stops at the first failure. Returns `false` if sources changed during
/// the build.
pub fn build_all(
    project: &Project,
    lock: &BuildLock,
    manifest: &Manifest,
    scanner: &mut Scanner<'_>,
    force: bool,
) -> Result<bool, Failure> {
    // One command may build several actors.
    let mut ran = HashSet::new();
    let mut checked = HashSet::new();
    let mut is_current = true;
    let targets = targets(manifest);
    let started = SystemTime::now();

    for target in &targets {
        let Target {
            name,
            command,
            file,
            remedy,
            ..
        } = target;

        let component = project.path(file);
        let stamp_file = component.with_added_extension("stamp");
        let sdk = sdk::update(project, command)?;
        let before = scan(project, target, scanner)?;

        let stamp = |scanner: &mut Scanner<'_>, files: &Files| {
            let inputs = inputs_digest(project, target, files);
            // A provider in Python also needs its folder.
            let folder = if component.with_added_extension("d").is_dir() {
                " with its folder"
            } else {
                ""
            };
            scanner
                .digest_of_output(&component)
                .map(|built| format!("{inputs}{sdk} {built}{folder}\n{}", source_lines(project, files)))
        };

        // Without cargo's list of inputs, only cargo can tell whether the component is current.
        let must_run = force || command.contains("cargo build") && inputs::listed_for(&component).is_none();
        let last = fs::read_to_string(&stamp_file).ok();
        let is_stale = must_run || last.is_none() || last != stamp(scanner, &before);

        let obstacles = (is_stale && checked.insert(command))
            .then(|| obstacles_of(project, manifest, command))
            .flatten();
        if let Some(obstacles) = &obstacles {
            print_stderr(&obstacles.to_string());
        }
        if let Some(refusal) = obstacles.as_ref().and_then(Obstacles::refusal) {
            return Err(Failure::text(Exit::Input, refusal));
        }
        if !is_stale {
            continue;
        }

        if ran.insert(inputs_digest(project, target, &before)) {
            run_command(project, lock, target, obstacles.as_ref())?;
        }

        let after = scan(project, target, scanner)?;
        let stamp = stamp(scanner, &after).ok_or_else(|| {
            let text = format!("the build of {name} has not written {file}: {remedy}");
            Failure::text(Exit::Input, text)
        })?;

        let is_certain = is_unchanged(&before, &after, started);
        // No later build accepts a stamp with this word, but a deploy still learns the sources from it.
        let doubt = if is_certain { "" } else { "uncertain " };
        fs::write(&stamp_file, format!("{doubt}{stamp}")).map_err(Failure::io("write", &stamp_file))?;
        is_current &= is_certain;
    }

    Ok(is_current)
}

fn obstacles_of(project: &Project, manifest: &Manifest, command: &str) -> Option<Obstacles> {
    Obstacles::find(
        &project.path("."),
        command,
        &Vec::from_iter(actors_of(manifest, command)),
    )
}

/// Prints the obstacles that a build of all actors would list first.
pub fn warn_of_obstacles(project: &Project, manifest: &Manifest) {
    let commands = BTreeSet::from_iter(
        manifest
            .actors
            .values()
            .filter_map(|actor| actor.build.as_deref()),
    );
    for obstacles in commands
        .iter()
        .filter_map(|command| obstacles_of(project, manifest, command))
    {
        print_stderr(&obstacles.to_string());
        if let Some(refusal) = obstacles.refusal() {
            print_stderr(&refusal);
        }
    }
}

/// Rejects the manifest `file` if one of its components was built from other sources than those beside it.
///
/// A pipeline may deploy a component without its stamp or its sources, so only a source that exists can differ.
pub fn check_sources(file: &Path, manifest: &Manifest) -> Result<(), Failure> {
    let project = Project {
        manifest: file.to_owned(),
    };
    let mut scanner = Scanner::new(&project);

    for target in targets(manifest) {
        let output = project.path(&target.file);
        let stamp = fs::read_to_string(output.with_added_extension("stamp")).unwrap_or_default();
        let (summary, listed) = stamp.split_once('\n').unwrap_or_default();
        // A build without `weft` leaves an old stamp, which describes another component.
        if !scanner
            .digest_of_output(&output)
            .is_some_and(|built| summary.contains(&built.to_string()))
        {
            continue;
        }

        if let Some(source) = changed_source(&project, &target, listed, &mut scanner) {
            let text = format!(
                "{source} has changed since the build of {}, so the old code would be deployed: run `weft build` first, or `weft deploy` without a file",
                target.name
            );
            return Err(Failure::text(Exit::Input, text));
        }
    }
    Ok(())
}

/// A source that differs from the lines that a stamp has `listed`.
fn changed_source(
    project: &Project,
    target: &Target<'_>,
    listed: &str,
    scanner: &mut Scanner<'_>,
) -> Option<String> {
    let listed = BTreeMap::from_iter(
        listed
            .lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(digest, path)| (path, digest)),
    );
    let mut has_sources = false;
    for (path, built_from) in &listed {
        match scanner.digest(&project.path(path)) {
            Some(digest) if digest.to_string() != *built_from => return Some((*path).to_owned()),
            found => has_sources |= found.is_some(),
        }
    }

    // Without `sources`, a new file may be anything, such as an overlay.
    let named = (has_sources && !target.sources.is_empty()).then(|| scanner.roots(target.sources))?;
    let mut present = scanner
        .scan(&named)
        .ok()?
        .into_keys()
        .filter(|file| *file != project.manifest);
    present.find_map(|file| relative_path(project, &file).filter(|path| !listed.contains_key(path.as_str())))
}

/// The lines of a stamp that name each source with its digest. They depend neither on the project's folder nor on times.
fn source_lines(project: &Project, files: &Files) -> String {
    let line =
        |(file, digest): (&PathBuf, &Digest)| Some(format!("{digest} {}\n", relative_path(project, file)?));
    files.iter().filter_map(line).collect()
}

/// The path that leads from the project's folder to `file`, if it fits into a line.
fn relative_path(project: &Project, file: &Path) -> Option<String> {
    let [folder, file] = [&project.path("."), file].map(|path| std::path::absolute(path).ok());
    let (folder, file) = folder.zip(file)?;

    let (steps, rest) = folder
        .ancestors()
        .enumerate()
        .find_map(|(steps, above)| Some((steps, file.strip_prefix(above).ok()?)))?;
    Some("../".repeat(steps) + rest.to_str().filter(|rest| !rest.contains('\n'))?)
}

/// Whether no source was saved during a build. Otherwise it is unknown which version the build has read. The lists can differ
/// without a save, because the build replaces the compiler's list of inputs.
fn is_unchanged(before: &Files, after: &Files, started: SystemTime) -> bool {
    let is_old = |file: &PathBuf| {
        file.metadata()
            .and_then(|about| about.modified())
            .is_ok_and(|time| time < started)
    };
    let is_kept = |(file, digest)| {
        before
            .get(file)
            .map_or_else(|| is_old(file), |known| known == digest)
    };
    after.iter().all(is_kept) && before.keys().all(|file| file.exists())
}

fn scan(project: &Project, target: &Target<'_>, scanner: &mut Scanner<'_>) -> Result<Files, Failure> {
    let mut roots = scanner.roots(target.sources);
    roots.extend(
        inputs::of(project, &project.path(&target.file))
            .into_iter()
            .flatten(),
    );
    let mut files = scanner.scan(&roots)?;
    files.remove(&project.manifest);
    Ok(files)
}

fn inputs_digest(project: &Project, target: &Target<'_>, files: &Files) -> Digest {
    let folder = project.path(".");
    let mut text = format!("{:?}", Some(target.command));
    text.extend(target.settings.as_deref());
    // In a copy of the project, the compiler's list names the files of the original.
    if inputs::listed_for(&project.path(&target.file)).is_some() {
        text += &format!("{:?}", folder.canonicalize().ok());
    }
    for (file, digest) in files {
        text += &format!("{:?}{digest}", file.trim_prefix(&folder));
    }
    Digest::of(text.as_bytes())
}

fn run_command(
    project: &Project,
    lock: &BuildLock,
    target: &Target<'_>,
    obstacles: Option<&Obstacles>,
) -> Result<(), Failure> {
    let Target {
        name: actor, command, ..
    } = target;
    print_stderr(&format!("building {actor}"));
    let folder = project.path(".");
    let started = Instant::now();

    let mut shell = Command::new("/bin/sh");
    // Builds run this program, which need not be on the `PATH`.
    let script = format!(r#"weft() {{ "${{WEFT_PROGRAM:?}}" "$@"; }}; {command}"#);
    shell.args(["-ec", &script]).current_dir(&folder);
    shell.envs(std::env::current_exe().map(|program| ("WEFT_PROGRAM", program)));
    shell.envs(target.settings.iter().map(|settings| ("WEFT_SETTINGS", settings)));
    // The SDKs then do not name these packages again.
    shell.envs(obstacles.map(|obstacles| ("WEFT_NAMED_PACKAGES", obstacles.packages())));
    if command.contains("cargo ") {
        shell.envs(cargo::tokio_flags(command, &folder));
    }
    let status = lock.run(shell.stdin(Stdio::null()).stdout(std::io::stderr()))?;

    let language = Language::of_command(command);
    if status.success() {
        print_stderr(&format!(
            "built {actor} in {:.1} s",
            started.elapsed().as_secs_f32()
        ));
        if language == Some(Language::Rust) {
            for line in cargo::warnings(command, &folder, &project.path(&target.file)) {
                print_stderr(&format!("warning: {line}"));
            }
        }
        return Ok(());
    }

    if let Some(remedy) = language.and_then(|language| language.missing_tool(&folder)) {
        let text = format!("the build of {actor} failed: {remedy}");
        return Err(Failure::text(Exit::Environment, text));
    }

    let mut text = format!("the build of {actor} failed ({status})");
    if language == Some(Language::Rust) {
        text.extend(
            cargo::advice(command, &folder)
                .into_iter()
                .chain(cargo::advice_on_versions(command, &folder))
                .flat_map(|line| ["\n", line]),
        );
    }
    Err(Failure::text(Exit::Failed, text))
}
