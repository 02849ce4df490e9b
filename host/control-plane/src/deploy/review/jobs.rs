//! Finds the stored jobs that could not run after a change. Such jobs stay in their table.

use std::collections::BTreeSet;

use weft_capabilities::sql::jobs::Signature;
use weft_compose::text::one_line;
use weft_compose::{ActorName, ActorRecord, ProviderName};
use weft_engine::component::description::Function;
use weft_lattice::codec::Fit;
use weft_remote::called_by;
use weft_runtime::link::check::Misfit;
use weft_runtime::link::job_types::{JobTypes, SIDES, parameter_names};
use weft_runtime::link::queue::QueueName;
use weft_runtime::snapshot::Snapshot;

use super::links::moved_parameters;
use super::{Comparison, Review, Revision, has_wrong_results};

impl Comparison<'_> {
    /// Checks the jobs that the app stores, and the jobs that other apps store for it.
    pub(super) async fn check_jobs(&self, state: &Snapshot, review: &mut Review) {
        let app = self.proposal.app;
        let mut read = BTreeSet::new();
        for (name, queue) in &state.queues {
            let is_involved = queue.state.app == *app || name.actor.app_name() == *app;
            if !is_involved || !read.insert(&name.provider) {
                continue;
            }

            let stored = called_by(queue.caller.clone(), async {
                queue.jobs().await?.signatures().await
            })
            .await;
            let is_admitted = |(actor, _): &(ActorRecord, _)| actor.allows(&queue.state.app);
            if let Err(error) = &stored
                && (queue.state.app == *app || self.before.actors.get(&name.actor).is_some_and(is_admitted))
            {
                review.warnings.insert(format!(
                    "failed to check whether the jobs in {} still fit: {error}",
                    name.provider
                ));
            }

            let may_have_others = stored.is_err() || self.after.is_gradual;
            let mut stored = stored.unwrap_or_default();
            if may_have_others {
                let mut possible = self.possible_jobs(&name.provider);
                possible.retain(|new| {
                    !stored.iter().any(|own| {
                        (&own.actor, &own.function, &own.types) == (&new.actor, &new.function, &new.types)
                    })
                });
                stored.extend(possible);
            }

            for jobs in &stored {
                // An app can write any row into its table, but only the jobs of a queue can block the app that runs them.
                let has_queue =
                    |known: &QueueName| known.provider == name.provider && known.actor.as_str() == jobs.actor;
                if queue.state.app == *app || state.queues.keys().any(has_queue) {
                    self.check_group(jobs, &name.provider, review);
                }
            }
        }
    }

    /// The jobs that the deployed links can store in `queue`, each with the count 0.
    fn possible_jobs(&self, queue: &ProviderName) -> Vec<Signature> {
        let callers = self.before.callers().chain(self.incoming.iter().copied());
        let mut possible = Vec::new();
        for caller in callers.filter(|caller| caller.link.options.queue.as_ref() == Some(queue)) {
            for import in self.descriptions.imports(caller).unwrap_or_default() {
                possible.extend(
                    import
                        .functions
                        .iter()
                        .filter(|function| !function.has_result())
                        .map(|function| Signature {
                            actor: caller.link.target.name().unwrap_or_default().to_owned(),
                            interface: import.interface.clone(),
                            function: function.name.clone(),
                            types: JobTypes::column(function, true),
                            parameters: String::new(),
                            jobs: 0,
                        }),
                );
            }
        }
        possible
    }

    fn check_group(&self, jobs: &Signature, queue: &ProviderName, review: &mut Review) {
        let Ok(actor) = jobs.actor.parse::<ActorName>() else {
            return;
        };
        let is_own_queue = queue.app_name() == *self.proposal.app;
        let record = self.after.actors.get(&actor).or(self.before.actors.get(&actor));
        if !is_own_queue && !record.is_some_and(|(record, _)| record.allows(&queue.app_name())) {
            return;
        }

        let [deployed, new] = [self.before, self.after].map(|revision| self.export(revision, &actor, jobs));
        let callers = self
            .before
            .callers()
            .chain(self.incoming.iter().copied())
            .filter(|caller| covers(caller.link, queue, jobs));
        let imported = callers
            .filter_map(|caller| self.descriptions.imports(caller))
            .flatten()
            .flat_map(|import| &import.functions);
        let mut known = Vec::from_iter(
            deployed
                .into_iter()
                .chain(new)
                .chain(imported.filter(|own| own.name == jobs.function)),
        );

        // Several functions can have the digest of a job, because it ignores the names of parameters.
        known.sort_by_cached_key(|function| {
            jobs.parameters.is_empty() || parameter_names(function) != jobs.parameters
        });
        let stored = JobTypes(&jobs.types).signature(known);
        // Without its signature, a job is taken to fit the deployed revision.
        let signature = stored.or(deployed.map(|function| &*function.signature));

        let fit = |export: &Function| {
            signature
                .map(|signature| Fit::of(signature, &export.signature))
                .unwrap_or_default()
        };

        let interface = one_line(&jobs.interface, 200);
        let function = one_line(&jobs.function, 100);
        let misfits = |revision: &Revision, export: Option<&Function>| match export {
            _ if is_own_queue
                && !revision
                    .actors
                    .values()
                    .flat_map(|(_, links)| links)
                    .any(|link| covers(link, queue, jobs)) =>
            {
                vec![Misfit::of_link(
                    "the new revision has no link with that queue".to_owned(),
                )]
            }
            _ if actor.app_name() != *self.proposal.app => Vec::new(),
            None => vec![Misfit::of_link(
                "the actor does not export that function".to_owned(),
            )],
            Some(export) => Misfit::of_function(&fit(export), (&interface, &function), SIDES),
        };

        let before = misfits(self.before, deployed);
        let mut after = misfits(self.after, new);
        if let (Some(signature), Some(deployed), Some(new)) = (signature, deployed, new)
            && !has_wrong_results(&after)
        {
            after.extend(moved_parameters(
                (&interface, &function),
                signature,
                &deployed.signature,
                &new.signature,
            ));
        }

        let unknown = (stored.is_none() && new.is_some()).then(|| {
            "the function has other parameters than when the jobs were stored, so they may fail".to_owned()
        });
        let Some(reason) = Misfit::summary(&after).or(unknown) else {
            return;
        };

        let stores = match jobs.jobs {
            0 if self.after.is_gradual => "may, until the rollout ends, store jobs".to_owned(),
            0 => "may store jobs".to_owned(),
            1 => "stores 1 job".to_owned(),
            count => format!("stores {count} jobs"),
        };
        let text = format!(
            "{queue} {stores} for `{function}` of {actor}, but {reason}: such jobs stay stored, and can run again after a deploy \
             that restores the link and the function"
        );

        match &Misfit::added(&before, &after)[..] {
            [] => drop(review.warnings.insert(text)),
            added => review.note(added, text),
        }
    }

    fn export(&self, revision: &Revision, actor: &ActorName, jobs: &Signature) -> Option<&Function> {
        let description = self.descriptions.get(&revision.actors.get(actor)?.0)?;
        Some(description.export(&jobs.interface, &jobs.function)?.1)
    }
}

/// Whether `link` lets these jobs of `queue` run. They also run after `weft link delete`.
fn covers(link: &weft_compose::LinkRecord, queue: &ProviderName, jobs: &Signature) -> bool {
    link.options.queue.as_ref() == Some(queue)
        && link.interface.interface.matches(&jobs.interface)
        && link.declared.as_ref().unwrap_or(&link.target).name() == Some(&jobs.actor)
}
