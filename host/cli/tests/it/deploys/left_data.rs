//! No change without a flag takes an actor away from its data.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use weft_servers::{Postgres, Redis};

use crate::support::apps::{component, kv_app};
use crate::support::guests::{KV, SQL};
use crate::support::lattice::Lattice;
use crate::support::{AppFile, Weft, assert_has};

const REFUSAL: &str = "would no longer reach its data";

/// The parts of a manifest that the generated test edits.
#[derive(Debug, Clone, Copy)]
struct Shape {
    actor: &'static str,
    provider: &'static str,
    backend: &'static str,
    link: &'static str,
    version: u32,
}

impl Shape {
    fn edit(mut self, random: &mut StdRng) -> Self {
        const BACKENDS: [&str; 4] = [
            "redb",
            "redb, config: { cacheMiB: 2 }",
            "redis, config: { url: '${secret:address}' }",
            "redis, config: { url: '${secret:address}', connections: 2 }",
        ];

        // Several edits at once can hide each other.
        for _ in 0..random.random_range(1..=2) {
            match random.random_range(0..5) {
                0 => self.actor = pick(random, &["web", "api"]),
                1 => self.provider = pick(random, &["one", "two"]),
                2 => self.backend = pick(random, &BACKENDS),
                3 => self.link = pick(random, &["", "bucket: other", "shared: true"]),
                _ => self.version += 1,
            }
        }
        self
    }

    fn text(self) -> String {
        let Self {
            actor,
            provider,
            backend,
            link,
            version,
        } = self;
        format!(
            "{{ apiVersion: weft/v1, name: shop, version: v{version}, routes: [{{ actor: {actor} }}],
               actors: {{ {actor}: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: {provider}, {link} }} }} }} }},
               providers: {{ {provider}: {{ backend: {backend} }}, spare: {{ backend: redb }} }} }}",
            component(KV)
        )
    }
}

fn pick<T: Copy>(random: &mut StdRng, all: &[T]) -> T {
    all[random.random_range(0..all.len())]
}

/// Applies random changes, and checks after each that the actor reads its last write. Returns the numbers of accepted and refused changes.
async fn apply_random_changes(seed: u64, steps: u32) -> (u32, u32) {
    let mut random = StdRng::seed_from_u64(seed);
    let redis = Redis::start();
    let mut shape = Shape {
        actor: "web",
        provider: "one",
        backend: "redb",
        link: "",
        version: 0,
    };
    let app = AppFile::new(&shape.text());
    let host = Weft::app(&app, &[]);
    let file = app.arg();
    let address = app.beside("address", redis.url()).display().to_string();
    let put_secret = ["secret", "put", "shop/address", "--from-file", &address];
    host.cli(&put_secret).await;

    let (mut accepted, mut refused) = (0, 0);
    for step in 0..steps {
        let value = step.to_string();
        assert_eq!(host.send("PUT", "/default/key", value.clone()).await.status, 200);

        let mut next = shape;
        let command = match random.random_range(0..8) {
            0 => {
                // This command is exempt, but the next deploy must not undo it silently.
                host.try_cli(&[
                    "link",
                    "put",
                    &format!("shop/{}", shape.actor),
                    "wasi:keyvalue",
                    "--to",
                    "spare",
                ])
                .await;
                continue;
            }
            1 | 2 => {
                let name = pick(&mut random, &["127.0.0.1", "localhost"]);
                app.beside(
                    "address",
                    format!(
                        "{}/{}",
                        redis.url().replace("127.0.0.1", name),
                        random.random_range(0..2)
                    ),
                );
                put_secret.to_vec()
            }
            3 => vec!["rollback", "shop"],
            _ => {
                next = shape.edit(&mut random);
                app.write(&next.text());
                vec!["deploy", &file]
            }
        };

        let output = host.try_cli(&command).await;
        assert_eq!(
            host.get("/default/key").await.text(),
            value,
            "seed {seed}, {command:?}, {shape:?} to {next:?}: {output:?}"
        );
        if output.status.success() {
            (shape, accepted) = (next, accepted + 1);
        } else if command[0] != "rollback" {
            assert_has(&String::from_utf8_lossy(&output.stderr), REFUSAL);
            refused += 1;
            if random.random_bool(0.5) {
                host.cli(&[&command[..], &["--no-copy"]].concat()).await;
                shape = next;
            }
        }
    }
    (accepted, refused)
}

