//! Derives from the records what each host name needs. This module performs no input or output.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_api::{Certificate, CertificateState};
use weft_compose::AppName;
use weft_compose::https::{CertificateRecord, HttpsRecord, obstacle};
use weft_compose::policy::routes::{self, RouteScope};
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::desired::Desired;
use weft_control_plane::policy;

pub(crate) const HOUR_S: u64 = 3_600;
pub(crate) const DAY_S: u64 = 24 * HOUR_S;
pub(crate) const WEEK_S: u64 = 7 * DAY_S;

/// The new names of a namespace in one week. Let's Encrypt issues 50 certificates weekly for a registered domain.
const NEW_NAMES_MAX: usize = 10;

/// The facts besides the records on which a plan depends.
pub(crate) struct Surroundings {
    pub(crate) now: u64,
    /// The id of this lattice, once the host knows it.
    pub(crate) lattice: Option<String>,
    /// For each host that listens for HTTPS, the names that it has from `--tls`.
    pub(crate) listeners: Vec<Vec<String>>,
}

/// Whether one of the names and wildcards `in_files` fits `name`.
pub(crate) fn covers(in_files: &[String], name: &str) -> bool {
    let parent = name.split_once('.').map(|(_, parent)| parent);
    in_files
        .iter()
        .any(|own| own == name || parent.is_some() && own.strip_prefix("*.") == parent)
}

impl Surroundings {
    fn has_files_for(&self, name: &str) -> bool {
        !self.listeners.is_empty() && self.listeners.iter().all(|in_files| covers(in_files, name))
    }

    /// Why the lattice orders nothing, although automatic HTTPS is enabled.
    fn hindrance(&self, https: &HttpsRecord) -> Option<String> {
        if self.lattice.is_some() && self.lattice != https.lattice {
            return Some("this lattice was imported or copied, so it orders and renews no certificates: if it has replaced the \
                 original, run `weft https enable`, and otherwise `weft https disable`".to_owned());
        }

        let no_listener = || "no host listens for HTTPS: start the hosts with --https 0.0.0.0:443".to_owned();
        self.listeners.is_empty().then(no_listener)
    }
}

/// The leader's next task for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    Order,
    AskForRenewalTime,
}

/// The right of a namespace to a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    /// Whether the policy names exactly this host, so that the name does not count against the allowance.
    pub(crate) is_exact: bool,
    pub(crate) namespace: String,
}

/// A host name of a route.
#[derive(Debug, Clone)]
pub(crate) struct NamePlan {
    pub(crate) name: String,
    apps: BTreeSet<AppName>,
    /// The strongest claim, if a policy allows one of the routes.
    pub(crate) claim: Option<Claim>,
    pub(crate) record: Option<Arc<CertificateRecord>>,
    state: CertificateState,
    note: Option<String>,
    next_order: Option<u64>,
    pub(crate) task: Option<Task>,
}

pub(crate) struct Plan {
    pub(crate) names: Vec<NamePlan>,
    /// Why the lattice orders nothing.
    hindrance: Option<String>,
}

/// The settings, if automatic HTTPS is enabled.
pub(crate) fn enabled(desired: &Desired) -> Option<&Arc<HttpsRecord>> {
    desired.https.as_ref().filter(|https| https.lattice.is_some())
}

impl Plan {
    pub(crate) fn of(desired: &Desired, around: &Surroundings) -> Self {
        let https = enabled(desired);
        let hindrance = https.and_then(|https| around.hindrance(https));
        let mut names = names_of_routes(desired);
        let mut allowance = Allowance::of(desired, &names, around.now);

        for plan in names.values_mut() {
            if around.has_files_for(&plan.name) {
                plan.state = CertificateState::File;
            } else if let Some(obstacle) = obstacle(&plan.name) {
                plan.state = CertificateState::Ineligible;
                plan.note = Some(obstacle.to_owned());
            } else if let Some(https) = https {
                plan.state = CertificateState::Blocked;
                plan.note = hindrance.clone().or_else(|| allowance.refusal(plan));
                if plan.note.is_none() {
                    plan.schedule(https, around);
                }
            }
        }

        Self {
            names: names.into_values().collect(),
            hindrance,
        }
    }

    pub(crate) fn conditions(&self) -> Vec<Condition> {
        if let Some(reason) = &self.hindrance {
            return vec![Condition::of_host(ConditionKind::Https, reason.clone())];
        }

        let faulty = self
            .names
            .iter()
            .filter(|plan| matches!(plan.state, CertificateState::Blocked | CertificateState::Failing));
        faulty
            .map(|plan| Condition {
                app: plan.apps.first().cloned(),
                since: plan.record.as_ref().map_or(0, |record| record.attempts.first_at),
                attempts: plan.record.as_ref().map(|record| record.attempts.count.into()),
                ..Condition::of_object(
                    ConditionKind::Certificate,
                    &plan.name,
                    plan.note.clone().unwrap_or_default(),
                )
            })
            .collect()
    }

    /// Whether the record of `name` holds nothing that a later deploy or the allowance could need.
    pub(crate) fn is_obsolete(&self, name: &str, record: &CertificateRecord, now: u64) -> bool {
        let expires = record.issued.as_ref().map_or(0, |issued| issued.not_after);
        let is_routed = self.names.binary_search_by_key(&name, |plan| &plan.name).is_ok();

        !is_routed && expires.max(record.attempts.retry_at).saturating_add(WEEK_S) < now
    }
}

