//! Changes of where actors run: placements by operators, the first plan of a deployed actor, and cordons of hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_compose::capability::is_single_host;
use weft_compose::deploy::{self, Change, CurrentApp};
use weft_compose::diff::{Line, Sign};
use weft_compose::encoding::{VERSION, decode, encode};
use weft_compose::placement::planner::{self, Choice, HostState};
use weft_compose::placement::{CordonRecord, PlanRecord};
use weft_compose::record::HomeLabelsRecord;
use weft_compose::{ActorName, FaultKind, HostName, Manifest, key};
use weft_lattice::control::{CommitError, ReadError};
use weft_lattice::envelope::Standing;
use weft_os::clock::seconds_now;

use super::regions::AppRegions;
use super::{Context, DeployError, Deployed, Deployer};
use crate::condition::ConditionKind;
use crate::desired::Desired;
use crate::view::LatticeView;
use crate::view::planning::{actors_to_plan, hosts_to_plan, wanted};

/// How long the command that places an actor waits until the host runs it. The component may come from another region.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Converts a choice of the planner into a key, an encoded record and a summary line.
pub(crate) fn plan_record(choice: Choice) -> (String, Vec<u8>, Line) {
    let Choice { actor, hosts, unmet } = choice;
    let names: Vec<_> = hosts.iter().map(HostName::as_str).collect();
    let names = if names.is_empty() {
        "no host".to_owned()
    } else {
        names.join(", ")
    };
    let line = Line {
        sign: Sign::Changed,
        what: format!("placement of {} on {names}", actor.name()),
        details: unmet.iter().cloned().collect(),
    };
    let record = PlanRecord {
        v: VERSION,
        hosts,
        unmet,
        at: seconds_now(),
    };
    (key::plan(&actor), encode(&record), line)
}

/// Adds the `hostLabels` of the providers in `manifest` to `change`, where they differ from the recorded labels.
pub(super) fn add_home_labels(manifest: &Manifest, desired: &Desired, change: &mut Change) {
    for provider in manifest
        .providers
        .values()
        .filter(|provider| is_single_host(&provider.backend.value))
    {
        let name = &provider.name.value;
        let labels = provider.home.labels.clone();
        if desired
            .home_labels
            .get(name)
            .map_or(labels.is_empty(), |record| record.labels == labels)
        {
            continue;
        }

        if change.summary.0.is_empty() {
            change.summary.push(
                Sign::Changed,
                format!("provider {}", name.name()),
                vec!["hostLabels".to_owned()],
            );
        }
        if labels.is_empty() {
            change.deletes.push(key::home_labels(name));
        } else {
            change.puts.push((
                key::home_labels(name),
                encode(&HomeLabelsRecord { v: VERSION, labels }),
            ));
        }
    }
}

