//! Finds out which records are current, so that a home that has started or resumed can confirm that it still is one.
//!
//! A plain host asks a controller, which first synchronizes with the leader. A controller synchronizes itself. That proves
//! nothing if its whole control store was replaced while it was away, so it also compares its store with those of the other
//! hosts. The reconciler confirms the host once it has applied the records of the resulting [`Proof`].
//!
//! Two files in the data folder take part:
//!
//! - `peers` contains `none` as long as the lattice has never had another host. Its controller then needs no NATS.
//! - `trust-records` is created by an operator whose controllers are gone. The host deletes it, and confirms itself once.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use weft_control::Store;
use weft_control_plane::view::{Confirmer, Proof};
use weft_lattice::control::messages::{Records, RecordsReply, RecordsRequest};
use weft_lattice::control::{ControlStore as _, Index, Position};
use weft_os::files::write_whole;

use crate::Mesh;
use crate::control::records;

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time limit of an attempt. The operator's file is looked for between attempts.
const ATTEMPT_MAX: Duration = Duration::from_secs(3);
/// How often a confirmed host looks at its two files.
const FILES_INTERVAL: Duration = Duration::from_millis(500);
/// How long it takes until every running host has reported to a controller that has joined or resumed.
const HOSTS_REPORT_WITHIN: Duration = Duration::from_millis(1_200);
/// The content of the file `peers` while the lattice has never had another host, and afterwards.
const NO_PEERS: &str = "none\n";
const SOME_PEERS: &str = "some\n";

