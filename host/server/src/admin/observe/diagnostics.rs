//! `GET /v1/diagnostics`: checks the environment of all hosts, and says what to change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use axum::Json;
use axum::extract::{Query, State};
use futures::{StreamExt as _, stream};
use weft_api::{Diagnostics, DiagnosticsQuery, Finding, HostFacts};

use crate::admin::Admin;
use crate::admin::transport::other_hosts;
use crate::admin::transport::problem::Checked;
use crate::monitoring::findings::{Found, check, check_traffic};

/// Hosts that are asked at once.
const HOSTS_AT_ONCE: usize = 32;

pub(crate) async fn read(
    State(admin): State<Admin>,
    Checked(Query(query)): Checked<Query<DiagnosticsQuery>>,
) -> Json<Diagnostics> {
    let mut hosts = vec![admin.services.monitoring.facts()];
    let mut found = BTreeMap::<Found, Vec<String>>::new();
    if let Some(mesh) = admin.status.mesh.as_ref().filter(|_| !query.local) {
        let mut others: BTreeSet<_> = mesh
            .members()
            .iter()
            .map(|member| member.host.name.clone())
            .collect();
        others.remove(mesh.name.as_str());

        let asked =
            stream::iter(others).map(|host| async move { mesh.view().facts_of(&host).await.ok_or(host) });
        let began = Instant::now();
        let mut silent = Vec::new();
        for answer in asked.buffered(HOSTS_AT_ONCE).collect::<Vec<_>>().await {
            match answer {
                Ok(facts) => hosts.push(facts),
                Err(host) => silent.push(host),
            }
        }

        for host in other_hosts::without_stopping(mesh, silent, began).await {
            let unchecked = (
                "host",
                "not checked, because the host did not respond".to_owned(),
                "check the host's process and its connection to NATS",
            );
            found.entry(unchecked).or_default().push(host);
        }

        let builds = Some(mesh.monitor().builds()).filter(|builds| builds.len() > 1);
        for ((level, version), names) in builds.into_iter().flatten() {
            let problem = format!("builds are mixed: these hosts run {version} with feature level {level}");
            found.insert(
                (
                    "builds",
                    problem,
                    "finish the upgrade, because new features stay disabled until all hosts support them",
                ),
                names,
            );
        }
    }

    hosts.sort_by(|a, b| a.host.cmp(&b.host));
    let regions = serving_regions(&admin);
    for facts in &hosts {
        let region = regions.get(&facts.host);
        let is_neighbour = |other: &&HostFacts| region.is_some() && regions.get(&other.host) == region;
        let idleness = check_traffic(facts, hosts.iter().filter(is_neighbour));

        for finding in check(facts, &admin.status.host_id).into_iter().chain(idleness) {
            found.entry(finding).or_default().push(facts.host.clone());
        }
    }

    let findings = found
        .into_iter()
        .map(|((check, problem, remedy), hosts)| Finding {
            check: check.to_owned(),
            hosts,
            problem,
            remedy: remedy.to_owned(),
        });
    Json(Diagnostics {
        hosts,
        findings: findings.collect(),
    })
}

/// The region of each host that is not cordoned.
fn serving_regions(admin: &Admin) -> BTreeMap<String, String> {
    let desired = admin.services.deployer.progress().desired;
    let cordoned = BTreeSet::from_iter(desired.cordons.keys().map(|host| host.as_str()));
    let members = admin
        .status
        .mesh
        .as_ref()
        .map(|mesh| mesh.members())
        .unwrap_or_default();

    let serving = members
        .iter()
        .filter(|member| !cordoned.contains(member.host.name.as_str()));
    serving
        .map(|member| (member.host.name.clone(), member.host.place.region.clone()))
        .collect()
}
