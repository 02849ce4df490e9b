//! Runs the NATS server of a machine as a child process, and keeps its configuration equal to the roster.
//!
//! NATS rejects a whole reload if one part of it needs a restart. The parts that only a start can change therefore stay as they were at
//! the start ([`Fixed`]). A server always has a cluster block, so its JetStream is never standalone.

mod process;
mod program;
pub(crate) mod system;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_authority::capacity::Capacity;
use weft_authority::nats_conf::{Peers, Role, Server};
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_util::Backoff;

use self::process::Process;
pub use self::program::{PROGRAM_VARIABLE, bundled_program, find_program, program};
use self::system::System;
use crate::error::{Error, Result};
use crate::port::probe;
use crate::roster::{NatsServer, Roster, Stage};
use crate::server::ServerState;

const CONFIGURATION: &str = "nats.conf";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(10);
/// A server that has worked is restarted after this time without an answer.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long clients may take to leave. It is the `lame_duck_grace_period`, after which NATS closes their connections.
const LAME_DUCK_MAX: Duration = Duration::from_secs(35);

/// The state of the NATS server.
#[derive(Clone, Default)]
pub(crate) struct NatsState {
    /// The connection to the server, while it accepts clients.
    pub(crate) system: Option<System>,
    /// The version of the roster that it has applied.
    pub(crate) applied: u64,
    /// The JetStream cluster with which it was started.
    pub(crate) cluster: Option<u32>,
    pub(crate) fault: Option<String>,
}

/// The settings that only a start can change.
struct Fixed {
    own: NatsServer,
    gateways: Vec<Server>,
}

/// The settings that a reload can change.
#[derive(PartialEq, Eq)]
struct Reloadable {
    routes: Vec<Server>,
    pins: Vec<String>,
    revoked: Vec<String>,
    capacity: Option<Capacity>,
    /// The size of this server's disk. A reload can only raise it.
    disk: Capacity,
    certificate: String,
}

/// One run of the NATS server.
struct Run<'a> {
    server: &'a ServerState,
    fixed: Fixed,
    loaded: Reloadable,
}

/// Runs the NATS server until `stop`, and starts it again whenever it ends.
pub(crate) async fn supervise(server: Arc<ServerState>, stop: CancellationToken) {
    let mut backoff = Backoff::new(POLL_INTERVAL, RESTART_PAUSE_MAX);
    while !stop.is_cancelled() {
        let began = Instant::now();
        let Err(error) = run_once(&server, &stop).await else {
            continue;
        };

        tracing::error!(%error, "the NATS server has failed: starting it again");
        server.nats_failures.fetch_add(1, Relaxed);
        server.nats.send_replace(NatsState {
            fault: Some(error.to_string()),
            ..NatsState::default()
        });

        if began.elapsed() > RESTART_PAUSE_MAX {
            backoff.reset();
        }
        stop.run_until_cancelled(sleep(backoff.next_pause())).await;
    }
}

async fn run_once(server: &ServerState, stop: &CancellationToken) -> Result<()> {
    let lock = Process::lock(&server.folder).await?;
    let mut run = Run::prepare(server)?;
    let mut process = Process::start(&server.folder, CONFIGURATION, lock)?;

    let ended = tokio::select! {
        error = process.ended() => Err(error),
        followed = stop.run_until_cancelled(run.follow_roster()) => followed.unwrap_or(Ok(())),
    };

    let system = server.nats.send_replace(NatsState::default()).system;
    if let (Ok(()), Some(system)) = (&ended, system) {
        process.enter_lame_duck_mode();
        tokio::select! {
            _ = process.ended() => {}
            _ = timeout(LAME_DUCK_MAX, run.wait_for_clients(&system)) => {}
        }
    }
    process.stop().await;
    ended
}

fn stores_folder(cluster: u32) -> String {
    format!("jetstream-{cluster}")
}

/// This server, and the servers that have run at some time. A joining server connects to the others itself.
fn peers_of(server: &ServerState, roster: &Roster) -> Vec<Server> {
    let peers = roster
        .servers()
        .filter(|(name, member, _)| member.stage != Stage::Joining || **name == server.name);
    peers.map(|(.., nats)| nats.address.clone()).collect()
}

impl Reloadable {
    fn of(server: &ServerState, roster: &Roster) -> Self {
        Self {
            routes: peers_of(server, roster),
            pins: roster.servers().map(|(.., nats)| nats.pin.clone()).collect(),
            revoked: roster.revoked.keys().cloned().collect(),
            capacity: roster.jetstream.capacity,
            disk: Capacity::of_bytes(server.disk().size >> 26 << 26),
            certificate: server.certificate(),
        }
    }
}

