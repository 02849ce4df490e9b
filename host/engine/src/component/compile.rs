//! Compiles components in a child process that runs this same binary.
//!
//! [`Compiler`] is the host's side and [`run_child`] is the child's side. A hostile component can make Cranelift use
//! all memory or never finish. Cranelift therefore runs in a process with lower priority and with limits on memory,
//! processor time and wall time, never on a serving thread. The child reads a [`Job`] as one line of JSON from
//! stdin, and then the component. It writes the machine code to a file. Its stderr becomes the error message.
//!
//! The child is also the only process of a host that runs the [initialization](super::preinitialize) of a component.

use std::io::{BufRead as _, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use wasmparser::Validator;
use weft_observability::metrics::CompileOutcome;
use weft_observability::trace::step::traced;
use weft_observability::{HostMetrics, step};
use weft_os::cgroup::{Cgroups, MemoryBound};
use weft_os::platform;

use super::ComponentBytes;
use super::abi::rename_candidates;
use super::functions::RecentFunctions;
use super::inspect::FEATURES;
use super::preinitialize::actor::{Inputs, preinitialize};
use super::preinitialize::handles;
use super::preinitialize::idle_start::without_idle_start;
use super::preinitialize::start::restorable;
use super::rewrite::{NotRestorable, reserved_export, reserved_import, rewrite_template};
use super::shared::SharedCode;
use super::start_up::StartUpExport;
use super::template::machine_code;
use crate::engine::{Abi, Profile, compile_engine, fingerprint};
use crate::settings::Thresholds;

/// The time after which a child is given up, although it has not used its processor time. The machine is then overloaded, or
/// the child is stuck.
pub(super) const WALL_TIME_MAX: Duration = Duration::from_mins(30);
/// Processor time in seconds, over all threads of the child. A 115 MB component takes about 25 s on a laptop.
const CPU_SECONDS_MAX: u64 = 600;
/// How often the host checks that a child gets processor time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A child that gets less than this share of one processor is started again at normal priority.
const PROGRESS_MIN: f64 = 0.2;
/// How often the host checks the free memory of its cgroups while a child runs.
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);
/// A child is ended when less than a twelfth of a cgroup's memory, and less than this, is free.
const MEMORY_MARGIN_MAX: u64 = 512 << 20;
/// The variable that tells a child to keep its priority.
const NORMAL_PRIORITY: &str = "WEFT_COMPILE_AT_NORMAL_PRIORITY";
/// Address space of the child in bytes. A 10 MB component takes some 600 MB.
const ADDRESS_SPACE_MAX: u64 = 8 << 30;
/// Additional address space while a guest is initialized, for the reservations of its memory and its heap of exceptions.
const GUEST_ADDRESS_SPACE: u64 = 9 << 30;
/// Bytes of the child's stderr that are read.
const STDERR_LEN_MAX: u64 = 16 << 10;
/// The most child processes that run at once. Each child uses all processors.
const CHILDREN_MAX: usize = 2;

tokio::task_local! {
    /// Set while a task compiles in the background. It says whether something has begun to wait for a compilation.
    static BACKGROUND: Box<dyn Fn() -> bool + Send>;
}

/// Runs `work` in the background: its compilations delay no others, and keep their low priority until `is_awaited`. The caller must
/// run only one such future at a time.
pub async fn in_background<F: Future>(work: F, is_awaited: impl Fn() -> bool + Send + 'static) -> F::Output {
    BACKGROUND.scope(Box::new(is_awaited), work).await
}

/// Runs compile processes.
pub struct Compiler {
    executable: PathBuf,
    is_incremental: bool,
    slots: tokio::sync::Semaphore,
    metrics: HostMetrics,
}

/// Where a component comes from.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// Someone has deployed it. With inputs, it is preinitialized first.
    Deployed(Option<&'a Inputs>),
    /// It is the code of a [split](super::split) component, which becomes a template.
    Template,
}

impl<'a> Source<'a> {
    pub(super) fn inputs(self) -> Option<&'a Inputs> {
        match self {
            Self::Deployed(inputs) => inputs,
            Self::Template => None,
        }
    }
}

/// The settings of one compilation.
#[derive(serde::Serialize, serde::Deserialize)]
struct Job {
    /// See [`Thresholds::reserve_len`].
    reserve_len: Option<u64>,
    /// The inputs of the component's initialization, if it is preinitialized.
    inputs: Option<Inputs>,
    /// See [`Source::Template`].
    #[serde(default)]
    imports_memory: bool,
}

