//! The backends of the model, their servers, and how those fail.

use std::path::Path;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;
use walkdir::WalkDir;
use weft_servers::{Azure, Nats, Redis, S3, Signal, eventually};

use super::{APPS, Round, Workload, is_excepted};
use crate::lattice::controllers::fresh;
use crate::support::Weft;
use crate::support::lattice::Lattice;

/// The timeout of an operation in the first variant of a provider. Most pauses are longer.
const TIMEOUT_MS: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backend {
    KeysInMemory,
    KeysOnRedb,
    KeysOnRedis,
    KeysOnSentinels,
    KeysOnRedisCluster,
    KeysOnNats,
    KeysOnNatsCluster,
    ObjectsInMemory,
    ObjectsInFolder,
    ObjectsOnS3,
    ObjectsOnAzure,
    ObjectsOnNats,
    MessagesOnLattice,
    MessagesOnNats,
    MessagesOnJetStream,
    ReplicatedKeys,
    ReplicatedObjects,
    ReplicatedMessages,
}

/// Something that happens while the clients work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Deploy,
    DrainListing,
    Pause,
    Kill,
    Failover,
}

impl Backend {
    pub(super) fn workload(self) -> Workload {
        match self {
            Self::ObjectsInMemory
            | Self::ObjectsInFolder
            | Self::ObjectsOnS3
            | Self::ObjectsOnAzure
            | Self::ObjectsOnNats
            | Self::ReplicatedObjects => Workload::Objects,
            Self::MessagesOnLattice
            | Self::MessagesOnNats
            | Self::MessagesOnJetStream
            | Self::ReplicatedMessages => Workload::Messages,
            _ => Workload::Keys,
        }
    }

    pub(super) fn stores_messages(self) -> bool {
        matches!(self, Self::MessagesOnJetStream | Self::ReplicatedMessages)
    }

    /// The possible events. A repeated event is more likely.
    pub(super) fn events(self) -> &'static [Event] {
        use Event::{Deploy, DrainListing, Failover, Kill, Pause};
        match self {
            Self::KeysInMemory | Self::KeysOnRedisCluster => &[Deploy, Deploy, Pause, Pause, DrainListing],
            Self::KeysOnRedb
            | Self::KeysOnRedis
            | Self::KeysOnNats
            | Self::KeysOnNatsCluster
            | Self::ReplicatedKeys => &[Deploy, Deploy, Pause, Pause, Kill, Kill, Kill, DrainListing],
            Self::KeysOnSentinels => &[Deploy, Deploy, Pause, Pause, Failover, DrainListing],
            // The emulators of S3 and Azure do not survive a crash as the services do.
            Self::ObjectsInMemory | Self::ObjectsOnS3 | Self::ObjectsOnAzure | Self::MessagesOnLattice => {
                &[Deploy, Pause]
            }
            Self::ObjectsInFolder
            | Self::ObjectsOnNats
            | Self::MessagesOnNats
            | Self::MessagesOnJetStream
            | Self::ReplicatedObjects
            | Self::ReplicatedMessages => &[Deploy, Pause, Kill],
        }
    }
}

pub(super) enum Server {
    /// The first host.
    Home,
    /// The NATS server of the lattice.
    Lattice,
    Redis(Vec<Redis>),
    Sentinels {
        servers: [Redis; 2],
        sentinels: Vec<Redis>,
    },
    Nats(Vec<Nats>),
    S3(S3),
    Azure(Azure),
}

