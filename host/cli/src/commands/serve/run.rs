//! `weft run`: runs a command component on a temporary host until it exits, with the standard streams of this process.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args as _, FromArgMatches as _};
use weft_compose::mount::{Mount, key_of_files};
use weft_compose::units::size_text;
use weft_compose::{ActorName, AllowPattern, Limits};
use weft_control_plane::config::{Config, Deployment};
use weft_engine::component::description::Description;
use weft_folder::DataDir;
use weft_host::host::Host;
use weft_host::logs::LogBuffer;
use weft_observability::{LogFormat, Telemetry, TelemetryConfig};
use weft_project::app::source::RegistrySettings;
use weft_project::app::{files, packing};
use weft_runtime::bindings::context::inherit_stdio;
use weft_runtime::call::command::{FUNCTION, INTERFACE};
use weft_util::Signals;

use super::serving::Serving;
use super::up;
use crate::args::{allow, bytes, duration};
use crate::failure::{Exit, Failure, host_failure};

/// The size of the instance pool. It is small so that it is quick to reserve, because the command needs only one
/// instance.
const INSTANCES: u32 = 16;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft run report.wasm -- --month 3\n  weft run fetch.wasm --allow api.example.com --env LANG=en --files data\n\n\
        The component must export wasi:cli/run. It uses the stdin, stdout and stderr of this command, and\n\
        determines the exit code. To run it on deployed hosts instead, declare a schedule with `call:\n\
        wasi:cli/run.run` in a manifest."
)]
pub(crate) struct Run {
    /// Component to run: a file, or oci://REGISTRY/REPOSITORY:TAG.
    file: PathBuf,
    /// Arguments for the component.
    args: Vec<String>,
    /// Environment variable for the component. Without a value, it is copied from the current environment. May be
    /// repeated.
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = variable)]
    env: Vec<(String, String)>,
    /// File, folder or glob pattern that the component can read; may be repeated.
    #[arg(long, value_name = "SOURCE[:/PATH]")]
    files: Vec<Mount>,
    /// Network destination that the component may connect to, such as api.example.com or tcp://127.0.0.1:9000; may be
    /// repeated.
    #[arg(long, value_name = "HOST", value_parser = allow)]
    allow: Vec<AllowPattern>,
    /// Maximum time that the component may run.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    timeout: Duration,
    /// Maximum memory that the component may use.
    #[arg(long, value_name = "SIZE", default_value = size_text(Limits::default().memory_bytes), value_parser = bytes)]
    memory: u64,
    /// Folder for the component's key-value and SQL data. Defaults to a temporary folder.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

fn variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, value.to_owned()),
        None => (text, std::env::var(text).map_err(|error| error.to_string())?),
    };
    Ok((name.to_owned(), value.replace("${", "$${")))
}

pub(crate) fn run(run: Run) -> Result<ExitCode, Failure> {
    let scratch = tempfile::tempdir().map_err(|error| Failure::new(Exit::Environment, &error))?;
    let data = run.data.clone().unwrap_or_else(|| scratch.path().join("data"));
    let limits = Limits {
        timeout: run.timeout,
        cpu_time: run.timeout,
        memory_bytes: run.memory,
        ..Limits::default()
    };
    let (deployment, actor) = deployment(run, &limits)?;

    let config = Config {
        data,
        instances: Some(INSTANCES),
        restore: true,
        thresholds: weft_engine::settings::Thresholds::DEFAULT,
        ..default_serving()?.into_config(vec![deployment], limits, None, None)
    };

    inherit_stdio();
    up::runtime()?.block_on(on_host(config, &actor))
}

/// The defaults of `weft up` with free ports, whatever the environment says. Only the declarations of the flags know these defaults.
fn default_serving() -> Result<Serving, Failure> {
    let flags = Serving::augment_args(clap::Command::new("weft")).mut_args(|flag| flag.env(None));
    let flags = flags.get_matches_from(["weft", "--http=127.0.0.1:0", "--monitor=127.0.0.1:0"]);
    Serving::from_arg_matches(&flags).map_err(|error| Failure::new(Exit::Usage, &error))
}

fn deployment(run: Run, limits: &Limits) -> Result<(Deployment, ActorName), Failure> {
    let registries = RegistrySettings::from_env().registries(run.file.to_str())?;
    let mut deployment = files::component(&run.file, true, limits, &run.allow, &registries)?;
    deployment.manifest.triggers.clear();
    let mut descriptions = deployment.files.values().filter_map(Description::read);
    let is_command = descriptions.all(|component| component.export(INTERFACE, FUNCTION).is_some());
    let Some((name, actor)) = deployment
        .manifest
        .actors
        .iter_mut()
        .next()
        .filter(|_| is_command)
    else {
        let text = format!(
            "{} exports no {INTERFACE}, so it is not a command; `weft up` serves HTTP handlers",
            run.file.display()
        );
        return Err(Failure::text(Exit::Input, text));
    };
    (actor.args, actor.env) = (run.args, run.env.into_iter().collect());
    actor.files = run.files.into_iter().map(Into::into).collect();
    if !actor.files.is_empty() {
        let packed = packing::pack(Path::new(""), &actor.files, &registries)
            .map_err(|error| Failure::text(Exit::Input, error.reason))?;
        deployment.files.insert(key_of_files(name), packed);
    }
    let actor = actor.name.value.clone();
    Ok((deployment, actor))
}

async fn on_host(config: Config, actor: &ActorName) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new().map_err(|error| Failure::new(Exit::Failed, &error))?;
    let data = DataDir::open_as(&config.data, None)?;
    let telemetry = Telemetry::init(TelemetryConfig {
        service_version: env!("CARGO_PKG_VERSION"),
        host_id: data.host_id().to_owned(),
        lattice: "default".to_owned(),
        labels: Default::default(),
        log_format: LogFormat::Text,
        log_filter: "warn,guest=info",
        extra_layer: None,
    })
    .map_err(|error| Failure::new(Exit::Usage, &error))?;
    let ran = async {
        let host = Host::start(config, data, &telemetry, LogBuffer::default(), None)
            .await
            .map_err(host_failure)?;
        let code = host.run_command(actor).await;
        telemetry.metrics().keep_actors();
        host.drain().await;
        code.map_err(|error| Failure::text(Exit::Failed, error.to_string()))
    };
    let code = tokio::select! {
        code = ran => code,
        signal = signals.next() => Err(Failure::text(Exit::Failed, format!("stopped by {signal}"))),
    };
    telemetry.shutdown().await;
    Ok(u8::try_from(code?).map_or(ExitCode::FAILURE, ExitCode::from))
}
