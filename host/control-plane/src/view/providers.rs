//! The providers that a host uses on other hosts, and those that it serves to them.

use std::sync::Arc;

use weft_compose::record::ProviderRecord;
use weft_compose::{ActorName, FaultKind, HostName};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_remote::Provided;

/// The reason of the condition and the warning for a provider that no host starts.
pub(crate) const NO_HOST_FOR_COMMAND: &str = "no running host matches the provider's `host` or `hostLabels`: start such a host with --allow-commands, or change the manifest";

/// The location of a provider that this host does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProviderLocation {
    /// On the host that its record names.
    Host(Option<HostName>),
    /// In external processes.
    External,
}

/// A provider of this host that others may use.
#[derive(Clone)]
pub struct ServedProvider {
    /// Handles their calls.
    pub provided: Provided,
    /// Says which apps may use it.
    pub record: Arc<ProviderRecord>,
    /// Whether it is the target of a move that has not paused writes yet.
    pub is_filling: bool,
}

/// The name under which hosts call one store of a provider. During a move or a switch, a host can serve two of them.
pub fn store_name(provider: &str, backend: &str) -> String {
    format!("{provider}~{backend}")
}

impl ServedProvider {
    /// Whether `caller` is an actor that must not write here yet. A request from before a swap can still name the store that a move now fills.
    pub fn is_closed_to(&self, caller: &str) -> bool {
        self.is_filling && caller.parse::<ActorName>().is_ok()
    }

    /// Checks that `caller` may use the provider. An actor of another app needs permission. Any other caller is a host,
    /// which either calls on its own behalf, or runs a version that checks the permission before calling and sends the
    /// host's name.
    ///
    /// # Errors
    /// Returns a failure that explains how to grant the permission.
    pub fn may_be_used_by(&self, caller: &str) -> Result<(), Failure> {
        match caller.parse::<ActorName>() {
            Ok(actor) if !self.record.allows(&actor.app_name()) => {
                let refused = FaultKind::not_allowed(&actor, self.record.name.as_str());
                Err(Failure::not_started(FailureKind::Denied, refused.to_string()))
            }
            _ => Ok(()),
        }
    }
}
