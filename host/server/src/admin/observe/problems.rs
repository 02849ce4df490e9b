//! `GET /v1/problems`: calls the handlers of other operations with the permissions of the sender, and returns what is wrong.

mod evidence;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use weft_api::problems::Problems;
use weft_api::{self as api, ApiRequest, Empty, Op, Operation, ops};

use self::evidence::{Unread, collect};
use super::{conditions, diagnostics, stats, traces};
use crate::admin::Admin;
use crate::admin::apps::{rollouts, schedules, views};
use crate::admin::data::messages;
use crate::admin::members::controllers;
use crate::admin::security::access::Sender;
use crate::admin::security::rights::Rights;
use crate::admin::security::scope::Scope;
use crate::admin::transport::problem::{Checked, Problem};
use crate::admin::transport::{currency, lattice};

/// The longest answer of another host, in bytes.
const ANSWER_LEN_MAX: usize = 64 << 20;

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    rights: Rights,
    head: Parts,
) -> Json<Problems> {
    let client = Client {
        admin,
        scope,
        sender,
        rights,
        head,
    };
    Json(collect(&client).await)
}

/// This host as the sender of the request may see it.
struct Client {
    admin: Admin,
    scope: Scope,
    sender: Sender,
    rights: Rights,
    /// The head of the request, whose headers carry the scope to another host.
    head: Parts,
}

impl Client {
    /// Applies the rules that the table of operations declares for `request`, as the middleware does. `handler` runs unless another
    /// host must answer.
    async fn answer<R: DeserializeOwned>(
        &self,
        request: ApiRequest<R>,
        handler: impl Future<Output = Result<Json<R>, Problem>>,
    ) -> Result<R, Unread> {
        let mut head = self.head.clone();
        head.uri = request
            .uri
            .parse()
            .map_err(|_| Unread::Failed(format!("the path {} is invalid", request.uri)))?;
        let operation = Operation::find(&request.method, head.uri.path()).ok_or(Unread::Denied)?;
        self.scope.admits(operation.access)?;

        if let Some(mesh) = &self.admin.status.mesh
            && let Some(response) = lattice::response_of(operation.answered_by, mesh, &head).await
        {
            let status = response.status();
            let body = to_bytes(response.into_body(), ANSWER_LEN_MAX).await;
            return Unread::decode(status, &body.map_err(|error| Unread::Failed(error.to_string()))?);
        }

        if operation.reads_records {
            currency::wait_for_records(&self.admin).await?;
        }
        let Json(answer) = handler.await?;
        Ok(answer)
    }

    async fn controllers(&self) -> Result<api::Controllers, Unread> {
        self.answer(ops::LIST_CONTROLLERS.request(), controllers::list(self.state()))
            .await
    }

    fn state(&self) -> State<Admin> {
        State(self.admin.clone())
    }
}

impl From<Problem> for Unread {
    fn from(problem: Problem) -> Self {
        if problem.status == StatusCode::FORBIDDEN {
            Self::Denied
        } else {
            Self::Failed(problem.detail)
        }
    }
}

/// The query of an operation whose response is an `R`.
trait Answered<R>: Sized {
    /// Returns what `op` responds to `client`.
    fn answer(self, op: Op<Self, Empty, R>, client: &Client) -> BoxFuture<'_, Result<R, Unread>>;
}

/// Implements [`Answered`] for each row: the types of an operation, and the call of its handler.
macro_rules! handlers {
    (|$client:ident, $query:ident| $($query_type:ty, $response:ty => $handler:expr;)+) => {$(
        impl Answered<$response> for $query_type {
            fn answer(
                self,
                op: Op<Self, Empty, $response>,
                $client: &Client,
            ) -> BoxFuture<'_, Result<$response, Unread>> {
                let request = op.query(&self);
                let $query = Checked(Query(self));
                $client.answer(request, $handler).boxed()
            }
        }
    )+};
}

handlers! { |client, query|
    api::ConditionQuery, api::Conditions =>
        conditions::list(client.state(), client.scope.clone(), client.sender.clone(), query);
    api::StatsQuery, api::Stats =>
        stats::read(client.state(), client.scope.clone(), client.sender.clone(), query);
    api::AppQuery, api::Apps =>
        views::apps(client.state(), client.scope.clone(), client.sender.clone(), query);
    api::ByName, api::Actors =>
        views::actors(client.state(), client.scope.clone(), query);
    api::ProviderQuery, api::Providers =>
        views::providers(client.state(), client.scope.clone(), client.sender.clone(), query);
    api::ByName, api::Hosts =>
        views::hosts(client.state(), query);
    api::DiagnosticsQuery, api::Diagnostics =>
        diagnostics::read(client.state(), query).map(Ok);
    api::RolloutQuery, api::Rollouts =>
        rollouts::list(client.state(), client.scope.clone(), query);
    api::ByName, api::Schedules =>
        schedules::list(client.state(), client.scope.clone(), query);
    api::DeadMessageQuery, api::DeadMessages =>
        messages::list(client.state(), client.scope.clone(), client.sender.clone(), client.rights, query);
    api::TracesQuery, api::Traces =>
        traces::list(client.state(), client.scope.clone(), client.sender.clone(), query);
}
