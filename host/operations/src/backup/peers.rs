//! Runs transfers on other hosts, for the leader and for a host that fetches a file.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use weft_api::{
    ApiRequest, BeginBackup, Empty, FetchFile, Op, SendBlocks, Transfer, TransferQuery, TransferStep, ops,
};
use weft_compose::{HostName, ProviderName};
use weft_control_plane::view::PeerError;
use weft_mesh::Mesh;

use super::{Backups, refused};

/// The pauses between two requests for the state of a transfer. They start short, because writes may be waiting.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);
/// How long a host may leave requests unanswered before its transfer counts as failed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long one part may take on its way between two hosts.
const PART_WAIT: Duration = Duration::from_secs(60);

/// A transfer that the leader asks a host to run.
pub(crate) enum PeerJob {
    /// A scheduled backup.
    Backup,
    /// The fetch of a file that moves to the host.
    Fetch(FetchFile),
}

/// A transfer on this host or another one.
struct Started<'b> {
    backups: &'b Backups,
    host: Option<(&'b Mesh, &'b HostName)>,
    id: String,
}

impl Backups {
    /// Runs a transfer on `host`, or on this host if that is `None`, and passes its bytes to `progress`. If the future is
    /// dropped, the transfer is cancelled once it is idle.
    ///
    /// # Errors
    /// Why the transfer failed.
    pub(crate) async fn run_on(
        &self,
        host: Option<&HostName>,
        name: &ProviderName,
        job: PeerJob,
        progress: impl Fn(u64),
    ) -> io::Result<Transfer> {
        let here = |transfer: Transfer| Started {
            backups: self,
            host: None,
            id: transfer.id,
        };
        let started = match (host, job) {
            (None, PeerJob::Backup) => here(self.back_up_to_store(name)?),
            (None, PeerJob::Fetch(request)) => here(self.fetch(name, request)?),
            (Some(host), PeerJob::Fetch(request)) => {
                self.start_on(host, &ops::FETCH_FILE.body(&request)).await?
            }
            (Some(host), PeerJob::Backup) => {
                let provider = name.to_string();
                self.start_on(
                    host,
                    &ops::BEGIN_BACKUP.body(&BeginBackup {
                        provider,
                        store: true,
                    }),
                )
                .await?
            }
        };

        let mut pause = POLL_MIN;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(POLL_MAX);

            let status = started.status().await?;
            progress(status.bytes);
            if status.step == TransferStep::Done {
                started.release().await;
                return Ok(status);
            }
        }
    }

    /// Asks `home` for blocks of a provider's file, and forwards them to `parts` until that channel is closed.
    pub(super) async fn download_blocks(
        &self,
        home: &HostName,
        wanted: &SendBlocks,
        parts: mpsc::Sender<Bytes>,
    ) -> io::Result<()> {
        let started = self.start_on(home, &ops::SEND_BLOCKS.body(wanted)).await?;
        let mut offset = 0;
        while !parts.is_closed() {
            let part = started.request(ops::READ_TRANSFER, offset).await?;
            offset += part.len() as u64;
            if !part.is_empty() {
                parts.send(part).await.ok();
                continue;
            }
            let status = started.status().await?;
            if status.step == TransferStep::Done && status.bytes == offset {
                break;
            }
        }
        started.release().await;
        Ok(())
    }

    async fn start_on<'b>(
        &'b self,
        host: &'b HostName,
        request: &ApiRequest<Transfer>,
    ) -> io::Result<Started<'b>> {
        let mesh = self
            .0
            .lattice
            .mesh
            .as_deref()
            .ok_or_else(|| refused("this host is not in a lattice"))?;
        let started = mesh.peers().post(host, request).await;
        Ok(Started {
            backups: self,
            host: Some((mesh, host)),
            id: started.map_err(|why| refused(format!("on {host}: {why}")))?.id,
        })
    }
}

impl Started<'_> {
    async fn request<R>(&self, op: Op<TransferQuery, Empty, R>, offset: u64) -> io::Result<Bytes> {
        let (mesh, host) = self.host.ok_or(io::ErrorKind::Unsupported)?;
        let wait = if op.path == ops::READ_TRANSFER.path {
            PART_WAIT
        } else {
            SILENCE_MAX
        };
        let ApiRequest {
            method, uri, body, ..
        } = op.query(&TransferQuery {
            host: host.to_string(),
            id: self.id.clone(),
            offset,
        });
        let answer = timeout(wait, mesh.peers().request(host, method, &uri, body)).await;
        let answer = answer
            .unwrap_or_else(|_| Err(PeerError::Exchange("the host did not respond in time".to_owned())));
        answer.map_err(|why| refused(format!("on {host}: {why}")))
    }

    /// The state of a transfer that has not failed.
    async fn status(&self) -> io::Result<Transfer> {
        let since = Instant::now();
        let status = loop {
            if self.host.is_none() {
                let job = self.backups.job(&self.id);
                break job.ok_or_else(|| refused("the transfer was cancelled"))?.status();
            }
            match self.request(ops::GET_TRANSFER, 0).await {
                Ok(body) => break serde_json::from_slice::<Transfer>(&body)?,
                Err(error) if since.elapsed() >= SILENCE_MAX => return Err(error),
                Err(_) => sleep(POLL_MAX).await,
            }
        };
        match &status.error {
            Some(error) if self.host.is_some() => Err(refused(format!("on {}: {error}", status.host))),
            Some(error) => Err(refused(error)),
            None => Ok(status),
        }
    }

    async fn release(self) {
        match self.host {
            // If this fails, the transfer is released once it is idle.
            Some(_) => drop(self.request(ops::END_TRANSFER, 0).await),
            None => self.backups.cancel(&self.id),
        }
    }
}
