//! Keeps the process of one provider running, for one version of its command.
//!
//! A separate task owns each child, so that a child can outlive the task that started it until its successor is ready.

use std::fmt::Write as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use weft_api::{Process, ProviderQuery, ops};
use weft_capabilities::{Backoff, error_chain};
use weft_compose::ProviderName;
use weft_compose::record::{CommandRecord, ProviderRecord};
use weft_providers::SecretValues;
use weft_providers::health::BackendError as _;
use weft_providers::process::child::{DRAIN_WAIT, RUN_VARIABLE, STOP_WAIT};
use weft_providers::process::output::log_output;
use weft_providers::process::serving::{CheckError, Run, Serving, lacks, missing};
use weft_remote::ServedFunctions;

use super::secrets::{self, Records};
use super::{ProcessStatus, ProviderProcesses, SECRET_RENEWED, STABLE_AFTER, STOP_MARGIN};
use crate::secret::opened::FILE_CHECK_INTERVAL;

/// The pause before an ended process is restarted. It doubles up to the maximum, and varies by half, so that the
/// processes of many hosts don't start together.
const RESTART_PAUSE_MIN: Duration = Duration::from_millis(500);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long output is still read after a process exits. The limit is needed because its children may keep the pipes
/// open.
const LAST_OUTPUT_WAIT: Duration = Duration::from_millis(200);
/// The pause between two checks of a process that has just started, and of any other process.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(50);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A new process that is not ready after this long is reported as a condition.
const READY_WAIT: Duration = Duration::from_secs(10);
/// How many other hosts are asked for their processes at once.
const HOSTS_AT_ONCE: usize = 16;
/// The length limit for a reason that a process supplies, in characters.
const REASON_LEN_MAX: usize = 300;

/// Keeps one process running.
pub(super) struct ProcessTask {
    pub(super) commands: Arc<ProviderProcesses>,
    pub(super) name: ProviderName,
    pub(super) command: CommandRecord,
    pub(super) record: Arc<ArcSwap<ProviderRecord>>,
    pub(super) secrets: Arc<ArcSwap<Records>>,
    pub(super) status: Arc<ProcessStatus>,
    pub(super) stop: CancellationToken,
    pub(super) serving: Option<Arc<Serving>>,
}

/// Why a task has stopped watching its process.
enum End {
    /// The process exited, as the string describes.
    Exited(String),
    /// The process must be replaced, for the reason that the string gives.
    Outdated(&'static str),
    /// The process was stopped, because it cannot replace its predecessor.
    Rejected(String),
    /// The command was changed or removed, or the host is stopping.
    Unwanted,
}

impl ProcessTask {
    pub(super) async fn run(self) {
        let work = async {
            if self.commands.starts(&self.command) {
                self.keep_running().await;
            } else {
                self.stop.run_until_cancelled(self.hand_over()).await;
            }
        };
        tokio::select! {
            () = work => {}
            never = self.observe_serving() => never,
        }
    }

    /// Keeps the serving process until it exits, or until a process is ready on one of the provider's new hosts.
    async fn hand_over(&self) {
        let began = Instant::now();
        while let Some(serving) = self.serving.as_ref().filter(|serving| serving.run().is_some()) {
            let record = self.record.load_full();
            let own = serving.missing(&record);
            // A host that has an older record may itself be about to hand over.
            let is_successor =
                |revision, process: &Process| revision >= record.revision && process.missing_functions <= own;
            if self.serves_elsewhere(Some(&self.command), is_successor).await {
                break;
            }
            if began.elapsed() >= READY_WAIT {
                self.status
                    .set_not_ready("no process is ready on the provider's new hosts".to_owned());
            }
            sleep(CHECK_PAUSE_MAX).await;
        }
        self.commands.forget(&self.status);
    }

