//! Lists, reads and rehearses recordings. Each recording is on one host, so these handlers ask the other hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use futures::future::join_all;
use serde_json::json;
use weft_api::{
    DataAccess, DataKind, Deploy, RecordedArtifactQuery, RecordedParts, RecordingFile, RecordingQuery,
    RecordingSummary, Recordings, RecordingsQuery, Rehearsal, Rehearse, RehearseHere, ops,
};
use weft_compose::deploy::rollout::Canary;
use weft_compose::manifest::parse;
use weft_compose::{AppName, HostName, Manifest};
use weft_control_plane::view::PeerError;
use weft_observability::trace::InvocationId;
use weft_operations::recording::is_outdated;
use weft_values::recording::format::VERSION;

use super::traces::IdPattern;
use crate::admin::Admin;
use crate::admin::apps::changes;
use crate::admin::members::archive;
use crate::admin::security::access::Sender;
use crate::admin::security::rights::{Rights, report};
use crate::admin::security::scope::{Scope, denied};
use crate::admin::transport::other_hosts;
use crate::admin::transport::problem::{Checked, JsonBody, Problem, up_to};

const LISTED_MAX: usize = 5_000;
/// The limits on the recordings of one request that are read together.
const READ_MAX: usize = 50;
const READ_BYTES_MAX: u64 = 32 << 20;
const READ_WAIT: Duration = Duration::from_secs(10);

fn unavailable(detail: String) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
}

fn silent_hosts(admin: &Admin) -> Vec<String> {
    admin
        .status
        .mesh
        .as_ref()
        .map(|mesh| mesh.silent_hosts())
        .unwrap_or_default()
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(query)): Checked<Query<RecordingsQuery>>,
) -> Result<Json<Recordings>, Problem> {
    find(&admin, &scope, &sender, query).await.map(Json)
}

async fn find(
    admin: &Admin,
    scope: &Scope,
    sender: &Sender,
    query: RecordingsQuery,
) -> Result<Recordings, Problem> {
    let limit = up_to("limit", query.limit.unwrap_or(50), LISTED_MAX)?;
    let app = query
        .name
        .as_ref()
        .map(|name| scope.complete("app", name, admin.progress(scope).desired.apps.keys()))
        .transpose()?;
    let pattern = query.id.as_deref().map(IdPattern::parse).transpose()?;

    let desired = admin.services.deployer.progress().desired;
    let number = |id: &str| u128::from_str_radix(id, 16).unwrap_or_default();
    let recordings = admin.services.recordings.disk.list(limit, |summary| {
        scope.can_see_actor(Some(&summary.actor))
            && app.as_ref().is_none_or(|app| app.as_str() == summary.app)
            && pattern
                .is_none_or(|id| id.matches(InvocationId(number(&summary.id)), number(&summary.trace_id)))
            && (summary.failed || !query.failed)
            && !is_outdated(summary, &desired)
    });
    let mut found = Recordings {
        recordings,
        unanswered: Vec::new(),
    };

    if !query.local {
        let request = ops::LIST_RECORDINGS.query(&RecordingsQuery { local: true, ..query });
        let (others, unanswered) = other_hosts::gather(admin, scope, sender, &request).await;
        found
            .recordings
            .extend(others.into_iter().flat_map(|other| other.recordings));
        found
            .recordings
            .sort_by_key(|summary| std::cmp::Reverse(summary.at_ms));
        found.recordings.truncate(limit);

        let unanswered = BTreeSet::from_iter(unanswered.into_iter().chain(silent_hosts(admin)));
        found.unanswered = unanswered.into_iter().collect();
    }

    Ok(found)
}

pub(crate) async fn read(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    rights: Rights,
    Checked(Query(query)): Checked<Query<RecordingQuery>>,
) -> Result<Json<RecordingFile>, Problem> {
    let wanted = RecordingsQuery {
        id: Some(query.id.clone()),
        limit: Some(LISTED_MAX),
        ..RecordingsQuery::default()
    };
    let found = chosen(find(&admin, &scope, &sender, wanted).await?, &query.id)?;

    for app in found
        .iter()
        .filter_map(|summary| summary.app.parse().ok())
        .collect::<BTreeSet<AppName>>()
    {
        let ids = found
            .iter()
            .filter(|summary| summary.app == app.as_str())
            .map(|summary| summary.id.as_str());
        let opened = if query.credentials {
            ", including credentials"
        } else {
            ""
        };
        let what = format!("recording {}{opened}", Vec::from_iter(ids).join(", "));
        rights.see_payloads_in(&admin, &sender, app, &what).await?;
    }

    let mut file = RecordingFile {
        version: VERSION,
        recordings: Vec::new(),
    };
    for summary in found.into_iter().rev() {
        let query = RecordingQuery {
            id: summary.id,
            ..query
        };
        let elsewhere = admin
            .status
            .mesh
            .as_ref()
            .zip(summary.host.parse::<HostName>().ok())
            .filter(|(mesh, host)| mesh.name != *host);
        let one = match elsewhere {
            None => read_here(&admin, &query).await?,
            Some((mesh, host)) => {
                let read = tokio::time::timeout(
                    READ_WAIT,
                    mesh.peers().post(&host, &ops::READ_RECORDING_HERE.body(&query)),
                )
                .await;
                read.unwrap_or_else(|_| Err(silence()))
                    .map_err(|reason| unavailable(format!("on {host}: {reason}")))?
            }
        };

        file.version = file.version.max(one.version);
        file.recordings.extend(one.recordings);
    }

    Ok(Json(file))
}

