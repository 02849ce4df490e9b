//! Random operations and failures in a lattice under load, and the checks that follow them.
//!
//! The seed decides the [`plan`], but not its exact timing. In each [`round`], the [`operator`] changes the [`app`] or its
//! stores while a host or a NATS server fails. [`clients`] write through every host the whole time. Afterwards, the lattice
//! must heal by itself, and its data must satisfy the [`model`]. Commands and revoked tokens must have the right [`effects`].

mod app;
mod clients;
mod effects;
mod model;
mod operator;
mod plan;
mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

pub(super) use self::app::GUESTS;
use xtask::cache;

use self::app::{Manifests, PLACED, Request};
use self::clients::Clients;
use self::effects::Effects;
use self::model::{Found, Sent};
use self::operator::{CONTROLLERS, Operator};
use self::plan::Failure;
pub(super) use self::plan::Plan;
use self::round::{Results, Rounds};
use super::changes::{self, Client};
use super::load::{self, Load, Requests};
use super::testbed::{Programs, Testbed};
use crate::hosts;
use crate::hosts::Host;

/// The share of the requests to the placed actor that may fail, in percent. Requests to a local actor must not fail at all.
const PLACED_BUDGET: u64 = 5;
/// The longest time without an acknowledged change. A majority of the controllers always runs, but NATS may hang.
const GAP_BUDGET: Duration = Duration::from_secs(15);

/// The settings of a run.
pub(super) struct Run<'a> {
    pub(super) programs: Programs,
    /// The folder with the guests.
    pub(super) guests: PathBuf,
    /// The folder for the data and the logs of hosts. It is emptied first.
    pub(super) scratch: PathBuf,
    /// The URL of an empty Postgres database.
    pub(super) postgres: &'a str,
    pub(super) plan: &'a Plan,
    /// Whether the run also measures how many requests and changes fail, which needs `weft-load` and an idle machine.
    pub(super) has_budgets: bool,
}

/// The outcome of a run.
pub(super) struct Report {
    /// The figures, as the two lines of a table.
    pub(super) table: String,
    /// The rules that were broken.
    pub(super) violations: Vec<String>,
}

/// Runs the plan, and checks the lattice afterwards. Fails only if the lattice can't be started.
pub(super) fn run(run: Run<'_>) -> anyhow::Result<Report> {
    let has_budgets = run.has_budgets;
    let plan = run.plan;
    let (mut testbed, operator) = start(run)?;
    let entry = testbed.observer()?;

    let paths: &[&str] = if has_budgets { &[load::PATH, PLACED] } else { &[] };
    let loads = paths
        .iter()
        .map(|path| Load::of_path(&testbed.programs.load, entry.http, path));
    let loads = loads.collect::<anyhow::Result<Vec<_>>>()?;

    let addresses = testbed
        .names()
        .into_iter()
        .map(|name| Ok((name.clone(), testbed.host(&name)?.http)));
    let clients = Clients::start(&addresses.collect::<anyhow::Result<BTreeMap<_, _>>>()?);

    // A change that a failing controller acknowledges must not be lost either.
    let [changer, changer_of_controllers] = ["w", "c"].map(|prefix| Client::start(prefix.to_owned()));
    changer.add(&entry.name, entry.data.clone());

    let mut rounds = Rounds {
        testbed: &mut testbed,
        operator: &operator,
        clients: &clients,
        results: Results::default(),
    };
    for (number, round) in plan.0.iter().enumerate() {
        eprintln!("round {}: {round}", number + 1);
        for name in CONTROLLERS {
            changer_of_controllers.add(name, rounds.testbed.host(name)?.data.clone());
        }

        if let Err(error) = rounds.run(round) {
            rounds
                .results
                .violations
                .push(format!("round {}: {error:#}", number + 1));
            break;
        }
    }

    let mut results = rounds.results;
    let loads = loads
        .into_iter()
        .map(Load::end)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let sent = clients.end();
    let changes = changer.end();
    let gap = changes::longest_gap(&changes);
    let changes = changes.into_iter().chain(changer_of_controllers.end());
    let changes: BTreeSet<_> = changes.map(|change| change.namespace).collect();

    check(&testbed, &operator, &sent, &changes, &mut results);
    if let [local, placed] = loads[..] {
        // The short form does not wait the 30 s for which `weft doctor` still reports failed calls.
        let content = wait_until_doctor_is_content(&testbed, &operator, |_| true);
        results
            .violations
            .extend(content.err().map(|error| format!("{error:#}")));
        results.violations.extend(missed_budgets(local, placed, gap));
    }

    let failed = |at: usize| {
        loads.get(at).map_or_else(
            || "-".to_owned(),
            |load| format!("{} of {}", load.unserved, load.unserved + load.served),
        )
    };
    let writes = sent
        .iter()
        .filter(|sent| sent.is_acknowledged && sent.request.store().is_some());
    let table = format!(
        "operations  restores  abandoned files  local requests failed  placed requests failed  without changes  changes  writes\n\
         {:>10} {:>9} {:>16} {:>22} {:>23} {:>14.1} s {:>8} {:>7}",
        results.succeeded,
        results.announced.restores.len(),
        results.announced.abandoned.len(),
        failed(0),
        failed(1),
        gap.as_secs_f64(),
        changes.len(),
        writes.count(),
    );

    Ok(Report {
        table,
        violations: results.violations,
    })
}

