//! Runs the processes of external providers on this host.
//!
//! One task per provider starts the process and restarts it, with exponential backoff, whenever it exits. A crash loop
//! is reported as a condition. Manifests can only name programs in the folder that the operator gives with
//! `--allow-commands`; without that flag, nothing is started.
//!
//! Each program runs under `weft supervise` ([`weft_providers::process::child`]), which stops the program when this host exits for any reason.
//! [`secrets`] decrypts the secrets in the program's environment.
//!
//! The process of a store ends before its successor starts, because it may hold a lock on its data. The process of a custom
//! or messaging provider keeps serving until its successor passes a health check ([`Serving`]), even on another host.

mod secrets;
mod task;

use std::collections::{BTreeMap, VecDeque};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_compose::credentials::nats_server;
use weft_compose::record::{CommandRecord, ProviderRecord};
use weft_compose::{HostName, ProviderName};
use weft_lattice::transport::nats::Auth;
use weft_observability::metrics::Readings;
use weft_observability::metrics::catalog::{PROVIDER_PROCESS_ENDS, PROVIDER_PROCESS_UP};
use weft_os::clock::seconds_now;
use weft_providers::process::child::STOP_WAIT;
use weft_providers::process::serving::Serving;

use self::secrets::Records;
use self::task::ProcessTask;
use crate::condition::{Condition, ConditionKind};
use crate::config::Purpose;
use crate::desired::Desired;
use crate::secret::Vault;
use crate::view::{LatticeSettings, Participation};

/// The target of log lines about the processes of providers begins with this string.
pub const LOG_TARGET: &str = module_path!();
/// After a process has run this long, its restart backoff is reset and its condition is cleared.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// A process that ends this often within [`STABLE_AFTER`] is in a crash loop.
const CRASH_LOOP_ENDS: usize = 5;
/// Extra time for the supervisor to exit, beyond the time that its program gets.
const STOP_MARGIN: Duration = Duration::from_secs(1);
/// The log message for a restart that is caused by a changed secret.
const SECRET_RENEWED: &str = "a secret of a provider's process has a new value: restarting the process";
/// Variables that a process inherits from this host's environment.
const INHERITED_VARIABLES: &[&str] = &["PATH", "LANG", "TZ"];

/// Starts and ends the processes of providers.
pub struct ProviderProcesses {
    host: HostName,
    lattice: LatticeSettings,
    mesh: Weak<dyn Participation>,
    purpose: Purpose,
    /// `weft` itself.
    executable: PathBuf,
    /// The folder of programs. Without it, none can be started.
    folder: Option<PathBuf>,
    vault: Arc<Vault>,
    processes: Mutex<Processes>,
    runtime: Handle,
    tasks: TaskTracker,
}

#[derive(Default)]
struct Processes {
    closed: bool,
    by_provider: BTreeMap<ProviderName, Process>,
}

struct Process {
    command: CommandRecord,
    /// The newest record, whose functions can change without a change of the command.
    record: Arc<ArcSwap<ProviderRecord>>,
    /// The sealed secrets for the next start of the process.
    secrets: Arc<ArcSwap<Records>>,
    stop: CancellationToken,
    status: Arc<ProcessStatus>,
    task: JoinHandle<()>,
    /// `None` for a store.
    serving: Option<Arc<Serving>>,
}

impl Process {
    fn describe(&self) -> weft_api::Process {
        let serving = self.serving.as_deref();
        let details = self.status.0.lock();
        weft_api::Process {
            pid: serving.and_then(Serving::pid).or(details.pid),
            ends: details.ends,
            ready: serving.map(|_| details.pid.is_some() && details.is_ready),
            healthy: serving.map(Serving::is_healthy),
            missing_functions: serving.map_or(0, |serving| serving.missing(&self.record.load())),
        }
    }
}

impl std::fmt::Debug for ProviderProcesses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProviderProcesses")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// The state of a process.
#[derive(Default)]
struct ProcessStatus(Mutex<StatusDetails>);

