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

/// The failure of a request about membership.
pub(crate) fn member_failure(error: weft_machine::Error) -> Failure {
    use weft_machine::Error;

    let exit = match &error {
        Error::Refused(_) => Exit::Input,
        // systemd does not restart a host that exits with this code.
        Error::Evicted | Error::Forgotten => Exit::Usage,
        Error::Machine(_) => Exit::Environment,
        Error::Unreachable(_) => Exit::Unreachable,
        Error::NotYet(_) | Error::AskLeader(_) => Exit::Failed,
    };
    Failure::new(exit, &error)
}
