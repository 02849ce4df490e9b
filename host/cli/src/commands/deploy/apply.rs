//! `weft deploy`: deploys an app to a running host.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use weft_api::{App, Apps, ByName, Changed, Condition, Policies, Route, Signature, SkippedFiles, ops};
use weft_compose::AppName;
use weft_control_plane::config::Deployment;
use weft_control_plane::deploy::{self, BY_COMPONENT};
use weft_project::Project;
use weft_project::app::files;
use weft_project::app::manifest_text::ManifestText;
use weft_project::app::overrides::Overrides;
use weft_project::app::source::{self, RegistrySettings};
use weft_project::build::{build_all, check_sources};
use weft_project::build_lock::BuildLock;
use weft_project::sources::Scanner;

use super::push;
use crate::app_args::{OverrideArgs, RegistryArgs};
use crate::client::admin::{AdminClient, Answer, HostArgs};
use crate::client::applied::wait_until_applied;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr, with_progress};

/// How often a project is built while its sources change during the builds.
const BUILDS_MAX: usize = 3;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft deploy                           build the project in this folder, and deploy it\n  weft deploy app.yaml                  deploy a manifest whose components are built\n  weft deploy hello.wasm                serve it at /, or at /hello if another app uses /\n  weft deploy app.yaml --overlay staging.yaml --set actors.front.config.mode=test\n  weft deploy app.yaml --copy           also move data to the backends in the file\n\n\
        The command first uploads any components that the host is missing. Deploying an unchanged manifest\n\
        does nothing, and keeps links that were changed with `weft link`. Deploying a changed manifest\n\
        resets those links.\n\n\
        If a host cannot apply part of the app, it deploys the rest, reports the problem as a condition\n\
        (see `weft get conditions`), and retries. The exit code is 1 if a reachable host then does not run an\n\
        actor, or if a provider that hosts start is not healthy. The change stays in effect.\n\n\
        The exit code is also 1 if the new revision fails its probes (health checks) or exceeds the\n\
        failure thresholds of its rollout. The previous revision then serves all calls."
)]
pub(crate) struct Deploy {
    /// Manifest (.yaml) or component (.wasm, oci://...). A component is deployed as an app that is named after it.
    /// Without a file, the command finds app.yaml in this folder or above it, and first builds what has changed.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Show what would change, without deploying it. Components are still uploaded, so that the host can check the
    /// links.
    #[arg(long, hide_short_help = true)]
    dry_run: bool,
    /// Deploy only if the app has not changed since `weft plan` printed this index.
    #[arg(long, value_name = "INDEX", conflicts_with = "copy")]
    expect: Option<u64>,
    /// Replace the current revision immediately, skipping the probes and the steps of the rollout.
    #[arg(long)]
    immediate: bool,
    /// Run the probes of the new revision, but send it no calls until you run `weft rollout resume`.
    #[arg(long, conflicts_with = "immediate")]
    paused: bool,
    /// Return without waiting until the rollout has finished and all running hosts serve the app.
    #[arg(long)]
    detach: bool,
    /// Make the change even if it breaks a caller in another app or strands stored jobs, which `protectCallers` refuses.
    #[arg(long)]
    break_callers: bool,
    /// Before deploying, copy the data of each key-value, sql or blob-store provider whose backend or address changes.
    ///
    /// Actors can use the providers during the copy. The host copies all data, briefly blocks writes while it copies
    /// the latest changes, and then switches the provider. No acknowledged write is lost. If this command is
    /// interrupted, the host continues; run the command again to wait for the result.
    #[arg(long, conflicts_with = "dry_run")]
    copy: bool,
    /// Deploy even if actors then no longer reach their present data. That data stays in its old store.
    #[arg(long, conflicts_with = "copy")]
    no_copy: bool,
    /// With --copy: overwrite or delete any of the app's keys, rows and objects that already exist in the new backend.
    #[arg(long, requires = "copy")]
    replace: bool,
    /// With --copy: do not wait for participating hosts that are unreachable. Writes that those hosts acknowledge
    /// during the copy are lost.
    #[arg(long, requires = "copy")]
    force: bool,
    /// With --copy: copy a database even if some of its parts cannot be reproduced, such as triggers, functions, or
    /// the tables of other schemas with their rows. Run the command without this flag first, to see those parts.
    #[arg(long, requires = "copy")]
    leave_behind: bool,
    /// How to handle schema migrations that may have run without a record. A database that has tables but no history of
    /// Weft's migrations needs this option once.
    #[arg(long, value_enum, value_name = "ACTION", hide_short_help = true)]
    skipped_migrations: Option<Skipped>,
    #[command(flatten)]
    overrides: OverrideArgs,
    #[command(flatten)]
    registries: RegistryArgs,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Skipped {
    /// Run the files.
    Run,
    /// Record the files as done without running them, because their changes were made in another way.
    Record,
}

pub(crate) fn run(deploy: &Deploy, output: Output) -> Result<(), Failure> {
    let mut client = deploy.host.client_for(deploy.file.as_deref())?;
    let file = given_or_built(deploy.file.as_deref(), deploy.overrides.get())?;

    // A rollout is not part of this trace, because the leader traces each of its steps separately.
    let (changed, app) = client.traced("weft deploy", output, |client| {
        apply(client, deploy, &file, output)
    })?;
    let Changed { rollout, index, .. } = changed;
    match rollout {
        _ if deploy.dry_run || deploy.detach => Ok(()),
        Some(started) if deploy.paused => super::rollout::follow(&client, &started, index, true, output),
        Some(started) => super::rollout::follow(&client, &started, index, false, output)
            .and_then(|()| super::hosts::check_app(&client, app.as_str())),
        None => {
            wait_until_applied(&client, index, output)?;
            super::hosts::check_app(&client, app.as_str())
        }
    }
}

/// Returns `file`, or else the manifest of the current project, whose components are then up to date.
pub(super) fn given_or_built(file: Option<&Path>, overrides: &Overrides) -> Result<PathBuf, Failure> {
    if let Some(file) = file {
        return Ok(file.to_owned());
    }

    let project = Project::find(None)?;
    let lock = BuildLock::acquire(&project)?;
    let (manifest, _) = overrides.apply(&project.manifest)?;

    // A build can itself write a source, such as a lock file.
    for _ in 0..BUILDS_MAX {
        if build_all(&project, &lock, &manifest, &mut Scanner::new(&project), false)? {
            return Ok(project.manifest);
        }
    }

    let text = "the sources have changed during each build, so nothing was deployed: if the build writes those files, leave \
        them out of the actor's `sources`, or add them to .gitignore";
    Err(Failure::text(Exit::Failed, text))
}

/// Deploys the app, and returns the host's answer and the name of the app.
fn apply(
    client: &AdminClient,
    deploy: &Deploy,
    file: &Path,
    output: Output,
) -> Result<(Changed, AppName), Failure> {
    let Prepared {
        mut request,
        app,
        source,
    } = prepare(
        client,
        (file, deploy.overrides.get()),
        &deploy.registries.settings(),
        output,
    )?;

    request.skipped_migrations = deploy.skipped_migrations.map(|action| match action {
        Skipped::Run => SkippedFiles::Run,
        Skipped::Record => SkippedFiles::Record,
    });
    (request.dry_run, request.expect) = (deploy.dry_run, deploy.expect);
    (request.immediate, request.paused) = (deploy.immediate, deploy.paused);
    request.break_callers = deploy.break_callers;
    request.no_copy = deploy.no_copy;

    let locate = |failure| source.locate(failure, &request.manifest);
    if deploy.copy {
        let options = crate::commands::operate::provider::MigrationOptions {
            replace: deploy.replace,
            force: deploy.force,
            leave_behind: deploy.leave_behind,
        };
        crate::commands::operate::provider::migrate_data(client, &request, &options, output)
            .map_err(locate)?;
    }

    let deploying = || client.send(&ops::DEPLOY.body(&request));
    let changed: Answer<Changed> = with_progress("deploying", output, deploying).map_err(locate)?;
    show(&changed, output)?;
    Ok((changed.read()?, app))
}

/// A deploy whose components are on the host.
pub(crate) struct Prepared {
    pub(crate) request: weft_api::Deploy,
    app: AppName,
    /// The files that the request's manifest comes from.
    pub(crate) source: ManifestText,
}

/// Uploads the components that the host is missing, and returns the request that deploys the app or component in
/// `file`.
pub(crate) fn prepare(
    client: &AdminClient,
    (file, overrides): (&Path, &Overrides),
    registries: &RegistrySettings,
    output: Output,
) -> Result<Prepared, Failure> {
    let (mut deployment, source) = files::one(file, overrides, registries)?;
    check_sources(file, &deployment.manifest)?;
    files::check(&deployment, &source)?;

    let mut text = source.text.clone();
    if deployment.by == BY_COMPONENT
        && let Some(holder) = app_with_root_route(client, &deployment.manifest.app.value)?
    {
        deploy::route_under_name(&mut deployment.manifest);
        text = deployment.manifest.to_yaml();
        let name = deployment.manifest.app.value.app();
        print_stderr(&format!(
            "weft: {name} is served at /{name}, because {holder} has the route /"
        ));
    }

    let signatures = required_signatures(client, &deployment, registries)?;
    let app = deployment.manifest.app.value.clone();

    // Hosts do not read WIT files, so they get a manifest that contains the types.
    if deployment
        .manifest
        .providers
        .values()
        .any(|provider| provider.capability == weft_compose::Capability::Custom)
    {
        text = deployment.manifest.to_yaml();
    }

    let request = weft_api::Deploy {
        signatures,
        ..pushed(client, deployment, text, file, output)?
    };
    Ok(Prepared { request, app, source })
}

/// Fetches the signatures of the components from registries, if the policy of the app's namespace asks for them.
fn required_signatures(
    client: &AdminClient,
    deployment: &Deployment,
    registries: &RegistrySettings,
) -> Result<Vec<Signature>, Failure> {
    let sources = deployment
        .files
        .values()
        .filter_map(|component| Some((component.path.to_str()?, component.digest)));
    let pulled: BTreeMap<_, _> = sources.filter(|(path, _)| source::is_reference(path)).collect();
    if pulled.is_empty() {
        return Ok(Vec::new());
    }
    let request = ops::LIST_POLICIES.query(&ByName::new(deployment.manifest.app.value.namespace()));
    // If the policies cannot be read, the deploy names what is missing.
    let policies = client
        .send::<_, Policies>(&request)
        .map(|list| list.policies)
        .unwrap_or_default();
    if !policies
        .iter()
        .any(|policy| policy.rules.get("signer").is_some_and(|keys| !keys.is_empty()))
    {
        return Ok(Vec::new());
    }
    let registries = registries.registries(pulled.keys().copied())?;
    let fetched = pulled
        .into_iter()
        .map(|(path, digest)| source::signatures(path, digest, &registries));
    Ok(fetched.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Sends the components that the host lacks, and returns the request that deploys them with the manifest `text`.
pub(crate) fn pushed(
    client: &AdminClient,
    deployment: Deployment,
    text: String,
    file: &Path,
    output: Output,
) -> Result<weft_api::Deploy, Failure> {
    let mut digests = BTreeMap::new();
    let mut sent = HashSet::new();
    for (actor, component) in deployment.files {
        let deployed = deployment.manifest.actors.get(&actor);
        let deployed = deployed.map(|actor| actor.name.value.as_str());
        digests.insert(actor, component.digest.to_string());

        // Several actors may run the same component.
        if sent.insert(component.digest) {
            push::send_revision(client, component, deployed, output)?;
        }
    }
    Ok(weft_api::Deploy {
        manifest: text,
        file: file.display().to_string(),
        digests,
        migrations: deployment.migrations,
        skipped_migrations: None,
        signatures: Vec::new(),
        by: None,
        dry_run: false,
        expect: None,
        immediate: false,
        paused: false,
        break_callers: false,
        no_copy: false,
    })
}

/// Returns the name of another app that has a catch-all route, if there is one.
fn app_with_root_route(client: &AdminClient, own: &AppName) -> Result<Option<String>, Failure> {
    let Apps { apps, .. } = client.send(&ops::LIST_APPS.request())?;
    let takes_all = |route: &Route| {
        route.path == "/" && route.host.is_none() && route.methods.is_empty() && route.headers.is_empty()
    };
    let is_holder = |app: &App| app.name != own.as_str() && app.routes.iter().any(takes_all);
    Ok(apps.into_iter().find(is_holder).map(|app| app.name))
}

/// Prints what a command changed, with warnings and conditions.
pub(crate) fn show(changed: &Answer<Changed>, output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        return print_json(&changed.json);
    }
    let mut changed = changed.read()?;
    if !changed.changed {
        changed.summary.push("nothing to change".to_owned());
    }
    print(&changed.summary.join("\n"))?;
    print_warnings_and_conditions(&changed);
    Ok(())
}

/// Prints the warnings of a change, and a condition for each part that the host could not apply yet.
pub(crate) fn print_warnings_and_conditions(changed: &Changed) {
    for warning in &changed.warnings {
        print_stderr(&format!("weft: warning: {warning}"));
    }
    for Condition { subject, reason, .. } in &changed.conditions {
        print_stderr(&format!("weft: condition: {subject}: {reason}"));
    }
}
