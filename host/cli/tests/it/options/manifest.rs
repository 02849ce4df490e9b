//! The keys of a manifest reach the code that acts on them.
//!
//! A test deploys several variants of an actor, a provider or a route side by side, and compares what they do.

mod actors;
mod nats;
mod policies;
mod routes;
mod stores;

use weft_servers::{eventually, when};

use crate::support::apps::component;
use crate::support::guests::{BLOB, KV, PUSHER, SQL};
use crate::support::{AppFile, Reply, Weft};

/// The app `app` with these further keys.
fn app(keys: &str) -> AppFile {
    AppFile::new(&format!("apiVersion: weft/v1\nname: app\n{keys}\n"))
}

/// An app with a provider for each name and its keys. An actor serves each provider below `/NAME`.
fn providers(capability: &str, variants: &[(&str, String)]) -> AppFile {
    let (guest, import, sharing) = match capability {
        "key-value" => (KV, "wasi:keyvalue", ", shared: true"),
        "blob-store" => (BLOB, "wasi:blobstore", ", shared: true"),
        "messaging" => (PUSHER, "wasmcloud:messaging", ", shared: true"),
        "sql" => (SQL, "weft:sql", ""),
        other => panic!("no guest uses the capability {other}"),
    };
    let guest = component(guest);

    let mut actors = String::new();
    let mut providers = String::new();
    let mut routes = String::new();
    for (name, keys) in variants {
        let link = format!("{import}: {{ provider: {name}{sharing} }}");
        actors += &format!("  {name}: {{ component: {guest}, links: {{ {link} }} }}\n");
        providers += &format!("  {name}: {{ capability: {capability}, {keys} }}\n");
        routes += &format!("  - {{ actor: {name}, path: /{name}, stripPrefix: true }}\n");
    }

    app(&format!(
        "actors:\n{actors}providers:\n{providers}routes:\n{routes}"
    ))
}

/// The keys of a provider on the server at `url`, with further options.
fn on_server(backend: &str, url: &str, options: &str) -> String {
    format!("backend: {backend}, config: {{ url: '{url}', {options} }}")
}

/// Repeats a request until it succeeds, because a provider may still be connecting.
async fn succeeds(host: &Weft, method: &str, path: &str, body: &'static str) -> Reply {
    eventually(&format!("{method} {path} succeeds"), async || {
        when(host.send(method, path, body).await, |reply| reply.status == 200)
    })
    .await
}

/// Writes an object of 2 MiB to the provider `name`, until it is refused for exceeding 1 MiB.
async fn refuses_large_object(host: &Weft, name: &str) {
    let path = format!("/{name}/fill?container=c&name=o&mib=2");
    eventually("the object is too large", async || {
        let reply = host.send("POST", &path, "").await;
        assert_ne!(reply.status, 200, "{name}");
        when(reply, |reply| reply.text().contains("at most 1048576"))
    })
    .await;
}