/// Why a component was not compiled.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// The child could not be started, or the communication with it failed.
    #[error("failed to run the compile process {}", executable.display())]
    Process {
        /// The executable that was to be run.
        executable: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The compiler rejects the component.
    #[error("the compiler rejected the component: {0}")]
    Refused(String),
    /// The code cannot become a template, so the component must be compiled as a whole. That compilation reports any fault.
    #[error("the component cannot share its machine code: {0}")]
    NoTemplate(String),
    /// The initialization of a preinitialized component failed.
    #[error("the initialization failed: {0}")]
    Initialization(String),
    /// The child failed, and the component is not at fault.
    #[error("the compile process failed: {0}")]
    Failed(String),
    /// The child was ended by one of its limits, or by the system.
    #[error("the compile process was terminated ({status}): the component probably exceeds a compile limit ({CPU_SECONDS_MAX} s \
        of processor time, {} GiB of memory)", ADDRESS_SPACE_MAX >> 30)]
    Ended {
        /// How it ended.
        status: String,
    },
}

impl Compiler {
    /// A compiler that runs `executable`, which must be `weft`.
    pub fn new(executable: PathBuf, metrics: HostMetrics) -> Self {
        Self {
            executable,
            is_incremental: false,
            slots: tokio::sync::Semaphore::new(CHILDREN_MAX),
            metrics,
        }
    }

    /// Sets whether functions that were compiled for other components of this user are reused.
    pub fn incremental(self, is_incremental: bool) -> Self {
        Self {
            is_incremental,
            ..self
        }
    }

    /// Writes the machine code of `component` to `output`, which may be left half-written on an error.
    ///
    /// Waits while [`CHILDREN_MAX`] children run. Dropping the future kills the child.
    ///
    /// # Errors
    /// [`CompileError`].
    pub async fn compile(
        &self,
        profile: Profile,
        component: &ComponentBytes,
        source: Source<'_>,
        output: &Path,
    ) -> Result<(), CompileError> {
        let digest = component.digest;
        let size = component.bytes.len();
        let step = match source.inputs() {
            Some(_) => step!("preinitialize", weft.component = %digest, weft.component.size = size),
            None => step!("compile", weft.component = %digest, weft.component.size = size),
        };
        traced(step, self.compile_in_turn(profile, component, source, output)).await
    }

    async fn compile_in_turn(
        &self,
        profile: Profile,
        component: &ComponentBytes,
        source: Source<'_>,
        output: &Path,
    ) -> Result<(), CompileError> {
        let is_background = BACKGROUND.try_with(|_| ()).is_ok();
        let _slot = if is_background {
            None
        } else {
            Some(self.slots.acquire().await)
        };

        tracing::info!(
            component = %component.digest,
            path = %component.path.display(),
            kib = component.bytes.len() >> 10,
            preinitialize = source.inputs().is_some().then_some(true),
            "compiling a component"
        );

        let job = Job {
            reserve_len: Thresholds::get().reserve_len,
            inputs: source.inputs().cloned(),
            imports_memory: matches!(source, Source::Template),
        };
        let job =
            serde_json::to_string(&job).map_err(|error| CompileError::Failed(error.to_string()))? + "\n";

        let started = Instant::now();
        let result = self.run_to_end(profile, component, &job, output).await;
        let result = result.map_err(|error| match error {
            CompileError::Refused(reason) if source.inputs().is_some() => {
                CompileError::Initialization(reason)
            }
            CompileError::Refused(reason) if matches!(source, Source::Template) => {
                CompileError::NoTemplate(reason)
            }
            other => other,
        });

        if let Err(CompileError::NoTemplate(reason)) = &result {
            tracing::info!(component = %component.digest, reason, "the component cannot share its machine code: compiling it as a whole");
            return result.map(drop);
        }

        self.report_compilation(component, source, &result, started.elapsed());
        result.map(drop)
    }

    /// Runs a child within [`WALL_TIME_MAX`], and starts it again at normal priority if the machine is too busy.
    async fn run_to_end(
        &self,
        profile: Profile,
        component: &ComponentBytes,
        job: &str,
        output: &Path,
    ) -> Result<String, CompileError> {
        let compiled = async {
            let mut is_urgent = false;
            loop {
                match self
                    .run(profile, [job.as_bytes(), &component.bytes], output, is_urgent)
                    .await
                    .transpose()
                {
                    Some(result) => return result,
                    None => is_urgent = true,
                }
                tracing::warn!(component = %component.digest, "the machine is too busy: compiling again at normal priority");
            }
        };

        match tokio::time::timeout(WALL_TIME_MAX, compiled).await {
            Ok(result) => result,
            Err(_) => Err(CompileError::Failed(format!(
                "it got too little processor time to finish within {} minutes, so the machine is probably overloaded",
                WALL_TIME_MAX.as_secs() / 60
            ))),
        }
    }