/// Finds a proof whenever the host is unconfirmed. Never returns.
pub async fn keep_confirmed(confirmer: Arc<Confirmer>, mesh: Arc<Mesh>) {
    let mut peers = std::fs::read_to_string(&confirmer.peers_file).ok();
    // The stretch that waits for its proof, and when it was first seen.
    let mut waiting = (0, tokio::time::Instant::now());

    loop {
        note_peers(&confirmer, &mesh, &mut peers).await;
        let is_trusted = std::fs::remove_file(&confirmer.override_file).is_ok();

        let stretch = confirmer.confirmation.stretch();
        if confirmer.confirmation.is_confirmed() {
            drop(timeout(FILES_INTERVAL, confirmer.confirmation.until(false)).await);
            continue;
        }

        if waiting.0 != stretch {
            waiting = (stretch, tokio::time::Instant::now());
        }

        let found = if is_trusted {
            tracing::warn!("an operator has told this host to trust its own records: it serves its stores");
            Ok(mesh.records().position())
        } else {
            let is_alone = peers.as_deref() == Some(NO_PEERS);
            let has_heard_hosts = stretch == 1 || waiting.1.elapsed() >= HOSTS_REPORT_WITHIN;
            let found = timeout(ATTEMPT_MAX, current_records(&mesh, is_alone, has_heard_hosts)).await;
            found.unwrap_or_else(|_| Err("no leader has answered".to_owned()))
        };

        match found {
            Ok(Position { store, index, .. }) => {
                "this host has not received the leader's records yet"
                    .clone_into(&mut confirmer.obstacle.lock());
                confirmer.proofs.send_replace(Some(Proof {
                    stretch,
                    store,
                    index,
                }));
                drop(timeout(ATTEMPT_MAX, confirmer.confirmation.until(true)).await);
            }
            Err(obstacle) => {
                *confirmer.obstacle.lock() = obstacle;
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Keeps the file `peers` true. `known` is its content.
async fn note_peers(confirmer: &Confirmer, mesh: &Mesh, known: &mut Option<String>) {
    if known.as_deref() == Some(SOME_PEERS) {
        return;
    }
    let has_others = mesh
        .members()
        .iter()
        .any(|member| member.host.name != mesh.name.as_str());
    let store = mesh.controllers().store().filter(|_| !has_others);
    let now = match store {
        Some(store) if known.is_some() && store.status().borrow().members.len() <= 1 => return,
        Some(_) if !confirmer.confirmation.is_confirmed() => return,
        Some(store) if mesh.was_first() && !has_trace_of_others(mesh, store).await => NO_PEERS,
        _ => SOME_PEERS,
    };
    // Without the file, the controller waits for NATS, which is the safe side.
    if write_whole(&confirmer.peers_file, now.as_bytes()).is_err() {
        drop(std::fs::remove_file(&confirmer.peers_file));
    }
    *known = Some(now.to_owned());
}

/// Whether the control store shows that another host has been in the lattice.
async fn has_trace_of_others(mesh: &Mesh, store: &Store) -> bool {
    let Ok(desired) = weft_control_plane::desired::Desired::read(store).await else {
        return true;
    };
    let homes = desired.homes.values().map(|home| &home.host);
    let placed = desired.placements.values().flat_map(|hosts| hosts.iter());
    let mut hosts = desired
        .gone
        .keys()
        .chain(desired.cordons.keys())
        .chain(homes)
        .chain(placed);
    store.status().borrow().members.len() > 1 || hosts.any(|host| *host != mesh.name)
}

/// A position that includes every change that was acknowledged before this call, or why there is none.
async fn current_records(
    mesh: &Arc<Mesh>,
    is_alone: bool,
    has_heard_hosts: bool,
) -> Result<Position, String> {
    let controllers = mesh.controllers();
    let own = controllers
        .store()
        .filter(|store| store.status().borrow().is_member());
    if let Some(store) = own
        && is_alone
    {
        // The log may hold changes that a restarted store has not applied yet. On a full disk, it has none.
        if !controllers.is_impaired() {
            store.sync().await.map_err(|error| error.to_string())?;
        }
        return Ok(mesh.records().position());
    }

    if !mesh.is_connected() {
        return Err("this host can't reach NATS".to_owned());
    }
    let Some(store) = own.filter(|_| !controllers.gives_way()) else {
        return ask_controller(mesh).await;
    };

    let is_only_voter = store.status().borrow().voters().count() <= 1;
    if is_only_voter && !(has_heard_hosts && knows_all_hosts(mesh)) {
        return Err("the other hosts have not reported yet".to_owned());
    }

    let members = mesh.members();
    if !(is_only_voter && controllers.is_impaired()) {
        store.sync().await.map_err(|error| error.to_string())?;
    }
    let position = mesh.records().position();

    for member in members.iter().filter(|member| member.is_available()) {
        let name = &member.host.name;
        let details = &member.details;
        let is_newer = match &details.store {
            _ if name == mesh.name.as_str() => false,
            // A controller that returns from a snapshot of its disk has the same store with less of its history.
            Some(theirs) if *theirs == position.store => {
                is_only_voter && (details.applied > position.index.0 || details.refuses.is_some())
            }
            Some(_) if details.applied > 0 => {
                let theirs = mesh.records().copy_of(member).await;
                let theirs =
                    theirs.map_err(|why| format!("the records of {name} can't be compared: {why}"))?;
                theirs
                    .origin()
                    .replaced
                    .iter()
                    .any(|(store, _)| *store == position.store)
            }
            _ => false,
        };

        if is_newer {
            return Err(format!("{name} has newer records than this controller"));
        }
    }

    Ok(position)
}

/// Whether every running host has had time to report since this host joined.
fn knows_all_hosts(mesh: &Mesh) -> bool {
    let joined = mesh.joined.load();
    let has_waited = joined
        .as_ref()
        .is_some_and(|joined| joined.since.elapsed() >= HOSTS_REPORT_WITHIN);
    !mesh.is_isolated() && (mesh.was_first() || has_waited && mesh.knows_others())
}

/// Asks any controller for the leader's position.
async fn ask_controller(mesh: &Arc<Mesh>) -> Result<Position, String> {
    // A controller of any version synchronizes with its leader before it answers a copy whose history it does not know. The
    // page after the last possible key is empty, and has the store's index.
    let request = RecordsRequest {
        copy: Position {
            store: "unknown".to_owned(),
            epoch: 0,
            index: Index(1),
        },
        page: Some(char::MAX.to_string()),
        at_once: true,
    };
    let answer = records::call(mesh.clone(), request.encode(), ATTEMPT_MAX).await;
    let answer = answer.map_err(|_| "no controller with a leader can be reached".to_owned())?;
    match RecordsReply::decode(&answer) {
        Ok(RecordsReply {
            store,
            epoch,
            records: Records::Page { at, .. },
            ..
        }) => Ok(Position {
            store,
            epoch,
            index: at,
        }),
        _ => Err("the controller's answer can't be read".to_owned()),
    }
}
