//! `weft drain`: makes a host safe to stop.
//!
//! The command checks that the host can be stopped, cordons it, moves its actors and data, and finally transfers
//! leadership. An actor or store that exists only on this host is first set up on another host, and is removed from
//! this host once it is served there. Each step is a separate change, so an interrupted command can be run again.

mod patience;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Serialize;
use weft_api::{
    Actor, Actors, Changed, Condition, ConditionKind, ConditionQuery, Conditions, ControllerName,
    Controllers, Cordon, Empty, Host, Hosts, MoveToHost, Op, Placement, Provider, ProviderQuery, Providers,
    ops,
};
use weft_compose::HostName;
use weft_compose::placement::{TEMPORARY_LABEL, has_labels};

use self::patience::Patience;
use super::provider;
use crate::client::admin::{AdminClient, Answer, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};

/// How long an actor may take to start on its new host. Its component may have to be fetched from another region.
const START_MAX: Duration = Duration::from_secs(120);
/// Longer than it takes the controllers to notice that one of them was killed, a new leader to hear from the others, or
/// the planner to see a cordon.
const DETECTION_DELAY: Duration = Duration::from_secs(3);
/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft drain eu-2                  move the actors that run only on eu-2\n  weft drain eu-2 --move-data      also move the data that is stored on eu-2\n\n\
        The exit code is 0 once the host is safe to stop: no actor is placed on it, it stores no provider\n\
        data, no scheduled run or job depends on it, and the other controllers form a majority without it and\n\
        without other drained hosts. Actors that run on every host keep running on this host until it stops.\n\
        If the host still serves uploads or streamed responses, the command says how many.\n\n\
        The host stays cordoned (no actors are placed on it), even after a restart, until you run `weft\n\
        uncordon`. It is safe to interrupt this command and run it again."
)]
pub(crate) struct Drain {
    /// Name of the host, from `weft get hosts`.
    #[arg(value_name = "HOST")]
    name: HostName,
    /// Also move the provider data that is stored on this host. Actors can use the data during the move.
    #[arg(long)]
    move_data: bool,
    /// Leave provider data on the host, for a short restart. Calls that need the data fail while the host is offline.
    #[arg(long, conflicts_with = "move_data")]
    keep_data: bool,
    #[command(flatten)]
    host: HostArgs,
}

/// The result of a drain: what was moved, and what still prevents stopping the host.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Drained {
    /// The host.
    host: String,
    /// The new hosts of actors that were placed there.
    actors: BTreeMap<String, Vec<String>>,
    /// The new hosts of providers' data.
    providers: BTreeMap<String, String>,
    /// Whether the host can be stopped.
    may_stop: bool,
    /// The reasons why the host can't be stopped.
    reasons: Vec<String>,
    /// The uploads and streamed responses that the host still serves.
    streams: u64,
}

/// The other available hosts, by name.
struct Others {
    hosts: BTreeMap<String, Other>,
    /// The labels of the host that is drained.
    own_labels: Labels,
}

struct Other {
    labels: Labels,
    /// The number of placed actors and stores that are assigned to it.
    given: usize,
}

type Labels = BTreeMap<String, String>;

impl Others {
    /// Removes the hosts that have been cordoned since the list was made.
    fn keep_available(&mut self, client: &AdminClient) -> Result<(), Failure> {
        let Hosts { hosts, .. } = client.get_with_retries(&ops::LIST_HOSTS.request())?;
        for host in hosts
            .iter()
            .filter(|host| host.seen.as_ref().is_some_and(|seen| seen.cordoned))
        {
            self.hosts.remove(&host.host);
        }
        Ok(())
    }

    /// Like [`Self::choose`], for data, which must not go to a host that an autoscaler may delete.
    fn choose_home(&mut self, what: &str, required: &Labels, avoided: &[String]) -> Result<String, String> {
        let temporary = Vec::from_iter(
            self.hosts
                .extract_if(.., |_, host| host.labels.contains_key(TEMPORARY_LABEL)),
        );
        let chosen = if self.hosts.is_empty() {
            Err(format!(
                "{what} cannot move to a temporary host: join or uncordon a permanent one"
            ))
        } else {
            self.choose(what, required, avoided)
        };

        self.hosts.extend(temporary);
        chosen
    }

