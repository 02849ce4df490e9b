//! The first stage of a start: takes the host's ports and reads its certificates.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use weft_ingress::https::{HttpsListener, HttpsRules};
use weft_ingress::listener::Ingress;
use weft_ingress::shutdown::Shutdown;
use weft_ingress::tls::Certificates;

use super::{HostError, Setup};

/// The listeners for clients. Connections wait in their backlogs until [`ClientListeners::serve`].
pub(super) struct ClientListeners {
    pub(super) http: TcpListener,
    pub(super) https: Option<TlsListener>,
    pub(super) rules: Arc<HttpsRules>,
}

pub(super) struct TlsListener {
    pub(super) listener: TcpListener,
    pub(super) certificates: Arc<Certificates>,
    acceptor: TlsAcceptor,
}

/// The listeners for operators, which are served while the host is still starting.
pub(super) struct OperatorListeners {
    pub(super) monitor: TcpListener,
    pub(super) admin: Option<TcpListener>,
    pub(super) admin_tls: Option<TlsAcceptor>,
}

impl TlsListener {
    async fn bind(setup: &Setup<'_>, address: SocketAddr) -> Result<Self, HostError> {
        let listener = listen("HTTP over TLS", address, "--https").await?;
        let certificates = Certificates::load(setup.config.tls.clone(), Some(setup.metrics().clone()))?;
        let acceptor = certificates.acceptor().map_err(HostError::TlsSetup)?;
        Ok(Self {
            listener,
            certificates,
            acceptor,
        })
    }
}

impl ClientListeners {
    pub(super) async fn bind(setup: &Setup<'_>) -> Result<Self, HostError> {
        let http = listen("HTTP", setup.config.http, "--http").await?;
        let https = match setup.config.https {
            Some(address) => Some(TlsListener::bind(setup, address).await?),
            None => None,
        };

        let rules = Arc::new(HttpsRules {
            listener: https.as_ref().map(|https| HttpsListener {
                port: address_of(&https.listener).port(),
                certificates: https.certificates.clone(),
            }),
            redirects_all: setup.config.redirect_http,
            automatic: Default::default(),
        });
        Ok(Self { http, https, rules })
    }

    /// Starts to accept connections on all listeners. Before the apps are loaded, their routes would answer 404.
    pub(super) fn serve(self, ingress: &Arc<Ingress>, shutdown: &Shutdown) {
        ingress.serve(self.http, None);
        if let Some(https) = self.https {
            shutdown
                .tasks
                .spawn(https.certificates.watch(shutdown.drain.clone()));
            ingress.serve(https.listener, Some(https.acceptor));
        }
    }
}

impl OperatorListeners {
    pub(super) async fn bind(setup: &Setup<'_>) -> Result<Self, HostError> {
        let monitor = listen("monitoring", setup.config.monitor, "--monitor").await?;
        let admin = match setup.config.admin {
            Some(address) => Some(listen("the admin API", address, "--admin").await?),
            None => None,
        };
        let mut admin_tls = None;
        if let Some(files) = setup.config.admin_tls.clone().filter(|_| admin.is_some()) {
            let certificates = Certificates::load(vec![files], None)?;
            admin_tls = Some(
                certificates
                    .acceptor_for(&[b"http/1.1"])
                    .map_err(HostError::TlsSetup)?,
            );
            setup
                .shutdown
                .servers
                .spawn(certificates.watch(setup.shutdown.end.clone()));
        }
        Ok(Self {
            monitor,
            admin,
            admin_tls,
        })
    }
}

/// The certificate of `--admin-tls`, for diagnostics. It is watched even without `--admin`, so that `weft lattice check` sees it.
pub(super) fn admin_certificates(setup: &Setup<'_>) -> Option<Arc<Certificates>> {
    let certificates = Certificates::load(vec![setup.config.admin_tls.clone()?], None).ok()?;
    setup
        .shutdown
        .servers
        .spawn(certificates.clone().watch(setup.shutdown.end.clone()));
    Some(certificates)
}

async fn listen(
    what: &'static str,
    address: SocketAddr,
    flag: &'static str,
) -> Result<TcpListener, HostError> {
    TcpListener::bind(address)
        .await
        .map_err(|source| HostError::Listen {
            what,
            address,
            flag,
            source,
        })
}

pub(super) fn address_of(listener: &TcpListener) -> SocketAddr {
    listener
        .local_addr()
        .unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)))
}
