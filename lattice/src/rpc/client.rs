//! The caller's side: chooses a host, sends, and tries the next one if that is safe.
//!
//! Owns what is known about the called hosts. A call needs no task and no subscription. One task (`upkeep.rs`) sends
//! cancels and probes silent hosts; it ends with the last clone of the client.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::budget::RetryBudget;
use super::peer::Peer;
use super::route::Row;
use super::{Candidate, Locality, MonotonicClock, Ring, Targets, upkeep};
use crate::envelope::{Failure, FailureKind, InvocationId, Reply, Request, Trace};
use crate::membership::Standing;
use crate::stream::{Binder, Owner, Terms};
use crate::subject::{Address, Subject, SubjectError, Subjects};
use crate::transport::{Transport, TransportError};

/// The maximum number of hosts that one call tries. This is enough to get past a few draining hosts.
const ATTEMPTS_MAX: usize = 8;

/// How long a call waits for a way into another region. When a NATS server stops, the servers of other regions have no gateway until they
/// dial again, which takes a second and another second for each address that is silent.
const GATEWAY_GAP_MAX: Duration = Duration::from_secs(5);
/// The pause before such a call is sent again.
const GATEWAY_PAUSE: Duration = Duration::from_millis(200);

/// The most cancels in the queue. If it is full, a cancel is dropped, and the call runs on until its deadline.
const CANCELS_MAX: usize = 4_096;

/// Calls other hosts. Clones share their state.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    cancels: mpsc::Sender<(Arc<Peer>, InvocationId)>,
    _upkeep: Mutex<JoinSet<()>>,
}

/// State that the client and its background task share.
pub(super) struct Shared {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) clock: MonotonicClock,
    pub(super) counters: Counters,
    subjects: Subjects,
    address: Address,
    place: Locality,
    /// Ordered, so that a simulation is reproducible from its seed.
    peers: Mutex<BTreeMap<Address, Weak<Peer>>>,
    /// The longest message that each host receives, for the hosts that announce it. It is locked after `peers`.
    payload_limits: Mutex<BTreeMap<Address, usize>>,
    budget: RetryBudget,
    random: AtomicU64,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) calls: AtomicU64,
    pub(super) retries: AtomicU64,
    pub(super) retries_refused: AtomicU64,
    pub(super) resent: AtomicU64,
    pub(super) ejected: AtomicU64,
    pub(super) cancels: AtomicU64,
    pub(super) cancels_dropped: AtomicU64,
}

/// Counters since the start, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// Calls that were made.
    pub calls: u64,
    /// Attempts at another host.
    pub retries: u64,
    /// Retries that did not happen since the budget was used up.
    pub retries_refused: u64,
    /// Calls that were sent to the same host again, with an echo.
    pub resent: u64,
    /// Hosts that were ejected since they did not reply.
    pub ejected: u64,
    /// Cancels that were sent.
    pub cancels: u64,
    /// Cancels dropped as the queue was full.
    pub cancels_dropped: u64,
}

/// A call to make.
pub struct Call {
    /// The actor to call, `namespace/app/name`.
    pub target: String,
    /// The interface, with its version.
    pub interface: String,
    /// The function of that interface.
    pub function: String,
    /// The revision of the target's app, if the caller has chosen one.
    pub revision: Option<u64>,
    /// The fingerprint of the providers that the target's app has for the caller.
    pub links: Option<u32>,
    /// The arguments, as CBOR.
    pub body: Bytes,
    /// When the caller gives up.
    pub deadline: Instant,
    /// Calls between the root call and this one.
    pub hops: u8,
    /// The trace context, if the call is traced.
    pub trace: Option<Trace>,
    /// The caller: `namespace/app/name`, or the name of a trigger.
    pub caller: String,
    /// Whether the function may run twice, so that the call may be retried if its outcome is unknown.
    pub idempotent: bool,
    /// Whether the callee replies only when something changes (a long poll). The host's silence is normal then, and
    /// does not cause a probe.
    pub long_poll: bool,
    /// The stream that belongs to the call.
    pub stream: Option<Binder>,
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The results, as CBOR.
    pub body: Bytes,
    /// See [`Reply::reports_failure`].
    pub reports_failure: bool,
    /// See [`Reply::wrote`].
    pub wrote: String,
    /// The host that ran it.
    pub host: Address,
    /// How far away that host is.
    pub ring: Ring,
    /// The number of hosts that were tried.
    pub attempts: u32,
}

