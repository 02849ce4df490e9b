//! Decides which NATS servers of a lattice run JetStream.
//!
//! Gateways join all JetStream servers into one metadata group, so the loss of one region would stop the stores of another. JetStream
//! therefore runs in one region, on at most three servers. It knows its peers by their names, so a server that replaces another
//! one gets that server's name, and receives its replicas without any request to the running cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weft_authority::capacity::Capacity;
use weft_authority::nats_conf::{Role, Server};
use weft_providers::lattice_store::REPLICAS;

/// The state of JetStream. It has its own file, which a folder of Weft 0.3 lacks.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct JetStream {
    /// The seed of the account of the stores, once JetStream has been on.
    pub(super) account_seed: Option<String>,
    /// The public key of each host in that account, by its key in the lattice's account.
    pub(super) users: BTreeMap<String, String>,
    /// The peers, while JetStream is on.
    pub(super) group: Option<PeerGroup>,
    /// The disk space for JetStream on each server. A folder of Weft 0.4 has none, which leaves the limit to NATS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) capacity: Option<Capacity>,
    /// The number of clusters so far. Each has its own data folder, because a cluster deletes the streams that it does not know.
    clusters: u32,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PeerGroup {
    pub(super) region: String,
    /// The folder for the data, within the folder of each server.
    pub(super) folder: String,
    peers: Vec<Peer>,
}

#[derive(Serialize, Deserialize)]
struct Peer {
    /// The name by which JetStream knows it.
    name: String,
    /// `None` from the removal of its server until another one replaces it.
    server: Option<Server>,
}

fn count(region: &str, servers: &[Server]) -> usize {
    servers.iter().filter(|server| server.region == region).count()
}

impl JetStream {
    /// Turns JetStream on in `region`, or returns why that is impossible.
    pub(super) fn turn_on(&mut self, region: &str, servers: &[Server]) -> Result<(), String> {
        let folder = match (&self.group, count(region, servers)) {
            (Some(group), _) if group.region == region => return Ok(()),
            (Some(PeerGroup { region, .. }), _) => {
                return Err(format!(
                    "JetStream runs in {region}, and can run in only one region: if {region} is lost or retires, first remove its servers"
                ));
            }
            (None, 0) => return Err(format!("the region {region} has no NATS server")),
            (None, 1) if servers.len() > 1 => {
                return Err(format!(
                    "the region {region} has one NATS server, and a lone server with gateways cannot run JetStream: give a region three \
                     servers, and name it with `weft lattice jetstream --region`"
                ));
            }
            (None, 1) => "jetstream".to_owned(),
            (None, _) => {
                self.clusters += 1;
                format!("jetstream-{}", self.clusters)
            }
        };
        self.group
            .insert(PeerGroup {
                region: region.to_owned(),
                folder,
                peers: Vec::new(),
            })
            .assign(servers);
        Ok(())
    }

    /// Follows a change of the servers. If JetStream cannot continue, turns it off and returns the reason.
    pub(super) fn follow(&mut self, servers: &[Server]) -> Option<&'static str> {
        let group = self.group.as_mut()?;
        let has_lost_peer = group.peers.iter().any(|peer| {
            peer.server
                .as_ref()
                .is_some_and(|server| !servers.contains(server))
        });
        let reason = match group.peers.len() {
            1 => "NATS cannot take the streams of a lone server into a cluster",
            2 if has_lost_peer => "neither of its two servers can work alone",
            _ if count(&group.region, servers) < 2 => "its region would have only one server",
            _ => {
                group.assign(servers);
                return None;
            }
        };
        self.group = None;
        Some(reason)
    }

    pub(super) fn role_of(&self, server: &Server) -> Role<'_> {
        match &self.group {
            Some(group) => Role {
                name: group.name_for(server),
                folder: group.peer_of(server).map(|_| &*group.folder),
                capacity: self.capacity,
            },
            None => Role {
                name: server.name(),
                folder: None,
                capacity: None,
            },
        }
    }

    /// The limit of the stores' account as NATS takes it: the bytes of all replicas, or -1 for no limit.
    pub(super) fn account_limit(&self) -> i64 {
        let replicas = self.group.as_ref().map_or(1, |group| group.peers.len() as u64);
        let bytes = self
            .capacity
            .map(|capacity| capacity.of_stores().saturating_mul(replicas));
        bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(-1)
    }
}

impl PeerGroup {
    fn peer_of(&self, server: &Server) -> Option<&Peer> {
        self.peers
            .iter()
            .find(|peer| peer.server.as_ref() == Some(server))
    }

    fn name_for(&self, server: &Server) -> String {
        match self.peer_of(server) {
            Some(peer) => peer.name.clone(),
            // The successor of an earlier server at this address has the name.
            None if self.peers.iter().any(|peer| peer.name == server.name()) => {
                format!("{}-new", server.name())
            }
            None => server.name(),
        }
    }

    /// Gives each peer a server, as far as the region has enough.
    fn assign(&mut self, servers: &[Server]) {
        for peer in &mut self.peers {
            peer.server.take_if(|server| !servers.contains(server));
        }
        for server in servers {
            if server.region != self.region || self.peer_of(server).is_some() {
                continue;
            }
            if let Some(vacant) = self.peers.iter_mut().find(|peer| peer.server.is_none()) {
                vacant.server = Some(server.clone());
            } else if self.peers.len() < REPLICAS {
                self.peers.push(Peer {
                    name: self.name_for(server),
                    server: Some(server.clone()),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(text: &str) -> Vec<Server> {
        text.split(' ').map(|server| server.parse().unwrap()).collect()
    }

    #[test]
    fn successor_gets_the_name_of_a_removed_server_and_no_change_turns_jetstream_on() {
        // A star marks the servers that run JetStream after the last change.
        for (layouts, expected) in [
            ("a", "a*"),
            ("a b c d us=x us=y", "a* b* c* d x y"),
            ("a b, a b c", "a* b* c*"),
            ("a b c, b c, b c d", "b* c* a*"),
            ("a b c, a b c d, b c d, b c d a", "b* c* a* a-new"),
            ("a, a b, a b c", "a b c"),
            ("a, a us=x", "a x"),
            ("a b c, a b, a, a b", "a b"),
            ("a us=x, a b us=x", "a b x"),
        ] {
            let mut state = JetStream::default();
            let layouts = Vec::from_iter(layouts.split(", ").map(servers));
            drop(state.turn_on("default", &layouts[0]));
            for layout in &layouts[1..] {
                state.follow(layout);
            }
            let roles = layouts.last().unwrap().iter().map(|server| state.role_of(server));
            assert_eq!(
                Vec::from_iter(roles.map(|role| role.name + role.folder.map_or("", |_| "*"))).join(" "),
                expected
            );
        }
    }

    #[test]
    fn new_cluster_never_opens_the_data_of_an_earlier_one() {
        let mut state = JetStream::default();
        let mut folders = Vec::new();
        for layout in ["a", "a b", "a", "a c"].map(servers) {
            state.follow(&layout);
            state.turn_on("default", &layout).unwrap();
            folders.push(state.role_of(&layout[0]).folder.unwrap().to_owned());
        }
        assert_eq!(folders, ["jetstream", "jetstream-1", "jetstream", "jetstream-2"]);
    }
}