#[derive(Default)]
struct StatusDetails {
    pid: Option<u32>,
    /// How often it has ended since it was deployed.
    ends: u64,
    /// The times of the last ends.
    last_ends: VecDeque<Instant>,
    /// Whether it is in a crash loop.
    is_crash_loop: bool,
    /// Whether the process has passed its first health check.
    is_ready: bool,
    /// The reason for the process's condition, and when the condition began, in seconds since 1970.
    last_error: Option<(String, u64)>,
    /// Like `last_error`, for the reason why no new process has become ready.
    not_ready: Option<(String, u64)>,
}

impl ProcessStatus {
    /// Records that the process was started with the id `pid`.
    fn started(&self, pid: Option<u32>) {
        let mut details = self.0.lock();
        details.pid = pid;
        details.is_ready = false;
        if !details.is_crash_loop {
            details.last_error = None;
        }
    }

    /// Records that the process has run for [`STABLE_AFTER`].
    fn mark_stable(&self) {
        let mut details = self.0.lock();
        details.is_crash_loop = false;
        details.last_error = None;
    }

    /// Records that the process is being replaced.
    fn stopped(&self) {
        self.0.lock().pid = None;
    }

    fn mark_ready(&self) {
        let mut details = self.0.lock();
        details.is_ready = true;
        details.not_ready = None;
    }

    fn set_not_ready(&self, reason: String) {
        let mut details = self.0.lock();
        let since = details
            .not_ready
            .take()
            .map_or_else(seconds_now, |(_, since)| since);
        details.not_ready = Some((reason, since));
    }

    /// Records that the process could not be started.
    fn refused(&self, reason: String) {
        self.0.lock().set_error(reason);
    }

    /// Records that the process has exited, and detects a crash loop.
    fn ended(&self, exit: &str, at: Instant) {
        let mut details = self.0.lock();
        details.pid = None;
        details.ends += 1;
        details.last_ends.push_back(at);
        if details.last_ends.len() > CRASH_LOOP_ENDS {
            details.last_ends.pop_front();
        }
        let is_loop = details.last_ends.len() == CRASH_LOOP_ENDS
            && details
                .last_ends
                .front()
                .is_some_and(|first| at.saturating_duration_since(*first) <= STABLE_AFTER);
        details.is_crash_loop |= is_loop;
        if details.is_crash_loop {
            details.set_error(format!("the provider's process keeps exiting: {exit}"));
        }
    }
}

impl StatusDetails {
    /// Sets the reason of its condition, and keeps the time at which that began.
    fn set_error(&mut self, reason: String) {
        let since = self
            .last_error
            .take()
            .map_or_else(seconds_now, |(_, since)| since);
        self.last_error = Some((reason, since));
    }
}

impl ProviderProcesses {
    /// Runs processes on this host, whose programs are in `folder`, with secrets that `vault` opens. Tasks run on the
    /// runtime that this is called on.
    pub fn new(
        mesh: &Arc<dyn Participation>,
        lattice: LatticeSettings,
        purpose: Purpose,
        executable: PathBuf,
        folder: Option<PathBuf>,
        vault: Arc<Vault>,
    ) -> Arc<Self> {
        Arc::new(Self {
            host: mesh.name().clone(),
            lattice,
            mesh: Arc::downgrade(mesh),
            purpose,
            executable,
            // The path must be absolute, because the processes run in a different working directory.
            folder: folder.map(|folder| std::path::absolute(&folder).unwrap_or(folder)),
            vault,
            processes: Mutex::default(),
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
        })
    }

    /// Starts the processes that `desired` has for this host, and ends all others.
    pub fn follow(self: &Arc<Self>, desired: &Desired) {
        let mut processes = self.processes.lock();
        if processes.closed {
            return;
        }

        let wanted = |name: &ProviderName, process: Option<&Process>| {
            let record = desired.providers.get(name)?;
            let serves = process
                .and_then(|process| process.serving.as_ref()?.run())
                .is_some();
            let hands_over = serves && !record.capability.is_store();
            record
                .command
                .as_ref()
                .filter(|command| self.starts(command) || hands_over)
        };

        let gone = processes
            .by_provider
            .extract_if(.., |name, process| wanted(name, Some(process)).is_none());
        gone.for_each(|(_, process)| process.stop.cancel());

        for (name, record) in &desired.providers {
            let Some(command) = wanted(name, processes.by_provider.get(name)) else {
                continue;
            };

            let secrets = secrets::records(desired, &name.app_name(), command);
            let before = processes.by_provider.get(name);
            if let Some(process) = before.filter(|process| process.command == *command) {
                if !secrets::is_renewed(&process.secrets.load(), &secrets) {
                    process.secrets.store(secrets.into());
                    process.record.store(record.clone());
                    continue;
                }
                tracing::info!(provider = %name, "{SECRET_RENEWED}");
            }

            let before = processes.by_provider.remove(name);
            let process = self.start(record, command.clone(), secrets, before);
            processes.by_provider.insert(name.clone(), process);
        }
    }

