//! The runbooks of alerts about the apps and the resources of a lattice.

use std::fs;

use futures::future::join_all;

use super::page::Runbook;
use super::production;
use crate::apps::jobs::{create_tables, enqueue};
use crate::apps::link_options::Work;
use crate::mesh::component;
use crate::mesh::secured::Secured;
use crate::support::guests::CONFIG;
use crate::support::{AppFile, assert_has};

fn deploy_web(lattice: &Secured, settings: &str) {
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: site\nactors: {{ web: {{ component: {}, {settings} }} }}\nroutes: [{{ actor: web }}]",
        component(CONFIG)
    ));
    lattice.admin(&["deploy", &app.arg(), "--immediate"]);
}

#[tokio::test]
async fn an_actor_fails_is_saturated_or_lacks_hosts() {
    let lattice = Secured::start(&["eu"], "eu=eu-1");
    let host = &lattice.hosts[0];
    deploy_web(&lattice, "config: { trap: 'yes' }");
    assert_eq!(host.get("/").await.status, 500);
    assert_eq!(
        Runbook::of("WeftRouteFailing").run(&lattice, "weft get conditions"),
        ""
    );
    let mut book = Runbook::of("WeftActorFailing");
    book.replace("NAME", "web")
        .until(&lattice, "weft get traces", |list| list.contains("web"))
        .await;
    let listed = book.run(&lattice, "weft get traces");
    let id = listed
        .split_whitespace()
        .find(|word| word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit()));
    assert_has(
        &book.replace("ID", id.unwrap()).run(&lattice, "weft logs"),
        "the configuration says so",
    );
    assert_has(&book.run(&lattice, "weft events"), "site");

    deploy_web(
        &lattice,
        "config: { sleep-ms: '1500' }, limits: { concurrency: 1, timeout: 2s }, placement: { hosts: 2 }",
    );
    let replies = join_all((0..20).map(|_| host.get("/"))).await;
    assert!(replies.iter().any(|reply| reply.status == 503));
    let mut book = Runbook::of("WeftActorSaturated");
    assert_has(&book.run(&lattice, "weft top calls"), "P99");
    book.run(&lattice, "weft top providers");
    Runbook::of("WeftProviderSlow")
        .until(&lattice, "weft get traces", |list| list.contains("web"))
        .await;
    Runbook::of("WeftAppBelowMinimum")
        .until(&lattice, "weft get conditions", |list| {
            list.contains("placement of")
        })
        .await;
}

#[tokio::test]
async fn jobs_are_dead_or_late() {
    let lattice = Secured::start(&["eu"], "eu=eu-1");
    let host = &lattice.hosts[0];
    lattice.admin(&["deploy", &Work::with("queue: db, retries: 0").file().arg()]);
    create_tables(host).await;
    enqueue(host, "name=broken&how=trap").await;
    let mut book = Runbook::of("WeftJobsDead");
    book.until(&lattice, "weft get jobs", |list| list.contains("told to trap"))
        .await;
    let job = host.api("/v1/jobs?dead=true")["jobs"][0].clone();
    book.replace("ACTOR", job["actor"].as_str().unwrap())
        .run(&lattice, "weft jobs retry");
    book.until(&lattice, "weft get jobs", |list| list.contains("told to trap"))
        .await;
    book.replace("ID", job["id"].as_str().unwrap())
        .run(&lattice, "weft jobs cancel");
    assert!(!book.run(&lattice, "weft get jobs").contains("told to trap"));

    lattice.change("add", &["host", "eu-2"]);
    let other = lattice.host("hosts/eu-2");
    lattice.admin(&["actor", "place", job["actor"].as_str().unwrap(), "--host", "eu-2"]);
    other.stop();
    enqueue(host, "name=late").await;
    let mut book = Runbook::of("WeftJobsLate");
    assert_has(
        &book.run(&lattice, "weft get jobs"),
        job["actor"].as_str().unwrap(),
    );
    book.until(&lattice, "weft get conditions", |list| {
        list.contains("runs nowhere")
    })
    .await;
}

/// The commands of these runbooks do the same whether or not their alert fires.
#[tokio::test]
async fn resources_are_inspected_and_room_is_made() {
    let lattice = production().await;
    for (title, command, expected) in [
        ("WeftStoreFull", "weft top", "web"),
        ("WeftStoreFillsUp", "weft top providers", "carts"),
        ("WeftStoreFillsUp", "weft events", "shop"),
        ("WeftLeaderChangesOften", "weft doctor", "host"),
        ("WeftBuildsMixed", "weft doctor", "host"),
        ("WeftHostIdle", "weft get hosts", "eu-4"),
        ("Push fails", "weft get providers", "carts"),
    ] {
        Runbook::of(title)
            .until(&lattice, command, |output| output.contains(expected))
            .await;
    }
    let mut book = Runbook::of("WeftDiskLow");
    book.run(&lattice, "weft artifacts gc");
    book.replace("NAME", "carts").replace("FILE", "carts.tar");
    book.until(&lattice, "weft provider backup", |_| true).await;
    assert!(fs::metadata(lattice.path("carts.tar")).unwrap().len() > 0);
    lattice.expect_cart("rug").await;
}

#[tokio::test]
async fn the_keys_of_a_route_are_unavailable() {
    let lattice = Secured::start(&["eu"], "eu=eu-1");
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: site\nactors: {{ web: {{ component: {} }} }}
routes: [{{ actor: web, jwt: {{ jwks: 'http://{}/missing', issuer: i, audience: a }} }}]",
        component(CONFIG),
        lattice.hosts[0].monitor
    ));
    lattice.admin(&["deploy", &app.arg(), "--immediate"]);
    Runbook::of("WeftRouteImpaired")
        .until(&lattice, "weft get conditions", |list| {
            list.contains("keys of route")
        })
        .await;
}
