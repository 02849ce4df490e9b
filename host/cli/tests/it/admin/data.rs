//! `weft kv`, `sql` and `blob`, at a host that has none of the data.

use crate::support::guests::KV;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, assert_has, weft};

async fn lattice() -> Lattice {
    let lattice = Lattice::of_with(2, "", &["--admin", "127.0.0.1:0"]).await;
    let kv = component(KV);
    let shop = "links: { wasi:keyvalue: { provider: keys } } } }
providers:
  keys: { capability: key-value, backend: redb, allowFrom: [blog] }
  db: { capability: sql, backend: sqlite }
  files: { capability: blob-store, backend: fs }";
    let blog = "links: { wasi:keyvalue: { provider: default/shop/keys, bucket: all, shared: true } } } }";
    for (name, rest) in [("shop", shop), ("blog", blog)] {
        let route = format!("{{ actor: web, path: /{name}, stripPrefix: true }}");
        let text = format!(
            "apiVersion: weft/v1\nname: {name}\nroutes: [{route}]\nactors: {{ web: {{ component: {kv}, {rest}"
        );
        lattice.deploy(&AppFile::new(&text)).await;
    }
    lattice
}

#[tokio::test]
async fn commands_see_the_data_that_the_actors_of_an_app_see() {
    let lattice = lattice().await;
    let host = &lattice.hosts[1];
    host.send("PUT", "/shop/carts/a", vec![0, 255, 10]).await;
    assert_eq!(
        host.try_cli(&["kv", "get", "shop", "a"]).await.stdout,
        [0, 255, 10]
    );
    host.cli_fails(3, &["kv", "get", "blog", "a", "--bucket", "carts"])
        .await;
    for app in ["shop", "blog"] {
        host.cli(&["kv", "set", app, "b", app]).await;
        assert_eq!(host.get(&format!("/{app}/carts/b")).await.text(), app);
    }
    assert_eq!(lattice.cli(&["kv", "list", "shop"]), "a\nb\n");
    host.cli(&["kv", "delete", "shop", "a"]).await;
    host.cli(&["kv", "set", "shop", "c", "-1", "--bucket", "more"])
        .await;
    assert_has(
        &host.cli_fails(3, &["kv", "list", "shop"]).await,
        "`carts`, `more`: choose a bucket with --bucket",
    );
    assert_eq!(
        host.cli(&["kv", "list", "shop", "--bucket", "carts"]).await,
        "b\n"
    );
    assert_eq!(host.cli(&["blob", "ls", "shop"]).await, "");
    let row = host
        .cli(&[
            "sql",
            "shop",
            "select null a, x'00ff' b, 1.5 c, char(27) || hex(zeroblob(40000)) d",
        ])
        .await;
    assert_has(&row, "\nNULL  \\x00ff  1.5   000");
    assert_has(
        &host.cli_fails(3, &["sql", "blog", "select 1"]).await,
        "uses no provider of sql",
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn stores_take_a_right_of_their_own_and_each_use_is_an_event() {
        let lattice = lattice().await;
        let commands = [
            &["kv", "list", "shop"][..],
            &["kv", "set", "shop", "hunter1", "hunter2"],
            &["sql", "shop", "select 'hunter3'"],
        ];
        for (name, rights, allowed) in [
            ("a", "deployer:default --payloads", 0),
            ("b", "deployer:default/blog --stores", 0),
            ("c", "deployer:other --stores", 0),
            ("d", "reader", 0),
            ("e", "reader --stores", 1),
            ("f", "deployer:default/shop --stores", 3),
        ] {
            let token = lattice.cli(&Vec::from_iter(
                ["token", "create", name, "--role"]
                    .into_iter()
                    .chain(rights.split(' ')),
            ));
            lattice.settle().await;
            for (at, command) in commands.iter().enumerate() {
                let told = lattice.by_token(&token, command);
                assert_eq!(told.is_ok(), at < allowed, "{rights}: {command:?}: {told:?}");
            }
            let events = lattice.cli(&["events", "shop"]);
            assert_eq!(
                events.matches(&format!("token {name} (host h2)")).count(),
                allowed,
                "{events}"
            );
            assert!(!events.contains("hunter"), "{events}");
        }
        let of_namespace = weft(&[
            "kv",
            "list",
            "shop",
            "--namespace",
            "default",
            "--nats",
            &lattice.nats.url(),
        ]);
        assert_has(&String::from_utf8_lossy(&of_namespace.stderr), "--stores");
    }
}
