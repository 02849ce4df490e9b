//! The controllers of a store: who joins, votes, leads and leaves.

use super::*;

impl Node {
    /// Asks `peer`, a controller of a store, for a place in it. Only for a node without a store.
    pub(in crate::store) fn join(&mut self, peer: NodeId) {
        if !self.is_formed() && self.joining.as_ref().is_none_or(|(known, _)| *known != peer) {
            self.joining = Some((peer, String::new()));
            self.ask_to_join();
        }
    }

    pub(super) fn ask_to_join(&mut self) {
        let name = self.name.clone();
        if !self.is_formed() {
            if let Some((peer, _)) = self.joining {
                self.send(peer, Body::Join { name });
            }
            return;
        }
        // One that was replaced while it was away hears nothing of the others. They ignore this from a member.
        let names = &self.consensus().members.names;
        let hears_leader = self.leader().is_some_and(|leader| self.is_active(leader.0));
        if hears_leader || !names.contains_key(&self.id()) {
            return;
        }
        let others: Vec<u64> = names.keys().copied().filter(|node| *node != self.id()).collect();
        for node in others {
            self.send(NodeId(node), Body::Join { name: name.clone() });
        }
    }

    /// Gives a controller without a store a place as a learner.
    pub(super) fn admit(&mut self, node: u64, name: String) -> Result<()> {
        if !self.is_leader() {
            if let Some(leader) = self.leader() {
                let envelope = Envelope {
                    store: String::new(),
                    from: node,
                    to: leader.0,
                    body: Body::Join { name },
                };
                self.shared.send(leader, envelope.encode());
            }
            return Ok(());
        }
        let members = &self.consensus().members;
        if members.names.contains_key(&node) || members.names.len() >= MEMBERS_MAX {
            return Ok(());
        }
        self.change_members(MemberChanges(vec![(MemberChange::Learner, node, name)]))
            .map(drop)
    }

    /// As the leader, begins a change of the controllers. Returns whether it was possible: there is one at a time.
    pub(in crate::store) fn change_members(&mut self, changes: MemberChanges) -> Result<bool> {
        if !self.is_leader() || self.raft.raft.has_pending_conf() || self.is_joint() {
            return Ok(false);
        }
        let context = changes.encode().to_vec();
        match self.raft.propose_conf_change(context, changes.as_conf_change()) {
            Ok(()) => Ok(true),
            Err(raft::Error::ProposalDropped) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn is_joint(&self) -> bool {
        !self.consensus().members.conf.voters_outgoing.is_empty()
    }

    /// Hands the lead to `node`, a voter.
    pub(in crate::store) fn transfer(&mut self, node: NodeId) {
        if self.is_leader() {
            self.raft.transfer_leader(node.0);
        }
    }

    /// Makes learners that have caught up voters, so that the number of voters is odd.
    pub(super) fn promote(&mut self) -> Result<()> {
        if self.is_joint() && !self.raft.raft.has_pending_conf() {
            // The library ends a joint configuration by itself, unless its leader changed at the wrong moment.
            let change = MemberChanges::default();
            self.raft
                .propose_conf_change(Vec::new(), change.as_conf_change())
                .ok();
            return Ok(());
        }
        let (first, last) = (self.raft.store().first_index()?, self.raft.store().last_index()?);
        let progress = self.raft.raft.prs();
        let Members { conf, names } = &self.consensus().members;
        let ready = conf.learners.iter().filter(|node| {
            progress
                .get(**node)
                // One without a snapshot yet has nothing to vote with, however short the log is.
                .is_some_and(|progress| {
                    self.is_active(**node)
                        && progress.matched + 1 >= first
                        && progress.matched + CAUGHT_UP >= last
                })
        });
        let ready: Vec<u64> = ready.copied().collect();
        let voters = conf.voters.len();
        let wanted = if voters.is_multiple_of(2) { 1 } else { 2 };
        if ready.len() < wanted || voters + wanted > VOTERS_MAX {
            return Ok(());
        }
        let vote = |node: &u64| {
            let name = names.get(node).cloned().unwrap_or_default();
            (MemberChange::Voter, *node, name)
        };
        let changes = MemberChanges(ready.iter().take(wanted).map(vote).collect());
        self.change_members(changes).map(drop)
    }

    pub(in crate::store) fn status(&self) -> Status {
        let Members { conf, names } = &self.consensus().members;
        let raft = &self.raft.raft;
        let last = raft.raft_log.last_index();
        let progress = self.is_leader().then(|| raft.prs());
        let member = |(node, name): (&u64, &String)| {
            let progress = progress.and_then(|progress| progress.get(*node));
            Member {
                id: NodeId(*node),
                name: name.clone(),
                role: match conf.voters.contains(node) {
                    true => Role::Voter,
                    false => Role::Learner,
                },
                behind: progress.map(|progress| last.saturating_sub(progress.matched)),
                is_active: progress.map(|_| self.is_active(*node)),
            }
        };
        let is_resyncing = self
            .incoming
            .as_ref()
            .is_some_and(|incoming| incoming.message.is_none());
        Status {
            node: Some(NodeId(self.id())),
            leader: self.leader(),
            term: raft.term,
            members: names.iter().map(member).collect(),
            home: self.home.clone(),
            fault: is_resyncing.then(|| {
                "its records differ from those of the others, and are replaced by theirs".to_owned()
            }),
        }
    }
}
