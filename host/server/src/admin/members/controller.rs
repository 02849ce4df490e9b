//! Chooses the records of the lattice when its hosts have different ones.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use weft_api::{Reset, Restore, TakenOver};
use weft_capabilities::error_chain;
use weft_mesh::{Mesh, TakeOverError};

use super::archive::homes;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::transport::problem::{JsonBody, Problem};

type Answer = Result<Json<TakenOver>, Problem>;

/// Replaces the controller's records with the copy of another host.
pub(crate) async fn restore(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(request): JsonBody<Restore>,
) -> Answer {
    let mesh = mesh_of(&admin)?;
    takeover_response(&sender, mesh.records().restore(request.from.as_deref()).await)
}

/// Replaces the records of all hosts with the controller's.
pub(crate) async fn reset(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(Reset {}): JsonBody<Reset>,
) -> Answer {
    let mesh = mesh_of(&admin)?;
    let files = homes::ask_hosts(mesh, &admin.services.backups).await;
    let agreed = homes::check_homes_agree(&admin.services.deployer.progress().desired, &mesh.name, &files);
    agreed.map_err(|detail| Problem::new(StatusCode::CONFLICT, "records", detail))?;
    takeover_response(&sender, mesh.records().reset().await)
}

fn mesh_of(admin: &Admin) -> Result<&Mesh, Problem> {
    admin.refuse_when_draining()?;
    let alone = || {
        let detail = "this host is not in a lattice, so there are no other copies of the control store to restore from \
            or reset";
        Problem::new(StatusCode::CONFLICT, "no-lattice", detail)
    };
    admin.status.mesh.as_deref().ok_or_else(alone)
}

fn takeover_response(sender: &Sender, taken: Result<TakenOver, TakeOverError>) -> Answer {
    match taken {
        Ok(taken) => {
            tracing::info!(
                by = sender.as_str(),
                ?taken,
                "replaced the control store's records in the lattice"
            );
            Ok(Json(taken))
        }
        Err(error) => {
            let (status, code) = match &error {
                TakeOverError::Nothing
                | TakeOverError::InUse(_)
                | TakeOverError::Several(_)
                | TakeOverError::NoController => (StatusCode::CONFLICT, "records"),
                TakeOverError::Unknown(_) => (StatusCode::NOT_FOUND, "unknown-name"),
                TakeOverError::Fetch { .. } | TakeOverError::Commit(_) => {
                    (StatusCode::SERVICE_UNAVAILABLE, "control-store-unavailable")
                }
            };
            Err(Problem::new(status, code, error_chain(&error)))
        }
    }
}
