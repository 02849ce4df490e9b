//! Asks a store whether it has data of an app, and keeps an empty store empty when a change takes an actor away from it.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use futures::TryStreamExt as _;

use weft_capabilities::sql::schema::may_have_rows;
use weft_capabilities::{BlobStore, Bucket, Container, KeyValue};
use weft_compose::AppName;

use crate::Backend;

/// The part of a store that a link reaches. A database has only one part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The app that owns the data, or `None` for shared data.
    pub app: Option<AppName>,
    /// The bucket or the container, or `None` for all of them.
    pub bucket: Option<String>,
}

impl Part {
    fn scope(&self) -> Option<(&str, &str)> {
        self.app.as_ref().map(|app| (app.namespace(), app.app()))
    }

    fn has_name(&self, name: &str) -> bool {
        self.bucket.as_ref().is_none_or(|only| only == name)
    }

    pub(crate) fn has_bucket(&self, bucket: &Bucket) -> bool {
        let name = bucket.name();
        let own = match self.scope() {
            Some((namespace, app)) => Bucket::scoped(namespace, app, name),
            None => Bucket::shared(name),
        };
        self.has_name(name) && own == *bucket
    }

    pub(crate) fn has_container(&self, container: &Container) -> bool {
        self.has_name(container.name()) && self.scope() == container.scope()
    }
}

/// The empty parts of a store that a change takes actors away from.
///
/// A running request keeps its links, so it could write there after the change, and nothing would read that write. The store's
/// gate refuses such writes until this value is dropped.
#[derive(Debug)]
pub struct LeftParts {
    left: Vec<Part>,
    /// The parts that links reach now. Until they are known, nothing is refused.
    linked: ArcSwapOption<Vec<Part>>,
}

impl LeftParts {
    /// Refuses nothing yet.
    #[must_use]
    pub fn new(left: Vec<Part>) -> Arc<Self> {
        Arc::new(Self {
            left,
            linked: ArcSwapOption::empty(),
        })
    }

    /// Refuses the writes to the left parts from now on, apart from those to `linked`.
    pub fn close_except(&self, linked: Vec<Part>) {
        self.linked.store(Some(Arc::new(linked)));
    }

    /// Whether a write is refused. `has_it` says whether a part contains what is written.
    pub(crate) fn refuses(&self, has_it: impl Fn(&Part) -> bool) -> bool {
        let linked = self.linked.load();
        self.left.iter().any(&has_it) && linked.as_ref().is_some_and(|linked| !linked.iter().any(&has_it))
    }
}

/// Whether `store` has data in `part`. Returns `None` if the store does not say.
pub async fn has_data(store: &Backend, part: &Part) -> Option<bool> {
    match store {
        Backend::KeyValue(store) => has_keys(&**store, part).await,
        Backend::BlobStore(store) => has_containers(&**store, part).await,
        Backend::Sql(database) => may_have_rows(&**database).await.ok(),
        _ => None,
    }
}

async fn has_keys(store: &dyn KeyValue, part: &Part) -> Option<bool> {
    let mut scan = store.scan(part.scope());
    while let Some(found) = scan.try_next().await.ok()? {
        if !part.has_name(found.bucket.name()) {
            continue;
        }
        // A scan also finds keys that have expired.
        for key in &found.keys {
            if store.exists(&found.bucket, key).await.ok()? {
                return Some(true);
            }
        }
    }
    Some(false)
}

/// An empty container counts too, because an actor that has created it expects to find it.
async fn has_containers(store: &dyn BlobStore, part: &Part) -> Option<bool> {
    let containers = store.containers(part.scope()).await.ok()?;
    Some(containers.iter().any(|container| part.has_name(container.name())))
}
