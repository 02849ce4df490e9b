//! Runs the start-ups of a revision before it is committed, so that a failure rejects the deploy, and a cost is named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_compose::fault::Collector;
use weft_compose::manifest::Actor;
use weft_compose::mount::key_of_files;
use weft_compose::{ActorRecord, FaultKind, Manifest};
use weft_engine::component::start_up::StartUpExport;
use weft_runtime::artifact::lazy::LazyComponent;
use weft_runtime::artifact::started::NoImage;
use weft_runtime::call::command;
use weft_runtime::link::LinkTable;
use weft_runtime::start_up::StartUp;

use super::{Context, DeployError};
use crate::desired::Desired;
use crate::secret::opened::OpenSecrets;

/// The start-ups of a revision.
#[derive(Default)]
pub(super) struct StartUps {
    /// Keeps the images until the reconciler uses them.
    components: Vec<Arc<LazyComponent>>,
    /// The actors whose start-up has succeeded. Only a rollout can show whether another start-up works.
    pub(super) succeeded: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
}

/// Runs the start-up of each actor that has one. Call this only after the policies have allowed the actors' secrets.
pub(super) async fn start_actors(
    context: &Context,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
    is_rollback: bool,
) -> Result<StartUps, DeployError> {
    let mut start_ups = StartUps::default();
    let mut faults = Collector::new(manifest.file.clone());

    for (name, actor) in &manifest.actors {
        let has_start_up =
            |component: &&Arc<LazyComponent>| component.description.start_up() != StartUpExport::None;
        let Some(original) = components.get(name).filter(has_start_up) else {
            continue;
        };
        if actor.preinitialize && original.description.has_initializer {
            start_ups.warnings.push(format!(
                "each request runs the start-up of {name} again, because the actor sets `preinitialize`: remove that setting"
            ));
            continue;
        }
        let files = components.get(&key_of_files(name));
        let Some(started) = started(context, actor, original, files, desired).await? else {
            continue;
        };

        let deployed = desired.actors.get(&actor.name.value);
        let is_known =
            is_rollback || deployed.is_some_and(|deployed| deployed.component == original.digest.to_string());
        match context.components.start(&started).await {
            Ok(()) => drop(start_ups.succeeded.insert(name.clone())),
            Err(NoImage::Failed(cause)) => faults.push(actor.name.span, || {
                FaultKind::Found(format!("the start-up of `{name}` failed: {cause}"))
            }),
            Err(NoImage::Postponed(cause)) => start_ups.warnings.push(format!(
                "each request runs the start-up of {name} until a host can save its result: {cause}"
            )),
            Err(NoImage::Repeats { reason, writes: true, .. }) if !is_known => faults.push(actor.name.span, || {
                FaultKind::Found(format!(
                    "the start-up of `{name}` failed: {reason}, which every request would repeat: create tables with the provider's \
                     `migrations`, and move other writes into a handler"
                ))
            }),
            Err(NoImage::Repeats { reason, took, .. }) => {
                start_ups.warnings.push(format!(
                    "each request runs the start-up of {name} again, because {reason}. That costs each request at least \
                     {:.1} ms: move that code into a handler",
                    took.as_secs_f64() * 1e3
                ));
            }
        }
        start_ups.components.push(started);
    }
    faults.finish(Some(start_ups)).map_err(DeployError::Faults)
}

/// Returns the component of `actor` in the state after its start-up, or `None` if this host lacks one of its secrets.
async fn started(
    context: &Context,
    actor: &Actor,
    original: &Arc<LazyComponent>,
    files: Option<&Arc<LazyComponent>>,
    desired: &Desired,
) -> Result<Option<Arc<LazyComponent>>, DeployError> {
    let digest = files.map(|files| files.digest);
    let record = actor.record(original.digest.to_string(), digest.map(|files| files.to_string()));
    let files = match digest {
        Some(digest) => Some(context.components.files(digest).await?),
        None => None,
    };

    let secrets = open_secrets(context, &record, desired).await;
    let mut links = LinkTable::default();
    secrets.add_to(&mut links, &record);
    links.args = command::arguments(&record, &original.description);
    if links.secrets.values().any(Result::is_err) {
        return Ok(None);
    }

    let start_up = StartUp {
        record: &record,
        component: original,
        files: files.as_ref(),
        links: &links,
        metrics: &context.metrics.actor(record.name.as_str()),
        replayed: None,
    };
    Ok(start_up.component(&context.components, || secrets.used_by(&record)))
}

async fn open_secrets(context: &Context, record: &ActorRecord, desired: &Desired) -> OpenSecrets {
    let only_secrets = Desired {
        secrets: desired.secrets.clone(),
        ..Desired::default()
    };
    let mut secrets = OpenSecrets::new(context.clients.vault.clone());
    secrets.follow(&only_secrets, &[record]).await;
    secrets
}
