//! Decides which hosts receive an actor's calls while its placement changes.
//!
//! A newly placed host receives calls only after it reports that it runs the actor. Until the new hosts do,
//! calls go to the old hosts, which keep running the actor. Each calling host polls the new hosts directly, because
//! heartbeats would report the change a second later. If an actor has many new hosts, it waits for their heartbeats instead,
//! because every host would otherwise call every other host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use weft_capabilities::Backoff;
use weft_compose::{ActorName, HostName};
use weft_lattice::control::Index;
use weft_lattice::envelope::Standing;
use weft_os::clock::seconds_now;

use crate::desired::Desired;
use crate::progress::PendingHosts;
use crate::view::{Member, Participation};

/// How long a host still serves an actor that now runs elsewhere: by then, the other hosts know that too.
const OLD_PLACEMENT_GRACE: Duration = Duration::from_secs(3);

/// First pause before hosts are asked again; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(20);
/// Longest pause. Fetching a component from far away takes seconds, and a host that can't run it is asked until it can. With its
/// jitter, the pause must stay well below [`OLD_PLACEMENT_GRACE`], or a caller misses the move.
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Requests in one round. The rest is sent in the next.
const ASKED_MAX: usize = 64;
/// The most new hosts of an actor that are asked without waiting for their heartbeats.
const ASKED_AT_ONCE_MAX: usize = 4;
/// How often the reports of pending hosts are read. All hosts get a report at once, so they learn of a move this far apart.
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a heartbeat and a digest take at most. A host whose report says nothing about the actor by then is asked.
const REPORT_WAIT: Duration = Duration::from_secs(3);

/// Hosts by name; `None` for all hosts.
pub(crate) type Hosts = Option<Arc<BTreeSet<HostName>>>;

type TrackedActors = BTreeMap<ActorName, TrackedActor>;

/// Where placed actors run, as far as this host knows.
pub(crate) struct PlacementTracker {
    actors: TrackedActors,
    /// The pauses between requests to hosts that do not run their actors yet.
    backoff: Backoff,
    /// Whether the placements that existed at the host's start were read.
    has_read_placements: bool,
}

struct TrackedActor {
    /// The hosts that get its calls.
    hosts: Hosts,
    /// The hosts of its placement that have reported that they run it.
    running: BTreeSet<HostName>,
    pending_hosts: PendingHosts,
    /// When the hosts of its placement had taken it over; `None` while calls go to where it ran before.
    since: Option<Instant>,
    /// An index of the control store at which all pending hosts were in the placement.
    placed_at: Index,
    /// Whether `hosts` is the placement already, so that it stays the same when the pending hosts run the actor.
    calls_all_hosts: bool,
}

/// What is known about an actor on one of its pending hosts.
#[derive(Debug, PartialEq, Eq)]
enum Knowledge {
    Runs,
    /// The host's next reports will tell.
    Awaited,
    MustAsk,
}

impl PlacementTracker {
    /// Starts without placements.
    pub(super) fn new() -> Self {
        Self {
            actors: BTreeMap::new(),
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            has_read_placements: false,
        }
    }

