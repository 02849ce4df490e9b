//! The view that deploys, moves and the leader have of their lattice: its members, its leader, and the answers of other hosts.
//!
//! The crate `weft-mesh` implements [`LatticeView`] over NATS. Tests implement it with scripted hosts, so that they can run in one process
//! with a paused clock. The rules that follow from these facts are methods of the trait object, so tests share them.

mod confirmer;
mod details;
pub(crate) mod earlier;
pub mod homes;
pub mod members;
mod participation;
pub mod planning;
mod providers;
mod regions;
mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use weft_api::{Actors, ApiRequest, ByName, Diagnostics, DiagnosticsQuery, EndedHolds, HostFacts, ops};
use weft_compose::record::CommandRecord;
use weft_compose::release::Requirement;
use weft_compose::{ActorName, ActorRecord, HostName};
use weft_lattice::rpc::Locality;
use weft_providers::LatticeContext;
use weft_providers::lattice_store::LatticeServers;

pub use self::confirmer::{Confirmer, Proof};
pub use self::details::{Details, UnrecordedStore};
pub use self::earlier::EarlierSnapshots;
use self::homes::Homes;
pub use self::members::Member;
pub use self::participation::Participation;
pub(crate) use self::providers::NO_HOST_FOR_COMMAND;
pub use self::providers::{ProviderLocation, ServedProvider, store_name};
pub use self::settings::LatticeSettings;
use crate::desired::Desired;

/// A host is too old for something that a change uses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{host} runs a version that does not support {what}: update that host first")]
pub struct OlderHost {
    host: String,
    what: std::borrow::Cow<'static, str>,
}

/// Why a request to the admin API of another host has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The host is not in the lattice.
    #[error("the host can't be reached")]
    Unreachable,
    /// The request or its response was lost, or cannot be read.
    #[error("{0}")]
    Exchange(String),
    /// The host has responded with this error.
    #[error("{0}")]
    Refused(String),
}

impl PeerError {
    /// Describes a lost or unreadable message.
    pub fn exchange(error: impl std::fmt::Display) -> Self {
        Self::Exchange(error.to_string())
    }
}

/// One host's view of its lattice.
pub trait LatticeView: Send + Sync + 'static {
    /// This host's name.
    fn name(&self) -> &HostName;

    /// This run's address, once it has joined.
    fn address(&self) -> Option<String>;

    /// All hosts that are not gone, including this one once it has joined.
    fn members(&self) -> Arc<Vec<Member>>;

    /// The serving hosts by name, or `None` while this host cannot trust its list of members.
    fn serving_hosts(&self) -> Option<BTreeMap<HostName, Member>>;

    /// The names of the hosts that fell silent in the last hour.
    fn silent_hosts(&self) -> Vec<String>;

    /// The NATS servers, as the place of stores.
    fn servers(&self) -> Option<&Arc<LatticeServers>>;

    /// Whether this host is the leader.
    fn leads(&self) -> bool;

    /// The state of this host's control store, if the host is a controller.
    fn controller_status(&self) -> Option<weft_control::Status>;

    /// Describes why this host is not a fully working member of the lattice, if it is not.
    fn fault(&self) -> Option<String>;

    /// Waits until the other hosts have reported, or until they would have if there were any.
    fn wait_for_hosts(&self) -> BoxFuture<'_, ()>;

    /// Waits until this host can call the hosts that `desired` names, or until they would have reported.
    fn wait_for_hosts_of<'a>(&'a self, desired: &'a Desired) -> BoxFuture<'a, ()>;

    /// Waits until `host` has fetched and compiled `actor`, has failed to, or has fallen silent.
    fn prepare_on<'a>(&'a self, host: &'a HostName, actor: &'a ActorRecord) -> BoxFuture<'a, ()>;

    /// The response of `host` to a `GET` of its admin API, or `None` if it fails or takes too long.
    fn get<'a>(&'a self, host: &'a HostName, path: &'a str) -> BoxFuture<'a, Option<Bytes>>;

    /// The successful response of `host` to a `POST`, or why there is none.
    fn post<'a>(
        &'a self,
        host: &'a HostName,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>>;

    /// The leader's successful response to [`ops::END_HOLDS`].
    fn end_holds_on_leader(&self) -> BoxFuture<'_, Option<EndedHolds>>;
}

