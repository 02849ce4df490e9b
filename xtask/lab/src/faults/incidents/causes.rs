//! The incidents with the problem and the alert that each must raise, and the changes that must raise nothing.

use std::thread::sleep;
use std::time::Duration;

use super::payments::{Answer, Payments};
use super::signals::Problem;
use crate::faults::checkout::Shop;

/// The only host of the actor `shipping`.
pub(super) const WORKER: &str = "h4";
/// The host that an autoscaler adds and removes.
pub(super) const SPARE: &str = "h5";
/// Stands for the address of the payment API.
const PAYMENT_API: &str = "the payment API";
const DATABASE: &str = "default/checkout/db";

pub(super) struct Stage {
    pub(super) shop: Shop,
    pub(super) payments: Payments,
}

type Step = fn(&mut Stage) -> anyhow::Result<()>;

pub(super) struct Change {
    pub(super) name: &'static str,
    pub(super) make: Step,
}

pub(super) const CHANGES: [Change; 3] = [
    Change {
        name: "healthy deploy",
        make: |stage| stage.shop.deploy("healthy.yaml"),
    },
    Change {
        name: "healthy drain",
        make: drain_and_return,
    },
    Change {
        name: "healthy scaling",
        make: |stage| {
            stage.shop.launch(SPARE)?;
            sleep(Duration::from_secs(5));
            stage.shop.stop(SPARE)
        },
    },
];

pub(super) struct Incident {
    pub(super) name: &'static str,
    /// The kinds of problems that name the cause.
    kinds: &'static [&'static str],
    /// The object of that problem.
    object: &'static str,
    pub(super) alert: &'static str,
    pub(super) begin: Step,
    /// Runs repeatedly while the incident lasts.
    pub(super) go_on: Step,
    pub(super) end: Step,
}

impl Incident {
    pub(super) fn is_named_by(&self, problem: &Problem, stage: &Stage) -> bool {
        let object = self
            .object
            .replace(PAYMENT_API, &format!("127.0.0.1:{}", stage.payments.port()));
        problem.needs_person && self.kinds.contains(&problem.kind.as_str()) && problem.object == object
    }
}

const NOTHING: Step = |_| Ok(());
const PAY: Step = |stage| answer(stage, Answer::PAID);
const DEPLOY_FIRST: Step = |stage| stage.shop.deploy("first.yaml");

pub(super) const INCIDENTS: [Incident; 12] = [
    Incident {
        name: "payment API hangs",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftServerFailing",
        begin: |stage| answer(stage, Answer::paid_after(Duration::from_secs(30))),
        go_on: NOTHING,
        end: PAY,
    },
    Incident {
        name: "payment API answers 503",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftServerFailing",
        begin: |stage| answer(stage, Answer::with_status(503)),
        go_on: NOTHING,
        end: PAY,
    },
    Incident {
        name: "payment key has expired",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftRouteFailing",
        begin: |stage| answer(stage, Answer::with_status(401)),
        go_on: NOTHING,
        end: PAY,
    },
    Incident {
        name: "database is down",
        kinds: &["store"],
        object: DATABASE,
        alert: "WeftProviderDown",
        begin: |stage| {
            stage.shop.postgres.kill();
            Ok(())
        },
        go_on: NOTHING,
        end: |stage| {
            stage.shop.postgres.restart();
            Ok(())
        },
    },
    Incident {
        name: "table is locked",
        kinds: &["slow", "store"],
        object: DATABASE,
        alert: "WeftProviderSlow",
        begin: |stage| sql(stage, "BEGIN; LOCK TABLE products; PREPARE TRANSACTION 'lock'"),
        go_on: NOTHING,
        end: |stage| sql(stage, "ROLLBACK PREPARED 'lock'"),
    },
    Incident {
        name: "release needs a missing column",
        kinds: &["release"],
        object: "default/checkout/orders",
        alert: "WeftReleaseFailing",
        begin: |stage| stage.shop.deploy("missing-column.yaml"),
        go_on: NOTHING,
        end: |stage| stage.shop.weft(&["rollback", "checkout"]),
    },
    Incident {
        name: "rate limit is too low",
        kinds: &["rejected"],
        object: "default/checkout/front",
        alert: "WeftRouteRateLimited",
        begin: |stage| stage.shop.deploy("rate-limit.yaml"),
        go_on: NOTHING,
        end: DEPLOY_FIRST,
    },
    Incident {
        name: "actor has too few slots",
        kinds: &["saturated"],
        object: "default/checkout/orders",
        alert: "WeftActorSaturated",
        begin: |stage| {
            stage.shop.deploy("small.yaml")?;
            answer(stage, Answer::paid_after(Duration::from_secs(2)))
        },
        go_on: NOTHING,
        end: |stage| PAY(stage).and_then(|()| DEPLOY_FIRST(stage)),
    },
    Incident {
        name: "NATS is down",
        kinds: &["nats"],
        object: "",
        alert: "WeftNatsLost",
        begin: |stage| {
            stage.shop.nats.kill();
            Ok(())
        },
        go_on: NOTHING,
        end: |stage| {
            stage.shop.nats.restart();
            Ok(())
        },
    },
    Incident {
        name: "host freezes",
        kinds: &["host"],
        object: WORKER,
        alert: "WeftRouteFailing",
        begin: |stage| stage.shop.host(WORKER).map(|host| host.pause()),
        go_on: NOTHING,
        end: |stage| stage.shop.host(WORKER).map(|host| host.resume()),
    },
    Incident {
        name: "host dies",
        kinds: &["host"],
        object: WORKER,
        alert: "WeftRouteFailing",
        begin: |stage| {
            stage.shop.kill(WORKER);
            Ok(())
        },
        go_on: NOTHING,
        end: |stage| stage.shop.launch(WORKER),
    },
    // This problem lasts for 15 minutes, so no other incident can follow.
    Incident {
        name: "host crashes again and again",
        kinds: &["crashes"],
        object: WORKER,
        alert: "WeftHostCrashing",
        begin: NOTHING,
        go_on: |stage| {
            stage.shop.kill(WORKER);
            sleep(Duration::from_secs(3));
            stage.shop.launch(WORKER)
        },
        end: NOTHING,
    },
];

#[expect(clippy::unnecessary_wraps, reason = "it is a step")]
fn answer(stage: &mut Stage, answer: Answer) -> anyhow::Result<()> {
    stage.payments.set(answer);
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "it is a step")]
fn sql(stage: &mut Stage, statements: &str) -> anyhow::Result<()> {
    stage.shop.postgres.run(statements);
    Ok(())
}

/// Drains the worker, restarts it, and gives it its actor back.
fn drain_and_return(Stage { shop, .. }: &mut Stage) -> anyhow::Result<()> {
    shop.weft(&["drain", WORKER])?;
    let substitute = shop.host_of("shipping")?;
    shop.restart(WORKER)?;

    shop.weft(&["uncordon", WORKER])?;
    shop.weft(&["actor", "place", "shipping", "--host", WORKER])?;
    shop.wait_until_compiled()?;
    shop.weft(&["actor", "unplace", "shipping", "--host", &substitute])
}
