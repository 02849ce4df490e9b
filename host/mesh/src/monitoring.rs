//! Provides monitoring data about the lattice: traces to retain, copies of samples, the clocks and builds of hosts, and NATS servers.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use weft_api::NatsFacts;
use weft_lattice::membership::Standing;
use weft_lattice::subject::Subject;
use weft_lattice::transport::Transport as _;
use weft_lattice::transport::nats::{Exposure, NatsTransport, address_in};
use weft_observability::trace::{InvocationId, Tracer};

use crate::Mesh;
use weft_control_plane::view::Member;

/// Announcements that wait to be read: each host sends at most five per second.
const ANNOUNCEMENTS_MAX: usize = 1_024;
/// The pause before another attempt to subscribe.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Collects facts about the lattice, and keeps traces on all hosts.
#[derive(Clone, Copy)]
pub struct LatticeMonitor<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl LatticeMonitor<'_> {
    /// Tells all hosts to retain the spans of these requests. If that fails, the traces lack the spans of other hosts.
    pub async fn announce_traces(self, roots: Vec<InvocationId>) {
        if let Some(joined) = self.mesh.joined.load_full() {
            let ids = roots.iter().flat_map(|root| root.0.to_be_bytes()).collect();
            let _ = joined
                .for_messages()
                .publish(&self.mesh.settings.subjects.traces(), ids)
                .await;
        }
    }

    /// Retains the spans that hosts announce, until this is dropped.
    pub async fn retain_traces(self, tracer: Tracer) {
        let retain = |ids: &[u8]| {
            for id in ids.as_chunks().0 {
                tracer.retain(InvocationId(u128::from_be_bytes(*id)));
            }
        };
        self.listen(|| Some(self.mesh.settings.subjects.traces()), retain)
            .await;
    }

    /// The address of the host that should keep copies of this host's samples. That is a host in another region if there is one, so that
    /// the copies survive the loss of this region. `previous` stays while it is alive.
    pub fn keeper(self, previous: Option<&str>) -> Option<String> {
        let members = self.mesh.members();
        let own = self.mesh.name.as_str();
        let region = self.mesh.place().region;
        let others = members
            .iter()
            .filter(|member| member.standing == Standing::Alive && member.host.name != own);
        let keeper = others.max_by_key(|Member { host, .. }| {
            let lot = BuildHasherDefault::<DefaultHasher>::new().hash_one((own, &host.name));
            (
                previous == Some(host.address.as_str()),
                host.place.region != region,
                lot,
            )
        });
        keeper.map(|member| member.host.address.to_string())
    }

    /// Sends a sample to the host at the address `keeper`. Returns whether it was sent.
    pub async fn send_sample(self, keeper: &str, sample: Vec<u8>) -> bool {
        match (
            self.mesh.joined.load_full(),
            self.mesh.settings.subjects.samples(keeper),
        ) {
            (Some(joined), Ok(subject)) => joined
                .for_messages()
                .publish(&subject, sample.into())
                .await
                .is_ok(),
            _ => false,
        }
    }

    /// Passes each sample that another host sends to `keep`, until this is dropped.
    pub async fn keep_samples(self, keep: impl Fn(&[u8])) {
        let subject = || self.mesh.settings.subjects.samples(&self.mesh.address()?).ok();
        self.listen(subject, keep).await;
    }

    /// Passes each message on a subject to `take`, and subscribes again when the subscription ends.
    async fn listen(self, subject: impl Fn() -> Option<Subject>, take: impl Fn(&[u8])) {
        loop {
            let transport = self.mesh.joined.load_full().map(|joined| joined.for_messages());
            if let Some((transport, subject)) = transport.filter(NatsTransport::is_connected).zip(subject())
                && let Ok(mut messages) = transport.subscribe(subject, ANNOUNCEMENTS_MAX).await
            {
                while let Some(message) = messages.next().await {
                    take(&message);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The difference between this host's clock and the clock of the first running controller in the member list.
    pub async fn clock_skew(self) -> Option<Duration> {
        let members = self.mesh.members();
        let first = members
            .iter()
            .find(|member| member.host.controller && member.is_available())?;
        if first.host.name == self.mesh.name.as_str() {
            return Some(Duration::ZERO);
        }
        Some(Duration::from_millis(
            self.mesh
                .view()
                .facts_of(&first.host.name)
                .await?
                .clock_skew_ms
                .unsigned_abs(),
        ))
    }

    /// The hosts of each version and feature level.
    pub fn builds(self) -> BTreeMap<(u32, String), Vec<String>> {
        let mut builds = BTreeMap::<_, Vec<_>>::new();
        for member in self
            .mesh
            .members()
            .iter()
            .filter(|member| !member.details.version.is_empty())
        {
            builds
                .entry((member.details.level, member.details.version.clone()))
                .or_default()
                .push(member.host.name.clone());
        }
        builds
    }

    /// How many of the configured NATS servers accept a connection. Their certificates are read on that occasion.
    pub async fn servers_heard(self) -> usize {
        let announced = match self.mesh.joined.load_full() {
            Some(joined) => joined.for_messages().known_servers().await,
            None => Vec::new(),
        };
        let heard = self.mesh.expiries.refresh(&self.mesh.settings, &announced).await;
        heard.max(self.mesh.is_connected().into())
    }

    pub fn nats_facts(self, servers_heard: Option<usize>) -> Option<NatsFacts> {
        let joined = self.mesh.joined.load_full()?;
        let stats = joined.transports.each_ref().map(NatsTransport::stats);
        Some(NatsFacts {
            version: joined.for_messages().server_version(),
            is_open: joined.exposure(&self.mesh.settings) != Exposure::Nobody,
            is_managed: self.mesh.settings.is_joined(),
            max_payload: joined.client().payload_len_max(),
            servers: self.mesh.settings.server_urls().len(),
            addresses: self
                .mesh
                .settings
                .server_urls()
                .iter()
                .filter_map(|url| address_in(url))
                .collect(),
            servers_heard,
            slow_consumers: stats.iter().map(|stats| stats.slow_consumers).sum(),
            errors: stats.iter().map(|stats| stats.server_errors).sum(),
        })
    }
}