    /// Whether another host has a healthy process for which `fits` returns true. `fits` also gets the provider's revision
    /// on that host. With a `command`, only the hosts of that command are asked.
    async fn serves_elsewhere(
        &self,
        command: Option<&CommandRecord>,
        fits: impl Fn(u64, &Process) -> bool,
    ) -> bool {
        let Some(mesh) = self.commands.mesh.upgrade() else {
            return false;
        };
        let mesh = &mesh;
        let request = &ops::LIST_PROVIDERS.query(&ProviderQuery {
            name: Some(self.name.to_string()),
            ..Default::default()
        });

        // A host that has just joined does not know all other hosts yet.
        let known = async {
            while mesh.serving_hosts().is_none() {
                sleep(CHECK_PAUSE_MIN).await;
            }
        };
        let _ = timeout(READY_WAIT, known).await;

        let mut hosts = mesh.serving_hosts().unwrap_or_default();
        hosts.retain(|host, member| {
            host != mesh.name() && command.is_none_or(|command| command.is_for(host, &member.details.labels))
        });

        let asked = futures::stream::iter(hosts.into_keys())
            .map(|host| async move { mesh.view().ask(&host, request).await });
        let mut answers = asked.buffer_unordered(HOSTS_AT_ONCE);
        while let Some(answer) = answers.next().await {
            let mut providers = answer.into_iter().flat_map(|answer| answer.providers);
            if providers.any(|provider| {
                provider
                    .process
                    .is_some_and(|process| process.serves() && fits(provider.revision, &process))
            }) {
                return true;
            }
        }

        false
    }

