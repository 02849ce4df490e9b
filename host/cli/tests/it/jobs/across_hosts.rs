//! Durable calls on three hosts that are killed at random.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use weft_servers::{Nats, Postgres, Signal, eventually};

use super::queues::{column, create_tables, enqueue, postgres, ran, until_counts};
use crate::calls::link_options::Work;
use crate::lattice::controllers::fresh;
use crate::support::lattice::Lattice;
use crate::support::{Weft, assert_has, copy_of_folder};

const CLIENTS: usize = 8;

/// Enqueues `total` jobs in transactions of which a third roll back. Meanwhile it kills and restarts `kills` hosts, which it
/// chooses at random from those with the index `first_victim` or higher.
#[expect(
    clippy::print_stdout,
    reason = "the number of duplicates is a result of the long tests"
)]
async fn every_committed_job_runs_and_no_other(db: &str, total: usize, kills: usize, first_victim: usize) {
    let lattice = Lattice::of(3).await;
    lattice
        .deploy(
            &Work {
                db,
                ..Work::with("queue: db, retries: 10")
            }
            .file(),
        )
        .await;
    create_tables(&lattice.hosts[0]).await;
    let Lattice { nats, mut hosts } = lattice;
    let addresses = RefCell::new(hosts.iter().map(|host| host.http).collect::<Vec<_>>());
    let sent = Cell::new(0);
    let acknowledged = RefCell::new(BTreeSet::new());
    let client = async || {
        while sent.get() < total {
            let n = sent.replace(sent.get() + 1);
            let end = if n.is_multiple_of(3) { "rollback" } else { "commit" };
            // Each try has its own name, because a try without a response may have committed.
            for attempt in 0.. {
                assert!(attempt < 1_000, "the job {n} was never accepted");
                let address = addresses.borrow()[(n + attempt) % 3];
                let name = format!("{end}-{n}-{attempt}");
                let path = format!("/enqueue?name={name}&how=slow-20&end={end}");
                if crate::support::try_get(address, &path)
                    .await
                    .is_some_and(|reply| reply.status == 200)
                {
                    acknowledged.borrow_mut().insert(name);
                    break;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    let killer = async {
        for kill in 1..=kills {
            while sent.get() < total * kill / (kills + 1) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let at = rand::random_range(first_victim..3);
            let data = hosts.remove(at).kill();
            let url = nats.url();
            let args: &[&str] = if at == 0 { &["--controller"] } else { &[] };
            let start = move || Weft::host(&url, &format!("h{}", at + 1), args, data);
            hosts.insert(at, tokio::task::spawn_blocking(start).await.unwrap());
            addresses.borrow_mut()[at] = hosts[at].http;
        }
    };
    tokio::join!(join_all((0..CLIENTS).map(|_| client())), killer);

    let host = &hosts[0];
    let mut left = u64::MAX;
    // A long backlog may take longer than one wait, so each wait only requires progress.
    while left > 1_000 {
        let count = async || {
            column(host, "SELECT count(*) FROM weft_jobs").await[0]
                .parse::<u64>()
                .unwrap()
        };
        eventually("the backlog shrinks", async || count().await < left).await;
        left = count().await;
    }
    until_counts(host, [0; 4]).await;
    let ran = column(host, "SELECT name FROM ran").await;
    let distinct = BTreeSet::from_iter(ran.iter().cloned());
    let committed = BTreeSet::from_iter(column(host, "SELECT name FROM committed").await);
    assert!(
        distinct == committed,
        "{:?}",
        distinct.symmetric_difference(&committed).collect::<Vec<_>>()
    );
    assert!(committed.iter().all(|name| name.starts_with("commit")));
    assert!(
        acknowledged
            .borrow()
            .iter()
            .all(|name| committed.contains(name) == name.starts_with("commit"))
    );
    println!(
        "{total} transactions and {kills} killed hosts: {} jobs were committed and ran, with {} duplicates",
        committed.len(),
        ran.len() - distinct.len()
    );
}

#[tokio::test]
async fn job_of_a_killed_host_is_taken_over() {
    let lattice = Lattice::of(2).await;
    let server = Postgres::start();
    let db = postgres(&server.url());
    lattice
        .deploy(
            &Work {
                db: &db,
                back: "limits: { timeout: 1h }",
                ..Work::with("queue: db, retries: 0")
            }
            .file(),
        )
        .await;
    lattice.place("back", "h2").await;
    lattice.hosts[0].get("/enqueue?how=hang").await;
    until_counts(&lattice.hosts[0], [0, 0, 1, 0]).await;
    lattice.hosts[1].signal(Signal::KILL);
    lattice.cli(&["actor", "place", "back", "--host", "h1"]);
    // Ending the lease saves the wait for it, which the long tests include.
    lattice.hosts[0]
        .cli(&["sql", "work", "UPDATE weft_jobs SET run_at = 0"])
        .await;
    lattice.hosts[0].wait_until_live(1).await;
    assert_eq!(
        until_counts(&lattice.hosts[0], [0, 0, 1, 0]).await["jobs"][0]["attempts"],
        2
    );
}

#[tokio::test]
#[ignore = "takes minutes: `cargo xtask faults --only jobs`"]
async fn ten_thousand_jobs_on_sqlite_survive_killed_hosts() {
    every_committed_job_runs_and_no_other("sqlite", 10_000, 8, 0).await;
}

#[tokio::test]
#[ignore = "takes minutes: `cargo xtask faults --only jobs`"]
async fn ten_thousand_jobs_on_postgres_survive_killed_hosts() {
    let server = Postgres::start();
    every_committed_job_runs_and_no_other(&postgres(&server.url()), 10_000, 8, 0).await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn host_that_only_counts_jobs_reports_that_it_cannot() {
        let lattice = Lattice::of(2).await;
        let mut server = Postgres::start();
        let db = postgres(&server.url());
        lattice
            .deploy(
                &Work {
                    db: &db,
                    ..Work::with("queue: db")
                }
                .file(),
            )
            .await;
        lattice.place("back", "h2").await;
        server.kill();
        lattice.hosts[0]
            .wait_for_log("failed to use the table of jobs")
            .await;
        let metrics = crate::support::get(lattice.hosts[0].monitor, "/metrics").await;
        assert!(!metrics.text().contains("weft_jobs_stored{"));
    }

    #[tokio::test]
    async fn jobs_survive_a_killed_host() {
        every_committed_job_runs_and_no_other("sqlite", 150, 1, 1).await;
    }

    #[tokio::test]
    async fn drain_waits_for_the_jobs_that_run_on_the_host() {
        let lattice = Lattice::of(2).await;
        let server = Postgres::start();
        let db = postgres(&server.url());
        let work = Work {
            db: &db,
            ..Work::with("queue: db")
        };
        lattice.deploy(&work.file()).await;
        lattice.place("back", "h2").await;
        let host = &lattice.hosts[0];
        create_tables(host).await;
        enqueue(host, "name=slow&how=slow-5000").await;
        lattice.hosts[1].wait_until_live(1).await;
        host.cli(&["drain", "h2"]).await;
        assert_eq!(ran(host).await, ["slow 1"]);
    }

    #[tokio::test]
    async fn drain_fails_while_no_other_host_can_run_the_jobs() {
        let mut lattice = Lattice::of(1).await;
        let server = Postgres::start();
        let url = server.url();
        let db = postgres("${env:WEFT_SECRET_DB}");
        let nats = lattice.nats.url();
        let env = [("WEFT_SECRET_DB", url.as_str())];
        let join = |name: &str| Weft::host_with(&nats, name, &[], &env, fresh());
        lattice.hosts.push(join("h2"));
        lattice.wait_for_members(2).await;
        let work = Work {
            db: &db,
            ..Work::with("queue: db")
        };
        lattice.hosts[0].cli(&["deploy", &work.file().arg()]).await;
        enqueue(&lattice.hosts[1], "how=nothing").await;
        until_counts(&lattice.hosts[1], [0; 4]).await;
        let refused = lattice.hosts[0].try_cli(&["drain", "h2"]).await;
        assert!(!refused.status.success());
        assert_has(
            &String::from_utf8_lossy(&refused.stderr),
            "no other host can run the jobs of",
        );

        lattice.hosts.push(join("h3"));
        lattice.wait_for_members(3).await;
        // A host that is only cordoned still runs jobs.
        lattice.hosts[0].cli(&["cordon", "h3"]).await;
        lattice.hosts[0].cli(&["drain", "h2"]).await;
    }

    #[tokio::test]
    async fn copied_hosts_run_no_job_before_or_after_their_controller_starts() {
        let mut lattice = Lattice::of(2).await;
        let server = Postgres::start();
        let db = postgres(&server.url());
        let work = Work {
            db: &db,
            ..Work::with("queue: db")
        };
        lattice.deploy(&work.file()).await;
        create_tables(&lattice.hosts[1]).await;
        enqueue(&lattice.hosts[1], "name=early").await;
        until_counts(&lattice.hosts[1], [0; 4]).await;
        let copies: Vec<_> = lattice
            .hosts
            .drain(..)
            .rev()
            .map(|host| copy_of_folder(host.stop().path()))
            .collect();

        let nats = Nats::start("");
        let worker = Weft::host(&nats.url(), "h2", &[], copies[0].clone());
        worker
            .cli_until(&["get", "conditions"], "until it has confirmed")
            .await;

        let _controller = Weft::host(&nats.url(), "h1", &["--controller"], copies[1].clone());
        let is_open = async || {
            !worker
                .cli(&["get", "conditions"])
                .await
                .contains("until it has confirmed")
        };
        eventually("the worker has opened the database", is_open).await;
        enqueue(&worker, "name=late").await;
        worker.wait_for_log("another lattice owns this queue").await;
        assert_eq!(ran(&worker).await, ["early 1"]);
    }
}
