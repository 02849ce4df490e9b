//! The error of a failed command, which the commands share with `weft-project`.

use weft_host::host::HostError;
pub(crate) use weft_project::failure::{Exit, Failure};

/// The failure of a host that could not start.
pub(crate) fn host_failure(error: HostError) -> Failure {
    let exit = match &error {
        HostError::Deploy(_) | HostError::NotServed(_) | HostError::Tls(_) | HostError::Name(_) => {
            Exit::Input
        }
        HostError::Listen { .. }
        | HostError::Join(_)
        | HostError::Threads(_)
        | HostError::Admin(_)
        | HostError::Artifacts(_)
        | HostError::RootKey(_)
        | HostError::Control(_)
        | HostError::Records(_) => Exit::Environment,
        HostError::Engine(_)
        | HostError::Link(_)
        | HostError::TlsSetup(_)
        | HostError::Executable(_)
        | HostError::PauseWatch(_) => Exit::Failed,
    };
    Failure::new(exit, &error)
}
