//! `weft validate` and `weft schema`: check manifests and print their schema, without a host.

use std::collections::HashSet;
use std::iter;
use std::path::PathBuf;

use serde_json::json;
use weft_capabilities::error_chain;
use weft_compose::schema::json_schema;
use weft_project::Project;
use weft_project::app::files;
use weft_project::app::overrides::Overrides;
use weft_project::app::source::RegistrySettings;
use weft_project::build::warn_of_obstacles;

use crate::app_args::OverrideArgs;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft validate\n  weft validate apps/*/app.yaml\n  weft validate app.yaml --overlay staging.yaml\n\n\
        Checks manifests and the components that they refer to, including interface types. No host is\n\
        needed. To check a manifest against what is deployed, use `weft plan`. The command lists all\n\
        errors, and exits with code 3 if there are any.\n\n\
        For JavaScript and Python, it also warns about the packages and the code that cannot work in an\n\
        actor. That needs no build, and does not change the exit code."
)]
pub(crate) struct Validate {
    /// Manifests to check. Defaults to app.yaml in the current folder or the nearest parent folder.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    overrides: OverrideArgs,
}

pub(crate) fn run(validate: Validate, output: Output) -> Result<(), Failure> {
    let overrides = validate.overrides.get();
    let mut manifests = validate.files;
    if manifests.is_empty() {
        manifests.push(Project::find(None)?.manifest);
    }

    for file in &manifests {
        // The next step reports the errors of a manifest.
        if let Ok((manifest, _)) = overrides.apply(file) {
            warn_of_obstacles(
                &Project {
                    manifest: file.clone(),
                },
                &manifest,
            );
        }
    }

    files(&manifests, overrides, output)
}

pub(crate) fn files(files: &[PathBuf], overrides: &Overrides, output: Output) -> Result<(), Failure> {
    let manifests: Vec<_> = files.iter().map(|file| overrides.apply(file)).collect();
    let references = manifests
        .iter()
        .flatten()
        .flat_map(|(manifest, _)| files::references(manifest));
    let registries = RegistrySettings::from_env().registries(references)?;

    let mut faults = Vec::new();
    let mut sound = Vec::new();
    for (file, manifest) in iter::zip(files, manifests) {
        let read = manifest.and_then(|(manifest, text)| {
            let deployment = files::with_components(manifest, &text, file, &registries)?;
            Ok((deployment, text))
        });
        let (deployment, text) = match read {
            Ok(read) => read,
            Err(failure) => {
                faults.push(failure.message);
                continue;
            }
        };

        print_warnings(file, &deployment);

        let of_components = component_faults(file, &deployment);
        if !of_components.is_empty() {
            faults.extend(of_components);
            continue;
        }

        match files::check(&deployment, &text)
            .and_then(|notes| check_dangers(&deployment.manifest, &text).map(|()| notes))
        {
            Ok(notes) => {
                for note in &notes {
                    print_stderr(&format!("weft: note: {}: {note}", file.display()));
                }
                sound.push(summary(file, &deployment.manifest, output));
            }
            Err(failure) => faults.push(failure.message),
        }
    }

    if !sound.is_empty() {
        print(&sound.join("\n"))?;
    }
    match faults.as_slice() {
        [] => Ok(()),
        faults => Err(Failure::text(Exit::Input, faults.join("\n"))),
    }
}

/// Prints the warnings about the migrations and the routes of an app.
fn print_warnings(file: &std::path::Path, deployment: &weft_control_plane::config::Deployment) {
    // These are only warnings, because whether they block a deploy depends on whether the database has already run
    // the files.
    let migrations = deployment.migrations.values().flatten();
    for problem in migrations.filter_map(|file| file.problem.as_ref()) {
        print_stderr(&format!("weft: warning: {problem}"));
    }

    for warning in deployment.manifest.route_warnings() {
        print_stderr(&format!("weft: warning: {}: {warning}", file.display()));
    }
}

/// Returns an error message for each actor whose component is invalid or has imports that no host provides.
fn component_faults(
    file: &std::path::Path,
    deployment: &weft_control_plane::config::Deployment,
) -> Vec<String> {
    let mut faults = Vec::new();
    // Several actors may run the same component.
    let mut valid = HashSet::new();

    for (actor, component) in &deployment.files {
        if valid.contains(&component.digest) {
            continue;
        }
        match component.validate().and_then(|()| component.check_imports()) {
            Ok(()) => drop(valid.insert(component.digest)),
            Err(error) => faults.push(format!(
                "{}: actor `{actor}`: {}",
                file.display(),
                error_chain(&error)
            )),
        }
    }

    faults
}

/// Returns the line that reports a valid manifest.
fn summary(file: &std::path::Path, manifest: &weft_compose::Manifest, output: Output) -> String {
    let app = &manifest.app.value;
    let actors = manifest.actors.len();
    let providers = manifest.providers.len();

    match output {
        Output::Json => {
            json!({ "file": file, "app": app, "actors": actors, "providers": providers }).to_string()
        }
        Output::Text => format!(
            "{}: {app} is valid: actors {actors}, providers {providers}, routes {}",
            file.display(),
            manifest.routes().count()
        ),
    }
}

/// `weft schema`.
pub(crate) fn schema() -> Result<(), Failure> {
    print_json(&json_schema())
}

/// Rejects the settings that a deploy would reject. `weft up` leaves them to its host, which can serve a stored revision instead.
fn check_dangers(
    manifest: &weft_compose::Manifest,
    text: &weft_project::app::manifest_text::ManifestText,
) -> Result<(), Failure> {
    let mut faults = weft_compose::fault::Collector::new(manifest.file.clone());
    weft_checks::dangers::of_manifest(manifest, &mut faults);
    faults.finish(Some(())).map_err(|faults| text.failure(faults))
}
