//! The routes of backups, restores and their transfers.
//!
//! Any host accepts these requests, and forwards them to the host that has the provider's files. A store may contain the
//! data of several apps and namespaces, so the routes are closed to all senders but admins (`host/api/src/ops.rs`).

use std::io;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use weft_api::protocol::HOST_TARGET;
use weft_api::{
    ApiRequest, BackupQuery, BeginBackup, BeginRestore, DataAccess, DataKind, FetchFile, SendBlocks,
    StoreFiles, StoredBackups, Transfer, TransferQuery, ops,
};
use weft_capabilities::error_chain;
use weft_compose::HostName;
use weft_compose::capability::has_backups;
use weft_compose::record::ProviderRecord;
use weft_mesh::reach_soon;
use weft_operations::backup::{PART_LEN, no_files};

use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::rights;
use crate::admin::transport::lattice::{FORWARDED, forward_to_host};
use crate::admin::transport::problem::{Checked, JsonBody, Problem};
use crate::admin::transport::{body, names};

fn refused(detail: String) -> Problem {
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "store", detail)
}

fn failed(error: io::Error) -> Problem {
    refused(error_chain(&error))
}

fn unavailable(detail: String) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
}

fn host_name(text: &str) -> Result<HostName, Problem> {
    let name = text.parse::<HostName>();
    name.map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "name", error.to_string()))
}

/// The provider that `text` names, if Weft makes backups of it.
fn provider(admin: &Admin, text: &str) -> Result<Arc<ProviderRecord>, Problem> {
    let desired = admin.services.deployer.progress().desired;
    let name = names::complete("provider", text, desired.providers.keys())?;
    match desired.providers.get(&name) {
        Some(record) if has_backups(record.capability, &record.backend, &record.config) => Ok(record.clone()),
        Some(record) => Err(refused(no_files(record))),
        None => Err(refused(format!("the provider {name} is not deployed"))),
    }
}

/// Forwards a request to `host`. A request is forwarded only once, because two hosts may disagree about a home.
async fn forward(
    admin: &Admin,
    sender: &Sender,
    host: &HostName,
    mut request: Request,
) -> Result<Response, Problem> {
    let mesh = admin.status.mesh.as_ref();
    let mesh = mesh.ok_or_else(|| {
        refused(format!(
            "this host is not in a lattice, so there is no host {host}"
        ))
    })?;
    if request
        .headers_mut()
        .insert(FORWARDED, HeaderValue::from_static("+"))
        .is_some()
    {
        return Err(unavailable(
            "the provider's data is moving to another host: try again".to_owned(),
        ));
    }
    let reach = reach_soon(&mesh.host(host))
        .await
        .ok_or_else(|| unavailable(mesh.homes().unknown_host_message(host)))?;
    Ok(forward_to_host(&reach, HOST_TARGET, sender.as_str(), request).await)
}

fn post(begin: &ApiRequest<Transfer>, headers: HeaderMap) -> Result<Request, Problem> {
    let request = Request::post(&begin.uri).header("host", "localhost");
    let request = headers
        .get(FORWARDED)
        .into_iter()
        .fold(request, |request, value| request.header(FORWARDED, value));
    let request = request.body(begin.body.clone().into());
    request.map_err(|error| refused(error.to_string()))
}

/// Records an event when an operator backs up or restores a store. As with `weft kv`, no event is recorded on a host
/// that is reachable only through its unix socket.
async fn report(admin: &Admin, sender: &Sender, record: &ProviderRecord, act: &str) -> Result<(), Problem> {
    if admin.status.mesh.is_none() && admin.status.admin_tcp.is_none() {
        return Ok(());
    }
    let access = DataAccess {
        kind: DataKind::Stores,
        app: record.name.app_name(),
        message: format!("started {act} of {}", record.name),
    };
    rights::report(admin, sender, &access).await
}

/// Lists the scheduled backups of a provider.
pub(crate) async fn list(
    State(admin): State<Admin>,
    Checked(Query(query)): Checked<Query<BackupQuery>>,
) -> Result<Json<StoredBackups>, Problem> {
    let record = provider(&admin, &query.provider)?;
    Ok(Json(admin.services.backups.list(&record).await.map_err(failed)?))
}

/// Starts a backup on the provider's home.
pub(crate) async fn back_up(
    State(admin): State<Admin>,
    sender: Sender,
    headers: HeaderMap,
    JsonBody(mut request): JsonBody<BeginBackup>,
) -> Result<Response, Problem> {
    admin.refuse_when_draining()?;
    let backups = &admin.services.backups;
    let record = provider(&admin, &request.provider)?;
    if let Some(home) = backups.other_home(&record) {
        request.provider = record.name.to_string();
        return forward(
            &admin,
            &sender,
            &home,
            post(&ops::BEGIN_BACKUP.body(&request), headers)?,
        )
        .await;
    }
    let started = if request.store {
        backups.back_up_to_store(&record.name)
    } else {
        report(&admin, &sender, &record, "a backup").await?;
        backups.back_up(&record.name)
    };
    Ok(Json(started.map_err(failed)?).into_response())
}

