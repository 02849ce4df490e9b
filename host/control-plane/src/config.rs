//! The configuration of a host.
//!
//! This module defines the settings that `weft up` reads from flags and the environment, and the checks that involve
//! several settings. All errors are reported at once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use weft_compose::{HostName, Limits, Manifest};
use weft_engine::component::ComponentBytes;
use weft_engine::engine::Profile;
use weft_ingress::IngressLimits;
use weft_ingress::tls::CertificateFiles;

use crate::view::LatticeSettings;

/// The schema migrations of an app in their order, by provider.
pub type SchemaFiles = BTreeMap<String, Vec<weft_api::SchemaFile>>;

/// An app to be deployed.
#[derive(Debug)]
pub struct Deployment {
    /// The manifest.
    pub manifest: Manifest,
    /// Its components, by actor.
    pub files: BTreeMap<String, ComponentBytes>,
    /// Its schema migrations.
    pub migrations: SchemaFiles,
    /// The sender that the records name as the app's deployer.
    pub by: &'static str,
}

/// The purpose of a host. It determines how compiled code is cached, and which stand-ins for servers a deploy accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Components are compiled as a whole, and the code is shared with the user's other hosts.
    Service,
    /// Compiled components are shared with the user's other hosts, and so are individual compiled functions.
    Test,
    /// Each component is soon replaced by the next build: few are retained, and only their functions are shared.
    Development,
}

/// All settings of a host.
#[derive(Debug)]
pub struct Config {
    /// Apps to deploy at the start.
    pub deployments: Vec<Deployment>,
    /// Limits of components that were given without a manifest.
    pub limits: Limits,
    /// The data folder.
    pub data: PathBuf,
    /// The address of HTTP.
    pub http: SocketAddr,
    /// The address of HTTP over TLS.
    pub https: Option<SocketAddr>,
    /// The certificates for TLS.
    pub tls: Vec<CertificateFiles>,
    /// The address of `/metrics`, `/live` and `/ready`.
    pub monitor: SocketAddr,
    /// The TCP address of the admin API, besides the socket in the data folder.
    pub admin: Option<SocketAddr>,
    /// The certificate of that address. Without it, the API is served without TLS.
    pub admin_tls: Option<CertificateFiles>,
    /// Whether that address may be beyond loopback without a certificate.
    pub allows_admin_without_tls: bool,
    /// Whether a route may fetch its keys from another machine without TLS.
    pub allows_jwks_without_tls: bool,
    /// Whether the host joins through a NATS server that accepts clients from the network without a login.
    pub allows_nats_without_login: bool,
    /// Whether requests over HTTP are redirected to HTTPS.
    pub redirect_http: bool,
    /// Networks whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether outgoing requests of guests also use the HTTP proxies that are configured for this process.
    pub proxy_guests: bool,
    /// Networks whose clients may name the revision that they get during a rollout.
    pub preview_from: Vec<IpNet>,
    /// The utilization that capacity is planned for, in percent.
    pub capacity_target: u8,
    /// Limits on clients.
    pub ingress: IngressLimits,
    /// The purpose of the host.
    pub purpose: Purpose,
    /// The engine's profile.
    pub profile: Profile,
    /// Maximum number of live instances. It applies only if it is below the number that the kernel allows.
    pub instances: Option<u32>,
    /// Whether used instances are restored where that is possible, instead of creating new ones.
    pub restore: bool,
    /// Decides which used instances are restored or reused.
    pub thresholds: weft_engine::settings::Thresholds,
    /// A component that was not called for this long is unloaded until its next call.
    pub unload_after: Duration,
    /// Maximum number of loaded components. It applies only if it is below the number that the kernel allows.
    pub components_loaded: Option<usize>,
    /// Maximum total size in bytes of stored components that no record refers to.
    pub artifact_bytes: u64,
    /// The file of root keys, if it is not the one in the data folder.
    pub root_key: Option<PathBuf>,
    /// The folder of the files that `file:` names as secrets.
    pub secret_files: Option<PathBuf>,
    /// How long requests are accepted after SIGTERM, while `/ready` returns 503.
    pub shutdown_delay: Duration,
    /// How long running requests may continue after `shutdown_delay`.
    pub drain_timeout: Duration,
    /// The lattice to join, if any.
    pub lattice: Option<LatticeSettings>,
    /// The folder of programs that manifests may start on this host; without it, they can't start any.
    pub commands: Option<PathBuf>,
    /// The host's name in the lattice. The default is the name stored in the data folder.
    pub name: Option<HostName>,
}

/// All errors in a configuration, one sentence each.
#[derive(Debug, thiserror::Error)]
#[error(
    "the configuration has {} error(s):\n{}",
    .0.len(),
    .0.iter().map(|fault| format!("  - {fault}")).collect::<Vec<_>>().join("\n")
)]
pub struct ConfigError(pub Vec<String>);

impl Config {
    /// Validates the settings, including combinations of flags.
    ///
    /// # Errors
    /// Returns all errors at once.
    pub fn check(&self) -> Result<(), ConfigError> {
        let mut faults = Vec::new();
        let mut fault = |wrong: bool, text: String| {
            if wrong {
                faults.push(text);
            }
        };

        fault(
            self.https.is_none() && !self.tls.is_empty(),
            "--tls does nothing without --https ADDR".to_owned(),
        );
        fault(
            self.redirect_http && self.https.is_none() && self.trusted_proxies.is_empty(),
            "--redirect-http would redirect every request endlessly: add --https ADDR, or --trusted-proxy CIDR for a proxy that \
             serves HTTPS"
                .to_owned(),
        );

        fault(
            self.admin.is_some_and(|admin| !admin.ip().is_loopback()) && self.admin_tls.is_none() && !self.allows_admin_without_tls,
            "--admin beyond loopback would send access tokens in clear: add --admin-tls CERT:KEY, or accept that with \
             --allow-admin-without-tls"
                .to_owned(),
        );

        fault(
            self.limits.concurrency == 0,
            "--concurrency must be at least 1".to_owned(),
        );
        fault(
            self.limits.timeout.is_zero(),
            "--timeout must be more than 0".to_owned(),
        );
        fault(
            self.limits.cpu_time.is_zero(),
            "--cpu-time must be more than 0".to_owned(),
        );

        fault(
            self.ingress.connections == 0,
            "--connections must be at least 1".to_owned(),
        );
        fault(
            self.ingress.head_timeout.is_zero(),
            "--head-timeout must be more than 0".to_owned(),
        );
        fault(
            self.ingress.idle_timeout.is_zero(),
            "--idle-timeout must be more than 0".to_owned(),
        );

        let folder = self.commands.as_ref().filter(|folder| !folder.is_dir());
        let shown = folder.map(|folder| folder.display().to_string());
        fault(
            shown.is_some(),
            format!(
                "--allow-commands {}: not a folder; pass the folder that contains the programs that may be started",
                shown.unwrap_or_default()
            ),
        );

        fault(
            self.instances == Some(0),
            "--instances must be at least 1".to_owned(),
        );
        fault(
            self.components_loaded == Some(0),
            "--loaded-components must be at least 1".to_owned(),
        );

        if faults.is_empty() {
            Ok(())
        } else {
            Err(ConfigError(faults))
        }
    }
}