/// Starts the lattice, and deploys the apps.
fn start(run: Run<'_>) -> anyhow::Result<(Testbed, Operator)> {
    cache::remove(&run.scratch)?;
    fs::create_dir_all(&run.scratch)?;
    // Small disks need root.
    let fills_disks = run.plan.0.iter().any(|round| round.failure == Failure::FullDisk);
    let on_small_disks: &[&str] = if fills_disks { &CONTROLLERS } else { &[] };
    let hello = run.guests.join("hello.wasm");
    let weft = run.programs.weft.clone();
    let manifests = Manifests::new(&run.scratch, run.guests, run.postgres)?;
    let testbed = Testbed::start(run.programs, run.scratch, &hello, on_small_disks)?;
    let entry = testbed.observer()?;
    let token = testbed.weft(&["token", "create", "checks", "--role", "admin"])?;
    let operator = Operator::new(
        weft,
        entry,
        manifests,
        Effects::new(testbed.admin_addresses.clone(), token)?,
    );
    operator.deploy_apps()?;
    entry.wait_until("it serves the placed actor", || entry.get(PLACED))?;
    let create = || hosts::request(entry.http, "POST", "/container?container=all", "");
    entry.wait_until("the container exists", create)?;
    Ok((testbed, operator))
}

/// Waits until the lattice has healed, and adds the rules that it has broken to `results`.
fn check(
    testbed: &Testbed,
    operator: &Operator,
    sent: &[Sent],
    changes: &BTreeSet<String>,
    results: &mut Results,
) {
    let healed = wait_until_healed(testbed, operator, results);
    let data = testbed.observer().and_then(|host| read_data(host, sent));
    let data = data.map(|found| model::violations(sent, &results.announced, &found));
    let changes = testbed.lost(changes).and_then(|lost| {
        ensure!(
            lost.is_empty(),
            "{} acknowledged changes of records are lost",
            lost.len()
        );
        ensure!(!changes.is_empty(), "no change of records was acknowledged");
        Ok(Vec::new())
    });
    for checked in [
        healed.map(|()| Vec::new()),
        data,
        changes,
        Ok(operator.effects.violations()),
    ] {
        results
            .violations
            .extend(checked.unwrap_or_else(|error| vec![format!("{error:#}")]));
    }
}

fn missed_budgets(local: Requests, placed: Requests, gap: Duration) -> impl Iterator<Item = String> {
    let checks = [
        (local.unserved == 0, "requests to a local actor failed".to_owned()),
        (
            placed.unserved * 100 <= (placed.unserved + placed.served) * PLACED_BUDGET,
            format!("more than {PLACED_BUDGET}% of the requests to the placed actor failed"),
        ),
        (
            gap <= GAP_BUDGET,
            format!("nothing could be changed for over {GAP_BUDGET:?}"),
        ),
    ];
    checks
        .into_iter()
        .filter(|(is_met, _)| !is_met)
        .map(|(_, text)| text)
}

