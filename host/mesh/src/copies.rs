//! Replaces lost second copies of deployed components.
//!
//! The leader tracks which host stores the second copy of each component, and checks again whenever the members or the
//! records change. [`crate::artifacts`] makes the copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::{broadcast, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use weft_control_plane::progress::Progress;
use weft_engine::digest::Digest;
use weft_lattice::artifact::ArtifactDigest;
use weft_lattice::membership::Member;
use weft_lattice::subject::Address;

use crate::Mesh;

/// Delay before copies are checked: several hosts often start or stop together.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Delay before failed copies are retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Maintains a second copy of each deployed component on another host until `stop`.
pub(crate) async fn maintain_second_copies(
    mesh: &Mesh,
    mut members: broadcast::Receiver<Arc<[Member]>>,
    mut progress: watch::Receiver<Progress>,
    stop: &CancellationToken,
) {
    let mut copies = BTreeMap::<ArtifactDigest, Address>::new();
    let work = async {
        loop {
            sleep(SETTLE_TIME).await;
            // This pass covers all changes so far.
            members = members.resubscribe();
            let mut wanted = deployed(&progress.borrow_and_update());
            if !mesh.controllers().leads() {
                wanted.clear();
            }

            let hosts = mesh.artifacts().sources();
            copies.retain(|digest, host| wanted.contains(digest) && hosts.contains(host));

            let mut single = 0_u64;
            for digest in wanted {
                if copies.contains_key(&digest) {
                    continue;
                }
                match mesh.artifacts().copy(digest, &hosts).await {
                    Ok(Some(host)) => {
                        copies.insert(digest, host);
                    }
                    Ok(None) => single += 1,
                    Err(reason) => {
                        single += 1;
                        tracing::warn!(artifact = %digest, reason = reason.to_string(), "failed to replicate a component to a second host: \
                            retrying");
                    }
                }
            }
            mesh.single_copies.store(single, Relaxed);

            let retry = async {
                match single {
                    0 if mesh.controllers().leads() => std::future::pending().await,
                    // A follower also checks again, because it may have become the leader.
                    _ => sleep(RETRY_INTERVAL).await,
                }
            };
            tokio::select! {
                changed = members.recv() => if let Err(broadcast::error::RecvError::Closed) = changed { return },
                changed = progress.changed() => if changed.is_err() { return },
                () = retry => {}
            }
        }
    };

    let _ = stop.run_until_cancelled(work).await;
}

/// The components that records refer to, including the components of previous revisions.
fn deployed(progress: &Progress) -> BTreeSet<ArtifactDigest> {
    let run = progress
        .desired
        .actors
        .values()
        .flat_map(|actor| actor.artifacts());
    let before = progress
        .desired
        .apps
        .values()
        .filter_map(|app| app.before.as_ref());
    let before = before.flat_map(|before| before.components.values());
    let replaced = progress
        .desired
        .revisions
        .values()
        .chain(progress.desired.canary_parts.values());
    let replaced = replaced.flat_map(|revision| &revision.components);
    let digests = run
        .chain(before)
        .chain(replaced)
        .chain(progress.desired.static_files().map(|(_, digest)| digest))
        .filter_map(|component| component.parse::<Digest>().ok());
    digests.map(|digest| ArtifactDigest(digest.to_bytes())).collect()
}
