//! Every call enters an app here, which chooses its revision and counts it for a rollout.
//!
//! A source calls [`Snapshot::enter`], runs the call in the revision that the [`Entry`] names, and reports the [`CallEnding`].
//! The same outcomes count as failures for all sources, except for the wait of a call that Weft repeats.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_capabilities::sql::consistency::Consistency;
use weft_compose::{ActorName, Limits};
use weft_engine::admission::Permit;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_observability::metrics::{RequestResult, ShedReason, Upload};

use crate::callee::{ActorIndex, Callee};
use crate::error::{CallError, ErrorKind};
use crate::group::RemoteActor;
use crate::link::handling::Stopped;
use crate::link::hosts::HostChoice;
use crate::rollout::{CanaryCall, Split};
use crate::snapshot::ActorState;
use crate::snapshot::Snapshot;

/// A waiting root call is shed this long before its deadline, so that its caller learns that the call has not started.
const SHED_MARGIN: Duration = Duration::from_millis(20);

/// Where a call comes from.
#[derive(Debug, Clone, Copy)]
pub enum CallSource<'a> {
    /// A call or an HTTP request from this actor. It enters an app only if the actor belongs to another app.
    Actor(&'a ActorName),
    /// A client that calls over NATS.
    NatsClient,
    /// A message, a changed key or a tick of a schedule.
    Event,
    /// An event or a job whose revision was chosen before it waited for a slot.
    Assigned(ActorIndex),
}

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallEnding {
    /// The revision has served the call.
    Served,
    /// The revision has failed, or has rejected the call, for example because it is overloaded.
    Failed,
    /// The call says nothing about the revision, for example because it was malformed.
    Unrelated,
}

impl CallEnding {
    /// The ending of a call that this host has run or forwarded.
    pub fn of_call<T>(result: &Result<T, CallError>) -> Self {
        Self::failed_if(result.is_err())
    }

    /// The ending of an event or a job, which Weft repeats if it gets no slot. Such a call can wait too long behind other calls
    /// in a healthy revision, so the wait counts only against a revision that has lowered the limits.
    fn of_repeatable<T>(result: &Result<T, CallError>, own: &Limits, current: &Limits) -> Self {
        let is_lowered = own.concurrency < current.concurrency || own.queue_wait < current.queue_wait;
        match result {
            Err(CallError {
                kind: ErrorKind::Overloaded(ShedReason::QueueTimeout),
                may_have_started: false,
                ..
            }) if !is_lowered => Self::Unrelated,
            _ => Self::of_call(result),
        }
    }

    /// The ending of a call whose result has the form of the wire protocol.
    pub fn of_reply<T>(reply: &Result<T, Failure>) -> Self {
        let Err(failure) = reply else {
            return Self::Served;
        };
        match failure.kind {
            _ if failure.may_have_started => Self::Failed,
            FailureKind::Overloaded | FailureKind::Unavailable | FailureKind::Deadline => Self::Failed,
            FailureKind::NotFound | FailureKind::Denied | FailureKind::Trap | FailureKind::RefusedByGuest => {
                Self::Unrelated
            }
        }
    }

    /// The ending of an HTTP request. The host answers a request that it rejects with a status of 500 or more.
    pub fn of_request(result: RequestResult) -> Self {
        match result {
            RequestResult::Good | RequestResult::Rejected => Self::Served,
            RequestResult::Failed => Self::Failed,
            RequestResult::Unanswered => Self::Unrelated,
        }
    }

    /// Like `self`, but a served call has failed if the guest has reported a failure.
    #[must_use]
    pub fn or_reported(self, has_failed: bool) -> Self {
        if self == Self::Served {
            Self::failed_if(has_failed)
        } else {
            self
        }
    }

    fn failed_if(has_failed: bool) -> Self {
        if has_failed { Self::Failed } else { Self::Served }
    }
}

/// A call that has entered an app. Without a rollout, it is empty and costs nothing.
#[derive(Default)]
#[must_use]
pub struct Entry<'s> {
    canary: Option<(Callee, u64)>,
    counted: Option<CanaryCall<'s>>,
}

impl<'s> Entry<'s> {
    /// The entry of a client's HTTP request. Its revision decides its route, so the listener chooses the revision.
    pub fn of_request(split: &'s Split, is_new: bool) -> Self {
        Self {
            canary: None,
            counted: Some(split.stats.begin(is_new)),
        }
    }

    /// Keeps the time that the request's body takes to arrive from counting against the revision.
    pub fn with_upload(mut self, upload: Option<&Arc<Upload>>) -> Self {
        if let Some(counted) = &mut self.counted {
            counted.upload = upload.cloned();
        }
        self
    }

    /// The actor of the new revision, if that revision gets the call.
    pub fn canary(&self) -> Option<Callee> {
        self.canary.map(|(callee, _)| callee)
    }

