//! The incidents with the problem and the alert that each must raise.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use weft_servers::Process;
use xtask::sh;

use super::payments::{Answer, Payments, WRONG_KEY};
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
    /// The process that keeps pausing a host.
    pub(super) starving: Option<Process>,
}

pub(super) type Step = fn(&mut Stage) -> anyhow::Result<()>;

pub(super) struct Incident {
    pub(super) name: &'static str,
    /// The kinds of problems that name the cause.
    kinds: &'static [&'static str],
    /// The object of that problem.
    object: &'static str,
    /// A part of the reason of that problem.
    says: &'static str,
    pub(super) alert: &'static str,
    /// The percentage of the requests that the incident must spoil.
    pub(super) spoils_min: f64,
    /// Whether only a comparison with earlier minutes reveals it.
    pub(super) needs_baseline: bool,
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
        problem.needs_person
            && self.kinds.contains(&problem.kind.as_str())
            && problem.object == object
            && problem.reason.contains(self.says)
    }
}

const NOTHING: Step = |_| Ok(());
const PAY: Step = |stage| answer(stage, Answer::PAID);
const DEPLOY_FIRST: Step = |stage| stage.shop.deploy("first.yaml");

/// The usual properties of an incident.
const OUTAGE: Incident = Incident {
    name: "",
    kinds: &[],
    object: "",
    says: "",
    alert: "",
    spoils_min: 50.0,
    needs_baseline: false,
    begin: NOTHING,
    go_on: NOTHING,
    end: NOTHING,
};
/// An incident in which all requests succeed.
const SLOWDOWN: Incident = Incident {
    spoils_min: 0.0,
    needs_baseline: true,
    ..OUTAGE
};

