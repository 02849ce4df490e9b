//! Durable calls on one host, on SQLite and on Postgres.

use serde_json::Value;
use weft_servers::{PgBouncer, Postgres, eventually, when};

use crate::calls::link_options::{Work, text};
use crate::support::apps::again;
use crate::support::{Weft, assert_has};

pub(crate) fn postgres(url: &str) -> String {
    format!("postgres, config: {{ url: '{url}' }}")
}

/// Creates the tables that the guest writes to.
pub(crate) async fn create_tables(host: &Weft) {
    for table in ["committed (name TEXT)", "ran (name TEXT, attempt BIGINT)"] {
        host.cli(&["sql", "work", &format!("CREATE TABLE {table}")]).await;
    }
}

pub(crate) async fn start(work: Work<'_>) -> Weft {
    let host = Weft::app(&work.file(), &[]);
    create_tables(&host).await;
    host
}

/// The first column of a query's rows.
pub(crate) async fn column(host: &Weft, query: &str) -> Vec<String> {
    let result: Value =
        serde_json::from_str(&host.cli(&["sql", "work", query, "--output", "json"]).await).unwrap();
    let rows = result["rows"].as_array().unwrap().iter();
    rows.map(|row| row[0].as_str().map_or_else(|| row[0].to_string(), str::to_owned))
        .collect()
}

/// The names and attempts of the jobs that have succeeded.
pub(crate) async fn ran(host: &Weft) -> Vec<String> {
    column(host, "SELECT name || ' ' || attempt FROM ran ORDER BY 1").await
}

/// Waits until the numbers of ready, scheduled, running and dead jobs are `expected`.
pub(crate) async fn until_counts(host: &Weft, expected: [u64; 4]) -> Value {
    eventually(&format!("the queue has {expected:?} jobs"), async || {
        when(host.api("/v1/jobs"), |listed| {
            ["ready", "scheduled", "running", "dead"].map(|state| listed["queues"][0][state].as_u64())
                == expected.map(Some)
        })
    })
    .await
}

pub(crate) async fn enqueue(host: &Weft, query: &str) {
    assert_eq!(text(host, &format!("/enqueue?{query}")).await, "ended", "{query}");
}

async fn jobs_follow_their_transactions_and_options(db: &str) {
    let host = start(Work {
        db,
        ..Work::with("queue: db")
    })
    .await;
    for query in [
        "name=alone",
        "name=committed&end=commit",
        "name=rolled-back&end=rollback",
        "name=dropped&end=drop",
        "name=large&pad=1000000",
        "name=retried&how=flaky-1-k",
        "name=delayed&delay=300",
        "name=later&delay=3600000",
        "name=first&key=k",
    ] {
        enqueue(&host, query).await;
    }
    // On Postgres, a duplicate conflicts with the worker that claims or finishes the first job at the same moment.
    let mut answer = String::new();
    for _ in 0..3 {
        answer = text(&host, "/enqueue?name=second&key=k&end=commit").await;
        if answer != "Error::Busy" {
            break;
        }
    }
    assert_eq!(answer, "ended");
    assert_eq!(host.get("/enqueue?name=trapped&end=trap").await.status, 500);
    // A job that can't be stored fails its transaction, or else its caller.
    assert_has(
        &text(&host, "/enqueue?name=huge&pad=5000000&end=commit").await,
        "too large",
    );
    assert_eq!(host.get("/enqueue?name=huge&pad=5000000").await.status, 500);
    assert_has(&text(&host, "/enqueue?at=1800000000").await, "not in seconds");
    assert_eq!(
        text(&host, "/call/typed").await,
        "Ok(42)",
        "a function with a result is called at once"
    );
    until_counts(&host, [0, 1, 0, 0]).await;
    enqueue(&host, "name=third&key=k").await;
    until_counts(&host, [0, 1, 0, 0]).await;
    assert_eq!(
        ran(&host).await,
        [
            "alone 1",
            "committed 1",
            "delayed 1",
            "first 1",
            "large 1",
            "retried 2"
        ]
    );
    assert_eq!(
        column(&host, "SELECT name FROM committed ORDER BY 1").await,
        ["committed", "second"]
    );
    let delay_minutes = "SELECT (run_at - created_at + 30000) / 60000 FROM weft_jobs WHERE state = 'waiting'";
    assert_eq!(column(&host, delay_minutes).await, ["60"]);
    // Finished jobs are gone, except for a key, which a starting worker removes after a day.
    assert_eq!(
        column(&host, "SELECT state FROM weft_jobs ORDER BY 1").await,
        ["done", "waiting"]
    );
    host.cli(&[
        "sql",
        "work",
        "UPDATE weft_jobs SET ended_at = ended_at - 86400001",
    ])
    .await;
    let host = again(host.kill());
    eventually("the key is removed", async || {
        column(&host, "SELECT state FROM weft_jobs").await == ["waiting"]
    })
    .await;
    host.cli(&["jobs", "retry", "back", "--state", "scheduled"]).await;
    eventually("the scheduled job runs", async || {
        ran(&host).await.contains(&"later 1".to_owned())
    })
    .await;
}