impl Server {
    pub(super) async fn start(backend: Backend) -> Self {
        match backend {
            Backend::KeysInMemory
            | Backend::KeysOnRedb
            | Backend::ObjectsInMemory
            | Backend::ObjectsInFolder => Self::Home,
            Backend::MessagesOnLattice => Self::Lattice,
            Backend::KeysOnRedis => Self::Redis(vec![Redis::start()]),
            Backend::KeysOnRedisCluster => Self::Redis(Redis::start_cluster()),
            Backend::KeysOnSentinels => {
                let primary = Redis::start_with(&["--repl-diskless-sync-delay", "0"]);
                let servers = [Redis::start_replica(primary.port()), primary];
                // A paused primary stays the primary, so that only planned failovers happen.
                let patient = "sentinel down-after-milliseconds main 30000";
                let sentinels = [(); 3].map(|()| Redis::start_sentinel("main", servers[1].port(), patient));
                Self::Sentinels {
                    servers,
                    sentinels: sentinels.into(),
                }
            }
            Backend::KeysOnNatsCluster
            | Backend::ReplicatedKeys
            | Backend::ReplicatedObjects
            | Backend::ReplicatedMessages => {
                let servers = Nats::start_cluster_with_jetstream("", |_| String::new());
                eventually("JetStream has a leader", async || {
                    stream_states(&servers[0]).await.is_some()
                })
                .await;
                Self::Nats(servers.into())
            }
            Backend::KeysOnNats
            | Backend::ObjectsOnNats
            | Backend::MessagesOnNats
            | Backend::MessagesOnJetStream => Self::Nats(vec![Nats::start_with_jetstream("")]),
            Backend::ObjectsOnS3 => Self::S3(S3::start()),
            Backend::ObjectsOnAzure => Self::Azure(Azure::start()),
        }
    }

    /// Starts two hosts. For a replicated store, they join through the servers of that store.
    pub(super) async fn lattice(&self, backend: Backend) -> Lattice {
        let (
            Self::Nats(servers),
            Backend::ReplicatedKeys | Backend::ReplicatedObjects | Backend::ReplicatedMessages,
        ) = (self, backend)
        else {
            return Lattice::of(2).await;
        };
        let urls = Vec::from_iter(servers.iter().map(Nats::url)).join(",");
        let hosts = [("h1", &["--controller"][..]), ("h2", &[])]
            .map(|(name, args)| Weft::host(&urls, name, args, fresh()));
        let lattice = Lattice {
            nats: Nats::start(""),
            hosts: hosts.into(),
        };
        lattice.wait_for_members(2).await;
        lattice
    }

    /// The backend and the options of a provider.
    pub(super) fn provider(&self, backend: Backend, variant: u64) -> String {
        let urls = match self {
            Self::Home | Self::Lattice => Vec::new(),
            Self::Redis(servers)
            | Self::Sentinels {
                sentinels: servers, ..
            } => servers.iter().map(Redis::url).collect(),
            Self::Nats(servers) => servers.iter().map(Nats::url).collect(),
            Self::S3(server) => vec![server.url()],
            Self::Azure(server) => vec![server.url()],
        };
        let url = urls.join(" ");
        let size = format!("objectMiB: {}", 1 + variant);
        let timeout = format!("timeoutMs: {}", TIMEOUT_MS + 100 * variant);
        let server = format!("url: '{url}', {timeout}");
        let (name, config) = match backend {
            Backend::KeysInMemory => ("memory", format!("ttlSeconds: {}", 86_400 + variant)),
            Backend::KeysOnRedb => ("redb", format!("cacheMiB: {}", 16 + variant)),
            Backend::KeysOnRedis => ("redis", server),
            Backend::KeysOnSentinels => ("redis", format!("{server}, deployment: sentinel, service: main")),
            Backend::KeysOnRedisCluster => ("redis", format!("{server}, deployment: cluster")),
            Backend::KeysOnNats | Backend::ObjectsOnNats | Backend::MessagesOnNats => ("nats", server),
            Backend::KeysOnNatsCluster => ("nats", format!("{server}, replicas: 3")),
            Backend::ReplicatedKeys | Backend::ReplicatedObjects => ("nats", timeout),
            Backend::ReplicatedMessages => {
                ("jetstream", format!("{timeout}, maxDeliver: 20, ackWaitMs: 2000"))
            }
            Backend::ObjectsInMemory => ("memory", String::new()),
            Backend::ObjectsInFolder => ("fs", size),
            Backend::ObjectsOnS3 => {
                let login = format!("accessKeyId: {}, secretAccessKey: {}", S3::ID, S3::KEY);
                (
                    "s3",
                    format!("{size}, endpoint: '{url}', bucket: {}, {login}", S3::BUCKET),
                )
            }
            Backend::ObjectsOnAzure => {
                let login = format!("account: {}, accessKey: '{}'", Azure::ACCOUNT, Azure::KEY);
                (
                    "azure",
                    format!("{size}, endpoint: '{url}', bucket: {}, {login}", Azure::CONTAINER),
                )
            }
            Backend::MessagesOnLattice => ("lattice", String::new()),
            Backend::MessagesOnJetStream => {
                ("jetstream", format!("{server}, maxDeliver: 20, ackWaitMs: 2000"))
            }
        };
        format!("backend: {name}, config: {{ {config} }}")
    }

