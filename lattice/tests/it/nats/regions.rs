//! Regions: two clusters with a gateway between them, and a leaf node below one of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weft_lattice::membership::{Membership, Standing};
use weft_lattice::rpc::{Locality, Ring};
use weft_lattice::subject::{Address, Subjects};
use weft_lattice::transport::nats::{NatsSettings, NatsTransport, Role};
use weft_servers::Proxy;
use weft_servers::{eventually, when};

use super::LONG;
use super::cluster::Cluster;
use super::server::{Server, free_ports};
use crate::hosts::Host;

/// Servers of three regions. Those of `edge` are a leaf node of `west`.
struct World {
    east: Cluster,
    west: Cluster,
    edge: Server,
}

impl World {
    async fn start() -> Self {
        let [e0, e1, w0, w1, leaves] = free_ports();
        let gateway = |own: &str, port: u16| {
            let of = |name: &str, ports: [u16; 2]| {
                let [a, b] = ports.map(|port| format!("\"nats://127.0.0.1:{port}\""));
                format!("{{ name: {name}, urls: [{a}, {b}] }}")
            };
            let east = of("east", [e0, e1]);
            let west = of("west", [w0, w1]);
            // A server with gateways and leaf nodes needs a system account.
            let account = "accounts { SYS {} }\nsystem_account: SYS";
            format!(
                "{account}\ngateway {{ name: {own}, listen: \"127.0.0.1:{port}\", gateways: [{east}, {west}] }}\n"
            )
        };
        let east = Cluster::start::<2>("east", |at| gateway("east", [e0, e1][at])).await;
        let west = Cluster::start::<2>("west", |at| {
            let leaves = format!("leafnodes {{ listen: \"127.0.0.1:{leaves}\" }}\n");
            gateway("west", [w0, w1][at]) + if at == 0 { &leaves } else { "" }
        })
        .await;
        let remote = format!("{{ url: \"nats://127.0.0.1:{leaves}\" }}");
        let edge = Server::start(&format!("server_name: edge\nleafnodes {{ remotes: [{remote}] }}"));
        for (cluster, other) in [(&east, "west"), (&west, "east")] {
            for server in &cluster.servers {
                server
                    .wait_for_monitoring("/gatewayz", &format!("\"{other}\": {{"))
                    .await;
            }
        }
        edge.wait_for_monitoring("/leafz", "\"leafnodes\": 1").await;
        Self { east, west, edge }
    }
}

/// A host and its membership.
struct Member {
    host: Host,
    membership: Membership,
}

async fn member(transport: NatsTransport, name: &str, region: &str, zone: &str) -> Member {
    let place = Locality {
        region: region.to_owned(),
        zone: zone.to_owned(),
    };
    let host = Host::start_in(transport.clone(), name, place).await;
    let subjects = Subjects::new("one").unwrap();
    let address = host.address.clone();
    let details = Bytes::new();
    let membership = Membership::start(Arc::new(transport), subjects, address, region, false, details);
    Member {
        membership: membership.await.unwrap(),
        host,
    }
}

/// Waits until each of `members` sees exactly these hosts as alive.
async fn until_they_see_each_other(members: &[&Member]) {
    let all: BTreeSet<Address> = members.iter().map(|member| member.host.address.clone()).collect();
    let seen = |member: &Member| -> BTreeSet<Address> {
        let known = member.membership.members().into_iter();
        known
            .filter(|known| known.standing == Standing::Alive)
            .map(|known| known.address)
            .collect()
    };
    eventually("all members see each other", async || {
        when(
            members.iter().map(|member| seen(member)).collect::<Vec<_>>(),
            |views| views.iter().all(|view| *view == all),
        )
    })
    .await;
}