    /// Records the result of a compilation in the metrics and in the log.
    fn report_compilation(
        &self,
        component: &ComponentBytes,
        source: Source<'_>,
        result: &Result<String, CompileError>,
        elapsed: Duration,
    ) {
        let outcome = match result {
            Ok(_) => CompileOutcome::Ok,
            Err(CompileError::Refused(_) | CompileError::Initialization(_)) => CompileOutcome::Invalid,
            Err(_) if elapsed >= WALL_TIME_MAX => CompileOutcome::Timeout,
            Err(_) => CompileOutcome::Failed,
        };
        self.metrics.component_compiled(outcome, elapsed);

        let output = match result {
            Ok(text) | Err(CompileError::Initialization(text)) => Some(text.as_str()),
            Err(_) => None,
        };
        tracing::info!(
            component = %component.digest,
            path = %component.path.display(),
            elapsed_ms = elapsed.as_millis() as u64,
            ok = result.is_ok(),
            output = output.filter(|output| source.inputs().is_some() && !output.is_empty()),
            "compiled a component"
        );
    }

    /// Runs one child, and returns its stderr. Returns `None` if the child was ended because it got too little processor time at low priority.
    async fn run(
        &self,
        profile: Profile,
        input: [&[u8]; 2],
        output: &Path,
        is_urgent: bool,
    ) -> Result<Option<String>, CompileError> {
        let failed = |source| CompileError::Process {
            executable: self.executable.clone(),
            source,
        };
        let mut child = tokio::process::Command::new(&self.executable)
            .arg("compile-child")
            .args(["--profile", profile.as_str(), "--output-file"])
            .arg(output)
            .args(self.is_incremental.then_some("--incremental"))
            .envs(is_urgent.then_some((NORMAL_PRIORITY, "1")))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;

        let stdin = child.stdin.take();
        let stderr = child.stderr.take();
        let send = async {
            if let Some(mut stdin) = stdin {
                // A child that ended early closes the pipe. Its exit status says more than that error.
                for part in input {
                    let _ = stdin.write_all(part).await;
                }
            }
        };

        let listen = async {
            let mut words = Vec::new();
            if let Some(stderr) = stderr {
                let _ = stderr.take(STDERR_LEN_MAX).read_to_end(&mut words).await;
            }
            String::from_utf8_lossy(&words).trim().to_owned()
        };

        let cgroups = Cgroups::of_this_process();
        let starved = until_starved(child.id().filter(|_| !is_urgent));
        let ((), words, status) = tokio::select! {
            ended = async { tokio::join!(send, listen, child.wait()) } => ended,
            limit = until_memory_is_short(|| cgroups.memory_bounds()) => {
                child.kill().await.map_err(failed)?;
                return Err(CompileError::Failed(format!(
                    "it was stopped because the host's container had almost reached its memory limit of {} MiB: raise that limit",
                    limit >> 20
                )));
            }
            () = starved => {
                // The next child writes the same file, so this one must have ended.
                child.kill().await.map_err(failed)?;
                return Ok(None);
            }
        };

        let status = status.map_err(failed)?;
        match status.code() {
            Some(0) => Ok(Some(words)),
            Some(code) if code == i32::from(CHILD_REFUSES) => Err(CompileError::Refused(words)),
            Some(CHILD_FAILS) => Err(CompileError::Failed(words)),
            _ if words.is_empty() => Err(CompileError::Ended {
                status: status.to_string(),
            }),
            _ => Err(CompileError::Ended {
                status: format!("{status}: {words}"),
            }),
        }
    }
}

/// Waits until the process has had less than [`PROGRESS_MIN`] of a processor since its start. Little work is lost if it is
/// ended then. Never returns if there is no process, or if the system does not report its processor time.
async fn until_starved(pid: Option<u32>) {
    let started = Instant::now();
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let Some(used) = pid.and_then(platform::cpu_time_of) else {
            return std::future::pending().await;
        };
        let is_awaited = BACKGROUND.try_with(|is_awaited| is_awaited()).unwrap_or(true);
        if is_awaited && used.div_duration_f64(started.elapsed()) < PROGRESS_MIN {
            return;
        }
    }
}

