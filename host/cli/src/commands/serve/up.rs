//! `weft up`: runs a host in this process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use futures::future::OptionFuture;
use serde_json::json;
use weft_compose::limits::REUSE;
use weft_compose::units::{duration_text, size_text};
use weft_compose::{AllowPattern, Limits};
use weft_control_plane::config::{Config, Deployment, Purpose};
use weft_control_plane::deploy::BY_COMPONENT;
use weft_engine::component::inspect::{HANDLER, INCOMING_HANDLER};
use weft_engine::engine;
use weft_engine::system::raise_open_files;
use weft_folder::DataDir;
use weft_host::host::Host;
use weft_host::logs::LogBuffer;
use weft_host::status::HostStatus;
use weft_ingress::panics;
use weft_machine::Machine;
use weft_observability::{LogFormat, Telemetry, TelemetryConfig};
use weft_project::app::files;
use weft_project::app::manifest_text::ManifestText;
use weft_runtime::reclaim;
use weft_util::Signals;

use super::serving::Serving;
use crate::args::{allow, bytes, duration};
use crate::failure::{Exit, Failure, host_failure, member_failure};
use crate::output::{Output, print, print_verbatim};

/// The maximum number of threads for blocking work, such as reading files and flushing telemetry.
const BLOCKING_THREADS_MAX: usize = 32;
/// Stands for the signal of a host that stops because its machine is evicted.
const EVICTION: &str = "eviction";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft up hello.wasm\n  weft up app.yaml\n  weft up hello.wasm --print-manifest > app.yaml\n  weft up hello.wasm --http 0.0.0.0:80 --https 0.0.0.0:443 --tls cert.pem:key.pem\n  weft up a.wasm b.wasm --http 127.0.0.1:0 --output json\n\n\
        A single component is served at /. With several components, each is served at /NAME. The limit\n\
        flags of this command apply only to components, because manifests declare their own limits. The\n\
        key-value and SQL data of components is stored in the data folder.\n\n\
        When the host is ready, it prints one line with its addresses to stdout. On SIGTERM or Ctrl-C,\n\
        running requests finish and the host exits with code 0. A second signal stops it immediately.\n\n\
        Environment: WEFT_LOG filters the log. OTEL_EXPORTER_OTLP_ENDPOINT and the other standard\n\
        OpenTelemetry variables configure the export of traces and metrics."
)]
pub(crate) struct Up {
    /// Manifests (.yaml) and components (WASI 0.2 or 0.3) to serve; by default the apps that are already deployed.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Server that the components may send HTTP requests to, such as api.example.com or http://127.0.0.1:9000; may be
    /// repeated. Does not apply to manifests, which declare their own `allow` lists.
    #[arg(long, value_name = "HOST", value_parser = allow)]
    allow_http: Vec<AllowPattern>,
    /// Print a manifest for the components, and exit.
    #[arg(long)]
    print_manifest: bool,
    /// Maximum number of concurrent invocations (calls) of each actor.
    #[arg(long, value_name = "N", default_value_t = Limits::default().concurrency, hide_short_help = true)]
    concurrency: u32,
    /// Maximum number of queued invocations of each actor. Further requests receive a 503 response.
    #[arg(long, value_name = "N", default_value_t = Limits::default().queue_len, hide_short_help = true)]
    queue: u32,
    /// Maximum time that an invocation waits in the queue.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Limits::default().queue_wait), value_parser = duration, hide_short_help = true)]
    queue_wait: Duration,
    /// Time limit from the arrival of a request, or of the last piece of its body, until the response headers are sent.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Limits::default().timeout), value_parser = duration)]
    timeout: Duration,
    /// Time limit for an upload, and for sending the response body after the headers.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Limits::default().stream_timeout), value_parser = duration, hide_short_help = true)]
    stream_timeout: Duration,
    /// Maximum processor time of an invocation, or between two pieces of its bodies.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Limits::default().cpu_time), value_parser = duration, hide_short_help = true)]
    cpu_time: Duration,
    /// Maximum memory of an invocation.
    #[arg(long, value_name = "SIZE", default_value = size_text(Limits::default().memory_bytes), value_parser = bytes)]
    memory: u64,
    /// Number of invocations that one instance serves in sequence. With more than 1, an invocation can see data that
    /// earlier invocations left in memory.
    #[arg(long, value_name = "N", default_value_t = Limits::default().reuse, value_parser = RangedU64ValueParser::<u32>::new().range(REUSE), hide_short_help = true)]
    reuse: u32,
    /// Time after which an idle instance that is kept for reuse is dropped.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Limits::default().reuse_idle), value_parser = duration, hide_short_help = true)]
    reuse_idle: Duration,
    /// Do not tell an invocation that its client has left, and do not end its stream 3 s later.
    #[arg(long, hide_short_help = true)]
    ignore_client_abort: bool,
    /// Maximum size of a request's body.
    #[arg(long, value_name = "SIZE", default_value = size_text(Limits::default().request_body_bytes), value_parser = bytes, hide_short_help = true)]
    max_body: u64,
    /// Set by `weft dev` and `weft test`, which run the host as their child.
    #[arg(long, hide = true, value_parser = ["development", "test"])]
    purpose: Option<String>,
    #[command(flatten)]
    serving: Serving,
}