/// Calls until a reply comes from `ring`. Returns how many calls failed before that; those end in time too.
async fn until_answered_from(ring: Ring, caller: &Member, targets: &weft_lattice::rpc::Targets) -> u32 {
    let mut failed = 0;
    for _ in 0..600 {
        let call = caller.host.call(targets, "echo", "where", Duration::from_secs(1));
        match call.await {
            Ok(answer) if answer.ring == ring => return failed,
            Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            Err(_) => failed += 1,
        }
    }
    panic!("no answer from {ring:?}");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn no_call_loses_its_reply_just_after_a_server_of_its_region_has_stopped() {
        let mut world = World::start().await;
        let callee = member(world.west.join(0, "w1").await, "w1", "west", "a").await;

        // The callee's gateway leads to either server in `east`, so stopping both in turn breaks it.
        for (stopping, staying) in [(0, 1), (1, 0)] {
            let name = format!("e{staying}");
            let caller = member(world.east.join(staying, &name).await, &name, "east", "a").await;
            caller.host.until_answered_by(&callee.host).await;
            let targets = caller.host.targets(&[&callee.host]);

            let server = &mut world.east.servers[stopping].nats;
            server.enter_lame_duck_mode();
            eventually("the server has stopped", async || server.is_over()).await;
            caller.host.call(&targets, "echo", "x", LONG).await.unwrap();

            server.restart();
            let route = format!("\"remote_name\": \"east{staying}\"");
            world.east.servers[stopping]
                .wait_for_monitoring("/routez", &route)
                .await;
            world.east.servers[stopping]
                .wait_for_monitoring("/gatewayz", "\"west\": {")
                .await;
        }
    }

    #[tokio::test]
    async fn calls_stay_in_their_region_until_it_has_no_host() {
        let world = World::start().await;
        let proxy = Proxy::to(world.west.servers[1].port);
        let cut = NatsSettings::new(vec![format!("nats://{}", proxy.address())], "w2", Role::Calls);
        let cut = NatsTransport::connect(&cut).await.unwrap();
        let east = [
            member(world.east.join(0, "e1").await, "e1", "east", "a").await,
            member(world.east.join(1, "e2").await, "e2", "east", "b").await,
        ];
        let west = [
            member(world.west.join(0, "w1").await, "w1", "west", "a").await,
            member(cut, "w2", "west", "b").await,
        ];
        let edge = [
            member(world.edge.join("l1").await, "l1", "edge", "a").await,
            member(world.edge.join("l2").await, "l2", "edge", "b").await,
        ];
        let regions = [&east, &west, &edge];
        until_they_see_each_other(&[&east[0], &east[1], &west[0], &west[1], &edge[0], &edge[1]]).await;

        // The second host of each region runs the target, and the first one calls it.
        let callees = [&east[1].host, &west[1].host, &edge[1].host];
        for [caller, _] in regions {
            for callee in callees {
                caller.host.until_answered_by(callee).await;
            }
        }
        for [caller, callee] in regions {
            let targets = caller.host.targets(&callees);
            for _ in 0..30 {
                let answer = caller.host.call(&targets, "echo", "x", LONG).await.unwrap();
                assert_eq!(
                    (answer.host, answer.ring),
                    (callee.host.address.clone(), Ring::Region)
                );
            }
        }

        // A host that runs but can't be reached: its line is dead, and nobody is notified.
        let from_west = west[0].host.targets(&callees);
        proxy.lose_traffic();
        let lost = until_answered_from(Ring::Far, &west[0], &from_west).await;
        eprintln!("{lost} calls were not answered before they left the region");
        // Its client finds another server of the cluster automatically, and then calls stay in the region again.
        until_answered_from(Ring::Region, &west[0], &from_west).await;

        // A host that crashes.
        let from_east = east[0].host.targets(&callees);
        let [caller, crashes] = east;
        drop(crashes);
        let lost = until_answered_from(Ring::Far, &caller, &from_east).await;
        eprintln!("{lost} calls were not answered when their region had no host any more");
        for _ in 0..30 {
            let answer = caller.host.call(&from_east, "echo", "x", LONG).await.unwrap();
            assert_eq!(answer.ring, Ring::Far);
        }
        // All hosts notice it, in every region.
        until_they_see_each_other(&[&caller, &west[0], &west[1], &edge[0], &edge[1]]).await;
    }
}