/// The part of an [`Answer`] that a reply contains.
struct Returned {
    body: Bytes,
    reports_failure: bool,
    wrote: String,
}

/// The next step after a failed attempt.
enum Next {
    /// Retry the same host with this timestamp of its clock: it asked for an echo, and only accepts the call with one.
    Same(u64),
    /// Try another host at no cost to the retry budget: this one is draining, is gone, or does not run the target.
    Other,
    /// NATS has no way to this host, which is in another region. Try another host, and then this one again.
    OtherOrAgain,
    /// This host is full. Try one with room at no cost to the retry budget, or any other if the budget allows it.
    OtherWithRoom,
    /// Try another host if the retry budget allows it.
    OtherForBudget,
    /// Give up and return the failure.
    Nothing,
}

impl Client {
    /// Creates a client for the host at `address` in `place`. Its random choices derive from `seed`.
    pub fn new(
        transport: Arc<dyn Transport>,
        subjects: Subjects,
        address: Address,
        place: Locality,
        clock: MonotonicClock,
        seed: u64,
    ) -> Self {
        let (cancels, queue) = mpsc::channel(CANCELS_MAX);
        let shared = Arc::new(Shared {
            transport,
            clock,
            counters: Counters::default(),
            subjects,
            address,
            place,
            peers: Mutex::default(),
            payload_limits: Mutex::default(),
            budget: RetryBudget::new(),
            random: AtomicU64::new(seed),
        });
        let mut task = JoinSet::new();
        task.spawn(upkeep::run(shared.clone(), queue));
        let _upkeep = Mutex::new(task);
        Self(Arc::new(Inner {
            shared,
            cancels,
            _upkeep,
        }))
    }

    /// The hosts that run one target in `namespace`, with a weight for each revision.
    ///
    /// # Errors
    /// If the namespace can't be part of a subject.
    pub fn targets(
        &self,
        namespace: &str,
        candidates: &[Candidate],
        weights: Vec<(u64, u32)>,
    ) -> Result<Targets, SubjectError> {
        let shared = &self.0.shared;
        let row = |candidate: &Candidate| {
            let ring = if candidate.address == shared.address {
                Ring::Host
            } else {
                Ring::between(&shared.place, &candidate.place)
            };
            Ok(Row {
                peer: shared.peer(&candidate.address)?,
                subject: shared.subjects.call(candidate.address.as_str(), namespace)?,
                revision: candidate.revision,
                ring,
            })
        };
        let rows = candidates.iter().map(row).collect::<Result<_, SubjectError>>()?;
        Ok(Targets {
            rows,
            weights,
            last_tried: None,
        })
    }

    /// Calls whoever serves `subject`, such as an external provider: without clock echoes, cancels and streams.
    pub fn subject_targets(&self, subject: Subject) -> Targets {
        let row = Row {
            peer: self.0.shared.subject_peer(&subject),
            subject,
            revision: 0,
            ring: Ring::Zone,
        };
        Targets {
            rows: vec![row],
            weights: Vec::new(),
            last_tried: None,
        }
    }

    /// The longest message that can be sent, in bytes: a request with its envelope.
    pub fn payload_len_max(&self) -> usize {
        self.0.shared.transport.payload_len_max()
    }

    /// Applies the limits on messages that other hosts announce. A larger request is not sent to such a host, because its server
    /// would close the link that carries the request.
    pub fn set_payload_limits(&self, limits: BTreeMap<Address, usize>) {
        let peers = self.0.shared.peers.lock();
        for (address, len) in &limits {
            if let Some(peer) = peers.get(address).and_then(Weak::upgrade) {
                peer.set_payload_len_max(*len);
            }
        }
        *self.0.shared.payload_limits.lock() = limits;
    }

    /// Applies a host's status in the membership. Hosts that are not alive are chosen last.
    pub fn set_standing(&self, address: &Address, standing: Standing) {
        if let Some(peer) = self.0.shared.find_peer(address) {
            peer.set_standing(standing);
        }
    }

    /// Whether a host is ejected since it does not reply.
    pub fn is_ejected(&self, address: &Address) -> bool {
        self.0
            .shared
            .find_peer(address)
            .is_some_and(|peer| peer.is_ejected())
    }