    async fn keep_running(&self) {
        let mut backoff = Backoff::new(RESTART_PAUSE_MIN, RESTART_PAUSE_MAX);
        loop {
            let started = Instant::now();
            let run = format!("run-{:016x}", rand::random::<u64>());
            match self.start(&run).await {
                Ok((child, secrets)) => match self.watch(child, &secrets, &run).await {
                    End::Unwanted => return,
                    End::Outdated(reason) => {
                        // A process runs for some seconds before it can be outdated, so this is no busy loop.
                        self.status.stopped();
                        tracing::info!(provider = %self.name, "{reason}");
                        continue;
                    }
                    End::Rejected(reason) => {
                        tracing::warn!(provider = %self.name, "{reason}");
                        self.status.stopped();
                        self.status.set_not_ready(reason);
                    }
                    End::Exited(exit) => {
                        self.status.ended(&exit, Instant::now());
                        tracing::warn!(provider = %self.name, exit, "the process of a provider has ended: restarting it");
                    }
                },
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
    async fn start(&self, run: &str) -> Result<(Child, SecretValues), String> {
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
            .envs(self.serving.as_ref().map(|_| (RUN_VARIABLE, run)))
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
        let vault = self.commands.vault.clone();
        let app = self.name.app_name();
        let command = self.command.clone();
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

    /// Watches a process until it exits or must be replaced.
    async fn watch(&self, child: Child, secrets: &SecretValues, run: &str) -> End {
        let run = Run::new(run.to_owned(), child.id());
        let stop_wait = if self.serving.is_some() {
            DRAIN_WAIT
        } else {
            STOP_WAIT
        };
        let owner = wait_for_exit(
            self.name.clone(),
            child,
            secrets.clone(),
            run.ended.clone(),
            stop_wait,
        );
        let mut exited = self.commands.tasks.spawn(owner);

        let stable = async {
            sleep(STABLE_AFTER).await;
            self.status.mark_stable();
            std::future::pending().await
        };
        // The run moves to `serving` when its process is ready.
        let mut starting = Some(run);
        let end = tokio::select! {
            exit = &mut exited => End::Exited(exit.unwrap_or_else(|error| error_chain(&error))),
            () = self.stop.cancelled() => End::Unwanted,
            () = self.renewed(secrets) => End::Outdated(SECRET_RENEWED),
            end = self.observe_own(&mut starting) => end,
            never = stable => never,
        };

        if let End::Exited(exit) = &end {
            if starting.is_some() && self.serving.is_some() {
                self.status.set_not_ready(format!(
                    "the provider's new process ended with {exit} before it was ready"
                ));
            }
            return end;
        }

        // The process may have become healthy since its last check, and then callers already rely on it.
        let _ = timeout(CHECK_PAUSE_MAX, self.take_over(&mut starting)).await;
        drop(starting);

        if self.serving.is_none() {
            // This fails only if the task panicked, which was logged then.
            drop(exited.await);
        }
        end
    }

    /// Lets this task's process serve when it is ready. Returns when the process is rejected or hangs.
    async fn observe_own(&self, starting: &mut Option<Run>) -> End {
        let Some(serving) = &self.serving else {
            return std::future::pending().await;
        };
        let began = Instant::now();
        while let Err(reason) = self.take_over(starting).await {
            if starting.is_none() {
                return End::Rejected(reason);
            }
            if began.elapsed() < READY_WAIT {
                sleep(CHECK_PAUSE_MIN).await;
            } else {
                self.status.set_not_ready(reason);
                sleep(CHECK_PAUSE_MAX).await;
            }
        }
        while !serving.is_hung() {
            sleep(CHECK_PAUSE_MAX).await;
        }
        // The process cannot finish its calls, and it may hold a port that it shares with its successor.
        kill_group(serving.pid());
        End::Outdated("the process of a provider does not answer: replacing it")
    }

    /// Takes a healthy run out of `starting`, and lets it replace its predecessor if it can.
    async fn take_over(&self, starting: &mut Option<Run>) -> Result<(), String> {
        let (Some(serving), Some(run)) = (&self.serving, &starting) else {
            return Ok(());
        };
        let checked = self.check(&run.name).await;
        let functions =
            checked.map_err(|error| format!("the provider's new process is not ready: {error}"))?;
        let record = self.record.load_full();
        let missing = missing(&functions, &record);
        // An incomplete program is better than no program, but it must not take calls from a better program.
        if let Some((interface, name)) = missing.first()
            && serving.run().is_none()
            && self
                .serves_elsewhere(None, |_, other| other.missing_functions < missing.len())
                .await
        {
            *starting = None;
            return Err(lacks(interface, name));
        }
        if let Some(run) = starting.take() {
            serving.replace(run, functions, &record)?;
            self.status.mark_ready();
            tracing::info!(provider = %self.name, "the process of a provider is ready");
        }
        Ok(())
    }

    /// Checks the serving process for as long as this is polled. An earlier task may have started that process.
    async fn observe_serving(&self) -> ! {
        let Some(serving) = &self.serving else {
            std::future::pending().await
        };
        loop {
            sleep(CHECK_PAUSE_MAX).await;
            if let Some(run) = serving.run() {
                serving.checked(&run, self.check(&run).await.err());
            }
        }
    }

    async fn check(&self, run: &str) -> Result<ServedFunctions, CheckError> {
        let mesh = self.commands.mesh.upgrade().filter(|mesh| mesh.is_connected());
        let external = mesh.and_then(|mesh| mesh.external(&self.name).ok());
        match external.ok_or(CheckError::Disconnected)?.check_run(run).await {
            Ok(checked) => checked.map_err(|reason| {
                CheckError::Unhealthy(weft_compose::text::one_line(&reason, REASON_LEN_MAX))
            }),
            Err(failure) => Err(CheckError::Silent(failure.reason())),
        }
    }
}

/// Logs the output of a process until it exits, and returns a description of the exit. After `stop`, the process has
/// `stop_wait` to exit. Its exit cancels `stop`.
async fn wait_for_exit(
    name: ProviderName,
    mut child: Child,
    secrets: SecretValues,
    stop: CancellationToken,
    stop_wait: Duration,
) -> String {
    let group = child.id();
    // Closing this makes the supervisor end the program; the death of this host closes it too.
    let mut stdin = child.stdin.take();
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let mut output = std::pin::pin!(async {
        tokio::join!(
            log_output(&name, "stdout", stdout, &secrets),
            log_output(&name, "stderr", stderr, &secrets)
        )
    });

    let mut output_ended = false;
    let mut kill_at: Option<Instant> = None;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            _ = &mut output, if !output_ended => output_ended = true,
            () = stop.cancelled(), if stdin.is_some() => {
                stdin = None;
                kill_at = Some(Instant::now() + stop_wait + STOP_MARGIN);
            }
            () = until(kill_at) => {
                kill_at = None;
                kill_group(group);
            }
        }
    };

    // Ends the processes that it left behind.
    kill_group(group);
    if !output_ended {
        drop(timeout(LAST_OUTPUT_WAIT, output).await);
    }

    if stop.is_cancelled() {
        tracing::info!(provider = %name, pid = group, "stopped the child process of an external provider");
    }
    stop.cancel();
    match status {
        Ok(status) => describe_exit(status),
        Err(error) => format!("failed to get the exit status: {error}"),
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
