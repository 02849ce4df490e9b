//! Moves actors of real size between hosts, under load. The example `checkout` runs on Postgres, and each host has its own empty
//! cache, so that its interpreters take as long to compile as on a new machine.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use weft_servers::Process;
use xtask::project::Project;

use super::checkout::{self, CONTROLLERS, Caches, Shop};
use super::testbed::Programs;

/// The actor in Python, which runs on one host.
const SINGLE: &str = "shipping";
/// The actor in TypeScript, which runs on two hosts.
const DOUBLE: &str = "front";
/// How long the load continues after an event, so that late failures count for it.
const AFTERMATH: Duration = Duration::from_secs(5);

struct Event {
    name: &'static str,
    may_cost_requests: bool,
    cause: fn(&mut Shop) -> anyhow::Result<()>,
}

impl Event {
    const fn orderly(name: &'static str, cause: fn(&mut Shop) -> anyhow::Result<()>) -> Self {
        Self {
            name,
            may_cost_requests: false,
            cause,
        }
    }
}

const EVENTS: [Event; 7] = [
    Event::orderly("drain right after the first deploy", drain),
    Event::orderly("SIGTERM", terminate),
    Event::orderly("deploy of new code", |shop| shop.deploy("next.yaml")),
    Event::orderly("new host", add_host),
    Event::orderly("rollback", |shop| shop.weft(&["rollback", "checkout"])),
    Event::orderly("rolling restart", restart_all),
    Event {
        name: "host killed",
        may_cost_requests: true,
        cause: kill,
    },
];

/// Causes one event after another, and prints a row for each.
pub(super) fn run(project: &Project, programs: &Programs) -> anyhow::Result<ExitCode> {
    let scratch = project.root().join("target/faults-handover");
    let script = include_str!("handover/build.sh");
    checkout::build(
        project,
        &programs.weft,
        &scratch,
        script,
        weft_servers::free_port(),
    )?;
    let _payments = Process::start(Command::new("node").arg(scratch.join("app/tests/payments.js")));

    let mut shop = Shop::open(&programs.weft, scratch, Caches::Separate)?;
    shop.buyers.start();
    println!(
        "\n{:<36} {:>8} {:>16}  first failure",
        "event", "took", "requests failed"
    );

    let mut has_missed = false;
    for event in EVENTS {
        let started = Instant::now();
        (event.cause)(&mut shop).context(event.name)?;
        let took = started.elapsed().as_secs_f64();
        std::thread::sleep(AFTERMATH);

        let tally = shop.buyers.take_tally();
        let failed = format!("{} of {}", tally.failed, tally.failed + tally.paid);
        println!(
            "{:<36} {took:>6.1} s {failed:>16}  {}",
            event.name,
            tally.first_failure.unwrap_or_default()
        );
        has_missed |= tally.paid == 0 || tally.failed > 0 && !event.may_cost_requests;
    }
    Ok(if has_missed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Drains a host of the actor on two hosts, before the third host has compiled that actor.
fn drain(shop: &mut Shop) -> anyhow::Result<()> {
    let name = shop.host_of(DOUBLE)?;
    shop.weft(&["drain", &name])?;
    shop.weft(&["uncordon", &name])
}

fn terminate(shop: &mut Shop) -> anyhow::Result<()> {
    shop.wait_until_compiled()?;
    shop.restart(&shop.host_of(SINGLE)?)
}

/// Starts a fourth host, and makes it take the actor on one host.
fn add_host(shop: &mut Shop) -> anyhow::Result<()> {
    shop.launch("h4")?;
    let old = shop.host_of(SINGLE)?;

    CONTROLLERS
        .iter()
        .try_for_each(|name| shop.weft(&["cordon", name]))?;
    shop.weft(&["drain", &old])?;
    CONTROLLERS
        .iter()
        .try_for_each(|name| shop.weft(&["uncordon", name]))
}

fn restart_all(shop: &mut Shop) -> anyhow::Result<()> {
    for name in shop.names() {
        shop.weft(&["drain", &name])?;
        shop.restart(&name)?;
        shop.weft(&["uncordon", &name])?;
    }
    Ok(())
}

/// Kills the host of an actor, whose successor must have the machine code already.
fn kill(shop: &mut Shop) -> anyhow::Result<()> {
    shop.wait_until_compiled()?;
    let had_code = shop
        .names()
        .into_iter()
        .map(|name| Ok((name.clone(), shop.has_code(&name, SINGLE)?)));
    let had_code = had_code.collect::<anyhow::Result<BTreeMap<_, _>>>()?;

    shop.kill(&shop.host_of(SINGLE)?);
    shop.wait_until_selling()?;

    let successor = shop.host_of(SINGLE)?;
    ensure!(had_code[&successor], "{successor} had to compile {SINGLE}");
    Ok(())
}