    /// Applies the placements of `desired`, which follows `applied`. `runs_here` says whether this host runs an actor.
    pub(super) fn follow(
        &mut self,
        (applied, desired): (&Desired, &Desired),
        mesh: &dyn Participation,
        runs_here: impl Fn(&ActorName) -> bool,
    ) {
        let members = mesh.members();
        let there: BTreeSet<&str> = members
            .iter()
            .filter(|member| member.standing != Standing::Leaving)
            .map(|member| member.host.name.as_str())
            .collect();
        let leaving = if applied.actors.is_empty() {
            leaving_hosts(mesh, desired)
        } else {
            BTreeSet::new()
        };

        let had_pending_hosts = self.actors.values().any(TrackedActor::has_pending_hosts);
        let mut has_more = false;
        let mut before = std::mem::take(&mut self.actors);
        for (actor, wanted) in &desired.placements {
            if !desired.actors.contains_key(actor) {
                // The actor exists only in a revision that is being rolled out, which gets no calls until it runs
                // everywhere.
                continue;
            }

            let mut placed = before.remove(actor).unwrap_or_else(|| TrackedActor {
                // A new actor ran nowhere before. An existing actor without a placement ran on every host.
                hosts: (!applied.actors.contains_key(actor)).then(|| Arc::new(&**wanted | &leaving)),
                // For placements from before this host's start, it is not known where the actor ran before. It may
                // still run only on a host that is leaving.
                running: if self.has_read_placements || !leaving.is_empty() {
                    BTreeSet::new()
                } else {
                    BTreeSet::clone(wanted)
                },
                pending_hosts: PendingHosts::default(),
                since: None,
                placed_at: Index::default(),
                calls_all_hosts: false,
            });
            placed.running.remove(mesh.name());

            let is_own = |host: &HostName| *host == *mesh.name();
            let placed = placed.with_placement(wanted, desired.index.of_store(), |host| {
                if is_own(host) {
                    Some(runs_here(actor))
                } else {
                    there.contains(host.as_str()).then_some(false)
                }
            });

            has_more |= placed.has_pending_hosts();
            self.actors.insert(actor.clone(), placed);
        }

        if has_more && !had_pending_hosts {
            self.backoff.reset();
        }
        self.has_read_placements = true;
    }

    /// The hosts that get an actor's calls.
    pub(crate) fn hosts(&self, actor: &ActorName) -> Hosts {
        self.actors.get(actor).and_then(|placed| placed.hosts.clone())
    }

    /// Whether this host must keep running an actor that is placed elsewhere, because the new hosts do not serve it yet
    /// or have served it for less than [`OLD_PLACEMENT_GRACE`].
    pub(super) fn keeps_running(&self, actor: &ActorName) -> bool {
        let placed = self.actors.get(actor);
        placed.is_some_and(|placed| {
            placed
                .since
                .is_none_or(|since| since.elapsed() < OLD_PLACEMENT_GRACE)
        })
    }

    /// Whether hosts of its placement serve an actor.
    pub(super) fn is_served(&self, actor: &ActorName) -> bool {
        self.actors
            .get(actor)
            .is_some_and(|placed| placed.since.is_some())
    }

    /// The actors that are placed on a running host that does not run them yet.
    pub(crate) fn pending_hosts(&self) -> BTreeMap<ActorName, PendingHosts> {
        let pending_hosts = self
            .actors
            .iter()
            .filter(|(_, placed)| placed.has_pending_hosts());
        pending_hosts
            .map(|(actor, placed)| (actor.clone(), placed.pending_hosts.clone()))
            .collect()
    }

    /// Waits until another host starts to run a pending actor, or until this host may stop an actor in `displaced`.
    /// `displaced` lists the actors that run here but are placed elsewhere. Never returns if there is nothing to wait
    /// for.
    ///
    /// The hosts of a new actor get its calls from the start, so their progress needs no round. It only goes to `publish`.
    pub(super) async fn changed(
        &mut self,
        mesh: Option<&dyn Participation>,
        displaced: &[ActorName],
        publish: impl Fn(BTreeMap<ActorName, PendingHosts>),
    ) {
        let since = |actor: &ActorName| self.actors.get(actor).and_then(|placed| placed.since);
        let until = displaced
            .iter()
            .filter_map(since)
            .min()
            .map(|since| since + OLD_PLACEMENT_GRACE);
        let over = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };

