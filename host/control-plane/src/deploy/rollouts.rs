//! Writes the steps and the end of rollouts, for the leader and for operators.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use weft_api::{RolloutAction, describe_sender};
use weft_compose::capability::is_server;
use weft_compose::deploy::revision::with_digest;
use weft_compose::deploy::{Change, Claims, CurrentApp, keep_canary_files, rollout};
use weft_compose::manifest::Provider;
use weft_compose::rollout::{Phase, RolloutRecord};
use weft_compose::{AppName, LinkTarget, Manifest, ProviderRecord};
use weft_providers::health::HealthState;
use weft_runtime::artifact::lazy::LazyComponent;

use super::empty_stores::Hold;
use super::left_data::Outcome;
use super::review::{Proposal, Review, Revision};
use super::start_ups::StartUps;
use super::{
    Context, DeployError, DeployOptions, Deployed, Deployer, artifacts, homes, placements, review, schema,
    surroundings,
};
use crate::desired::Desired;
use crate::view::LatticeView;

/// How long a deploy waits for a provider's new server. A slower server is checked in a rollout, which waits longer.
const SERVER_WAIT: Duration = Duration::from_secs(3);
const SERVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The next transition of a rollout.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    /// The rollout continues with this record.
    Update(Box<RolloutRecord>),
    /// Its revision becomes the current one.
    Promote,
    /// The rollout is rolled back, and ends in this phase.
    Undo(Phase),
}

impl Deployer {
    /// Whether the new revision needs a rollout. It does if the manifest asks for one, or if one of its actors fails a
    /// trial start on this host. The trial runs without links, so only a rollout can show whether the actor really
    /// fails.
    pub(super) async fn needs_rollout(
        &self,
        manifest: &Manifest,
        components: &BTreeMap<String, Arc<LazyComponent>>,
        start_ups: &StartUps,
        desired: &Desired,
        options: &DeployOptions,
    ) -> bool {
        let is_asked_for = manifest.needs_rollout() || options.paused;
        if options.immediate || !desired.apps.contains_key(&manifest.app.value) {
            return false;
        }

        if is_asked_for || options.dry_run {
            return is_asked_for;
        }

        for provider in manifest.providers.values().map(Provider::record) {
            let current = desired.providers.get(&provider.name);
            // A new store on the lattice's servers does not exist yet, and the deploy checks those servers when it creates the store.
            let is_created = provider.uses_lattice_servers()
                && super::lattice_stores::deployed(&provider, desired).is_none();
            if is_server(&provider.backend)
                && !is_created
                && current.map_or_else(
                    || takes_over_link(&provider, manifest, desired),
                    |current| !current.has_backend_of(&provider),
                )
                && is_unreachable(&self.context, &provider, desired).await
            {
                return true;
            }
        }

        let mut tried = HashSet::new();
        for (actor, component) in manifest
            .actors
            .iter()
            .filter_map(|(name, actor)| Some((actor, components.get(name)?)))
        {
            let deployed = desired.actors.get(&actor.name.value);
            let is_same = deployed.is_some_and(|record| {
                record.limits == actor.limits
                    && record.preinitialize == actor.preinitialize
                    && record.component == component.digest.to_string()
            });

            // An initialization, or a start-up that needs no link, has already succeeded with the actor's limits.
            let has_started = actor.preinitialize || start_ups.succeeded.contains(actor.name.value.name());
            if !is_same
                && !has_started
                && tried.insert((component.digest, actor.limits.memory_bytes))
                && self
                    .invoker
                    .fails_to_start(actor, component.clone(), &self.metrics)
                    .await
            {
                return true;
            }
        }

        false
    }

    /// Applies an operator's action to the rollout in progress.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn change_rollout(
        &self,
        app: &AppName,
        revision: Option<u64>,
        action: RolloutAction,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let Some(active) = desired.rollouts.get(app).filter(|record| record.is_active()) else {
            return Err(DeployError::refused(format!(
                "{app} has no rollout in progress: `weft get rollouts` shows how the last rollout ended"
            )));
        };
        if let Some(other) = revision.filter(|revision| *revision != active.revision) {
            return Err(DeployError::refused(format!(
                "{app} is rolling out revision {}, not {other}",
                active.revision
            )));
        }