/// Waits until a cgroup of the host has almost reached its memory limit, and returns the limit. The child must end before the
/// kernel acts, because Kubernetes lets the kernel kill all processes of a container together.
async fn until_memory_is_short(bounds: impl Fn() -> Vec<MemoryBound>) -> u64 {
    loop {
        tokio::time::sleep(MEMORY_INTERVAL).await;
        if let Some(bound) = bounds()
            .into_iter()
            .find(|bound| bound.limit.saturating_sub(bound.used) < (bound.limit / 12).min(MEMORY_MARGIN_MAX))
        {
            return bound.limit;
        }
    }
}

/// The child's exit code for a component that can't be compiled.
pub const CHILD_REFUSES: u8 = 65;

/// The child's exit code for any other failure that it can report, such as a full disk.
const CHILD_FAILS: i32 = 1;

/// The child's work: limits its own resources, reads the component from stdin, writes machine code to `output`.
///
/// Returns the output of the component's initialization, or the reason for the refusal if the component is at fault.
///
/// # Errors
/// Any other failure, for example a full disk.
pub fn run_child(
    profile: Profile,
    is_incremental: bool,
    output: &Path,
) -> anyhow::Result<Result<String, String>> {
    bound_this_process();
    let mut stdin = std::io::stdin().lock();
    let mut job = String::new();
    let mut component = Vec::new();
    stdin.read_line(&mut job)?;
    stdin.read_to_end(&mut component)?;
    let Job {
        reserve_len,
        inputs,
        imports_memory,
    } = serde_json::from_str(&job)?;
    Thresholds {
        reserve_len,
        ..Thresholds::DEFAULT
    }
    .set();

    let abi = Abi::of(&component);
    rename_candidates(&mut component);
    let export = reserved_export(&component).map(|name| ("export", name));
    if let Some((kind, name)) = export.or_else(|| Some(("import", reserved_import(&component)?))) {
        return Ok(Err(format!(
            "the component's {kind} `{name}` uses a name that is reserved for the host; rename the {kind}"
        )));
    }

    let shared = SharedCode::of_user();
    let functions = shared.as_ref().filter(|_| is_incremental);
    let functions = functions.map(|shared| Arc::new(shared.functions()));
    let cache = match &functions {
        Some(functions) => Some(functions.clone() as _),
        // An initialization needs nearly the same functions as its result.
        None => inputs.as_ref().map(|_| Arc::new(RecentFunctions::default()) as _),
    };
    let image_len = inputs.as_ref().map_or(0, |inputs| inputs.memory_len_max);
    let engine = compile_engine(profile, abi, cache, image_len)?;
    let mut printed = String::new();
    if let Some(inputs) = &inputs {
        match preinitialize(&engine, &component, inputs) {
            Ok(initialized) => (component, printed) = (initialized.component, initialized.output),
            Err(reason) => return Ok(Err(reason)),
        }
    }

    let compiled = if imports_memory {
        compile_template(&engine, component)
    } else {
        machine_code(
            &without_idle_start(&component),
            shared.as_ref(),
            &fingerprint(&engine),
            |component| compile_whole(&engine, component),
        )
    };
    if let Some(functions) = functions {
        functions.trim();
    }
    let code = match compiled {
        Ok(code) => code,
        Err(error) => return Ok(Err(format!("{error:#}"))),
    };
    let mut file = std::fs::File::create(output)?;
    file.write_all(&code)?;
    // The host maps this file and keeps it across restarts, so a crash must not leave holes in it.
    file.sync_all()?;
    Ok(Ok(printed))
}

fn compile_template(engine: &wasmtime::Engine, mut code: Vec<u8>) -> wasmtime::Result<Vec<u8>> {
    if StartUpExport::is_in(&code) {
        handles::any::append_export(&mut code)?;
    }
    engine.precompile_component(&rewrite_template(&code)?)
}

fn compile_whole(engine: &wasmtime::Engine, component: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let rewritten = restorable(engine, component);
    if rewritten == Err(NotRestorable::Invalid) {
        // The engine accepts more proposals than Weft does.
        Validator::new_with_features(FEATURES).validate_all(component)?;
    }

    // Fall back to the original, because the additions may exceed a limit, and errors must describe the original.
    rewritten
        .ok()
        .and_then(|rewritten| engine.precompile_component(&rewritten).ok())
        .map_or_else(|| engine.precompile_component(component), Ok)
}