#[tokio::test]
async fn actor_reads_what_it_wrote_after_each_accepted_change() {
    let (accepted, refused) = apply_random_changes(1, 20).await;
    assert!(
        accepted >= 3 && refused >= 3,
        "{accepted} accepted, {refused} refused"
    );
}

#[tokio::test]
async fn empty_store_may_be_left_and_a_refused_manifest_lets_the_stored_revision_serve() {
    let app = kv_app("redb");
    let host = Weft::app(&app, &[]);
    let renamed = AppFile::new(
        &std::fs::read_to_string(app.path())
            .unwrap()
            .replace("values", "renamed"),
    );

    host.cli(&["deploy", &renamed.arg()]).await;
    host.send("PUT", "/default/key", "kept").await;
    for command in [&["deploy"][..], &["deploy", "--copy"], &["plan"]] {
        assert_has(
            &host.cli_fails(3, &[command, &[&app.arg()]].concat()).await,
            REFUSAL,
        );
    }

    let host = Weft::up(&[app.path()], &[], &[], host.stop());
    assert_eq!(host.get("/default/key").await.text(), "kept");
    assert_has(&host.cli(&["get", "conditions"]).await, REFUSAL);
    host.cli(&["rollback", "store"]).await;
    assert_eq!(host.get("/default/key").await.text(), "kept");
}

#[tokio::test]
async fn deleted_link_does_not_return_with_an_empty_store() {
    let shape = Shape {
        actor: "web",
        provider: "one",
        backend: "redb",
        link: "",
        version: 1,
    };
    let host = Weft::app(&AppFile::new(&shape.text()), &[]);
    host.send("PUT", "/default/key", "kept").await;
    host.cli(&["link", "delete", "shop/web", "wasi:keyvalue"]).await;

    let renamed = AppFile::new(
        &Shape {
            provider: "two",
            ..shape
        }
        .text(),
    );
    assert_has(&host.cli_fails(3, &["deploy", &renamed.arg()]).await, REFUSAL);

    host.cli(&[
        "deploy",
        &AppFile::new(&Shape { version: 2, ..shape }.text()).arg(),
    ])
    .await;
    assert_eq!(host.get("/default/key").await.text(), "kept");
}

#[tokio::test]
async fn dead_server_is_left_only_on_request_but_its_password_may_change() {
    let mut server = Postgres::start();
    let on = |url: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: shop, providers: {{ db: {{ backend: postgres, config: {{ url: '{url}' }} }} }},
               actors: {{ sql: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
            component(SQL)
        ))
    };
    let host = Weft::app(&on(&server.url()), &[]);
    let other = on(&server
        .url()
        .replace("/weft", "/other")
        .replace("//other", "//weft"));
    server.kill();

    host.cli(&[
        "deploy",
        &on(&server.url().replace(Postgres::PASSWORD, "changed")).arg(),
        "--immediate",
    ])
    .await;
    assert_has(
        &host.cli_fails(3, &["deploy", &other.arg()]).await,
        "does not say whether it is empty",
    );
    host.cli(&["deploy", &other.arg(), "--no-copy", "--immediate"])
        .await;
}

