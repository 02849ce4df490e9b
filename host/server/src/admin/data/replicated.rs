//! Lists the stores on the NATS servers of the lattice, and deletes those that no app uses.

use axum::Json;
use axum::extract::{Query, State};
use weft_api::{ByName, DeleteReplicatedStore, ReplicatedStore, ReplicatedStores};

use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::transport::problem::{Checked, JsonBody, Problem};

pub(crate) async fn list(
    State(admin): State<Admin>,
    Checked(Query(query)): Checked<Query<ByName>>,
) -> Result<Json<ReplicatedStores>, Problem> {
    let mut stores = admin.services.deployer.replicated_stores().await?;

    if let Some(text) = &query.name {
        stores.retain(|store| {
            store.name.contains(text) || store.used_by.as_ref().is_some_and(|user| user.contains(text))
        });
    }
    Ok(Json(ReplicatedStores { stores }))
}

pub(crate) async fn delete(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(request): JsonBody<DeleteReplicatedStore>,
) -> Result<Json<ReplicatedStore>, Problem> {
    admin.refuse_when_draining()?;
    let by = sender.with_note(request.by.as_deref());
    let deleted = admin
        .services
        .deployer
        .delete_replicated_store(&request.name, &by);
    Ok(Json(deleted.await?))
}
