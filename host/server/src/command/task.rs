//! Keeps the process of one provider running, for one version of its command.
//!
//! A separate task owns each child, so that a child can outlive the task that started it until its successor is ready.

use std::fmt::Write as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use weft_capabilities::{Backoff, error_chain};
use weft_compose::ProviderName;
use weft_compose::record::CommandRecord;
use weft_runtime::provider::SecretValues;
use weft_runtime::provider::health::BackendError as _;

use super::child::{DRAIN_WAIT, RUN_VARIABLE, STOP_WAIT};
use super::secrets::{self, Records};
use super::{ProcessStatus, ProviderProcesses, SECRET_RENEWED, STABLE_AFTER, STOP_MARGIN, Serving, lines};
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
/// A process that has failed its checks for this long is reported as a condition.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(10);

/// Keeps one process running.
pub(super) struct ProcessTask {
    pub(super) commands: Arc<ProviderProcesses>,
    pub(super) name: ProviderName,
    pub(super) command: CommandRecord,
    pub(super) secrets: Arc<ArcSwap<Records>>,
    pub(super) status: Arc<ProcessStatus>,
    pub(super) stop: CancellationToken,
    pub(super) serving: Option<Arc<Serving>>,
}

/// Why a task has stopped watching its process.
enum End {
    /// The process exited, as the string describes.
    Exited(String),
    /// A file with one of its secrets has changed.
    Renewed,
    /// The command was changed or removed, or the host is stopping.
    Unwanted,
}

impl ProcessTask {
    pub(super) async fn run(self) {
        let mut backoff = Backoff::new(RESTART_PAUSE_MIN, RESTART_PAUSE_MAX);
        loop {
            let started = Instant::now();
            let run = format!("run-{:016x}", rand::random::<u64>());
            match self.start(&run).await {
                Ok((child, secrets)) => match self.watch(child, &secrets, &run).await {
                    End::Unwanted => return,
                    End::Renewed => {
                        // Files are checked every few seconds, so this is no busy loop.
                        self.status.renewed();
                        tracing::info!(provider = %self.name, "{SECRET_RENEWED}");
                        continue;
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

    /// Watches a process until it exits or must be replaced.
    async fn watch(&self, child: Child, secrets: &SecretValues, run: &str) -> End {
        let stop = CancellationToken::new();
        let stop_wait = if self.serving.is_some() {
            DRAIN_WAIT
        } else {
            STOP_WAIT
        };
        let owner = wait_for_exit(self.name.clone(), child, secrets.clone(), stop.clone(), stop_wait);
        let mut exited = self.commands.tasks.spawn(owner);
        let stable = async {
            sleep(STABLE_AFTER).await;
            self.status.mark_stable();
        };
        // Dropping the guard stops the process. It moves to `serving` when the process is healthy.
        let mut starting = Some(stop.drop_guard());
        let observed = async { tokio::join!(self.observe(run, &mut starting), stable).0 };
        let end = tokio::select! {
            exit = &mut exited => return End::Exited(exit.unwrap_or_else(|error| error_chain(&error))),
            () = self.stop.cancelled() => End::Unwanted,
            () = self.renewed(secrets) => End::Renewed,
            never = observed => match never {},
        };
        if starting.is_some() {
            // The process may have become healthy since its last check, and then callers already rely on it.
            let _ = timeout(CHECK_PAUSE_MAX, self.check(run, &mut starting)).await;
        }
        drop(starting);
        if self.serving.is_none() {
            // This fails only if the task panicked, which was logged then.
            drop(exited.await);
        }
        end
    }

    /// Checks the process for as long as it is polled, and reports a condition if the checks keep failing.
    async fn observe(&self, run: &str, starting: &mut Option<DropGuard>) -> std::convert::Infallible {
        if self.serving.is_none() {
            return std::future::pending().await;
        }
        let mut answered = Instant::now();
        loop {
            let is_awaited = starting.is_some() && answered.elapsed() < UNRESPONSIVE_AFTER;
            sleep(if is_awaited {
                CHECK_PAUSE_MIN
            } else {
                CHECK_PAUSE_MAX
            })
            .await;
            match self.check(run, starting).await {
                Ok(()) => {
                    answered = Instant::now();
                    self.status.set_unresponsive(None);
                }
                Err(reason) if answered.elapsed() >= UNRESPONSIVE_AFTER => {
                    let problem = match starting {
                        Some(_) => {
                            "the provider's new process is not ready, so any previous process keeps serving"
                        }
                        None => "the provider's process runs, but does not answer over NATS",
                    };
                    self.status.set_unresponsive(Some(format!(
                        "{problem} ({reason}); `weft logs` shows its output"
                    )));
                }
                Err(_) => {}
            }
        }
    }

    /// Checks that the process answers. A starting process must also be healthy, and then takes over from its predecessor.
    async fn check(&self, run: &str, starting: &mut Option<DropGuard>) -> Result<(), String> {
        let Some(serving) = &self.serving else {
            return Ok(());
        };
        let external = self
            .commands
            .mesh
            .upgrade()
            .ok_or("this host is stopping")?
            .providers()
            .external(&self.name)?;
        if starting.is_none() {
            return external.ping(run).await.map_err(|failure| failure.reason());
        }
        external
            .check_run(run)
            .await
            .map_err(|failure| failure.reason())?;
        tracing::info!(provider = %self.name, "the process of a provider is ready");
        *serving.lock() = starting.take();
        Ok(())
    }
}

/// Logs the output of a process until it exits, and returns a description of the exit. After `stop`, the process has
/// `stop_wait` to exit.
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
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let mut output = std::pin::pin!(async {
        tokio::join!(
            lines::log_output(&name, "stdout", stdout, &secrets),
            lines::log_output(&name, "stderr", stderr, &secrets)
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