    /// Causes a fault, and returns when the server runs again.
    pub(super) async fn fail(
        &mut self,
        fault: Event,
        lattice: &mut Lattice,
        round: &Round,
        random: &mut StdRng,
    ) {
        let outage = sleep(Duration::from_millis(
            random.random_range(TIMEOUT_MS / 2..TIMEOUT_MS * 2),
        ));
        let which = random.random_range(0..6);
        match (fault, &mut *self) {
            (Event::Pause, _) => {
                self.set_paused(true, which, lattice);
                outage.await;
                self.set_paused(false, which, lattice);
            }
            (Event::Kill, Self::Home) => {
                let data = lattice.hosts.remove(0).kill();
                outage.await;
                lattice
                    .hosts
                    .insert(0, Weft::host(&lattice.nats.url(), "h1", &["--controller"], data));
                round.hosts.lock()[0] = lattice.hosts[0].http;
            }
            (Event::Kill, Self::Redis(servers)) => {
                servers[0].kill();
                outage.await;
                servers[0].restart();
            }
            (Event::Kill, Self::Nats(servers)) => {
                let at = which % servers.len();
                servers[at].kill();
                outage.await;
                servers[at].restart();
                if is_excepted("nats", "The server has just started.") {
                    sleep(Duration::from_secs(1)).await;
                }
                // A second fault before then would take the majority of a cluster away.
                eventually("JetStream has recovered", async || {
                    stream_states(&servers[at]).await.is_some()
                })
                .await;
            }
            (Event::Failover, Self::Sentinels { servers, sentinels }) => {
                fail_over(servers, &sentinels[which % sentinels.len()], round).await;
            }
            _ => panic!("this server has no {fault:?}"),
        }
    }

    fn set_paused(&self, is_paused: bool, which: usize, lattice: &Lattice) {
        macro_rules! set {
            ($server:expr) => {
                if is_paused {
                    $server.freeze()
                } else {
                    $server.thaw()
                }
            };
        }
        match self {
            Self::Home if is_paused => lattice.hosts[0].freeze(),
            Self::Home => lattice.hosts[0].signal(Signal::CONT),
            Self::Lattice => set!(lattice.nats),
            Self::Redis(servers) => set!(servers[which % servers.len()]),
            Self::Sentinels { servers, sentinels } => {
                set!(servers.iter().chain(sentinels).cycle().nth(which).unwrap())
            }
            Self::Nats(servers) => set!(servers[which % servers.len()]),
            Self::S3(server) => set!(server),
            Self::Azure(server) => set!(server),
        }
    }