fn bound_this_process() {
    let bound = |resource, current, maximum| {
        let limit = Rlimit {
            current: Some(current),
            maximum: Some(maximum),
        };
        // This fails only if a lower limit is already in force. A warning would become part of a later error message.
        let _ = setrlimit(resource, limit);
    };
    if platform::LIMITS_ADDRESS_SPACE {
        bound(
            Resource::As,
            ADDRESS_SPACE_MAX,
            ADDRESS_SPACE_MAX + GUEST_ADDRESS_SPACE,
        );
    }
    bound(Resource::Cpu, CPU_SECONDS_MAX, CPU_SECONDS_MAX);
    bound(Resource::Core, 0, 0);
    // If a cgroup runs out of memory, the kernel must end this process and not the host.
    platform::yield_to_others_when_out_of_memory();
    // Serving has priority. Failing to lower this process's priority is no reason not to compile.
    if std::env::var_os(NORMAL_PRIORITY).is_none() {
        let _ = rustix::process::nice(10);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::digest::Digest;

    /// Compiles a component with a script in place of `weft`.
    async fn compiled_by(script: &str) -> Result<(), CompileError> {
        let dir = tempfile::tempdir().unwrap();
        let executable = dir.path().join("weft");
        std::fs::write(&executable, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&executable, std::fs::Permissions::from_mode(0o700)).unwrap();
        let compiler = Compiler::new(executable, HostMetrics::default());
        let component = ComponentBytes {
            path: "x.wasm".into(),
            bytes: vec![0; 1 << 20],
            digest: Digest::of(b"x"),
        };
        compiler
            .compile(
                Profile::Fast,
                &component,
                Source::Deployed(None),
                &dir.path().join("out"),
            )
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn compile_is_stopped_only_close_to_a_memory_limit() {
        let stops = async |limit_mib: u64, used_mib: u64| {
            let roomy = MemoryBound {
                limit: u64::MAX,
                used: 0,
            };
            let tight = MemoryBound {
                limit: limit_mib << 20,
                used: used_mib << 20,
            };
            let short = until_memory_is_short(|| vec![roomy, tight]);
            tokio::time::timeout(MEMORY_INTERVAL * 10, short).await.ok()
        };
        assert_eq!(stops(240, 219).await, None);
        assert_eq!(stops(240, 221).await, Some(240 << 20));
        assert_eq!(stops(240, 300).await, Some(240 << 20));
        assert_eq!(stops(65_536, 64_000).await, None);
    }

    // With the clock paused, timers expire as soon as nothing else can run.
    #[tokio::test(start_paused = true)]
    async fn hanging_compile_process_is_killed_at_its_time_limit() {
        // Without this jump, the host would check its memory 36,000 times.
        let jump = async {
            tokio::time::sleep(2 * PROGRESS_INTERVAL).await;
            tokio::time::advance(WALL_TIME_MAX).await;
        };
        let (compiled, ()) = tokio::join!(compiled_by("exec sleep 1000000"), jump);
        let error = compiled.unwrap_err();
        assert!(
            error.to_string().contains("machine is probably overloaded"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn error_names_the_exit_status_and_output_of_the_compile_process() {
        let killed = compiled_by("kill -KILL $$").await.unwrap_err();
        assert!(killed.to_string().contains("signal: 9"), "{killed}");
        let starved = compiled_by("echo memory allocation of 9 bytes failed >&2; exit 134").await;
        let starved = starved.unwrap_err().to_string();
        assert!(
            starved.contains("134") && starved.contains("memory allocation"),
            "{starved}"
        );
        let failed = compiled_by("echo No space left on device >&2; exit 1").await;
        let failed = failed.unwrap_err().to_string();
        assert_eq!(failed, "the compile process failed: No space left on device");
        let refused = compiled_by("echo bad opcode >&2; exit 65").await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            "the compiler rejected the component: bad opcode"
        );
    }

    #[tokio::test]
    async fn output_of_the_compile_process_is_truncated() {
        let error = compiled_by("yes | head -c 1000000 >&2; exit 1")
            .await
            .unwrap_err();
        assert!(error.to_string().len() < 2 * STDERR_LEN_MAX as usize, "{error}");
    }

    mod slow {
        use super::*;

        #[cfg(target_os = "linux")]
        #[tokio::test]
        async fn compile_process_without_processor_time_is_started_again_at_normal_priority() {
            compiled_by(&format!("[ \"${NORMAL_PRIORITY}\" = 1 ] || exec sleep 1000"))
                .await
                .unwrap();
        }
    }
}
