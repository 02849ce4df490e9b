//! Calls between hosts: at most once, with a deadline, and a reply or a typed error for each.
//!
//! [`Client`] chooses a host and sends; [`Server`] drops duplicates, rejects late requests, runs the rest and replies;
//! [`route`] is the choice as a pure function. Must not know what is called: a [`Service`] takes names and bytes, and
//! the possible hosts are plain data ([`Candidate`]).
//!
//! No wall clock is used. A request says how long its caller still waits, and when it was sent by the caller's clock.
//! The callee measures the offset of each caller's clock from time to time (`clocks.rs`), and so knows how late a
//! request is at most.

mod budget;
mod client;
mod clocks;
mod ids;
mod peer;
pub mod route;
mod server;
mod upkeep;

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

#[cfg(any(test, feature = "test-util"))]
pub(crate) use self::client::mix;
pub use self::client::{Answer, Call, Client, ClientStats};
pub use self::clocks::MonotonicClock;
pub use self::route::{Candidate, Locality, Ring, Targets};
pub use self::server::{ServeError, Server, ServerStats, is_failure_reported, report_failure, report_writes};
use crate::envelope::{Failure, FailureKind, InvocationId, Trace};
use crate::stream::Offer;
use crate::subject::Address;

/// The maximum depth of nested calls. The limit within a single host is the same.
pub const HOPS_MAX: u8 = 32;

/// How long a draining host keeps replying (that it is draining) after its last call ended. A heartbeat and a digest
/// notify the other hosts within two seconds; another second covers requests in transit.
pub(crate) const DRAIN_LINGER: Duration = Duration::from_secs(3);

/// The prefix of the caller's name in a client's call. The host that accepts the call adds the prefix and keeps it when
/// it forwards the call, so the next host knows the origin.
pub const CLIENT_CALLER: &str = "front:";

/// Runs the calls of other hosts.
pub trait Service: Send + Sync + 'static {
    /// Runs one call. The future is dropped at the deadline, and when the caller has gone.
    fn call(&self, invocation: Invocation) -> BoxFuture<'static, Result<Bytes, Failure>>;

    /// Whether calls do CPU work. If so, they are not started on the task that receives requests. Otherwise that task
    /// polls them first, which saves spawning a task for a call that completes immediately.
    fn computes(&self) -> bool {
        false
    }

    /// The load: 0 is idle, 1,000 full, more if calls are queued.
    fn load(&self) -> u32;
}

/// A call as the callee receives it.
#[derive(Debug)]
pub struct Invocation {
    /// The call's id.
    pub id: InvocationId,
    /// The actor that is called, `namespace/app/name`.
    pub target: String,
    /// The interface, with its version.
    pub interface: String,
    /// The function of that interface.
    pub function: String,
    /// The revision of the target that the caller chose, if it knows several. A service need not check it.
    pub revision: Option<u64>,
    /// The fingerprint of the providers that the target's app has for the caller.
    pub links: Option<u32>,
    /// The arguments, as CBOR.
    pub body: Bytes,
    /// When the caller gives up and the call is aborted.
    pub deadline: Instant,
    /// Calls between the root call and this one.
    pub hops: u8,
    /// The trace context, if the call is traced.
    pub trace: Option<Trace>,
    /// The caller: `namespace/app/name`, or the name of a trigger.
    pub caller: String,
    /// The sending host; `None` for other clients.
    pub from: Option<Address>,
    /// The call's stream, to be accepted or ignored.
    pub stream: Option<Offer>,
    /// The longest reply that reaches the caller, in bytes, with its envelope.
    pub reply_len_max: usize,
    /// How the call arrived.
    pub origin: CallOrigin,
}

/// How a call arrived. Only hosts, which trust each other, publish to the subjects of hosts. Any client with the
/// permission may publish to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOrigin {
    /// On a subject of this host or of an external provider.
    Host,
    /// [`Subjects::fronts`](crate::subject::Subjects::fronts): a client calls the actor that the subject names.
    Front,
    /// Another host accepted a [`Self::Front`] call and forwarded it. It has the permissions of the client.
    Forwarded,
    /// [`Subjects::apis`](crate::subject::Subjects::apis): a tool reads the state of the subject's namespace.
    ApiRead,
    /// Like [`Self::ApiRead`], for requests that write.
    ApiWrite,
}

impl Failure {
    /// A failure of a call that certainly did not start.
    pub fn not_started(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            may_have_started: false,
            detail: detail.into(),
        }
    }

    /// A failure of a call that may have run, even to completion.
    pub fn started(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            may_have_started: true,
            detail: detail.into(),
        }
    }
}