    /// Chooses a host that has the `required` labels. It prefers a host that is not among `avoided`, then the region of the
    /// drained host, and then the host with the fewest placed actors and stores.
    fn choose(&mut self, what: &str, required: &Labels, avoided: &[String]) -> Result<String, String> {
        let region = self.own_labels.get("region");
        let fitting = self
            .hosts
            .iter_mut()
            .filter(|(_, host)| has_labels(&host.labels, required));
        let Some((name, host)) = fitting.min_by_key(|(name, host)| {
            (
                avoided.contains(name),
                host.labels.get("region") != region,
                host.given,
            )
        }) else {
            let labels: Vec<_> = required
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            return Err(format!(
                "{what} requires a host with {}, and no other available host has that: start or uncordon such a host",
                labels.join(", ")
            ));
        };
        host.given += 1;
        Ok(name.clone())
    }
}

/// The plans for a host after its drain, and for its data.
struct Order<'a> {
    name: &'a HostName,
    move_data: bool,
    keep_data: bool,
    /// An eviction hands the host's vote and replicas over, so the lattice need not do without them.
    is_evicted: bool,
}

pub(crate) fn run(drain: &Drain, output: Output) -> Result<(), Failure> {
    let own = &drain.name;
    let order = Order {
        name: own,
        move_data: drain.move_data,
        keep_data: drain.keep_data,
        is_evicted: false,
    };
    let drained = move_work(&drain.host.client()?, &order, output)?;

    if output == Output::Json {
        print_json(&drained)?;
    }
    if !drained.may_stop {
        let text = format!(
            "{own} should not be stopped yet:\n- {}",
            drained.reasons.join("\n- ")
        );
        return Err(Failure::text(Exit::Failed, text));
    }
    match output {
        Output::Json => Ok(()),
        Output::Text if drained.streams > 0 => print(&format!(
            "{own} is drained, but still serves {} stream{}. A stop waits for streams only as long as the host's --drain-timeout: \
             run `weft drain {own}` again to see whether any remain",
            drained.streams,
            if drained.streams == 1 { "" } else { "s" }
        )),
        Output::Text => print(&format!("{own} can be stopped")),
    }
}

/// Drains a host for the console, with the checks and the steps of the command.
pub(crate) fn for_console(
    client: &AdminClient,
    name: &HostName,
    move_data: bool,
) -> Result<Drained, Failure> {
    let order = Order {
        name,
        move_data,
        keep_data: false,
        is_evicted: false,
    };
    move_work(client, &order, Output::Json)
}

/// Drains a host for an upgrade, without moving data. Returns the reasons why the host should not stop.
pub(super) fn before_restart(
    client: &AdminClient,
    name: &HostName,
    output: Output,
) -> Result<Vec<String>, Failure> {
    let order = Order {
        name,
        move_data: false,
        keep_data: false,
        is_evicted: false,
    };
    Ok(move_work(client, &order, output)?.reasons)
}

/// Moves the actors and the data off the host of a machine that is about to be evicted.
pub(super) fn before_eviction(client: &AdminClient, name: &str, output: Output) -> Result<(), Failure> {
    let name = &name
        .parse::<HostName>()
        .map_err(|error| Failure::new(Exit::Usage, &error))?;
    let drained = move_work(
        client,
        &Order {
            name,
            move_data: true,
            keep_data: false,
            is_evicted: true,
        },
        output,
    )?;

    if drained.may_stop {
        return Ok(());
    }
    Err(Failure::text(
        Exit::Failed,
        format!(
            "{name} was not evicted, because its drain is incomplete:\n- {}",
            drained.reasons.join("\n- ")
        ),
    ))
}