        let paused = |paused| {
            Transition::Update(Box::new(RolloutRecord {
                paused,
                pause_reason: active.pause_reason.clone().filter(|_| paused),
                ..RolloutRecord::clone(active)
            }))
        };
        let (transition, why) = match action {
            RolloutAction::Pause => (paused(true), format!("paused at {}", active.share())),
            RolloutAction::Resume => (paused(false), format!("resumed at {}", active.share())),
            RolloutAction::Promote => (Transition::Promote, format!("by {}", describe_sender(by))),
            RolloutAction::Abort => (
                Transition::Undo(Phase::Aborted),
                format!("by {}", describe_sender(by)),
            ),
        };

        self.advance_rollout((app, active), &transition, &why, by).await
    }

    /// Names the callers and jobs that only the losing revision of a rollout could serve. They also become an event, because
    /// nobody sees the result of an automatic promotion or rollback.
    async fn warn_of_end(
        &self,
        app: &AppName,
        is_promoted: bool,
        desired: &Desired,
        by: &str,
    ) -> Vec<String> {
        let Some(canary) = desired.canaries.get(app) else {
            return Vec::new();
        };
        let old = Revision::deployed(desired, app);
        let new = Revision::of(canary);
        let (before, after, end) = if is_promoted {
            (old, new, "promoted")
        } else {
            (new, old, "rolled back")
        };
        let proposal = Proposal {
            app,
            after: Some(after),
            breaks_callers: true,
            lists_changes: false,
            by,
        };
        let warnings = review::warnings_of(&self.context, &proposal, desired, &before).await;
        if !warnings.is_empty() {
            let message = format!("revision {} is {end}: {}", canary.revision, warnings.join("; "));
            crate::events::record(&*self.control, by, "rollout", Some(app), &message).await;
        }
        warnings
    }

    /// Applies `transition` if the rollout still equals `seen`. A rollback is allowed even if the step has changed.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub(crate) async fn advance_rollout(
        &self,
        (app, seen): (&AppName, &RolloutRecord),
        transition: &Transition,
        why: &str,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let changed = || {
            DeployError::refused(format!(
                "the rollout of {app} changed while this request was being processed: try \
                again"
            ))
        };

        let check = |current: &CurrentApp| {
            let is_seen = |active: &RolloutRecord| match transition {
                Transition::Undo(_) => (active.revision, &active.at) == (seen.revision, &seen.at),
                _ => active == seen,
            };
            current
                .active_rollout()
                .is_some_and(is_seen)
                .then_some(())
                .ok_or_else(changed)
        };

        match transition {
            Transition::Update(next) if **next == *seen => {
                self.write_once(&Change::default(), desired.index, by).await
            }
            Transition::Update(next) => {
                self.write(app, by, |current, _| {
                    check(current).map(|()| rollout::update(current, next, why.to_owned()))
                })
                .await
            }
            Transition::Undo(phase) => {
                let in_use = |provider: &_| desired.foreign_user(provider).is_some();
                let mut undone = self
                    .write(app, by, |current, _| {
                        check(current)?;
                        let mut change = rollout::undo(current, *phase, why, in_use);
                        keep_canary_files(
                            current,
                            desired.canaries.get(app).map(|canary| &canary.manifest),
                            &Timestamp::now().to_string(),
                            &mut change,
                        );
                        Ok(change)
                    })
                    .await?;

                undone
                    .warnings
                    .extend(self.warn_of_end(app, false, &desired, by).await);
                Ok(undone)
            }
            Transition::Promote => {
                let canary = desired
                    .canaries
                    .get(app)
                    .filter(|canary| canary.revision == seen.revision);
                let canary = canary.ok_or_else(changed)?;
                let manifest = &canary.manifest;

                // Check the manifest again, because other apps may have changed since the rollout began.
                let components = artifacts::load(
                    &self.context.components,
                    manifest,
                    BTreeMap::new(),
                    &BTreeMap::new(),
                )
                .await?;
                surroundings::check_manifest(
                    &self.context,
                    manifest,
                    &components,
                    &desired,
                    &DeployOptions::default(),
                )
                .await?;

                let homes = homes::new_homes(self.context.mesh(), manifest, &desired).await?;
                let plan = |current: &CurrentApp, foreign: &Claims| {
                    check(current)?;
                    let change = rollout::promote((current, foreign), manifest, &homes, why);
                    let mut change = with_digest(change.map_err(DeployError::Faults)?, app, &canary.digest)?;
                    placements::add_plans(self.context.mesh(), manifest, &homes, &desired, &mut change)?;
                    super::placements::add_home_labels(manifest, &desired, &mut change);
                    Ok(change)
                };

                let mut hold = Hold::default();
                if seen.leaves_empty_stores {
                    let outcome = Outcome::of_deploy(manifest, &components, &desired);
                    let remedy = "It was empty when the rollout began. Abort the rollout if it still runs, and run `weft deploy` again. To take the data along, add --copy to it";
                    hold = self.refuse_left_data(&outcome, &desired, remedy, true).await?;
                }
                let mut promoted = self
                    .commit_held(hold, Box::pin(self.write_new(app, by, true, plan)))
                    .await?;
                promoted
                    .warnings
                    .extend(self.warn_of_end(app, true, &desired, by).await);
                Ok(promoted)
            }
        }
    }
}

