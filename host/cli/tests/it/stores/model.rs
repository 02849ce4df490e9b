//! Random operations on every backend, checked against a model.
//!
//! Two apps use one server through two hosts, the first of which is the home of embedded stores. Each seed runs several clients
//! ([`keys`], [`objects`] or [`messages`]) while the server fails ([`servers`]) and the apps are deployed with other options. The
//! history of each key and object must be linearizable ([`history`]). The long form then deletes everything, and checks that
//! the server is empty and stays so after a crash.

#![expect(
    clippy::print_stdout,
    reason = "the events and the numbers of operations are results of the long form"
)]

mod history;
mod keys;
mod messages;
mod objects;
mod servers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::runtime::Handle;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::history::Histories;
use self::servers::{Backend, Event, Server};
use crate::support::guests::{BLOB, KV, MESSENGER, RESILIENT};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Reply, full, request, try_send};

/// The names of the two apps, which are also the first segments of their paths.
const APPS: [&str; 2] = ["a", "b"];
const CLIENTS_PER_APP: u64 = 3;
const EVENTS_PER_SEED: usize = 3;
/// How often a host sends a request to S3 at most.
const S3_ATTEMPTS: usize = 4;
/// How long the server may take to remove what is deleted. The longest delay is the minute for which NATS keeps chunks.
const CLEANUP_MAX: Duration = Duration::from_secs(120);

/// The kind of data that a backend stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    Keys,
    Objects,
    Messages,
}

/// The state that the clients of one seed share.
struct Round {
    seed: u64,
    hosts: Mutex<Vec<SocketAddr>>,
    stop: CancellationToken,
    /// Clients share this lock while they write. An event takes it if the manual says that the server loses writes then.
    writing: RwLock<()>,
    next_number: AtomicU64,
    histories: Histories,
    published: Mutex<Vec<messages::Published>>,
    violations: Mutex<Vec<String>>,
}

impl Round {
    fn new(seed: u64, lattice: &Lattice) -> Arc<Self> {
        Arc::new(Self {
            seed,
            hosts: Mutex::new(lattice.hosts.iter().map(|host| host.http).collect()),
            stop: CancellationToken::new(),
            writing: RwLock::new(()),
            next_number: AtomicU64::new(1),
            histories: Histories::default(),
            published: Mutex::default(),
            violations: Mutex::default(),
        })
    }

    /// A number that this round has not used.
    fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Relaxed)
    }

    fn violate(&self, violation: &str) {
        self.violations
            .lock()
            .push(format!("seed {}: {violation}", self.seed));
    }

    /// One of the few names that clients use at present. Earlier names rest, so that a later loss of their state stays visible.
    fn busy_name(&self, random: &mut StdRng) -> String {
        format!(
            "s{}n{}",
            self.seed,
            self.number() / 48 + random.random_range(0..2)
        )
    }
}

/// Sends requests to one app through one host.
#[derive(Clone, Copy)]
struct Client<'r> {
    round: &'r Round,
    app: &'static str,
    host: usize,
}

impl<'r> Client<'r> {
    /// A client for each app, on different hosts.
    fn of_apps(round: &'r Round) -> [Self; 2] {
        [0, 1].map(|host| Self {
            round,
            app: APPS[host],
            host,
        })
    }

    async fn send(self, method: &str, path: &str, body: impl Into<Bytes>) -> Option<Reply> {
        let address = self.round.hosts.lock()[self.host];
        let sent = request(method, &format!("/{}{path}", self.app)).body(full(body));
        try_send(address, sent.unwrap()).await.ok()
    }

    /// The body of the response, if the request has succeeded.
    async fn ok(self, method: &str, path: &str, body: impl Into<Bytes>) -> Option<String> {
        let reply = self
            .send(method, path, body)
            .await
            .filter(|reply| reply.status == 200)?;
        Some(reply.text().trim_end().to_owned())
    }

    /// Repeats a request until it succeeds.
    async fn until_ok(self, method: &str, path: &str, body: &str) -> String {
        weft_servers::eventually(
            &format!("{method} {} succeeds", &path[..path.len().min(80)]),
            async || match self.send(method, path, body.to_owned()).await {
                Some(reply) if reply.status == 200 => Ok(reply.text().trim_end().to_owned()),
                reply => Err(format!("{:?}", reply.as_ref().map(Reply::text))),
            },
        )
        .await
    }
}

/// Whether the manual's table of exceptions has a row for `backend` whose situation begins with `situation`.
fn is_excepted(backend: &str, situation: &str) -> bool {
    let manual = include_str!("../../../../../docs/stores/capabilities.md");
    let (_, table) = manual.split_once("## Exceptions that servers cause").unwrap();
    table
        .lines()
        .filter_map(|row| row.split_once(" | "))
        .any(|(backends, rest)| backends.contains(&format!("`{backend}`")) && rest.starts_with(situation))
}

/// The lattice, the server and the two apps.
struct Testbed {
    lattice: Lattice,
    server: Server,
    backend: Backend,
}

