//! Keeps a store empty between the check that finds it empty and the change that leaves it.
//!
//! Every host pauses the store's writes, and the check is repeated. If the change does not follow, the writes continue.
//! Otherwise they fail, and so do the later writes of requests that began with the old links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use weft_api::{HoldWrites, ops};
use weft_compose::capability::is_single_host;
use weft_compose::release::{Release, Requirement};
use weft_compose::{HostName, ProviderName};
use weft_lattice::control::Index;
use weft_observability::step;
use weft_observability::trace::step::traced_as;
use weft_providers::emptiness::LeftParts;

use super::left_data::Access;
use super::{DeployError, Deployer};
use crate::mesh::LatticeView;
use crate::progress::Progress;

/// How long a host pauses writes if no change arrives. A write waits a little longer than that.
const HOLD_MAX: Duration = Duration::from_secs(9);
/// The part of [`HOLD_MAX`] that the second check may take. The rest is for the commit.
const CHECK_MAX: Duration = Duration::from_secs(6);
/// How often a host looks whether the requests from before a change have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The tasks that guard empty stores on this host.
#[derive(Default)]
pub(super) struct Holds {
    tasks: JoinSet<()>,
    /// Ends the newest pause of each provider.
    pauses: BTreeMap<ProviderName, CancellationToken>,
}

pub(super) fn refusal(links: &[Access], reason: &str) -> DeployError {
    let providers = BTreeSet::from_iter(links.iter().map(|link| link.provider.as_str()));
    DeployError::LeavesData(format!(
        "an actor would leave the empty store of {}, but a write could still reach that store, because {reason}. To leave such \
         writes behind, add --no-copy",
        Vec::from_iter(providers).join(" and ")
    ))
}

/// Checks that the stores of `links` can be kept empty. If `is_split`, two revisions with different links would get calls.
pub(super) fn check(
    mesh: Option<&dyn LatticeView>,
    links: &[Access],
    is_split: bool,
) -> Result<(), DeployError> {
    if is_split {
        return Err(refusal(
            links,
            "both revisions get calls in the steps of a rollout: add --immediate",
        ));
    }

    let requirement = Requirement {
        since: Release::V0_7,
        what: "pausing such writes".into(),
    };
    let supported = mesh
        .filter(|_| !links.is_empty())
        .map_or(Ok(()), |mesh| mesh.require(requirement));
    supported.map_err(|error| refusal(links, &error.to_string()))
}

impl Deployer {
    /// Pauses the writes through `links` on all hosts, and then awaits the `repeated` check. The caller must commit its change at once.
    pub(super) async fn hold_empty_stores<T>(
        &self,
        links: &[Access],
        repeated: impl Future<Output = Result<T, DeployError>>,
    ) -> Result<(), DeployError> {
        if links.is_empty() {
            return Ok(());
        }
        check(self.context.mesh(), links, false)?;

        // A host that is cut off from the lattice may still reach a server.
        let providers = &self.progress().desired.providers;
        let is_on_server = |link: &Access| {
            providers
                .get(&link.provider)
                .is_some_and(|record| !is_single_host(&record.backend))
        };
        let silent = self.context.mesh().and_then(|mesh| mesh.silent_hosts().pop());
        if let Some(host) = silent.filter(|_| links.iter().any(is_on_server)) {
            return Err(refusal(
                links,
                &format!("{host} has fallen silent, and may still serve requests"),
            ));
        }

        let checked = async {
            let until = Instant::now() + CHECK_MAX;
            let held = traced_as(
                step!("hold writes"),
                self.tell_all_hosts(links, true),
                String::clone,
            );
            held.await.map_err(|reason| refusal(links, &reason))?;

            repeated.await?;
            if Instant::now() > until {
                return Err(refusal(links, "the check took too long: try again"));
            }
            Ok(())
        };
        let checked = checked.await;
        if checked.is_err() {
            // If this request is lost, the host resumes its writes after `HOLD_MAX`.
            drop(self.tell_all_hosts(links, false).await);
        }
        checked
    }