/// Whether the server of `record` fails to answer this host. A provider that cannot be opened, for example because a secret is
/// missing, becomes a condition instead.
async fn is_unreachable(context: &Context, record: &ProviderRecord, desired: &Desired) -> bool {
    let folder = context.clients.provider_folder.join("_deploys");
    let Ok(provider) = schema::open_in(context, record, desired, &folder).await else {
        return false;
    };
    let health = &provider.guard.health;
    let checked = async {
        while matches!(health.state(), HealthState::Unknown) && health.failed_checks() == 0 {
            tokio::time::sleep(SERVER_POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(SERVER_WAIT, checked).await;
    let is_up = matches!(health.state(), HealthState::Up(_));
    provider.close().await;
    !is_up
}

/// Whether parameters that move at both ends of a link need a rollout, in which each call names its revision.
///
/// # Errors
/// A call could reach the other revision, and no rollout can prevent that.
pub(super) fn must_separate_revisions(
    mesh: Option<&dyn LatticeView>,
    review: &Review,
    options: &DeployOptions,
) -> Result<bool, DeployError> {
    let has_other_hosts = mesh.is_some_and(|mesh| mesh.members().len() > 1);
    let actors = review.mixed_actors.as_ref().filter(|_| has_other_hosts);
    let can_roll_out = !options.immediate;
    let (moved, reason) = match (&review.mixed_provider, actors) {
        (Some(moved), _) => (
            moved,
            "a provider's process is not replaced together with its callers: give the function a new name",
        ),
        (None, Some(moved)) if !can_roll_out => (
            moved,
            "hosts do not switch at the same moment: use `weft deploy` without --immediate",
        ),
        _ => return Ok(actors.is_some()),
    };
    if options.break_callers {
        return Ok(actors.is_some() && can_roll_out);
    }
    Err(DeployError::refused(format!(
        "{moved}. Calls could get the wrong arguments during this change, because {reason}, or pass --break-callers while the \
         app gets no calls"
    )))
}

/// Whether `manifest` points a link that is already deployed to `provider`.
fn takes_over_link(provider: &ProviderRecord, manifest: &Manifest, desired: &Desired) -> bool {
    manifest.actors.values().any(|actor| {
        actor.links.iter().any(|(key, link)| {
            matches!(&link.target.value, LinkTarget::Provider { name, .. } if *name == provider.name)
                && desired
                    .links_of(&actor.name.value)
                    .iter()
                    .any(|deployed| deployed.interface == *key)
        })
    })
}
