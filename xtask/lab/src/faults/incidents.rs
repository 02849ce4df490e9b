//! Causes incidents in the example `checkout`, and compares what an on-call engineer sees with what a client experiences.
//!
//! The client is the judge: it says how many requests were good. `causes` lists the incidents, `changes` the healthy changes, and
//! `signals` reads the problems, the alerts and the dashboard.

mod causes;
mod changes;
mod client;
mod payments;
mod signals;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use xtask::project::Project;
use xtask::setup::{self, Tool};

use self::causes::{INCIDENTS, Incident, SPARE, Stage, WORKER};
use self::changes::{CHANGES, Change};
use self::client::Client;
use self::payments::Payments;
use self::signals::{Delays, Monitor, Problem};
use super::checkout::{self, CONTROLLERS, Caches, Shop};
use super::testbed::Programs;

/// The first problem must name the cause within this time.
const NAMED_MAX: Duration = Duration::from_secs(60);
/// The incident's alert must fire within this time. A median of two minutes needs one of them to change.
const ALERTED_MAX: Duration = Duration::from_secs(120);
/// The healthy traffic before an incident that is judged by what was usual. The alerts skip the last minute before a deploy.
const BASELINE: Duration = Duration::from_secs(80);
/// An incident lasts at least this long, so that one request is less than a point of the share.
const LENGTH_MIN: Duration = Duration::from_secs(18);
/// The healthy traffic before an incident, and after a healthy change.
const QUIET: Duration = Duration::from_secs(5);
/// The most points by which the dashboard's share of good requests may differ from the client's.
const POINTS_MAX: f64 = 2.0;
/// Problems look back for a minute, and jobs repeat after a pause.
const RECOVERY_MAX: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the healthy changes and the incidents whose names contain one of `filters`, or else all, and prints a row for each.
pub(super) fn run(project: &Project, programs: &Programs, filters: &[String]) -> anyhow::Result<ExitCode> {
    let is_wanted = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter));
    let changes = Vec::from_iter(CHANGES.iter().filter(|change| is_wanted(change.name)));
    let incidents = Vec::from_iter(INCIDENTS.iter().filter(|incident| is_wanted(incident.name)));
    ensure!(
        !changes.is_empty() || !incidents.is_empty(),
        "no incident has such a name"
    );

    let mut stage = open(project, programs)?;
    let mut missed = Vec::new();
    for change in changes {
        let raised = try_change(project, &mut stage, change).context(change.name)?;
        println!("{:<32} raises {} problems and alerts", change.name, raised.len());
        missed.extend(raised.into_iter().map(|what| format!("{}: {what}", change.name)));
    }

    println!(
        "\n{:<32} {:>7} {:>7} {:>7} {:>7} {:>9}  first problem",
        "incident", "spoiled", "named", "alert", "client", "dashboard"
    );
    for incident in incidents {
        let seen = try_incident(project, &mut stage, incident).context(incident.name)?;
        seen.print(incident);
        missed.extend(
            seen.missed(incident)
                .map(|what| format!("{}: {what}", incident.name)),
        );
    }

    missed.iter().for_each(|target| eprintln!("{target}"));
    Ok(if missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn open(project: &Project, programs: &Programs) -> anyhow::Result<Stage> {
    setup::run(project, &[Tool::Node, Tool::Prometheus])?;
    let payments = Payments::start()?;
    let scratch = project.root().join("target/faults-incidents");
    let script = include_str!("incidents/build.sh");
    checkout::build(project, &programs.weft, &scratch, script, payments.port())?;

    let mut shop = Shop::open(&programs.weft, scratch, Caches::Shared)?;
    shop.launch(WORKER)?;
    shop.weft(&["actor", "place", "shipping", "--host", WORKER])?;
    Ok(Stage {
        shop,
        payments,
        starving: None,
    })
}

/// Waits until the lattice has recovered. Then it starts a Prometheus that knows nothing of earlier incidents, and the client.
fn begin(project: &Project, shop: &mut Shop, delays: Delays) -> anyhow::Result<(Monitor, Client)> {
    shop.wait_until_selling()?;
    shop.entry()?
        .wait_at_most(RECOVERY_MAX, "no problem needs a person", || {
            sleep(POLL_INTERVAL);
            let first = signals::problems(shop)?
                .into_iter()
                .find(|problem| problem.needs_person);
            first.map_or(Ok(()), |problem| Err(anyhow::anyhow!(problem.title)))
        })?;

    let targets = Vec::from_iter(
        CONTROLLERS
            .iter()
            .chain(&[WORKER, SPARE])
            .map(|name| shop.monitor_of(name)),
    );
    let monitor = Monitor::start(project, &targets, shop.names().len(), delays)?;

    // No incident ends a controller, so each request reaches a host that survives.
    let entries = CONTROLLERS.iter().map(|name| Ok(shop.host(name)?.http));
    Ok((monitor, Client::start(entries.collect::<anyhow::Result<_>>()?)))
}

/// Makes a healthy change under load, and returns whatever it has raised.
fn try_change(project: &Project, stage: &mut Stage, change: &Change) -> anyhow::Result<BTreeSet<String>> {
    let (monitor, client) = begin(project, &mut stage.shop, Delays::AsShipped)?;
    let entry = stage.shop.entry()?.data.clone();

    let mut raised = BTreeSet::new();
    std::thread::scope(|scope| {
        let changing = scope.spawn(|| (change.make)(stage).inspect(|()| sleep(3 * QUIET)));
        while !changing.is_finished() {
            let problems = signals::problems_at(&entry)?
                .into_iter()
                .filter(|problem| problem.needs_person);
            raised
                .extend(problems.map(|problem| {
                    format!("the problem \"{}\" appeared: {}", problem.title, problem.reason)
                }));
            raised.extend(
                monitor
                    .alerts("firing")?
                    .iter()
                    .map(|name| format!("{name} fired")),
            );
            sleep(POLL_INTERVAL);
        }
        changing
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;

    let requests = client.finish();
    raised.extend(
        monitor
            .alerts("pending")?
            .iter()
            .map(|name| format!("{name} is about to fire")),
    );
    raised.extend(
        requests
            .first_failure()
            .map(|error| format!("a request failed: {error}")),
    );
    Ok(raised)
}

/// The observations of the client and the signals during an incident.
#[derive(Default)]
struct Seen {
    /// The first problem when it named the cause, or else at the end.
    first_problem: Option<Problem>,
    named_after: Option<Duration>,
    alerted_after: Option<Duration>,
    /// Of the requests since the incident began, the percentage that was not good.
    spoiled: f64,
    /// The percentage of good requests, before and during the incident.
    of_client: f64,
    of_dashboard: Option<f64>,
}

fn try_incident(project: &Project, stage: &mut Stage, incident: &Incident) -> anyhow::Result<Seen> {
    let (monitor, client) = begin(project, &mut stage.shop, Delays::Shortened)?;
    sleep(if incident.needs_baseline { BASELINE } else { QUIET });
    ensure!(
        !monitor.fires(incident.alert)?,
        "{} fires before the incident",
        incident.alert
    );

    (incident.begin)(stage)?;
    let began = Instant::now();
    let mut seen = Seen::default();
    while began.elapsed() < LENGTH_MIN
        || seen.named_after.is_none() && began.elapsed() < NAMED_MAX
        || seen.alerted_after.is_none() && began.elapsed() < ALERTED_MAX
    {
        (incident.go_on)(stage)?;
        if seen.named_after.is_none() {
            seen.first_problem = signals::problems(&stage.shop)?.into_iter().next();
            let is_named = seen
                .first_problem
                .as_ref()
                .is_some_and(|first| incident.is_named_by(first, stage));
            seen.named_after = (is_named && seen.is_told_by_doctor(&stage.shop)?).then(|| began.elapsed());
        }
        if seen.alerted_after.is_none() && monitor.fires(incident.alert)? {
            seen.alerted_after = Some(began.elapsed());
        }
        sleep(POLL_INTERVAL);
    }

    let requests = client.finish();
    seen.spoiled = 100.0 - requests.good_percent(Some(began));
    seen.of_client = requests.good_percent(None);
    seen.of_dashboard = monitor.good_percent()?;

    (incident.end)(stage)?;
    Ok(seen)
}

impl Seen {
    /// Whether `weft doctor --exit-code` fails, and lists the first problem.
    fn is_told_by_doctor(&self, shop: &Shop) -> anyhow::Result<bool> {
        let told = shop.diagnosis()?.zip(self.first_problem.as_ref());
        Ok(told.is_some_and(|(text, problem)| text.contains(&format!("{}: ", problem.subject))))
    }

    fn print(&self, incident: &Incident) {
        let time = |after: Option<Duration>| {
            after.map_or("never".to_owned(), |after| format!("{} s", after.as_secs()))
        };
        println!(
            "{:<32} {:>6.0}% {:>7} {:>7} {:>6.1}% {:>9}  {}",
            incident.name,
            self.spoiled,
            time(self.named_after),
            time(self.alerted_after),
            self.of_client,
            self.of_dashboard
                .map_or("nothing".to_owned(), |share| format!("{share:.1}%")),
            self.first_problem
                .as_ref()
                .map_or("none", |problem| &problem.title)
        );
    }

    /// The targets that were missed.
    fn missed(&self, incident: &Incident) -> impl Iterator<Item = String> {
        let is_named = self.named_after.is_some_and(|after| after <= NAMED_MAX);
        let agrees = self
            .of_dashboard
            .is_some_and(|share| (share - self.of_client).abs() <= POINTS_MAX);

        let targets = [
            (
                self.spoiled >= incident.spoils_min,
                format!("less than {}% of the requests were spoiled", incident.spoils_min),
            ),
            (
                is_named,
                format!("the first problem did not name the cause within {NAMED_MAX:?}"),
            ),
            (
                self.alerted_after.is_some(),
                format!("{} never fired", incident.alert),
            ),
            (
                agrees,
                format!("the dashboard is more than {POINTS_MAX} points from the client"),
            ),
        ];
        targets
            .into_iter()
            .filter(|(is_met, _)| !is_met)
            .map(|(_, text)| text)
    }
}
