//! The view that the workers of queues have of their lattice. [`weft_mesh::lattice_identity`] implements it.

use futures::future::BoxFuture;
use weft_compose::{ActorName, AppName};

/// The facts about their lattice that the workers of queues need.
pub trait HostLattice: Send + Sync {
    /// The id of the lattice, once this host knows it.
    fn id(&self) -> Option<String>;

    /// The id under which queues and backups of Weft 0.3 name this lattice, if the upgrade has changed the id.
    fn id_before_upgrade(&self) -> Option<String>;

    /// Whether this lattice runs in a copy of the data folders of the lattice with the id `id`.
    fn is_copy_of(&self, id: &str) -> bool;

    /// The mount id of this host's data folder, which differs from the mount id of any snapshot of that folder.
    fn mount_id(&self) -> String;

    /// The mount ids of the hosts that this host has seen in its lattice.
    fn other_mount_ids(&self) -> Vec<String>;

    /// The name of the lattice.
    fn name(&self) -> String;

    /// Whether the lattice outlasts its process. The host of `weft dev` or `weft test` does not, so it owns no queue.
    fn is_lasting(&self) -> bool;

    /// Whether this host is drained.
    fn is_drained(&self) -> bool;

    /// Whether this host is drained, and another host can run the jobs of `actor`.
    fn leaves_jobs_to_others(&self, actor: &ActorName) -> bool;

    /// Records an event, and returns whether that has succeeded.
    fn record_event<'a>(&'a self, app: &'a AppName, message: &'a str) -> BoxFuture<'a, bool>;
}
