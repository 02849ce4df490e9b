//! The identity, addresses, load and readiness of this host.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use tokio_util::sync::CancellationToken;
use weft_engine::engine::Engine;
use weft_engine::utilization::Utilization;
use weft_ingress::listener::Ingress;
use weft_mesh::Mesh;
use weft_runtime::artifact::Components;

/// The state of this host that the monitor and the admin API report.
pub struct HostStatus {
    /// The host's name in its lattice.
    pub(crate) host_id: String,
    /// When the host started.
    pub(crate) started: Instant,
    /// The address of HTTP.
    pub http: SocketAddr,
    /// The address of HTTP over TLS.
    pub https: Option<SocketAddr>,
    /// The monitor's address.
    pub monitor: SocketAddr,
    /// The admin API's TCP address, if it has one besides the socket.
    pub(crate) admin_tcp: Option<SocketAddr>,
    /// Whether that address takes TLS.
    pub(crate) is_admin_encrypted: bool,
    /// The admin API's socket.
    pub(crate) admin_socket: PathBuf,
    /// How busy this host is.
    pub(crate) utilization: Utilization,
    /// The utilization that capacity is planned for, in percent.
    pub(crate) capacity_target: u8,
    /// Counts open connections.
    pub ingress: Arc<Ingress>,
    /// Cancelled when the host begins to stop.
    pub(crate) leaving: CancellationToken,
    /// Set once the host serves what is deployed.
    pub(crate) is_serving: Arc<AtomicBool>,
    /// The other hosts, if this one is in a lattice.
    pub(crate) mesh: Option<Arc<Mesh>>,
    /// The host's components, which also provide the engine.
    pub(crate) components: Arc<Components>,
}

impl HostStatus {
    /// The engine in use, which reports the size of its pool.
    pub fn engine(&self) -> Arc<Engine> {
        self.components.engine()
    }

    /// Returns whether a load balancer may send requests here, or why not. Conditions of apps are ignored, because a
    /// single broken app would otherwise take every host out of service.
    pub(crate) fn readiness(&self) -> Result<(), &'static str> {
        if self.leaving.is_cancelled() {
            return Err("draining\n");
        }
        let has_records = || {
            self.mesh
                .as_ref()
                .is_none_or(|mesh| mesh.records().empty_store_fault().is_none())
        };
        if self.is_serving.load(Relaxed) && has_records() {
            Ok(())
        } else {
            Err("starting\n")
        }
    }

    /// The host's identity, addresses, engine and load.
    pub fn describe(&self) -> weft_api::Host {
        let engine = self.engine();
        let state = if self.leaving.is_cancelled() {
            "draining"
        } else {
            "ready"
        };

        weft_api::Host {
            host: self.host_id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: weft_api::build::commit(),
            state: state.to_owned(),
            pid: Some(std::process::id()),
            uptime_s: Some(self.started.elapsed().as_secs()),
            http: format!("http://{}", self.http),
            https: self.https.map(|address| format!("https://{address}")),
            monitor: Some(format!("http://{}", self.monitor)),
            admin: Some(format!("unix:{}", self.admin_socket.display())),
            admin_tcp: self.admin_tcp.map(|address| {
                format!(
                    "http{}://{address}",
                    if self.is_admin_encrypted { "s" } else { "" }
                )
            }),
            engine: serde_json::to_value(self.engine().report()).ok(),
            live_instances: engine.report().slots.map(|_| engine.usage().live),
            connections: Some(self.ingress.connections()),
            lattice: self.mesh.as_ref().map(|mesh| weft_api::Lattice {
                name: mesh.settings.lattice.to_string(),
                address: mesh.address(),
                labels: mesh.settings.labels.clone(),
                controller: mesh.controllers().store().is_some(),
                fault: mesh.fault(),
            }),
            seen: None,
        }
    }
}
