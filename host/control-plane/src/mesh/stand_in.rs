//! Keeps a controller's host up to date while its own control store cannot follow the others.
//!
//! A controller with a full disk cannot write new records, but its host must still apply them. Otherwise the store that
//! fills the disk could never move away. The host then follows the other controllers like a plain host, with a copy in
//! memory.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::sleep;
use weft_control::Store;
use weft_lattice::control::{Replica, replica};

use super::{Mesh, records};

/// How often the state of the control store is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Publishes a current copy of the records in `stand_in` for as long as `store` is behind. Never returns.
pub async fn follow_while_impaired(mesh: Arc<Mesh>, store: Store, stand_in: watch::Sender<Option<Replica>>) {
    let is_behind = || mesh.controllers().is_impaired() && mesh.controllers().gives_way();
    loop {
        sleep(POLL_INTERVAL).await;
        if !is_behind() {
            continue;
        }
        let Ok(copy) = Replica::of_store(&store).await else {
            continue;
        };
        tracing::warn!(
            "the control store of this host can't be written: the host follows the other controllers in memory"
        );
        stand_in.send_replace(Some(copy.clone()));
        let has_caught_up = async {
            while is_behind() || store.index() < copy.position().index {
                sleep(POLL_INTERVAL).await;
            }
        };
        let call = |body, wait| records::call(mesh.clone(), body, wait).boxed();
        tokio::select! {
            () = has_caught_up => {}
            () = replica::follow(&copy, call, |_| {}) => {}
        }
        stand_in.send_replace(None);
    }
}
