//! Queries the other hosts of the lattice for their local data.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use weft_api::ApiRequest;
use weft_api::protocol::HOST_TARGET;
use weft_lattice::membership::Standing;
use weft_mesh::{Mesh, NAMESPACE};

use super::lattice;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;

/// Hosts that are asked at once, each with a response in memory.
const HOSTS_AT_ONCE: usize = 16;
/// Maximum size of one host's response, in bytes. This allows about 400 bytes for each of 40,000 items.
const RESPONSE_LEN_MAX: usize = 16 << 20;

/// Timeout for a query that a host answers from memory.
pub(crate) const FROM_MEMORY: Duration = Duration::from_secs(2);

/// A host that stops refuses requests at once, but its announcement arrives with the next digest of its region.
const ANNOUNCEMENT_MAX: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Keeps the `silent` hosts that have not announced their stop. They were asked at `asked`.
pub(crate) async fn without_stopping(mesh: &Mesh, mut silent: Vec<String>, asked: Instant) -> Vec<String> {
    loop {
        let members = mesh.members();
        let runs_of = |name: &str| {
            Vec::from_iter(
                members
                    .iter()
                    .filter(|member| member.host.name == name)
                    .map(|run| run.standing),
            )
        };
        silent.retain(|name| {
            runs_of(name)
                .iter()
                .any(|standing| *standing != Standing::Leaving)
        });

        let may_announce = silent.iter().any(|name| runs_of(name).contains(&Standing::Alive));
        if !may_announce || asked.elapsed() >= ANNOUNCEMENT_MAX {
            return silent;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends a `GET` to all other hosts. Returns their responses, and the names of the hosts that did not respond although they are not
/// stopping.
pub(crate) async fn gather<T: DeserializeOwned>(
    admin: &Admin,
    scope: &Scope,
    sender: &Sender,
    request: &ApiRequest<T>,
) -> (Vec<T>, Vec<String>) {
    gather_from(admin, scope, sender, request, None).await
}

/// Like [`gather`], but asks only the host `only` if it is given.
pub(crate) async fn gather_from<T: DeserializeOwned>(
    admin: &Admin,
    scope: &Scope,
    sender: &Sender,
    request: &ApiRequest<T>,
    only: Option<&str>,
) -> (Vec<T>, Vec<String>) {
    let mut answers = Vec::new();
    let mut unanswered = Vec::new();
    if let Some(mesh) = &admin.status.mesh {
        let asked = Instant::now();
        for (host, answer) in ask_some(mesh, (scope, sender.as_str()), request, FROM_MEMORY, only).await {
            match answer {
                Some(answer) => answers.push(answer),
                None => unanswered.push(host),
            }
        }
        unanswered = without_stopping(mesh, unanswered, asked).await;
    }
    unanswered.sort();
    (answers, unanswered)
}

/// Sends a `GET` to each other host. The result is `None` for a host that does not respond within `timeout`.
pub(crate) async fn ask<T: DeserializeOwned>(
    mesh: &Arc<Mesh>,
    who: (&Scope, &str),
    request: &ApiRequest<T>,
    timeout: Duration,
) -> Vec<(String, Option<T>)> {
    ask_some(mesh, who, request, timeout, None).await
}

async fn ask_some<T: DeserializeOwned>(
    mesh: &Arc<Mesh>,
    (scope, sender): (&Scope, &str),
    request: &ApiRequest<T>,
    timeout: Duration,
    only: Option<&str>,
) -> Vec<(String, Option<T>)> {
    let members = mesh.members();
    let others = members
        .iter()
        .filter(|member| member.host.name != mesh.name.as_str())
        .filter(|member| only.is_none_or(|only| member.host.name == only))
        .map(|member| member.host.name.clone());
    // A host that was restarted is a member twice for some seconds.
    let others: std::collections::BTreeSet<String> = others.collect();
    let asked = others.into_iter().map(|host| async move {
        let answer = tokio::time::timeout(timeout, ask_one(mesh, &host, (scope, sender), request));
        let answer = answer.await.ok().flatten();
        (host, answer)
    });
    futures::stream::iter(asked)
        .buffer_unordered(HOSTS_AT_ONCE)
        .collect()
        .await
}

async fn ask_one<T: DeserializeOwned>(
    mesh: &Arc<Mesh>,
    host: &str,
    (scope, sender): (&Scope, &str),
    request: &ApiRequest<T>,
) -> Option<T> {
    let group = mesh.host(&host.parse().ok()?);
    let reach = group.reach()?;
    let mut asked = axum::http::Request::get(&request.uri).header("host", "localhost");
    if let Some(namespace) = scope.namespace() {
        asked = asked.header(NAMESPACE, namespace);
    }
    let asked = asked.body(Body::empty()).ok()?;
    let answer = lattice::forward_to_host(&reach, HOST_TARGET, sender, asked).await;
    if answer.status() != StatusCode::OK {
        return None;
    }
    let body = to_bytes(answer.into_body(), RESPONSE_LEN_MAX).await.ok()?;
    serde_json::from_slice(&body).ok()
}