/// Returns the recording with exactly this `id` if there is one, and otherwise all recordings of the request.
fn chosen(
    Recordings {
        mut recordings,
        unanswered,
    }: Recordings,
    id: &str,
) -> Result<Vec<RecordingSummary>, Problem> {
    if let Some(at) = recordings
        .iter()
        .position(|summary| summary.id.eq_ignore_ascii_case(id.trim()))
    {
        return Ok(vec![recordings.swap_remove(at)]);
    }

    if recordings.is_empty() && !unanswered.is_empty() {
        return Err(unavailable(format!(
            "the recording was not found, but it may be on a host that does not answer: {}",
            unanswered.join(", ")
        )));
    }
    if recordings.is_empty() {
        let detail = "there is no recording with this id: the app may not set `record`, the call may have succeeded, or the recording \
            may have expired; `weft get recordings` lists all recordings";
        return Err(Problem::new(StatusCode::NOT_FOUND, "not-found", detail));
    }

    if recordings.len() > READ_MAX
        || recordings.iter().map(|summary| summary.bytes).sum::<u64>() > READ_BYTES_MAX
    {
        let detail = format!(
            "this id matches {} recordings: give a full id from `weft get recordings`",
            recordings.len()
        );
        return Err(Problem::new(StatusCode::BAD_REQUEST, "request", detail));
    }

    Ok(recordings)
}

async fn read_here(admin: &Admin, query: &RecordingQuery) -> Result<RecordingFile, Problem> {
    let recording = admin.services.recordings.read(&query.id, query.credentials).await;
    let recording = recording.map_err(|error| {
        let hint = match error.kind() {
            std::io::ErrorKind::PermissionDenied => {
                ": it may be sealed with a root key that was removed since"
            }
            _ => "",
        };
        unavailable(format!("failed to read the recording: {}{hint}", error.kind()))
    })?;
    Ok(RecordingFile {
        version: VERSION,
        recordings: vec![json!(recording)],
    })
}

/// Sends an artifact of a recorded app to a client that may replay its recordings.
pub(crate) async fn artifact(
    State(admin): State<Admin>,
    scope: Scope,
    rights: Rights,
    Checked(Query(query)): Checked<Query<RecordedArtifactQuery>>,
) -> Result<Response, Problem> {
    let desired = admin.progress(&scope).desired;
    let app = scope.complete("app", &query.app, desired.apps.keys())?;
    let actors = desired.actors.values().map(Arc::as_ref).chain(
        desired
            .canaries
            .values()
            .flat_map(|canary| canary.actors.values().map(|(actor, _)| actor)),
    );
    let is_deployed = actors
        .filter(|actor| actor.name.app_name() == app)
        .any(|actor| actor.artifacts().any(|digest| *digest == query.digest));
    let is_retained = desired
        .revisions
        .values()
        .any(|revision| revision.app == app && revision.components.contains(&query.digest));
    if !rights.sees_payloads
        || desired.apps.get(&app).is_none_or(|app| app.record.is_none())
        || !(is_deployed || is_retained)
    {
        return Err(denied("this requires the permission to see payloads, and an artifact of a retained revision of an app with `record`".to_owned()));
    }
    archive::component(State(admin), Checked(Path(query.digest))).await
}

pub(crate) async fn rehearse(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(Rehearse { deploy }): JsonBody<Rehearse>,
) -> Result<Json<Rehearsal>, Problem> {
    // The dry run checks the sender's permissions and the namespace's policy.
    let dry_run = Deploy {
        dry_run: true,
        ..deploy.clone()
    };
    changes::deploy_manifest(&admin, &scope, dry_run, &sender.with_note(None)).await?;

    let manifest = parsed(deploy.manifest)
        .await?
        .without_sources()
        .resolved(&deploy.digests);
    let app = manifest.app.value.clone();
    check_records_successes(&admin, &scope, &app)?;

    let access = DataAccess {
        kind: DataKind::Payloads,
        app,
        message: "rehearsed a manifest on recorded calls".to_owned(),
    };
    report(&admin, &sender, &access).await?;

    let request = RehearseHere {
        manifest: manifest.to_yaml(),
    };
    let (own, others) = tokio::join!(
        rehearse_here(&admin, manifest),
        rehearse_on_other_hosts(&admin, &request)
    );

    let merged = others.into_iter().fold(own?, Rehearsal::merged);
    Ok(Json(merged.without(&silent_hosts(&admin))))
}