#[tokio::test]
async fn settings_of_a_store_survive_a_rollback_and_another_user_must_see_its_tables() {
    let server = Postgres::start();
    let on = |url: &str, zone: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: shop, providers: {{ db: {{ backend: postgres, config: {{ url: '{url}', timeZone: {zone} }} }} }},
               actors: {{ sql: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
            component(SQL)
        ))
    };
    let host = Weft::app(&on(&server.url(), "utc"), &[]);
    for statement in [
        "CREATE TABLE orders AS SELECT 7 AS id",
        "CREATE ROLE next SUPERUSER LOGIN PASSWORD 'changed'",
        "CREATE SCHEMA next",
    ] {
        host.cli(&["sql", "shop", statement]).await;
    }

    let url = server.url();
    let (_, place) = url.split_once('@').unwrap();
    let next = on(&format!("postgres://next:changed@{place}"), "database");
    assert_has(&host.cli_fails(3, &["deploy", &next.arg()]).await, REFUSAL);
    host.cli(&["sql", "shop", "DROP SCHEMA next"]).await;
    host.cli(&["deploy", &next.arg(), "--immediate"]).await;
    assert_has(
        &host
            .cli_fails(3, &["secret", "delete", "shop/manifest-password-1"])
            .await,
        "retained revision needs",
    );

    host.cli(&["rollback", "shop"]).await;
    let printed = host.cli(&["get", "app", "shop", "--manifest"]).await;
    assert!(
        printed.contains("//next:") && printed.contains("timeZone: database"),
        "{printed}"
    );
    assert_has(&host.cli(&["sql", "shop", "SELECT id FROM orders"]).await, "7");
}

#[tokio::test]
async fn address_of_a_store_is_not_deleted_and_no_advice_leads_into_memory() {
    let redis = Redis::start();
    let app = kv_app("redis, config: { url: '${secret:address}' }");
    let host = Weft::app(&kv_app("memory"), &[]);
    let address = app.beside("address", redis.url()).display().to_string();
    host.cli(&["secret", "put", "store/address", "--from-file", &address])
        .await;
    host.cli(&["deploy", &app.arg()]).await;
    assert_eq!(host.send("PUT", "/default/key", "kept").await.status, 200);

    assert_has(
        &host.cli_fails(3, &["secret", "delete", "store/address"]).await,
        "has the address of",
    );
    let refusal = host.cli_fails(3, &["deploy", &kv_app("memory").arg()]).await;
    assert!(
        refusal.contains(REFUSAL) && !refusal.contains("add --copy"),
        "{refusal}"
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn actor_reads_what_it_wrote_after_many_random_changes() {
        for seed in 2..5 {
            let (accepted, refused) = apply_random_changes(seed, 80).await;
            assert!(
                accepted >= 10 && refused >= 10,
                "{accepted} accepted, {refused} refused"
            );
        }
    }

    #[tokio::test]
    async fn store_on_another_host_is_asked_and_an_import_does_not_leave_it() {
        let lattice = Lattice::of(2).await;
        let leader = &lattice.hosts[0];
        let app = kv_app("redb, host: h2");
        let renamed = AppFile::new(
            &std::fs::read_to_string(app.path())
                .unwrap()
                .replace("values", "renamed"),
        );
        let archive = app.path().with_file_name("lattice.tar").display().to_string();
        lattice.deploy(&app).await;
        leader.cli(&["controller", "export", &archive]).await;

        lattice.deploy(&renamed).await;
        assert_eq!(leader.send("PUT", "/default/key", "kept").await.status, 200);
        assert_has(
            &leader.cli_fails(3, &["deploy", &app.arg()]).await,
            "The old store has data",
        );

        let import = [
            "controller",
            "import",
            &archive,
            "--replace",
            "--start",
            "--no-copy",
        ];
        assert_has(&leader.cli_fails(2, &import[..4]).await, "--paused");
        assert_has(&leader.cli_fails(3, &import[..5]).await, REFUSAL);
        assert_has(
            &leader.cli_fails(3, &[&import[..4], &["--paused"]].concat()).await,
            REFUSAL,
        );
        assert_eq!(leader.get("/default/key").await.text(), "kept");
        leader.cli(&import).await;

        let jwt = "{ routes: { '*': { jwt: { issuer: me, audience: shop, jwks: 'http://127.0.0.1:1' } } } }";
        let overlay = app.beside("guard.yaml", jwt).display().to_string();
        leader
            .cli(&["deploy", &app.arg(), "--overlay", &overlay, "--immediate"])
            .await;
        assert_has(&leader.cli_fails(3, &import).await, "need a token now");
    }
}
