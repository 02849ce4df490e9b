//! Permissions to access an app's payloads and stores, and the events that record each access. Only the role `admin`
//! includes these permissions.

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::{Request, StatusCode, request};
use serde_json::json;
use weft_api::protocol::HOST_TARGET;
use weft_api::{DataAccess, DataKind, ops};
use weft_compose::ActorName;
use weft_compose::token::{Role, TokenRecord};
use weft_control_plane::deploy::DeployError;
use weft_control_plane::events::with_event;
use weft_lattice::control::Transaction;
use weft_mesh::NAMESPACE;

use super::access::Sender;
use super::scope::denied;
use crate::admin::Admin;
use crate::admin::transport::lattice;
use crate::admin::transport::problem::{JsonBody, Problem};

/// The sender's permissions for app data. They come from the token. A sender without a token gets all of them, unless
/// it is restricted to a namespace, in which case it gets none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Rights {
    pub(crate) sees_payloads: bool,
    pub(crate) reads_stores: bool,
    pub(crate) writes_stores: bool,
}

impl<S: Sync> FromRequestParts<S> for Rights {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut request::Parts, _: &S) -> Result<Self, Problem> {
        let unrestricted = (!parts.headers.contains_key(NAMESPACE)).then_some(Self::ALL);
        Ok(parts
            .extensions
            .get()
            .copied()
            .or(unrestricted)
            .unwrap_or_default())
    }
}

impl Rights {
    pub(crate) const ALL: Self = Self {
        sees_payloads: true,
        reads_stores: true,
        writes_stores: true,
    };

    pub(crate) fn of(token: &TokenRecord) -> Self {
        match token.role {
            Role::Admin => Self::ALL,
            _ => Self {
                sees_payloads: token.payloads,
                reads_stores: token.stores,
                writes_stores: token.stores && token.role != Role::Reader,
            },
        }
    }

    /// Checks the permission to see payloads, and records the access as an event.
    pub(crate) async fn see_payloads(
        self,
        admin: &Admin,
        sender: &Sender,
        actor: &ActorName,
        what: &str,
    ) -> Result<(), Problem> {
        let what = format!("{what} of {actor}");
        self.see_payloads_in(admin, sender, actor.app_name(), &what).await
    }

    /// Like [`Self::see_payloads`], for data that `app` owns.
    pub(crate) async fn see_payloads_in(
        self,
        admin: &Admin,
        sender: &Sender,
        app: weft_compose::AppName,
        what: &str,
    ) -> Result<(), Problem> {
        if !self.sees_payloads {
            return Err(denied(
                "viewing payloads requires the permissions of a host, or a token from \
                 `weft token create --payloads`"
                    .to_owned(),
            ));
        }
        let access = DataAccess {
            kind: DataKind::Payloads,
            app,
            message: format!("looked at the payloads of the {what}"),
        };
        report(admin, sender, &access).await
    }
}

/// Records an access as an event on the leader. If this fails, the caller must not access the data.
pub(crate) async fn report(admin: &Admin, sender: &Sender, access: &DataAccess) -> Result<(), Problem> {
    let Some(mesh) = admin
        .status
        .mesh
        .as_ref()
        .filter(|mesh| !mesh.controllers().leads())
    else {
        return commit(admin, sender, access).await;
    };
    let recorded = async {
        let reach = weft_mesh::reach_soon(&*mesh.controllers().leader().await?).await?;
        let request = Request::post(ops::RECORD_ACCESS.path).header("host", "localhost");
        let mut request = request.body(json!(access).to_string().into()).ok()?;
        sender.add_proofs(request.headers_mut(), &mesh.settings);
        let caller = format!("{} at {}", sender.as_str(), mesh.name);
        let answer = lattice::forward_to_host(&reach, HOST_TARGET, &caller, request).await;
        answer.status().is_success().then_some(())
    };
    recorded.await.ok_or_else(|| {
        let detail =
            "access to an app's data must be recorded as an event, but no controller could record it: see \
             `weft get controllers`";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no-controller", detail)
    })
}

pub(crate) async fn record(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(access): JsonBody<DataAccess>,
) -> Result<Json<ops::AnyObject>, Problem> {
    commit(&admin, &sender, &access).await?;
    Ok(Json(ops::AnyObject::new()))
}

async fn commit(admin: &Admin, sender: &Sender, access: &DataAccess) -> Result<(), Problem> {
    let kind = match access.kind {
        DataKind::Payloads => "payloads",
        DataKind::Stores => "stores",
    };
    let event = with_event(
        Transaction::by(sender.as_str()),
        kind,
        Some(&access.app),
        &access.message,
    );
    admin
        .services
        .deployer
        .control()
        .commit(event)
        .await
        .map_err(DeployError::from)?;
    Ok(())
}
