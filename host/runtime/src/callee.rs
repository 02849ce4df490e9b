//! Names an actor within one snapshot, on this host or on others.

/// Index of an actor within one snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActorIndex(pub(crate) u32);

/// Index of an actor on other hosts, within one snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteIndex(pub(crate) u32);

/// The actor that answers: on this host, or on others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callee {
    /// On this host.
    Local(ActorIndex),
    /// On other hosts.
    Remote(RemoteIndex),
}
