//! Checks a change of an app against what it needs, and against what needs it: callers in other apps, and stored jobs.
//!
//! Only what a change makes worse counts, so a link that is broken already blocks no other work. `links` and `jobs` find the
//! effects, and this module decides which of them refuse the change.
//!
//! A review must still be true at the commit, also across a change of the leader. A caller therefore commits only if the record of
//! each app that it links to is unchanged, and rewrites that app's key below [`CALLERS`]. A callee commits only if that key is
//! unchanged. After a conflict, the change is reviewed again.

mod deleted;
mod jobs;
mod links;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_compose::deploy::rollout::Canary;
use weft_compose::deploy::{Change, Claims, CurrentApp};
use weft_compose::encoding::decode;
use weft_compose::journal::CALLERS;
use weft_compose::{
    ActorName, ActorRecord, AppName, LinkRecord, LinkTarget, ProviderName, ProviderRecord, key,
};
use weft_lattice::codec::Severity;
use weft_lattice::control::CommitError;
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_runtime::link::changes::export_changes;
use weft_runtime::link::check::Misfit;
use weft_runtime::snapshot::Snapshot;

use self::deleted::DeletedApp;
use super::{Context, DeployError, DeployOptions, Deployed, Deployer, TRIES_MAX};
use crate::desired::Desired;
use crate::link_fit::{Caller, Descriptions, Target};

/// How long a change that must always be possible waits for databases and other hosts.
const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// The actors, links and providers of one revision of an app. The default is an app that is not deployed.
#[derive(Default, Clone)]
pub(super) struct Revision {
    pub(super) actors: BTreeMap<ActorName, (ActorRecord, Vec<LinkRecord>)>,
    providers: BTreeMap<ProviderName, ProviderRecord>,
    /// Whether the deployed revision keeps running beside this one for a while, and stores further jobs.
    is_gradual: bool,
}

impl Revision {
    pub(super) fn deployed(desired: &Desired, app: &AppName) -> Self {
        let prefix = format!("{app}/");
        let actors = desired
            .actors
            .iter()
            .filter(|(name, _)| name.app_prefix() == prefix);
        let providers = desired
            .providers
            .iter()
            .filter(|(name, _)| name.app_prefix() == prefix);
        Self {
            actors: actors
                .map(|(name, actor)| {
                    (
                        name.clone(),
                        (ActorRecord::clone(actor), desired.links_of(name).to_vec()),
                    )
                })
                .collect(),
            providers: providers
                .map(|(name, provider)| (name.clone(), ProviderRecord::clone(provider)))
                .collect(),
            is_gradual: false,
        }
    }

    pub(super) fn of(canary: &Canary) -> Self {
        let providers = canary.manifest.providers.values();
        Self {
            actors: canary.actors.clone(),
            is_gradual: false,
            providers: providers
                .map(|provider| (provider.name.value.clone(), provider.record()))
                .collect(),
        }
    }

    /// The revision that a deploy with `options` brings.
    pub(super) fn of_deploy(canary: &Canary, options: &DeployOptions) -> Self {
        let has_steps = canary
            .manifest
            .rollout
            .as_ref()
            .is_some_and(|rollout| !rollout.steps.is_empty());
        Self {
            is_gradual: !options.immediate && (has_steps || options.paused),
            ..Self::of(canary)
        }
    }

    fn callers(&self) -> impl Iterator<Item = Caller<'_>> {
        self.actors
            .values()
            .flat_map(|(actor, links)| Caller::of_actor(actor, links))
    }

    fn target(&self, target: &LinkTarget) -> Option<Target<'_>> {
        match target {
            LinkTarget::Actor { name } => Some(Target::Actor(&self.actors.get(name)?.0)),
            LinkTarget::Provider { name, .. } => self.providers.get(name).map(Target::Provider),
            LinkTarget::Http { .. } | LinkTarget::Removed => None,
        }
    }

    /// Whether other apps may link to it.
    fn is_shared(&self) -> bool {
        self.actors
            .values()
            .any(|(actor, _)| !actor.allow_from.is_empty())
            || self
                .providers
                .values()
                .any(|provider| !provider.allow_from.is_empty())
    }
}

