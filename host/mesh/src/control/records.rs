//! The copy of the control store on a host that is not the controller.
//!
//! The host long-polls a controller for changes, and writes the copy to a file shortly after each change. A host that
//! restarts while the other hosts are unreachable serves the records from that file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use weft_api::protocol::HOST_TARGET;
use weft_lattice::control::replica::FollowResult;
use weft_lattice::control::{Index, Position, Replica, replica};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::Call;
use weft_os::files::{free_name, write_whole};

use crate::Mesh;
use crate::serve::service::RECORDS;

/// Changes within this time are written together.
const WRITE_AFTER: Duration = Duration::from_millis(500);
/// How often a host that has just joined checks whether it knows a controller.
const CONTROLLER_POLL_INTERVAL: Duration = Duration::from_millis(100);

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

/// Keeps a copy and its file up to date until `stop`.
pub async fn follow(mesh: Arc<Mesh>, following: FollowedReplica, stop: CancellationToken) {
    let FollowedReplica {
        copy,
        path,
        caught_up,
    } = following;

    let changed = Notify::new();
    let mut written = copy.position();
    let write_changes = async {
        loop {
            changed.notified().await;
            tokio::time::sleep(WRITE_AFTER).await;
            write(&copy, &path, &mut written).await;
        }
    };

    let call = |body: Bytes, wait: Duration| call(mesh.clone(), body, wait).boxed();
    let catch_up = || {
        mesh.records.has_caught_up.store(true, Relaxed);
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
                mesh.records().set_refused(Some(store));
                // The copy will get no newer records.
                catch_up();
                return;
            }
            FollowResult::Failed(error) => {
                // Logged once for each reason, and not every second.
                if last_error != error {
                    tracing::warn!(
                        error,
                        "failed to sync the replica of the control store: this host keeps serving from its last copy"
                    );
                    error.clone_into(&mut last_error);
                }
                return;
            }
        }

        if copy.set_voters(mesh.controllers().voters_of(&copy.position().store)) {
            changed.notify_one();
        }
        last_error.clear();
        mesh.records().set_refused(None);
    };

    tokio::select! {
        () = stop.cancelled() => {}
        () = replica::follow(&copy, call, told) => {}
        () = write_changes => {}
    }

    // A host that becomes the controller next starts from the file.
    if copy.position() != written {
        write(&copy, &path, &mut written).await;
    }
}

/// Asks a controller for records.
pub(crate) async fn call(mesh: Arc<Mesh>, body: Bytes, wait: Duration) -> Result<Bytes, Failure> {
    let call = || records_call(&mesh, "follow", body.clone(), wait);
    let known_controllers = || mesh.controller().and_then(|group| group.reach());
    let reach = match known_controllers() {
        Some(reach) => reach,
        // A host that has just joined knows no controller yet, but can call one by their subject. Such a call does not
        // end when its controller is gone, so it is replaced as soon as a controller is known.
        None => {
            let unknown = || Failure::not_started(FailureKind::Unavailable, "no controller is known");
            let (client, subject) = mesh.ask_controller().ok_or_else(unknown)?;
            let until_known = async {
                loop {
                    tokio::time::sleep(CONTROLLER_POLL_INTERVAL).await;
                    if let Some(reach) = known_controllers() {
                        break reach;
                    }
                }
            };
            tokio::select! {
                answer = client.call(&subject, call()) => return Ok(answer?.body),
                reach = until_known => reach,
            }
        }
    };
    Ok(reach.client.call(&reach.targets, call()).await?.body)
}

/// A call for a host's records.
pub(crate) fn records_call(mesh: &Mesh, function: &str, body: Bytes, wait: Duration) -> Call {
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
        links: None,
        long_poll: true,
        stream: None,
    }
}

/// Writes the copy to `path`, whose records are at `written`. Records of another store are kept in a file that ends in
/// `.before`, because after `weft controller reset` no other file may contain them.
async fn write(copy: &Replica, path: &Path, written: &mut Position) {
    let before = std::mem::replace(written, copy.position());
    let is_replaced = before.index > Index(0) && before.store != written.store;
    let bytes = copy.to_bytes();
    let to = path.to_owned();
    let done = tokio::task::spawn_blocking(move || {
        if is_replaced && to.exists() {
            std::fs::copy(&to, free_name(&to.with_added_extension("before")))?;
        }
        write_whole(&to, &bytes)
    });
    if let Ok(Err(error)) = done.await {
        *written = before;
        tracing::warn!(path = %path.display(), %error, "the replica of the control store can't be written");
    }
}
