//! Joins and evictions during which a machine is killed, reboots, and renewals under load.

use weft_servers::Signal;

use super::machines::{Machine, until, writes_during};

fn restart(machine: &Machine) {
    machine.end(Signal::KILL);
    machine.repeat();
}

/// Restarts a victim after each change of the roster while a third server joins, which turns the replicated stores on.
async fn grow_with_kills(kills_newcomer: bool) {
    let a = Machine::first(&[]).await;
    let b = a.admit("server", "b").await;
    let c = a.begin_join("server", "c").await;
    let state = || {
        let roster = a.roster();
        (roster["members"].clone(), roster["jetstream"]["region"].clone())
    };

    let mut seen = state();
    let mut kills = 0;
    loop {
        until("the join takes a step", || {
            state() != seen || c.has_joined() || c.has_ended()
        })
        .await;
        if c.has_joined() {
            break;
        }

        seen = state();
        restart(if kills_newcomer || c.has_ended() { &c } else { &a });
        kills += 1;
        assert!(kills < 20, "the join makes no progress");
    }
    assert!(kills >= 4, "{kills}");

    b.leader().await;
    b.cli(&["deploy", &crate::support::apps::kv_app("nats").arg()])
        .await;
    c.wait_until_writable().await;
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn a_third_server_joins_although_it_is_killed_at_each_step() {
    grow_with_kills(true).await;
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn a_third_server_joins_although_the_first_is_killed_at_each_step() {
    grow_with_kills(false).await;
}

/// In each round, a server joins and the oldest one is evicted. Both are interrupted at one stage.
async fn replace_with_kills(kills_leader: bool) {
    let mut servers = Vec::from(Machine::three(&[]).await);
    let laptop = servers[0].admit_person(&["operator"], "laptop").await;
    let mut acknowledged = Vec::new();

    for (name, of_join, of_eviction) in [
        ("d", "joining", "leaving"),
        ("e", "active", "stopping"),
        ("f", "joining", "revoked"),
    ] {
        let leader = laptop.leader().await;
        let newcomer = servers[2].begin_join("server", name).await;
        let reaches = |member: &str, stage: &str| {
            servers
                .iter()
                .any(|server| server.roster()["members"][member]["stage"] == stage)
        };
        let named = |name: &str| {
            servers
                .iter()
                .find(|server| server.name == name)
                .unwrap_or(&newcomer)
        };
        let oldest = &servers[0];

        let round = async {
            until(of_join, || reaches(name, of_join)).await;
            restart(named(if kills_leader { &leader } else { name }));
            until("the join has ended", || {
                newcomer.has_joined() || newcomer.has_ended()
            })
            .await;
            if newcomer.has_ended() {
                newcomer.repeat();
            }
            for server in servers.iter().chain([&newcomer]) {
                server.joined().await;
            }

            let evict = ["lattice", "evict", &oldest.name];
            tokio::select! {
                _ = laptop.cli(&evict) => panic!("the eviction has skipped the stage {of_eviction}"),
                () = until(of_eviction, || reaches(&oldest.name, of_eviction)) => {}
            }
            restart(if kills_leader {
                named(&servers[1].leader().await)
            } else {
                oldest
            });
            laptop.cli(&evict).await;
        };
        acknowledged.extend(writes_during(&[&servers[2]], round).await.acknowledged);

        servers.remove(0);
        servers.push(newcomer);
        laptop.leader().await;
        assert!(
            laptop
                .names("controllers")
                .await
                .iter()
                .eq(servers.iter().map(|server| &server.name))
        );
    }
    servers[2].assert_has_keys(&acknowledged).await;
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn all_servers_are_replaced_although_the_leader_is_killed_at_each_stage() {
    replace_with_kills(true).await;
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn all_servers_are_replaced_although_each_is_killed_as_it_joins_or_leaves() {
    replace_with_kills(false).await;
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn all_machines_reboot_in_any_order() {
    let [a, b, c] = Machine::three(&[]).await;
    let host = a.admit("host", "h").await;
    let mut keys = Vec::new();

    for order in ["abch", "hcba", "bhac", "cahb", "hacb", "bcah"] {
        host.wait_until_writable().await;
        weft_servers::eventually("a key is written", async || host.write(order).await).await;
        keys.push(order.to_owned());

        let mut machines = [&a, &b, &c, &host];
        machines.sort_by_key(|machine| order.find(&machine.name));
        for machine in machines {
            machine.end(Signal::KILL);
        }
        for machine in machines {
            machine.repeat();
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        }

        for machine in machines {
            machine.joined().await;
            machine.assert_has_keys(&keys).await;
        }
    }
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only members` runs it"]
async fn ten_renewals_with_lifetimes_of_a_minute_cost_no_request() {
    let [a, b, c] = Machine::three(&["--lifetime-s", "60"]).await;
    let host = a.admit("host", "h").await;
    a.cli(&["actor", "place", "store/kv", "--host", "b"]).await;
    host.wait_until_writable().await;

    let logins = [&a, &b, &c, &host].map(|machine| (machine, "weft/lattice/nats.creds"));
    let certificates = [&a, &b, &c].map(|machine| (machine, "weft/lattice/cert.pem"));
    let renewals = logins
        .into_iter()
        .chain(certificates)
        .map(async |(machine, file)| {
            for _ in 0..10 {
                let before = machine.read(file);
                until(&format!("{file} is renewed"), || machine.read(file) != before).await;
            }
        });

    let writes = writes_during(&[&a, &b, &c, &host], async {
        drop(futures::future::join_all(renewals).await)
    })
    .await;
    assert_eq!(writes.failures, [""; 0]);
    b.assert_has_keys(&writes.acknowledged).await;
}
