//! Automatic HTTPS: obtains a certificate for each host name of a route, and gives it to every host's listener.
//!
//! All state is in the records of [`weft_compose::https`]. `plan` derives from them what each name needs. The leader
//! carries that out (`duty`, `order`), and every host serves the result from its own copy of the records (`serving`).
//!
//! **Invariant:** an order is finalized only after its URL and its key were stored, and it is given up only when the
//! authority has declared it invalid or unknown. A crash or a second leader therefore continues the same order.

mod acme;
mod chain;
mod duty;
mod error;
mod keys;
mod order;
mod plan;
mod probe;
mod records;
mod renewal;
mod serving;
mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_api::Certificates;
use weft_control_plane::desired::Desired;
use weft_control_plane::leader::Leader;
use weft_control_plane::secret::Vault;
use weft_http::HttpClient;
use weft_ingress::https::HttpsRules;
use weft_observability::metrics::Readings;
use weft_observability::metrics::catalog::TLS_ORDERS;
use weft_os::clock::seconds_now;

pub use self::error::Error;
use self::keys::Keys;
use self::plan::{Plan, Surroundings};

/// The automatic HTTPS of one host.
pub struct AutomaticHttps {
    leader: Leader,
    keys: Keys,
    http: HttpClient,
    rules: Arc<HttpsRules>,
    served: Mutex<serving::Served>,
    /// The number of this host's attempts, by outcome.
    outcomes: Mutex<BTreeMap<&'static str, u64>>,
}

impl AutomaticHttps {
    /// Creates the state. The host then runs [`Self::serve`], and a controller also [`Self::lead`].
    pub fn new(leader: Leader, vault: Arc<Vault>, rules: Arc<HttpsRules>) -> Arc<Self> {
        Arc::new(Self {
            leader,
            keys: Keys(vault),
            http: HttpClient::new(Vec::new()),
            rules,
            served: Mutex::default(),
            outcomes: Mutex::new(["ok", "limited", "failed"].map(|outcome| (outcome, 0)).into()),
        })
    }

    /// Lists the names of one namespace, or of all.
    pub fn list(&self, namespace: Option<&str>) -> Certificates {
        let desired = self.applied();
        let plan = self.plan(&desired);
        let enabled = plan::enabled(&desired);

        let mut list = Certificates {
            enabled: enabled.is_some(),
            redirect_http: enabled.is_some_and(|https| https.redirects_http),
            certificates: plan
                .names
                .iter()
                .filter_map(|name| name.describe(namespace))
                .collect(),
            ..Certificates::default()
        };
        if namespace.is_none() {
            let without_listener = self.tls_names().into_iter().filter(|(_, names)| names.is_none());
            list.hosts_without_https = without_listener.map(|(host, _)| host).collect();
            list.directory = desired.https.as_ref().map(|https| https.directory.clone());
        }
        list
    }

    /// Adds this host's metrics.
    pub fn report(&self, readings: &mut Readings) {
        if self.applied().https.is_some() {
            readings.add_each(&TLS_ORDERS, self.outcomes.lock().clone());
        }
    }

    fn applied(&self) -> Arc<Desired> {
        self.leader.progress.borrow().desired.clone()
    }

    fn plan(&self, desired: &Desired) -> Plan {
        let surroundings = Surroundings {
            now: seconds_now(),
            lattice: self.leader.lattice.id(),
            listeners: self.tls_names().into_values().flatten().collect(),
        };
        Plan::of(desired, &surroundings)
    }

    /// The names that each host has from `--tls`, or `None` for a host that does not listen for HTTPS.
    fn tls_names(&self) -> BTreeMap<String, Option<Vec<String>>> {
        let members = self
            .leader
            .mesh
            .as_ref()
            .map(|mesh| mesh.members())
            .unwrap_or_default();
        let hosts = members.iter().filter(|member| !member.details.http.is_empty());
        let own = self.rules.certificates().map(|all| all.names_in_files());

        hosts
            .map(|member| (member.host.name.clone(), member.details.tls_names.clone()))
            .chain([(self.leader.host.clone(), own)])
            .collect()
    }
}
