//! Keeps a controller's host up to date while its own control store does not follow the others.
//!
//! A controller with a full disk cannot write new records, but its host must still apply them. Otherwise the store that
//! fills the disk could never move away. A controller that was removed gets no records at all. In both cases, the host follows
//! the controllers like a plain host, with a copy that stands in for its store.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use weft_control::Store;
use weft_lattice::control::{
    CommandId, CommitError, ControlStore, Entry, Index, Origin, ReadError, Replica, Transaction, Watch,
    replica,
};

use crate::control::records;
use crate::{FollowedReplica, Mesh};

/// How often the state of the control store is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Publishes a current copy of the records in `stand_in` for as long as `store` is behind. A removed controller also writes
/// that copy to `path`. Never returns.
pub async fn follow_while_behind(
    mesh: Arc<Mesh>,
    store: Store,
    path: PathBuf,
    stand_in: watch::Sender<Option<Replica>>,
) {
    let controllers = mesh.controllers();
    let is_behind = || controllers.is_removed() || controllers.is_impaired() && controllers.gives_way();

    loop {
        sleep(POLL_INTERVAL).await;
        if !is_behind() {
            continue;
        }

        let Ok(copy) = Replica::of_store(&store).await else {
            continue;
        };
        stand_in.send_replace(Some(copy.clone()));

        let has_caught_up = async {
            while is_behind() || store.index() < copy.position().index {
                sleep(POLL_INTERVAL).await;
            }
        };

        let follow = async {
            if controllers.is_removed() {
                tracing::info!(
                    "this host was removed from the controllers, and continues as an ordinary host"
                );
                let following = FollowedReplica {
                    copy: copy.clone(),
                    path: path.clone(),
                    caught_up: watch::Sender::default(),
                };
                return records::follow(mesh.clone(), following, CancellationToken::new()).await;
            }

            tracing::warn!(
                "the control store of this host can't be written: the host follows the other controllers in memory"
            );
            let call = |body, wait| records::call(mesh.clone(), body, wait).boxed();
            replica::follow(&copy, call, |_| {}).await;
        };

        tokio::select! {
            () = has_caught_up => {}
            () = follow => {}
        }
        stand_in.send_replace(None);
    }
}

/// The records of a controller's host. Reads go to the copy that stands in for its store, if there is one.
pub struct CurrentRecords {
    /// The controller's own store.
    pub store: Arc<Store>,
    /// The copy that [`follow_while_behind`] publishes.
    pub stand_in: watch::Receiver<Option<Replica>>,
}

impl CurrentRecords {
    fn current(&self) -> Arc<dyn ControlStore> {
        match &*self.stand_in.borrow() {
            Some(copy) => Arc::new(copy.clone()),
            None => self.store.clone(),
        }
    }
}

impl ControlStore for CurrentRecords {
    fn sync(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        async move { self.current().sync().await }.boxed()
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, ReadError>> {
        async move { self.current().get(key).await }.boxed()
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<Entry>, Index), ReadError>> {
        async move { self.current().range(prefix, after, limit).await }.boxed()
    }

    fn commit(&self, transaction: Transaction) -> BoxFuture<'_, Result<Index, CommitError>> {
        self.store.commit(transaction)
    }

    fn result_of(&self, id: CommandId) -> Result<Option<Result<Index, CommitError>>, ReadError> {
        self.store.result_of(id)
    }

    fn watch(&self, from: Index) -> Result<Watch, ReadError> {
        self.current().watch(from)
    }

    fn origin(&self) -> Arc<Origin> {
        self.current().origin()
    }
}
