//! The flags for serving that `weft up` and `weft host` have in common.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use weft_compose::units::{duration_text, size_text};
use weft_compose::{HostName, Limits};
use weft_host::config::{Config, Deployment, Purpose};
use weft_host::ingress::IngressLimits;
use weft_host::ingress::tls::CertificateFiles;
use weft_host::mesh::LatticeSettings;
use weft_observability::LogFormat;
use weft_runtime::artifact::{BYTES_MAX, Residency};

use crate::args::{ProfileArg, address, bytes, duration};
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Serving {
    /// Address for HTTP/1.1 and HTTP/2; port 0 selects a free one.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "127.0.0.1:8080",
        env = "WEFT_HTTP",
        value_parser = address
    )]
    http: SocketAddr,
    /// Address for HTTP over TLS.
    #[arg(long, value_name = "ADDR", env = "WEFT_HTTPS", value_parser = address)]
    https: Option<SocketAddr>,
    /// Certificate and key for --https, two PEM files; may be repeated for more names. Changed files are loaded without
    /// a restart.
    #[arg(long, value_name = "CERT:KEY")]
    tls: Vec<CertificateFiles>,
    /// Network of proxies whose X-Forwarded-* headers are trusted; may be repeated.
    #[arg(long = "trusted-proxy", value_name = "CIDR")]
    trusted_proxies: Vec<IpNet>,
    /// Send the requests of actors through HTTPS_PROXY and HTTP_PROXY too; they then reach only hosts that `allow` names.
    #[arg(long)]
    proxy_guests: bool,
    /// Network of clients that may choose the revision of a rollout by the header Weft-Revision; may be repeated.
    #[arg(long, value_name = "CIDR")]
    preview_from: Vec<IpNet>,
    /// Utilization of hosts for which the number of wanted hosts is reported.
    #[arg(long, value_name = "PERCENT", default_value = "70%", value_parser = crate::args::utilization)]
    capacity_target: u8,
    /// Address for /metrics, /live and /ready.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "127.0.0.1:0",
        env = "WEFT_MONITOR",
        value_parser = address
    )]
    monitor: SocketAddr,
    /// Address for the admin API over TCP, with the token in the data folder's admin.token. By default only a unix
    /// socket serves it.
    #[arg(long, value_name = "ADDR", value_parser = address)]
    admin: Option<SocketAddr>,
    /// Data folder of the host.
    #[arg(long, value_name = "DIR", default_value = ".weft", env = "WEFT_DATA")]
    data: PathBuf,
    /// Engine profile.
    #[arg(long, value_enum, default_value_t = ProfileArg::Fast)]
    profile: ProfileArg,
    /// Maximum number of live instances; by default as many as the kernel allows.
    #[arg(long, value_name = "N")]
    instances: Option<u32>,
    /// Create a new instance for each invocation, instead of restoring used ones.
    #[arg(long)]
    no_instance_restore: bool,
    /// Time without a call after which a component is unloaded until its next call.
    #[arg(long, value_name = "DURATION", default_value = duration_text(Residency::IDLE), value_parser = duration)]
    unload_after: Duration,
    /// Maximum number of loaded components; by default 1024, or fewer if the limit on open files is low.
    #[arg(long, value_name = "N")]
    loaded_components: Option<usize>,
    /// Maximum disk space for components that no app uses.
    #[arg(long, value_name = "SIZE", default_value = size_text(BYTES_MAX), value_parser = bytes)]
    artifact_bytes: u64,
    /// File of root keys, which decrypt secrets; by default root.key in the data folder, which a single host creates.
    /// All hosts of a lattice need the same file.
    #[arg(long, value_name = "FILE", env = "WEFT_ROOT_KEY_FILE")]
    root_key: Option<PathBuf>,
    /// Folder of files that manifests may use as secrets, by file:NAME.
    #[arg(long, value_name = "DIR", env = "WEFT_SECRET_FILES")]
    secret_files: Option<PathBuf>,
    /// Time limit for receiving a request's head, from its first byte.
    #[arg(long, value_name = "DURATION", default_value = duration_text(IngressLimits::default().head_timeout), value_parser = duration)]
    head_timeout: Duration,
    /// Time after which a connection without a request is closed. Must be longer than that of a load balancer in front.
    #[arg(long, value_name = "DURATION", default_value = duration_text(IngressLimits::default().idle_timeout), value_parser = duration)]
    idle_timeout: Duration,
    /// Minimum rate of a request's body with a Content-Length, while its client sends, in bytes per second. Slower
    /// requests are cut off; 0 for no limit.
    #[arg(long, value_name = "SIZE", default_value = IngressLimits::default().body_rate_min.to_string(), value_parser = bytes)]
    body_rate: u64,
    /// Maximum pause in a request's body, over HTTP/1.1.
    #[arg(long, value_name = "DURATION", default_value = duration_text(IngressLimits::default().body_pause), value_parser = duration)]
    body_pause: Duration,
    /// Maximum number of open connections; further ones get 503.
    #[arg(long, value_name = "N", default_value_t = IngressLimits::default().connections)]
    connections: u32,
    /// Time for which the host still accepts requests after SIGTERM, while /ready returns 503. Behind a load balancer,
    /// set the time that its health checks need to notice, such as 15s.
    #[arg(long, value_name = "DURATION", default_value = "0s", env = "WEFT_SHUTDOWN_DELAY", value_parser = duration)]
    shutdown_delay: Duration,
    /// Time limit for running requests to finish after --shutdown-delay.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    drain_timeout: Duration,
    /// Format of log lines on stderr; by default that of --output.
    #[arg(long, value_enum, env = "WEFT_LOG_FORMAT")]
    log_format: Option<Output>,
}

impl Serving {
    /// The format of log lines: that of `--log-format`, or else `output`.
    pub(crate) fn log_format(&self, output: Output) -> LogFormat {
        match self.log_format.unwrap_or(output) {
            Output::Text => LogFormat::Text,
            Output::Json => LogFormat::Json,
        }
    }

    /// The configuration of a host with these flags.
    pub(crate) fn into_config(
        self,
        deployments: Vec<Deployment>,
        limits: Limits,
        lattice: Option<LatticeSettings>,
        name: Option<HostName>,
    ) -> Config {
        let ingress = IngressLimits {
            connections: self.connections,
            head_timeout: self.head_timeout,
            idle_timeout: self.idle_timeout,
            body_rate_min: self.body_rate,
            body_pause: self.body_pause,
            ..IngressLimits::default()
        };
        Config {
            deployments,
            limits,
            data: self.data,
            http: self.http,
            https: self.https,
            tls: self.tls,
            monitor: self.monitor,
            admin: self.admin,
            trusted_proxies: self.trusted_proxies,
            proxy_guests: self.proxy_guests,
            preview_from: self.preview_from,
            capacity_target: self.capacity_target,
            ingress,
            purpose: Purpose::Service,
            profile: self.profile.into(),
            instances: self.instances,
            restore: !self.no_instance_restore,
            unload_after: self.unload_after,
            components_loaded: self.loaded_components,
            artifact_bytes: self.artifact_bytes,
            root_key: self.root_key,
            secret_files: self.secret_files,
            shutdown_delay: self.shutdown_delay,
            drain_timeout: self.drain_timeout,
            lattice,
            commands: None,
            name,
        }
    }
}