    /// Whether this host is one of the hosts of `command`.
    fn starts(&self, command: &CommandRecord) -> bool {
        command.is_for(&self.host, &self.lattice.labels)
    }

    /// Removes the entry that has this status, unless a newer entry has replaced it.
    fn forget(&self, status: &Arc<ProcessStatus>) {
        self.processes
            .lock()
            .by_provider
            .retain(|_, process| !Arc::ptr_eq(&process.status, status));
    }

    fn start(
        self: &Arc<Self>,
        record: &Arc<ProviderRecord>,
        command: CommandRecord,
        secrets: Records,
        mut before: Option<Process>,
    ) -> Process {
        let stop = CancellationToken::new();
        let status = Arc::<ProcessStatus>::default();
        let secrets = Arc::new(ArcSwap::from_pointee(secrets));
        let inherited = before.as_mut().and_then(|before| before.serving.take());
        let serving = (!record.capability.is_store()).then(|| inherited.unwrap_or_default());
        let newest = Arc::new(ArcSwap::new(record.clone()));

        let process = ProcessTask {
            record: newest.clone(),
            commands: self.clone(),
            name: record.name.clone(),
            serving: serving.clone(),
            command: command.clone(),
            secrets: secrets.clone(),
            status: status.clone(),
            stop: stop.clone(),
        };

        let task = async move {
            if let Some(before) = before {
                before.stop.cancel();
                // This fails only if the task panicked, which was logged then.
                drop(before.task.await);
            }
            process.run().await;
        };

        Process {
            command,
            record: newest,
            secrets,
            stop,
            status,
            serving,
            task: self.tasks.spawn_on(task, &self.runtime),
        }
    }

    /// Ends all processes, and prevents new ones. Waits as long as the process of a store may take to end.
    pub async fn stop(&self) {
        {
            let mut processes = self.processes.lock();
            processes.closed = true;
            for process in processes.by_provider.values_mut() {
                process.stop.cancel();
                process.serving = None;
            }
        }
        self.tasks.close();
        drop(timeout(STOP_WAIT + 2 * STOP_MARGIN, self.tasks.wait()).await);
    }

    /// The conditions of this host's processes.
    pub fn conditions(&self) -> Vec<Condition> {
        let processes = self.processes.lock();
        let conditions = processes.by_provider.iter().filter_map(|(name, process)| {
            let serving = process.serving.as_deref();
            let details = process.status.0.lock();
            let own = details
                .last_error
                .as_ref()
                .or(details.not_ready.as_ref())
                .cloned();
            let (mut reason, since) = own.or_else(|| {
                let (reason, since) = serving?.failure()?;
                Some((
                    format!("the provider's process gets no calls, because {reason}"),
                    since,
                ))
            })?;

            if serving.is_some_and(Serving::is_healthy) {
                reason += if details.is_ready {
                    "; the process is healthy now, and this condition ends when it has run for a minute"
                } else {
                    "; the previous process keeps serving"
                };
            }
            if details.pid.is_some() || details.ends > 0 {
                reason += &format!("; `weft logs --provider {name}` shows its output");
                if let Some(file) = self.missing_credentials(name, &process.command) {
                    reason += &format!(
                        "; the process has no NATS credentials, so copy the provider's nats.creds to {}",
                        file.display()
                    );
                }
            }

            // Other processes may serve meanwhile. If none does, the provider's health check reports the outage.
            let kind = if serving.is_some() {
                ConditionKind::Process
            } else {
                ConditionKind::Provider
            };
            Some(Condition::in_app(kind, name.app_name(), name, reason).since(since))
        });
        conditions.collect()
    }