fn move_work(client: &AdminClient, drain: &Order<'_>, output: Output) -> Result<Drained, Failure> {
    let own = drain.name.as_str();
    let mut others = others(client, own)?;
    let mut drained = Drained {
        host: own.to_owned(),
        ..Drained::default()
    };

    // Nothing is moved if the host can't be stopped anyway.
    if !drain.is_evicted {
        drained.reasons.extend(needed_by_controllers(client, own)?);
        drained.reasons.extend(needed_by_nats(client, own)?);
    }

    let Providers { providers, .. } = client.send(&ops::LIST_PROVIDERS.query(&ProviderQuery {
        hosts: true,
        ..Default::default()
    }))?;
    let stores = stores(&providers, drain, &mut drained);
    let mut moves = Vec::new();
    for store in stores.into_iter().filter(|_| drain.move_data) {
        let avoided = homes_of_backups(store, &providers, &moves);
        match others.choose_home(
            &format!("the data of {}", store.name),
            &store.host_labels,
            &avoided,
        ) {
            Ok(to) => moves.push((store.name.clone(), to)),
            Err(reason) => drained.reasons.push(reason),
        }
    }

    if drained.reasons.is_empty() {
        move_planned_actors(client, drain.name, &mut drained)?;
    }

    if drained.reasons.is_empty() {
        // Another host may be drained at the same time. Of two drains, the one that cordons last sees the other's cordon.
        others.keep_available(client)?;
        move_actors(client, own, &mut others, &mut drained)?;
        for (name, to) in moves {
            let wanted = MoveToHost {
                provider: name.clone(),
                to: to.clone(),
                no_copy: false,
                replace: false,
                force: false,
                by: Some("weft drain".to_owned()),
            };
            provider::move_data(client, &wanted, output)?;
            drained.providers.insert(name, to);
        }

        if hand_over_lead(client, own, &others)? && !drain.is_evicted {
            drained.reasons.extend(needed_by_controllers(client, own)?);
        }

        drained.reasons.extend(work::wait_for_running_work(client, own)?);
        drained.reasons.extend(work::stranded_queues(client, own)?);
        drained.streams = work::lasting_streams(client, own)?;
        if !drain.keep_data {
            drained.reasons.extend(abandoned_files(client, own)?);
        }
    }

    drained.may_stop = drained.reasons.is_empty();
    Ok(drained)
}

fn others(client: &AdminClient, own: &str) -> Result<Others, Failure> {
    let Hosts { mut hosts, .. } = client.send(&ops::LIST_HOSTS.request())?;
    // A host that has just started is listed before its name and its labels are known.
    let is_known = |host: &Host| !host.http.is_empty();
    if hosts.len() == 1 || !hosts.iter().all(is_known) || !hosts.iter().any(|host| host.host == own) {
        std::thread::sleep(DETECTION_DELAY);
        Hosts { hosts, .. } = client.send(&ops::LIST_HOSTS.request())?;
    }

    if !hosts.iter().any(|host| host.host == own) {
        let names: Vec<_> = hosts.iter().map(|host| host.host.as_str()).collect();
        let text = format!(
            "no host `{own}` is running; the known hosts are {}",
            names.join(", ")
        );
        return Err(Failure::text(Exit::Input, text));
    }

    let alive = hosts.iter().filter(|host| {
        let standing = host
            .seen
            .as_ref()
            .filter(|seen| !seen.cordoned)
            .map(|seen| seen.standing.as_str());
        host.host != own && host.state != "draining" && standing == Some("alive")
    });

    let labels = |host: &Host| {
        host.seen
            .as_ref()
            .and_then(|seen| seen.labels.clone())
            .unwrap_or_default()
    };
    let others = alive.map(|host| {
        (
            host.host.clone(),
            Other {
                labels: labels(host),
                given: 0,
            },
        )
    });
    let others: BTreeMap<_, _> = others.collect();

    if others.is_empty() {
        let text = format!(
            "{own} is the only running host that is not cordoned: start or uncordon another host first"
        );
        return Err(Failure::text(Exit::Input, text));
    }

    let own_labels = hosts
        .iter()
        .find(|host| host.host == own)
        .map(labels)
        .unwrap_or_default();
    Ok(Others {
        hosts: others,
        own_labels,
    })
}