/// A change of an app.
pub(super) struct Proposal<'a> {
    pub(super) app: &'a AppName,
    /// The app after the change, or `None` if it is deleted.
    pub(super) after: Option<Revision>,
    /// Whether the user has accepted that callers break.
    pub(super) breaks_callers: bool,
    /// Whether the review lists the changes of exported interfaces.
    pub(super) lists_changes: bool,
    /// The sender of the change.
    pub(super) by: &'a str,
}

/// Everything that a review compares.
struct Comparison<'a> {
    proposal: &'a Proposal<'a>,
    desired: &'a Desired,
    before: &'a Revision,
    after: &'a Revision,
    /// The revisions that other apps are rolling out.
    canaries: BTreeMap<&'a AppName, Revision>,
    /// The links from other apps to this app, in their current and new revisions.
    incoming: Vec<Caller<'a>>,
    descriptions: Descriptions,
}

/// The effects of a change, with one sentence for each.
#[derive(Default)]
pub(super) struct Review {
    /// The app's own links that would not fit their targets.
    unfit: BTreeSet<String>,
    /// The callers and jobs that would give wrong results.
    wrong: BTreeSet<String>,
    /// The callers and jobs that might give wrong results, because the deletion of the app could not examine them.
    doubtful: BTreeSet<String>,
    /// The callers and jobs that would fail.
    broken: BTreeSet<String>,
    /// The callers that would erase a field which they do not know.
    erasing: BTreeSet<String>,
    /// A link between the app's own actors that gives wrong results if its two ends have different revisions.
    pub(super) mixed_actors: Option<String>,
    /// A link to the app's own provider that gives wrong results until the provider's process is replaced.
    pub(super) mixed_provider: Option<String>,
    pub(super) warnings: BTreeSet<String>,
    /// The changes of exported interfaces.
    pub(super) changes: Vec<String>,
    /// The conditions and writes that order the commit with the commits of callers and callees.
    fence: Change,
}

impl Review {
    /// Notes a caller or a group of jobs that would get `misfits`.
    fn note(&mut self, misfits: &[Misfit], text: String) {
        if has_wrong_results(misfits) {
            self.wrong.insert(text);
        } else {
            self.broken.insert(text);
        }
    }

    /// Refuses the change, or turns its effects into warnings.
    fn decide(&mut self, proposal: &Proposal<'_>, desired: &Desired) -> Result<(), DeployError> {
        let app = proposal.app;
        let refuse = |effects: &BTreeSet<String>, what: &str, remedy: &str| {
            let lines: String = effects.iter().map(|effect| format!("\n  {effect}")).collect();
            let refused = || DeployError::refused(format!("this change of {app} {what}:{lines}\n{remedy}"));
            effects.is_empty().then_some(()).ok_or_else(refused)
        };

        refuse(
            &self.unfit,
            "has links that do not fit their targets",
            "build against the interface that the target serves, or deploy the target first",
        )?;
        refuse(
            &self.wrong,
            "would pass arguments to the wrong parameters",
            "keep the order of the parameters, or give the function a new name or the interface a new major version",
        )?;

        if !proposal.breaks_callers {
            refuse(
                &self.doubtful,
                "might pass arguments to the wrong parameters",
                "deploy the deleted revision first, so that the change can be checked; --break-callers makes the change anyway",
            )?;
        }

        if !proposal.breaks_callers && desired.apps.get(app).is_none_or(|record| record.protect_callers) {
            refuse(
                &self.erasing,
                "would let a caller erase data",
                "give the caller the field first; if nothing sets the field yet, --break-callers makes the change anyway",
            )?;
        }
        self.warnings.append(&mut self.erasing);

        let is_protected = desired.apps.get(app).is_some_and(|record| record.protect_callers);
        if is_protected && !proposal.breaks_callers {
            refuse(
                &self.broken,
                "would break its callers or strand stored jobs, and the deployed manifest has `protectCallers: true`",
                "change the callers first and let the jobs finish, or keep what they use; --break-callers makes the change anyway",
            )?;
        }

        let advice = if is_protected || proposal.breaks_callers {
            ""
        } else {
            "; with `protectCallers: true` in the deployed manifest, such a change is refused"
        };
        self.warnings.extend(
            self.broken
                .iter()
                .map(|effect| format!("after this change, {effect}{advice}")),
        );
        Ok(())
    }
}

