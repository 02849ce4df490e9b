//! Revisions of apps: lists them, shows their manifests, and deploys an earlier one again.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query, State};
use weft_api as api;
use weft_api::{ByName, ManifestQuery, RollBack};
use weft_compose::{AppName, Manifest};
use weft_control_plane::deploy::{DeployError, DeployOptions};
use weft_control_plane::desired::Desired;

use super::changes::finish;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::confinement::Artifacts;
use crate::admin::security::scope::Scope;
use crate::admin::transport::problem::{Checked, JsonBody, Problem};

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(filter)): Checked<Query<ByName>>,
) -> Result<Json<api::Revisions>, Problem> {
    let desired = admin.progress(&scope).desired;
    let only = filter
        .name
        .map(|name| scope.complete("app", &name, desired.apps.keys()));
    let only = only.transpose()?;

    let apps = desired
        .apps
        .iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));
    let revisions = apps.flat_map(|(name, current)| {
        let deployed = api::Revision {
            app: name.to_string(),
            revision: current.revision,
            current: true,
            version: current.version.clone(),
            by: current.by.clone(),
            at: current.at.clone(),
        };

        let first = (name.clone(), 0, 0);
        let replaced = desired
            .revisions
            .range(first..(name.clone(), current.revision, 0));
        let replaced = replaced.rev().filter(|((_, _, part), _)| *part == 0);
        let replaced = replaced.map(|(_, record)| api::Revision {
            app: name.to_string(),
            revision: record.revision,
            current: false,
            version: record.version.clone(),
            by: record.by.clone(),
            at: record.at.clone(),
        });

        [deployed].into_iter().chain(replaced)
    });

    Ok(Json(api::Revisions {
        index: desired.index.of_store().0,
        revisions: revisions.collect(),
    }))
}

pub(crate) async fn manifest(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(query)): Checked<Query<ManifestQuery>>,
) -> Result<Json<api::DeployedManifest>, Problem> {
    let app = named(&admin, &scope, &query.name)?;
    let manifest = admin.services.deployer.manifest(&app, query.revision).await;
    let manifest = manifest.map_err(|error| Problem::of_change(&error, ""))?;
    Ok(Json(api::DeployedManifest {
        app: app.to_string(),
        manifest: manifest.without_secrets().to_yaml(),
    }))
}

pub(crate) async fn roll_back(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<RollBack>,
) -> Result<Json<api::Changed>, Problem> {
    let mut by = sender.with_note(request.by.as_deref());
    let deployed = deploy_earlier(&admin, &scope, &request, &mut by).await;
    finish(&scope, &by, "rollback", deployed)
}

/// Deploys the earlier revision that `request` selects, and appends that revision to `by` once the checks have passed.
async fn deploy_earlier(
    admin: &Admin,
    scope: &Scope,
    request: &RollBack,
    by: &mut String,
) -> Result<weft_control_plane::deploy::Deployed, Problem> {
    admin.refuse_when_draining()?;
    let app = named(admin, scope, &request.app)?;
    if request.to.is_none() {
        // During a rollout, the operator wants the current revision back, and a default rollback would skip it.
        super::rollouts::refuse_during_rollout(admin, &app)?;
    }

    let deployer = &admin.services.deployer;
    let retained = deployer.rollback_target(&app, request.to).await;
    let retained = retained.map_err(|error| Problem::of_change(&error, ""))?;
    let revision = retained.revision;

    let artifacts = Artifacts {
        is_rollback: true,
        digests: &BTreeMap::new(),
        signatures: None,
    };
    let _permit = admin
        .confine_manifest(scope, (&retained.manifest, ""), artifacts)
        .await?;
    keep_shared_providers(&deployer.progress().desired, &retained.manifest)?;

    *by = format!("{by}{}{revision}", weft_control_plane::events::ROLLBACK);
    let options = DeployOptions {
        dry_run: request.dry_run,
        immediate: true,
        break_callers: request.break_callers,
        digest: Some(retained.digest),
        ..DeployOptions::default()
    };
    let deployed = deployer
        .deploy_stored(&retained.manifest, &BTreeMap::new(), by.as_str(), options)
        .await;
    let mut deployed = deployed.map_err(|error| Problem::of_change(&error, ""))?;

    let version = retained.manifest.version;
    let version = version.map_or_else(String::new, |version| format!(" (version {version})"));
    let line = format!("{app} returns to the content of revision {revision}{version}");
    deployed.summary.splice(..0, deployed.changed.then_some(line));

    let kept = retained
        .kept_stores
        .iter()
        .map(|name| format!("{name} keeps its current store and settings"));
    deployed.summary.extend(kept);

    Ok(deployed)
}

/// Rejects a rollback that would remove a provider that another app uses.
fn keep_shared_providers(desired: &Desired, earlier: &Manifest) -> Result<(), DeployError> {
    let own = desired
        .providers
        .keys()
        .filter(|name| name.app_name() == earlier.app.value);
    let mut removed = own.filter(|name| !earlier.providers.contains_key(name.name()));
    match removed.find_map(|name| Some((name, desired.foreign_user(name)?))) {
        Some((name, user)) => Err(DeployError::refused(format!(
            "rolling back would remove the provider {name}, which {user} uses: change that app first, or deploy a \
             manifest that keeps the provider"
        ))),
        None => Ok(()),
    }
}

fn named(admin: &Admin, scope: &Scope, name: &str) -> Result<AppName, Problem> {
    scope.complete("app", name, admin.progress(scope).desired.apps.keys())
}