/// Cordons the host, and waits until the actors that the planner had placed there run elsewhere.
fn move_planned_actors(client: &AdminClient, own: &HostName, drained: &mut Drained) -> Result<(), Failure> {
    let is_there =
        |actor: &Actor| actor.planned && actor.placed_on.iter().flatten().any(|host| host == own.as_str());
    let Actors { actors, .. } = client.send(&ops::LIST_ACTORS.request())?;
    let mut left: BTreeSet<String> = actors
        .into_iter()
        .filter(is_there)
        .map(|actor| actor.name)
        .collect();

    let cordon = Cordon {
        host: own.clone(),
        drain: true,
        by: Some("weft drain".to_owned()),
    };
    let Changed { index, .. } = match client.send(&ops::PUT_CORDON.body(&cordon)) {
        // The leader has refused the drain, for example because another controller is drained.
        Err(refusal) if refusal.exit == Exit::Input => {
            drained.reasons.push(refusal.message);
            return Ok(());
        }
        cordoned => cordoned?,
    };

    let started = Instant::now();
    let mut patience = Patience::new(own.as_str());
    loop {
        let known: Actors = client.get_with_retries(&ops::LIST_ACTORS.request())?;
        let Conditions { conditions, .. } =
            client.get_with_retries(&ops::LIST_CONDITIONS.query(&ConditionQuery {
                hosts: true,
                ..Default::default()
            }))?;
        let reason = |is_wanted: &dyn Fn(&Condition) -> bool| {
            let found = conditions.iter().find(|condition| is_wanted(condition));
            found.map(|condition| condition.reason.as_str())
        };

        let mut waiting = Vec::new();
        let mut is_final = true;
        for actor in known.actors {
            let name = actor.name.clone();
            let stays = is_there(&actor);
            if stays {
                // The planner leaves an actor on a drained host if no other one fits.
                let stuck = reason(&|one| one.kind == ConditionKind::NoEligibleHost && one.object == name);
                is_final &= stuck.is_some() && started.elapsed() >= DETECTION_DELAY;
                waiting.push(format!(
                    "{name} has no other host to run on: {}",
                    stuck.unwrap_or("no host has been chosen yet")
                ));
                left.insert(name);
            } else if let Some(reason) =
                reason(&|one| one.is_of_actor(&name)).filter(|_| left.contains(&name))
            {
                is_final = false;
                waiting.push(format!("{name}: {reason}"));
            } else if left.remove(&name) {
                let hosts = actor.placed_on.unwrap_or_default();
                print_stderr(&format!("weft: {name} runs on {}", hosts.join(", ")));
                drained.actors.insert(name, hosts);
            }
        }

        if is_final && known.index >= index || patience.has_ended(client)? {
            print_stderr(&format!("weft: {own} is cordoned until `weft uncordon {own}`"));
            drained.reasons.extend(waiting);
            return Ok(());
        }

        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Removes each manually placed actor from the host. An actor that is placed on no other available host is first placed
/// on one.
fn move_actors(
    client: &AdminClient,
    own: &str,
    others: &mut Others,
    drained: &mut Drained,
) -> Result<(), Failure> {
    let Actors { actors, .. } = client.send(&ops::LIST_ACTORS.request())?;
    let placed = actors
        .into_iter()
        .filter(|actor| !actor.planned)
        .filter_map(|actor| Some((actor.name, actor.placed_on?, actor.host_labels)));
    let placed: Vec<_> = placed.collect();

    for host in placed.iter().flat_map(|(_, hosts, _)| hosts) {
        if let Some(other) = others.hosts.get_mut(host) {
            other.given += 1;
        }
    }

    for (actor, hosts, labels) in placed
        .into_iter()
        .filter(|(_, hosts, _)| hosts.iter().any(|host| host == own))
    {
        let mut left: BTreeSet<String> = hosts
            .into_iter()
            .filter(|host| others.hosts.contains_key(host))
            .collect();
        if left.is_empty() {
            let Ok(to) = others
                .choose(&actor, &labels, &[])
                .map_err(|reason| drained.reasons.push(reason))
            else {
                continue;
            };
            place(client, ops::PUT_PLACEMENT, &actor, &to)?;

            // A drain of that host may have listed its actors before this one arrived.
            others.keep_available(client)?;
            if !others.hosts.contains_key(&to) {
                place(client, ops::DELETE_PLACEMENT, &actor, &to)?;
                drained.reasons.push(format!(
                    "{to} was cordoned while {actor} moved there: run `weft drain {own}` again"
                ));
                continue;
            }
            left.insert(to);
        }

        wait_until_it_runs(client, own, &actor)?;
        place(client, ops::DELETE_PLACEMENT, &actor, own)?;
        let left: Vec<_> = left.into_iter().collect();
        print_stderr(&format!("weft: {actor} runs on {}", left.join(", ")));
        drained.actors.insert(actor, left);
    }

    Ok(())
}

fn place(
    client: &AdminClient,
    op: Op<Empty, Placement, Changed>,
    actor: &str,
    host: &str,
) -> Result<(), Failure> {
    let host = host.parse::<HostName>();
    let body = Placement {
        actor: actor.to_owned(),
        host: host.map_err(|error| Failure::new(Exit::Failed, &error))?,
        by: Some("weft drain".to_owned()),
    };
    let placed: Answer<Changed> = client.send(&op.body(&body))?;
    placed.read().map(drop)
}

fn wait_until_it_runs(client: &AdminClient, own: &str, actor: &str) -> Result<(), Failure> {
    let request = ops::LIST_CONDITIONS.query(&ConditionQuery {
        name: Some(actor.to_string()),
        ..Default::default()
    });
    let mut patience = Patience::new(own);
    loop {
        let Conditions { conditions, .. } = client.send(&request)?;
        let Some(condition) = conditions.iter().find(|condition| condition.is_of_actor(actor)) else {
            return Ok(());
        };
        if patience.has_ended(client)? {
            let text = format!(
                "the drain is incomplete, because {actor} has not started on its new hosts ({}). It keeps running on \
                 this host: fix the cause, and run `weft drain` again",
                condition.reason
            );
            return Err(Failure::text(Exit::Failed, text));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the providers whose data has to move. Adds a reason why the host can't be stopped if there is such data but
/// no `--move-data`, or if only this host runs an external provider.
fn stores<'p>(providers: &'p [Provider], drain: &Order<'_>, drained: &mut Drained) -> Vec<&'p Provider> {
    let own = drain.name.as_str();
    for provider in providers {
        let started_by = provider
            .command
            .as_ref()
            .and_then(|command| command.host.as_ref());
        if started_by == Some(drain.name) {
            drained.reasons.push(format!(
                "only this host runs the external provider {}: set another `host` in the manifest",
                provider.name
            ));
        } else if provider.served_on == [own] {
            drained.reasons.push(format!(
                "only this host has a healthy process of the external provider {}: start another host that the provider's \
                 `host` or `hostLabels` selects, and check `weft get conditions`",
                provider.name
            ));
        }
    }

    let stored = providers
        .iter()
        .filter(|provider| !drain.keep_data && provider.host.as_deref() == Some(own));
    let stored: Vec<_> = stored.collect();
    let names: Vec<_> = stored.iter().map(|provider| provider.name.as_str()).collect();
    if !drain.move_data && !names.is_empty() {
        drained.reasons.push(format!(
            "the host stores the data of {}: `weft drain {own} --move-data` moves the data to another host; with \
             `--keep-data`, the data stays on {own} and is unavailable while {own} is stopped",
            names.join(", ")
        ));
    }
    stored
}

/// Returns a reason for each file on the host that may be the only copy of some writes. Only that host reports such a file.
fn abandoned_files(client: &AdminClient, own: &str) -> Result<Vec<String>, Failure> {
    let Conditions { conditions, .. } =
        client.get_with_retries(&ops::LIST_CONDITIONS.query(&ConditionQuery {
            hosts: true,
            ..Default::default()
        }))?;
    let abandoned = conditions.into_iter().filter(|condition| {
        condition.kind == ConditionKind::AbandonedFile && condition.hosts.iter().any(|host| host == own)
    });
    let reasons = abandoned.map(|found| format!("{}; add --keep-data if the host will return", found.reason));
    Ok(reasons.collect())
}

/// The hosts on which `store` would be beside its backups, or beside a store whose backups it holds, after `moves`.
fn homes_of_backups(store: &Provider, providers: &[Provider], moves: &[(String, String)]) -> Vec<String> {
    let backs_up =
        |from: &Provider, to: &Provider| from.backup.as_ref().is_some_and(|backup| backup.to == to.name);
    let related = providers
        .iter()
        .filter(|other| backs_up(store, other) || backs_up(other, store));
    let home = |other: &Provider| {
        let moved = moves.iter().find(|(name, _)| *name == other.name);
        moved.map(|(_, to)| to.clone()).or_else(|| other.host.clone())
    };
    related.filter_map(home).collect()
}

/// Returns the reason why the controllers need this host, if they do. Waits long enough for them to notice a controller
/// that has just stopped.
fn needed_by_controllers(client: &AdminClient, own: &str) -> Result<Option<String>, Failure> {
    let votes = |known: &Controllers| {
        let mut voters = known
            .controllers
            .iter()
            .filter(|controller| controller.role != "learner");
        voters.any(|voter| voter.name == own && voter.active != Some(false))
    };
    let mut known: Controllers = client.send(&ops::LIST_CONTROLLERS.request())?;
    if !votes(&known) {
        return Ok(None);
    }
    std::thread::sleep(DETECTION_DELAY);
    known = client.send(&ops::LIST_CONTROLLERS.request())?;
    if !votes(&known) || known.may_fail > 0 {
        return Ok(None);
    }
    let mut away = known
        .controllers
        .iter()
        .filter_map(|controller| controller.fault.clone());
    let remedy = away.next().unwrap_or_else(|| {
        let missing = 3_usize.saturating_sub(known.controllers.len()).max(1);
        format!("first add controllers (start {missing} more with --controller)")
    });
    Ok(Some(format!(
        "without this host the controllers have no majority, which would block all changes: {remedy}"
    )))
}

/// Returns the reason why the lattice needs the NATS server that stops with this host, if it does.
fn needed_by_nats(client: &AdminClient, own: &str) -> Result<Option<String>, Failure> {
    let member = client
        .members()?
        .members
        .into_iter()
        .find(|member| member.name == own);
    Ok(member.and_then(|member| member.needed))
}

/// Transfers leadership to another controller if this host is the leader. Returns whether leadership was transferred.
fn hand_over_lead(client: &AdminClient, own: &str, others: &Others) -> Result<bool, Failure> {
    let mut known: Controllers = client.send(&ops::LIST_CONTROLLERS.request())?;
    if known.leader.as_deref() != Some(own) {
        return Ok(false);
    }
    let voters = known
        .controllers
        .iter()
        .filter(|controller| controller.role == "voter" && controller.active == Some(true));
    let Some(next) = voters.min_by_key(|controller| !others.hosts.contains_key(&controller.name)) else {
        return Ok(false);
    };
    let next = ControllerName {
        name: next.name.clone(),
    };
    known = client.send(&ops::TRANSFER_LEAD.body(&next))?;
    let until = Instant::now() + START_MAX;
    while known.leader.as_deref().is_none_or(|leader| leader == own) {
        if Instant::now() >= until {
            let text = format!(
                "{own} is still the leader of the controllers, because the transfer of leadership did \
                not finish in time: try again"
            );
            return Err(Failure::text(Exit::Failed, text));
        }
        std::thread::sleep(POLL_INTERVAL);
        known = client.send(&ops::LIST_CONTROLLERS.request())?;
    }
    Ok(true)
}