/// Starts a restore on the provider's home, or on the host that the request names.
pub(crate) async fn restore(
    State(admin): State<Admin>,
    sender: Sender,
    headers: HeaderMap,
    JsonBody(mut request): JsonBody<BeginRestore>,
) -> Result<Response, Problem> {
    admin.refuse_when_draining()?;
    let record = provider(&admin, &request.provider)?;
    let name = &record.name;

    let host = restoring_host(&admin, &record, &request)?;
    if let Some(host) = host.filter(|host| host.as_str() != admin.status.host_id) {
        request.provider = name.to_string();
        if let Some(backup) = &request.backup {
            // If there is no such backup, the other host says so.
            let full_name = admin.services.backups.full_name(&record, backup).await;
            request.backup = full_name.or(request.backup);
        }

        let forwarded = post(&ops::BEGIN_RESTORE.body(&request), headers)?;
        return forward(&admin, &sender, &host, forwarded).await;
    }

    report(&admin, &sender, &record, "a restore").await?;
    let started = admin
        .services
        .backups
        .restore(name, request.backup, request.force);
    Ok(Json(started.map_err(failed)?).into_response())
}

/// Chooses the host that restores the backup, or returns `None` if the host that received the request restores it.
fn restoring_host(
    admin: &Admin,
    record: &ProviderRecord,
    request: &BeginRestore,
) -> Result<Option<HostName>, Problem> {
    let name = &record.name;
    let wanted = request.host.as_deref().map(host_name).transpose()?;
    if record.uses_lattice_servers() {
        if wanted.is_some() {
            return Err(refused(format!(
                "{name} is on the lattice's NATS servers, and not on a host: leave out --to"
            )));
        }
        return Ok(None);
    }

    let Some(mesh) = &admin.status.mesh else {
        return Ok(wanted);
    };
    let home = mesh.homes().home_of(record.host.as_ref()).ok_or_else(|| {
        unavailable(format!(
            "the host with the data of {name} is not known yet: try again"
        ))
    })?;

    let Some(wanted) = wanted else {
        if !mesh.homes().is_available(&home) {
            return Err(unavailable(format!(
                "{home}, which has the data of {name}, can't be reached: start that host again, or, if it is lost \
                 permanently, choose another host with --to"
            )));
        }
        return Ok(Some(home));
    };

    if wanted != home && mesh.homes().is_available(&home) && !request.force {
        let detail = format!(
            "{home}, which has the data of {name}, is running: leave out --to to restore the backup on {home}, \
             or add --force to restore it on the other host. With --force, the current data stays on {home} \
             but is no longer used"
        );
        return Err(Problem::new(StatusCode::CONFLICT, "conflict", detail));
    }

    // The move that follows makes the same check, but by then the backup would have replaced the host's files.
    let desired = admin.services.deployer.progress().desired;
    let fits = mesh.homes().check_place(record, &wanted, &desired, request.force);
    fits.map_err(|reason| refused(format!("{name} can't be restored on {wanted}: {reason}")))?;

    Ok(Some(wanted))
}

fn unknown_transfer() -> Problem {
    let detail = "the host does not know this backup or restore, because the host was restarted or the transfer was \
        idle for too long: run the command again";
    Problem::new(StatusCode::NOT_FOUND, "unknown-name", detail)
}

/// Returns the state of a transfer, and with `DELETE` cancels it.
pub(crate) async fn transfer(
    State(admin): State<Admin>,
    sender: Sender,
    Checked(Query(query)): Checked<Query<TransferQuery>>,
    request: Request,
) -> Result<Response, Problem> {
    if query.host != admin.status.host_id {
        return forward(&admin, &sender, &host_name(&query.host)?, request).await;
    }
    let status = admin
        .services
        .backups
        .job(&query.id)
        .ok_or_else(unknown_transfer)?
        .status();
    if request.method() == Method::DELETE {
        admin.services.backups.cancel(&query.id);
    }
    Ok(Json(status).into_response())
}

/// Returns a part of a transfer's data, or accepts a part if the method is `PUT`.
pub(crate) async fn data(
    State(admin): State<Admin>,
    sender: Sender,
    Checked(Query(query)): Checked<Query<TransferQuery>>,
    request: Request,
) -> Result<Response, Problem> {
    if query.host != admin.status.host_id {
        return forward(&admin, &sender, &host_name(&query.host)?, request).await;
    }
    let job = admin
        .services
        .backups
        .job(&query.id)
        .ok_or_else(unknown_transfer)?;
    if request.method() == Method::PUT {
        let part = body::read(request.into_body(), PART_LEN as u64).await?;
        job.write_part(query.offset, part.into()).await.map_err(failed)?;
        return Ok(Json(job.status()).into_response());
    }
    let part = job.read_part(query.offset).await.map_err(failed)?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from(part)).into_response())
}

/// Lists the files of providers on this host.
pub(crate) async fn files(State(admin): State<Admin>) -> Json<StoreFiles> {
    Json(admin.services.backups.files().await)
}

/// Starts to fetch the file of a provider that moves to this host.
pub(crate) async fn fetch(
    State(admin): State<Admin>,
    JsonBody(request): JsonBody<FetchFile>,
) -> Result<Json<Transfer>, Problem> {
    let record = provider(&admin, &request.provider)?;
    admin
        .services
        .backups
        .fetch(&record.name, request)
        .map(Json)
        .map_err(failed)
}

/// Starts to offer the blocks of a provider's file to the host that the provider moves to.
pub(crate) async fn send_blocks(
    State(admin): State<Admin>,
    JsonBody(request): JsonBody<SendBlocks>,
) -> Result<Json<Transfer>, Problem> {
    let record = provider(&admin, &request.provider)?;
    admin
        .services
        .backups
        .send_blocks(&record.name, request.digests)
        .map(Json)
        .map_err(failed)
}
