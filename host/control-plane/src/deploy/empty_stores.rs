//! Keeps a store empty between the check that finds it empty and the change that leaves it.
//!
//! Every host pauses the store's writes, and the check is repeated. If the change does not follow, the writes continue.
//! Otherwise they fail, and so do the later writes of requests that began with the old links. A host that does not learn the
//! outcome in time refuses the writes to that store until it does.
//!
//! No timer decides that outcome, because a change without a majority can be applied at any later time. The change expects
//! the key [`HOLDS`] to be unchanged, and a host resumes its writes without a word from that change only after the leader has
//! rewritten the key.

use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join, join_all, select};
use tokio::sync::SetOnce;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weft_api::{EndedHolds, HoldWrites, ops};
use weft_capabilities::Backoff;
use weft_compose::capability::is_single_host;
use weft_compose::journal::HOLDS;
use weft_compose::release::{Release, Requirement};
use weft_compose::{HostName, ProviderName};
use weft_lattice::control::CommitError::{Closed, Conflict, Storage, Unconfirmed};
use weft_lattice::control::{Compare, Expected, Index, Transaction};
use weft_observability::step;
use weft_observability::trace::step::{traced, traced_as};
use weft_providers::emptiness::LeftParts;

use super::left_data::Access;
use super::{DeployError, Deployer};
use crate::desired::Desired;
use crate::events::BY_LATTICE;
use crate::progress::Progress;
use crate::view::LatticeView;

/// How long a host pauses writes if no change arrives. A write waits a little longer than that.
const PAUSE_MAX: Duration = Duration::from_secs(9);
/// The time for pausing the writes and for the second check.
const CHECK_MAX: Duration = Duration::from_secs(6);
/// After this time, a host asks the leader to give the change up.
const HOLD_MAX: Duration = Duration::from_secs(20);
/// The longest pause between two such requests.
const RETRY_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The tasks that guard empty stores on this host.
#[derive(Default)]
pub(super) struct Holds {
    tasks: JoinSet<()>,
    /// Tells a hold, which has this id and provider, the index by which its change has been made or given up.
    ends: BTreeMap<(u32, ProviderName), Arc<SetOnce<Index>>>,
}

/// All hosts hold their writes. [`Deployer::commit_held`] ends the hold.
#[derive(Default)]
pub struct Hold {
    requests: Vec<HoldWrites>,
    /// The condition of the change. It fails if a host may have resumed its writes.
    pub fence: Option<Compare>,
}

tokio::task_local! {
    static FENCE: Compare;
}

/// The condition of each commit within [`Deployer::commit_held`].
pub(super) fn fence() -> Option<Compare> {
    FENCE.try_get().ok()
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
    desired: &Desired,
    links: &[Access],
    is_split: bool,
) -> Result<(), DeployError> {
    if is_split {
        let reason = "both revisions get calls in the steps of a rollout: add --immediate";
        return Err(refusal(links, reason));
    }

    let Some(mesh) = mesh.filter(|_| !links.is_empty()) else {
        return Ok(());
    };

    // A host that is cut off from the lattice may still reach a server.
    let mut records = links
        .iter()
        .filter_map(|link| desired.providers.get(&link.provider));
    let lost = desired.gone.iter().filter(|(_, gone)| !gone.is_orderly);
    if records.any(|record| !is_single_host(&record.backend))
        && let Some(host) = lost
            .map(|(host, _)| host.to_string())
            .chain(mesh.silent_hosts())
            .next()
    {
        let reason = format!("{host} has fallen silent, and may still serve requests");
        return Err(refusal(links, &reason));
    }

    let supported = mesh.require(Requirement {
        since: Release::V0_7,
        what: "pausing such writes".into(),
    });
    supported.map_err(|error| refusal(links, &error.to_string()))
}

