//! The controllers that share a store, as operators see them.

use std::fmt;

/// The id of a controller's copy of the store. Random and never 0. A host whose copy was lost gets another id, since the
/// others rely on what the lost copy had confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Whether a controller counts for the majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It votes: a change needs a majority of the voters.
    Voter,
    /// It has a copy, and can become a voter.
    Learner,
}

/// A controller that has a copy of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The id of its copy.
    pub id: NodeId,
    /// The host's name.
    pub name: String,
    /// Whether it votes.
    pub role: Role,
    /// How many log entries it is behind the leader. Only the leader knows.
    pub behind: Option<u64>,
    /// Whether the leader has heard from it lately. Only the leader knows.
    pub is_active: Option<bool>,
}

/// A learner this near to the end of the log has caught up.
pub(crate) const CAUGHT_UP: u64 = 1_000;

impl Member {
    /// Whether it has still to read most of what the others have, as far as that is known.
    #[must_use]
    pub fn is_learning(&self) -> bool {
        self.role == Role::Learner && self.behind.is_some_and(|behind| behind > CAUGHT_UP)
    }
}

/// What a controller knows of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// This controller's id; `None` before it has a store.
    pub node: Option<NodeId>,
    /// The controller that decides the order of changes, if one is known.
    pub leader: Option<NodeId>,
    /// The number of the last election.
    pub term: u64,
    /// All controllers of the store, in the order of their ids. Empty before this one is part of a store.
    pub members: Vec<Member>,
    /// The host with the files of the lattice's providers: the first controller.
    pub home: String,
    /// Why this controller takes no part, if so.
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

    /// Whether this controller is one of those that share the store: not before it has joined, nor after it was removed.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.members.iter().any(|member| Some(member.id) == self.node)
    }
}