    /// The path of the credentials that a process needs and does not have.
    fn missing_credentials(&self, name: &ProviderName, command: &CommandRecord) -> Option<PathBuf> {
        let is_needed = matches!(self.lattice.auth, Auth::Credentials(_))
            && !command.env.keys().any(|key| key.starts_with("WEFT_NATS"));
        Some(credentials_file(name, self.folder.as_deref()?)).filter(|file| is_needed && !file.is_file())
    }

    /// The state of a provider's process, if this host should run it.
    pub fn process(&self, name: &ProviderName) -> Option<weft_api::Process> {
        self.processes.lock().by_provider.get(name).map(Process::describe)
    }

    /// Reports the metrics of the processes.
    pub fn report(&self, readings: &mut Readings) {
        for (name, process) in &self.processes.lock().by_provider {
            let details = process.describe();
            readings.add(&PROVIDER_PROCESS_UP, [name.as_str()], details.serves().into());
            readings.add(&PROVIDER_PROCESS_ENDS, [name.as_str()], details.ends);
        }
    }

    /// Returns the path of `program` and the folder of allowed programs that contains it.
    fn program(&self, program: &str) -> Result<(PathBuf, &Path), String> {
        let folder = self.folder.as_deref().ok_or_else(|| {
            "this host is not allowed to start provider processes: start the host with --allow-commands DIR, where \
             DIR contains the programs that manifests may run"
                .to_owned()
        })?;
        let path = folder.join(program);
        let is_program = std::fs::metadata(&path)
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
        if is_program {
            Ok((path, folder))
        } else {
            Err(format!(
                "{} is not an executable file: put the program there, and make it executable",
                path.display()
            ))
        }
    }

    /// Returns the base environment of a process, before the variables from the manifest are added.
    fn environment(&self, name: &ProviderName, folder: &Path) -> BTreeMap<String, String> {
        let passed_on = INHERITED_VARIABLES
            .iter()
            .filter_map(|key| Some(((*key).to_owned(), std::env::var(key).ok()?)));
        let mut environment: BTreeMap<_, _> = passed_on.collect();
        let servers: Vec<_> = self
            .lattice
            .server_urls()
            .iter()
            .map(|url| nats_server(url))
            .collect();
        let mut set = |key: &str, value: String| environment.insert(key.to_owned(), value);
        set("WEFT_NATS", servers.join(","));
        set("WEFT_LATTICE", self.lattice.lattice.clone());
        set("WEFT_PROVIDER", name.to_string());
        // The NATS server of `weft dev` and `weft test` has one token, which the developer's own programs share.
        if let (Purpose::Development | Purpose::Test, Auth::Token(token)) = (self.purpose, &self.lattice.auth)
        {
            set("WEFT_NATS_TOKEN", token.clone());
        }
        if let Some(authority) = self.lattice.tls.authorities.first() {
            // The process runs in another working directory.
            let authority = std::path::absolute(authority).unwrap_or_else(|_| authority.clone());
            set("WEFT_NATS_CA", authority.display().to_string());
        }
        let credentials = credentials_file(name, folder);
        if credentials.is_file() {
            set("WEFT_NATS_CREDS", credentials.display().to_string());
        }
        environment
    }
}

fn credentials_file(name: &ProviderName, folder: &Path) -> PathBuf {
    folder.join(format!(
        "{}.{}.{}.creds",
        name.namespace(),
        name.app(),
        name.name()
    ))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn five_exits_within_a_minute_are_a_crash_loop() {
        let status = ProcessStatus::default();
        for _ in 0..20 {
            status.ended("exit code 1", Instant::now());
            sleep(Duration::from_secs(20)).await;
        }
        assert_eq!(status.0.lock().last_error, None);
        for n in 0..5 {
            assert_eq!(status.0.lock().last_error.is_some(), n > 2, "after {n}");
            status.ended("exit code 3", Instant::now());
            sleep(Duration::from_secs(1)).await;
        }
        let (reason, since) = status.0.lock().last_error.clone().unwrap();
        assert!(reason.contains("exit code 3"), "{reason}");
        status.ended("exit code 4", Instant::now());
        let later = status.0.lock().last_error.clone().unwrap();
        assert!(later.0.contains("exit code 4") && later.1 == since, "{later:?}");
        assert_eq!(status.0.lock().ends, 26);
    }
}