#[tokio::test]
async fn jobs_on_sqlite_follow_their_transactions_and_options() {
    jobs_follow_their_transactions_and_options("sqlite").await;
}

#[tokio::test]
async fn jobs_on_postgres_follow_their_transactions_and_options() {
    let server = Postgres::start();
    jobs_follow_their_transactions_and_options(&postgres(&server.url())).await;
}

#[tokio::test]
async fn job_that_keeps_failing_is_kept_with_its_reason_until_it_is_retried_or_cancelled() {
    let host = start(Work::with("queue: db, retries: 1")).await;
    enqueue(&host, "name=flaky&how=flaky-2-k").await;
    enqueue(&host, "name=failing&how=fail&key=ada@example.com").await;
    let listed = until_counts(&host, [0, 0, 0, 2]).await;
    let plain = host.cli(&["get", "jobs", "--dead"]).await;
    assert!(
        plain.contains("trap") && !plain.contains("told to trap") && !listed.to_string().contains("ada@"),
        "{plain}"
    );
    let detailed = host.cli(&["get", "jobs", "--dead", "--payloads"]).await;
    for part in [
        "it was told to trap",
        "the mail server said no",
        "ada@example.com",
    ] {
        assert_has(&detailed, part);
    }
    let job = listed["jobs"]
        .as_array()
        .unwrap()
        .iter()
        .find(|job| job["reason"] == "trap")
        .unwrap();
    assert_eq!(job["attempts"], 2);
    let trace = host.cli(&["trace", job["root_id"].as_str().unwrap()]).await;
    assert!(
        trace.contains("jobs enqueue") && trace.matches("  work/back work.job").count() == 2,
        "{trace}"
    );
    host.cli_until(&["get", "conditions"], "some jobs are dead").await;
    let metrics = crate::support::get(host.monitor, "/metrics").await;
    assert!(
        metrics
            .text()
            .lines()
            .any(|line| line.starts_with("weft_jobs_stored")
                && line.contains("dead")
                && !line.ends_with(" 0"))
    );

    host.cli(&["jobs", "retry", "back", job["id"].as_str().unwrap()])
        .await;
    until_counts(&host, [0, 0, 0, 1]).await;
    assert_eq!(ran(&host).await, ["flaky 1"]);
    assert_has(
        &host
            .cli_fails(3, &["jobs", "cancel", "back", job["id"].as_str().unwrap()])
            .await,
        "do not exist",
    );
    assert_eq!(
        host.cli(&["jobs", "cancel", "back", "--dead"]).await,
        "jobs cancelled: 1\n"
    );
    eventually("the condition ends", async || {
        !host.cli(&["get", "conditions"]).await.contains("dead")
    })
    .await;
    assert_has(
        &host.cli(&["events"]).await,
        "asked to cancel all dead jobs of default/work/back",
    );
}

#[tokio::test]
async fn host_runs_no_more_jobs_than_the_queue_allows_and_returns_them_when_it_stops() {
    let work = Work {
        back: "limits: { timeout: 1h }",
        ..Work::with("queue: db, concurrency: 3")
    };
    let host = Weft::app(&work.file(), &["--drain-timeout", "1s"]);
    enqueue(&host, "how=hang&times=10").await;
    until_counts(&host, [7, 0, 3, 0]).await;
    assert_has(
        &host
            .cli_fails(3, &["jobs", "cancel", "back", "--state", "running"])
            .await,
        "running jobs",
    );
    let host = again(host.stop());
    until_counts(&host, [7, 0, 3, 0]).await;
    assert_eq!(
        column(&host, "SELECT sum(attempts) FROM weft_jobs").await,
        ["3"],
        "the stopped attempts do not count"
    );
}

#[tokio::test]
async fn plan_names_stored_jobs_that_would_not_run_and_they_survive_deploys() {
    let with = Work::with("queue: db").file();
    let without = Work::with("").file();
    let host = start(Work::with("queue: db")).await;
    enqueue(&host, "name=kept&delay=3600000").await;
    let warnings = async |app: &str| String::from_utf8(host.try_cli(&["plan", app]).await.stderr).unwrap();
    assert_has(
        &warnings(&without.arg()).await,
        "stores 1 job for `job` of default/work/back, but the new revision has no link",
    );
    let changed = Work::with("queue: db, retries: 3").file();
    assert!(!warnings(&changed.arg()).await.contains("warning"));
    host.cli_fails(3, &["deploy", &without.arg()]).await;
    host.cli(&["deploy", &without.arg(), "--break-callers"]).await;
    host.cli(&["deploy", &with.arg()]).await;
    host.cli(&[
        "sql",
        "work",
        "UPDATE weft_jobs SET types = 'of an earlier revision'",
    ])
    .await;
    assert_has(&warnings(&changed.arg()).await, "has other parameters");
    let refused = host
        .try_cli(&["link", "put", "front", "test:resilient/work", "--to", "front"])
        .await;
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        "this link has a `queue`",
    );
    host.cli(&["jobs", "retry", "back", "--state", "scheduled"]).await;
    until_counts(&host, [0; 4]).await;
    assert_eq!(ran(&host).await, ["kept 1"]);
}

