//! Everything that runs beside the host of a joined machine. It starts before the host, and stops after it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_api::Members;
use weft_authority::permissions::HOST_INBOX;
use weft_compose::placement::TEMPORARY_LABEL;
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::deploy::Deployer;
use weft_control_plane::view::LatticeSettings;
use weft_mesh::Mesh;
use weft_observability::metrics::Readings;
use weft_observability::metrics::catalog::{MACHINE_NATS_FAILURES, MACHINE_PORT_REQUESTS};
use weft_os::clock::seconds_now;

use crate::error::{Error, Result, not_yet, refuse};
use crate::export::Export;
use crate::folder::{MemberFolder, Membership};
use crate::port::{Client, Request, listener, probe};
use crate::roster::{BackupSetting, Role, Stage};
use crate::server::{HostParts, ServerState};
use crate::{nats, renewal};

const TICK: Duration = Duration::from_millis(500);
/// The shortest and the longest time between two questions of a host to the servers.
const REFRESH_MIN: Duration = Duration::from_secs(2);
const REFRESH_MAX: Duration = Duration::from_secs(60);
/// How long a host waits for its NATS server to reach the others. Otherwise, the host would take itself for the only one.
const ROUTES_TIME_MAX: Duration = Duration::from_secs(15);
/// How long renewals fail until that is a condition, which covers the restart of a server.
const FAILING_MAX: Duration = Duration::from_secs(15);

/// A machine that has started or joined a lattice.
pub struct Machine {
    folder: MemberFolder,
    member: Mutex<Membership>,
    urls: watch::Sender<Vec<String>>,
    server: Option<Arc<ServerState>>,
    host: OnceLock<HostParts>,
    evicted: CancellationToken,
    /// Ends the NATS server, and then all other tasks.
    stop: CancellationToken,
    end: CancellationToken,
    tasks: TaskTracker,
}

impl Machine {
    /// Reads the member of the data folder `data`, if it has one. `root_key` is the host's file of root keys.
    pub fn open(data: &Path, root_key: PathBuf) -> Result<Option<Arc<Self>>> {
        let folder = MemberFolder::of(data);
        if !folder.has_keys() {
            return Ok(None);
        }
        let Some(member) = folder.membership()?.filter(|member| member.role.is_machine()) else {
            return Err(Error::Refused(format!(
                "no machine has finished joining in {}: repeat `weft lattice start` or `weft lattice join`",
                data.display()
            )));
        };

        let evicted = CancellationToken::new();
        let server = member.address.as_ref().map(|address| {
            ServerState::open(folder.clone(), &member.name, address, root_key, evicted.clone())
        });
        Ok(Some(Arc::new(Self {
            server: server.transpose()?.map(Arc::new),
            urls: watch::Sender::new(member.urls()),
            member: member.into(),
            folder,
            host: OnceLock::new(),
            evicted,
            stop: CancellationToken::new(),
            end: CancellationToken::new(),
            tasks: TaskTracker::new(),
        })))
    }

    /// The name of the host.
    pub fn name(&self) -> String {
        self.member.lock().name.clone()
    }

    /// The settings of the host, which has `labels` besides those of its membership.
    pub fn settings(&self, mut labels: BTreeMap<String, String>) -> Result<LatticeSettings> {
        let member = self.member.lock();
        if labels
            .insert("region".to_owned(), member.region.clone())
            .is_some_and(|given| given != member.region)
        {
            return Err(Error::Refused(format!(
                "this machine has joined in the region {}: remove its label `region`",
                member.region
            )));
        }
        if member.role == Role::TemporaryHost {
            labels.insert(TEMPORARY_LABEL.to_owned(), "true".to_owned());
        }

        // Only a lone server may create a control store.
        let is_alone = self
            .server
            .as_ref()
            .is_some_and(|server| server.roster().servers().count() == 1);
        Ok(LatticeSettings {
            inbox: Some(HOST_INBOX.to_owned()),
            labels,
            controller: self.server.is_some(),
            bootstrap_expect: if is_alone { 1 } else { usize::MAX },
            ..self.folder.settings(&member, self.urls.subscribe())?
        })
    }

    /// Renews what has expired, and starts the NATS server. Call it while holding the lock of the data folder.
    pub async fn start(self: &Arc<Self>) -> Result<()> {
        match &self.server {
            Some(server) => self.start_server(server).await?,
            None => self.refresh_at_start().await?,
        }

        self.spawn(self.clone().keep_current());
        Ok(())
    }

    async fn start_server(&self, server: &Arc<ServerState>) -> Result<()> {
        nats::find_program()?;
        let port = probe::listen(&server.address, server.address.join_port()).await?;
        self.spawn(listener::serve(port, server.clone()));

        let known = self.member.lock().servers.clone();
        let running = server.catch_up_before_start(&known).await;
        self.refresh_at_start().await?;

        let supervised = nats::supervise(server.clone(), self.stop.clone());
        let end = self.end.clone().drop_guard();
        self.tasks.spawn(async move {
            supervised.await;
            drop(end);
        });
        self.spawn(server.clone().run_rounds());

        let _ = timeout(ROUTES_TIME_MAX, server.wait_for_routes(&running)).await;
        Ok(())
    }

    /// A host that reaches no server starts anyway, and serves what it has.
    async fn refresh_at_start(&self) -> Result<()> {
        if let Err(error) = self.refresh().await {
            tracing::warn!(%error, "failed to renew this machine's membership");
        }
        if self.evicted.is_cancelled() {
            Err(Error::Evicted)
        } else {
            Ok(())
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.end.clone().run_until_cancelled_owned(task));
    }

