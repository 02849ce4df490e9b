//! Asks another host to fetch and compile an actor before a deploy switches to it.
//!
//! Each request is answered within a second, so that a silent host can be told from a host that is compiling.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout};
use weft_api::protocol::HOST_TARGET;
use weft_compose::{ActorRecord, HostName};
use weft_lattice::envelope::{Failure, FailureKind, Standing};
use weft_lattice::rpc::Call;

use crate::serve::service::HostService;
use crate::{Mesh, api_call};

/// The interface with which a host is asked to prepare an actor.
pub(crate) const PREPARATION: &str = "weft:host/preparation@1.0.0";
/// The answer of a host that is still at work.
const PENDING: &[u8] = b"pending";
const ANSWER_AFTER: Duration = Duration::from_secs(1);

impl Mesh {
    /// Waits until `host` has prepared `actor`, has failed to, or has fallen silent.
    pub(crate) async fn prepare_on(&self, host: &HostName, actor: &ActorRecord) {
        let body = Bytes::from(serde_json::to_vec(actor).unwrap_or_default());
        let is_alive = || {
            let members = self.members();
            members
                .iter()
                .any(|member| member.host.name == host.as_str() && member.standing == Standing::Alive)
        };

        while let Some(reach) = self.host(host).reach().filter(|_| is_alive()) {
            let call = Call {
                interface: PREPARATION.to_owned(),
                function: "prepare".to_owned(),
                body: body.clone(),
                deadline: Instant::now() + 2 * ANSWER_AFTER,
                long_poll: true,
                ..api_call(HOST_TARGET, self.name.as_str())
            };
            match reach.client.call(&reach.targets, call).await {
                Ok(answer) if answer.body == PENDING => {}
                Err(failure) if failure.kind == FailureKind::Deadline => {}
                _ => return,
            }
        }
    }
}

impl HostService {
    /// Prepares the actor whose record is `body`. A failure becomes a condition once the actor is deployed.
    pub(crate) async fn prepare(&self, body: &[u8]) -> Result<Bytes, Failure> {
        let invalid = |detail| Failure::not_started(FailureKind::Denied, detail);
        let actor: ActorRecord = serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
        let needs = self
            .components
            .needs(&actor)
            .map_err(|error| invalid(error.to_string()))?;

        let has_ended = self.components.is_prepared(needs)
            || timeout(ANSWER_AFTER, self.components.prepare(&actor, needs))
                .await
                .is_ok();
        Ok(if has_ended { Bytes::new() } else { PENDING.into() })
    }
}