    /// Counters since the start.
    pub fn stats(&self) -> ClientStats {
        let counters = &self.0.shared.counters;
        ClientStats {
            calls: counters.calls.load(Relaxed),
            retries: counters.retries.load(Relaxed),
            retries_refused: counters.retries_refused.load(Relaxed),
            resent: counters.resent.load(Relaxed),
            ejected: counters.ejected.load(Relaxed),
            cancels: counters.cancels.load(Relaxed),
            cancels_dropped: counters.cancels_dropped.load(Relaxed),
        }
    }

    /// Calls one of `targets`, and returns by the deadline of the call. Dropping the future cancels the call.
    ///
    /// # Errors
    /// Why there are no results, and whether the call may have run all the same.
    pub async fn call(&self, targets: &Targets, call: Call) -> Result<Answer, Failure> {
        self.call_as(targets, call, InvocationId::random()).await
    }

    /// Like [`Client::call`], for a forwarded call that already has an id. The callee drops duplicates by it.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn call_as(&self, targets: &Targets, call: Call, id: InvocationId) -> Result<Answer, Failure> {
        let shared = &self.0.shared;
        shared.counters.calls.fetch_add(1, Relaxed);
        shared.budget.called();

        let mut tried = Vec::new();
        let mut last: Option<Failure> = None;
        let mut gap = GatewayGap::default();
        let (mut pending, stream) = PendingCall::new(call, id);
        let outcome = loop {
            let chosen = (tried.len() < ATTEMPTS_MAX)
                .then(|| {
                    targets.choose(
                        &pending.request.target,
                        &tried,
                        shared.clock.now_ms(),
                        shared.random(),
                    )
                })
                .flatten();
            let Some(at) = chosen else {
                if gap.reopen(targets, &mut tried, pending.deadline) {
                    tokio::time::sleep(GATEWAY_PAUSE).await;
                    continue;
                }

                let detail = format!("no reachable host runs `{}`", pending.request.target);
                break Err(last.unwrap_or_else(|| Failure::not_started(FailureKind::Unavailable, detail)));
            };

            let more = tried.len() + 1 < targets.rows.len();
            tried.push(at);
            targets.note_tried(at);
            let row = &targets.rows[at];
            let others = more.then_some(Others {
                targets,
                tried: &tried,
            });

            let (mut failure, next) = match self.try_at(row, &mut pending, stream.as_ref(), others).await {
                Ok(Returned {
                    body,
                    reports_failure,
                    wrote,
                }) => {
                    break Ok(Answer {
                        body,
                        reports_failure,
                        wrote,
                        host: row.peer.address.clone(),
                        ring: row.ring,
                        attempts: u32::try_from(tried.len()).unwrap_or(u32::MAX),
                    });
                }
                Err(failed) => failed,
            };

            failure.may_have_started |= last.is_some_and(|last| last.may_have_started);
            // A stream that was used can't be sent to another host.
            let again = stream.as_ref().is_none_or(Binder::is_unused) && Instant::now() < pending.deadline;
            let goes_on = again
                && match next {
                    Next::Other => true,
                    Next::OtherOrAgain => {
                        gap.note(at);
                        true
                    }
                    Next::OtherWithRoom => {
                        let has_room =
                            targets.has_room(&pending.request.target, &tried, shared.clock.now_ms());
                        has_room || more && shared.may_retry()
                    }
                    Next::OtherForBudget => more && shared.may_retry(),
                    Next::Same(_) | Next::Nothing => false,
                };
            if !goes_on {
                break Err(failure);
            }

            shared.counters.retries.fetch_add(1, Relaxed);
            last = Some(failure);
        };