impl Deployer {
    /// Places an actor on a host, or removes it from there if `placed` is false.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn place(
        &self,
        actor: &ActorName,
        host: &HostName,
        placed: bool,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let plan = |current: &CurrentApp, _: &deploy::Claims| {
            let change = if placed {
                deploy::place(current, actor, host, by)
            } else {
                deploy::unplace(current, actor, host)
            };
            change.map_err(DeployError::Refused)
        };
        let mut deployed = self.write(&actor.app_name(), by, plan).await?;
        let mut progress = self.context.progress.clone();
        let runs = progress.wait_for(|progress| !progress.pending_hosts.contains_key(actor));
        if tokio::time::timeout(PLACEMENT_TIMEOUT, runs).await.is_err() {
            let conditions = self.progress().all_conditions().into_iter();
            deployed.conditions.extend(
                conditions.filter(|condition| condition.concerns(ConditionKind::is_of_actor, actor.as_str())),
            );
        }
        Ok(deployed)
    }

    /// Stops the planner from choosing `host`. With `drain`, the planner also moves existing actors off the host.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn cordon(&self, host: &HostName, drain: bool, by: &str) -> Result<Deployed, DeployError> {
        match self.try_cordon(host, drain, by).await {
            // Another drain came first, which may rule out this one.
            Err(DeployError::Commit(CommitError::Conflict { .. })) => self.try_cordon(host, drain, by).await,
            result => result,
        }
    }

    async fn try_cordon(&self, host: &HostName, drain: bool, by: &str) -> Result<Deployed, DeployError> {
        let desired = knowing(&self.context, host).await?;
        let mut change = Change::default();
        let run = run_of(self.context.mesh(), host).filter(|_| drain);
        if drain {
            keep_majority(&self.context, host, &mut change).await?;
        }
        if desired
            .cordons
            .get(host)
            .is_none_or(|cordon| drain && (!cordon.drain || cordon.run != run))
        {
            change.puts.push((
                key::cordon(host),
                encode(&CordonRecord {
                    v: VERSION,
                    drain,
                    run,
                }),
            ));
            let what = if drain {
                "cordoned, to be drained"
            } else {
                "cordoned"
            };
            change
                .summary
                .push(Sign::Changed, format!("host {host}"), vec![what.to_owned()]);
        }
        self.write_once(&change, desired.index, by).await
    }

    /// Lets the planner choose a host again.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn uncordon(&self, host: &HostName, by: &str) -> Result<Deployed, DeployError> {
        let desired = knowing(&self.context, host).await?;
        let mut change = Change::default();
        if desired.cordons.contains_key(host) {
            change.deletes.push(key::cordon(host));
            change.summary.push(
                Sign::Changed,
                format!("host {host}"),
                vec!["uncordoned".to_owned()],
            );
        }
        let written = self.write_once(&change, desired.index, by).await?;
        // Omit the conditions, because the planner has not reacted to this change yet.
        Ok(Deployed {
            conditions: Vec::new(),
            ..written
        })
    }

    /// Forgets a host that is gone, and its cordon.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn forget_host(&self, host: &HostName, by: &str) -> Result<Deployed, DeployError> {
        let desired = knowing(&self.context, host).await?;
        if !desired.gone.contains_key(host) {
            return Err(DeployError::refused(format!(
                "{host} is not listed as gone in `weft get hosts`: drain and stop the host first"
            )));
        }
        let mut change = Change {
            deletes: vec![key::gone(host), key::cordon(host)],
            ..Change::default()
        };
        change
            .summary
            .push(Sign::Removed, format!("host {host}"), Vec::new());
        for provider in desired
            .providers
            .values()
            .filter(|provider| is_single_host(&provider.backend) && provider.host.as_ref() == Some(host))
        {
            change.warnings.push(format!(
                "the data of {0} is still only on {host}, so its calls fail: start that host again, or restore a backup with \
                 `weft provider restore`",
                provider.name
            ));
        }
        self.write_once(&change, desired.index, by).await
    }
}

/// Adds plans for actors whose placement changes in `manifest` to `change`. The plans are committed with the
/// deploy, so that the actors never start on other hosts.
///
/// # Errors
/// If an actor that runs would be left without a host.
pub(super) fn add_plans(
    mesh: Option<&dyn LatticeView>,
    manifest: &Manifest,
    new_homes: &BTreeMap<String, HostName>,
    desired: &Desired,
    change: &mut Change,
) -> Result<(), DeployError> {
    let Some(mesh) = mesh.filter(|_| !change.is_empty()) else {
        return Ok(());
    };

    let is_deferred = |name: &ActorName| change.rollout.is_some() && desired.actors.contains_key(name);
    let mut changed = BTreeMap::new();
    for actor in manifest.actors.values() {
        let name = &actor.name.value;
        if actor.placement.is_some() && desired.manual_placements.contains_key(name) {
            change.warnings.push(format!(
                "{name} was placed manually, which overrides the manifest's `placement` until you run `weft actor \
                 unplace`"
            ));
        }

        let before = desired
            .actors
            .get(name)
            .and_then(|record| record.placement.as_ref());
        match &actor.placement {
            Some(placement) if before != Some(placement) => {
                changed.insert(name, (placement, actor.name.span));
            }
            None if desired.plans.contains_key(name) && !is_deferred(name) => {
                change.deletes.push(key::plan(name))
            }
            _ => {}
        }
    }
    if changed.is_empty() {
        return Ok(());
    }

    let regions = AppRegions {
        homes: mesh.homes(),
        manifest,
        new_homes,
        desired,
    };
    let mut actors = actors_to_plan(desired, mesh.homes());
    actors.retain(|wanted| !changed.contains_key(wanted.actor));
    actors.extend(
        changed
            .iter()
            .map(|(name, (placement, _))| wanted(desired, name, placement, regions.near(placement))),
    );

    let hosts = hosts_to_plan(&mesh.serving_hosts().unwrap_or_default(), desired);
    let is_uncertain = hosts.is_empty() || hosts.values().any(|host| host.state == HostState::Suspect);
    for choice in planner::plan(&hosts, &actors, false) {
        let Some((&name, (placement, span))) = changed.get_key_value(&choice.actor) else {
            continue;
        };

        if let Some(label) = &placement.spread
            && !hosts.values().any(|host| host.labels.contains_key(label))
        {
            change.warnings.push(format!(
                "{name} is configured to spread over the label `{label}`, but no host has this label"
            ));
        }

        let runs = desired.actors.contains_key(name)
            && desired.placements.get(name).is_none_or(|hosts| !hosts.is_empty());
        if runs && choice.hosts.is_empty() {
            if is_uncertain {
                return Err(ReadError::Unavailable(format!(
                    "the leading controller cannot reach any host that matches the placement of {name}"
                ))
                .into());
            }

            let text = format!(
                "{name} would run nowhere, because {}: start a matching host first, or change the actor's \
                 placement",
                choice.unmet.unwrap_or_default()
            );
            return Err(DeployError::Faults(
                manifest.fault(*span, FaultKind::Found(text)).into(),
            ));
        }

        let (key, record, line) = plan_record(choice);
        change
            .summary
            .0
            .insert(change.summary.0.len().saturating_sub(1), line);
        if !is_deferred(name) {
            change.puts.push((key, record));
        }
    }

    Ok(())
}

