//! A Postgres primary in `eu`, with a standby in `us`.

use std::time::Instant;

use futures::future::join_all;
use weft_servers::Postgres;

use super::*;
use crate::calls::link_options::Work;

/// Each host has its own addresses of the servers, because a proxy delays only the bytes from the other region.
pub(super) const PRIMARY: &str = "${env:WEFT_SECRET_PRIMARY}";
pub(super) const STANDBY: &str = "${env:WEFT_SECRET_STANDBY}";

pub(super) struct Replicated {
    pub(super) lattice: Lattice,
    /// The network to the primary, from `eu` and from `us`.
    to_primary: [Proxy; 2],
    _others: [Proxy; 2],
    standby: Postgres,
    primary: Postgres,
}

impl Replicated {
    pub(super) async fn start() -> Self {
        let primary = Postgres::start();
        let to_primary = [Proxy::to(primary.port()), distant(primary.port())];
        let standby = primary.start_standby(to_primary[1].port());
        let to_standby = distant(standby.port());
        let ports = [
            [to_primary[0].port(), to_standby.port()],
            [to_primary[1].port(), standby.port()],
        ];
        let urls = ports.map(|ports| ports.map(|port| primary.url_at(port)));
        let [eu, us] = [(&urls[0], "trap"), (&urls[1], "fine")].map(|([primary, standby], how)| {
            [
                ("WEFT_SECRET_PRIMARY", &**primary),
                ("WEFT_SECRET_STANDBY", &**standby),
                ("WEFT_SECRET_HOW", how),
            ]
        });
        let (lattice, to_nats) = two_regions([&eu, &us]).await;
        Self {
            lattice,
            to_primary,
            _others: [to_standby, to_nats],
            standby,
            primary,
        }
    }

    async fn with_ledger() -> Self {
        let world = Self::start().await;
        world
            .primary
            .run("CREATE TABLE t (n int); CREATE VIEW server AS SELECT pg_is_in_recovery() AS standby");
        let store = format!(
            "backend: postgres, region: eu, config: {{ url: '{PRIMARY}' }}, standbys: {{ us: '{STANDBY}' }}"
        );
        world.lattice.deploy(&ledger("near: db", &store)).await;
        let read = async || query(&world.lattice.hosts[1], "GET", &[], "SELECT standby FROM server").await;
        eventually("the standby serves", async || {
            when(read().await.json(), |answer| answer["rows"][0][0] == true)
        })
        .await;
        world
    }

    /// Writes in each region in turn, and reads the row in `us`. Returns the number of reads that the standby has served.
    async fn read_own_writes(&self, tries: usize) -> usize {
        const CLIENTS: usize = 4;
        let client = async |client: usize| {
            let mut on_standby = 0;
            for n in (client * tries..).take(tries / CLIENTS) {
                let written = query(
                    &self.lattice.hosts[n % 2],
                    "POST",
                    &[],
                    &format!("INSERT INTO t VALUES ({n})"),
                )
                .await;
                assert_eq!(
                    (written.status, written.header("cache-control")),
                    (200, "private")
                );
                let position = match client % 2 {
                    0 => ("cookie", written.header("set-cookie").split(';').next().unwrap()),
                    _ => ("weft-position", written.header("weft-position")),
                };
                let read = format!("SELECT n, standby FROM t, server WHERE n = {n}");
                let read = query(&self.lattice.hosts[1], "GET", &[position], &read).await;
                assert_eq!(read.json()["rows"][0][0], n, "{}", read.text());
                assert!(!read.headers.contains_key("set-cookie"));
                on_standby += usize::from(read.json()["rows"][0][1] == true);
            }
            on_standby
        };
        join_all((0..CLIENTS).map(client)).await.into_iter().sum()
    }