impl Testbed {
    async fn start(backend: Backend) -> Self {
        let server = Server::start(backend).await;
        let lattice = server.lattice(backend).await;
        let testbed = Self {
            lattice,
            server,
            backend,
        };
        for app in APPS {
            testbed.lattice.hosts[0]
                .cli(&["deploy", &testbed.manifest(app, 0).arg()])
                .await;
            testbed.lattice.settle().await;
        }
        testbed
    }

    /// The manifest of an app. Each `variant` has other options, and reaches the same data.
    fn manifest(&self, app: &str, variant: u64) -> AppFile {
        let provider = self.server.provider(self.backend, variant);
        let [kv, timed, blob, messenger] = [KV, RESILIENT, BLOB, MESSENGER].map(component);
        let keys = "wasi:keyvalue: { provider: store }";
        let rest = match self.backend.workload() {
            Workload::Keys => format!(
                "actors:
  main: {{ component: {kv}, links: {{ {keys} }} }}
  timed: {{ component: {timed}, links: {{ {keys}, weft:sql: {{ provider: db }}, test:resilient/work: {{ actor: timed }} }} }}
providers:
  store: {{ capability: key-value, {provider} }}
  db: {{ capability: sql, backend: sqlite }}
routes:
  - {{ actor: main, path: /{app}, stripPrefix: true }}
  - {{ actor: timed, path: /{app}/timed, stripPrefix: true }}"
            ),
            Workload::Objects => format!(
                "actors:
  main: {{ component: {blob}, links: {{ wasi:blobstore: {{ provider: store }} }} }}
providers:
  store: {{ capability: blob-store, {provider} }}
routes:
  - {{ actor: main, path: /{app}, stripPrefix: true }}"
            ),
            Workload::Messages => format!(
                "actors:
  main: {{ component: {messenger}, links: {{ {keys}, wasmcloud:messaging: {{ provider: events }} }} }}
  counts: {{ component: {kv}, links: {{ {keys} }} }}
providers:
  store: {{ capability: key-value, backend: memory }}
  events: {{ capability: messaging, {provider} }}
subscriptions:
  - {{ provider: events, actor: main, {} }}
routes:
  - {{ actor: main, path: /{app}, stripPrefix: true }}
  - {{ actor: counts, path: /{app}/counts, stripPrefix: true }}",
                messages::subscription(self.backend, variant)
            ),
        };
        AppFile::new(&format!("apiVersion: weft/v1\nname: {app}\n{rest}\n"))
    }

    async fn run_seed(&mut self, seed: u64) -> Arc<Round> {
        let round = Round::new(seed, &self.lattice);
        let backend = self.backend;
        let mut random = StdRng::seed_from_u64(seed);
        let mut clients = JoinSet::new();
        if backend.workload() == Workload::Objects {
            objects::create_containers(&round).await;
        }
        for app in APPS {
            for _ in 0..CLIENTS_PER_APP {
                // Each client has a thread, because starting a server blocks this one.
                let round = round.clone();
                let seed = random.random();
                clients.spawn_blocking(move || {
                    Handle::current().block_on(run_client(round, backend, app, seed))
                });
            }
        }
        // The clients also end if this function panics.
        let stops_clients = round.stop.clone().drop_guard();
        for _ in 0..EVENTS_PER_SEED {
            sleep(Duration::from_millis(random.random_range(300..900))).await;
            let event = *backend.events().choose(&mut random).unwrap();
            println!("{backend:?}, seed {seed}: {event:?}");
            match event {
                Event::Deploy => {
                    let app = self.manifest(APPS.choose(&mut random).unwrap(), random.random_range(0..6));
                    // A deploy may fail while the server recovers.
                    drop(self.lattice.hosts[0].try_cli(&["deploy", &app.arg()]).await);
                }
                Event::DrainListing => keys::list_while_deleting(&round, random.random_range(0..2)).await,
                fault => {
                    self.server
                        .fail(fault, &mut self.lattice, &round, &mut random)
                        .await
                }
            }
        }
        sleep(Duration::from_millis(500)).await;
        drop(stops_clients);
        clients.join_all().await;
        self.check(&round).await;
        round
    }

    async fn check(&self, round: &Round) {
        match self.backend.workload() {
            Workload::Keys => keys::read_all(round).await,
            Workload::Objects => objects::read_all(round).await,
            Workload::Messages => messages::check(round, self.backend, &self.lattice).await,
        }

        // s3s-fs stores an object with a long name and then answers with an error, so the host retries the write.
        let is_retried = self.backend == Backend::ObjectsOnS3
            && is_excepted("s3", "The server applies a write or a delete, but");
        round
            .histories
            .violations(if is_retried { S3_ATTEMPTS } else { 1 })
            .iter()
            .for_each(|violation| round.violate(violation));
    }