/// The address of the running process of `host`.
fn run_of(mesh: Option<&dyn LatticeView>, host: &HostName) -> Option<String> {
    let members = mesh?.members();
    let mut runs = members.iter().filter(|member| member.host.name == host.as_str());
    Some(
        runs.find(|member| member.standing == Standing::Alive)?
            .host
            .address
            .to_string(),
    )
}

/// Refuses the drain of a voter if the others would have no majority, because they are unavailable or drained too. Adds
/// the cordons that it has read to `change`, so that only one of two concurrent drains commits.
async fn keep_majority(context: &Context, host: &HostName, change: &mut Change) -> Result<(), DeployError> {
    let Some((mesh, status)) = context
        .mesh
        .as_ref()
        .and_then(|mesh| Some((mesh, mesh.controller_status()?)))
    else {
        return Ok(());
    };
    let voters: Vec<_> = status.voters().collect();
    // With fewer than three voters, no voter can stop. A drain then only moves actors.
    if voters.len() < 3 || !voters.iter().any(|voter| voter.name == host.as_str()) {
        return Ok(());
    }

    let members = mesh.members();
    let mut missing = Vec::new();
    for voter in voters.iter().filter(|voter| voter.name != host.as_str()) {
        let Ok(name) = voter.name.parse::<HostName>() else {
            continue;
        };

        let entry = context.record(&key::cordon(&name)).await?;
        change
            .expects
            .push((key::cordon(&name), entry.as_ref().map(|entry| entry.modified.0)));
        let cordon = entry
            .map(|entry| decode::<CordonRecord>(&entry.key, &entry.value))
            .transpose()?;

        let run = run_of(context.mesh(), &name);
        if run.is_none() || voter.is_active == Some(false) {
            missing.push(format!("{name} is not running: start it"));
        } else if members
            .iter()
            .any(|member| member.host.name == voter.name && member.details.is_impaired)
        {
            missing.push(format!(
                "{name} cannot write its control store: see `weft get conditions`"
            ));
        } else if cordon.is_some_and(|cordon| cordon.drain && cordon.run == run) {
            missing.push(format!(
                "{name} is drained and may stop at any moment: restart it, or run `weft uncordon {name}`"
            ));
        }
    }

    if voters.len() - 1 - missing.len() > voters.len() / 2 {
        return Ok(());
    }
    Err(DeployError::refused(format!(
        "without {host} the controllers would have no majority, which would block all changes: {}",
        missing.join("; ")
    )))
}

/// Returns the desired state after checking that `host` is running, cordoned or recorded as gone.
async fn knowing(context: &Context, host: &HostName) -> Result<std::sync::Arc<Desired>, DeployError> {
    let desired = context.desired().await?;
    match &context.mesh {
        _ if desired.gone.contains_key(host) || desired.cordons.contains_key(host) => Ok(desired),
        Some(mesh) if mesh.homes().is_available(host) => Ok(desired),
        Some(mesh) => Err(DeployError::refused(mesh.homes().unknown_host_message(host))),
        None => Err(DeployError::refused(
            "this host is not in a lattice, so it runs every actor and there are no other hosts to manage",
        )),
    }
}
