//! Lists rollouts, and pauses, resumes, promotes or aborts them.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use weft_api::{ChangeRollout, Changed, RolloutAction, RolloutQuery, Rollouts};
use weft_compose::AppName;

use super::changes::finish;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::problem::{Checked, JsonBody, Problem};

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(query)): Checked<Query<RolloutQuery>>,
) -> Result<Json<Rollouts>, Problem> {
    let progress = admin.progress(&scope);
    let only = query
        .name
        .map(|name| scope.complete("app", &name, progress.desired.apps.keys()))
        .transpose()?;
    let mut rollouts = admin.services.leader.rollouts(&progress, query.hosts).await;
    rollouts.retain(|rollout| only.as_ref().is_none_or(|only| only.as_str() == rollout.app));
    rollouts.retain(|rollout| !query.active || rollout.phase.is_active());
    Ok(Json(Rollouts {
        index: progress.reconciled.0,
        rollouts,
    }))
}

pub(crate) async fn change(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<ChangeRollout>,
) -> Result<Json<Changed>, Problem> {
    let by = sender.with_note(request.by.as_deref());
    let changed = async {
        admin.refuse_when_draining()?;
        let app = scope.complete("app", &request.app, admin.progress(&scope).desired.apps.keys())?;
        if request.action == RolloutAction::Promote {
            refuse_unless_ready(&admin, &app).await?;
        }
        Ok(admin
            .services
            .deployer
            .change_rollout(&app, request.revision, request.action, &by)
            .await?)
    };
    finish(&scope, &by, "change of a rollout", changed.await)
}

/// Refuses to give all calls to a revision that a host can't serve yet.
async fn refuse_unless_ready(admin: &Admin, app: &AppName) -> Result<(), Problem> {
    let rollouts = admin
        .services
        .leader
        .rollouts(&admin.services.deployer.progress(), true)
        .await;
    let own = rollouts.iter().filter(|rollout| rollout.app == app.as_str());
    let Some(reason) = own
        .flat_map(|rollout| &rollout.hosts)
        .find_map(|host| host.obstacle())
    else {
        return Ok(());
    };
    let detail =
        format!("the new revision is not ready ({reason}): `weft rollout status {app}` shows its progress");
    Err(Problem::new(StatusCode::CONFLICT, "conflict", detail))
}

/// Refuses a change that must wait for the end of a rollout.
pub(crate) fn refuse_during_rollout(admin: &Admin, app: &AppName) -> Result<(), Problem> {
    let desired = admin.services.deployer.progress().desired;
    let Some(rollout) = desired.rollouts.get(app).filter(|rollout| rollout.is_active()) else {
        return Ok(());
    };
    let detail = format!(
        "revision {} of {app} is being rolled out: wait for the rollout to finish, or roll it back with \
         `weft rollout abort {app}`",
        rollout.revision
    );
    Err(Problem::new(StatusCode::CONFLICT, "conflict", detail))
}
