//! Deploys, moves, the reconciler and the leader in one process, with scripted hosts and a clock that the test advances.

mod actor_backends;
mod late_commits;
mod lattice;
mod moves;
mod mysql;
mod rollouts;
mod stages;
mod world;

use std::time::Duration;

use weft_api::ConditionKind;
use weft_compose::release::{Release, Requirement};
use weft_compose::rollout::Phase;
use weft_control_plane::view::LatticeView;

use self::world::{World, store};
use crate::support::assert_has;

const MINUTE: Duration = Duration::from_secs(60);
const SPREAD: &str = "placement: { hosts: 1, hostLabels: { role: worker } }";
const SLOW_ROLLOUT: &str = "rollout: { steps: [10%, 50%], each: 10m, maxErrors: 1% }";

#[tokio::test(start_paused = true)]
async fn new_feature_is_refused_until_the_older_host_is_upgraded() {
    let world = World::start(&["b"]).await;
    let view: &dyn LatticeView = &*world.lattice;
    let require = |since| {
        view.require(Requirement {
            since,
            what: "the feature".into(),
        })
    };

    world
        .lattice
        .edit("b", |host| host.level = Release::OLDEST.level());
    assert_has(
        &require(Release::CURRENT).unwrap_err().to_string(),
        "b runs a version that does not support the feature",
    );
    require(Release::OLDEST).unwrap();
    world.deploy("env: { A: b }", "record: failures").await.unwrap();

    world
        .lattice
        .edit("b", |host| host.level = Release::CURRENT.level());
    require(Release::CURRENT).unwrap();
}

#[tokio::test(start_paused = true)]
async fn actor_of_a_lost_host_moves_only_on_a_leader_that_sees_the_lattice() {
    let world = World::start(&["b", "c", "d"]).await;
    world.deploy(SPREAD, "").await.unwrap();
    world.pass(MINUTE).await;
    let before = world.planned_hosts().await;

    world.lattice.script().leads = false;
    world.lattice.remove(&before[0]);
    world.pass(10 * MINUTE).await;
    assert_eq!(world.planned_hosts().await, before, "a follower moves nothing");

    world.lattice.script().is_isolated = true;
    world.lattice.script().leads = true;
    world.pass(10 * MINUTE).await;
    assert_eq!(
        world.planned_hosts().await,
        before,
        "an isolated leader moves nothing"
    );

    world.lattice.script().is_isolated = false;
    world
        .until("the actor has moved", async || {
            world.planned_hosts().await != before
        })
        .await;
    assert_eq!(world.planned_hosts().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn hosts_that_vanish_together_keep_their_actors_for_five_minutes() {
    let world = World::start(&["b", "c", "d"]).await;
    world.deploy(SPREAD, "").await.unwrap();
    world.pass(MINUTE).await;
    let lost = world.planned_hosts().await.remove(0);
    let other = ["b", "c"].into_iter().find(|name| *name != lost).unwrap();
    world.lattice.remove(&lost);
    world.lattice.remove(other);

    world.pass(4 * MINUTE).await;
    assert!(world.planned_hosts().await.contains(&lost));
    assert_eq!(world.desired().await.gone.len(), 2);
    world
        .until("the lost host is given up", async || {
            !world.planned_hosts().await.contains(&lost)
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn rollout_waits_for_a_silent_host_and_then_takes_the_time_of_its_steps() {
    let world = World::start(&["b"]).await;
    world.deploy("", SLOW_ROLLOUT).await.unwrap();
    world.lattice.script().answers = false;
    world.deploy("config: { new: yes }", SLOW_ROLLOUT).await.unwrap();
    world.pass(MINUTE).await;
    assert_eq!(world.phase().await, Phase::Probing);

    world.lattice.script().answers = true;
    world
        .until("the first step begins", async || {
            world.phase().await == Phase::Progressing
        })
        .await;
    world.pass(19 * MINUTE).await;
    assert_eq!(world.phase().await, Phase::Progressing);
    world
        .until("the revision is promoted", async || {
            world.phase().await == Phase::Promoted
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn errors_on_another_host_roll_a_revision_back() {
    let world = World::start(&["b"]).await;
    world.deploy("", SLOW_ROLLOUT).await.unwrap();
    world.deploy("config: { new: yes }", SLOW_ROLLOUT).await.unwrap();
    world
        .until("the first step begins", async || {
            world.phase().await == Phase::Progressing
        })
        .await;
    world.lattice.script().failed_calls = 100;
    world
        .until("the revision is rolled back", async || {
            world.phase().await == Phase::Failed
        })
        .await;
    assert_eq!(world.desired().await.apps.values().next().unwrap().revision, 1);
}

#[tokio::test(start_paused = true)]
async fn reconciler_retries_a_failed_provider_less_and_less_often() {
    let world = World::start(&[]).await;
    let provider = "providers: { store: { capability: key-value, backend: redis, config: { url: '${secret:missing}' } } }";
    world.deploy("", provider).await.unwrap();
    let attempts = || {
        let condition = world.deployer.progress().all_conditions().remove(0);
        assert_eq!(
            (condition.kind, condition.object.as_str()),
            (ConditionKind::Provider, "default/app/store")
        );
        condition.attempts.unwrap()
    };
    let mut counts = vec![attempts()];
    for _ in 0..2 {
        world.pass(2 * MINUTE).await;
        counts.push(attempts());
    }
    let early = counts[1] - counts[0];
    let late = counts[2] - counts[1];
    assert!(0 < late && late < early, "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn host_gives_up_its_store_when_another_host_becomes_the_home() {
    let world = World::start(&["b"]).await;
    world
        .deploy(
            "",
            "providers: { store: { capability: key-value, backend: redb } }",
        )
        .await
        .unwrap();
    let custody = world.deployer.progress().guards[&store()]
        .health
        .custody()
        .unwrap();
    assert!(!custody.is_revoked());

    let home = "b".parse().unwrap();
    let index = world
        .mover
        .move_without_copy(&store(), &home, true, "test")
        .await
        .unwrap();
    world
        .until("the change is applied", async || {
            world.deployer.progress().reconciled >= index
        })
        .await;
    assert!(custody.is_revoked());
    assert!(world.gate().is_none());
}
