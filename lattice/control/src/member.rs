//! The status of the controllers that replicate a store, for display to operators.

use std::fmt;

/// The Raft node id of a controller. It is random and never 0. A host that loses its file gets a new id, because the
/// other controllers rely on the votes and log entries that the old id acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Whether a controller counts towards the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The controller votes. A change commits when a majority of the voters has stored it.
    Voter,
    /// The controller replicates the log without voting, and can be promoted to a voter.
    Learner,
}

/// A controller that replicates the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The controller's Raft node id.
    pub id: NodeId,
    /// The host's name.
    pub name: String,
    /// Whether the controller is a voter or a learner.
    pub role: Role,
    /// The number of log entries by which the controller lags behind the leader. `None` except on the leader.
    pub behind: Option<u64>,
    /// Whether the leader has recently received a message from the controller. `None` except on the leader.
    pub is_active: Option<bool>,
}

/// A learner has caught up if it lags by at most this many log entries.
pub(crate) const CAUGHT_UP: u64 = 1_000;

impl Member {
    /// Whether this member is a learner that has not caught up yet. Always false in a status from a follower.
    #[must_use]
    pub fn is_learning(&self) -> bool {
        self.role == Role::Learner && self.behind.is_some_and(|behind| behind > CAUGHT_UP)
    }
}

/// One controller's view of the Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// This controller's id; `None` before it has a store.
    pub node: Option<NodeId>,
    /// The Raft leader, if it is known.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// All voters and learners, ordered by id. Empty until this controller has formed or joined a group.
    pub members: Vec<Member>,
    /// The host with the files of the lattice's providers: the first controller.
    pub home: String,
    /// The reason why this controller is not participating, if there is a fault.
    pub fault: Option<String>,
}

impl Status {
    /// Whether this controller is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader.is_some() && self.leader == self.node
    }

    /// The controllers that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }

    /// The leader's name, if one is known.
    #[must_use]
    pub fn leader_name(&self) -> Option<&str> {
        let leader = self
            .members
            .iter()
            .find(|member| Some(member.id) == self.leader)?;
        Some(&leader.name)
    }

    /// Whether this controller is a voter or a learner. False before it has joined and after it was removed.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.members.iter().any(|member| Some(member.id) == self.node)
    }
}
