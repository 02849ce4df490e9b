//! Deploys an app in three stages. Each takes the result of the one before, so they cannot run in another order.
//!
//! 1. **Check** compares the manifest with its components, the other apps, the hosts and the servers, and runs the start-ups
//!    of its actors. It changes nothing.
//! 2. **Prepare** has the effects outside the control store, which are not undone if the deploy fails later. It lets the
//!    other hosts compile, creates replicated stores, and runs schema migrations.
//! 3. **Commit** plans the change from the newest records, writes it in one transaction, and waits until this host has
//!    applied it. That transaction either replaces the revision, or starts a rollout that the leader completes.
//!
//! A dry run passes through all three stages, but only reports what the last two would do.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};
use weft_capabilities::sql::replication::LAG_MAX;
use weft_checks::{guards, initializations, variables};
use weft_compose::deploy::revision::NewRevision;
use weft_compose::deploy::rollout::Canary;
use weft_compose::deploy::{Change, Claims, CurrentApp, Stored, difference};
use weft_compose::{AppName, HostName, Manifest, SecretRecord};
use weft_runtime::artifact::lazy::LazyComponent;

use super::completion::{add_secrets, with_secrets};
use super::empty_stores::Hold;
use super::left_data::{Access, Left, Outcome};
use super::outcome::app_index;
use super::review::{Proposal, Review, Revision};
use super::schema::Migrated;
use super::start_ups::StartUps;
use super::{
    Context, DeployError, DeployOptions, Deployed, Deployer, LOCK_WAIT, Planned, abandoned, buckets, dangers,
    empty_stores, homes, placements, review, rollouts, routes, size, standbys, start_ups, static_files,
    stores, surroundings,
};
use crate::config::Purpose;
use crate::desired::Desired;
use crate::view::LatticeView;

/// A deploy whose components are loaded.
pub(super) struct Request<'a> {
    /// The manifest with all keys that its sender wrote.
    pub declared: &'a Manifest,
    /// The manifest as it is stored, without the paths of its sources.
    pub manifest: Manifest,
    /// The new secrets that have the passwords of the manifest.
    pub secrets: &'a [SecretRecord],
    /// The components by actor. They stay loaded until the reconciler has loaded them too.
    pub components: BTreeMap<String, Arc<LazyComponent>>,
    pub options: DeployOptions,
    pub by: &'a str,
}

/// A deploy that has passed its checks.
struct Checked<'a> {
    draft: Draft<'a>,
    proposal: Proposal<'a>,
    /// The effects of `proposal` on callers and stored jobs.
    review: Review,
    /// Advice on the manifest, which holds as long as it is deployed.
    warnings: Vec<String>,
}

/// A deploy whose stores are ready for the new revision.
struct Prepared<'a> {
    checked: Checked<'a>,
    /// Keeps other deploys from claiming the same room on the lattice's servers until this one is committed.
    room: Option<OwnedMutexGuard<()>>,
    migrated: Migrated,
    warnings: Vec<String>,
}

/// The decisions from which each attempt to commit plans its change.
struct Draft<'a> {
    request: &'a Request<'a>,
    /// The records that the deploy was checked against.
    desired: Arc<Desired>,
    /// The digests of the components, by actor.
    digests: BTreeMap<String, String>,
    /// The homes of new embedded stores, by provider.
    homes: BTreeMap<String, HostName>,
    needs_rollout: bool,
    start_ups: StartUps,
    /// The links that leave an empty store.
    empty: Vec<Access>,
    at: String,
}

impl Deployer {
    pub(super) async fn run_stages(&self, request: Request<'_>) -> Result<Deployed, DeployError> {
        let _lock = if request.options.dry_run {
            None
        } else {
            Some(self.exclude_new_moves(&request.manifest.app.value).await?)
        };

        let checked = self.check_deploy(&request).await?;
        let prepared = self.prepare_deploy(checked).await?;
        self.commit_deploy(prepared).await
    }

    /// Holds back the start of a move in `app`, and the deletion of a store, until the result is dropped. Other deploys may run meanwhile.
    async fn exclude_new_moves(&self, app: &AppName) -> Result<impl Send + use<>, DeployError> {
        let both = futures::future::join(
            self.locks.get(app).read_owned(),
            self.store_users.clone().read_owned(),
        );
        let locked = timeout(LOCK_WAIT, both).await;
        locked.map_err(|_| {
            DeployError::refused(
                "a move of this app's data is being prepared: try again when the move has started",
            )
        })
    }

