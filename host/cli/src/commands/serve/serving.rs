//! The flags for serving that `weft up` and `weft host` have in common.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use weft_compose::units::{duration_text, size_text};
use weft_compose::{HostName, Limits};
use weft_control_plane::config::{Config, Deployment, Purpose};
use weft_control_plane::view::LatticeSettings;
use weft_engine::settings::Thresholds;
use weft_ingress::IngressLimits;
use weft_ingress::tls::CertificateFiles;
use weft_machine::Machine;
use weft_observability::LogFormat;
use weft_runtime::artifact::{BYTES_MAX, Residency};

use crate::args::{ProfileArg, address, bytes, duration};
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Serving {
    /// Address to serve apps on, over HTTP/1.1 and HTTP/2; port 0 selects a free port.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "127.0.0.1:8080",
        env = "WEFT_HTTP",
        value_parser = address,
        help_heading = "Network"
    )]
    http: SocketAddr,
    /// Address to serve apps on over HTTPS. Its certificates come from `weft https enable` or from --tls.
    #[arg(long, value_name = "ADDR", env = "WEFT_HTTPS", value_parser = address, help_heading = "Network")]
    https: Option<SocketAddr>,
    /// Certificate and private key for --https, as two PEM files. Repeat the flag to serve more host names. Changed
    /// files are reloaded without a restart.
    #[arg(long, value_name = "CERT:KEY", help_heading = "Network")]
    tls: Vec<CertificateFiles>,
    /// Redirect requests over HTTP to HTTPS. Behind a proxy, this needs --trusted-proxy.
    #[arg(long, help_heading = "Network")]
    redirect_http: bool,
    /// Network of proxies whose X-Forwarded-* headers are trusted; may be repeated.
    #[arg(long = "trusted-proxy", value_name = "CIDR", help_heading = "Network")]
    trusted_proxies: Vec<IpNet>,
    /// Also send the outgoing requests of actors through HTTPS_PROXY and HTTP_PROXY. Actors can then reach only the
    /// hosts that their `allow` list names.
    #[arg(long, help_heading = "Network")]
    proxy_guests: bool,
    /// Network of clients that may use the Weft-Revision header to choose a revision during a rollout; may be repeated.
    #[arg(long, value_name = "CIDR", help_heading = "Network")]
    preview_from: Vec<IpNet>,
    /// Target utilization of hosts, from which the recommended number of hosts (`weft get capacity`) is calculated.
    #[arg(
        long,
        value_name = "PERCENT",
        default_value = "70%",
        value_parser = crate::args::utilization,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    capacity_target: u8,
    /// Address to serve /metrics, /live and /ready on.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "127.0.0.1:0",
        env = "WEFT_MONITOR",
        value_parser = address,
        help_heading = "Network"
    )]
    monitor: SocketAddr,
    /// Address to serve the admin API on over TCP. The file admin.token in the data folder contains an access token. By
    /// default, the API is available only on a Unix socket.
    #[arg(long, value_name = "ADDR", value_parser = address, help_heading = "Network")]
    admin: Option<SocketAddr>,
    /// Certificate and private key for --admin, as two PEM files. The admin API then accepts only TLS. Changed files are
    /// reloaded without a restart.
    #[arg(long, value_name = "CERT:KEY", help_heading = "Network")]
    admin_tls: Option<CertificateFiles>,
    /// Serve --admin beyond loopback without --admin-tls. Anybody on the network can then read the access tokens.
    #[arg(long, help_heading = "Network", hide_short_help = true)]
    allow_admin_without_tls: bool,
    /// Accept deploys whose `jwks` is on another machine without TLS. Anybody on the network can then forge tokens.
    #[arg(long, help_heading = "Network", hide_short_help = true)]
    allow_jwks_without_tls: bool,
    /// Folder in which the host stores its state, its components and the data of embedded stores.
    #[arg(long, value_name = "DIR", default_value = ".weft", env = "WEFT_DATA")]
    data: PathBuf,
    /// Memory profile of the Wasm engine.
    #[arg(
        long,
        value_enum,
        default_value_t = ProfileArg::Fast,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    profile: ProfileArg,
    /// Maximum number of instances (the sandboxes in which calls run) on this host. Defaults to as many as the kernel
    /// allows.
    #[arg(long, value_name = "N", help_heading = "Tuning", hide_short_help = true)]
    instances: Option<u32>,
    /// Create a new instance for each call, instead of resetting a used instance to its initial state.
    #[arg(long, help_heading = "Tuning", hide_short_help = true)]
    no_instance_restore: bool,
    /// Maximum memory that a call can change if its instance is to be restored.
    #[arg(long, value_name = "SIZE", default_value = size_text(Thresholds::DEFAULT.changed_len_max), value_parser = bytes, help_heading = "Tuning", hide_short_help = true)]
    restore_changed: u64,
    /// Maximum size by which a call can grow its memory if its instance is to be restored. By default, the reserve for that starts
    /// at 1MiB to 4MiB, and becomes 8MiB in an instance that needs it. Components are compiled again after a change.
    #[arg(long, value_name = "SIZE", value_parser = bytes, help_heading = "Tuning", hide_short_help = true)]
    restore_growth: Option<u64>,
    /// Compare the whole memory of each restored instance with the memory of a new instance. This is slow, and meant for tests.
    #[arg(long, help_heading = "Tuning", hide_short_help = true)]
    verify_restore: bool,
    /// Maximum memory of an instance that is reused because of `limits.reuse`.
    #[arg(long, value_name = "SIZE", default_value = size_text(Thresholds::DEFAULT.reused_len_max), value_parser = bytes, help_heading = "Tuning", hide_short_help = true)]
    reuse_memory: u64,
    /// Idle time after which a component is unloaded from memory. Its next call loads it again.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = duration_text(Residency::IDLE),
        value_parser = duration,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    unload_after: Duration,
    /// Maximum number of loaded components; by default 1024, or fewer if the limit on open files is low.
    #[arg(long, value_name = "N", help_heading = "Tuning", hide_short_help = true)]
    loaded_components: Option<usize>,
    /// Maximum disk space for components that no app uses.
    #[arg(
        long,
        value_name = "SIZE",
        default_value = size_text(BYTES_MAX),
        value_parser = bytes,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    artifact_bytes: u64,
    /// File of root keys, which decrypt secrets. Defaults to root.key in the data folder, which a standalone host
    /// creates. All hosts of a lattice need the same file.
    #[arg(
        long,
        value_name = "FILE",
        env = "WEFT_ROOT_KEY_FILE",
        help_heading = "Secrets"
    )]
    root_key: Option<PathBuf>,
    /// Folder of files that manifests may use as secrets, with the syntax file:NAME.
    #[arg(long, value_name = "DIR", env = "WEFT_SECRET_FILES", help_heading = "Secrets")]
    secret_files: Option<PathBuf>,
    /// Time limit for receiving the headers of a request, measured from its first byte.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = duration_text(IngressLimits::default().head_timeout),
        value_parser = duration,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    head_timeout: Duration,
    /// Time after which an idle connection is closed. Must be longer than the idle timeout of any load balancer in
    /// front of the host.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = duration_text(IngressLimits::default().idle_timeout),
        value_parser = duration,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    idle_timeout: Duration,
    /// Minimum upload rate, in bytes per second, for a request body with a Content-Length. Slower requests are aborted.
    /// 0 disables the limit.
    #[arg(
        long,
        value_name = "SIZE",
        default_value = IngressLimits::default().body_rate_min.to_string(),
        value_parser = bytes,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    body_rate: u64,
    /// Maximum time that an HTTP/1.1 client may pause while it sends a request body.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = duration_text(IngressLimits::default().body_pause),
        value_parser = duration,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    body_pause: Duration,
    /// Maximum number of open connections. Further connections receive a 503 response.
    #[arg(
        long,
        value_name = "N",
        default_value_t = IngressLimits::default().connections,
        help_heading = "Tuning",
        hide_short_help = true
    )]
    connections: u32,
    /// Time for which the host keeps accepting requests after SIGTERM, while /ready returns 503. Behind a load
    /// balancer, set this to the time that its health checks need to detect the shutdown, such as 15s.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "0s",
        env = "WEFT_SHUTDOWN_DELAY",
        value_parser = duration,
        help_heading = "Shutdown"
    )]
    shutdown_delay: Duration,
    /// Time limit for running requests to finish after --shutdown-delay.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "30s",
        value_parser = duration,
        help_heading = "Shutdown"
    )]
    drain_timeout: Duration,
    /// Format of log lines on stderr. Defaults to the value of --output.
    #[arg(long, value_enum, env = "WEFT_LOG_FORMAT")]
    log_format: Option<Output>,
}

impl Serving {
    /// The machine that has joined a lattice in the data folder, if there is one.
    pub(crate) fn machine(&self) -> Result<Option<Arc<Machine>>, weft_machine::Error> {
        let root_key = self
            .root_key
            .clone()
            .unwrap_or_else(|| weft_folder::root_key(&self.data));
        Machine::open(&self.data, root_key)
    }

    /// Returns the format of log lines: `--log-format` if it is set, and otherwise `output`.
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
            admin_tls: self.admin_tls,
            allows_admin_without_tls: self.allow_admin_without_tls,
            allows_jwks_without_tls: self.allow_jwks_without_tls,
            allows_nats_without_login: false,
            redirect_http: self.redirect_http,
            trusted_proxies: self.trusted_proxies,
            proxy_guests: self.proxy_guests,
            preview_from: self.preview_from,
            capacity_target: self.capacity_target,
            ingress,
            purpose: Purpose::Service,
            profile: self.profile.into(),
            instances: self.instances,
            restore: !self.no_instance_restore,
            thresholds: Thresholds {
                changed_len_max: self.restore_changed,
                reserve_len: self.restore_growth,
                reused_len_max: self.reuse_memory,
                verifies: self.verify_restore,
            },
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