    /// Describes the data on the server apart from its bookkeeping. Returns `None` if there is none, or if the server has no
    /// view of its data other than a listing.
    pub(super) async fn leftovers(&self, lattice: &Lattice) -> Option<String> {
        let left: Vec<String> = match self {
            Self::Lattice | Self::Azure(_) => Vec::new(),
            Self::Home => {
                let paths = paths_below(lattice.hosts[0].data.path()).into_iter();
                paths.filter(|path| path.contains("/c.c/")).collect()
            }
            Self::Redis(servers) => servers.iter().flat_map(keys_of).collect(),
            Self::Sentinels { servers, .. } => servers.iter().flat_map(keys_of).collect(),
            Self::Nats(servers) => {
                let Some(states) = stream_states(&servers[0]).await else {
                    return Some("streams that do not answer".to_owned());
                };
                let keeps_markers = is_excepted("nats", "A key is deleted.");
                let mut left = Vec::new();
                for (name, messages, consumers) in states {
                    let may_have_markers = keeps_markers && (servers.len() > 1 || name.starts_with("KV_"));
                    if messages > 0 && !may_have_markers || consumers > APPS.len() {
                        let first = r#"{"seq": 1, "next_by_subj": ">"}"#;
                        let first = ask(&servers[0], &format!("STREAM.MSG.GET.{name}"), first)
                            .await
                            .unwrap_or_default();
                        let [subject, time, headers] =
                            ["subject", "time", "hdrs"].map(|key| &first["message"][key]);
                        left.push(format!("{consumers} consumers and {messages} messages in {name}, from {subject} {time} {headers}"));
                    }
                }
                left
            }
            Self::S3(server) => {
                let files = paths_below(&server.folder().join(S3::BUCKET)).into_iter();
                let files: Vec<_> = files.filter(|path| Path::new(path).is_file()).collect();
                // Each container has a marker.
                if files.len() > APPS.len() {
                    files
                } else {
                    Vec::new()
                }
            }
        };
        (!left.is_empty()).then(|| format!("{} entries: {}", left.len(), left.join(", ")))
    }
}

fn paths_below(folder: &Path) -> Vec<String> {
    let entries = WalkDir::new(folder).into_iter().flatten();
    entries.map(|entry| entry.path().display().to_string()).collect()
}

fn keys_of(server: &Redis) -> Vec<String> {
    server
        .cli(&["keys", "*"])
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

/// Sends a request to JetStream's API.
async fn ask(server: &Nats, subject: &str, question: &'static str) -> Option<serde_json::Value> {
    let client = async_nats::connect(server.url()).await.ok()?;
    let reply = client.request(format!("$JS.API.{subject}"), question.into());
    let reply = tokio::time::timeout(Duration::from_secs(1), reply)
        .await
        .ok()?
        .ok()?;
    serde_json::from_slice(&reply.payload).ok()
}

/// The name of each stream, and its numbers of messages and consumers. `None` unless all replicas are up to date.
async fn stream_states(server: &Nats) -> Option<Vec<(String, u64, usize)>> {
    let list = ask(server, "STREAM.LIST", "").await?;
    if list.get("error").is_some()
        || list["missing"]
            .as_array()
            .is_some_and(|missing| !missing.is_empty())
    {
        return None;
    }
    let state = |stream: &serde_json::Value| {
        let mut replicas = stream["cluster"]["replicas"].as_array().into_iter().flatten();
        let consumers = usize::try_from(stream["state"]["consumer_count"].as_u64()?).ok()?;
        let state = (
            stream["config"]["name"].as_str()?.to_owned(),
            stream["state"]["messages"].as_u64()?,
            consumers,
        );
        replicas
            .all(|replica| replica["current"] == true)
            .then_some(state)
    };
    list["streams"]
        .as_array()
        .into_iter()
        .flatten()
        .map(state)
        .collect()
}

/// Makes `sentinel` promote the replica, and returns when the former primary has become a replica.
async fn fail_over(servers: &[Redis; 2], sentinel: &Redis, round: &Round) {
    let primary = || sentinel.cli(&["sentinel", "get-master-addr-by-name", "main"]);
    let has_replica = async || {
        servers.iter().any(|server| {
            server
                .cli(&["info", "replication"])
                .contains("master_link_status:up")
        })
    };
    eventually("the replica follows the primary", has_replica).await;
    let before = primary();
    let former = servers
        .iter()
        .find(|server| before.contains(&server.port().to_string()))
        .unwrap();
    let mut held = None;
    if is_excepted("redis", "The primary fails, or a sentinel promotes a replica.") {
        held = Some(round.writing.write().await);
    }
    eventually("the failover begins", async || {
        sentinel.cli(&["sentinel", "failover", "main"]).contains("OK")
    })
    .await;
    eventually("the sentinel names the replica", async || primary() != before).await;
    // The hosts hear of the promotion. The former primary accepts writes for much longer.
    sleep(Duration::from_secs(1)).await;
    drop(held);
    let follows = async || {
        former
            .cli(&["info", "replication"])
            .contains("master_link_status:up")
    };
    eventually("the former primary follows the new one", follows).await;
}