    async fn check_deploy<'a>(&self, request: &'a Request<'a>) -> Result<Checked<'a>, DeployError> {
        let Request {
            declared,
            manifest,
            components,
            secrets,
            options,
            by,
        } = request;
        let desired = with_secrets(self.desired().await?, secrets);

        surroundings::check_manifest(&self.context, declared, components, &desired, options).await?;
        abandoned::check_abandoned_stores(&self.context, manifest, &desired, options).await?;
        if !options.is_rollback() {
            dangers::check(&self.context, declared, &desired).await?;
            static_files::check_rule_files(&self.context, declared, components).await?;
            initializations::check(declared, components).map_err(DeployError::Faults)?;
        }
        if !options.is_rollback() && self.context.purpose == Purpose::Service {
            static_files::check_immutable_files(&self.context, manifest, components, &desired).await?;
        }
        if self.context.purpose == Purpose::Service {
            let deployed = desired
                .all_routes()
                .filter(|route| route.app == manifest.app.value);
            guards::check(declared, deployed.collect(), options.is_rollback())
                .map_err(DeployError::Faults)?;
        }
        // A dry run does not fetch the keys that verify tokens.
        if !options.immediate && !options.dry_run {
            routes::check_new_keys(&self.context, manifest, &desired).await?;
        }
        let homes = homes::new_homes(self.context.mesh(), manifest, &desired).await?;
        surroundings::check_versions(self.context.mesh(), manifest, components)?;

        let digests = components
            .iter()
            .map(|(actor, component)| (actor.clone(), component.digest.to_string()))
            .collect();
        let canary = Canary::of(manifest.resolved(&digests), 0, by, String::new());
        let proposal = Proposal {
            app: &manifest.app.value,
            after: canary.map(|canary| Revision::of_deploy(&canary, options)),
            breaks_callers: options.break_callers,
            lists_changes: options.dry_run,
            by,
        };
        let review = review::review(&self.context, &proposal, desired.clone()).await?;

        variables::check(declared, components).map_err(DeployError::Faults)?;

        // A dry run leaves no event, so its code must not get secrets.
        let start_ups = if options.dry_run {
            StartUps::default()
        } else {
            start_ups::start_actors(
                &self.context,
                declared,
                components,
                &desired,
                options.is_rollback(),
            )
            .await?
        };
        let needs_rollout = rollouts::must_separate_revisions(self.context.mesh(), &review, options)?
            || self
                .needs_rollout(manifest, components, &start_ups, &desired, options)
                .await;
        let mut draft = Draft {
            request,
            desired,
            digests,
            homes,
            needs_rollout,
            start_ups,
            empty: Vec::new(),
            at: Timestamp::now().to_string(),
        };
        let (mut warnings, empty) = self.check_change(&draft).await?;
        draft.empty = empty;
        standbys::check_standbys(&self.context, manifest, &draft.desired).await?;
        warnings.extend(buckets::check_buckets(&self.context, manifest, &draft.desired, options).await?);

        // The files of one database must not run before those of another are refused.
        if options.migrations.len() > 1 && !options.dry_run {
            let dry_run = DeployOptions {
                dry_run: true,
                ..options.clone()
            };
            self.migrate_schemas(request, &draft.homes, &dry_run).await?;
        }

        Ok(Checked {
            draft,
            proposal,
            review,
            warnings,
        })
    }

    /// Checks that the commit would accept the change, and that it leaves no data behind. Returns the warnings of a dry run, and the
    /// links that leave an empty store.
    async fn check_change(&self, draft: &Draft<'_>) -> Result<(Vec<String>, Vec<Access>), DeployError> {
        let Draft { desired, homes, .. } = draft;
        let Request {
            manifest,
            components,
            options,
            ..
        } = draft.request;

        let plan = |current: &CurrentApp, foreign: &Claims| {
            plan_change(self.context.mesh(), draft, current, foreign)
        };
        let (change, _) = self.context.planned(&manifest.app.value, plan).await?;
        if change.is_empty() || options.no_copy || self.context.purpose != Purpose::Service {
            return Ok(Default::default());
        }
        stores::check_missing_files(&self.context, manifest, homes, desired).await?;

        let outcome = Outcome::of_deploy(manifest, components, desired);
        let Left {
            data: left,
            empty,
            is_relinked,
        } = self.find_left_data(&outcome, desired, &options.copied).await?;
        // A plan shows what --copy would do, so it must accept a change that needs that flag.
        match left.iter().find(|left| !(options.dry_run && left.can_be_copied)) {
            Some(left) if options.is_rollback() => Err(DeployError::LeavesData(left.text_for_rollback())),
            Some(left) => Err(DeployError::LeavesData(left.text_for_deploy())),
            None => {
                let has_steps = manifest
                    .rollout
                    .as_ref()
                    .is_some_and(|rollout| !rollout.steps.is_empty());
                empty_stores::check(
                    self.context.mesh(),
                    desired,
                    &empty,
                    is_relinked && has_steps && change.rollout.is_some(),
                )?;

                let warnings = left
                    .iter()
                    .map(|left| format!("the deploy needs a flag: {}", left.text_for_deploy()));
                Ok((warnings.collect(), empty))
            }
        }
    }

