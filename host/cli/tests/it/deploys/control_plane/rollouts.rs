//! A rollout that meets a new leader, a lost host or a silent host at each of its steps.

use weft_compose::rollout::Phase;

use super::MINUTE;
use super::world::World;
use crate::support::assert_has;

const ROLLOUT: &str = "rollout: { steps: [10%, 50%], each: 90s, maxErrors: 1% }";
const STEPS: [(Phase, usize); 3] = [
    (Phase::Probing, 0),
    (Phase::Progressing, 0),
    (Phase::Progressing, 1),
];

async fn position(world: &World) -> (Phase, usize) {
    let rollout = world.rollout().await;
    (rollout.phase, rollout.step)
}

/// A rollout that has been at `step` for a minute. The other hosts do not answer if it is to stay in its probes.
async fn rollout_at(step: (Phase, usize)) -> World {
    let world = World::start(&["b"]).await;
    world.deploy("", ROLLOUT).await.unwrap();

    world.lattice.script().answers = step.0 != Phase::Probing;
    world.deploy("config: { new: yes }", ROLLOUT).await.unwrap();
    world
        .until("the step begins", async || position(&world).await == step)
        .await;

    world.pass(MINUTE).await;
    assert_eq!(position(&world).await, step);
    world
}

/// Waits for the end of the rollout, and returns its phase and the revision that serves.
async fn outcome(world: &World) -> (Phase, u64) {
    world
        .until("the rollout ends", async || !world.rollout().await.is_active())
        .await;
    let revision = world.desired().await.apps.values().next().unwrap().revision;
    (world.phase().await, revision)
}

#[tokio::test(start_paused = true)]
async fn new_leader_begins_each_step_again_and_then_promotes() {
    for step in STEPS {
        let mut world = rollout_at(step).await;
        world.elect("b").await;
        world.pass(MINUTE).await;
        assert_eq!(position(&world).await, step);

        world.lattice.script().answers = true;
        assert_eq!(outcome(&world).await, (Phase::Promoted, 2), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_rolls_back_at_each_step_if_another_host_counts_errors() {
    for step in STEPS {
        let mut world = rollout_at(step).await;
        world.elect("b").await;
        world.lattice.script().failed_calls = 100;
        world.lattice.script().answers = true;
        assert_eq!(outcome(&world).await, (Phase::Failed, 1), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_host_holds_up_no_step() {
    for step in STEPS {
        let world = rollout_at(step).await;
        world.lattice.script().answers = false;
        world.lattice.remove("b");
        assert_eq!(outcome(&world).await, (Phase::Promoted, 2), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_stays_silent_fails_each_step() {
    for step in STEPS {
        let world = rollout_at(step).await;
        world.lattice.script().answers = false;
        assert_eq!(outcome(&world).await, (Phase::Failed, 1), "{step:?}");
        assert_has(world.rollout().await.reason.as_ref().unwrap(), "does not answer");
    }
}
