//! Injected faults, which delay or fail the calls of an actor for a limited time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A fault in the calls that an actor makes through one interface.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct InjectedFault {
    /// Full name of the calling actor.
    pub actor: String,
    /// The interface or package whose calls are affected.
    pub interface: String,
    /// Share of the calls that fail, in percent.
    pub fail_percent: f64,
    /// How those calls fail: `unavailable`, `overloaded`, `timeout` or `trap`.
    pub failure: String,
    /// Delay before each call, in milliseconds.
    pub delay_ms: u64,
    /// The header that a request must have for its calls to be affected; null for all requests.
    pub header: Option<String>,
    /// When the fault ends, in seconds since 1970.
    pub until: u64,
    /// The sender that injected the fault.
    pub by: String,
}

/// The faults that have not ended yet.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct InjectedFaults {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The faults, sorted by actor and interface.
    pub faults: Vec<InjectedFault>,
}

/// Injects a fault, replacing any previous fault of the same actor and interface.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutFault {
    /// The calling actor. A short name works if it is unique.
    pub actor: String,
    /// A linked interface or package of the actor.
    pub interface: String,
    /// Share of the calls that fail, such as `20%`. By default, no call fails.
    pub fail: Option<String>,
    /// How those calls fail: `unavailable` (the default), `overloaded`, `timeout` or `trap`.
    pub failure: Option<String>,
    /// Delay before each call, in milliseconds, up to an hour.
    pub delay_ms: Option<u64>,
    /// Affect only the calls that result from a request with this header: `NAME` or `NAME: VALUE`.
    pub header: Option<String>,
    /// How long the fault lasts, in seconds, up to a day.
    pub duration_s: u64,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Ends faults before their time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteFault {
    /// The calling actor. A short name works if it is unique.
    pub actor: String,
    /// The interface of the fault. Without it, all faults of the actor end.
    pub interface: Option<String>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