impl<'a> Run<'a> {
    fn prepare(server: &'a ServerState) -> Result<Self> {
        let roster = server.roster();
        let own = server.own_entry(&roster)?.clone();

        // A new member of JetStream would count the servers of other regions as voters. It learns of them from its neighbours instead.
        let has_voters = |cluster| {
            let groups = server
                .folder
                .path(&stores_folder(cluster))
                .join("jetstream")
                .read_dir();
            groups
                .into_iter()
                .flatten()
                .flatten()
                .any(|account| account.path().join("_js_/_meta_/peers.idx").exists())
        };
        let mut gateways = peers_of(server, &roster);
        gateways.retain(|peer| peer.region != own.address.region && own.cluster.is_none_or(has_voters));

        let run = Self {
            server,
            fixed: Fixed { own, gateways },
            loaded: Reloadable::of(server, &roster),
        };
        match run.write(&run.loaded) {
            // A full disk must not keep the server down. The first check reloads the files, or reports why it cannot.
            Err(_) if server.folder.path(CONFIGURATION).exists() => Ok(Self {
                loaded: Reloadable {
                    pins: Vec::new(),
                    ..run.loaded
                },
                ..run
            }),
            written => written.map(|()| run),
        }
    }

    fn write(&self, wanted: &Reloadable) -> Result<()> {
        let Fixed { own, gateways } = &self.fixed;
        let stores = own.cluster.map(stores_folder);
        let role = Role {
            name: own.name.clone(),
            folder: stores.as_deref(),
            capacity: Some(wanted.disk),
        };
        let peers = Peers {
            servers: &wanted.routes,
            gateways,
            pins: &wanted.pins,
            may_grow: true,
        };
        let accounts = self.server.authority.accounts(
            &wanted.revoked,
            self.server.roster().restored_at,
            wanted.capacity,
        )?;

        let folder = &self.server.folder;
        folder.write("key.pem", &folder.keys()?.tls)?;
        folder.write("cert.pem", &wanted.certificate)?;
        folder.write(
            CONFIGURATION,
            &own.address.configuration(&peers, &role, &accounts),
        )
    }

    /// Applies each change, and returns when a change needs a restart.
    async fn follow_roster(&mut self) -> Result<()> {
        let system = self.connect().await;
        let mut changes = self.server.watch_roster();
        let mut answered = Instant::now();

        loop {
            let roster = self.server.roster();
            let Ok(own) = self.server.own_entry(&roster) else {
                return std::future::pending().await;
            };
            if own.cluster != self.fixed.own.cluster {
                tracing::info!("restarting the NATS server for the replicated stores");
                return Ok(());
            }

            let applied = match system.ping().await {
                Ok(()) => {
                    answered = Instant::now();
                    self.reload(&system, &roster).await
                }
                Err(error) if answered.elapsed() > SILENCE_MAX => return Err(error),
                Err(error) => Err(error),
            };
            self.server.nats.send_modify(|state| {
                state.system = Some(system.clone());
                state.cluster = own.cluster;
                state.applied = if applied.is_ok() {
                    roster.version
                } else {
                    state.applied
                };
                state.fault = applied.err().map(|error| error.to_string());
            });

            let _ = timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Waits as long as the process runs, because JetStream first reads all of its data.
    async fn connect(&self) -> System {
        let began = Instant::now();
        loop {
            match System::connect(self.server).await {
                Ok(system) => return system,
                Err(error) if began.elapsed() > RESTART_PAUSE_MAX => {
                    self.server
                        .nats
                        .send_modify(|state| state.fault = Some(error.to_string()));
                }
                Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn reload(&mut self, system: &System, roster: &Roster) -> Result<()> {
        let mut wanted = Reloadable::of(self.server, roster);
        wanted.disk = wanted.disk.max(self.loaded.disk);
        if wanted == self.loaded {
            return Ok(());
        }

        self.write(&wanted)?;
        let reloaded = traced(step!("reload NATS"), system.reload()).await;
        reloaded.map_err(|error| {
            Error::Machine(format!("failed to reload the configuration of NATS: {error}"))
        })?;
        self.loaded = wanted;
        Ok(())
    }

    /// Waits until the clients have moved to other servers, or until there is no such server.
    async fn wait_for_clients(&self, system: &System) {
        let own = &self.fixed.own.address;
        let neighbours = Vec::from_iter(
            self.loaded
                .routes
                .iter()
                .filter(|peer| *peer != own && peer.region == own.region),
        );
        let accept_clients = || {
            join_all(
                neighbours
                    .iter()
                    .map(|peer| probe::is_open(peer, peer.ports()[0])),
            )
        };

        while accept_clients().await.contains(&true) {
            // JetStream hands its leaders over in the first second.
            sleep(CHECK_INTERVAL).await;
            if !matches!(system.other_clients().await, Ok(1..)) {
                return;
            }
        }
    }
}