fn has_wrong_results(misfits: &[Misfit]) -> bool {
    misfits
        .iter()
        .any(|misfit| misfit.severity == Severity::WrongResults)
}

/// The key that each change of a caller of `app` rewrites.
pub(super) fn callers_key(app: &AppName) -> String {
    format!("{CALLERS}{app}")
}

/// Whether a conflict on `key` means that a change of `app` must be reviewed again.
pub(super) fn is_fence(key: &str, app: &AppName) -> bool {
    key.starts_with(CALLERS) || key.starts_with(key::APPS) && key != key::app(app)
}

/// Reviews the deletion of an app from a host that does not run. Returns the warnings, and the records to add to the deletion.
pub(super) async fn of_stopped(
    proposal: &Proposal<'_>,
    control: &dyn weft_lattice::control::ControlStore,
) -> Result<Change, DeployError> {
    let desired = &Desired::read(control).await?;
    let former = control.get(&deleted::key_of(proposal.app)).await?;
    let mut review = Review::default();
    let before = Revision::deployed(desired, proposal.app);
    let comparison = Comparison::new(proposal, desired, &before);
    comparison.check_callers(&mut review);
    review.decide(proposal, desired)?;
    let mut deleted = comparison.unexamined();
    if let Some(entry) = former {
        deleted.add(decode(&entry.key, &entry.value)?);
    }
    Ok(Change {
        puts: Vec::from_iter(deleted.entry(proposal.app)),
        warnings: Vec::from_iter(review.warnings),
        ..Change::default()
    })
}

impl<'a> Comparison<'a> {
    fn new(proposal: &'a Proposal<'a>, desired: &'a Desired, before: &'a Revision) -> Self {
        static DELETED: Revision = Revision {
            actors: BTreeMap::new(),
            providers: BTreeMap::new(),
            is_gradual: false,
        };
        let after = proposal.after.as_ref().unwrap_or(&DELETED);
        let prefix = format!("{}/", proposal.app);
        let canaries = desired.canaries.iter().filter(|(app, _)| *app != proposal.app);

        let mut incoming = Vec::new();
        if before.is_shared() || after.is_shared() {
            let current = desired
                .actors
                .iter()
                .map(|(name, actor)| (&**actor, desired.links_of(name)));
            let new = canaries
                .clone()
                .flat_map(|(_, canary)| canary.actors.values())
                .map(|(actor, links)| (actor, &links[..]));
            let foreign = current
                .chain(new)
                .filter(|(actor, _)| actor.name.app_prefix() != prefix);
            incoming.extend(foreign.flat_map(|(actor, links)| Caller::of_actor(actor, links)));
            incoming.retain(|caller| {
                caller
                    .link
                    .target
                    .name()
                    .is_some_and(|name| name.starts_with(&prefix))
            });
        }

        let canaries = canaries
            .map(|(app, canary)| (app, Revision::of(canary)))
            .collect();
        Self {
            proposal,
            desired,
            before,
            after,
            canaries,
            incoming,
            descriptions: Descriptions::default(),
        }
    }