        let runs = async {
            while let Some(mesh) = mesh.filter(|_| self.actors.values().any(TrackedActor::has_pending_hosts))
            {
                let running = tokio::select! {
                    biased;
                    running = next_reported(&self.actors, mesh) => running,
                    running = next_answered(&self.actors, mesh, &mut self.backoff) => running,
                };
                self.backoff.reset();

                let mut needs_round = false;
                for (actor, host) in running {
                    if let Some(placed) = self.actors.get_mut(&actor) {
                        needs_round |= !placed.calls_all_hosts || displaced.contains(&actor);
                        placed.confirm(host);
                    }
                }
                if needs_round {
                    return;
                }
                publish(self.pending_hosts());
            }
            std::future::pending().await
        };

        tokio::select! {
            () = over => {}
            () = runs => {}
        }
    }
}

/// Waits until the reports of pending hosts say that they run their actors, and returns those.
async fn next_reported(actors: &TrackedActors, mesh: &dyn Participation) -> Vec<(ActorName, HostName)> {
    loop {
        let running = pending_with(Knowledge::Runs, actors, mesh);
        if !running.is_empty() {
            return running;
        }
        tokio::time::sleep(REPORT_POLL_INTERVAL).await;
    }
}

/// Asks the pending hosts whose reports are not awaited, until some answer that they run their actors. Returns those.
async fn next_answered(
    actors: &TrackedActors,
    mesh: &dyn Participation,
    backoff: &mut Backoff,
) -> Vec<(ActorName, HostName)> {
    loop {
        let unknown = pending_with(Knowledge::MustAsk, actors, mesh)
            .into_iter()
            .take(ASKED_MAX);
        let asked = unknown.map(|(actor, host)| async move {
            mesh.view().runs(&host, &actor).await.then_some((actor, host))
        });
        let running = Vec::from_iter(join_all(asked).await.into_iter().flatten());
        if !running.is_empty() {
            return running;
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// The other hosts that are pending for an actor, and about which this much is known.
fn pending_with(
    knowledge: Knowledge,
    actors: &TrackedActors,
    mesh: &dyn Participation,
) -> Vec<(ActorName, HostName)> {
    let members = mesh.members();
    let mut reports = BTreeMap::new();
    for member in members.iter().filter(|member| member.standing == Standing::Alive) {
        // A host that has restarted is listed twice, and it is not known which report is current.
        reports
            .entry(member.host.name.as_str())
            .and_modify(|report| *report = None)
            .or_insert(Some(member));
    }

    let mut found = Vec::new();
    for (actor, placed) in actors {
        for host in placed
            .pending_hosts
            .hosts
            .iter()
            .filter(|host| *host != mesh.name())
        {
            if placed.knowledge(actor, reports.get(host.as_str()).copied().flatten()) == knowledge {
                found.push((actor.clone(), host.clone()));
            }
        }
    }
    found
}

/// The other running hosts that are drained or stopping.
fn leaving_hosts(mesh: &dyn Participation, desired: &Desired) -> BTreeSet<HostName> {
    let members = mesh.members();
    let leaving = members.iter().filter_map(|member| {
        let name: HostName = member.host.name.parse().ok()?;
        let is_drained = desired.cordons.get(&name).is_some_and(|cordon| cordon.drain);
        (name != *mesh.name() && (is_drained || member.details.is_stopping)).then_some(name)
    });
    leaving.collect()
}

impl TrackedActor {
    fn has_pending_hosts(&self) -> bool {
        !self.pending_hosts.hosts.is_empty()
    }

    /// Notes that a pending host runs the actor.
    fn confirm(&mut self, host: HostName) {
        if self.calls_all_hosts {
            self.pending_hosts.hosts.remove(&host);
            if !self.has_pending_hosts() {
                self.since.get_or_insert_with(Instant::now);
            }
        }
        self.running.insert(host);
    }

    /// Reads the last report of a pending host.
    fn knowledge(&self, actor: &ActorName, member: Option<&Member>) -> Knowledge {
        let member = member.filter(|member| member.details.refuses.is_none());
        let Some((member, pending)) =
            member.and_then(|member| Some((member, member.details.pending_actors.as_ref()?)))
        else {
            return Knowledge::MustAsk;
        };

        let is_pending = pending.iter().any(|name| name == actor.as_str());
        let is_recent = seconds_now().saturating_sub(self.pending_hosts.since) <= REPORT_WAIT.as_secs();
        if !is_pending && member.host.serves && member.details.applied >= self.placed_at.0 {
            Knowledge::Runs
        } else if self.pending_hosts.hosts.len() > ASKED_AT_ONCE_MAX && (is_pending || is_recent) {
            Knowledge::Awaited
        } else {
            Knowledge::MustAsk
        }
    }

    /// Applies the placement at `index`. `runs` returns `None` for a host that is not in the lattice. For any other host,
    /// it returns whether the host is known to run the actor without being polled.
    fn with_placement(
        self,
        wanted: &Arc<BTreeSet<HostName>>,
        index: Index,
        runs: impl Fn(&HostName) -> Option<bool>,
    ) -> Self {
        let mut running = BTreeSet::new();
        let mut pending_hosts = BTreeSet::new();
        let mut serving = BTreeSet::new();
        for host in &**wanted {
            let has_reported = self.running.contains(host);
            if has_reported {
                running.insert(host.clone());
            }
            match runs(host) {
                Some(known) if known || has_reported => drop(serving.insert(host.clone())),
                Some(_) => drop(pending_hosts.insert(host.clone())),
                // The host receives calls as soon as it joins.
                None => {}
            }
        }

        // An old host is given up only when a successor has taken its place.
        let replaced = self.hosts.as_ref().map_or(1, |hosts| hosts.len().max(1));
        let is_over = serving.len() >= replaced || pending_hosts.is_empty();
        let since = if self.has_pending_hosts() {
            self.pending_hosts.since
        } else {
            seconds_now()
        };
        let placed_at = if pending_hosts.is_subset(&self.pending_hosts.hosts) {
            self.placed_at
        } else {
            index
        };

        let hosts = match (is_over, pending_hosts.is_empty()) {
            (true, true) => Some(wanted.clone()),
            (true, false) => Some(Arc::new(wanted.difference(&pending_hosts).cloned().collect())),
            (false, _) => self.hosts.map(|hosts| Arc::new(&*hosts | &serving)),
        };

        let pending_hosts = PendingHosts {
            since,
            hosts: pending_hosts,
        };
        Self {
            calls_all_hosts: hosts.as_ref() == Some(wanted),
            hosts,
            running,
            pending_hosts,
            since: is_over.then(|| self.since.unwrap_or_else(Instant::now)),
            placed_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(names: &str) -> Arc<BTreeSet<HostName>> {
        Arc::new(
            names
                .split_whitespace()
                .map(|name| name.parse().unwrap())
                .collect(),
        )
    }

    fn everywhere() -> TrackedActor {
        TrackedActor {
            hosts: None,
            running: BTreeSet::new(),
            pending_hosts: PendingHosts::default(),
            since: None,
            placed_at: Index::default(),
            calls_all_hosts: false,
        }
    }

    /// The hosts `there` are in the lattice. This one is in no placement.
    fn place(placed: TrackedActor, to: &str, there: &str) -> TrackedActor {
        let there = hosts(there);
        placed.with_placement(&hosts(to), Index(7), |host| there.contains(host).then_some(false))
    }

    #[test]
    fn calls_go_to_the_old_hosts_of_an_actor_until_a_new_one_runs_it() {
        let placed = place(everywhere(), "b", "b c");
        assert_eq!((placed.hosts.clone(), placed.since), (None, None));
        assert_eq!(placed.pending_hosts.hosts, *hosts("b"));

        let mut placed = place(placed, "b", "b c");
        placed.running.insert("b".parse().unwrap());
        let placed = place(placed, "b", "b c");
        assert_eq!(placed.hosts, Some(hosts("b")));
        assert!(placed.since.is_some() && !placed.has_pending_hosts());

        // Next, it is placed on c: first in addition to b, then instead.
        let placed = place(placed, "b c", "b c");
        assert_eq!(placed.hosts, Some(hosts("b")));
        let placed = place(placed, "c", "b c");
        assert_eq!((placed.hosts.clone(), placed.since), (Some(hosts("b")), None));
    }

    #[test]
    fn one_of_two_hosts_keeps_its_calls_until_its_successor_runs_the_actor() {
        let mut placed = everywhere();
        placed.running = BTreeSet::clone(&hosts("a b"));
        let placed = place(placed, "a b", "a b c");

        let mut placed = place(placed, "a c", "a b c");
        assert_eq!((placed.hosts.clone(), placed.since), (Some(hosts("a b")), None));

        placed.running.insert("c".parse().unwrap());
        assert_eq!(place(placed, "a c", "a b c").hosts, Some(hosts("a c")));
    }

    fn reporting(applied: u64, pending_actors: Option<&[&str]>) -> Member {
        let host = weft_runtime::group::RemoteHost {
            name: "b".to_owned(),
            address: weft_lattice::subject::Address::new("b", 1).unwrap(),
            place: weft_lattice::rpc::Locality {
                region: "eu".to_owned(),
                zone: "a".to_owned(),
            },
            controller: false,
            serves: true,
            is_starting: false,
        };
        let details = crate::view::Details {
            applied,
            pending_actors: pending_actors.map(|names| names.iter().map(ToString::to_string).collect()),
            ..Default::default()
        };
        Member::alive(host, details)
    }

    #[test]
    fn many_new_hosts_are_asked_only_if_their_reports_cannot_tell() {
        use Knowledge::{Awaited, MustAsk, Runs};

        let actor: ActorName = "default/shop/web".parse().unwrap();
        let few = place(everywhere(), "a b", "a b");
        let many = place(everywhere(), "a b c d e", "a b c d e");
        let mut overdue = place(everywhere(), "a b c d e", "a b c d e");
        overdue.pending_hosts.since -= 10;

        for (report, expected) in [
            (reporting(7, Some(&[])), [Runs, Runs, Runs]),
            (reporting(8, Some(&["default/shop/cart"])), [Runs, Runs, Runs]),
            (
                reporting(7, Some(&["default/shop/web"])),
                [MustAsk, Awaited, Awaited],
            ),
            // The host has not seen the placement yet.
            (reporting(6, Some(&[])), [MustAsk, Awaited, MustAsk]),
            // The host is older, or has too many pending actors to name them.
            (reporting(7, None), [MustAsk, MustAsk, MustAsk]),
        ] {
            let known = [&few, &many, &overdue].map(|placed| placed.knowledge(&actor, Some(&report)));
            assert_eq!(known, expected, "{:?}", report.details);
        }
    }

    #[test]
    fn confirming_the_hosts_of_a_new_actor_gives_what_a_round_would() {
        let new = TrackedActor {
            hosts: Some(hosts("a b")),
            ..everywhere()
        };
        let mut placed = place(new, "a b", "a b c");
        assert!(placed.calls_all_hosts && !place(everywhere(), "a b", "a b c").calls_all_hosts);

        for host in ["b", "a"] {
            placed.confirm(host.parse().unwrap());
            let confirmed = (
                placed.hosts.clone(),
                placed.pending_hosts.hosts.clone(),
                placed.since,
            );
            placed = place(placed, "a b", "a b c");
            assert_eq!(
                (
                    placed.hosts.clone(),
                    placed.pending_hosts.hosts.clone(),
                    placed.since
                ),
                confirmed
            );
        }
        assert!(placed.since.is_some() && !placed.has_pending_hosts());
    }

    #[test]
    fn placement_does_not_wait_for_missing_hosts() {
        let placed = place(everywhere(), "gone", "b");
        assert_eq!(placed.hosts, Some(hosts("gone")));
        assert!(placed.since.is_some() && !placed.has_pending_hosts());
    }
}
