//! The copy of the control store on a host that is not the controller.
//!
//! Owns the file that stores the copy, so that a host which starts without the others serves what it served before, and
//! the calls that keep the copy up to date.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use weft_capabilities::error_chain;
use weft_control::Store;
use weft_lattice::control::replica::FollowResult;
use weft_lattice::control::{Index, Replica, replica};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::Call;

use super::Mesh;
use super::service::{HOST_TARGET, RECORDS};

/// Changes within this time are written together.
const WRITE_AFTER: Duration = Duration::from_millis(500);

/// A copy that is kept up to date.
pub struct FollowedReplica {
    /// The copy.
    pub copy: Replica,
    /// The file that stores it.
    pub path: PathBuf,
    /// Set once, to the copy's index when it has caught up with the controller's records, or when it is known that it
    /// never will.
    pub caught_up: watch::Sender<Option<Index>>,
}

/// The records of a host that starts without a control store of its own: its copy in `path`, or, if the host was the
/// controller since that was written, the store in `control`.
pub async fn replica_at_start(path: &Path, control: &Path, host: &str) -> Replica {
    if !is_newer(control, path) {
        return read_replica(path);
    }
    let copied = async {
        let store = Store::open(control, host).map_err(|error| error_chain(&error))?;
        let copied = Replica::of_store(&store).await;
        store.close().await;
        copied.map_err(|error| error_chain(&error))
    };
    match copied.await {
        Ok(copy) if copy.position().index > Index(0) => {
            tracing::info!(
                "this host has been the controller: it starts from the records of its control store"
            );
            write(&copy, path).await;
            copy
        }
        Ok(_) => read_replica(path),
        Err(error) => {
            tracing::warn!(path = %control.display(), error, "the control store from this host's time as the controller can't be read");
            read_replica(path)
        }
    }
}

/// Whether the file `path` exists and was written after `other`.
fn is_newer(path: &Path, other: &Path) -> bool {
    let written = |path: &Path| std::fs::metadata(path).and_then(|about| about.modified()).ok();
    // `None` is less than any time.
    written(path) > written(other)
}

/// Reads the copy in `path`. Returns an empty one if there is none or it can't be read, as it is only a copy.
fn read_replica(path: &Path) -> Replica {
    match std::fs::read(path) {
        Ok(bytes) => Replica::from_bytes(&bytes.into()).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "the replica of the control store can't be read: starting a new one");
            Replica::default()
        }),
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "the replica of the control store can't be read: starting a new one");
            }
            Replica::default()
        }
    }
}

/// Keeps a copy and its file up to date until `stop`.
pub async fn follow(mesh: Arc<Mesh>, following: FollowedReplica, stop: CancellationToken) {
    let FollowedReplica {
        copy,
        path,
        caught_up,
    } = following;
    let changed = Notify::new();
    let written = AtomicU64::new(copy.position().index.0);
    let write_changes = async {
        loop {
            changed.notified().await;
            tokio::time::sleep(WRITE_AFTER).await;
            written.store(copy.position().index.0, Relaxed);
            write(&copy, &path).await;
        }
    };
    let call = |body: Bytes, wait: Duration| call(mesh.clone(), body, wait).boxed();
    let catch_up = || {
        mesh.has_caught_up.store(true, Relaxed);
        caught_up.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert_with(|| copy.position().index);
            is_first
        });
    };
    let mut last_error = String::new();
    let told = |followed: FollowResult<'_>| {
        match followed {
            FollowResult::Changed => changed.notify_one(),
            FollowResult::Same => catch_up(),
            FollowResult::Refused(store) => {
                mesh.set_refused(Some(store));
                // The copy will get no newer records.
                catch_up();
                return;
            }
            FollowResult::Failed(error) => {
                // Logged once for each reason, and not every second.
                if last_error != error {
                    tracing::warn!(
                        error,
                        "failed to sync the replica of the control store: this host keeps serving what it has"
                    );
                    error.clone_into(&mut last_error);
                }
                return;
            }
        }
        if copy.set_voters(mesh.voters_of(&copy.position().store)) {
            changed.notify_one();
        }
        last_error.clear();
        mesh.set_refused(None);
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = replica::follow(&copy, call, told) => {}
        () = write_changes => {}
    }
    // A host that becomes the controller next starts from the file.
    if copy.position().index.0 != written.load(Relaxed) {
        write(&copy, &path).await;
    }
}

async fn call(mesh: Arc<Mesh>, body: Bytes, wait: Duration) -> Result<Bytes, Failure> {
    let call = records_call(&mesh, "follow", body, wait);
    let answer = match mesh.controller().and_then(|group| group.reach()) {
        Some(reach) => reach.client.call(&reach.targets, call).await?,
        // A host that has just joined does not know the controller yet, but can call it by its subject.
        None => {
            let unknown = || Failure::not_started(FailureKind::Unavailable, "no controller is known");
            let (client, controller) = mesh.ask_controller().ok_or_else(unknown)?;
            client.call(&controller, call).await?
        }
    };
    Ok(answer.body)
}

/// For a host that becomes the controller: the copy to continue from, if it is newer than `control`. That is then a
/// store from an earlier time as the controller, and is renamed.
///
/// # Errors
/// If the store can't be renamed.
pub(crate) fn promoted_replica(path: &Path, control: &Path) -> io::Result<Option<Replica>> {
    if !is_newer(path, control) {
        return Ok(None);
    }
    let copy = read_replica(path);
    if copy.position().index == Index(0) {
        return Ok(None);
    }
    match std::fs::rename(control, control.with_added_extension("before")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(Some(copy)),
    }
}

/// A call for a host's records.
pub(super) fn records_call(mesh: &Mesh, function: &str, body: Bytes, wait: Duration) -> Call {
    Call {
        target: HOST_TARGET.to_owned(),
        interface: RECORDS.to_owned(),
        function: function.to_owned(),
        body,
        deadline: tokio::time::Instant::now() + wait,
        hops: 0,
        trace: None,
        caller: mesh.name.to_string(),
        idempotent: true,
        revision: None,
        long_poll: true,
        stream: None,
    }
}

async fn write(copy: &Replica, path: &Path) {
    let (bytes, to) = (copy.to_bytes(), path.to_owned());
    let written = tokio::task::spawn_blocking(move || weft_runtime::files::write_whole(&to, &bytes)).await;
    if let Ok(Err(error)) = written {
        tracing::warn!(path = %path.display(), %error, "the replica of the control store can't be written");
    }
}
