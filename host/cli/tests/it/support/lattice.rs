//! Starts lattices of several hosts, and has the apps that tests of many features deploy on them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::sync::Arc;

use serde_json::Value;
use weft_servers::{Nats, eventually, when};

use crate::support::guests::{CALLEE, CALLER};
use crate::support::{AppFile, Weft, answer_of_all_hosts, command, guest, over_unix, stdout_of_success};

/// The body of an order in the shop.
pub(crate) const ORDER: &str = r#"{"customer": "Ada", "lines": [{"product": "rug", "quantity": 3}]}"#;

/// A lattice whose host `h1` has the control store; the others are `h2` and so on.
pub(crate) struct Lattice {
    pub(crate) nats: Nats,
    pub(crate) hosts: Vec<Weft>,
}

impl Lattice {
    /// Starts `hosts` hosts and waits until each sees all others.
    pub(crate) async fn of(hosts: usize) -> Self {
        Self::of_with(hosts, "", &[]).await
    }

    /// Like [`Lattice::of`], with more server configuration and more arguments for each host.
    pub(crate) async fn of_with(hosts: usize, config: &str, more: &[&str]) -> Self {
        Self::on(Nats::start(config), hosts, more, &[]).await
    }

    /// Like [`Lattice::of`], but on the given server and with environment variables for each host.
    pub(crate) async fn on(nats: Nats, hosts: usize, more: &[&str], env: &[(&str, &str)]) -> Self {
        let names: Vec<String> = (1..=hosts).map(|n| format!("h{n}")).collect();
        let hosts = names.iter().enumerate().map(|(at, name)| {
            let first: &[&str] = if at == 0 { &["--controller"] } else { &[] };
            Weft::host_with(
                &nats.url(),
                name,
                &[first, more].concat(),
                env,
                Arc::new(tempfile::tempdir().unwrap()),
            )
        });
        let hosts: Vec<Weft> = hosts.collect();
        let lattice = Self { nats, hosts };
        lattice.wait_for_members(names.len()).await;
        lattice
    }

    /// Waits until every host sees `count` members.
    pub(crate) async fn wait_for_members(&self, count: usize) {
        for host in &self.hosts {
            eventually(&format!("a host sees {count} hosts"), async || {
                when(hosts_of(host).await.len(), |seen| *seen == count)
            })
            .await;
        }
    }

    /// Runs a command as from a machine that reaches only the NATS server. [`answer_of_all_hosts`] says when it is repeated.
    pub(crate) fn cli(&self, args: &[&str]) -> String {
        let mut command = command();
        command.args(args).args(["--nats", &self.nats.url()]);
        stdout_of_success(args, answer_of_all_hosts(command.stdin(Stdio::null())))
    }

    /// The JSON output of such a command.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.cli(&[args, &["--output", "json"]].concat())).unwrap()
    }

    /// Deploys the shop with its storefront on h1, its catalog and pricing on h2 and its orders on h3, and stocks it.
    pub(crate) async fn open_shop(&self) {
        self.deploy(&AppFile::new(&crate::deploys::shop::manifest("pricing")))
            .await;
        for (actor, host) in [
            ("storefront", "h1"),
            ("catalog", "h2"),
            ("pricing", "h2"),
            ("orders", "h3"),
        ] {
            self.place(actor, host).await;
        }
        let seeded = self.hosts[0].send("POST", "/api/seed", "").await;
        assert_eq!(seeded.status, 200, "{}", seeded.text());
    }

    /// Deploys over the lattice and waits until every host serves the app.
    pub(crate) async fn deploy(&self, app: &AppFile) {
        let path = app.path();
        self.cli(&["deploy", path.to_str().unwrap()]);
        self.settle().await;
    }

    pub(crate) async fn place(&self, actor: &str, host: &str) {
        self.cli(&["actor", "place", actor, "--host", host]);
        self.settle().await;
    }

    /// Waits until every host has applied the changes of the first one, has no condition, and knows that the others serve.
    pub(crate) async fn settle(&self) {
        self.settle_with(0).await;
        self.wait_until_joined().await;
    }

    /// Waits until every host has applied the changes of the first one, and has at most `conditions` conditions, which the test has caused.
    pub(crate) async fn settle_with(&self, conditions: u64) {
        eventually("the hosts have settled", async || {
            let mut states = Vec::new();
            for host in &self.hosts {
                let all = hosts_of(host).await;
                states.extend(all.into_iter().find(|seen| seen["host"] == host.ready["host"]));
            }

            when(states, |states| {
                let is_settled = |state: &Value| {
                    state["applied_index"] == states[0]["applied_index"]
                        && state["conditions"].as_u64().unwrap() <= conditions
                };
                states.len() == self.hosts.len() && states.iter().all(is_settled)
            })
        })
        .await;
    }

    /// A host is a member before it serves, and the others learn only from its next report that it does.
    async fn wait_until_joined(&self) {
        let is_ours = |seen: &&Value| self.hosts.iter().any(|host| host.ready["host"] == seen["host"]);

        for host in &self.hosts {
            eventually("a host sees that all hosts serve", async || {
                when(hosts_of(host).await, |all| {
                    let has_records = all.iter().any(|seen| seen["applied_index"] != 0);
                    let serves = |seen: &Value| {
                        seen["starting"] != true && (seen["applied_index"] != 0 || !has_records)
                    };
                    all.iter().filter(is_ours).all(serves)
                })
            })
            .await;
        }
    }
}

