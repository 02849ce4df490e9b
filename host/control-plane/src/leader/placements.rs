//! Runs the planner when actors or hosts have changed, and writes its choices app by app.

use std::collections::{BTreeMap, HashSet};

use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use weft_compose::deploy::Change;
use weft_compose::placement::planner::{self, Host, HostState};
use weft_compose::{AppName, HostName, key};
use weft_lattice::control::{Index, OPS_MAX, TRANSACTION_LEN_MAX};

use super::hosts::HostTracker;
use super::{AT_ONCE, Leader, POLL_INTERVAL, logged};
use crate::deploy::DeployError;
use crate::deploy::placements::plan_record;
use crate::desired::Desired;
use crate::events::BY_LATTICE;
use crate::view::homes::Homes;
use crate::view::planning::{actors_to_plan, hosts_to_plan};

impl Leader {
    pub(super) async fn place_actors(&self) {
        let Some(mesh) = &self.mesh else { return };
        let mut tracker = HostTracker::default();
        let mut planned_for = None;

        loop {
            sleep(POLL_INTERVAL).await;
            // An empty store has to stay empty: it may be waiting for the records of others.
            let applied = self.wait_for(|desired| desired.index > Index(0)).await;
            let Some(serving) = mesh.serving_hosts() else {
                continue;
            };

            tracker.observe(&serving, &mesh.members(), &applied);
            let only_add = tracker.is_mass_failure();
            let inputs = Some((applied.index, hosts_to_plan(&serving, &applied), only_add));
            if !self.leads() || inputs == planned_for && tracker.changes(&applied).is_empty() {
                continue;
            }

            let Some(desired) = logged(
                "read the desired state for \
                placing actors",
                self.deployer.desired().await,
            ) else {
                continue;
            };

            for (host, change) in tracker.changes(&desired) {
                if logged(
                    "record a change in a host's availability",
                    self.write_unchanged(None, change, desired.index).await,
                ) == Some(true)
                {
                    tracker.recorded(&host);
                }
            }

            let changes = changes(
                &desired,
                mesh.homes(),
                &hosts_to_plan(&serving, &desired),
                only_add,
            );
            let written = stream::iter(changes)
                .map(|(app, change)| self.write_unchanged(Some(app), change, desired.index));
            let written: Vec<_> = written.buffer_unordered(AT_ONCE).collect().await;

            let results = Vec::from_iter(written.into_iter().map(|written| logged("place actors", written)));
            let is_done = results.iter().all(|result| *result == Some(true));
            planned_for = inputs.filter(|_| is_done);
        }
    }

    /// Writes a change, unless its keys or its app were written after `read_at`. Returns whether it did.
    async fn write_unchanged(
        &self,
        app: Option<AppName>,
        mut change: Change,
        read_at: Index,
    ) -> Result<bool, DeployError> {
        let keys = change
            .puts
            .iter()
            .map(|(key, _)| key)
            .chain(&change.deletes)
            .cloned();
        let keys: Vec<_> = keys.chain(app.as_ref().map(key::app)).collect();
        for key in keys {
            let modified = self
                .deployer
                .control()
                .get(&key)
                .await?
                .map(|entry| entry.modified.0);
            if modified > Some(read_at.0) {
                return Ok(false);
            }
            change.expects.push((key, modified));
        }
        self.deployer.commit(&change, app.as_ref(), BY_LATTICE).await?;
        for line in &change.summary.0 {
            tracing::info!(app = app.as_ref().map(AppName::as_str), "{line}");
        }
        Ok(true)
    }
}

/// The transactions that bring the plans up to date. Each is valid without the others.
fn changes(
    desired: &Desired,
    homes: Homes<'_>,
    hosts: &BTreeMap<HostName, Host>,
    only_add: bool,
) -> Vec<(AppName, Change)> {
    let wanted = actors_to_plan(desired, homes);
    let mut changes = Vec::new();
    for choice in planner::plan(hosts, &wanted, only_add) {
        let before = desired
            .plans
            .get(&choice.actor)
            .into_iter()
            .flat_map(|plan| &plan.hosts);
        let reasons = before.filter_map(|name| match hosts.get(name) {
            None => Some(format!("{name} is gone")),
            Some(_) if choice.hosts.contains(name) => None,
            Some(host) if host.state == HostState::Drained => Some(match desired.cordons.get(name) {
                Some(cordon) if cordon.drain => format!("{name} is drained"),
                _ => format!("{name} is stopping"),
            }),
            Some(_) => Some(format!("other hosts fit better than {name}")),
        });
        let reasons: Vec<_> = reasons.collect();

        let change = with_room(&mut changes, choice.actor.app_name());
        let (key, record, mut line) = plan_record(choice);
        line.details.extend(reasons);
        change.puts.push((key, record));
        change.summary.0.push(line);
    }

    let wanted: HashSet<_> = wanted.iter().map(|wanted| wanted.actor).collect();
    for actor in desired.plans.keys().filter(|actor| !wanted.contains(actor)) {
        with_room(&mut changes, actor.app_name())
            .deletes
            .push(key::plan(actor));
    }

    changes
}

/// Returns the last change if it belongs to `app` and has room for another record. Otherwise, appends a new change.
fn with_room(changes: &mut Vec<(AppName, Change)>, app: AppName) -> &mut Change {
    let has_room = changes.last().is_some_and(|(last, change)| {
        let len: usize = change.puts.iter().map(|(_, value)| value.len()).sum();
        *last == app
            && change.puts.len() + change.deletes.len() < OPS_MAX / 2
            && len < TRANSACTION_LEN_MAX / 2
    });
    if !has_room {
        changes.push((app, Change::default()));
    }
    let last = changes.len() - 1;
    &mut changes[last].1
}
