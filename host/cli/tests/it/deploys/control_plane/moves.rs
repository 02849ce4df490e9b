//! A move of keys between two Redis servers, which meets a new leader or a lost host at each of its steps.
//!
//! The host `a` is real. The scripted host `b` holds the move at a step by not applying it. Writes of `b` go straight to the
//! old server and are tracked nowhere, as after its crash, so they arrive only if the move begins another pass.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_capabilities::{Bucket, KeyValue as _};
use weft_compose::migration::{MigrationRecord, Step};
use weft_operations::moves::MoveOptions;
use weft_providers::Gate;
use weft_providers::key_value::{self, Guarded};
use weft_servers::Redis;

use super::world::{PATIENCE, World, store};
use crate::support::assert_has;

const BEFORE_SWITCH: [Step; 4] = [Step::Checking, Step::Copying, Step::Holding, Step::Draining];

/// The clock advances by this much for each millisecond of real time, which leaves the servers time to answer.
const TICK: Duration = Duration::from_millis(10);

struct Scene {
    world: World,
    old: Redis,
    new: Redis,
}

fn providers(server: &Redis) -> String {
    format!(
        "providers: {{ store: {{ capability: key-value, backend: redis, config: {{ url: '{}' }} }} }}",
        server.url()
    )
}

fn bucket() -> Bucket {
    Bucket::scoped("default", "app", "orders")
}

fn has(server: &Redis, key: &str) -> bool {
    server
        .cli(&["get", &format!("weft:{{default/app/orders}}:v:{key}")])
        .trim()
        == "v"
}

/// Runs `work` while the clock advances.
async fn ticking<T>(what: &str, work: impl Future<Output = T>) -> T {
    let tick = async {
        let started = Instant::now();
        while started.elapsed() < PATIENCE {
            tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(1)))
                .await
                .unwrap();
            tokio::time::advance(TICK).await;
        }
    };
    tokio::select! {
        done = work => done,
        () = tick => panic!("timed out waiting until {what}"),
    }
}

impl Scene {
    /// A move that is held at `step`. The store has the key `first`.
    async fn at(step: Step) -> Self {
        let scene = Self {
            world: World::start(&["b"]).await,
            old: Redis::start(),
            new: Redis::start(),
        };
        scene.world.deploy("", &providers(&scene.old)).await.unwrap();
        scene.write("first").await;

        // The check waits for no host, so only the lack of a leader holds it.
        scene.world.lattice.script().leads = step != Step::Checking;
        scene.world.lattice.script().stalls_at = Some(step);
        scene.begin(MoveOptions::default()).await;
        scene.reach(step).await;
        scene
    }

    async fn begin(&self, options: MoveOptions) {
        let manifest = self.world.manifest("", &providers(&self.new));
        ticking(
            "the move begins",
            self.world.mover.begin(&manifest, None, options, "test"),
        )
        .await
        .unwrap();
    }

    /// The record of the move, as `a` has applied it.
    fn record(&self) -> Option<Arc<MigrationRecord>> {
        self.world
            .deployer
            .progress()
            .desired
            .migrations
            .get(&store())
            .cloned()
    }

    async fn until(&self, what: &str, check: impl Fn() -> bool) {
        let poll = async {
            while !check() {
                tokio::time::sleep(TICK).await;
            }
        };
        ticking(what, poll).await;
    }

    async fn reach(&self, step: Step) {
        self.until(&format!("the move is {step}"), || {
            self.record().is_some_and(|record| record.step == step)
        })
        .await;
    }

    /// Waits until the move reports that it waits for `host`, and checks that actors can write to the old store meanwhile.
    async fn expect_wait_for(&self, host: &str) {
        let expected = format!("{host} uses the old backend");
        let waiting = || self.world.mover.reports.report(&store())?.waiting;
        self.until(&expected, || {
            waiting().is_some_and(|reason| reason.contains(&expected))
        })
        .await;

        self.reach(Step::Copying).await;
        assert!(!self.is_paused());
        self.write("meanwhile").await;
        assert!(has(&self.old, "meanwhile"));
    }

    fn release(&self) {
        self.world.lattice.script().leads = true;
        self.world.lattice.script().stalls_at = None;
    }

    fn is_paused(&self) -> bool {
        self.gate().is_paused()
    }

    fn gate(&self) -> Arc<key_value::Gate> {
        match self.world.gate() {
            Some(Gate::KeyValue(gate)) => gate,
            _ => panic!("the store is not open"),
        }
    }

    /// The store as the actors on `a` use it.
    fn keys(&self) -> Guarded {
        Guarded(self.gate())
    }

    async fn write(&self, key: &str) {
        self.keys().set(&bucket(), key, "v".into()).await.unwrap();
    }

    async fn write_on_b(&self, key: &str) {
        let old = self.gate().store();
        old.set(&bucket(), key, "v".into()).await.unwrap();
    }