        if let (Err(failure), Some(stream)) = (&outcome, &stream) {
            stream.fail(&failure.to_string());
        }
        outcome
    }

    /// Sends the call to one host, and once more if that host asks for an echo.
    async fn try_at(
        &self,
        row: &Row,
        pending: &mut PendingCall,
        stream: Option<&Binder>,
        others: Option<Others<'_>>,
    ) -> Result<Returned, (Failure, Next)> {
        let shared = &self.0.shared;
        if row.ring == Ring::Far && shared.transport.may_lose_far_replies() {
            let left = pending.deadline.saturating_duration_since(Instant::now());
            let answering = Box::pin(upkeep::until_answering(shared, &row.peer, GATEWAY_PAUSE));
            // Without an answer, the call is sent nevertheless, and fails like any call to a silent host.
            let _ = tokio::time::timeout(GATEWAY_GAP_MAX.min(left / 2), answering).await;
        }

        let first = self.send(row, pending, stream, others, None).await;
        let Err((_, Next::Same(stamp))) = first else {
            return first;
        };
        shared.counters.resent.fetch_add(1, Relaxed);
        // Pass the timestamp from this reply explicitly. Another call may have taken the timestamp stored in the peer,
        // and the callee would drop a resend without an echo as a duplicate.
        match self.send(row, pending, stream, others, Some(stamp)).await {
            Err((failure, Next::Same(_))) => Err((failure, Next::OtherForBudget)),
            answered => answered,
        }
    }

    async fn send(
        &self,
        row: &Row,
        pending: &mut PendingCall,
        stream: Option<&Binder>,
        others: Option<Others<'_>>,
        echo_ms: Option<u64>,
    ) -> Result<Returned, (Failure, Next)> {
        let shared = &self.0.shared;
        let left = pending.deadline.saturating_duration_since(Instant::now());
        let message = self.encode_attempt(row, pending, stream, left, echo_ms)?;

        let is_host = row.peer.control.is_some();
        let others = others.filter(|_| pending.idempotent);
        let may_move = others.is_some();
        let own_len_max = shared.transport.payload_len_max();
        let PendingCall {
            deadline,
            long_poll,
            ref request,
            ..
        } = *pending;

        let _in_flight = row.peer.begin(request.sent_ms, long_poll);
        // A host is told if its caller leaves before the reply.
        let cancel = DropGuard::new(request.id, |id| {
            if is_host && self.0.cancels.try_send((row.peer.clone(), id)).is_err() {
                shared.counters.cancels_dropped.fetch_add(1, Relaxed);
            }
        });

        let gone = row.peer.until_gone();
        if row.peer.is_gone() {
            DropGuard::dismiss(cancel);
            let failure = Failure::not_started(FailureKind::Unavailable, "the target host is gone");
            return Err((failure, Next::Other));
        }

        let replied = async {
            if row.peer.should_batch(own_len_max) {
                shared
                    .transport
                    .request_in_batch(&row.subject, message, left)
                    .await
            } else {
                shared.transport.request(&row.subject, message, left).await
            }
        };

        // If all hosts are silent, the cause is probably a pause of NATS, which the call can outlast.
        let is_better_elsewhere = async {
            loop {
                upkeep::until_silent(shared, &row.peer, deadline).await;
                let now_ms = shared.clock.now_ms();
                if others.is_some_and(|others| others.targets.has_room(&request.target, others.tried, now_ms))
                {
                    return;
                }
                tokio::time::sleep(upkeep::PROBE_TIMEOUT).await;
            }
        };

        let replied = tokio::select! {
            // `biased`, so that a simulation is reproducible from its seed.
            biased;
            replied = replied => replied,
            () = gone => {
                let failure = Failure::started(FailureKind::Unavailable, "the target host stopped responding, and is \
                    considered gone");
                let next = if pending.idempotent { Next::Other } else { Next::Nothing };
                return Err((failure, next));
            }
            () = upkeep::until_lost(shared, &row.peer, request.id, may_move.then_some(left)), if !long_poll => {
                let failure = Failure::started(FailureKind::Unavailable, "the request or its reply was lost on the way, \
                    probably because a NATS server failed");
                let next = if pending.idempotent { Next::OtherForBudget } else { Next::Nothing };
                return Err((failure, next));
            }
            () = is_better_elsewhere, if may_move && !long_poll => {
                let failure = Failure::started(FailureKind::Unavailable, "the target host stopped responding");
                return Err((failure, Next::Other));
            }
        };

        DropGuard::dismiss(cancel);
        match replied {
            Ok(reply) => shared.read_reply(row, pending, &reply),
            Err(error) => Err(shared.handle_error(row, pending, &error)),
        }
    }

    /// Completes the request for one attempt at `row`, which has the time `left`, and encodes it.
    fn encode_attempt(
        &self,
        row: &Row,
        pending: &mut PendingCall,
        stream: Option<&Binder>,
        left: Duration,
        echo_ms: Option<u64>,
    ) -> Result<Bytes, (Failure, Next)> {
        let shared = &self.0.shared;
        let remaining_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        if remaining_ms == 0 {
            let failure = Failure::not_started(
                FailureKind::Deadline,
                "the deadline passed before the call could be \
                sent",
            );
            return Err((failure, Next::Nothing));
        }
        let is_host = row.peer.control.is_some();
        if stream.is_some() && !is_host {
            let failure = Failure::not_started(FailureKind::Denied, "only hosts accept streams");
            return Err((failure, Next::Nothing));
        }

        let own_len_max = shared.transport.payload_len_max();
        let request = &mut pending.request;
        request.remaining_ms = remaining_ms;
        request.sent_ms = shared.clock.now_ms();
        // Revision 0 stands for whatever revision runs there.
        request.revision = pending.revision.or((row.revision != 0).then_some(row.revision));
        // Several processes may share a subject that is not a host's, and each has its own clock.
        request.from = is_host.then(|| shared.address.clone());
        request.echo_ms = echo_ms.or_else(|| is_host.then(|| row.peer.take_echo(request.sent_ms)).flatten());
        request.reply_len_max = Some(own_len_max as u64);
        let message_len_max = row.peer.payload_len_max();
        request.stream = stream.map(|stream| {
            let owner = Owner::of(&request.target);
            stream.set_terms(Terms {
                owner,
                message_len_max,
            });
            stream.bind(&row.peer.address)
        });

        let message = request.encode().map_err(|error| {
            let failure = Failure::not_started(FailureKind::Denied, error.to_string());
            (failure, Next::Nothing)
        })?;
        if message.len() > message_len_max && message.len() <= own_len_max {
            let detail = format!(
                "the request of {} bytes is longer than the limit of {message_len_max} bytes on the NATS server of the target host: \
                 send less, or raise `max_payload` there",
                message.len()
            );
            return Err((
                Failure::not_started(FailureKind::Unavailable, detail),
                Next::Other,
            ));
        }
        Ok(message)
    }
}

