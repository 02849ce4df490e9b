//! This host's metrics about the lattice.
//!
//! Converts the numbers that the mesh counts itself. They are read at each collection.

use std::time::Duration;

use super::catalog::*;
use super::snapshot::{Family, Point, PointValue, Value};
use crate::attributes::*;

/// The numbers of one connection to NATS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConnectionReport {
    /// Its purpose: `control`, `calls` or `bulk`.
    pub name: &'static str,
    /// Whether it is up.
    pub connected: bool,
    /// Times that the connection was lost.
    pub lost: u64,
    /// Messages that failed because the connection was down, or that could not be sent in time.
    pub refused: u64,
    /// Times that messages were dropped because they arrived faster than this host read them.
    pub slow: u64,
    /// Permission violations that the server reported.
    pub denied: u64,
    /// Replies whose caller has stopped waiting, and requests without a reply subject.
    pub strays: u64,
    /// The last measured round-trip time to the server; `None` before the first measurement.
    pub round_trip: Option<Duration>,
    /// Messages sent that carry several calls or replies.
    pub batches: u64,
    /// Calls and replies in those messages.
    pub batched: u64,
}

/// The numbers of this host in the lattice. Counts start when it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MeshReport {
    /// One for each connection to NATS.
    pub connections: Vec<ConnectionReport>,
    /// Hosts by state: `alive`, `suspect`, `leaving`.
    pub members: [(&'static str, u64); 3],
    /// Whether this host is isolated: it receives neither its own heartbeats nor digests, and marks no host as failed.
    pub blind: bool,
    /// Calls to other hosts.
    pub calls: u64,
    /// Calls that were retried, at another host or after a comparison of clocks.
    pub retries: u64,
    /// Times that a host got no calls for a while because it did not answer.
    pub ejections: u64,
    /// Calls received from other hosts, by outcome: `started`, `repeated`, `late`, `shed`, `cancelled`, `malformed`,
    /// `draining`.
    pub served: [(&'static str, u64); 7],
    /// Calls from other hosts in progress.
    pub running: u64,
    /// Open streams.
    pub streams: u64,
    /// Bytes received over streams.
    pub stream_bytes: u64,
    /// Streams that were reset.
    pub stream_resets: u64,
    /// Components fetched from other hosts: `ok` and `failed`.
    pub fetched: [(&'static str, u64); 2],
    /// Bytes of components sent to other hosts.
    pub artifact_bytes: u64,
    /// Deployed components of which only the controller has a copy. On the controller only.
    pub single_copies: u64,
    /// Set on a controller: whether it is the leader, the number of voters, and the Raft term.
    pub controller: Option<(bool, u64, u64)>,
    /// Calls of NATS clients to actors: `ok` and `failed`.
    pub client_calls: [(&'static str, u64); 2],
    /// Admin requests over NATS by clients that are restricted to a namespace: `ok` and `failed`.
    pub admin_requests: [(&'static str, u64); 2],
    /// Long responses to admin requests over NATS whose remainder this host holds until the client requests it.
    pub answers_kept: u64,
}

impl MeshReport {
    /// Converts to metrics; `point` adds the common fields.
    pub(super) fn families(
        &self,
        point: impl Fn(Vec<(&'static str, Value)>, PointValue) -> Point,
    ) -> Vec<Family> {
        let number = |attributes, value| point(attributes, PointValue::Number(value));
        let plain = |value| vec![number(vec![], value)];
        let by = |key, values: &[(&'static str, u64)]| {
            let points = values
                .iter()
                .map(|(name, value)| number(vec![(key, Value::Static(name))], *value));
            points.collect::<Vec<_>>()
        };
        let each = |value: fn(&ConnectionReport) -> u64| {
            let values = self.connections.iter().map(|one| (one.name, value(one)));
            by(WEFT_LATTICE_CONNECTION, &values.collect::<Vec<_>>())
        };
        let round_trips: Vec<_> = self
            .connections
            .iter()
            .filter_map(|one| {
                let nanos = u64::try_from(one.round_trip?.as_nanos()).unwrap_or(u64::MAX);
                Some((one.name, nanos))
            })
            .collect();
        let of_controller =
            |number: fn((bool, u64, u64)) -> u64| self.controller.map(number).map_or_else(Vec::new, plain);
        let families = [
            (&CONTROLLER_LEADER, of_controller(|(leads, ..)| u64::from(leads))),
            (&CONTROLLER_VOTERS, of_controller(|(_, voters, _)| voters)),
            (&CONTROLLER_TERM, of_controller(|(.., term)| term)),
            (&LATTICE_CONNECTED, each(|one| u64::from(one.connected))),
            (&LATTICE_DISCONNECTS, each(|one| one.lost)),
            (&LATTICE_REFUSED, each(|one| one.refused)),
            (&LATTICE_SLOW_CONSUMERS, each(|one| one.slow)),
            (&LATTICE_DENIED, each(|one| one.denied)),
            (&LATTICE_STRAYS, each(|one| one.strays)),
            (&LATTICE_ROUND_TRIP, by(WEFT_LATTICE_CONNECTION, &round_trips)),
            (&LATTICE_BATCHES, each(|one| one.batches)),
            (&LATTICE_BATCHED, each(|one| one.batched)),
            (&LATTICE_HOSTS, by(WEFT_HOST_STANDING, &self.members)),
            (&LATTICE_BLIND, plain(u64::from(self.blind))),
            (&RPC_CALLS, plain(self.calls)),
            (&RPC_RETRIES, plain(self.retries)),
            (&RPC_EJECTIONS, plain(self.ejections)),
            (&RPC_SERVED, by(WEFT_OUTCOME, &self.served)),
            (&RPC_RUNNING, plain(self.running)),
            (&STREAM_OPEN, plain(self.streams)),
            (&STREAM_RECEIVED, plain(self.stream_bytes)),
            (&STREAM_RESETS, plain(self.stream_resets)),
            (&ARTIFACT_FETCHES, by(WEFT_OUTCOME, &self.fetched)),
            (&ARTIFACT_SENT, plain(self.artifact_bytes)),
            (&ARTIFACT_SINGLE, plain(self.single_copies)),
            (&FRONT_CALLS, by(WEFT_OUTCOME, &self.client_calls)),
            (&FRONT_REQUESTS, by(WEFT_OUTCOME, &self.admin_requests)),
            (&FRONT_ANSWERS_KEPT, plain(self.answers_kept)),
        ];
        families
            .into_iter()
            .map(|(description, points)| Family { description, points })
            .collect()
    }
}