    /// Lets the move end, and checks that the new store has `keys` and gets later writes.
    async fn finish(&self, keys: &[&str]) {
        self.release();
        self.until("the move ends", || {
            self.record().is_none_or(|record| !record.is_active())
        })
        .await;
        assert_eq!(self.record(), None);
        assert!(!self.is_paused());

        self.write("last").await;
        for key in keys.iter().chain(&["first", "last"]) {
            assert!(has(&self.new, key), "the new store lacks {key}");
        }
        assert!(!has(&self.old, "last"));

        let desired = self.world.desired().await;
        assert_eq!(
            desired.providers[&store()].revision,
            2,
            "the provider switches once"
        );
        assert!(desired.apps[&store().app_name()].copied.contains(&store()));
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_copies_again_at_each_step_before_the_switch() {
    for step in BEFORE_SWITCH {
        let mut scene = Scene::at(step).await;
        let key = step.to_string();
        scene.write_on_b(&key).await;

        scene.world.elect("b").await;
        scene.finish(&[&key]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn restart_of_a_host_loses_none_of_its_writes_at_any_step_before_the_switch() {
    for step in BEFORE_SWITCH {
        let scene = Scene::at(step).await;
        let key = step.to_string();
        scene.write_on_b(&key).await;

        scene.world.lattice.restart(scene.world.lattice.remove("b"));
        scene.finish(&[&key]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_is_lost_during_a_pass_blocks_the_switch_until_it_returns() {
    for step in &BEFORE_SWITCH[1..] {
        let scene = Scene::at(*step).await;
        let lost = scene.world.lattice.remove("b");
        scene.release();
        scene.expect_wait_for("b").await;

        scene.write_on_b("cut-off").await;
        scene.world.lattice.restart(lost);
        scene.finish(&["meanwhile", "cut-off"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn forced_move_continues_without_a_lost_host() {
    let scene = Scene::at(Step::Holding).await;
    scene.world.lattice.remove("b");
    scene.expect_wait_for("b").await;

    scene
        .begin(MoveOptions {
            force: true,
            ..MoveOptions::default()
        })
        .await;
    scene.finish(&["meanwhile"]).await;
}

#[tokio::test(start_paused = true)]
async fn host_that_is_lost_before_the_first_pass_or_after_the_switch_is_not_awaited() {
    for step in [Step::Checking, Step::Switched] {
        let scene = Scene::at(step).await;
        scene.world.lattice.remove("b");
        scene.finish(&[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn next_leader_waits_for_the_former_one_but_not_for_itself() {
    let mut scene = Scene::at(Step::Copying).await;
    let former = scene.world.lattice.remove("a");
    scene.world.elect("b").await;
    scene.release();
    scene.expect_wait_for("a").await;

    scene.world.lattice.restart(former);
    scene.finish(&["meanwhile"]).await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_after_the_switch_only_ends_the_move() {
    let mut scene = Scene::at(Step::Switched).await;
    assert!(scene.is_paused());

    scene.world.elect("b").await;
    scene.finish(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn writes_between_the_copy_and_the_pause_arrive() {
    let scene = Scene::at(Step::Copying).await;
    scene.release();

    // The last of these writes come after the copy, and one waits through the pause.
    let mut keys = Vec::new();
    let writing = async {
        while scene.record().is_some() {
            let key = keys.len().to_string();
            let written = scene.keys().set(&bucket(), &key, "v".into()).await;
            keys.extend(written.map(|()| key));
        }
    };
    ticking("the move ends", writing).await;

    scene.finish(&[]).await;
    assert!(!keys.is_empty());
    for key in &keys {
        assert!(
            scene.keys().exists(&bucket(), key).await.unwrap(),
            "{key} of {}",
            keys.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn pause_ends_if_a_host_does_not_follow() {
    for step in [Step::Holding, Step::Draining] {
        let scene = Scene::at(step).await;
        assert!(scene.is_paused());

        // `b` applies nothing that this host can see, so the next pass stays in its first step.
        scene.world.lattice.script().is_isolated = true;
        scene.release();
        scene.reach(Step::Copying).await;
        assert!(!scene.is_paused());

        scene.world.lattice.script().is_isolated = false;
        scene.finish(&[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn move_refuses_deploys_of_other_settings_and_can_be_cancelled_until_the_switch() {
    for step in BEFORE_SWITCH {
        let scene = Scene::at(step).await;
        let refused = scene.world.deploy("", &providers(&scene.new)).await.unwrap_err();
        assert_has(&refused, "is being moved");

        scene.world.mover.cancel(&store(), "test").await.unwrap();
        scene.reach(Step::Failed).await;
        assert!(!scene.is_paused(), "{step}");
        scene.write("last").await;
        assert!(has(&scene.old, "last") && !has(&scene.new, "last"), "{step}");
    }
}
