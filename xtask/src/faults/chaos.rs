//! Random failures in a lattice under load, and the checks that follow them.
//!
//! Each round causes one failure while a deploy or a move of data may be running (`round`). The seed decides the rounds, but
//! not their exact timing. Clients use the host that is not a controller, which never fails.

mod round;
mod writer;

use std::collections::BTreeSet;
use std::fs;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::round::{CONTROLLERS, Rounds};
use self::writer::Writer;
use super::changes::{self, Client};
use super::load::{self, Load, Requests};
use super::testbed::{Programs, Testbed};
use crate::project::Project;
use crate::{cache, hosts};

/// The path of the actor that runs on two hosts. It answers with the number of its deploy.
const PLACED: &str = "/n";
/// The share of the requests to that actor that may fail, in percent. Requests to a local actor must not fail at all.
const PLACED_BUDGET: u64 = 5;
/// The longest time without an acknowledged change. A majority of the controllers always runs, but NATS may hang.
const GAP_BUDGET: Duration = Duration::from_secs(15);

/// Runs rounds for `duration`, and prints one row. Returns a failure if anything was lost or a budget was exceeded.
pub(super) fn run(
    project: &Project,
    programs: Programs,
    seed: u64,
    duration: Duration,
) -> anyhow::Result<ExitCode> {
    let scratch = project.root().join(format!("target/faults-chaos-{seed}"));
    cache::remove(&scratch)?;
    fs::create_dir_all(&scratch)?;
    let manifest = scratch.join("chaos.yaml");
    fs::write(&manifest, manifest_text(project))?;
    let mut testbed = Testbed::start(
        programs,
        scratch,
        &project.guests().join("hello.wasm"),
        &CONTROLLERS,
    )?;
    testbed.weft(&["deploy", &manifest.display().to_string()])?;
    let entry = testbed.observer()?;
    entry.wait_until("it serves the placed actor", || entry.get(PLACED))?;
    let loads = [load::PATH, PLACED].map(|path| Load::of_path(&testbed.programs.load, entry.http, path));
    let writer = Writer::start(entry.http);
    let client = Client::start("w".to_owned());
    client.add(&entry.name, entry.data.clone());
    // A change that a failing controller acknowledges must not be lost either.
    let client_of_controllers = Client::start("c".to_owned());

    let (mut rounds, started) = (Rounds::new(seed, manifest), Instant::now());
    while started.elapsed() < duration {
        for name in CONTROLLERS {
            client_of_controllers.add(name, testbed.host(name)?.data.clone());
        }
        rounds.run_next(&mut testbed)?;
    }

    let [local, placed] = loads.map(|load| load?.end());
    let (local, placed, writes, changes) = (local?, placed?, writer.end()?, client.end());
    let gap = changes::longest_gap(&changes);
    let changes: BTreeSet<_> = changes
        .into_iter()
        .chain(client_of_controllers.end())
        .map(|change| change.namespace)
        .collect();
    wait_until_agreed(&testbed, rounds.last_deploy())?;
    let lost = testbed.lost(&changes)?.len() + writer::count_lost(testbed.observer()?, &writes)?;
    let failed =
        |requests: Requests| format!("{} of {}", requests.unserved, requests.unserved + requests.served);
    println!(
        "\nseed  rounds  local requests failed  placed requests failed  without changes  changes  writes  lost"
    );
    println!(
        "{seed:>4} {:>7} {:>22} {:>23} {:>14.1} s {:>8} {:>7} {lost:>5}",
        rounds.count(),
        failed(local),
        failed(placed),
        gap.as_secs_f64(),
        changes.len(),
        writes.len(),
    );
    let checks = [
        (lost == 0, "acknowledged changes or writes were lost".to_owned()),
        (
            !changes.is_empty() && !writes.is_empty(),
            "no change or no write was acknowledged".to_owned(),
        ),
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
    let missed: Vec<_> = checks.into_iter().filter(|(is_met, _)| !is_met).collect();
    missed
        .iter()
        .for_each(|(_, text)| eprintln!("seed {seed}: {text}"));
    Ok(if missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn manifest_text(project: &Project) -> String {
    format!(
        "\
apiVersion: weft/v1
name: chaos
providers:
  store: {{ capability: key-value, backend: redb }}
actors:
  kv:
    component: {0}/kv.wasm
    links: {{ 'wasi:keyvalue': {{ provider: store }} }}
  placed:
    component: {0}/config.wasm
    config: {{ n: '0' }}
    placement: {{ hosts: 2 }}
routes:
  - {{ actor: kv, path: /default }}
  - {{ actor: placed, path: {PLACED} }}
",
        project.guests().display()
    )
}

/// Waits until no host has a condition, and all hosts have the same state and serve the same deploy. That deploy must not be
/// older than the last one that was acknowledged.
fn wait_until_agreed(testbed: &Testbed, last_deploy: u64) -> anyhow::Result<()> {
    testbed
        .observer()?
        .wait_until("all hosts have healed and agree", || {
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
                ensure!(
                    deploy >= last_deploy,
                    "{name} serves deploy {deploy}, but {last_deploy} was acknowledged"
                );
                let apps = host.ask("GET", "/v1/apps", &Value::Null)?;
                seen.insert((deploy, apps["index"].as_u64()));
            }
            ensure!(seen.len() == 1, "they have these deploys and indexes: {seen:?}");
            Ok(())
        })
}
