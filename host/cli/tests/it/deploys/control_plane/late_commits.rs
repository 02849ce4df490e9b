//! A change that leaves an empty store gets no majority in time, and reaches the control store later.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use weft_compose::journal::HOLDS;
use weft_control::Store;
use weft_lattice::control::{CommitError, ControlStore, Entry, Index, Origin, ReadError, Transaction, Watch};

use super::world::World;
use crate::support::guests::KV;
use crate::support::{assert_has, guest};

/// A control store that can keep back the next change of links. Controllers without a majority do the same.
pub(super) struct LateCommits {
    store: Arc<Store>,
    /// The list exists while changes are kept back.
    late: Mutex<Option<Vec<Transaction>>>,
}

impl LateCommits {
    pub(super) fn to(store: Arc<Store>) -> Self {
        let late = Mutex::default();
        Self { store, late }
    }

    /// Applies the change that was kept back.
    async fn deliver(&self) -> Result<Index, CommitError> {
        let late = self.late.lock().unwrap().take().unwrap().remove(0);
        self.store.commit(late).await
    }
}

impl ControlStore for LateCommits {
    fn commit(&self, transaction: Transaction) -> BoxFuture<'_, Result<Index, CommitError>> {
        if let Some(late) = &mut *self.late.lock().unwrap()
            && transaction
                .ops
                .iter()
                .any(|op| op.key().starts_with(weft_compose::key::LINKS))
        {
            late.push(transaction);
            return ready(Err(CommitError::Unconfirmed)).boxed();
        }
        self.store.commit(transaction)
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        self.store.sync()
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, ReadError>> {
        self.store.get(key)
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<Entry>, Index), ReadError>> {
        self.store.range(prefix, after, limit)
    }

    fn watch(&self, from: Index) -> Result<Watch, ReadError> {
        self.store.watch(from)
    }

    fn origin(&self) -> Arc<Origin> {
        ControlStore::origin(&*self.store)
    }
}

async fn link_to(world: &World, provider: &str) -> Result<(), String> {
    let link = format!("links: {{ wasi:keyvalue: {{ provider: {provider} }} }}");
    let providers = "providers: { store: { backend: redb }, other: { backend: redb } }";
    world.deploy(&link, providers).await.map(drop)
}

async fn with_unconfirmed_change() -> World {
    let mut world = World::start(&[]).await;
    world.use_component(&guest(KV)).await;
    link_to(&world, "store").await.unwrap();

    *world.commits.late.lock().unwrap() = Some(Vec::new());
    assert_has(
        &link_to(&world, "other").await.unwrap_err(),
        "may still be applied",
    );
    world
}

#[tokio::test(start_paused = true)]
async fn late_change_is_made_while_the_writes_are_held() {
    let world = with_unconfirmed_change().await;
    world.pass(Duration::from_secs(15)).await;

    world.commits.deliver().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn late_change_fails_once_a_host_may_have_resumed_its_writes() {
    let world = with_unconfirmed_change().await;
    world.pass(Duration::from_secs(120)).await;

    let late = world.commits.deliver().await;
    assert!(
        matches!(&late, Err(CommitError::Conflict { key, .. }) if key == HOLDS),
        "{late:?}"
    );
    link_to(&world, "other").await.unwrap();
}
