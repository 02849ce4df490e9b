//! Apps: actors that call each other and use stores, databases and the network through links that change while the apps
//! serve.

mod backend_health;
mod bare;
mod blob_store;
mod calls;
mod crash;
mod expiry;
mod foreign;
mod former_subscriptions;
pub(crate) mod http_client;
pub(crate) mod http_links;
mod injected_faults;
mod job_tables;
mod job_workers;
pub(crate) mod jobs;
mod key_value;
mod link_names;
pub(crate) mod link_options;
mod messages;
mod moving;
mod moving_generated;
mod moving_objects;
mod moving_schemas;
mod moving_tables;
mod postgres;
mod provider_options;
mod quotas;
mod refused;
mod revisions;
mod rollouts;
mod scope;
pub(crate) mod secrets;
mod servers;
pub(crate) mod shop;
mod sql;
mod sql_batch;
mod watches;

use std::cell::Cell;
use std::sync::Arc;

use futures::future::join_all;
use weft_servers::eventually;

use crate::support::guests::{CONFIG, KV};
use crate::support::{AppFile, Weft, guest};

/// The path by which a manifest names a guest.
fn component(name: &str) -> String {
    guest(name).display().to_string()
}

/// Starts a host that serves what is already deployed in a data folder.
fn again(data: Arc<tempfile::TempDir>) -> Weft {
    Weft::up(&[], &[], &[], data)
}

/// An app with the guest `kv` on a key-value backend, served at `/`.
fn kv_app(backend: &str) -> AppFile {
    let kv = component(KV);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: store
actors:
  kv:
    component: {kv}
    links:
      wasi:keyvalue: {{ provider: values }}
providers:
  values: {{ capability: key-value, backend: {backend} }}
routes:
  - actor: kv
"
    ))
}

/// Clients that send requests in a loop while something changes.
#[derive(Default)]
struct Load {
    over: Cell<bool>,
    answers: Cell<usize>,
}

impl Load {
    /// Runs `clients` clients until `change` has ended. A client is called with its number and the number of its
    /// previous calls.
    async fn during<V: Future<Output = ()>>(
        clients: usize,
        visit: impl Fn(usize, usize) -> V,
        change: impl AsyncFnOnce(&Self),
    ) {
        let (load, visit) = (Self::default(), &visit);
        let client = async |client: usize| {
            let mut turn = 0;
            while !load.over.get() {
                visit(client, turn).await;
                load.answers.set(load.answers.get() + 1);
                turn += 1;
            }
        };
        let change = async {
            change(&load).await;
            load.over.set(true);
        };
        tokio::join!(join_all((0..clients).map(client)), change);
    }

    /// Waits until `answers` more responses have arrived.
    async fn more(&self, answers: usize) {
        let wanted = self.answers.get() + answers;
        eventually("more answers came", async || self.answers.get() >= wanted).await;
    }
}

#[tokio::test]
async fn actor_reads_its_configuration_and_link_targets_in_each_interface_version() {
    let config = component(CONFIG);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: settings
actors:
  reader:
    component: {config}
    config: {{ greeting: \"hello, world\" }}
    links:
      wasi:keyvalue: {{ provider: values }}
  bare: {{ component: {config} }}
providers:
  values: {{ capability: key-value, backend: memory }}
routes:
  - {{ actor: reader, path: / }}
  - {{ actor: bare, path: /bare, stripPrefix: true }}
"
    ));
    let weft = Weft::app(&app, &[]);
    let by_each_name = |value: &str| {
        format!("store draft{value}\nruntime draft{value}\nstore rc.1{value}\nstore 2024-09-27{value}\n")
    };
    assert_eq!(weft.get("/greeting").await.text(), by_each_name(": hello, world"));
    assert_eq!(weft.get("/nothing").await.text(), by_each_name(" is not set"));
    assert_eq!(
        weft.get("/").await.text(),
        "greeting=hello, world\nweft.link.wasi:keyvalue=values@1\n"
    );
    assert_eq!(
        weft.get("/bare/").await.text(),
        "",
        "an actor saw what is another's"
    );
    assert_eq!(
        weft.get("/bare/greeting").await.text(),
        by_each_name(" is not set")
    );
}