impl Up {
    fn component_limits(&self) -> Limits {
        Limits {
            concurrency: self.concurrency,
            queue_len: self.queue,
            queue_wait: self.queue_wait,
            timeout: self.timeout,
            stream_timeout: self.stream_timeout,
            cpu_time: self.cpu_time,
            memory_bytes: self.memory,
            request_body_bytes: self.max_body,
            reuse: self.reuse,
            reuse_idle: self.reuse_idle,
            ignore_client_abort: self.ignore_client_abort.then_some(true),
            ..Limits::default()
        }
    }
}

pub(crate) fn run(up: Up, output: Output) -> Result<(), Failure> {
    if !matches!(up.serving.machine(), Ok(None)) {
        let text = "this data folder belongs to a member of a lattice: choose another folder with --data";
        return Err(Failure::text(Exit::Usage, text));
    }

    let limits = up.component_limits();
    let deployments = files::read(&up.files, &limits, &up.allow_http)?;
    if up.print_manifest {
        return print_manifest(deployments);
    }

    let is_bare =
        |deployment: &Deployment| deployment.by == BY_COMPONENT && deployment.manifest.triggers.is_empty();
    if !deployments.is_empty() && deployments.iter().all(is_bare) {
        // Report any other errors in the components first.
        for deployment in &deployments {
            for component in deployment.files.values() {
                component.validate().and_then(|()| component.check_imports())?;
            }
            files::check(
                deployment,
                &ManifestText::generated(deployment.manifest.to_yaml()),
            )?;
        }

        let files: Vec<_> = up.files.iter().map(|file| file.display().to_string()).collect();
        let text = format!(
            "{} exports no {INCOMING_HANDLER}@0.2 or {HANDLER}@0.3, so there is nothing to serve: pass a component \
             that handles HTTP. Use `weft deploy` for a component that other actors call, and `weft run` for a \
             command-line program",
            files.join(", ")
        );
        return Err(Failure::text(Exit::Input, text));
    }

    let log_format = up.serving.log_format(output);
    let mut config = up.serving.into_config(deployments, limits, None, None);
    set_purpose(&mut config, up.purpose.as_deref())?;
    run_host(config, None, output, log_format)
}

/// Applies the flag `--purpose`, by which `weft dev` and `weft test` run a host as their child.
pub(super) fn set_purpose(config: &mut Config, purpose: Option<&str>) -> Result<(), Failure> {
    config.purpose = match purpose {
        None => return Ok(()),
        Some("test") => Purpose::Test,
        Some(_) => Purpose::Development,
    };
    // Exit with the parent, because a parent that is killed can't stop this host.
    weft_os::platform::stop_with_parent().map_err(|error| Failure::new(Exit::Environment, &error))
}

/// Runs a host until it gets a stop signal.
pub(crate) fn run_host(
    config: Config,
    machine: Option<Arc<Machine>>,
    output: Output,
    log_format: LogFormat,
) -> Result<(), Failure> {
    config
        .check()
        .map_err(|error| Failure::new(Exit::Usage, &error))?;
    runtime()?.block_on(serve(config, machine, output, log_format))
}

/// The runtime of a host.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    raise_open_files();
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("weft")
        .on_thread_start(engine::on_thread_start)
        .on_thread_park(reclaim::on_thread_park)
        .build()
        .map_err(|error| Failure::new(Exit::Environment, &error))
}