fn names_of_routes(desired: &Desired) -> BTreeMap<&str, NamePlan> {
    let mut names = BTreeMap::new();
    let mut policies = BTreeMap::new();

    for route in desired.all_routes() {
        let Some(name) = route.host.as_deref() else {
            continue;
        };
        let plan = names.entry(name).or_insert_with(|| NamePlan {
            name: name.to_owned(),
            apps: BTreeSet::new(),
            claim: None,
            record: desired.certificates.get(name).cloned(),
            state: CertificateState::Off,
            note: None,
            next_order: None,
            task: None,
        });
        plan.apps.insert(route.app.clone());

        let namespace = route.app.namespace();
        let policy = policies
            .entry(namespace)
            .or_insert_with(|| policy::of(desired, namespace));
        let claim = routes::check(policy, &RouteScope::of(route), &[])
            .ok()
            .map(|()| Claim {
                is_exact: routes::granted(policy).any(|scope| scope.host() == Some(name)),
                namespace: namespace.to_owned(),
            });
        plan.claim = plan.claim.take().max(claim);
    }
    names
}

impl NamePlan {
    /// Sets the state and the task of a name that may be ordered.
    fn schedule(&mut self, https: &HttpsRecord, around: &Surroundings) {
        let record = self.record.clone().unwrap_or_default();
        // A certificate of an earlier authority is served until the present one has replaced it.
        let issued = record
            .issued
            .as_ref()
            .filter(|issued| issued.thumbprint == https.thumbprint);
        let attempts = Some(&record.attempts).filter(|attempts| attempts.thumbprint == https.thumbprint);
        let renew_at = issued.map_or(0, |issued| issued.renew_at);
        let next_order = renew_at.max(attempts.map_or(0, |attempts| attempts.retry_at));

        let has_expired = record
            .issued
            .as_ref()
            .is_some_and(|issued| issued.not_after < around.now);
        let expiry = if has_expired {
            "the certificate has expired; "
        } else {
            ""
        };
        self.note = attempts.and_then(|attempts| Some(format!("{expiry}{}", attempts.failure.as_ref()?)));
        self.next_order = Some(
            next_order
                .max(around.now)
                .max(crate::order::needs_probe_until(&record.attempts, https)),
        );
        self.state = if self.note.is_some() {
            CertificateState::Failing
        } else if around.now < renew_at {
            CertificateState::Valid
        } else if record.issued.is_some() {
            CertificateState::Renewing
        } else {
            CertificateState::Ordering
        };

        // A host that does not know its lattice yet may turn out to be a copy.
        if around.lattice.is_none() {
            return;
        }
        if next_order <= around.now {
            self.task = Some(Task::Order);
        } else if self.state == CertificateState::Valid
            && issued.is_some_and(|issued| issued.ask_at <= around.now)
        {
            self.task = Some(Task::AskForRenewalTime);
        }
    }

    /// Describes the name, unless the client belongs to a namespace that does not use it.
    pub(crate) fn describe(&self, namespace: Option<&str>) -> Option<Certificate> {
        let apps = self
            .apps
            .iter()
            .filter(|app| namespace.is_none_or(|own| app.namespace() == own));
        let apps = Vec::from_iter(apps.map(ToString::to_string));
        let record = self
            .record
            .as_ref()
            .filter(|_| self.state != CertificateState::File);

        (!apps.is_empty()).then(|| Certificate {
            name: self.name.clone(),
            apps,
            state: self.state,
            expires: record.and_then(|record| Some(record.issued.as_ref()?.not_after)),
            next_order: self.next_order,
            attempts: record.map_or(0, |record| record.attempts.count),
            note: self.note.clone(),
        })
    }
}

/// The number of new names that each namespace has used.
struct Allowance(BTreeMap<String, usize>);

impl Allowance {
    /// A name counts for a week, and for as long as its first order keeps being attempted.
    fn of(desired: &Desired, routed: &BTreeMap<&str, NamePlan>, now: u64) -> Self {
        let mut used = BTreeMap::new();
        for (name, record) in &desired.certificates {
            let is_exact = routed
                .get(name.as_str())
                .and_then(|plan| plan.claim.as_ref())
                .is_some_and(|claim| claim.is_exact);
            let is_new = record.issued.is_none() || now < record.charged_at.saturating_add(WEEK_S);

            if let Some(namespace) = record.charged_to.clone().filter(|_| is_new && !is_exact) {
                *used.entry(namespace).or_default() += 1;
            }
        }
        Self(used)
    }

    /// Charges a new name to its namespace, or returns why the name may not be ordered.
    fn refusal(&mut self, plan: &NamePlan) -> Option<String> {
        let remedy = |namespace: &str| {
            format!(
                "an admin can allow this name with `weft policy allow {namespace} route {}`",
                plan.name
            )
        };
        let Some(Claim { namespace, is_exact }) = &plan.claim else {
            let namespace = plan.apps.first().map_or("", AppName::namespace);
            return Some(format!(
                "the policy of the namespace {namespace} does not allow the route: {}",
                remedy(namespace)
            ));
        };
        if *is_exact || plan.record.is_some() {
            return None;
        }

        let used = self.0.entry(namespace.clone()).or_default();
        *used += 1;
        (*used > NEW_NAMES_MAX).then(|| {
            format!(
                "the namespace {namespace} has used its {NEW_NAMES_MAX} new names of this week: wait, or {}",
                remedy(namespace)
            )
        })
    }
}
