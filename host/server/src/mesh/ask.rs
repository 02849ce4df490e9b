//! Requests to another host's admin API that this host makes for itself.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::BodyExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use weft_api::{Actors, Problem};
use weft_compose::{ActorName, HostName};
use weft_lattice::rpc::{Candidate, Locality};
use weft_runtime::group::{GroupClient, HOST_NAMESPACE};

use super::http::{send, whole};
use super::service::HOST_TARGET;
use super::{Member, Mesh};
use crate::admin::lattice::{call, reach_soon};

/// Longest wait for one host's response: callers retry.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

impl Mesh {
    /// The response of the host `name` to a `GET`; `None` if it fails or takes too long.
    pub async fn ask<T: DeserializeOwned>(&self, name: &HostName, path: &str) -> Option<T> {
        self.get(&*self.host(name).reach()?, path).await
    }

    /// Like [`Self::ask`], for one particular process of a host.
    pub(super) async fn ask_run<T: DeserializeOwned>(&self, run: &Member, path: &str) -> Option<T> {
        let joined = self.joined.load_full()?;
        let candidate = Candidate {
            address: run.host.address.clone(),
            place: Locality::default(),
            revision: 0,
        };
        let reach = GroupClient {
            client: joined.client().clone(),
            streams: joined.streams.clone(),
            targets: joined
                .client()
                .targets(HOST_NAMESPACE, &[candidate], Vec::new())
                .ok()?,
        };
        self.get(&reach, path).await
    }

    async fn get<T: DeserializeOwned>(&self, reach: &GroupClient, path: &str) -> Option<T> {
        let request = Request::get(path).header("host", "localhost");
        let request = request.body(whole(Bytes::new())).ok()?;
        let answered = async {
            let asked = send(reach, call(HOST_TARGET, self.name.as_str()), false, request).await;
            let body = asked.ok()?.0.into_body().collect().await.ok()?.to_bytes();
            serde_json::from_slice(&body).ok()
        };
        tokio::time::timeout(ANSWER_WAIT, answered).await.ok().flatten()
    }

    /// The response of the host `name` to a `POST`, or why there is none.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        name: &HostName,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, String> {
        let answer = self
            .request(name, Method::POST, path, json!(body).to_string().into())
            .await?;
        serde_json::from_slice(&answer).map_err(|error| error.to_string())
    }

    /// The body of a successful response of the host `name`, or why there is none.
    pub(crate) async fn request(
        &self,
        name: &HostName,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let reach = reach_soon(&self.host(name)).await.ok_or("it can't be reached")?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost");
        let request = request.body(whole(body)).map_err(|error| error.to_string())?;
        let answered = send(&reach, call(HOST_TARGET, self.name.as_str()), false, request).await;
        let (head, body) = answered.map_err(|failure| failure.to_string())?.0.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| error.to_string())?
            .to_bytes();
        if head.status.is_success() {
            return Ok(body);
        }
        let problem = serde_json::from_slice::<Problem>(&body);
        Err(problem.map_or_else(|_| head.status.to_string(), |problem| problem.detail))
    }

    /// Whether `actor` runs on the host `name`, according to that host.
    pub async fn runs(&self, name: &HostName, actor: &ActorName) -> bool {
        let answer: Option<Actors> = self.ask(name, &format!("/v1/actors?name={actor}")).await;
        let actors = answer.map(|answer| answer.actors).unwrap_or_default();
        actors
            .first()
            .is_some_and(|actor| actor.applied_revision.is_some())
    }
}