    /// The actors whose types the review needs.
    fn involved(&self, state: &Snapshot) -> Vec<&ActorRecord> {
        let mut actors = Vec::new();
        for caller in self
            .before
            .callers()
            .chain(self.after.callers())
            .chain(self.incoming.iter().copied())
        {
            actors.extend(caller.has_types().then_some(caller.actor));
            let revisions = [self.before, self.after]
                .into_iter()
                .chain(self.canaries.values());
            let targets = revisions.filter_map(|revision| revision.target(&caller.link.target));
            actors.extend(
                targets
                    .chain(Target::deployed(self.desired, &caller.link.target))
                    .filter_map(Target::actor),
            );
        }
        let own = self
            .before
            .actors
            .values()
            .chain(self.after.actors.values())
            .map(|(actor, _)| actor);
        actors.extend(own.filter(|actor| {
            self.proposal.lists_changes || state.queues.keys().any(|queue| queue.actor == actor.name)
        }));
        actors
    }

    /// Lists how the exports of the app's actors and providers change.
    fn changes(&self) -> Vec<String> {
        let actors = self.before.actors.iter().filter_map(|(name, (old, _))| {
            Some((
                name.name(),
                [old, &self.after.actors.get(name)?.0].map(Target::Actor),
            ))
        });
        let providers = self.before.providers.iter().filter_map(|(name, old)| {
            Some((
                name.name(),
                [old, self.after.providers.get(name)?].map(Target::Provider),
            ))
        });
        let changes = actors.chain(providers).filter_map(|(name, [old, new])| {
            let changes = export_changes(self.descriptions.exporter(old)?, self.descriptions.exporter(new)?);
            Some(changes.into_iter().map(move |change| format!("{name}: {change}")))
        });
        changes.flatten().collect()
    }
}

impl Deployer {
    /// Like [`Self::write_new`], for a change that has passed `review`.
    pub(super) async fn write_reviewed(
        &self,
        proposal: &Proposal<'_>,
        mut review: Review,
        is_revision: bool,
        plan: impl Fn(&CurrentApp, &Claims) -> Result<Change, DeployError>,
    ) -> Result<Deployed, DeployError> {
        let mut tries = 1;
        loop {
            let fenced = |current: &CurrentApp, foreign: &Claims| {
                let mut change = plan(current, foreign)?;
                if !change.is_empty() {
                    change.expects.extend_from_slice(&review.fence.expects);
                    change.puts.extend_from_slice(&review.fence.puts);
                    change.deletes.extend_from_slice(&review.fence.deletes);
                }
                change.warnings.extend(review.warnings.iter().cloned());
                Ok(change)
            };

            match self
                .write_new(proposal.app, proposal.by, is_revision, fenced)
                .await
            {
                Err(DeployError::Commit(CommitError::Conflict { key, .. }))
                    if is_fence(&key, proposal.app) && tries < TRIES_MAX =>
                {
                    tries += 1
                }
                written => return written,
            }

            review = self::review(&self.context, proposal, self.desired().await?).await?;
        }
    }
}

/// Reviews a change.
///
/// # Errors
/// The change is refused, or the records cannot be read.
pub(super) async fn review(
    context: &Context,
    proposal: &Proposal<'_>,
    mut desired: Arc<Desired>,
) -> Result<Review, DeployError> {
    let mut fence = fence(context, proposal, &desired).await?;
    if !fence.expects.is_empty() {
        // The records must be at least as new as the fence.
        desired = context.desired().await?;
    }

    let reviewed = async {
        let before = Revision::deployed(&desired, proposal.app);
        let mut former = DeletedApp::default();
        if let Some(entry) = context.record(&deleted::key_of(proposal.app)).await? {
            former = decode(&entry.key, &entry.value)?;
            fence.deletes.push(entry.key);
        }

        let mut review = effects(context, proposal, &desired, &before, &mut former).await;
        review.decide(proposal, &desired)?;

        if proposal.after.is_none() {
            let deleted = record_of_deleted(context, Comparison::new(proposal, &desired, &before)).await;
            former.add(deleted);
        }
        if let Some((key, value)) = former.entry(proposal.app) {
            fence.deletes.retain(|deleted| *deleted != key);
            fence.puts.push((key, value));
        }

        Ok(Review { fence, ..review })
    };

    traced(step!("check callers", weft.app = proposal.app.as_str()), reviewed).await
}

