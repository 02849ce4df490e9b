//! `POST /v1/console/drain`: runs `weft drain` for the page. The admin API has no such operation, because a drain is a series of changes.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use tokio::sync::Semaphore;
use weft_compose::HostName;
use weft_host::admin::transport::problem::Problem;

use crate::client::admin::HostArgs;
use crate::commands::operate::drain::{self, Drained};

/// Each drain occupies a thread, possibly for minutes.
const DRAINS_MAX: usize = 4;

pub(super) struct Drains {
    host: HostArgs,
    permits: Arc<Semaphore>,
}

impl Drains {
    pub(super) fn new(host: HostArgs) -> Self {
        Self {
            host,
            permits: Arc::new(Semaphore::new(DRAINS_MAX)),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    host: HostName,
    move_data: bool,
}

/// Answers when the drain has ended. The drain continues if the browser leaves.
pub(super) async fn run(State(drains): State<Arc<Drains>>, body: Bytes) -> Result<Json<Drained>, Problem> {
    let request: Request = serde_json::from_slice(&body)
        .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "request", error.to_string()))?;
    let permit = drains.permits.clone().try_acquire_owned().map_err(|_| {
        let detail = format!("this console is running {DRAINS_MAX} drains: try again when one has ended");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
    })?;

    let drained = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        drain::for_console(&drains.host.client()?, &request.host, request.move_data)
    });
    let failed = |detail: String| Problem::new(StatusCode::CONFLICT, "drain", detail);
    let drained = drained.await.map_err(|error| failed(error.to_string()))?;
    drained.map(Json).map_err(|failure| failed(failure.message))
}
