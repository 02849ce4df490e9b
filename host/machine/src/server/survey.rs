//! Asks all servers for their state, and adopts the newest roster among them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use weft_authority::nats_conf::Server;

use super::ServerState;
use crate::authority::{Signed, pin_of};
use crate::error::{Error, Result};
use crate::nats::system::Replicas;
use crate::port::{Client, Request};
use crate::roster::Stage;

/// How long a server may take for its report, which includes a roll call.
const REPORT_TIME_MAX: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A server's report about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The server's roster, if the asking server has another one.
    pub(super) roster: Option<Signed>,
    /// The version of the roster that its NATS server has applied. It is 0 while that server is down.
    pub(super) applied: u64,
    pub(super) fault: Option<String>,
    pub(super) leads: bool,
    /// The names of the NATS servers that its own NATS server exchanges messages with.
    pub(super) hears: BTreeSet<String>,
    /// The JetStream cluster in which its NATS server runs.
    pub(super) cluster: Option<u32>,
    pub(super) replicas: Option<Replicas>,
    pub(super) available_bytes: u64,
    /// The last commit in its control store. A server that is too old omits it, and its report must still name its version.
    #[serde(default)]
    pub(super) commit: u64,
}

impl ServerState {
    /// This server's report. `known` is the signature of the asking server's roster.
    pub(super) async fn report(&self, known: Option<&str>) -> Report {
        let nats = self.nats.borrow().clone();
        let is_wanted = |signed: &&Signed| known.is_some_and(|known| known != signed.signature);
        let mut report = Report {
            roster: Some(&self.trusted.borrow().signed).filter(is_wanted).cloned(),
            applied: nats.applied,
            fault: nats.fault,
            leads: self
                .host
                .get()
                .is_some_and(|host| host.mesh.controllers().leads()),
            cluster: nats.cluster,
            available_bytes: self.disk().available,
            commit: self
                .host
                .get()
                .and_then(|host| host.mesh.controllers().store())
                .map_or(0, |store| store.index().0),
            ..Report::default()
        };

        if let Some(system) = nats.system {
            let names = self
                .roster()
                .servers()
                .map(|(.., nats)| nats.name.clone())
                .collect();
            let (hears, replicas) = tokio::join!(system.roll_call(&names), system.replicas());
            report.hears = hears;
            report.replicas = replicas.ok().filter(|_| nats.cluster.is_some());
        }
        report
    }

    /// The reports of all servers that answer, including this one.
    pub(super) async fn survey(&self) -> BTreeMap<String, Report> {
        let roster = self.roster();
        let others = roster.servers().filter(|(name, ..)| **name != self.name);
        let asked = Vec::from_iter(others.map(|(name, _, nats)| self.report_of(name, &nats.address)));
        let (own, others) = tokio::join!(self.report(None), join_all(asked));

        let mut reports = BTreeMap::from_iter(others.into_iter().flatten());
        reports.insert(self.name.clone(), own);
        self.waits.lock().reported_leader = reports
            .iter()
            .find(|(_, report)| report.leads)
            .map(|(name, _)| name.clone());
        reports
    }

    async fn report_of(&self, name: &str, address: &Server) -> Option<(String, Report)> {
        let mut report = match timeout(REPORT_TIME_MAX, self.ask_for_report(address))
            .await
            .ok()?
        {
            Err(Error::Evicted | Error::Forgotten) => {
                self.evicted.cancel();
                return None;
            }
            reply => reply.ok()?,
        };

        if let Some(Err(error)) = report.roster.take().map(|signed| self.adopt(signed)) {
            tracing::warn!(%error, from = name, "failed to adopt the roster of another server");
        }
        Some((name.to_owned(), report))
    }

    async fn ask_for_report(&self, address: &Server) -> Result<Report> {
        let client = Client {
            key: self.folder.keys()?.pair()?,
            authority: pin_of(&self.authority.ca)?,
            servers: Vec::new(),
            version: self.roster().version,
        };

        let roster = self.trusted.borrow().signed.signature.clone();
        client.ask_server(address, &Request::Report { roster }).await
    }

    /// Fetches the revocations that this server has missed, and returns the names of the NATS servers that run. `known` may be newer
    /// than the roster, because a repeated join updates it.
    pub(crate) async fn catch_up_before_start(&self, known: &BTreeMap<String, Server>) -> BTreeSet<String> {
        let roster = self.roster();
        let unlisted = known
            .iter()
            .filter(|(_, address)| roster.servers().all(|(.., nats)| nats.address != **address));
        join_all(Vec::from_iter(
            unlisted.map(|(name, address)| self.report_of(name, address)),
        ))
        .await;

        let reports = self.survey().await;
        let runs = |name: &String| reports.get(name).is_some_and(|report| report.applied > 0);
        let running = roster
            .servers()
            .filter(|(name, member, _)| member.stage == Stage::Active && runs(name));
        running.map(|(.., nats)| nats.name.clone()).collect()
    }

    /// Waits until this machine's NATS server exchanges messages with the `others`. The caller limits the time.
    pub(crate) async fn wait_for_routes(&self, others: &BTreeSet<String>) {
        loop {
            let system = self.nats.borrow().system.clone();
            if let Some(system) = system
                && system.roll_call(others).await == *others
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