/// The warnings for a change from `before` that must always be possible, and must not wait for a database.
pub(super) async fn warnings_of(
    context: &Context,
    proposal: &Proposal<'_>,
    desired: &Desired,
    before: &Revision,
) -> Vec<String> {
    let Ok(review) = tokio::time::timeout(
        WAIT_MAX,
        effects(context, proposal, desired, before, &mut DeletedApp::default()),
    )
    .await
    else {
        return vec![
            "the effect on callers and stored jobs could not be checked in time: see `weft get conditions`"
                .to_owned(),
        ];
    };
    let effects = review.unfit.iter().chain(&review.wrong).chain(&review.broken);
    effects
        .map(|effect| format!("after this change, {effect}"))
        .collect()
}

async fn record_of_deleted(context: &Context, mut comparison: Comparison<'_>) -> DeletedApp {
    let state = context.snapshot.load_full();
    if comparison.incoming.is_empty()
        && !state
            .queues
            .keys()
            .any(|queue| comparison.before.actors.contains_key(&queue.actor))
    {
        return comparison.unexamined();
    }
    comparison.descriptions = Descriptions::of(&context.components, comparison.involved(&state)).await;
    let examined = tokio::time::timeout(WAIT_MAX, comparison.examined(&state)).await;
    examined.ok().flatten().unwrap_or_else(|| comparison.unexamined())
}

/// Finds the effects of a change, and updates `former` to the record that must stay after it.
async fn effects(
    context: &Context,
    proposal: &Proposal<'_>,
    desired: &Desired,
    before: &Revision,
    former: &mut DeletedApp,
) -> Review {
    let mut comparison = Comparison::new(proposal, desired, before);
    let mut review = Review::default();
    // A deleted app keeps its jobs, and breaks its callers whatever their types are.
    if proposal.after.is_some() {
        let state = context.snapshot.load_full();
        comparison.descriptions = Descriptions::of(&context.components, comparison.involved(&state)).await;
        comparison.descriptions.load_missing(&context.components).await;
        comparison.check_own_links(&mut review);
        comparison.check_former_orders(former, &mut review);
        comparison
            .check_unexamined(former, &context.components, &mut review)
            .await;
        comparison.check_jobs(&state, &mut review).await;
        *former = comparison.still_absent(former);
    }
    comparison.check_callers(&mut review);
    if proposal.lists_changes {
        review.changes = comparison.changes();
    }
    review
}

async fn fence(context: &Context, proposal: &Proposal<'_>, desired: &Desired) -> Result<Change, DeployError> {
    let callers = proposal.after.iter().flat_map(Revision::callers);
    let callees: BTreeSet<_> = callers
        .filter_map(|caller| caller.target_app())
        .filter(|app| app != proposal.app)
        .collect();
    let mut keys: Vec<_> = callees.iter().map(key::app).collect();
    if proposal.after.as_ref().is_some_and(Revision::is_shared)
        || Revision::deployed(desired, proposal.app).is_shared()
    {
        keys.push(callers_key(proposal.app));
    }
    let mut fence = Change::default();
    for key in keys {
        let modified = context.record(&key).await?.map(|entry| entry.modified.0);
        fence.expects.push((key, modified));
    }
    let deployed = callees.iter().filter(|app| desired.apps.contains_key(*app));
    fence.puts = deployed
        .map(|app| {
            (
                callers_key(app),
                format!("{} {}", proposal.app, desired.index).into_bytes(),
            )
        })
        .collect();
    Ok(fence)
}