/// The hosts that a call has not tried yet.
#[derive(Clone, Copy)]
struct Others<'a> {
    targets: &'a Targets,
    tried: &'a [usize],
}

/// The hosts in other regions to which NATS has found no way. The call has certainly not started there.
#[derive(Default)]
struct GatewayGap {
    rows: Vec<usize>,
    since: Option<Instant>,
}

impl GatewayGap {
    fn note(&mut self, row: usize) {
        self.rows.push(row);
        self.since.get_or_insert_with(Instant::now);
    }

    /// Removes those hosts from `tried` that may still run, and returns whether the call should try them again.
    fn reopen(&mut self, targets: &Targets, tried: &mut Vec<usize>, deadline: Instant) -> bool {
        let mut rows = std::mem::take(&mut self.rows);
        rows.retain(|at| !targets.rows[*at].peer.has_left());
        tried.retain(|at| !rows.contains(at));

        let has_time =
            |since: Instant| Instant::now() + 2 * GATEWAY_PAUSE < deadline.min(since + GATEWAY_GAP_MAX);
        !rows.is_empty() && self.since.is_some_and(has_time)
    }
}

/// A call that is sent to one host after another.
struct PendingCall {
    /// The request. Fields that differ by host are set before each attempt.
    request: Request,
    deadline: Instant,
    idempotent: bool,
    revision: Option<u64>,
    long_poll: bool,
}

impl PendingCall {
    fn new(call: Call, id: InvocationId) -> (Self, Option<Binder>) {
        let request = Request {
            id,
            target: call.target,
            interface: call.interface,
            function: call.function,
            remaining_ms: 0,
            sent_ms: 0,
            hops: call.hops,
            trace: call.trace,
            caller: call.caller,
            revision: None,
            links: call.links,
            from: None,
            echo_ms: None,
            reply_len_max: None,
            stream: None,
            body: call.body,
        };
        let pending = Self {
            request,
            deadline: call.deadline,
            idempotent: call.idempotent,
            revision: call.revision,
            long_poll: call.long_poll,
        };
        (pending, call.stream)
    }
}

impl Shared {
    pub(super) fn peers(&self) -> Vec<Arc<Peer>> {
        let mut peers = self.peers.lock();
        peers.retain(|_, peer| peer.strong_count() > 0);
        peers.values().filter_map(Weak::upgrade).collect()
    }

    fn find_peer(&self, address: &Address) -> Option<Arc<Peer>> {
        self.peers.lock().get(address)?.upgrade()
    }

