//! Gives the certificates in a host's own records to its listener, and reports the conditions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio::time::timeout;
use weft_compose::https::{IssuedCertificate, SealedKey, obstacle};
use weft_compose::key;
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::desired::Desired;
use weft_ingress::https::{AutomaticNames, Challenges};
use weft_ingress::tls::AutomaticCertificate;
use weft_os::clock::seconds_now;

use crate::error::{Error, Result};
use crate::{AutomaticHttps, chain, plan};

/// How often the host looks for changes outside the records: the leader, the other hosts and the root keys.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The certificates that the host has opened, by name.
pub(crate) type Served = HashMap<String, OpenedCertificate>;

pub(crate) struct OpenedCertificate {
    sealed: SealedKey,
    certificate: AutomaticCertificate,
}

impl AutomaticHttps {
    /// Keeps the listener current until the reconciler ends.
    pub async fn serve(self: Arc<Self>) {
        let mut progress = self.leader.progress.clone();
        loop {
            let host = self.clone();
            // Opening many keys takes time, and may read the file of root keys.
            let _ = tokio::task::spawn_blocking(move || host.refresh()).await;

            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, progress.changed()).await {
                return;
            }
        }
    }

    /// Brings the listener and the conditions up to the records that the host has applied.
    pub fn refresh(&self) {
        // The lock comes first, so that an older state cannot replace a newer one.
        let mut served = self.served.lock();
        let desired = self.applied();
        let routes = desired.https.iter().flat_map(|_| desired.all_routes());
        let names = BTreeSet::from_iter(routes.filter_map(|route| route.host.as_deref()));

        let automatic = plan::enabled(&desired).map(|https| AutomaticNames {
            thumbprint: https.thumbprint.clone(),
            challenges: self.challenges(&desired, &names),
            redirects_http: https.redirects_http,
        });
        self.rules.automatic.store(automatic.map(Arc::new));

        let mut conditions = self.serve_certificates(&mut served, &desired, &names);
        if plan::enabled(&desired).is_some() && self.leader.leads() {
            conditions.extend(self.plan(&desired).conditions());
        }
        self.report_conditions(conditions);
    }

    fn challenges(&self, desired: &Desired, names: &BTreeSet<&str>) -> HashMap<String, Challenges> {
        let listeners = Vec::from_iter(self.tls_names().into_values().flatten());
        let of_name = |name: &str| {
            if !listeners.is_empty() && !listeners.iter().any(|in_files| plan::covers(in_files, name)) {
                return Challenges::All;
            }
            let order = desired
                .certificates
                .get(name)
                .and_then(|record| record.attempts.order.as_ref());
            Challenges::OnlyOwn(order.and_then(|order| order.token.clone()))
        };

        let eligible = names.iter().filter(|name| obstacle(name).is_none());
        eligible.map(|name| ((*name).to_owned(), of_name(name))).collect()
    }

    /// Returns a condition for each certificate that cannot be opened. Its predecessor stays in use.
    fn serve_certificates(
        &self,
        served: &mut Served,
        desired: &Desired,
        names: &BTreeSet<&str>,
    ) -> Vec<Condition> {
        let Some(listener) = self.rules.certificates() else {
            return Vec::new();
        };
        let issued_for = |name: &str| {
            let issued = desired.certificates.get(name)?.issued.as_ref()?;
            (plan::enabled(desired).is_some() || seconds_now() < issued.not_after).then_some(issued)
        };
        served.retain(|name, _| names.contains(name.as_str()) && issued_for(name).is_some());

        let mut conditions = Vec::new();
        for &name in names {
            let is_new = |issued: &&IssuedCertificate| {
                served.get(name).is_none_or(|opened| opened.sealed != issued.key)
            };
            match issued_for(name)
                .filter(is_new)
                .map(|issued| self.open(name, issued))
            {
                Some(Ok(opened)) => drop(served.insert(name.to_owned(), opened)),
                Some(Err(error)) => conditions.push(Condition::of_object(
                    ConditionKind::Certificate,
                    name,
                    error.to_string(),
                )),
                None => {}
            }
        }

        listener.set_automatic(
            served
                .iter()
                .map(|(name, opened)| (name.clone(), opened.certificate.clone()))
                .collect(),
        );
        conditions
    }

    fn open(&self, name: &str, issued: &IssuedCertificate) -> Result<OpenedCertificate> {
        let key = self.keys.open(&key::certificate(name), &issued.key)?;
        let expires = UNIX_EPOCH.checked_add(Duration::from_secs(issued.not_after));

        Ok(OpenedCertificate {
            sealed: issued.key.clone(),
            certificate: AutomaticCertificate {
                key: Arc::new(chain::with_key(&issued.chain, key)?),
                expires: expires.ok_or_else(|| Error::certificate("its expiry is out of range"))?,
            },
        })
    }

    fn report_conditions(&self, mut conditions: Vec<Condition>) {
        let reported = self.leader.progress.borrow().reported.clone();
        let known = &mut reported.lock().of_certificates;

        let began: HashMap<_, _> = known.iter().map(|old| (&old.subject, old.since)).collect();
        for condition in conditions.iter_mut().filter(|condition| condition.since == 0) {
            condition.since = began.get(&condition.subject).copied().unwrap_or_else(seconds_now);
        }
        *known = conditions;
    }
}