impl dyn LatticeView {
    /// Chooses and finds the hosts that have the data of providers.
    pub fn homes(&self) -> Homes<'_> {
        Homes { mesh: self }
    }

    /// Checks that all hosts support something that a change uses.
    ///
    /// # Errors
    /// [`OlderHost`]
    pub fn require(&self, Requirement { since, what }: Requirement) -> Result<(), OlderHost> {
        let members = self.members();
        // An empty HTTP address means that the member's details have not arrived yet. An unsupported host gets no records.
        let older = members
            .iter()
            .filter(|member| !member.details.http.is_empty() && member.unsupported().is_none())
            .find(|member| member.details.level < since.level());

        older.map_or(Ok(()), |member| {
            Err(OlderHost {
                host: member.host.name.clone(),
                what,
            })
        })
    }

    /// Whether `actor` runs on the host `name`, according to that host.
    pub(crate) async fn runs(&self, name: &HostName, actor: &ActorName) -> bool {
        let answer: Option<Actors> = self.ask(name, &ops::LIST_ACTORS.query(&ByName::new(actor))).await;
        let actors = answer.map(|answer| answer.actors).unwrap_or_default();
        actors
            .first()
            .is_some_and(|actor| actor.applied_revision.is_some())
    }

    /// The facts about the lattice that backends depend on.
    pub(crate) fn context(&self) -> LatticeContext {
        LatticeContext {
            actors: None,
            servers: self.servers().cloned(),
        }
    }

    /// Whether this host knows that no running host would start `command`.
    pub fn has_no_host(&self, command: &CommandRecord) -> bool {
        let hosts = self.serving_hosts();
        hosts.is_some_and(|hosts| {
            !hosts
                .iter()
                .any(|(name, member)| command.is_for(name, &member.details.labels))
        })
    }

    /// Like [`LatticeView::get`], for a response in JSON.
    pub async fn ask<T: DeserializeOwned>(&self, host: &HostName, request: &ApiRequest<T>) -> Option<T> {
        serde_json::from_slice(&self.get(host, &request.uri).await?).ok()
    }

    /// Like [`LatticeView::post`], for a request and a response in JSON.
    ///
    /// # Errors
    /// [`PeerError`]
    pub async fn tell<T: DeserializeOwned>(
        &self,
        host: &HostName,
        request: &ApiRequest<T>,
    ) -> Result<T, PeerError> {
        let answer = self.post(host, &request.uri, request.body.clone()).await?;
        serde_json::from_slice(&answer).map_err(PeerError::exchange)
    }

    /// Fetches another host's diagnostics, and computes the clock skew that the request's duration cannot explain.
    pub async fn facts_of(&self, host: &str) -> Option<HostFacts> {
        let before = Timestamp::now().as_millisecond();
        let mut answer: Diagnostics = self
            .ask(
                &host.parse().ok()?,
                &ops::GET_DIAGNOSTICS.query(&DiagnosticsQuery { local: true }),
            )
            .await?;
        let facts = answer.hosts.pop()?;
        let nearest = facts.time_ms.max(before).min(Timestamp::now().as_millisecond());
        Some(HostFacts {
            clock_skew_ms: facts.time_ms.saturating_sub(nearest),
            ..facts
        })
    }
}

/// The region and zone that labels give.
pub fn locality_of(labels: &BTreeMap<String, String>) -> Locality {
    let label = |name: &str| labels.get(name).cloned().unwrap_or_else(|| "default".to_owned());
    Locality {
        region: label("region"),
        zone: label("zone"),
    }
}
