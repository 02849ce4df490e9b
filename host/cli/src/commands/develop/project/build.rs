//! `weft build`: runs the `build` commands of a manifest.
//!
//! A `.stamp` file beside each component records the digests of the last build's command, sources and component. An
//! actor is rebuilt only if one of them has changed.

use std::collections::HashSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Instant;

use weft_compose::Manifest;
use weft_compose::manifest::ComponentRef;
use weft_engine::digest::Digest;

use super::language::Language;
use super::process::{Process, catch_signals};
use super::provider::PROGRAMS;
use super::sources::Scanner;
use super::{Project, ProjectArgs, sdk};
use crate::app::overrides::Overrides;
use crate::commands::develop::validate;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft build\n  weft build && weft deploy app.yaml\n\n\
        Runs the `build` command of each actor in the manifest whose `sources` have changed, and then\n\
        checks the app as `weft validate` does."
)]
pub(crate) struct Build {
    /// Also build actors whose sources have not changed.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    overrides: Overrides,
}

pub(super) fn run(build: &Build, output: Output) -> Result<(), Failure> {
    let project = build.project.find()?;
    catch_signals()?;
    let (manifest, _) = build.overrides.apply(&project.manifest)?;
    build_all(&project, &manifest, &mut Scanner::new(&project), build.force)?;
    validate::files(&[project.manifest], &build.overrides, output)
}

/// An actor or a provider that has a `build` command.
struct Target<'m> {
    name: &'m str,
    command: &'m str,
    sources: &'m [String],
    /// The file that the build writes, and the advice if that file is missing afterwards.
    file: String,
    remedy: &'static str,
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
        })
    });
    let providers = manifest.providers.iter().filter_map(|(name, provider)| {
        Some(Target {
            name,
            command: provider.project.build.as_ref()?,
            sources: &provider.project.sources,
            file: format!("{PROGRAMS}/{}", provider.command.as_ref()?.args.first()?),
            remedy: "the first word of the provider's `command` must name the program that the build writes",
        })
    });
    actors.chain(providers).collect()
}

/// Builds the actors and providers that are out of date, and stops at the first failure. Returns `false` if sources changed during
/// the build.
pub(super) fn build_all(
    project: &Project,
    manifest: &Manifest,
    scanner: &mut Scanner<'_>,
    force: bool,
) -> Result<bool, Failure> {
    // One command may build several actors.
    let (mut ran, mut is_current) = (HashSet::new(), true);
    for target in &targets(manifest) {
        let Target {
            name,
            command,
            file,
            remedy,
            ..
        } = target;
        let component = project.path(file);
        let stamp_file = component.with_added_extension("stamp");
        let (sdk, inputs) = (
            sdk::update(project, command)?,
            inputs_digest(project, target, scanner)?,
        );
        let stamp = |scanner: &mut Scanner<'_>| {
            // A provider in Python also needs its folder.
            let folder = if component.with_added_extension("d").is_dir() {
                " with its folder"
            } else {
                ""
            };
            scanner
                .digest(&component)
                .map(|built| format!("{inputs}{sdk} {built}{folder}\n"))
        };
        if !force && fs::read_to_string(&stamp_file).is_ok_and(|last| Some(last) == stamp(scanner)) {
            continue;
        }
        if ran.insert(inputs) {
            run_command(project, name, command)?;
        }
        let stamp = stamp(scanner).ok_or_else(|| {
            let text = format!("the build of {name} has not written {file}: {remedy}");
            Failure::text(Exit::Input, text)
        })?;
        // If a source was saved during the build, it is unknown which version the build read.
        let is_certain = inputs == inputs_digest(project, target, scanner)?;
        fs::write(&stamp_file, if is_certain { &stamp } else { "" })
            .map_err(Failure::io("write", &stamp_file))?;
        is_current &= is_certain;
    }
    Ok(is_current)
}

fn inputs_digest(
    project: &Project,
    target: &Target<'_>,
    scanner: &mut Scanner<'_>,
) -> Result<Digest, Failure> {
    let (folder, mut text) = (project.path("."), format!("{:?}", Some(target.command)));
    for (file, digest) in scanner.scan(&scanner.roots(target.sources))? {
        if file != project.manifest {
            text += &format!("{:?}{digest}", file.strip_prefix(&folder).unwrap_or(&file));
        }
    }
    Ok(Digest::of(text.as_bytes()))
}

fn run_command(project: &Project, actor: &str, command: &str) -> Result<(), Failure> {
    print_stderr(&format!("building {actor}"));
    let (folder, started) = (project.path("."), Instant::now());
    let mut shell = Command::new("/bin/sh");
    // Builds run this program, which need not be on the `PATH`.
    let script = format!(r#"weft() {{ "${{WEFT_PROGRAM:?}}" "$@"; }}; {command}"#);
    shell.args(["-ec", &script]).current_dir(&folder);
    shell.envs(std::env::current_exe().map(|program| ("WEFT_PROGRAM", program)));
    let status = Process::start(
        shell
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .process_group(0),
    )?
    .wait()?;
    if status.success() {
        print_stderr(&format!(
            "built {actor} in {:.1} s",
            started.elapsed().as_secs_f32()
        ));
        return Ok(());
    }
    Err(
        match Language::of_command(command).and_then(|language| language.missing_tool(&folder)) {
            Some(remedy) => Failure::text(
                Exit::Environment,
                format!("the build of {actor} failed: {remedy}"),
            ),
            None => Failure::text(Exit::Failed, format!("the build of {actor} failed ({status})")),
        },
    )
}