pub(super) const INCIDENTS: [Incident; 22] = [
    Incident {
        name: "payment API slows down",
        kinds: &["slow-server"],
        object: PAYMENT_API,
        alert: "WeftServerSlow",
        begin: |stage| answer(stage, Answer::paid_after(Duration::from_secs(3))),
        end: PAY,
        ..SLOWDOWN
    },
    Incident {
        name: "one host is slow",
        kinds: &["slow-host"],
        object: "h3",
        alert: "WeftHostSlow",
        begin: starve_host,
        end: resume_host,
        ..SLOWDOWN
    },
    Incident {
        name: "release is slow",
        kinds: &["release"],
        object: "default/checkout/orders",
        says: "price",
        alert: "WeftReleaseSlow",
        begin: |stage| stage.shop.deploy("slow.yaml"),
        end: DEPLOY_FIRST,
        ..SLOWDOWN
    },
    Incident {
        name: "release locks everyone out",
        kinds: &["release"],
        object: "default/checkout/front",
        says: "status 401",
        alert: "WeftReleaseRejecting",
        begin: |stage| stage.shop.deploy("locked.yaml"),
        end: |stage| stage.shop.deploy("unlocked.yaml"),
        ..OUTAGE
    },
    Incident {
        name: "one endpoint is down",
        kinds: &["failing", "release"],
        object: "default/checkout/orders",
        says: "GET /orders/receipts",
        alert: "WeftRouteFailing",
        spoils_min: 5.0,
        begin: |stage| sql(stage, "ALTER VIEW receipts RENAME TO old_receipts"),
        end: |stage| sql(stage, "ALTER VIEW old_receipts RENAME TO receipts"),
        ..OUTAGE
    },
    Incident {
        name: "schedule fails",
        kinds: &["schedule"],
        object: "default/checkout/invoices",
        says: "does not exist",
        alert: "WeftNeedsAttention",
        spoils_min: 0.0,
        begin: |stage| sql(stage, "ALTER VIEW invoices RENAME TO old_invoices"),
        end: |stage| sql(stage, "ALTER VIEW old_invoices RENAME TO invoices"),
        ..OUTAGE
    },
    Incident {
        name: "OTLP receiver answers 401",
        kinds: &["telemetry"],
        says: "401",
        alert: "WeftNeedsAttention",
        spoils_min: 0.0,
        begin: export_in_vain,
        end: |stage| stage.shop.stop(SPARE),
        ..OUTAGE
    },
    Incident {
        name: "payment key is wrong on one host",
        kinds: &["server"],
        object: PAYMENT_API,
        says: "Only the host h2",
        alert: "WeftRouteFailing",
        spoils_min: 15.0,
        begin: |stage| stage.shop.put_key_on("h2", WRONG_KEY),
        end: |stage| stage.shop.put_key_on("h2", "test-key"),
        ..OUTAGE
    },
    Incident {
        name: "payment API hangs up",
        kinds: &["server"],
        object: PAYMENT_API,
        says: "the connection closed",
        alert: "WeftServerFailing",
        begin: |stage| answer(stage, Answer::NONE),
        end: PAY,
        ..OUTAGE
    },
    Incident {
        name: "database login is wrong",
        kinds: &["store"],
        object: DATABASE,
        says: "password authentication failed",
        alert: "WeftProviderDown",
        begin: |stage| {
            let url = format!(
                "postgres://nobody:wrong@127.0.0.1:{}/weft",
                stage.shop.postgres.port()
            );
            stage.shop.put_secret("database-url", &url)
        },
        end: |stage| stage.shop.put_secret("database-url", &stage.shop.postgres.url()),
        ..OUTAGE
    },
    Incident {
        name: "payment API hangs",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftServerFailing",
        begin: |stage| answer(stage, Answer::paid_after(Duration::from_secs(30))),
        end: PAY,
        ..OUTAGE
    },
    Incident {
        name: "payment API answers 503",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftServerFailing",
        says: "responded with 503",
        begin: |stage| answer(stage, Answer::with_status(503)),
        end: PAY,
        ..OUTAGE
    },
    Incident {
        name: "payment key has expired",
        kinds: &["server"],
        object: PAYMENT_API,
        alert: "WeftRouteFailing",
        says: "status 401",
        begin: |stage| answer(stage, Answer::with_status(401)),
        end: PAY,
        ..OUTAGE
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
        end: |stage| {
            stage.shop.postgres.restart();
            Ok(())
        },
        ..OUTAGE
    },
    Incident {
        name: "table is locked",
        kinds: &["slow", "store"],
        object: DATABASE,
        alert: "WeftProviderSlow",
        begin: |stage| sql(stage, "BEGIN; LOCK TABLE products; PREPARE TRANSACTION 'lock'"),
        end: |stage| sql(stage, "ROLLBACK PREPARED 'lock'"),
        ..OUTAGE
    },
    Incident {
        name: "release needs a missing column",
        kinds: &["release"],
        object: "default/checkout/orders",
        alert: "WeftReleaseFailing",
        begin: |stage| stage.shop.deploy("missing-column.yaml"),
        end: |stage| stage.shop.weft(&["rollback", "checkout"]),
        ..OUTAGE
    },
    Incident {
        name: "rate limit is too low",
        kinds: &["rejected"],
        object: "default/checkout/front",
        alert: "WeftRouteRateLimited",
        begin: |stage| stage.shop.deploy("rate-limit.yaml"),
        end: DEPLOY_FIRST,
        ..OUTAGE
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
        end: |stage| PAY(stage).and_then(|()| DEPLOY_FIRST(stage)),
        ..OUTAGE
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
        end: |stage| {
            stage.shop.nats.restart();
            Ok(())
        },
        ..OUTAGE
    },
    Incident {
        name: "host freezes",
        kinds: &["host"],
        object: WORKER,
        alert: "WeftRouteFailing",
        begin: |stage| stage.shop.host(WORKER).map(|host| host.pause()),
        end: |stage| stage.shop.host(WORKER).map(|host| host.resume()),
        ..OUTAGE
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
        end: |stage| stage.shop.launch(WORKER),
        ..OUTAGE
    },
    // This problem lasts for 15 minutes, so no other incident can follow.
    Incident {
        name: "host crashes again and again",
        kinds: &["crashes"],
        object: WORKER,
        alert: "WeftHostCrashing",
        go_on: |stage| {
            stage.shop.kill(WORKER);
            sleep(Duration::from_secs(3));
            stage.shop.launch(WORKER)
        },
        ..OUTAGE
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

/// Lets a host run for only a fifteenth of the time. The effect of a low priority would depend on the kernel. A healthy request takes
/// about 40 ms, so a pause must last well over five times as long to count as slow.
fn starve_host(stage: &mut Stage) -> anyhow::Result<()> {
    const STARVE: &str = r#"while kill -STOP "$0"; do sleep 0.4; kill -CONT "$0"; sleep 0.024; done"#;
    let host = stage.shop.host("h3")?.id().to_string();

    stage.starving = Some(Process::start(Command::new("sh").args(["-c", STARVE, &host])));
    Ok(())
}

fn resume_host(stage: &mut Stage) -> anyhow::Result<()> {
    stage.starving = None;

    let host = stage.shop.host("h3")?.id().to_string();
    let mut resume = Command::new("sh");
    sh::read(
        Duration::from_secs(10),
        resume.args(["-c", r#"kill -CONT "$0""#, &host]),
    )
    .map(drop)
}

/// Adds a host whose OTLP receiver rejects each export.
fn export_in_vain(stage: &mut Stage) -> anyhow::Result<()> {
    let receiver = Payments::start()?;
    receiver.set(Answer::with_status(401));

    let endpoint = format!("http://127.0.0.1:{}/v1/metrics", receiver.port());
    let variables = [
        ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "5000"),
    ];
    stage.shop.launch_with(SPARE, &variables)
}
