//! Runs the processes of external providers on this host.
//!
//! One task per provider starts the process and restarts it, with exponential backoff, whenever it exits. A crash loop
//! is reported as a condition. Manifests can only name programs in the folder that the operator gives with
//! `--allow-commands`; without that flag, nothing is started.
//!
//! Each program runs under `weft supervise` ([`child`]), which stops the program when this host exits for any reason.
//! [`secrets`] decrypts the secrets in the program's environment.

pub mod child;
mod lines;
mod secrets;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_capabilities::{Backoff, error_chain};
use weft_compose::record::CommandRecord;
use weft_compose::{HostName, ProviderName};
use weft_observability::metrics::ProcessReport;
use weft_runtime::provider::SecretValues;

use self::child::STOP_WAIT;
use self::secrets::Records;
use crate::desired::Desired;
use crate::mesh::{LatticeSettings, seconds_now};
use crate::secret::Vault;
use crate::secret::opened::FILE_CHECK_INTERVAL;

/// The pause before an ended process is restarted. It doubles up to the maximum, and varies by half, so that the
/// processes of many hosts don't start together.
const RESTART_PAUSE_MIN: Duration = Duration::from_millis(500);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(30);
/// After a process has run this long, its restart backoff is reset and its condition is cleared.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// A process that ends this often within [`STABLE_AFTER`] is in a crash loop.
const CRASH_LOOP_ENDS: usize = 5;
/// Extra time for the supervisor to exit, beyond the time that its program gets.
const STOP_MARGIN: Duration = Duration::from_secs(1);
/// How long output is still read after a process exits. The limit is needed because its children may keep the pipes
/// open.
const LAST_OUTPUT_WAIT: Duration = Duration::from_millis(200);
/// The log message for a restart that is caused by a changed secret.
const SECRET_RENEWED: &str = "a secret of a provider's process has a new value: restarting the process";
/// Variables that a process inherits from this host's environment.
const INHERITED_VARIABLES: &[&str] = &["PATH", "LANG", "TZ"];

/// Starts and ends the processes of providers.
pub(crate) struct ProviderProcesses {
    host: HostName,
    lattice: LatticeSettings,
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
    /// The sealed secrets for the next start of the process.
    secrets: Arc<ArcSwap<Records>>,
    stop: CancellationToken,
    status: Arc<ProcessStatus>,
    task: JoinHandle<()>,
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
    /// The reason for the process's condition, and when the condition began, in seconds since 1970.
    last_error: Option<(String, u64)>,
}