    fn peer(&self, address: &Address) -> Result<Arc<Peer>, SubjectError> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(address).and_then(Weak::upgrade) {
            return Ok(peer);
        }
        let control: Subject = self.subjects.control(address.as_str())?;
        let peer = Arc::new(Peer::new(address.clone(), Some(control)));
        if let Some(len) = self.payload_limits.lock().get(address) {
            peer.set_payload_len_max(*len);
        }
        peers.insert(address.clone(), Arc::downgrade(&peer));
        Ok(peer)
    }

    fn subject_peer(&self, subject: &Subject) -> Arc<Peer> {
        let address = Address::of_subject(subject);
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&address).and_then(Weak::upgrade) {
            return peer;
        }
        let peer = Arc::new(Peer::new(address.clone(), None));
        peers.insert(address, Arc::downgrade(&peer));
        peer
    }

    fn random(&self) -> u64 {
        mix(self.random.fetch_add(1, Relaxed))
    }

    fn may_retry(&self) -> bool {
        let may = self.budget.try_retry();
        if !may {
            self.counters.retries_refused.fetch_add(1, Relaxed);
        }
        may
    }

    fn read_reply(
        &self,
        row: &Row,
        pending: &PendingCall,
        reply: &Bytes,
    ) -> Result<Returned, (Failure, Next)> {
        let reply = Reply::decode(reply).map_err(|error| {
            let failure = Failure::started(
                FailureKind::Unavailable,
                format!("the reply can't be decoded: {error}"),
            );
            (failure, Next::Nothing)
        })?;

        let Request { target, sent_ms, .. } = &pending.request;
        let now_ms = self.clock.now_ms();
        row.peer.record_reply(reply.load, reply.leaving, now_ms);
        reply
            .clock_ms
            .inspect(|stamp| row.peer.set_echo(*stamp, *sent_ms));
        if reply.batches {
            row.peer.set_batches();
        }

        // A host that could not decode the request does not know its id.
        if reply.id != pending.request.id && reply.id != InvocationId([0; 16]) {
            let failure = Failure::started(
                FailureKind::Unavailable,
                "the reply carries the id of a different call",
            );
            return Err((failure, Next::Nothing));
        }

        let failure = match reply.outcome {
            Ok(body) => {
                row.peer.record_room(target, now_ms);
                return Ok(Returned {
                    body,
                    reports_failure: reply.reports_failure,
                    wrote: reply.wrote,
                });
            }
            Err(failure) => failure,
        };

        let next = match (failure.kind, reply.clock_ms) {
            _ if failure.may_have_started => match failure.kind {
                FailureKind::Unavailable if pending.idempotent => Next::OtherForBudget,
                _ => Next::Nothing,
            },
            (FailureKind::Deadline | FailureKind::Unavailable, Some(stamp)) => Next::Same(stamp),
            _ if reply.leaving => Next::Other,
            (FailureKind::Overloaded, _) => {
                row.peer.record_full(target, *sent_ms, now_ms);
                Next::OtherWithRoom
            }
            (FailureKind::NotFound, _) => Next::Other,
            (FailureKind::Unavailable | FailureKind::Deadline, _) => Next::OtherForBudget,
            _ => Next::Nothing,
        };
        Err((failure, next))
    }

    fn handle_error(&self, row: &Row, pending: &PendingCall, error: &TransportError) -> (Failure, Next) {
        let failure = |kind| Failure {
            kind,
            may_have_started: error.may_have_started(),
            detail: error.to_string(),
        };
        let ejected = match error {
            TransportError::NoResponders(_) => row.peer.eject(),
            TransportError::Timeout { .. } => row.peer.record_timeout(pending.request.sent_ms),
            _ => false,
        };
        if ejected {
            self.counters.ejected.fetch_add(1, Relaxed);
        }
        match error {
            TransportError::NoResponders(_) if row.ring == Ring::Far => {
                (failure(FailureKind::Unavailable), Next::OtherOrAgain)
            }
            TransportError::NoResponders(_) => (failure(FailureKind::Unavailable), Next::Other),
            TransportError::Timeout { .. } => (failure(FailureKind::Deadline), Next::Nothing),
            TransportError::ConnectionLost(_) if pending.idempotent => {
                (failure(FailureKind::Unavailable), Next::OtherForBudget)
            }
            TransportError::Full => (failure(FailureKind::Overloaded), Next::Nothing),
            TransportError::ConnectionLost(_)
            | TransportError::Disconnected
            | TransportError::TooLarge { .. } => (failure(FailureKind::Unavailable), Next::Nothing),
        }
    }
}

/// Maps a number to a pseudo-random number (splitmix64).
pub(crate) fn mix(number: u64) -> u64 {
    let mut z = number
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