/// Waits until only abandoned files are reported, the queue is empty, and all hosts have the same state and serve the same
/// deploy. That deploy must not be older than the last one that was acknowledged.
fn wait_until_healed(testbed: &Testbed, operator: &Operator, results: &mut Results) -> anyhow::Result<()> {
    let entry = testbed.observer()?;
    // A controller reports a failed write to its disk for a minute.
    entry.wait_at_most(Duration::from_secs(90), "all hosts have healed and agree", || {
        results.salvage(testbed)?;
        let mut seen = BTreeSet::new();
        for name in testbed.names() {
            let host = testbed.host(&name)?;
            let conditions = &host.ask("GET", "/v1/conditions", &Value::Null)?["conditions"];
            ensure!(
                conditions.as_array().is_some_and(Vec::is_empty),
                "{name} has {conditions}"
            );

            let answer = hosts::request(host.http, "GET", PLACED, "")?;
            let deploy = answer
                .split_whitespace()
                .nth(2)
                .and_then(|number| number.parse::<u64>().ok());
            let deploy = deploy.with_context(|| format!("{name} answered {answer}"))?;
            let last = results.last_deploy;
            ensure!(
                deploy >= last,
                "{name} serves deploy {deploy}, but {last} was acknowledged"
            );

            let apps = host.ask("GET", "/v1/apps", &Value::Null)?;
            seen.insert((deploy, apps["index"].as_u64()));
        }

        ensure!(seen.len() == 1, "they have these deploys and indexes: {seen:?}");
        Ok(())
    })?;

    entry.wait_until("all jobs have run", || {
        let jobs = entry.ask("GET", "/v1/jobs", &Value::Null)?;
        let is_done = jobs["jobs"].as_array().is_some_and(Vec::is_empty) && jobs["queues"][0].is_object();
        ensure!(is_done, "the queue has {jobs}");
        Ok(())
    })?;

    wait_until_doctor_is_content(testbed, operator, |problem| {
        !problem.contains("recent calls failed")
    })
}

/// Waits until `weft doctor` reports no problem that `counts`.
fn wait_until_doctor_is_content(
    testbed: &Testbed,
    operator: &Operator,
    counts: fn(&str) -> bool,
) -> anyhow::Result<()> {
    testbed.observer()?.wait_until("`weft doctor` is content", || {
        let mut problems = operator.doctors_problems()?;
        problems.retain(|problem| counts(problem));
        ensure!(problems.is_empty(), "it reports {problems:?}");
        Ok(())
    })
}

fn read_data(host: &Host, sent: &[Sent]) -> anyhow::Result<Found> {
    let names = |table| host.wait_until("the database answers", || app::names_in(host.http, table));
    let mut found = Found {
        written: names("committed")?,
        ran: names("ran")?,
    };
    for sent in sent.iter().filter(|sent| {
        sent.is_acknowledged && matches!(sent.request, Request::Key | Request::Replicated | Request::Object)
    }) {
        if host.wait_until("the store answers", || {
            sent.request.is_readable(host.http, sent.number)
        })? {
            found.written.insert(sent.request.token(sent.number));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use xtask::project::Project;

    mod slow {
        use super::*;

        /// The short form. A paused home is replaced and resumes cut off, while the database moves to Postgres.
        #[test]
        fn short_chaos_run_loses_nothing() {
            let project = Project::find().unwrap();
            let postgres = weft_servers::Postgres::start();
            let test = std::env::current_exe().unwrap();
            let programs = test
                .ancestors()
                .find(|folder| folder.join("weft").is_file())
                .unwrap();
            let report = run(Run {
                programs: Programs {
                    weft: programs.join("weft"),
                    load: PathBuf::new(),
                },
                guests: project.guests(),
                scratch: programs.join("chaos-short"),
                postgres: &postgres.url(),
                plan: &"paused-home/1/0/2000+copy+revoke".parse().unwrap(),
                has_budgets: false,
            });
            let Report { table, violations } = report.unwrap();
            assert_eq!(violations, [""; 0], "{table}");
        }
    }
}