    /// Deletes all data, and checks that the server holds nothing, also after a crash.
    async fn clean_up(&mut self) -> Arc<Round> {
        let round = Round::new(0, &self.lattice);
        for client in Client::of_apps(&round) {
            match self.backend.workload() {
                Workload::Keys => keys::delete_all(client).await,
                Workload::Objects => drop(client.until_ok("POST", "/clear?container=c", "").await),
                Workload::Messages => {}
            }
        }
        for is_after_crash in [false, true] {
            if is_after_crash && self.backend.events().contains(&Event::Kill) {
                let mut random = StdRng::seed_from_u64(0);
                self.server
                    .fail(Event::Kill, &mut self.lattice, &round, &mut random)
                    .await;
            }
            // Each listing may be served by another replica.
            for client in Client::of_apps(&round).repeat(if is_after_crash { 10 } else { 0 }) {
                let listed = match self.backend.workload() {
                    Workload::Keys => {
                        keys::list_all(client, "default").await + &keys::list_all(client, "drained").await
                    }
                    Workload::Objects => client.until_ok("GET", "/list?container=c", "").await,
                    Workload::Messages => String::new(),
                };
                if listed.lines().any(|name| !name.is_empty()) {
                    round.violate(&format!(
                        "deleted data of {} has returned: {listed:.200?}",
                        client.app
                    ));
                }
            }
            let until = Instant::now() + CLEANUP_MAX;
            while let Some(left) = self.server.leftovers(&self.lattice).await {
                if Instant::now() > until {
                    round.violate(&format!("the server still holds {left:.500}"));
                    return round;
                }
                sleep(Duration::from_secs(1)).await;
            }
        }
        round
    }
}

async fn run_client(round: Arc<Round>, backend: Backend, app: &'static str, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    while !round.stop.is_cancelled() {
        let client = Client {
            round: &round,
            app,
            host: random.random_range(0..2),
        };
        let has_succeeded = match backend.workload() {
            Workload::Keys => keys::act(client, &mut random).await,
            Workload::Objects => objects::act(client, &mut random).await,
            Workload::Messages => messages::act(client, backend, &mut random).await,
        };
        let pause_ms = if has_succeeded {
            random.random_range(0..60)
        } else {
            200
        };
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

async fn run(backend: Backend, seeds: std::ops::Range<u64>, cleans_up: bool) {
    let mut testbed = Testbed::start(backend).await;
    let mut rounds = Vec::new();
    for seed in seeds {
        rounds.push(testbed.run_seed(seed).await);
    }
    let checked = |round: &Arc<Round>| {
        round.histories.answered()
            + round
                .published
                .lock()
                .iter()
                .filter(|message| message.is_acknowledged)
                .count()
    };
    let operations: usize = rounds.iter().map(checked).sum();
    if cleans_up {
        rounds.push(testbed.clean_up().await);
    }
    let violations: Vec<_> = rounds
        .iter()
        .flat_map(|round| round.violations.lock().clone())
        .collect();
    println!(
        "{backend:?}: {operations} successful operations, {} violations",
        violations.len()
    );
    assert!(
        violations.is_empty(),
        "{}",
        violations[..violations.len().min(8)].join("\n")
    );
    assert!(operations > 0, "no operation has succeeded");
}

/// Defines the long form for each backend. `WEFT_MODEL_SEEDS` contains the first seed and the number of seeds.
macro_rules! long_runs {
    ($($name:ident: $backend:ident,)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "takes minutes: run `cargo xtask faults --only backends`"]
        async fn $name() {
            let seeds = std::env::var("WEFT_MODEL_SEEDS").unwrap_or_else(|_| "1 20".to_owned());
            let numbers: Vec<u64> = seeds.split(' ').map(|number| number.parse().unwrap()).collect();
            run(Backend::$backend, numbers[0]..numbers[0] + numbers[1], true).await;
        }
    )*};
}

long_runs! {
    keys_in_memory: KeysInMemory,
    keys_on_redb: KeysOnRedb,
    keys_on_redis: KeysOnRedis,
    keys_on_redis_with_sentinels: KeysOnSentinels,
    keys_on_a_redis_cluster: KeysOnRedisCluster,
    keys_on_nats: KeysOnNats,
    keys_on_a_nats_cluster: KeysOnNatsCluster,
    objects_in_memory: ObjectsInMemory,
    objects_in_a_folder: ObjectsInFolder,
    objects_on_s3: ObjectsOnS3,
    objects_on_azure: ObjectsOnAzure,
    objects_on_nats: ObjectsOnNats,
    messages_on_the_lattice: MessagesOnLattice,
    messages_on_nats: MessagesOnNats,
    messages_on_jetstream: MessagesOnJetStream,
    keys_in_a_replicated_store: ReplicatedKeys,
    objects_in_a_replicated_store: ReplicatedObjects,
    messages_in_a_replicated_store: ReplicatedMessages,
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn short_run_of_keys_on_nats_matches_the_model() {
        run(Backend::KeysOnNats, 1..2, false).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn short_run_of_objects_in_a_folder_matches_the_model() {
        run(Backend::ObjectsInFolder, 1..2, false).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn short_run_of_messages_on_jetstream_matches_the_model() {
        run(Backend::MessagesOnJetStream, 1..2, false).await;
    }
}
