//! The reasons for which a host does not start.

use std::io;
use std::net::SocketAddr;

use weft_control_plane::deploy::DeployError;
use weft_engine::engine::EngineError;
use weft_folder::stored_records::RecordsError;
use weft_ingress::tls::TlsError;
use weft_mesh::JoinError;

use crate::admin::AdminError;

/// Why a host did not start. Nothing keeps running.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The thread that notices pauses of the process can't be started.
    #[error("failed to start a thread: raise the limit on the number of processes")]
    PauseWatch(#[source] std::io::Error),
    /// An address can't be listened on.
    #[error("failed to listen for {what} on {address}: {}", listen_remedy(.source, .flag))]
    Listen {
        /// The purpose of the listener.
        what: &'static str,
        /// The address.
        address: SocketAddr,
        /// The flag that sets the address.
        flag: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The engine can't be created.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The platform's interfaces can't be linked.
    #[error("failed to link the host's built-in WebAssembly interfaces")]
    Link(#[source] wasmtime::Error),
    /// An app from the command line can't be deployed.
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// An app from the command line can't be served. One sentence per condition.
    #[error("the deployed app can't be served:\n{}", .0.iter().map(|line| format!("  - {line}")).collect::<Vec<_>>().join("\n"))]
    NotServed(Vec<String>),
    /// The folder of components can't be created.
    #[error("failed to create the folder for components in the data folder; check its owner and permissions")]
    Artifacts(#[source] io::Error),
    /// The control store can't be opened.
    #[error(transparent)]
    Control(#[from] weft_control::OpenError),
    /// The records in the data folder can't be used.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// The root keys can't be used.
    #[error(transparent)]
    RootKey(#[from] weft_secrets::KeyFileError),
    /// A certificate can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The TLS library refuses its configuration.
    #[error("failed to set up TLS")]
    TlsSetup(#[source] rustls::Error),
    /// The lattice can't be joined, and this host has no records to serve without it.
    #[error("failed to join the lattice")]
    Join(#[from] JoinError),
    /// The host's name can't be used in a lattice.
    #[error(transparent)]
    Name(#[from] weft_compose::NameError),
    /// The admin API can't be served.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The threads that serve connections can't be started.
    #[error(
        "failed to start the threads that serve connections; check this user's process limit (`ulimit -u`)"
    )]
    Threads(#[source] io::Error),
    /// The file of this program can't be found, from which the compile process is started.
    #[error("failed to find the path of the running `weft` executable")]
    Executable(#[source] io::Error),
}

fn listen_remedy(error: &io::Error, flag: &str) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "another process holds this port; stop that process, or choose another port with {flag} (port 0 \
                 selects a free port)"
            )
        }
        io::ErrorKind::PermissionDenied => {
            format!("this user may not use this port; choose a port above 1023 with {flag}")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("this machine has no such address; choose a local address with {flag}")
        }
        _ => format!("{error}; choose another address with {flag}"),
    }
}
