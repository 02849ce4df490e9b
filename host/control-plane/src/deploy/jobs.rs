//! Warns about stored jobs that a new revision could no longer run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_capabilities::sql::jobs::Signature;
use weft_compose::{ActorName, LinkTarget, Manifest, ProviderName};
use weft_remote::called_by;
use weft_runtime::artifact::lazy::LazyComponent;

use super::Deployer;

impl Deployer {
    /// Compares the jobs in the current queues with `manifest` and its `components`. A job that no longer fits stays in its
    /// table, so these are warnings.
    pub(super) async fn stranded_jobs(
        &self,
        manifest: &Manifest,
        components: &BTreeMap<String, Arc<LazyComponent>>,
    ) -> Vec<String> {
        let (state, app) = (self.invoker.state.load_full(), &manifest.app.value);
        let (mut warnings, mut read) = (Vec::new(), BTreeSet::new());
        for (name, queue) in &state.queues {
            let is_involved = queue.state.app == *app || name.actor.app_name() == *app;
            if !is_involved || !read.insert(&name.provider) {
                continue;
            }
            let stored = async { queue.jobs().await?.signatures().await };
            match called_by(queue.caller.clone(), stored).await {
                Ok(stored) => warnings.extend(
                    stored
                        .iter()
                        .filter_map(|jobs| warning(jobs, &name.provider, manifest, components)),
                ),
                Err(error) => warnings.push(format!(
                    "failed to check whether the jobs in {} still fit: {error}",
                    name.provider
                )),
            }
        }
        warnings
    }
}

fn warning(
    jobs: &Signature,
    provider: &ProviderName,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
) -> Option<String> {
    let (actor, app): (ActorName, _) = (jobs.actor.parse().ok()?, &manifest.app.value);
    let mut links = manifest.actors.values().flat_map(|actor| &actor.links);
    let has_queue = links.any(|(key, link)| {
        link.options.queue.as_ref() == Some(provider)
            && key.interface.matches(&jobs.interface)
            && matches!(&link.target.value, LinkTarget::Actor { name } if *name == actor)
    });
    let export = components
        .get(actor.name())
        .and_then(|component| component.description.export(&jobs.interface, &jobs.function));
    let problem = match export {
        _ if provider.app_name() == *app && !has_queue => {
            "has no link with that queue, so such jobs will not run"
        }
        _ if actor.app_name() != *app => return None,
        None => "does not export that function, so such jobs will fail",
        Some((_, export)) if export.types.as_ref() != Some(&jobs.types) => {
            "has other parameters for that function, so such jobs will probably fail"
        }
        Some(_) => return None,
    };
    let count = if jobs.jobs == 1 {
        "1 job".to_owned()
    } else {
        format!("{} jobs", jobs.jobs)
    };
    Some(format!(
        "{provider} stores {count} for `{}` of {actor}, but the new revision {problem}: they stay stored, and can run again \
         after a deploy that restores the link and the function",
        weft_compose::text::one_line(&jobs.function, 100)
    ))
}
