//! Requests to this machine's NATS server through the system account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_nats::ConnectOptions;
use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use crate::error::{Error, Result, not_yet};
use crate::folder::CA;
use crate::server::ServerState;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the servers of other continents may take to answer.
const ROLL_CALL_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a replica may be silent, and by how many entries the replica of a busy stream may be behind.
const SILENCE_MAX_NS: u64 = 3_000_000_000;
const LAG_MAX: u64 = 100;

#[derive(Clone)]
pub(crate) struct System(async_nats::Client);

/// A Raft group of JetStream, as its leader sees it. A peer appears with its [`peer_id`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) peers: BTreeSet<String>,
    /// The peers that have the group's data.
    pub(crate) current: BTreeSet<String>,
    /// Whether the group is moving to other peers.
    pub(crate) is_moving: bool,
}

/// The state of JetStream on one server.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Replicas {
    /// The group that assigns streams to servers, if this server leads it.
    pub(crate) meta: Option<Group>,
    /// The streams on this server. Those that it leads have their group.
    pub(crate) streams: BTreeMap<String, Option<Group>>,
    pub(crate) used_bytes: u64,
    pub(crate) reserved_bytes: u64,
}

impl System {
    pub(super) async fn connect(server: &ServerState) -> Result<Self> {
        let options = ConnectOptions::with_credentials(&server.authority.system_credentials()?)
            .map_err(Error::of_machine)?;
        let options = options
            .name("weft supervisor")
            .add_root_certificates(server.folder.path(CA))
            .ignore_discovered_servers();

        let client = options.connect(server.address.local_url()).await;
        client
            .map(Self)
            .map_err(|error| Error::Machine(format!("the NATS server accepts no connection: {error}")))
    }

    pub(super) async fn ping(&self) -> Result<()> {
        self.ask_own("IDZ", json!({})).await.map(drop)
    }

    /// Reloads the configuration. Unlike a signal, the request reports a failure.
    pub(super) async fn reload(&self) -> Result<()> {
        self.ask_own("RELOAD", json!({})).await.map(drop)
    }

    pub(super) async fn other_clients(&self) -> Result<u64> {
        let reply = self.ask_own("VARZ", json!({})).await?;
        Ok(number(&reply["data"]["connections"]).saturating_sub(1))
    }

    /// The names of those `expected` servers that exchange messages with this server.
    pub(crate) async fn roll_call(&self, expected: &BTreeSet<String>) -> BTreeSet<String> {
        let mut heard = BTreeSet::new();
        let listen = async {
            let inbox = self.0.new_inbox();
            let mut replies = self.0.subscribe(inbox.clone()).await.ok()?;
            self.0
                .publish_with_reply("$SYS.REQ.SERVER.PING.IDZ", inbox, "".into())
                .await
                .ok()?;

            while heard != *expected {
                let reply: Value = serde_json::from_slice(&replies.next().await?.payload).ok()?;
                heard.extend(expected.get(reply["name"].as_str()?).cloned());
            }
            Some(())
        };

        let _ = timeout(ROLL_CALL_TIME_MAX, listen).await;
        heard
    }

    pub(crate) async fn replicas(&self) -> Result<Replicas> {
        let reply = self
            .ask_own("JSZ", json!({ "accounts": true, "streams": true }))
            .await?;
        let state = &reply["data"];
        let own = self.0.server_info().server_name;

        let streams = items(&state["account_details"]).flat_map(|account| items(&account["stream_detail"]));
        Ok(Replicas {
            meta: group_led_by(&own, &state["meta_cluster"]),
            streams: streams
                .map(|stream| (name_of(stream), group_led_by(&own, &stream["cluster"])))
                .collect(),
            used_bytes: number(&state["storage"]),
            reserved_bytes: number(&state["reserved_storage"]),
        })
    }

    /// Begins to move all replicas off the server `name`.
    pub(crate) async fn evacuate(&self, name: &str) -> Result<()> {
        self.ask(
            "$JS.API.SERVER.EVACUATE".to_owned(),
            json!({ "peer_id": peer_id(name) }),
        )
        .await
        .map(drop)
    }

    /// Removes the server `name` from JetStream, which then replaces its replicas.
    pub(crate) async fn remove(&self, name: &str) -> Result<()> {
        self.ask(
            "$JS.API.SERVER.REMOVE".to_owned(),
            json!({ "peer_id": peer_id(name) }),
        )
        .await
        .map(drop)
    }

    async fn ask_own(&self, verb: &str, request: Value) -> Result<Value> {
        self.ask(
            format!("$SYS.REQ.SERVER.{}.{verb}", self.0.server_info().server_id),
            request,
        )
        .await
    }

    async fn ask(&self, subject: String, request: Value) -> Result<Value> {
        let reply = match timeout(
            REQUEST_TIME_MAX,
            self.0.request(subject, request.to_string().into()),
        )
        .await
        {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => not_yet!("the NATS server does not answer: {error}"),
            Err(_) => not_yet!("the NATS server does not answer"),
        };

        let reply: Value = serde_json::from_slice(&reply.payload).map_err(Error::of_machine)?;
        if let Some(error) = reply["error"]["description"].as_str() {
            not_yet!("the NATS server reports: {error:.300}");
        }
        Ok(reply)
    }
}

fn group_led_by(own: &str, group: &Value) -> Option<Group> {
    let is_current = |peer: &&Value| {
        let is_near = number(&peer["active"]) > 0 && number(&peer["lag"]) <= LAG_MAX;
        let is_present =
            peer["offline"] != true && peer["pending"] != true && number(&peer["active"]) <= SILENCE_MAX_NS;
        is_present && (peer["current"] == true || is_near)
    };
    let id_of = |peer: &Value| peer["peer"].as_str().unwrap_or_default().to_owned();
    let others = || items(&group["replicas"]);

    (group["leader"] == own).then(|| Group {
        peers: others().map(id_of).chain([peer_id(own)]).collect(),
        current: others()
            .filter(is_current)
            .map(id_of)
            .chain([peer_id(own)])
            .collect(),
        is_moving: !group["desired"].is_null(),
    })
}

/// The id that JetStream derives from a server's name. A restarted leader knows only the id of a server that is down.
pub(crate) fn peer_id(name: &str) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

    let digest = Sha256::digest(name);
    digest[..8]
        .iter()
        .map(|byte| char::from(DIGITS[usize::from(byte % 62)]))
        .collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn name_of(value: &Value) -> String {
    value["name"].as_str().unwrap_or_default().to_owned()
}
