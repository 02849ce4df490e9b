//! Requests to another host's admin API that this host makes for itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::BodyExt as _;
use serde::de::DeserializeOwned;
use weft_api::protocol::{API, HOST_TARGET};
use weft_api::{ApiRequest, Problem};
use weft_compose::HostName;
use weft_ingress::lattice_http::{send, whole};
use weft_lattice::rpc::{Call, Candidate, Client, Locality};
use weft_lattice::stream::Streams;
use weft_lattice::subject::{Address, HOST_NAMESPACE};
use weft_runtime::group::{GroupClient, HostGroup};

use crate::Mesh;
use weft_control_plane::view::{Member, PeerError};

/// Longest wait for one host's response: callers retry.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// Sends requests to the admin API of other hosts.
#[derive(Clone, Copy)]
pub struct Peers<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl Peers<'_> {
    /// The response of the host `name` to a `GET`; `None` if it fails or takes too long.
    pub async fn ask<T: DeserializeOwned>(self, name: &HostName, request: &ApiRequest<T>) -> Option<T> {
        self.mesh.view().ask(name, request).await
    }

    /// Like [`Self::ask`], for one particular process of a host.
    pub(crate) async fn ask_run<T: DeserializeOwned>(
        self,
        run: &Member,
        request: &ApiRequest<T>,
    ) -> Option<T> {
        let joined = self.mesh.joined.load_full()?;
        self.ask_address(joined.client(), &joined.streams, &run.host.address, request)
            .await
    }

    /// Like [`Self::ask_run`], over connections that need not have joined the lattice yet.
    pub(crate) async fn ask_address<T: DeserializeOwned>(
        self,
        client: &Client,
        streams: &Streams,
        address: &Address,
        request: &ApiRequest<T>,
    ) -> Option<T> {
        let candidate = Candidate {
            address: address.clone(),
            place: Locality::default(),
            revision: 0,
        };
        let reach = GroupClient {
            client: client.clone(),
            streams: streams.clone(),
            targets: client.targets(HOST_NAMESPACE, &[candidate], Vec::new()).ok()?,
            names: Default::default(),
        };
        serde_json::from_slice(&self.get(&reach, &request.uri).await?).ok()
    }

    pub(crate) async fn get(self, reach: &GroupClient, path: &str) -> Option<Bytes> {
        let request = Request::get(path).header("host", "localhost");
        let request = request.body(whole(Bytes::new())).ok()?;
        let answered = async {
            let asked = send(
                reach,
                api_call(HOST_TARGET, self.mesh.name.as_str()),
                false,
                request,
            )
            .await;
            Some(asked.ok()?.0.into_body().collect().await.ok()?.to_bytes())
        };
        tokio::time::timeout(ANSWER_WAIT, answered).await.ok().flatten()
    }

    /// The response of the host `name` to a `POST`, or why there is none.
    pub async fn post<T: DeserializeOwned>(
        self,
        name: &HostName,
        request: &ApiRequest<T>,
    ) -> Result<T, PeerError> {
        self.mesh.view().tell(name, request).await
    }

    /// Sends a `POST` to the leader, or to a controller that forwards it there.
    pub(crate) async fn post_to_leader<T>(self, request: &ApiRequest<T>) -> Result<Bytes, String> {
        let leader = self.mesh.controllers().leader().await;
        let leader = leader.ok_or("no controller can be reached")?;
        self.request_of(&leader, Method::POST, &request.uri, request.body.clone())
            .await
            .map_err(|error| error.to_string())
    }

    /// The body of a successful response of the host `name`, or why there is none.
    pub async fn request(
        self,
        name: &HostName,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, PeerError> {
        self.request_of(&self.mesh.host(name), method, path, body).await
    }

    async fn request_of(
        self,
        host: &HostGroup,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, PeerError> {
        let reach = reach_soon(host).await.ok_or(PeerError::Unreachable)?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost");
        let request = request.body(whole(body)).map_err(PeerError::exchange)?;

        let answered = send(
            &reach,
            api_call(HOST_TARGET, self.mesh.name.as_str()),
            false,
            request,
        )
        .await;

        let (head, body) = answered.map_err(PeerError::exchange)?.0.into_parts();
        let body = body.collect().await.map_err(PeerError::exchange)?.to_bytes();

        if head.status.is_success() {
            return Ok(body);
        }
        let problem = serde_json::from_slice::<Problem>(&body);
        Err(PeerError::Refused(problem.map_or_else(
            |_| head.status.to_string(),
            |problem| problem.detail,
        )))
    }
}

/// How long a request waits for a host that is known by name only: hosts report each second.
const REACH_WAIT: Duration = Duration::from_secs(2);

/// How long a request to another host may take: a component that is pushed is compiled there first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

/// The call for a request of the admin API. The caller adds the request itself.
pub fn api_call(target: &str, caller: &str) -> Call {
    Call {
        target: target.to_owned(),
        interface: API.to_owned(),
        function: "handle".to_owned(),
        body: Bytes::new(),
        deadline: tokio::time::Instant::now() + RESPONSE_TIMEOUT,
        hops: 0,
        trace: None,
        caller: caller.to_owned(),
        idempotent: false,
        revision: None,
        links: None,
        long_poll: false,
        stream: None,
    }
}

/// Returns the client for calling `group`. Waits briefly, because a host may have just joined or the leader may have
/// just changed.
pub async fn reach_soon(group: &HostGroup) -> Option<Arc<GroupClient>> {
    let until = tokio::time::Instant::now() + REACH_WAIT;
    loop {
        let reach = group.reach();
        if reach.is_some() || tokio::time::Instant::now() >= until {
            return reach;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