    /// The number of the new revision, if that revision gets the call.
    pub fn canary_revision(&self) -> Option<u64> {
        self.canary.map(|(_, revision)| revision)
    }

    /// Counts the call for the rollout.
    #[inline]
    pub fn finish(self, ending: CallEnding) {
        match (self.counted, ending) {
            (None, _) => {}
            (Some(counted), CallEnding::Unrelated) => counted.discard(),
            (Some(counted), ending) => counted.end(ending == CallEnding::Failed),
        }
    }
}

impl Snapshot {
    /// Lets a call of `actor` enter its app.
    #[inline]
    pub fn enter(&self, actor: &ActorName, source: CallSource<'_>) -> Entry<'_> {
        self.split(actor)
            .map_or_else(Entry::default, |split| split.enter(actor, source))
    }

    /// The ending of an event or a job that was assigned to the actor at `at`.
    pub fn ending_of_assigned<T>(&self, at: ActorIndex, result: &Result<T, CallError>) -> CallEnding {
        if result.is_ok() {
            return CallEnding::Served;
        }
        let own = &self.actor(at).actor.info;
        let current = self.callee(&own.name).map_or(own, |current| self.info(current));
        CallEnding::of_repeatable(result, &own.limits, &current.limits)
    }

    /// The hosts to which a call of `callee` goes, unless it runs here. This host is preferred, but if even the actor's queue
    /// is full, another host may have free slots.
    #[inline]
    pub fn other_hosts_for(&self, callee: Callee) -> Option<&Arc<RemoteActor>> {
        let here = match callee {
            Callee::Local(at) => self.actor(at),
            Callee::Remote(at) => return Some(self.remote(at)),
        };
        here.elsewhere
            .as_ref()
            .filter(|_| here.actor.admission.is_full())?;
        here.other_hosts()
    }

    /// The other hosts to which a nested call goes, or `None` if it runs on this host. A link with options passes its `choice`.
    ///
    /// # Errors
    /// The circuits of all hosts are open.
    pub fn hosts_for_call(
        &self,
        callee: Callee,
        consistency: Option<&Arc<Consistency>>,
        choice: Option<&mut HostChoice<'_>>,
    ) -> Result<Option<&Arc<RemoteActor>>, CallError> {
        let beside_primary = self
            .beside_primary(callee, consistency)
            .filter(|there| choice.as_ref().is_none_or(|choice| choice.may_work(there)));
        let usual = beside_primary.or_else(|| self.other_hosts_for(callee));
        let Some(choice) = choice else { return Ok(usual) };
        let (is_here, others) = match (beside_primary, callee) {
            (None, Callee::Local(at)) => (true, self.actor(at).other_hosts()),
            _ => (false, usual),
        };
        let runs_here = choice.choose(is_here, others.map(Arc::as_ref), usual.is_none());
        Ok(if runs_here.ok_or(Stopped::CutOff)? {
            None
        } else {
            others
        })
    }
}

impl ActorState {
    /// The other hosts that run the actor, if any can be reached.
    pub fn other_hosts(&self) -> Option<&Arc<RemoteActor>> {
        self.elsewhere
            .as_ref()
            .filter(|there| there.hosts.reach().is_some())
    }

    /// Acquires a slot for a call that is `due`. If other hosts run the actor, half of the call's time is left for them.
    ///
    /// # Errors
    /// The reason why the call was shed.
    pub async fn admit(&self, is_root: bool, due: Instant) -> Result<Permit, ShedReason> {
        let admission = &self.actor.admission;
        if let Some(permit) = admission.try_admit(is_root) {
            return Ok(permit);
        }

        admission.admit_within(is_root, self.wait_max(is_root, due)).await
    }