    /// Connects the machine to its host, once that has its parts.
    pub fn attach(&self, mesh: Arc<Mesh>, deployer: Deployer) {
        let parts = self.host.get_or_init(|| HostParts { mesh, deployer });
        if let Some(server) = &self.server {
            server.host.get_or_init(|| parts.clone());
        }
    }

    /// Waits until the host must stop, because the machine is evicted.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Lets the clients of the NATS server move to other servers, and then stops it.
    pub async fn stop(&self) {
        self.stop.cancel();
        if self
            .server
            .as_ref()
            .is_none_or(|server| server.nats.borrow().system.is_none())
        {
            self.end.cancel();
        }

        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The members of the lattice, and the failures that it survives.
    pub async fn overview(&self) -> Result<Members> {
        match &self.server {
            Some(server) => server.overview().await,
            None => not_yet!("only servers know the members, and no server answers"),
        }
    }

    /// The setting of `weft lattice backup`, if this machine is a server and backups are on.
    pub fn backup_setting(&self) -> Option<BackupSetting> {
        self.server.as_ref()?.roster().backup.clone()
    }

    /// The present keys and members, for a backup.
    pub fn export(&self) -> Result<Export> {
        match &self.server {
            Some(server) => Export::of_files(&self.folder, &server.root_key),
            None => refuse!("only servers have the authority"),
        }
    }

    /// Adds the machine's metrics.
    pub fn report(&self, readings: &mut Readings) {
        if let Some(server) = &self.server {
            readings.add(&MACHINE_NATS_FAILURES, [], server.nats_failures.load(Relaxed));
            readings.add_each(&MACHINE_PORT_REQUESTS, server.requests.lock().clone());
        }
    }

    async fn keep_current(self: Arc<Self>) {
        let mut refreshed = Instant::now();
        let mut failure: Option<(Instant, Error)> = None;

        loop {
            sleep(TICK).await;
            let pause = if failure.is_some() || self.expects_news() {
                REFRESH_MIN
            } else {
                REFRESH_MAX
            };
            let is_outdated = self
                .server
                .as_ref()
                .is_some_and(|server| server.roster().version != self.member.lock().version);
            if is_outdated || refreshed.elapsed() >= pause {
                let since = failure.map_or_else(Instant::now, |(since, _)| since);
                failure = self.refresh().await.err().map(|error| (since, error));
                refreshed = Instant::now();
            }

            self.forget_evicted_hosts();
            let lasting = failure
                .as_ref()
                .filter(|(since, _)| since.elapsed() > FAILING_MAX);
            self.publish_conditions(lasting.map(|(_, error)| error));
        }
    }

    /// Keeps this server's host from waiting for the return of a lost machine that is evicted.
    fn forget_evicted_hosts(&self) {
        if let Some((server, host)) = self.server.as_ref().zip(self.host.get()) {
            let roster = server.roster();
            let revoked = roster.revoked.values().map(|revoked| &revoked.name);
            host.mesh.set_evicted(
                revoked
                    .filter(|name| !roster.members.contains_key(*name))
                    .cloned()
                    .collect(),
            );
        }
    }

    /// Whether a renewal is due, or the host sees a sign of an eviction or of other servers.
    fn expects_news(&self) -> bool {
        let member = self.member.lock().clone();
        let Some(HostParts { mesh, deployer }) = self.host.get().filter(|_| self.server.is_none()) else {
            return true;
        };

        let hosts = mesh.members();
        let controllers = BTreeSet::from_iter(
            hosts
                .iter()
                .filter(|known| known.host.controller)
                .map(|known| &known.host.name),
        );
        !controllers.into_iter().eq(member.servers.keys())
            || mesh.is_isolated()
            || deployer.progress().desired.cordons.contains_key(&mesh.name)
            || renewal::are_logins_due(&self.folder, &member)
    }

    async fn refresh(&self) -> Result<()> {
        let member = self.member.lock().clone();
        let wants_logins = renewal::are_logins_due(&self.folder, &member);
        let renewed = match &self.server {
            Some(server) => server
                .renew_certificate()
                .and_then(|()| server.renewed(&server.key, wants_logins)),
            None => {
                Client::of(&self.folder, &member)?
                    .ask(&Request::Renew { wants_logins })
                    .await
            }
        };

        let stage = renewed
            .as_ref()
            .map_or(member.stage, |renewed| renewed.membership.stage);
        if matches!(renewed, Err(Error::Evicted)) || stage >= Stage::Stopping {
            self.evicted.cancel();
        }

        let renewed = renewed?;
        let urls = renewed.membership.urls();
        if *self.urls.borrow() != urls && !urls.is_empty() {
            self.urls.send_replace(urls);
        }
        self.member.lock().clone_from(&renewed.membership);
        renewal::save(&self.folder, &renewed)
    }

    fn publish_conditions(&self, renewal: Option<&Error>) {
        let Some(host) = self.host.get() else { return };

        let mut reasons = Vec::from_iter(renewal.map(|error| {
            (
                self.name(),
                format!("the machine cannot renew its login, and loses NATS when that expires: {error}"),
            )
        }));
        if let Some(server) = &self.server {
            let fault = server.nats.borrow().fault.clone();
            reasons.extend(fault.map(|fault| {
                (
                    self.name(),
                    format!("{fault}: see `weft logs --host {}`", server.name),
                )
            }));
            reasons.extend(server.waits.lock().faults.clone());
        }

        let reported = host.deployer.progress().reported;
        let known = &mut reported.lock().of_machine;
        let conditions = reasons.into_iter().map(|(name, reason)| {
            let since = known
                .iter()
                .find(|old| old.object == name)
                .map_or_else(seconds_now, |old| old.since);
            Condition::of_object(ConditionKind::Member, name, reason).since(since)
        });
        *known = conditions.collect();
    }
}
