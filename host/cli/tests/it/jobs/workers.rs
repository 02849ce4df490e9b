//! A worker runs each job once while its host is healthy, and no job holds up the others.

use weft_servers::{Postgres, Proxy, eventually, when};

use super::queues::{column, enqueue, postgres, ran, start, until_counts};
use super::tables::Database;
use crate::calls::link_options::Work;
use crate::support::Weft;

#[tokio::test]
async fn worker_claims_no_more_jobs_than_its_actor_can_start() {
    let work = Work {
        back: "limits: { concurrency: 2, timeout: 1h }",
        ..Work::with("queue: db")
    };
    let host = Weft::app(&work.file(), &["--drain-timeout", "1s"]);
    enqueue(&host, "how=hang&times=8").await;
    until_counts(&host, [6, 0, 2, 0]).await;
    host.wait_until_live(2).await;
    assert_eq!(column(&host, "SELECT sum(attempts) FROM weft_jobs").await, ["2"]);
}

#[tokio::test]
async fn queue_keeps_the_options_of_the_revision_that_serves() {
    let work = |link, more| Work {
        back: "limits: { timeout: 1h }",
        more,
        ..Work::with(link)
    };
    let host = start(work("queue: db, concurrency: 4", "")).await;
    let next = work("queue: db, concurrency: 1", "rollout: { steps: [1%] }").file();
    host.cli(&["deploy", &next.arg(), "--paused"]).await;
    enqueue(&host, "how=hang&times=6").await;
    until_counts(&host, [2, 0, 4, 0]).await;
}

#[tokio::test]
async fn revision_that_rejects_jobs_is_rolled_back() {
    let work = |back, more| Work {
        back,
        more,
        ..Work::with("queue: db, concurrency: 32")
    };
    let host = start(work("limits: { concurrency: 32, timeout: 1h }", "")).await;
    let narrow = "limits: { concurrency: 1, queue: 0, timeout: 1h }";
    let next = work(narrow, "rollout: { steps: [100%], each: 1h }").file();
    host.cli(&["deploy", &next.arg(), "--detach"]).await;
    eventually("the revision is rolled back", async || {
        enqueue(&host, "how=hang&times=4").await;
        when(host.api("/v1/problems").to_string(), |problems| {
            problems.contains("rolled back")
        })
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn lease_is_renewed_while_a_job_uses_every_connection() {
        let database = Database::start();
        let db = format!(
            "postgres, config: {{ url: '{}', connections: 1 }}",
            database.server.url()
        );
        let work = Work {
            db: &db,
            back: "limits: { timeout: 1h }",
            ..Work::with("queue: db")
        };
        let host = start(work).await;
        // The job's statement keeps the only connection until the lease has been renewed.
        database
            .run(&[
                "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ \
             DECLARE first BIGINT := (SELECT run_at FROM weft_jobs); BEGIN \
             WHILE (SELECT run_at FROM weft_jobs) = first LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW; END $$",
                "CREATE TRIGGER wait BEFORE INSERT ON ran FOR EACH ROW EXECUTE FUNCTION wait()",
            ])
            .await;
        enqueue(&host, "name=slow").await;
        eventually("the job has run", async || {
            let ran = host
                .try_cli(&["sql", "work", "SELECT name || ' ' || attempt FROM ran"])
                .await;
            when(String::from_utf8(ran.stdout).unwrap(), |ran| {
                ran.contains("slow 1")
            })
        })
        .await;
    }

    #[tokio::test]
    async fn attempt_is_stopped_when_another_attempt_has_its_job() {
        let database = Database::start();
        let db = database.backend();
        for db in ["sqlite", &db] {
            let work = Work {
                db,
                back: "limits: { timeout: 1h }",
                ..Work::with("queue: db")
            };
            let host = start(work).await;
            enqueue(&host, "how=hang").await;
            until_counts(&host, [0, 0, 1, 0]).await;
            host.wait_until_live(1).await;
            let claim = "UPDATE weft_jobs SET attempts = attempts + 1, run_at = run_at + 3600000";
            host.cli(&["sql", "work", claim]).await;
            host.wait_until_idle().await;
            until_counts(&host, [0, 0, 1, 0]).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn attempt_is_stopped_when_its_lease_expires_while_the_database_is_unreachable() {
        let server = Postgres::start();
        let proxy = Proxy::to(server.port());
        let db = postgres(&server.url_at(proxy.port()));
        let host = start(Work {
            db: &db,
            back: "limits: { timeout: 1h }",
            ..Work::with("queue: db")
        })
        .await;
        enqueue(&host, "how=hang").await;
        until_counts(&host, [0, 0, 1, 0]).await;
        host.wait_until_live(1).await;
        proxy.cut();
        host.wait_until_idle().await;
    }

    #[tokio::test]
    async fn outcome_that_the_database_refuses_does_not_stop_the_queue() {
        let database = Database::start();
        let db = database.backend();
        let host = start(Work {
            db: &db,
            ..Work::with("queue: db, retries: 0")
        })
        .await;
        enqueue(&host, "name=before").await;
        database
            .run(&["ALTER TABLE weft_jobs ADD CHECK (reason NOT LIKE '%mail server%')"])
            .await;
        enqueue(&host, "how=fail").await;
        until_counts(&host, [0, 0, 0, 1]).await;
        enqueue(&host, "name=after").await;
        until_counts(&host, [0, 0, 0, 1]).await;
        assert_eq!(ran(&host).await, ["after 1", "before 1"]);
    }

    #[tokio::test]
    async fn retry_and_cancel_change_more_jobs_than_one_statement_does() {
        let server = Postgres::start();
        for db in ["sqlite", &postgres(&server.url())] {
            let work = Work {
                db,
                back: "limits: { timeout: 1h }",
                ..Work::with("queue: db, concurrency: 1")
            };
            let host = start(work).await;
            // This job keeps the worker from claiming the others.
            enqueue(&host, "how=hang").await;
            until_counts(&host, [0, 0, 1, 0]).await;
            let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 12000) \
            INSERT INTO weft_jobs SELECT 'dead-' || i, app, actor, interface_name, function_name, types, args, NULL, trace, \
            'dead', 1, NULL, created_at, created_at, 'trap' FROM weft_jobs, n";
            host.cli(&["sql", "work", fill]).await;
            let retried = host.cli(&["jobs", "retry", "back", "--dead"]).await;
            assert!(retried.ends_with(": 12000\n"), "{retried}");
            assert_eq!(
                host.cli(&["jobs", "cancel", "back", "--state", "ready"]).await,
                "jobs cancelled: 12000\n"
            );
            until_counts(&host, [0, 0, 1, 0]).await;
        }
    }
}