/// A free port for the monitoring of a NATS server, and the configuration that enables it.
pub(crate) fn monitored() -> (u16, String) {
    let port = weft_servers::free_port();
    (port, format!("http: \"127.0.0.1:{port}\""))
}

/// Reads `path` from the server's monitoring.
pub(crate) fn monitor(port: u16, path: &str) -> Value {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// The hosts that `host` sees. A request costs far less than a process of `weft get hosts`.
pub(crate) async fn hosts_of(host: &Weft) -> Vec<Value> {
    let socket = host.data.path().join("admin.sock");
    let answer = tokio::task::spawn_blocking(move || over_unix(&socket, "/v1/hosts"));
    let answer: Value = serde_json::from_str(&answer.await.unwrap()).unwrap();
    answer["hosts"].as_array().unwrap().clone()
}

pub(crate) fn component(name: &str) -> String {
    guest(name).display().to_string()
}

pub(crate) fn calls() -> AppFile {
    calls_with("timeout: 10s")
}

/// The app [`calls`] with these limits for the callee.
pub(crate) fn calls_with(limits: &str) -> AppFile {
    let caller = component(CALLER);
    let callee = component(CALLEE);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: calls
actors:
  caller:
    component: {caller}
    links:
      test:call: {{ actor: callee }}
  callee:
    component: {callee}
    limits: {{ {limits} }}
    links:
      test:call/echo: {{ actor: callee }}
routes:
  - actor: caller
"
    ))
}

/// An app `post` at `/post`, whose `reader` and `auditor` both get each message.
pub(crate) fn post(jetstream: &Nats) -> AppFile {
    let guest = component(crate::support::guests::MESSENGER);
    let url = jetstream.url();
    let actor = format!(
        "{{ component: {guest}, links: {{ wasmcloud:messaging: {{ provider: events }}, wasi:keyvalue: {{ provider: counts }} }} }}"
    );
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: post
actors: {{ reader: {actor}, auditor: {actor} }}
providers:
  events: {{ capability: messaging, backend: jetstream, config: {{ url: '{url}', maxDeliver: 2 }} }}
  counts: {{ capability: key-value, backend: memory }}
routes: [{{ actor: auditor, path: /post, stripPrefix: true }}]
subscriptions:
  - {{ provider: events, subject: orders.*, actor: reader }}
  - {{ provider: events, subject: orders.*, actor: auditor }}
"
    ))
}

pub(crate) fn one(name: &str, guest: &str) -> AppFile {
    let component = component(guest);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: {name}
actors:
  {name}: {{ component: {component} }}
routes:
  - actor: {name}
"
    ))
}

/// Waits until the conditions of a host contain all of `texts`, or none of them if `is_told` is false.
pub(crate) async fn conditions(host: &Weft, texts: &[&str], is_told: bool) {
    let state = if is_told { "contain" } else { "lack" };
    eventually(&format!("the conditions {state} {texts:?}"), async || {
        let told = over_unix(&host.data.path().join("admin.sock"), "/v1/conditions");
        when(told, |told| {
            texts.iter().all(|text| told.contains(text) == is_told)
        })
    })
    .await;
}