/// Rejects the rehearsal of an app that does not record a share of its successful calls.
fn check_records_successes(admin: &Admin, scope: &Scope, app: &AppName) -> Result<(), Problem> {
    let desired = admin.progress(scope).desired;
    if desired
        .apps
        .get(app)
        .and_then(|app| app.record?.share())
        .is_some()
    {
        return Ok(());
    }

    let detail = format!(
        "{app} does not record successful calls, so there is nothing to rehearse: deploy it with a share, such as `record: 1%`"
    );
    Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "refused", detail))
}

/// Asks all other hosts at once to rehearse the manifest on their recordings.
async fn rehearse_on_other_hosts(admin: &Admin, request: &RehearseHere) -> Vec<Rehearsal> {
    let Some(mesh) = &admin.status.mesh else {
        return Vec::new();
    };

    let mut hosts: BTreeSet<HostName> = mesh
        .members()
        .iter()
        .filter_map(|member| member.host.name.parse().ok())
        .collect();
    hosts.remove(&mesh.name);

    join_all(hosts.into_iter().map(|host| rehearse_on(mesh, host, request))).await
}

/// Asks one host to rehearse the manifest, and lists that host as unanswered if the request fails.
async fn rehearse_on(mesh: &weft_mesh::Mesh, host: HostName, request: &RehearseHere) -> Rehearsal {
    // A host that hangs would otherwise be awaited for as long as a rehearsal may take.
    let listing = &ops::LIST_RECORDINGS.query(&RecordingsQuery {
        local: true,
        limit: Some(1),
        ..Default::default()
    });
    let probe = || mesh.peers().ask(&host, listing);

    // A busy host may miss the short time limit of one probe.
    let answer = if probe().await.is_some() || probe().await.is_some() {
        mesh.peers().post(&host, &ops::REHEARSE_HERE.body(request)).await
    } else {
        Err(silence())
    };

    answer.unwrap_or_else(|reason| Rehearsal {
        unanswered: vec![format!("{host}: {reason}")],
        ..Rehearsal::default()
    })
}

async fn parsed(text: String) -> Result<Manifest, Problem> {
    let parsed = tokio::task::spawn_blocking(move || {
        parse("the manifest", &text).map_err(|faults| Problem::faults(&faults, &text))
    });
    parsed.await.map_err(|error| unavailable(error.to_string()))?
}

async fn rehearse_here(admin: &Admin, manifest: Manifest) -> Result<Rehearsal, Problem> {
    let canary = Canary::of(manifest, 0, "", String::new());
    let canary = canary.ok_or_else(|| {
        Problem::new(
            StatusCode::BAD_REQUEST,
            "request",
            "each component must be named by its digest",
        )
    })?;
    Ok(admin
        .services
        .recordings
        .clone()
        .run_rehearsal(Arc::new(canary), admin.services.deployer.progress().desired)
        .await)
}

/// The host that asks has checked the client's permissions, and has recorded the event.
fn only_hosts(sender: &Sender) -> Result<(), Problem> {
    sender
        .is_of_lattice()
        .then_some(())
        .ok_or_else(|| denied("only the hosts of the lattice use this route".to_owned()))
}

pub(crate) async fn read_for_host(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(query): JsonBody<RecordingQuery>,
) -> Result<Json<RecordingFile>, Problem> {
    only_hosts(&sender)?;
    read_here(&admin, &query).await.map(Json)
}

pub(crate) async fn parts(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(asked): JsonBody<RecordedParts>,
) -> Result<Json<RecordingFile>, Problem> {
    only_hosts(&sender)?;
    let parts = tokio::task::spawn_blocking(move || admin.services.recordings.parts(&asked)).await;
    parts.map(Json).map_err(|error| unavailable(error.to_string()))
}

pub(crate) async fn rehearse_for_host(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(asked): JsonBody<RehearseHere>,
) -> Result<Json<Rehearsal>, Problem> {
    only_hosts(&sender)?;
    rehearse_here(&admin, parsed(asked.manifest).await?)
        .await
        .map(Json)
}

fn silence() -> PeerError {
    PeerError::Exchange("the host does not answer".to_owned())
}