    async fn prepare_deploy<'a>(&self, mut checked: Checked<'a>) -> Result<Prepared<'a>, DeployError> {
        self.compile_on_hosts(&mut checked.draft).await?;

        let Draft {
            request,
            desired,
            homes,
            ..
        } = &checked.draft;
        let manifest = &request.manifest;

        let providers = Vec::from_iter(manifest.providers.values().map(|provider| provider.record()));
        let store_warnings = self
            .prepare_lattice_stores(&providers, desired, request.options.dry_run)
            .await?;
        let room = self.reserve_room(&providers, desired).await?;

        let warnings =
            static_files::file_warnings(&self.context, manifest, &request.components, desired).await;
        checked.warnings.extend(store_warnings);

        let migrated = self.migrate_schemas(request, homes, &request.options).await?;
        Ok(Prepared {
            checked,
            room,
            migrated,
            warnings,
        })
    }

    /// Lets the hosts compile a revision that replaces another without a rollout. If they are slow, a rollout waits for them.
    async fn compile_on_hosts(&self, draft: &mut Draft<'_>) -> Result<(), DeployError> {
        let Request {
            manifest, options, ..
        } = draft.request;
        let app = &manifest.app.value;
        let has_other_hosts = self
            .context
            .mesh
            .as_ref()
            .is_some_and(|mesh| mesh.members().len() > 1);
        if !has_other_hosts || options.dry_run || !draft.desired.apps.contains_key(app) {
            return Ok(());
        }

        let (change, _) = self
            .context
            .planned(app, |current, foreign| {
                plan_change(self.context.mesh(), draft, current, foreign)
            })
            .await?;
        if change.rollout.is_none() && !self.precompile(&change, &draft.desired).await {
            draft.needs_rollout = !options.immediate;
        }
        Ok(())
    }

    async fn commit_deploy(&self, prepared: Prepared<'_>) -> Result<Deployed, DeployError> {
        let Checked {
            draft,
            proposal,
            review,
            warnings: mut advice,
        } = prepared.checked;

        let mut deployed = if draft.request.options.dry_run {
            describe_change(&self.context, &draft, &review).await?
        } else {
            // If a caller or a callee changes meanwhile, this reviews the proposal again.
            let plan = |current: &CurrentApp, foreign: &Claims| {
                plan_change(self.context.mesh(), &draft, current, foreign)
            };
            // A rollout leaves the stores only at its end.
            let mut hold = Hold::default();
            if !draft.empty.is_empty()
                && self
                    .context
                    .planned(proposal.app, plan)
                    .await?
                    .0
                    .rollout
                    .is_none()
            {
                hold = self
                    .hold_empty_stores(&draft.empty, self.check_change(&draft))
                    .await?;
            }
            self.commit_held(hold, Box::pin(self.write_reviewed(&proposal, review, true, plan)))
                .await?
        };
        drop(prepared.room);
        if !draft.request.options.dry_run {
            self.progress()
                .reported
                .lock()
                .outdated_manifests
                .remove(proposal.app);
        }

        let migrated = prepared.migrated;
        if migrated.affects_standbys && !deployed.changed {
            // No new revision tells the hosts to check their standbys. After this wait, a standby has the schema or is not used.
            sleep(LAG_MAX).await;
        }
        deployed.changed |= !migrated.summary.is_empty();
        deployed.summary.splice(..0, migrated.summary);

        deployed.warnings.extend(migrated.warnings);

        deployed.warnings.extend(prepared.warnings);

        advice.extend(final_warnings(&self.context, &draft).await);
        if !draft.request.options.dry_run {
            advice = self.progress().reported.lock().new_warnings(proposal.app, advice);
        }
        deployed.warnings.extend(advice);
        Ok(deployed)
    }
}

