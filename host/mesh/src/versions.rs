//! Keeps hosts that are too old for this build out of its lattice.
//!
//! A host that starts beside such hosts refuses to join, before it announces itself. Running hosts must stay up, so an old host that
//! arrives later gets no calls and no records instead, and each host reports it as a condition.

use weft_api::protocol::{ANY_NAMESPACE, ANY_TARGET};
use weft_api::{Hosts, ops};
use weft_compose::release::UnsupportedHost;
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::view::members::position;
use weft_lattice::envelope::Standing;
use weft_lattice::rpc::Client;
use weft_lattice::stream::Streams;
use weft_lattice::subject::Address;

use crate::Mesh;

impl Mesh {
    /// Asks one running host for the hosts of the lattice, and returns a host beside which this host must not start.
    pub(crate) async fn find_unsupported(
        &self,
        client: &Client,
        streams: &Streams,
    ) -> Option<UnsupportedHost> {
        let any_host = client.subject_targets(self.settings.subjects.api_read(ANY_NAMESPACE).ok()?);
        let found = client.call(&any_host, self.find(ANY_TARGET)).await.ok()?;
        let address = Address::parse(str::from_utf8(&found.body).ok()?).ok()?;

        let request = ops::LIST_HOSTS.request();
        let hosts: Hosts = self
            .peers()
            .ask_address(client, streams, &address, &request)
            .await?;
        hosts.obstacle_to_upgrade(self.name.as_str())
    }

    /// The error, if the run at `address` is too old.
    pub(crate) fn unsupported_at(&self, address: &Address) -> Option<UnsupportedHost> {
        let members = self.members();
        members[position(&members, address)?].unsupported()
    }

    /// A condition for each running host that is too old.
    pub(crate) fn version_conditions(&self) -> Vec<Condition> {
        let members = self.members();
        let alive = members.iter().filter(|member| member.standing == Standing::Alive);
        let found = alive
            .filter_map(|member| Some((member.host.name.clone(), member.unsupported()?.after_upgrade())));

        let condition =
            |((name, reason), since)| Condition::of_object(ConditionKind::Version, name, reason).since(since);
        self.faults
            .unsupported
            .update(found)
            .into_iter()
            .map(condition)
            .collect()
    }
}