async fn serve(
    config: Config,
    machine: Option<Arc<Machine>>,
    output: Output,
    log_format: LogFormat,
) -> Result<(), Failure> {
    let mut signals = Signals::new().map_err(|error| Failure::new(Exit::Failed, &error))?;
    let data = DataDir::open_as(&config.data, config.name.as_ref())?;
    data.note_use(config.purpose == Purpose::Development)
        .map_err(Failure::io("change", &config.data))?;

    let lattice = config.lattice.as_ref();
    let labels = lattice
        .map(|settings| settings.labels.clone())
        .unwrap_or_default();
    let lattice = lattice.map_or_else(|| "default".to_owned(), |settings| settings.lattice.clone());
    let logs = LogBuffer::default();
    let telemetry = Telemetry::init(TelemetryConfig {
        log_filter: "",
        service_version: env!("CARGO_PKG_VERSION"),
        host_id: data.host_id().to_owned(),
        lattice,
        labels,
        log_format,
        extra_layer: Some(Box::new(logs.layer())),
    })
    .map_err(|error| Failure::new(Exit::Usage, &error))?;
    if config.purpose != Purpose::Service {
        telemetry.tracer().describe_all();
    }
    panics::watch(telemetry.metrics().clone());

    let started = async {
        if let Some(machine) = &machine {
            machine.start().await.map_err(member_failure)?;
        }
        Host::start(config, data, &telemetry, logs, machine.clone())
            .await
            .map_err(host_failure)
    };
    let host = tokio::select! {
        host = started => host?,
        signal = signals.next() => {
            telemetry.shutdown().await;
            return Err(Failure::text(Exit::Failed, format!("stopped by {signal} before the host was ready")));
        }
    };
    print(&ready_line(host.status(), output))?;

    let signal = tokio::select! {
        signal = signals.next() => Some(signal),
        Some(()) = OptionFuture::from(machine.as_deref().map(Machine::evicted)) => Some(EVICTION),
        () = panics::fatal() => None,
        // Exit without draining, because a drain would keep accepting writes to stores that the duplicate process also
        // serves.
        duplicate = host.duplicate_found() => return Err(Failure::new(Exit::Environment, &duplicate)),
    };

    tracing::info!(target: "weft_host", signal, "draining");
    telemetry.metrics().keep_actors();

    let stopped = async {
        let finished = host.drain().await;
        if let Some(machine) = &machine {
            machine.stop().await;
        }
        finished
    };
    let second_signal = async {
        if signal == Some(EVICTION) {
            signals.next().await;
        }
        signals.next().await
    };
    let finished = tokio::select! {
        finished = stopped => finished,
        signal = second_signal => {
            return Err(Failure::text(Exit::Failed, format!("quit by a second signal ({signal}) while draining")));
        }
    };

    tracing::info!(target: "weft_host", finished, "stopped");
    telemetry.shutdown().await;

    match signal {
        Some(EVICTION) => Err(member_failure(weft_machine::Error::Evicted)),
        Some(_) => Ok(()),
        None => Err(Failure::text(
            Exit::Failed,
            "stopped because an essential task of the host panicked: the log has the details",
        )),
    }
}

fn print_manifest(deployments: Vec<Deployment>) -> Result<(), Failure> {
    let deployment = files::printed(deployments)?;
    let text = deployment.manifest.to_yaml();
    // Only a manifest that can be deployed is printed.
    files::check(&deployment, &ManifestText::generated(text.clone())).map_err(|failure| {
        let text = format!(
            "{}\nno manifest is printed, because a host would reject it: also pass the components that export the \
             missing interfaces",
            failure.message
        );
        Failure::text(failure.exit, text)
    })?;
    print_verbatim(text.trim_end())
}

fn ready_line(status: &HostStatus, output: Output) -> String {
    match output {
        Output::Json => {
            let mut line = json!(status.describe());
            line["ready"] = json!(true);
            line["profile"] = json!(status.engine().report().profile);
            line.to_string()
        }
        Output::Text => {
            let https = status
                .https
                .map(|address| format!(" https://{address}"))
                .unwrap_or_default();
            let engine = status.engine();
            let report = engine.report();
            let slots = report
                .slots
                .map_or("no pool".to_owned(), |slots| format!("{slots} instances"));
            let reset = if report.pagemap_scan {
                ""
            } else {
                ", slow resets: see `weft doctor`"
            };

            format!(
                "ready http://{}{https} monitor http://{} profile {} ({slots}{reset})",
                status.http,
                status.monitor,
                report.profile.as_str()
            )
        }
    }
}