    /// Begins or ends the pause for `links`.
    async fn tell_all_hosts(&self, links: &[Access], holds: bool) -> Result<(), String> {
        let index = self.progress().applied.0;
        let mut requests = BTreeMap::new();
        for link in links {
            let request = requests.entry(&link.provider).or_insert_with(|| HoldWrites {
                provider: link.provider.to_string(),
                links: Vec::new(),
                index,
            });
            request.links.extend(holds.then(|| link.name()));
        }

        let mut others = Vec::new();
        if let Some(mesh) = self.context.mesh() {
            let members = mesh.members();
            let names = members
                .iter()
                .filter_map(|member| member.host.name.parse::<HostName>().ok());
            // A host that has restarted is listed twice.
            let names = BTreeSet::from_iter(names.filter(|name| name != mesh.name()));
            for (host, request) in names
                .iter()
                .flat_map(|host| requests.values().map(move |one| (host.clone(), one)))
            {
                others.push(async move {
                    let request = ops::HOLD_WRITES.body(request);
                    let answer = timeout(CHECK_MAX, mesh.tell(&host, &request)).await;
                    let answer = answer.map_err(|_| format!("{host} does not answer: try again"))?;
                    answer
                        .map(drop)
                        .map_err(|error| format!("{host} has not paused its writes: {error}"))
                });
            }
        }

        let here = join_all(requests.values().map(|request| self.hold_writes(request)));
        let (here, others) = join(here, join_all(others)).await;
        here.into_iter().chain(others).collect()
    }

    /// Pauses this host's writes to a provider until the links of `request` have changed, or it is clear that they will not.
    ///
    /// # Errors
    /// The name is invalid, or running writes did not end in time.
    pub async fn hold_writes(&self, request: &HoldWrites) -> Result<(), String> {
        let provider: ProviderName = request
            .provider
            .parse()
            .map_err(|_| "the provider's name is invalid")?;
        if let Some(pause) = self.holds.lock().pauses.remove(&provider) {
            pause.cancel();
        }
        if request.links.is_empty() {
            return Ok(());
        }

        self.conditions_at(Index(request.index)).await;
        let before = self.progress();
        let Some((guard, gate)) = before
            .guards
            .get(&provider)
            .and_then(|guard| Some((guard, guard.gate.as_ref()?)))
        else {
            return Ok(());
        };

        let (name, pause) = (provider.clone(), CancellationToken::new());

        // The task must not keep the provider open. A provider that is opened again has another gate.
        let health = Arc::downgrade(&guard.health);
        let links_in = move |progress: &Progress| {
            let is_open = progress
                .guards
                .get(&provider)
                .is_some_and(|guard| Arc::as_ptr(&guard.health) == health.as_ptr());
            let links = Access::all(&progress.desired, |link| link.provider == provider);
            let of_canaries = Access::of_canaries(&progress.desired).filter(|link| link.provider == provider);
            Vec::from_iter(links.into_iter().chain(of_canaries).filter(|_| is_open))
        };
        let leaving = Vec::from_iter(
            links_in(&before)
                .into_iter()
                .filter(|link| request.links.contains(&link.name())),
        );
        let lifetimes = leaving
            .iter()
            .filter_map(|link| before.desired.actors.get(&link.actor));
        let lifetime = lifetimes
            .map(|actor| actor.limits.timeout + actor.limits.stream_timeout)
            .max();

        let held = gate.hold_writes().await.map_err(|error| error.to_string())?;
        let left = LeftParts::new(leaving.iter().map(Access::part).collect());
        gate.watch_left(&left);

        let (control, mut progress) = (self.control.clone(), self.context.progress.clone());
        let mut holds = self.holds.lock();
        while holds.tasks.try_join_next().is_some() {}
        holds.pauses.retain(|_, pause| !pause.is_cancelled());
        holds.pauses.insert(name, pause.clone());
        holds.tasks.spawn(async move {
            let has_switched =
                |progress: &Progress| !links_in(progress).iter().any(|link| leaving.contains(link));
            let switched = timeout(
                HOLD_MAX,
                pause.run_until_cancelled(progress.wait_for(has_switched)),
            );
            if switched.await.is_err() {
                // This host may have the change, and still be applying it.
                let applied = async {
                    let index = control.range("", None, 1).await.ok()?.1.of_store();
                    progress
                        .wait_for(|progress| progress.applied >= index)
                        .await
                        .ok()
                        .map(drop)
                };
                drop(timeout(super::APPLY_TIMEOUT, applied).await);
            }

            let linked = |progress: &Progress| links_in(progress).iter().map(Access::part).collect();
            left.close_except(linked(&progress.borrow_and_update()));
            drop((held, control));
            pause.cancel();

            // A later change can lead back to the store while earlier requests still run.
            let earlier = progress.borrow().reported.lock().replaced.clone();
            let follow = async {
                while earlier.iter().any(|snapshot| snapshot.strong_count() > 0) {
                    if let Ok(Err(_)) = timeout(POLL_INTERVAL, progress.changed()).await {
                        return;
                    }
                    left.close_except(linked(&progress.borrow_and_update()));
                }
            };
            drop(timeout(lifetime.unwrap_or_default(), follow).await);
        });
        Ok(())
    }
}