impl ProcessStatus {
    /// Records that the process was started with the id `pid`.
    fn started(&self, pid: Option<u32>) {
        let mut details = self.0.lock();
        details.pid = pid;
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

    /// Records that the process was stopped in order to restart it with new secrets.
    fn renewed(&self) {
        self.0.lock().pid = None;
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
            details.set_error(format!(
                "the provider's process keeps exiting: {exit}; `weft logs` shows its output"
            ));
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
    /// Runs processes on `host`, whose programs are in `folder`, with secrets that `vault` opens. Tasks run on the
    /// runtime that this is called on.
    pub(crate) fn new(
        host: HostName,
        lattice: LatticeSettings,
        executable: PathBuf,
        folder: Option<PathBuf>,
        vault: Arc<Vault>,
    ) -> Arc<Self> {
        Arc::new(Self {
            host,
            lattice,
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
    pub(crate) fn follow(self: &Arc<Self>, desired: &Desired) {
        let mut processes = self.processes.lock();
        if processes.closed {
            return;
        }
        let wanted = |name: &ProviderName| {
            let command = desired.providers.get(name)?.command.as_ref()?;
            let labels = &self.lattice.labels;
            command.is_for(&self.host, labels).then_some(command)
        };
        let gone = processes
            .by_provider
            .extract_if(.., |name, _| wanted(name).is_none());
        gone.for_each(|(_, process)| process.stop.cancel());
        for name in desired.providers.keys() {
            let Some(command) = wanted(name) else { continue };
            let secrets = secrets::records(desired, &name.app_name(), command);
            let before = processes.by_provider.get(name);
            if let Some(process) = before.filter(|process| process.command == *command) {
                if !secrets::is_renewed(&process.secrets.load(), &secrets) {
                    process.secrets.store(secrets.into());
                    continue;
                }
                tracing::info!(provider = %name, "{SECRET_RENEWED}");
            }
            let before = processes.by_provider.remove(name);
            let process = self.start(name.clone(), command.clone(), secrets, before);
            processes.by_provider.insert(name.clone(), process);
        }
    }

    fn start(
        self: &Arc<Self>,
        name: ProviderName,
        command: CommandRecord,
        secrets: Records,
        before: Option<Process>,
    ) -> Process {
        let (stop, status) = (CancellationToken::new(), Arc::<ProcessStatus>::default());
        let secrets = Arc::new(ArcSwap::from_pointee(secrets));
        let process = ProcessTask {
            commands: self.clone(),
            name,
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
            secrets,
            stop,
            status,
            task: self.tasks.spawn_on(task, &self.runtime),
        }
    }

    /// Ends all processes, and prevents new ones. Takes as long as one process may take to end.
    pub(crate) async fn stop(&self) {
        {
            let mut processes = self.processes.lock();
            processes.closed = true;
            processes
                .by_provider
                .values()
                .for_each(|process| process.stop.cancel());
        }
        self.tasks.close();
        drop(timeout(STOP_WAIT + 2 * STOP_MARGIN, self.tasks.wait()).await);
    }

    /// The conditions of processes, and since when, in seconds since 1970.
    pub(crate) fn conditions(&self) -> Vec<(ProviderName, String, u64)> {
        let processes = self.processes.lock();
        let conditions = processes.by_provider.iter().filter_map(|(name, process)| {
            let (reason, since) = process.status.0.lock().last_error.clone()?;
            Some((name.clone(), reason, since))
        });
        conditions.collect()
    }

    /// The process of a provider that should run here: its id if it runs, and how often it has ended.
    pub(crate) fn process(&self, name: &ProviderName) -> Option<(Option<u32>, u64)> {
        let processes = self.processes.lock();
        let details = processes.by_provider.get(name)?.status.0.lock();
        Some((details.pid, details.ends))
    }

    /// The numbers for metrics.
    pub(crate) fn reports(&self) -> Vec<ProcessReport> {
        let processes = self.processes.lock();
        let reports = processes.by_provider.iter().map(|(name, process)| {
            let details = process.status.0.lock();
            ProcessReport {
                provider: name.as_str().into(),
                runs: details.pid.is_some(),
                ends: details.ends,
            }
        });
        reports.collect()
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
            .servers
            .iter()
            .map(|url| without_credentials(url))
            .collect();
        let mut set = |key: &str, value: String| environment.insert(key.to_owned(), value);
        set("WEFT_NATS", servers.join(","));
        set("WEFT_LATTICE", self.lattice.lattice.clone());
        set("WEFT_PROVIDER", name.to_string());
        if let Some(authority) = self.lattice.tls.authorities.first() {
            set("WEFT_NATS_CA", authority.display().to_string());
        }
        let credentials = folder.join(format!(
            "{}.{}.{}.creds",
            name.namespace(),
            name.app(),
            name.name()
        ));
        if credentials.is_file() {
            set("WEFT_NATS_CREDS", credentials.display().to_string());
        }
        environment
    }
}

/// The address of a server, without this host's credentials.
fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("nats", url));
    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    format!("{scheme}://{host}")
}

/// Keeps one process running.
struct ProcessTask {
    commands: Arc<ProviderProcesses>,
    name: ProviderName,
    command: CommandRecord,
    secrets: Arc<ArcSwap<Records>>,
    status: Arc<ProcessStatus>,
    stop: CancellationToken,
}

impl ProcessTask {
    async fn run(self) {
        let mut backoff = Backoff::new(RESTART_PAUSE_MIN, RESTART_PAUSE_MAX);
        loop {
            let started = Instant::now();
            match self.start().await {
                Ok((child, secrets)) => {
                    let (exit, is_renewed) = self.wait_for_end(child, &secrets).await;
                    if self.stop.is_cancelled() {
                        tracing::info!(provider = %self.name, exit, "stopped the child process of an external provider");
                        return;
                    }
                    if is_renewed {
                        // Files are checked every few seconds, so this is no busy loop.
                        self.status.renewed();
                        tracing::info!(provider = %self.name, exit, "{SECRET_RENEWED}");
                        continue;
                    }
                    self.status.ended(&exit, Instant::now());
                    tracing::warn!(provider = %self.name, exit, "the process of a provider has ended: restarting it");
                }
                Err(reason) => {
                    self.status.refused(reason);
                }
            }
            if started.elapsed() >= STABLE_AFTER {
                backoff.reset();
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = sleep(backoff.next_pause()) => {}
            }
        }
    }

    /// Starts the process, and returns the secrets in its environment.
    async fn start(&self) -> Result<(Child, SecretValues), String> {
        let commands = &self.commands;
        let (program, args) = self
            .command
            .args
            .split_first()
            .ok_or_else(|| "the provider's `command` is empty".to_owned())?;
        let (program, folder) = commands.program(program)?;
        let secrets = self.open_secrets().await?;
        let environment = secrets::environment(&self.command, &secrets)?;
        let mut supervisor = tokio::process::Command::new(&commands.executable);
        supervisor
            .args(["supervise", "--"])
            .arg(&program)
            .args(args)
            .env_clear()
            .envs(commands.environment(&self.name, folder))
            .envs(environment.iter().map(|(key, value)| (key, value.as_str())))
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A separate process group lets the host kill the process together with its children.
            .process_group(0);
        let child = supervisor
            .spawn()
            .map_err(|error| format!("failed to start {}: {error}", program.display()))?;
        self.status.started(child.id());
        tracing::info!(provider = %self.name, program = %program.display(), pid = child.id(), "started an external provider as a child process");
        Ok((child, secrets))
    }

    /// The secrets that the environment refers to, with their current values.
    async fn open_secrets(&self) -> Result<SecretValues, String> {
        let (vault, app, command) = (
            self.commands.vault.clone(),
            self.name.app_name(),
            self.command.clone(),
        );
        let records = self.secrets.load_full();
        // Opening a secret takes some 100 us of CPU time, and files may be on a slow disk.
        let opened =
            tokio::task::spawn_blocking(move || secrets::open(&vault, &app, &command, &records)).await;
        opened.map_err(|error| error_chain(&error))?
    }

    /// Waits until a file that the environment refers to has another value than in `secrets`. Files that can't be read
    /// are ignored.
    async fn renewed(&self, secrets: &SecretValues) {
        if !secrets::has_files(secrets) {
            return std::future::pending().await;
        }
        loop {
            sleep(FILE_CHECK_INTERVAL).await;
            if self.open_secrets().await.is_ok_and(|now| now != *secrets) {
                return;
            }
        }
    }

    /// Waits for a process to exit, and stops it if it is no longer wanted or a secret file has changed. Returns a
    /// description of the exit, and whether a changed secret caused it.
    async fn wait_for_end(&self, mut child: Child, secrets: &SecretValues) -> (String, bool) {
        let group = child.id();
        // Closing this makes the supervisor end the program; the death of this host closes it too.
        let mut stdin = child.stdin.take();
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let output = async {
            tokio::join!(
                lines::log_output(&self.name, "stdout", stdout, secrets),
                lines::log_output(&self.name, "stderr", stderr, secrets)
            )
        };
        let (mut output, mut renewed) = (std::pin::pin!(output), std::pin::pin!(self.renewed(secrets)));
        let (mut output_ended, mut is_stable, mut is_renewed) = (false, false, false);
        let stable_at = Instant::now() + STABLE_AFTER;
        let mut kill_at: Option<Instant> = None;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                _ = &mut output, if !output_ended => output_ended = true,
                () = self.stop.cancelled(), if stdin.is_some() => {
                    stdin = None;
                    kill_at = Some(Instant::now() + STOP_WAIT + STOP_MARGIN);
                }
                () = &mut renewed, if stdin.is_some() => {
                    stdin = None;
                    is_renewed = true;
                    kill_at = Some(Instant::now() + STOP_WAIT + STOP_MARGIN);
                }
                () = until(kill_at) => {
                    kill_at = None;
                    kill_group(group);
                }
                () = sleep_until(stable_at), if !is_stable => {
                    is_stable = true;
                    self.status.mark_stable();
                }
            }
        };
        // Ends the processes that it left behind.
        kill_group(group);
        if !output_ended {
            drop(timeout(LAST_OUTPUT_WAIT, output).await);
        }
        let exit = match status {
            Ok(status) => describe_exit(status),
            Err(error) => format!("failed to get the exit status: {error}"),
        };
        (exit, is_renewed)
    }
}

/// Waits until `until`; forever if that is `None`.
async fn until(until: Option<Instant>) {
    match until {
        Some(until) => sleep_until(until).await,
        None => std::future::pending().await,
    }
}

fn kill_group(group: Option<u32>) {
    let group = group
        .and_then(|id| i32::try_from(id).ok())
        .and_then(Pid::from_raw);
    if let Some(group) = group {
        // This fails if no process is left, which is usual.
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Says how a process ended. The supervisor reports a signal in its exit code, as shells do.
fn describe_exit(status: ExitStatus) -> String {
    let mut text = match status.code() {
        Some(code) => format!("exit code {code}"),
        None => return status.to_string(),
    };
    if let Some(signal) = status
        .code()
        .and_then(|code| code.checked_sub(128))
        .filter(|signal| *signal > 0)
    {
        let _ = write!(text, " (signal {signal})");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provider_process_gets_the_nats_url_without_the_hosts_credentials() {
        for (url, expected) in [
            ("nats://host:4222", "nats://host:4222"),
            ("nats://user:p%40ss@host:4222", "nats://host:4222"),
            ("tls://token@host", "tls://host"),
            ("host:4222", "nats://host:4222"),
        ] {
            assert_eq!(without_credentials(url), expected);
        }
    }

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