    /// Silences the primary until its pool is full, and promotes the standby. Returns how long writes fail after that.
    async fn fail_over(&self) -> Duration {
        let write = async |host| query(host, "POST", &[], "INSERT INTO t VALUES (-1)").await.status;
        self.to_primary.iter().for_each(Proxy::cut);
        let in_flight = join_all(self.lattice.hosts.iter().cycle().take(24).map(write));
        let recovery = async {
            eventually("writes stall", async || {
                self.lattice.hosts[0].live_instances() >= 10
            })
            .await;
            self.standby.run("SELECT pg_promote()");
            let promoted = Instant::now();
            for host in &self.lattice.hosts {
                eventually("writes resume", async || {
                    when(write(host).await, |status| *status == 200)
                })
                .await;
            }
            promoted.elapsed()
        };
        tokio::join!(in_flight, recovery).1
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute: `cargo xtask faults --only regions` runs it"]
async fn none_of_two_thousand_reads_misses_its_write() {
    let world = Replicated::with_ledger().await;
    let on_standby = world.read_own_writes(2_000).await;
    report(
        "reads that see the client's own write, and come from the standby",
        (on_standby as f64, "reads"),
        Some(("all, of which none may be stale", 2_000.0)),
        None,
    );
    assert!(on_standby > 1_000);
    report(
        "silent primary: from the promotion until writes resume",
        (world.fail_over().await.as_secs_f64(), "s"),
        None,
        Some(10.0),
    );
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn reads_stay_in_their_region_and_see_the_clients_writes_until_and_after_a_failover() {
        let world = Replicated::with_ledger().await;
        let lattice = &world.lattice;
        let eu = &world.lattice.hosts[0];
        let us = &world.lattice.hosts[1];
        let trips = async |method| {
            let before = round_trips(lattice).await;
            assert_eq!(query(us, method, &[], "SELECT count(*) FROM t").await.status, 200);
            round_trips(lattice).await - before
        };
        eventually("only the POST crosses", async || {
            when([trips("GET").await, trips("POST").await], |trips| {
                *trips == [0, 1]
            })
        })
        .await;
        assert!(world.read_own_writes(40).await > 0);

        let preflight = [
            ("origin", "http://a.test"),
            ("access-control-request-method", "GET"),
            ("access-control-request-headers", "Weft-Position"),
        ];
        assert_eq!(query(us, "OPTIONS", &preflight, "").await.status, 204);
        let written = query(us, "GET", &preflight[..1], "DELETE FROM t").await;
        assert_eq!(written.header("access-control-expose-headers"), "weft-position");

        let alone = format!("backend: postgres, region: eu, config: {{ url: '{PRIMARY}' }}");
        let unrelated = format!(
            "{alone}, standbys: {{ us: '{}' }}",
            world.primary.create_database("other")
        );
        assert_has(
            &eu.cli_fails(3, &["deploy", &ledger("", &unrelated).arg()]).await,
            "has another database",
        );

        world.fail_over().await;
        eu.cli_until(&["get", "conditions"], "was promoted, and is now the primary")
            .await;
        assert_eq!(eu.api("/v1/providers")["providers"][0]["region"], "us");
        assert_has(
            &eu.cli_fails(3, &["deploy", &ledger("", &alone).arg()]).await,
            "would return to the old primary",
        );
        let replaced = format!("{alone}, standbys: {{ us: '{}' }}", world.primary.url());
        assert_has(
            &eu.cli_fails(3, &["deploy", &ledger("", &replaced).arg()]).await,
            "would return to the old primary",
        );
        let before = far_operations(eu).await;
        assert_eq!(world.read_own_writes(8).await, 0);
        assert_eq!(far_operations(eu).await, before);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn views_secrets_and_migrations_get_the_checks_of_statements_and_deploys() {
        let world = Replicated::with_ledger().await;
        let eu = &world.lattice.hosts[0];
        let us = &world.lattice.hosts[1];
        world.primary.run("CREATE FUNCTION add() RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES (1) RETURNING n'; CREATE VIEW adds AS SELECT add()");
        eventually("a query that writes has a position", async || {
            query(us, "GET", &[], "SELECT * FROM adds")
                .await
                .headers
                .contains_key("weft-position")
        })
        .await;

        let app = ledger(
            "near: db",
            &format!(
                "backend: postgres, region: eu, migrations: ., config: {{ url: '{PRIMARY}' }}, standbys: {{ us: '${{secret:us}}' }}"
            ),
        );
        let put = async |url: String| {
            eu.try_cli(&[
                "secret",
                "put",
                "default/ledger/us",
                "--from-file",
                app.beside("url", url).to_str().unwrap(),
            ])
            .await
        };
        assert!(put(world.standby.url()).await.status.success());
        app.beside("1.sql", "CREATE VIEW version AS SELECT 1 AS n");
        world
            .lattice
            .cli(&["deploy", &app.arg(), "--skipped-migrations", "run"]);
        world.lattice.settle().await;
        assert_has(
            &String::from_utf8_lossy(&put(world.primary.create_database("other")).await.stderr),
            "has another database",
        );

        let read = async || {
            query(us, "GET", &[], "SELECT n, standby FROM version, server")
                .await
                .json()["rows"][0]
                .clone()
        };
        eventually("the standby serves", async || {
            when(read().await, |row| *row == json!([1, true]))
        })
        .await;
        world.standby.run("SELECT pg_wal_replay_pause()");
        app.beside("2.sql", "CREATE OR REPLACE VIEW version AS SELECT 2 AS n");
        eu.cli(&["deploy", &app.arg()]).await;
        assert_eq!(read().await, json!([2, false]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_that_never_saw_the_primary_writes_only_to_a_standby_of_the_same_database() {
        let world = Replicated::with_ledger().await;
        let other = world.primary.create_database("other");
        eventually("the standby has the other database", async || {
            world
                .standby
                .run("SELECT datname FROM pg_database")
                .contains("other")
        })
        .await;
        world.fail_over().await;
        let silent = world.primary.url_at(world.to_primary[0].port());
        let start = |name: &str, standby: &str| {
            let env = [
                ("WEFT_SECRET_PRIMARY", &*silent),
                ("WEFT_SECRET_STANDBY", standby),
            ];
            Weft::host_with(
                &world.lattice.nats.url(),
                name,
                &["--label", "region=us"],
                &env,
                fresh(),
            )
        };
        let wrong = start(
            "us-2",
            &other.replace(
                &world.primary.port().to_string(),
                &world.standby.port().to_string(),
            ),
        );
        let right = start("us-3", &world.standby.url());
        wrong
            .wait_for_log("is not known to have the database of `url`")
            .await;
        eventually("the host with the right address writes", async || {
            query(&right, "POST", &[], "INSERT INTO t VALUES (7)")
                .await
                .status
                == 200
        })
        .await;
        let answer = query(&wrong, "POST", &[], "SELECT current_database()").await;
        assert!(!answer.text().contains("other"), "{}", answer.text());

        // The new address of the dead primary cannot show which database it has.
        let store = format!(
            "backend: postgres, region: eu, config: {{ url: '{silent}' }}, standbys: {{ us: '{}' }}",
            world.standby.url()
        );
        world
            .lattice
            .cli(&["deploy", &ledger("near: db", &store).arg(), "--immediate"]);
        eventually("the corrected host writes", async || {
            query(&wrong, "POST", &[], "INSERT INTO t VALUES (8)")
                .await
                .status
                == 200
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn retry_leaves_the_region_of_the_primary_if_its_hosts_fail() {
        let world = Replicated::start().await;
        let db =
            format!("postgres, region: eu, config: {{ url: '{PRIMARY}' }}, standbys: {{ us: '{STANDBY}' }}");
        let work = Work {
            back: "idempotent: [test:resilient/work.typed], placement: { near: db }, env: { HOW: '${env:WEFT_SECRET_HOW}' }",
            db: &db,
            ..Work::with("retries: 1, onFailure: error")
        };
        world.lattice.deploy(&work.file()).await;
        for host in &world.lattice.hosts {
            let call = async || {
                host.send("POST", "/call/typed?how=env", "")
                    .await
                    .text()
                    .to_owned()
            };
            eventually(
                "the actor runs in both regions, and the circuit in eu opens",
                async || {
                    let answer = call().await;
                    when(
                        (answer, host.api("/v1/conditions").to_string()),
                        |(answer, conditions)| answer == "Ok(42)" && conditions.contains("has cut off"),
                    )
                },
            )
            .await;
            for _ in 0..5 {
                assert_eq!(call().await, "Ok(42)");
            }
        }
    }
}