/// Plans the writes that turn `current` into the new revision. `foreign` has the routes that other apps claim.
fn plan_change(
    mesh: Option<&dyn LatticeView>,
    draft: &Draft<'_>,
    current: &CurrentApp,
    foreign: &Claims,
) -> Result<Change, DeployError> {
    let Draft { desired, homes, .. } = draft;
    let Request {
        manifest,
        options,
        by,
        ..
    } = draft.request;

    if options
        .expect
        .is_some_and(|expected| expected != app_index(current))
    {
        return Err(DeployError::outdated(current));
    }
    refuse_after_switch(manifest, desired, current)?;

    let revision = NewRevision {
        manifest,
        digests: &draft.digests,
        homes,
        original_digest: options.digest.as_deref(),
        needs_rollout: draft.needs_rollout,
        is_paused: options.paused,
        leaves_empty_stores: !draft.empty.is_empty(),
        canary: desired
            .canaries
            .get(&manifest.app.value)
            .map(|canary| &canary.manifest),
        follows_moves: !options.copied.is_empty(),
        by,
        described_by: &weft_api::describe_sender(by),
        at: &draft.at,
    };
    let mut change = revision.plan(current, foreign)?;
    add_secrets(&mut change, draft.request.secrets)?;
    placements::add_plans(mesh, manifest, homes, desired, &mut change)?;
    // A retained manifest has no host selectors, so a rollback keeps the labels.
    if !options.is_rollback() && change.rollout.is_none() {
        placements::add_home_labels(manifest, desired, &mut change);
    }
    size::check(&change, by)?;

    if change.rollout.is_some() {
        // The promotion writes the records that a deploy without a rollout would write, and must fit too.
        let promoted = NewRevision {
            needs_rollout: false,
            is_paused: false,
            ..revision
        };
        if let Ok(mut promotion) = promoted.plan(current, foreign) {
            placements::add_plans(mesh, manifest, homes, desired, &mut promotion)?;
            size::check(&promotion, by)?;
        }
    }
    Ok(change)
}

/// Returns the result of a dry run.
async fn describe_change(
    context: &Context,
    draft: &Draft<'_>,
    review: &Review,
) -> Result<Deployed, DeployError> {
    let manifest = &draft.request.manifest;
    let describe = |current: &CurrentApp, foreign: &Claims| {
        let mut change = plan_change(context.mesh(), draft, current, foreign)?;
        change.warnings.extend(review.warnings.iter().cloned());
        let planned = Planned {
            app_index: app_index(current),
            difference: difference(current, manifest, &draft.digests),
            interfaces: review.changes.clone(),
        };
        Ok((change, planned))
    };

    let ((change, planned), index) = context.planned(&manifest.app.value, describe).await?;
    Ok(Deployed {
        planned: Some(planned),
        ..Deployed::new(index, &change, Vec::new())
    })
}

async fn final_warnings(context: &Context, draft: &Draft<'_>) -> Vec<String> {
    let manifest = &draft.request.manifest;
    let mut warnings =
        Vec::from_iter(stores::ineffective_parameters(context, manifest, &draft.desired).await);

    warnings.extend(initializations::warnings(manifest, &draft.request.components));
    warnings.extend(draft.start_ups.warnings.iter().cloned());
    warnings.extend(surroundings::warnings(
        context.mesh(),
        manifest,
        &draft.homes,
        &draft.desired,
    ));

    if draft
        .desired
        .https
        .as_ref()
        .is_some_and(|https| https.lattice.is_some())
    {
        let names =
            std::collections::BTreeSet::from_iter(manifest.routes().filter_map(|route| route.host.as_ref()));
        warnings.extend(
            names
                .into_iter()
                .filter_map(|name| Some(format!("{name}: {}", weft_compose::https::obstacle(name)?))),
        );
    }
    warnings
}

/// Rejects a deploy if one of its providers got another store after the deploy was checked, for example through a move. The
/// deploy would switch the provider back to the old store, which lacks the newest writes.
fn refuse_after_switch(
    manifest: &Manifest,
    checked: &Desired,
    current: &CurrentApp,
) -> Result<(), DeployError> {
    for Stored { record: now, .. } in current.providers.values() {
        let before = checked.providers.get(&now.name);
        let wanted = manifest.providers.get(now.name.name());
        let store = (&now.backend, &now.config);
        if now.capability.is_store()
            && before.is_some_and(|before| (&before.backend, &before.config) != store)
            && wanted.is_none_or(|wanted| (&wanted.backend.value, &wanted.config) != store)
        {
            return Err(DeployError::refused(format!(
                "{} was switched to a store on {} during this deploy: see `weft get providers`, and deploy a manifest that \
                 specifies the store with the data",
                now.name, now.backend
            )));
        }
    }
    Ok(())
}