    /// How long a call that is `due` may wait in the queue.
    pub(crate) fn wait_max(&self, is_root: bool, due: Instant) -> Duration {
        let left = due.saturating_duration_since(Instant::now());
        match self.other_hosts() {
            Some(_) => left / 2,
            None if is_root => left - SHED_MARGIN.min(left / 4),
            // The timer of its deadline ends the wait of a nested call.
            None => Duration::MAX,
        }
    }
}

impl Split {
    fn enter(&self, actor: &ActorName, source: CallSource<'_>) -> Entry<'_> {
        let canary = match source {
            CallSource::Actor(caller) if caller.app_prefix() == actor.app_prefix() => {
                return Entry::default();
            }
            CallSource::Actor(_) | CallSource::NatsClient => self.choose(actor),
            CallSource::Event => self.choose_for_event(actor),
            CallSource::Assigned(at) => {
                Some(Callee::Local(at)).filter(|callee| self.callees.get(actor) == Some(callee))
            }
        };
        Entry {
            canary: canary.map(|callee| (callee, self.revision)),
            counted: Some(self.stats.begin(canary.is_some())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use http::StatusCode;
    use weft_compose::rollout::{Affinity, Percent};

    use super::*;
    use crate::call::remote::failure_of;
    use crate::rollout::CanaryStats;
    use crate::routes::Routes;

    const CANARY: ActorIndex = ActorIndex(1);

    fn name(text: &str) -> ActorName {
        text.parse().unwrap()
    }

    /// A rollout that gives every call of `default/shop/api` to the new revision.
    fn split() -> Split {
        let stats = CanaryStats::new(None);
        stats.set_ready();
        Split {
            revision: 2,
            share: Percent::ALL,
            affinity: Affinity::Cookie,
            callees: HashMap::from([(name("default/shop/api"), Callee::Local(CANARY))]),
            routes: Routes::default(),
            changed_triggers: HashSet::new(),
            stats,
        }
    }

    #[test]
    fn every_source_counts_each_outcome_alike() {
        let actor = name("default/shop/api");
        let caller = name("default/front/page");
        let sources = [
            None,
            Some(CallSource::Actor(&caller)),
            Some(CallSource::NatsClient),
            Some(CallSource::Event),
            Some(CallSource::Assigned(CANARY)),
        ];
        let outcomes = [
            (Ok(()), StatusCode::OK, 0),
            (
                Err(CallError::shed(ShedReason::QueueFull)),
                StatusCode::SERVICE_UNAVAILABLE,
                1,
            ),
            (
                Err(CallError::refused(ErrorKind::Unavailable, None)),
                StatusCode::SERVICE_UNAVAILABLE,
                1,
            ),
            (
                Err(CallError::started(ErrorKind::Trap)),
                StatusCode::INTERNAL_SERVER_ERROR,
                1,
            ),
            (
                Err(CallError::started(ErrorKind::Deadline)),
                StatusCode::GATEWAY_TIMEOUT,
                1,
            ),
        ];
        for source in sources {
            for (result, status, errors) in &outcomes {
                let reply = result.as_ref().map_err(failure_of);
                for ending in [
                    CallEnding::of_call(result),
                    CallEnding::of_repeatable(result, &Limits::default(), &Limits::default()),
                    CallEnding::of_reply(&reply),
                    CallEnding::of_request(RequestResult::of(status.as_u16(), Duration::ZERO)),
                ] {
                    let split = split();
                    let entry = source.map_or_else(
                        || Entry::of_request(&split, true),
                        |source| split.enter(&actor, source),
                    );
                    entry.finish(ending);
                    let counts = split.stats.counts();
                    assert_eq!(
                        (counts.calls, counts.errors),
                        (1, *errors),
                        "{source:?}, {result:?}"
                    );
                    assert_eq!((split.stats.running(), split.stats.baseline().calls), (0, 0));
                }
            }
        }
    }

    #[test]
    fn long_wait_of_a_repeated_call_counts_only_against_lowered_limits() {
        let waited = Err::<(), _>(CallError::shed(ShedReason::QueueTimeout));
        let current = Limits::default();
        let with = |concurrency, queue_wait| Limits {
            concurrency,
            queue_wait,
            ..Limits::default()
        };
        for (own, ending) in [
            (
                with(current.concurrency, current.queue_wait),
                CallEnding::Unrelated,
            ),
            (
                with(current.concurrency + 1, current.queue_wait * 2),
                CallEnding::Unrelated,
            ),
            (
                with(current.concurrency - 1, current.queue_wait),
                CallEnding::Failed,
            ),
            (
                with(current.concurrency, current.queue_wait / 2),
                CallEnding::Failed,
            ),
        ] {
            assert_eq!(
                CallEnding::of_repeatable(&waited, &own, &current),
                ending,
                "{own:?}"
            );
        }
        assert_eq!(CallEnding::of_call(&waited), CallEnding::Failed);
    }

    #[test]
    fn malformed_calls_and_calls_within_the_app_do_not_count() {
        let split = split();
        let actor = name("default/shop/api");
        let malformed = Err::<(), _>(Failure::not_started(FailureKind::NotFound, "no such function"));
        split
            .enter(&actor, CallSource::NatsClient)
            .finish(CallEnding::of_reply(&malformed));
        let own = split.enter(&actor, CallSource::Actor(&name("default/shop/page")));
        assert_eq!(own.canary(), None);
        own.finish(CallEnding::Failed);
        assert_eq!((split.stats.counts().calls, split.stats.baseline().calls), (0, 0));
    }

    #[test]
    fn call_that_was_assigned_to_the_current_revision_counts_for_the_baseline() {
        let split = split();
        let entry = split.enter(&name("default/shop/api"), CallSource::Assigned(ActorIndex(0)));
        entry.finish(CallEnding::Failed);
        assert_eq!(
            (split.stats.counts().calls, split.stats.baseline().errors),
            (0, 1)
        );
    }
}
