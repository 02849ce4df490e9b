//! Reports the metrics of this host as a member of its lattice. Counts start when it joins.

use std::sync::atomic::Ordering::Relaxed;

use weft_lattice::transport::nats::Role;
use weft_observability::metrics::catalog::*;
use weft_observability::metrics::{Readings, nanos};

use super::Joined;
use crate::Mesh;

impl Mesh {
    /// Reports the metrics of the lattice, once this host has joined it.
    pub fn report(&self, readings: &mut Readings) {
        let Some(joined) = self.joined.load_full() else {
            return;
        };
        joined.report_connections(readings);
        joined.report_traffic(readings);

        if let Some(status) = self.controllers().status() {
            let voters = status
                .members
                .iter()
                .filter(|member| member.role == weft_control::Role::Voter);
            readings.add(&CONTROLLER_LEADER, [], status.is_leader().into());
            readings.add(&CONTROLLER_VOTERS, [], voters.count() as u64);
            readings.add(&CONTROLLER_TERM, [], status.term);
        }

        readings.add(&ARTIFACT_SINGLE, [], self.single_copies.load(Relaxed));
        readings.add_each(&FRONT_CALLS, self.clients.calls.report());
        readings.add_each(&FRONT_REQUESTS, self.clients.admin_requests.report());
        readings.add(&FRONT_ANSWERS_KEPT, [], self.clients.continuations.count());
    }
}

impl Joined {
    fn report_connections(&self, readings: &mut Readings) {
        for (role, transport) in std::iter::zip(Role::ALL, &self.transports) {
            let stats = transport.stats();
            let name = [role.as_str()];
            readings.add(&LATTICE_CONNECTED, name, stats.connected.into());
            readings.add(&LATTICE_DISCONNECTS, name, stats.disconnects);
            readings.add(&LATTICE_REFUSED, name, stats.refused + stats.send_timeouts);
            readings.add(&LATTICE_SLOW_CONSUMERS, name, stats.slow_consumers);
            readings.add(&LATTICE_DENIED, name, stats.server_errors);
            readings.add(&LATTICE_STRAYS, name, stats.strays + stats.unanswerable);
            readings.add(&LATTICE_BATCHES, name, stats.batches);
            readings.add(&LATTICE_BATCHED, name, stats.batched);
            if let Some(round_trip) = stats.round_trip {
                readings.add(&LATTICE_ROUND_TRIP, name, nanos(round_trip));
            }
        }

        let members = self.membership.stats();
        readings.add(&LATTICE_HOSTS, ["alive"], members.alive);
        readings.add(&LATTICE_HOSTS, ["suspect"], members.suspect);
        readings.add(&LATTICE_HOSTS, ["leaving"], members.leaving);
        readings.add(&LATTICE_BLIND, [], members.isolated.into());
    }

    fn report_traffic(&self, readings: &mut Readings) {
        let calls = self.client.stats();
        readings.add(&RPC_CALLS, [], calls.calls);
        readings.add(&RPC_RETRIES, [], calls.retries + calls.resent);
        readings.add(&RPC_EJECTIONS, [], calls.ejected);

        let served = self.server.stats();
        readings.add(&RPC_SERVED, ["started"], served.started);
        readings.add(&RPC_SERVED, ["repeated"], served.repeated);
        readings.add(&RPC_SERVED, ["late"], served.late);
        readings.add(&RPC_SERVED, ["shed"], served.shed);
        readings.add(&RPC_SERVED, ["cancelled"], served.cancelled);
        readings.add(&RPC_SERVED, ["malformed"], served.malformed);
        readings.add(&RPC_SERVED, ["draining"], served.refused_draining);
        readings.add(&RPC_RUNNING, [], served.running);

        let streams = self.streams.stats();
        readings.add(&STREAM_OPEN, [], streams.open);
        readings.add(&STREAM_RECEIVED, [], streams.received);
        readings.add(&STREAM_RESETS, [], streams.resets);

        let artifacts = self.artifacts.stats();
        readings.add(&ARTIFACT_FETCHES, ["ok"], artifacts.fetched);
        readings.add(&ARTIFACT_FETCHES, ["failed"], artifacts.failed);
        readings.add(&ARTIFACT_SENT, [], artifacts.served_bytes);
    }
}
