//! Tells clients how current the records of hosts are.
//!
//! Any host answers a read from its own copy of the records. A host that has not read its records yet refuses the read,
//! and a host that knows that its copy may be out of date says so in a header.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use http::{HeaderValue, StatusCode};
use tokio::time::{Instant, sleep};
use weft_api::protocol::STALE;
use weft_api::{Applied, AppliedQuery, Operation, RolloutQuery, Rollouts, ops};
use weft_compose::HostName;
use weft_lattice::envelope::Standing;
use weft_mesh::Mesh;

use super::problem::{Checked, Problem};
use crate::admin::Admin;

/// How long a request waits for a host to apply records. It is shorter than a client's timeout for a read.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Like [`WAIT_MAX`], while a host does not answer although it still counts as alive.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(500);
const HOSTS_AT_ONCE: usize = 32;

/// Middleware that keeps a host from presenting incomplete records as complete.
pub(crate) async fn qualify(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    if !Operation::find(request.method(), request.uri().path())
        .is_some_and(|operation| operation.reads_records)
    {
        return next.run(request).await;
    }

    if let Err(problem) = wait_for_records(&admin).await {
        return problem.into_response();
    }

    let mut response = next.run(request).await;
    let mesh = admin.status.mesh.as_deref();
    let reason = mesh.and_then(|mesh| Some(format!("host {}: {}", mesh.name, mesh.staleness()?)));
    if let Some(reason) = reason.and_then(|reason| HeaderValue::try_from(reason.into_bytes()).ok()) {
        response.headers_mut().insert(STALE, reason);
    }
    response
}

/// Waits briefly until a host that is starting has applied its records.
pub(crate) async fn wait_for_records(admin: &Admin) -> Result<(), Problem> {
    let is_starting = || {
        let progress = admin.services.deployer.progress();
        let awaits_records = |mesh: &Mesh| {
            progress.desired.index.0 == 0 && !mesh.has_caught_up() && mesh.staleness().is_none()
        };
        progress.rounds == 0 || admin.status.mesh.as_deref().is_some_and(awaits_records)
    };

    let until = Instant::now() + WAIT_MAX;
    while is_starting() {
        if Instant::now() >= until {
            let detail =
                "this host is starting, and has not applied the records yet: try again, or use another host";
            return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "starting", detail));
        }
        sleep(POLL_MIN).await;
    }
    Ok(())
}

/// Waits briefly until all running hosts serve a change, and lists those that do not.
pub(crate) async fn applied(
    State(admin): State<Admin>,
    Checked(Query(query)): Checked<Query<AppliedQuery>>,
) -> Json<Applied> {
    let Some(mesh) = admin.status.mesh.as_deref() else {
        return Json(Applied::default());
    };

    let started = Instant::now();
    let mut applied = Vec::new();
    loop {
        let members = mesh.members();
        let mut behind = Applied::default();
        let running = || members.iter().filter(|member| member.is_available());

        for member in running() {
            let name = &member.host.name;
            let details = &member.details;
            // A host that is too old gets no records, so nobody may wait for it.
            let is_unable = details.refuses.is_some() || member.unsupported().is_some();
            if details.applied >= query.index && !is_unable || applied.contains(name) {
                continue;
            }
            let list = if is_unable {
                &mut behind.unable
            } else {
                &mut behind.pending
            };
            list.push(name.clone());
        }
        behind.pending.dedup();

        // Heartbeats would report the change up to a second later, so the hosts are asked.
        let asked = stream::iter(std::mem::take(&mut behind.pending)).map(|name| {
            let admin = &admin;
            async move { (index_of(admin, mesh, &name).await, name) }
        });
        let mut has_silent_host = false;
        for (index, name) in asked.buffered(HOSTS_AT_ONCE).collect::<Vec<_>>().await {
            let is_alive =
                running().any(|member| member.host.name == name && member.standing == Standing::Alive);
            has_silent_host |= index.is_none();
            match index {
                Some(index) if index >= query.index => applied.push(name),
                None if !is_alive => behind.unreachable.push(name),
                _ => behind.pending.push(name),
            }
        }

        // The client says whom it waits for when it gets an answer.
        let wait_max = if has_silent_host {
            SILENT_WAIT_MAX
        } else {
            WAIT_MAX
        };
        if behind.pending.is_empty() || started.elapsed() >= wait_max {
            let silent = mesh.missed_hosts().into_iter();
            behind
                .unreachable
                .extend(silent.filter(|name| running().all(|member| member.host.name != *name)));
            behind.unreachable.sort();
            behind.unreachable.dedup();
            return Json(behind);
        }

        sleep((started.elapsed() / 4).clamp(POLL_MIN, POLL_MAX)).await;
    }
}

/// The index of the records that the host `name` serves.
async fn index_of(admin: &Admin, mesh: &Mesh, name: &str) -> Option<u64> {
    let name: HostName = name.parse().ok()?;
    if name == mesh.name {
        return Some(admin.services.deployer.progress().reconciled.0);
    }
    let answer: Rollouts = mesh
        .peers()
        .ask(
            &name,
            &ops::LIST_ROLLOUTS.query(&RolloutQuery {
                active: true,
                ..Default::default()
            }),
        )
        .await?;
    Some(answer.index)
}
