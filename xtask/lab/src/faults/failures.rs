//! The failures that are caused, one function each.

use std::thread;
use std::time::Duration;

use super::disk;
use super::testbed::Testbed;
use super::trial::Trial;

/// The controller that replaces the controller whose data was lost.
const REPLACEMENT: &str = "h5";
/// The controller with a small disk.
const SMALL: &str = "h6";

pub(super) struct Failure {
    pub(super) name: &'static str,
    pub(super) keeps_majority: bool,
    /// Prepares the lattice before the trial. Returns the reason if this machine cannot cause the failure.
    pub(super) prepare: fn(&mut Testbed) -> anyhow::Result<Option<String>>,
    /// Causes the failure, and removes the cause.
    pub(super) cause: fn(&mut Trial<'_>, &Durations) -> anyhow::Result<()>,
}

impl Failure {
    const fn new(name: &'static str, cause: fn(&mut Trial<'_>, &Durations) -> anyhow::Result<()>) -> Self {
        Self {
            name,
            keeps_majority: true,
            prepare: |_| Ok(None),
            cause,
        }
    }
}

/// All failures, ordered so that each starts with three controllers.
pub(super) const FAILURES: &[Failure] = &[
    Failure::new("leader killed and started again", leader_killed),
    Failure::new("leader paused", leader_paused),
    Failure::new("leader cut off from NATS", leader_cut_off),
    Failure {
        keeps_majority: false,
        ..Failure::new("two of three controllers killed", two_killed)
    },
    Failure::new("one of three NATS servers killed", nats_killed),
    Failure::new("controllers restarted in turn", restarted_in_turn),
    Failure::new("data of a controller lost, host replaced", data_lost),
    Failure {
        keeps_majority: false,
        ..Failure::new("all controllers stopped", all_stopped)
    },
    Failure {
        name: "disk of the leader full",
        keeps_majority: true,
        prepare: prepare_small_disk,
        cause: disk_full,
    },
];

/// How long failures last.
pub(super) struct Durations {
    one: Duration,
    /// The duration of an outage of all controllers.
    all: Duration,
}

impl Durations {
    pub(super) fn new(is_quick: bool) -> Self {
        let (one, all) = if is_quick { (4, 10) } else { (10, 60) };
        Self {
            one: Duration::from_secs(one),
            all: Duration::from_secs(all),
        }
    }
}

fn leader_killed(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let leader = trial.testbed.leader()?;
    trial.begin_failure(&[&leader])?;
    trial.testbed.kill(&leader);
    thread::sleep(durations.one);
    trial.testbed.launch(&leader)?;
    trial.end_failure(&[&leader])
}

fn leader_paused(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let leader = trial.testbed.leader()?;
    trial.begin_failure(&[&leader])?;
    trial.testbed.host(&leader)?.pause();
    thread::sleep(durations.one);
    trial.testbed.host(&leader)?.resume();
    trial.end_failure(&[&leader])
}

fn leader_cut_off(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let leader = trial.testbed.leader()?;
    trial.begin_failure(&[&leader])?;
    trial.testbed.cut(&leader, true);
    thread::sleep(durations.one);
    trial.testbed.cut(&leader, false);
    trial.end_failure(&[&leader])
}

fn two_killed(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let two = [trial.testbed.leader()?, trial.testbed.spare()?];
    let two = [two[0].as_str(), two[1].as_str()];
    trial.begin_failure(&two)?;
    two.iter().for_each(|name| trial.testbed.kill(name));
    thread::sleep(durations.one);
    two.iter().try_for_each(|name| trial.testbed.launch(name))?;
    trial.end_failure(&two)
}

fn nats_killed(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    trial.begin_failure(&[])?;
    trial.testbed.nats[0].kill();
    thread::sleep(durations.one);
    trial.testbed.nats[0].restart();
    trial.end_failure(&[])
}

fn restarted_in_turn(trial: &mut Trial<'_>, _: &Durations) -> anyhow::Result<()> {
    for name in trial.testbed.controllers() {
        trial.testbed.wait_until_whole()?;
        trial.begin_failure(&[&name])?;
        trial.testbed.stop(&[&name])?;
        trial.testbed.launch(&name)?;
        trial.end_failure(&[&name])?;
    }
    Ok(())
}

fn data_lost(trial: &mut Trial<'_>, _: &Durations) -> anyhow::Result<()> {
    let lost = trial.testbed.spare()?;
    trial.begin_failure(&[&lost])?;
    trial.testbed.kill(&lost);
    trial.testbed.wipe(&lost)?;
    trial.testbed.launch(REPLACEMENT)?;
    trial.testbed.replace(&lost, REPLACEMENT)?;
    trial.end_failure(&[REPLACEMENT])
}

fn all_stopped(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let all = trial.testbed.controllers();
    let all: Vec<_> = all.iter().map(String::as_str).collect();
    trial.begin_failure(&all)?;
    trial.testbed.stop(&all)?;
    thread::sleep(durations.all);
    all.iter().try_for_each(|name| trial.testbed.launch(name))?;
    trial.end_failure(&all)
}

/// Replaces a controller with a new controller on a small disk, and makes the new controller the leader.
fn prepare_small_disk(testbed: &mut Testbed) -> anyhow::Result<Option<String>> {
    if let Err(lacking) = testbed.mount_small_disk(SMALL) {
        return Ok(Some(format!("{lacking:#}")));
    }
    let old = testbed.spare()?;
    testbed.launch(SMALL)?;
    testbed.replace(&old, SMALL)?;
    testbed.stop(&[&old])?;
    testbed.wait_until_whole()?;
    testbed.transfer_lead(SMALL)?;
    Ok(None)
}

fn disk_full(trial: &mut Trial<'_>, durations: &Durations) -> anyhow::Result<()> {
    let folder = trial.testbed.host(SMALL)?.data.clone();
    trial.begin_failure(&[SMALL])?;
    disk::fill(&folder)?;
    thread::sleep(durations.one);
    disk::free(&folder)?;
    trial.end_failure(&[SMALL])
}
