//! Decides which further evidence explains what the overview has shown. A healthy lattice needs none.

use std::collections::BTreeMap;

use super::{Evidence, app_of, calls, distinct, rejections, releases, servers, slowness};

/// The most objects of one sort that are examined.
const EXAMINED_MAX: usize = 10;

/// The evidence to read after the overview.
#[derive(Debug, Clone, Default)]
pub struct Inquiry {
    /// The actors whose history tells when their failures began.
    pub failing_actors: Vec<String>,
    /// The actors that may have trouble on only one host.
    pub actors_by_host: Vec<String>,
    /// The providers whose latest error is needed.
    pub failing_providers: Vec<String>,
    /// Whether the failed requests to servers are needed.
    pub needs_failed_requests: bool,
    /// Whether the rejected requests to servers are needed too.
    pub needs_rejected_requests: bool,
    /// The recently deployed apps that show some trouble, each with the start of the sample that contains its deploy.
    pub deploys: BTreeMap<String, u64>,
    /// Whether some figure is a problem unless it is usual.
    pub needs_usual: bool,
    /// The host whose calls may be slower than those of the others.
    pub slowest_host: Option<String>,
}

impl Inquiry {
    /// The inquiry that follows from an overview.
    pub fn of(evidence: &Evidence) -> Self {
        let failing_actors = Vec::from_iter(calls::failing_actors(evidence).take(EXAMINED_MAX));
        let needs_rejected_requests =
            !failing_actors.is_empty() && servers::troubled(evidence).next().is_some();
        let senders = servers::troubled(evidence).filter(|_| needs_rejected_requests);
        let senders = senders.take(EXAMINED_MAX).map(|server| server.name.clone());
        let slowest_host = slowness::slowest_host(evidence).map(|host| host.name.clone());

        let suspects = failing_actors
            .iter()
            .map(|actor| app_of(actor))
            .chain(releases::suspects(evidence));
        let mut deploys = BTreeMap::new();
        for app in suspects {
            if deploys.len() < EXAMINED_MAX {
                deploys.extend(releases::recent_sample(evidence, app).map(|start| (app.to_owned(), start)));
            }
        }

        Self {
            actors_by_host: distinct(
                failing_actors
                    .iter()
                    .cloned()
                    .chain(senders)
                    .filter(|_| evidence.windows[0].hosts.len() > 1),
            ),
            failing_providers: calls::failing_providers(evidence)
                .into_keys()
                .take(EXAMINED_MAX)
                .map(str::to_owned)
                .collect(),
            needs_failed_requests: servers::troubled(evidence).any(servers::is_failing),
            needs_usual: slowness::slow_servers(evidence).next().is_some()
                || rejections::rejecting_routes(evidence).next().is_some(),
            needs_rejected_requests,
            failing_actors,
            deploys,
            slowest_host,
        }
    }
}
