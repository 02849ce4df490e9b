//! Places actors on hosts, and removes them from hosts.

use axum::Json;
use axum::extract::State;
use weft_api::{Changed, Placement};

use super::changes::finish;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::problem::{JsonBody, Problem};

type Answer = Result<Json<Changed>, Problem>;

/// Places an actor on a host.
pub(crate) async fn put(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<Placement>,
) -> Answer {
    change(&admin, &scope, &sender, request, true).await
}

/// Removes an actor from a host.
pub(crate) async fn delete(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<Placement>,
) -> Answer {
    change(&admin, &scope, &sender, request, false).await
}

async fn change(admin: &Admin, scope: &Scope, sender: &Sender, request: Placement, placed: bool) -> Answer {
    let by = sender.with_note(request.by.as_deref());
    let changed = async {
        admin.refuse_when_draining()?;
        let deployer = &admin.services.deployer;
        let actor = scope.complete(
            "actor",
            &request.actor,
            admin.progress(scope).desired.actors.keys(),
        )?;
        let changed = deployer.place(&actor, &request.host, placed, &by).await;
        changed.map_err(|error| Problem::of_change(&error, ""))
    };
    finish(scope, &by, "placement", changed.await)
}