#[tokio::test]
async fn deleted_link_takes_no_new_jobs_and_runs_the_stored_ones() {
    let host = start(Work::with("queue: db")).await;
    enqueue(&host, "name=stored&delay=3600000").await;
    host.cli(&["link", "delete", "front", "test:resilient/work"])
        .await;
    assert_eq!(host.get("/enqueue?name=new").await.status, 503);
    host.cli(&["jobs", "retry", "back", "--state", "scheduled"]).await;
    until_counts(&host, [0; 4]).await;
    assert_eq!(ran(&host).await, ["stored 1"]);
}

#[tokio::test]
async fn row_that_no_link_covers_or_whose_arguments_do_not_fit_is_not_run() {
    let host = start(Work::with("queue: db, retries: 0")).await;
    for (name, change) in [
        // Without a link, the default number of retries applies.
        ("a", "interface_name = 'wasi:cli/run', attempts = 10"),
        ("b", "function_name = 'gone'"),
        ("c", "args = x'ff'"),
    ] {
        enqueue(&host, &format!("name={name}&key={name}&delay=3600000")).await;
        host.cli(&[
            "sql",
            "work",
            &format!("UPDATE weft_jobs SET run_at = 0, {change} WHERE job_key = '{name}'"),
        ])
        .await;
    }
    let listed = until_counts(&host, [0, 0, 0, 3]).await.to_string();
    for reason in [
        "no link with this queue covers",
        "no longer exports",
        "can't take the stored arguments",
    ] {
        assert_has(&listed, reason);
    }
    // The table comes back if it is lost, as it is after a restore of an older backup.
    host.cli(&["sql", "work", "DROP TABLE weft_jobs"]).await;
    enqueue(&host, "name=new").await;
    until_counts(&host, [0; 4]).await;
    assert_eq!(ran(&host).await, ["new 1"]);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn jobs_that_an_aborted_rollout_leaves_without_a_link_are_a_condition_and_can_be_cancelled() {
        let host = start(Work::with("")).await;
        let next = Work {
            more: "rollout: { steps: [50%], each: 1h }",
            ..Work::with("queue: db")
        }
        .file();
        // An aborted revision keeps its links for as long as its calls can last.
        let manifest = std::fs::read_to_string(next.arg()).unwrap();
        next.write(&manifest.replace("component:", "limits: { timeout: 2s }, component:"));
        host.cli(&["deploy", &next.arg(), "--detach"]).await;
        // Only the new revision accepts the options of a job.
        eventually("a job is stored", async || {
            text(&host, "/enqueue?delay=3600000").await == "ended"
        })
        .await;
        host.cli(&["rollout", "abort", "work"]).await;
        host.cli_until(&["get", "conditions"], "stored jobs do not run")
            .await;
        host.cli(&["jobs", "cancel", "back", "--state", "scheduled"])
            .await;
        eventually("the condition ends", async || {
            !host.cli(&["get", "conditions"]).await.contains("stored jobs")
        })
        .await;
        assert_eq!(host.api("/v1/jobs")["queues"], serde_json::json!([]));
    }

    #[tokio::test]
    async fn jobs_move_from_sqlite_to_postgres_and_an_outage_there_is_a_condition() {
        let host = start(Work::with("queue: db")).await;
        let mut server = Postgres::start();
        enqueue(&host, "name=moved&key=k&delay=3600000").await;
        let db = postgres(&server.url());
        host.cli(&[
            "deploy",
            &Work {
                db: &db,
                ..Work::with("queue: db")
            }
            .file()
            .arg(),
            "--copy",
        ])
        .await;
        enqueue(&host, "name=duplicate&key=k").await;
        server.kill();
        host.cli_until(&["get", "conditions"], "jobs do not run").await;
        assert_eq!(
            host.get("/enqueue?name=lost").await.status,
            503,
            "the caller learns that its job was not stored"
        );
        server.restart();
        until_counts(&host, [0, 1, 0, 0]).await;
        host.cli(&["jobs", "retry", "back", "--state", "scheduled"]).await;
        until_counts(&host, [0; 4]).await;
        assert_eq!(ran(&host).await, ["moved 1"]);
    }
}

mod services {
    use super::*;

    #[tokio::test]
    async fn jobs_behind_a_pooler_follow_their_transactions_and_options() {
        let server = Postgres::start();
        let pooler = PgBouncer::start(&server, "pool_mode = transaction");
        jobs_follow_their_transactions_and_options(&postgres(&server.url_at(pooler.port()))).await;
    }
}
