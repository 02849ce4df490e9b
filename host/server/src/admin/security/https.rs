//! Enables and disables automatic HTTPS, and lists the certificates.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use weft_api::{Certificates, Changed, EnableHttps};
use weft_https::Error;

use super::access::Sender;
use super::scope::Scope;
use crate::admin::Admin;
use crate::admin::apps::changes::finish;
use crate::admin::transport::problem::{JsonBody, Problem};

type Answer = Result<Json<Changed>, Problem>;

pub(crate) async fn list(State(admin): State<Admin>, scope: Scope) -> Json<Certificates> {
    Json(admin.services.https.list(scope.namespace()))
}

pub(crate) async fn enable(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<EnableHttps>,
) -> Answer {
    let by = sender.with_note(None);
    let enabled = async {
        admin.refuse_when_draining()?;
        super::secrets::check_keys_of_hosts(&admin, &scope, &sender, "changed").await?;
        Box::pin(admin.services.https.enable(&request, &by))
            .await
            .map_err(problem)
    };
    finish(&scope, &by, "enabling of automatic HTTPS", enabled.await)
}

pub(crate) async fn disable(State(admin): State<Admin>, scope: Scope, sender: Sender) -> Answer {
    let by = sender.with_note(None);
    let disabled = async {
        admin.refuse_when_draining()?;
        admin.services.https.disable(&by).await.map_err(problem)
    };
    finish(&scope, &by, "disabling of automatic HTTPS", disabled.await)
}

pub(super) fn problem(error: Error) -> Problem {
    match error {
        Error::Read(error) => Problem::of_change(&error.into(), ""),
        Error::Commit(error) => Problem::of_change(&error.into(), ""),
        other => Problem::new(StatusCode::CONFLICT, "https", other.to_string()),
    }
}