impl Deployer {
    /// Pauses the writes through `links` on all hosts, and then awaits the `repeated` check.
    pub(super) async fn hold_empty_stores<T>(
        &self,
        links: &[Access],
        repeated: impl Future<Output = Result<T, DeployError>>,
    ) -> Result<Hold, DeployError> {
        if links.is_empty() {
            return Ok(Hold::default());
        }
        let written = self.context.record(HOLDS).await?;
        let fence = Compare {
            key: HOLDS.to_owned(),
            expected: written.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified)),
        };

        let progress = self.progress();
        check(self.context.mesh(), &progress.desired, links, false)?;

        let id = rand::random();
        let request_for = |provider: &ProviderName| HoldWrites {
            id,
            provider: provider.to_string(),
            links: links
                .iter()
                .filter(|link| link.provider == *provider)
                .map(Access::name)
                .collect(),
            index: progress.applied.0,
        };
        let providers = BTreeSet::from_iter(links.iter().map(|link| &link.provider));
        let hold = Hold {
            requests: providers.into_iter().map(request_for).collect(),
            fence: Some(fence),
        };
        drop(progress);

        let checked = async {
            let (until, told) = (Instant::now() + CHECK_MAX, self.runs());
            let held = traced_as(
                step!("hold writes"),
                self.tell_all_hosts(&hold.requests),
                String::clone,
            );
            held.await.map_err(|reason| refusal(links, &reason))?;

            repeated.await?;
            if !self.runs().is_subset(&told) {
                return Err(refusal(links, "a host has started meanwhile: try again"));
            }
            if Instant::now() > until {
                return Err(refusal(links, "the check took too long: try again"));
            }
            Ok(())
        };
        match checked.await {
            Ok(()) => Ok(hold),
            Err(error) => self.commit_held(hold, async { Err(error) }).await,
        }
    }

    /// The addresses of the hosts, which change with each start.
    fn runs(&self) -> BTreeSet<String> {
        let members = self.context.mesh().map(LatticeView::members).unwrap_or_default();
        members
            .iter()
            .map(|member| member.host.address.to_string())
            .collect()
    }

    /// Awaits the change for which writes are held, and tells all hosts that it has been made or given up.
    ///
    /// # Errors
    /// The error of `commit`, or it took so long that a host has resumed its writes.
    pub async fn commit_held<T>(
        &self,
        Hold { mut requests, fence }: Hold,
        commit: impl Future<Output = Result<T, DeployError>>,
    ) -> Result<T, DeployError> {
        let Some(fence) = fence else {
            return commit.await;
        };
        let committed = FENCE.scope(fence, commit).await;

        // If the change may still be applied, the hosts wait for `HOLD_MAX` and then ask the leader.
        if !matches!(
            committed,
            Err(DeployError::Commit(Unconfirmed | Storage(_) | Closed))
        ) && let Ok((_, index)) = self.control.range("", None, 1).await
        {
            for request in &mut requests {
                (request.links, request.index) = (Vec::new(), index.of_store().0);
            }
            drop(self.tell_all_hosts(&requests).await);
        }

        committed.map_err(|error| match error {
            DeployError::Commit(Conflict { key, .. }) if key == HOLDS => DeployError::refused(
                "the change was not made, because it leaves an empty store, and the pause of that store's writes has ended: try again",
            ),
            error => error,
        })
    }

    /// Gives up all changes for which writes are held, unless they have been made. Only the leader can do that.
    ///
    /// # Errors
    /// The control store has not confirmed it.
    pub async fn end_holds(&self) -> Result<EndedHolds, DeployError> {
        let rewrite = Transaction::by(BY_LATTICE).put(HOLDS, "");
        let index = traced(step!("end holds"), self.control.commit(rewrite)).await?;
        Ok(EndedHolds {
            index: index.of_store().0,
        })
    }

    /// Asks the leader to end all holds, until it has done so. Only its answer makes the writes safe, so the attempts have no limit.
    async fn end_holds_on_leader(&self) -> Index {
        let mut backoff = Backoff::new(POLL_INTERVAL, RETRY_MAX);
        loop {
            let ended = match self.context.mesh().filter(|mesh| !mesh.leads()) {
                Some(mesh) => timeout(HOLD_MAX, mesh.end_holds_on_leader()).await.ok().flatten(),
                None => self.end_holds().await.ok(),
            };
            match ended {
                Some(ended) => return Index(ended.index),
                None => sleep(backoff.next_pause()).await,
            }
        }
    }

    async fn tell_all_hosts(&self, requests: &[HoldWrites]) -> Result<(), String> {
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
                .flat_map(|host| requests.iter().map(move |one| (host.clone(), one)))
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

        let here = join_all(requests.iter().map(|request| self.hold_writes(request)));
        let (here, others) = join(here, join_all(others)).await;
        here.into_iter().chain(others).collect()
    }

    /// Pauses this host's writes to a provider until the links of `request` have changed, or it is clear that they will not.
    ///
    /// # Errors
    /// The name is invalid, the host has yet to open the store, or running writes did not end in time.
    pub async fn hold_writes(&self, request: &HoldWrites) -> Result<(), String> {
        let provider: ProviderName = request
            .provider
            .parse()
            .map_err(|_| "the provider's name is invalid")?;
        let key = (request.id, provider.clone());
        let end = self.holds.lock().ends.entry(key).or_default().clone();
        self.holds.lock().ends.retain(|_, end| Arc::strong_count(end) > 1);
        if request.links.is_empty() {
            end.set(Index(request.index)).ok();
            return Ok(());
        }

        self.conditions_at(Index(request.index)).await;
        let before = self.progress();
        // Such a host could open the store at any moment, without the hold.
        if before.applied < Index(request.index) || before.withheld.unconfirmed.contains(&provider) {
            return Err("it is starting or catching up: try again".to_owned());
        }
        let Some((guard, gate)) = before
            .guards
            .get(&provider)
            .and_then(|guard| Some((guard, guard.gate.as_ref()?)))
        else {
            return Ok(());
        };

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

        // The task must not keep itself alive through the deployer's list of holds.
        let deployer = Self {
            holds: Arc::default(),
            ..self.clone()
        };
        let mut progress = self.context.progress.clone();
        let mut holds = self.holds.lock();
        while holds.tasks.try_join_next().is_some() {}
        holds.tasks.spawn(async move {
            let (mut switches, mut applies) = (progress.clone(), progress.clone());
            let has_switched =
                |progress: &Progress| !links_in(progress).iter().any(|link| leaving.contains(link));
            let switched = Box::pin(async { drop(switches.wait_for(has_switched).await) });
            let given_up = Box::pin(async move {
                let index = match timeout(HOLD_MAX, end.wait()).await {
                    Ok(index) => *index,
                    Err(_) => deployer.end_holds_on_leader().await,
                };
                // The change may have been made, although this host has not applied it yet.
                drop(applies.wait_for(|progress| progress.applied >= index).await);
            });

            let mut outcome = select(switched, given_up).map(drop);
            let mut held = Some(held);
            if timeout(PAUSE_MAX, &mut outcome).await.is_err() {
                // The other users of the provider must not wait any longer.
                left.close_except(Vec::new());
                held = None;
                outcome.await;
            }

            let linked = |progress: &Progress| links_in(progress).iter().map(Access::part).collect();
            left.close_except(linked(&progress.borrow_and_update()));
            drop(held);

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
