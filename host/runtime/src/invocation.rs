//! An invocation: one call of an exported function.
//!
//! This module holds an invocation's identity, processor-time account and log budget. It must not know HTTP: the host
//! turns requests into invocations, and failures into responses. See [`crate::record`] for the measurements of an
//! invocation, and [`crate::call`] for calls between actors.

mod activity;
pub(crate) mod after_response;
pub(crate) mod awaited;
mod causes;
mod client;
mod guest_spans;
mod jobs;
mod log;
mod nested;
mod report;
mod reported_telemetry;
pub(crate) mod start_up;

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use weft_capabilities::sql::consistency::Consistency;
use weft_capabilities::sql::last_row::LastRow;
use weft_capabilities::sql::server_error::ServerError;
use weft_compose::{ActorName, Capability};
use weft_engine::admission::Permit;
use weft_engine::cpu::CpuAccount;
use weft_observability::metrics::{RequestResult, ShedReason};
pub use weft_observability::trace::InvocationId;
use weft_observability::trace::{Kind, Name, Span, Tracer};
use weft_observability::{logs, verbosity};
use weft_secrets::Secret;

pub(crate) use self::activity::Ending as ActivityEnding;
pub use self::activity::{Activity, FrameworkRoute, ManifestRoute};
use self::after_response::AfterResponse;
use self::awaited::AwaitedCalls;
pub use self::causes::Causes;
use self::client::Client;

pub(crate) use self::guest_spans::GuestSpans;
pub use self::jobs::{CurrentJob, JobContext};
pub use self::log::LogLine;
use self::nested::{NestedCalls, NewCalls};
use self::start_up::StartUp;
use crate::actor_info::ActorInfo;
use crate::callee::ActorIndex;
use crate::error::{CallError, ErrorKind};
use crate::link::{Import, Links, SelectedLinks};
use crate::snapshot::{ActorState, Snapshot};
use crate::tape::{Origin, Tape};

/// The longest allowed chain of calls between actors. Real chains have three or four calls. A much longer chain means
/// that actors call each other in a loop, and each call occupies an instance.
pub const HOPS_MAX: u8 = 32;

/// The caller of an invocation.
#[derive(Clone)]
pub enum Caller {
    /// An actor on this host.
    Actor(Arc<ActorInfo>),
    /// An actor or a trigger on another host, by its name.
    Remote(Arc<str>),
}

impl Caller {
    /// The caller's name.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Actor(actor) => actor.name.as_str(),
            Self::Remote(name) => name,
        }
    }
}

/// A call from another host.
pub struct RemoteCall {
    /// Its caller.
    pub caller: String,
    /// Number of calls that led to it.
    pub hops: u8,
    /// The caller's deadline. The callee's own timeout applies if it ends earlier.
    pub deadline: Instant,
    /// The id of the caller's span, if it is known.
    pub parent: Option<u64>,
    /// Its span, which started when it arrived here.
    pub span: Span,
}

/// The state that all parts of a running invocation share.
pub struct Invocation {
    /// Its ID.
    pub id: InvocationId,
    /// The called actor.
    pub actor: Arc<ActorInfo>,
    /// The snapshot that was current when the invocation, or its root call, arrived. The invocation uses no other.
    pub state: Arc<Snapshot>,
    at: ActorIndex,
    /// Its caller; `None` for a root call.
    pub caller: Option<Caller>,
    /// Number of calls that led to it; 0 for a root call.
    pub hops: u8,
    /// When it arrived.
    pub arrived: Instant,
    /// When its answer is due. For an HTTP request, that is the head of the response, and [`Self::head_due`] can be later.
    pub answer_due: Instant,
    /// When it must end, once it has sent the head of a response.
    stream_end: OnceLock<Instant>,
    /// Whether it handles an HTTP request.
    may_stream: AtomicBool,
    /// Its span, sampled or not.
    pub span: Span,
    /// Its processor time.
    pub cpu: CpuAccount,
    /// The failures and panics that occurred during the invocation.
    pub causes: Causes,
    /// Its routes and its waits.
    pub activity: Activity,
    /// The links that it selected by name.
    pub selected: SelectedLinks,
    /// Its part in durable calls.
    pub jobs: JobContext,
    /// The number of bytes that the guest has written to bodies and that have not been read yet.
    pub unread_bytes: AtomicUsize,
    /// Its tape, if it is recorded or replayed.
    pub tape: Option<Arc<Tape>>,
    /// The writes that its reads must see, if it belongs to a request that may reach a database with standbys.
    pub consistency: OnceLock<Arc<Consistency>>,
    /// The spans that its guest records itself.
    pub(crate) guest_spans: OnceLock<Box<GuestSpans>>,
    /// The row that its statements have inserted last.
    last_row: OnceLock<LastRow>,
    /// The deadline that its guest has set for the next SQL operation.
    pub(crate) next_sql_deadline: parking_lot::Mutex<Option<Instant>>,
    /// The database's own errors for the last call of the guest that has failed, by the position of the statement in that call.
    pub(crate) server_errors: parking_lot::Mutex<Vec<Option<Arc<ServerError>>>>,
    /// The invocation that runs the instance, if this request shares its instance with other requests.
    instance: OnceLock<Arc<Invocation>>,
    /// The calls of other actors that its guest awaits.
    pub(crate) awaited: OnceLock<Box<AwaitedCalls>>,
    /// The start-up that its guest runs first, if there is one.
    pub(crate) start_up: StartUp,
    client: Client,
    after_response: AfterResponse,
    new_calls: NewCalls,
    expired: AtomicBool,
    /// Whether it was cancelled or has failed, so that its guest did not choose to drop what was still running.
    pub(crate) is_interrupted: AtomicBool,
    failed: AtomicBool,
    log_bytes: AtomicU64,
    log_was_truncated: AtomicBool,
}

impl Invocation {
    /// When the invocation must end. Sending the head of a response moves this to the end of the stream.
    #[inline]
    pub fn deadline(&self) -> Instant {
        match self.stream_end.get() {
            Some(end) => self.end_of_grace().map_or(*end, |grace| grace.min(*end)),
            None => self.head_due(),
        }
    }

    /// The deadline of a transaction, which may begin before the head of a response and last into its stream.
    pub(crate) fn transaction_deadline(&self) -> Instant {
        match self.stream_end.get() {
            None if self.is_request() => self.answer_due + self.actor.limits.stream_timeout,
            _ => self.deadline(),
        }
    }

    /// Whether the invocation first waits for a processor. Nobody repeats a schedule, and a callee on this host runs in its caller's turn.
    fn needs_processor(&self) -> bool {
        let has_own_task = self.is_request() || matches!(self.caller, Some(Caller::Remote(_)));
        has_own_task && self.is_awaited() && !self.span.is_probe()
    }

    /// Acquires a slot.
    ///
    /// # Errors
    /// The reason why the call was shed.
    pub async fn admit(&self) -> Result<Permit, ShedReason> {
        let (target, is_root) = (self.target(), self.hops == 0);
        let admission = &target.actor.admission;
        if !admission.has_processor() && self.needs_processor() {
            Box::pin(admission.wait_for_processor(target.wait_max(is_root, self.answer_due))).await?;
        }
        target.admit(is_root, self.answer_due).await
    }

    /// Notes that the invocation handles an HTTP request.
    pub fn expect_stream(&self) {
        self.may_stream.store(true, Ordering::Relaxed);
    }

    /// Whether the invocation handles an HTTP request.
    pub fn is_request(&self) -> bool {
        self.may_stream.load(Ordering::Relaxed)
    }

    /// Whether a client or an actor has yet to get its answer. Nobody waits for a job, a message or a schedule.
    pub(crate) fn is_awaited(&self) -> bool {
        let has_sender = self.is_request() || self.caller.is_some();
        has_sender
            && self.stream_end.get().is_none()
            && self.jobs.current().is_none()
            && !self.causes.is_unattended()
            && !self.has_broken_upload()
    }

    /// Whether a server has failed if this invocation drops a request to it after it has `waited` in vain. That is so after the guest's
    /// own timeout, and if a client has given up.
    pub(crate) fn has_given_up(&self, waited: Duration) -> bool {
        /// A guest that drops a request sooner has not waited for its answer.
        const TIMEOUT_MIN: Duration = Duration::from_millis(100);

        if self.is_interrupted.load(Ordering::Relaxed) || self.is_deserted() {
            self.is_awaited() && RequestResult::is_abandoned(waited)
        } else {
            waited >= TIMEOUT_MIN
        }
    }

    /// Notes that the guest has given the head of its response. Returns the deadline of the stream.
    pub fn begin_stream(&self) -> Instant {
        *self
            .stream_end
            .get_or_init(|| Instant::now() + self.actor.limits.stream_timeout)
    }

    /// The row that its statements have inserted last.
    pub(crate) fn last_row(&self) -> &LastRow {
        self.last_row.get_or_init(LastRow::default)
    }

    /// A root call of the actor at `at`, which arrived when its span started.
    pub fn root(state: Arc<Snapshot>, at: ActorIndex, span: Span) -> Arc<Self> {
        Arc::new(Self {
            tape: Self::new_tape(state.actor(at), &span, |_| Origin::Outside),
            ..Self::new(state, at, None, span)
        })
    }

    /// A replay of an invocation of the actor at `at`, whose calls `tape` answers.
    pub fn replay(state: Arc<Snapshot>, at: ActorIndex, tape: Arc<Tape>) -> Arc<Self> {
        let actor = &state.actor(at).actor.info.caller;
        let span = Tracer::default().start(
            None.into(),
            Kind::Internal,
            actor,
            Name::Event("replay".into()),
            Instant::now(),
        );
        Arc::new(Self {
            tape: Some(tape),
            ..Self::new(state, at, None, span)
        })
    }

    /// Starts a tape if `target` is recorded. `origin` gets the prefix of the names in its app.
    #[inline]
    fn new_tape(target: &ActorState, span: &Span, origin: impl FnOnce(&str) -> Origin) -> Option<Arc<Tape>> {
        let recorder = target.links.recorder.as_ref().filter(|_| !span.is_probe())?;
        Some(Tape::record(
            recorder,
            origin(target.actor.info.name.app_prefix()),
            span,
        ))
    }

    /// The tape on which the invocation's calls are recorded or replayed.
    #[inline]
    pub(crate) fn active_tape(&self) -> Option<&Arc<Tape>> {
        self.tape.as_ref().filter(|tape| tape.is_active())
    }

    /// Like [`Tape::allows_unrecorded`], but also for an invocation without a tape.
    pub(crate) fn allows_unrecorded(&self, reason: &'static str) -> bool {
        self.tape
            .as_ref()
            .is_none_or(|tape| tape.allows_unrecorded(reason))
    }

    /// Notes that the invocation calls `callee` within `span`, so that their tapes can be joined.
    #[inline]
    pub(crate) fn note_callee(&self, callee: &ActorName, span: &Span) {
        if let Some(tape) = self
            .active_tape()
            .filter(|_| callee.app_prefix() == self.actor.name.app_prefix())
        {
            tape.calls_within(span);
        }
    }

    /// The secret that the actor knows as `key`, or the reason why it has no value.
    pub(crate) fn secret(&self, key: &str) -> Option<&Result<Secret, String>> {
        let secret = self.target().links.secrets.get(key)?;
        self.tape.as_ref().inspect(|tape| tape.read_secret(key));
        Some(secret)
    }

    /// A call of the actor at `at` from another host.
    pub fn remote(state: Arc<Snapshot>, at: ActorIndex, from: RemoteCall) -> Arc<Self> {
        Arc::new(Self {
            tape: Self::new_tape(state.actor(at), &from.span, |app| {
                from.parent
                    .filter(|_| from.caller.starts_with(app))
                    .map_or(Origin::Outside, Origin::Remote)
            }),
            hops: from.hops,
            caller: Some(Caller::Remote(from.caller.into())),
            ..Self::new(state, at, Some(from.deadline), from.span)
        })
    }

    /// Creates the internal invocation that runs a shared instance until `deadline`. It is not recorded.
    pub(crate) fn for_instance(&self, deadline: Instant) -> Arc<Self> {
        let span = Tracer::default().start(
            None.into(),
            Kind::Internal,
            &self.actor.caller,
            Name::Event("instance".into()),
            Instant::now(),
        );
        Arc::new(Self {
            answer_due: deadline,
            ..Self::new(self.state.clone(), self.at, None, span)
        })
    }

    /// Starts this request in a shared instance that is already running `others` requests. From now on, the instance
    /// gets the processor time of all these requests together, and the log budget of one request.
    pub(crate) fn enter(&self, instance: &Arc<Self>, others: u32) {
        self.instance
            .get_or_init(|| instance.clone())
            .cpu
            .share_with(others);
        instance.log_bytes.store(0, Ordering::Relaxed);
        instance.log_was_truncated.store(false, Ordering::Relaxed);
    }

    /// The invocation whose [`Metered`] future runs the guest. This is `self` unless the instance is shared.
    pub(crate) fn runner(&self) -> &Self {
        self.instance.get().map_or(self, |instance| instance)
    }

    /// Starts a span for an operation that the guest requests. Its parent is the guest's active span, if any.
    pub(crate) fn child_span(&self, kind: Kind, name: &Name) -> Span {
        let span = self.span.child(kind, &self.actor.caller, name, Instant::now());
        if let Some(parent) = self.guest_spans.get().and_then(|spans| spans.parent_for_host()) {
            span.set_parent(parent);
        }
        span
    }

    /// The id of the guest's active span, or of the invocation's span. An operation that starts in another task needs it in
    /// advance, because the guest may have left that span by then.
    pub(crate) fn active_span_id(&self) -> u64 {
        let of_guest = self.guest_spans.get().and_then(|spans| spans.parent_for_host());
        of_guest.unwrap_or_else(|| self.span.at().span_id)
    }

    /// The hop count for a nested call of this invocation.
    ///
    /// # Errors
    /// [`ErrorKind::Denied`] when the chain is [`HOPS_MAX`] long.
    pub fn next_hop(&self) -> Result<u8, CallError> {
        if self.hops >= HOPS_MAX {
            let cause =
                wasmtime::format_err!("calls between actors can't be nested more than {HOPS_MAX} deep");
            return Err(CallError::refused(ErrorKind::Denied, Some(cause)));
        }
        Ok(self.hops + 1)
    }

    /// Creates a nested call to the actor at `at`. Its deadline is no later than `due`.
    ///
    /// # Errors
    /// [`ErrorKind::Denied`] when the chain is [`HOPS_MAX`] long.
    pub fn child(
        &self,
        at: ActorIndex,
        parent: &Span,
        name: &Name,
        due: Option<Instant>,
    ) -> Result<Arc<Self>, CallError> {
        let hops = self.next_hop()?;
        let span = parent.child(
            Kind::Server,
            &self.state.actor(at).actor.info.caller,
            name,
            parent.started(),
        );
        Ok(Arc::new(Self {
            hops,
            tape: Self::new_tape(self.state.actor(at), &span, |app| match self.active_tape() {
                Some(tape) if app == self.actor.name.app_prefix() => {
                    Origin::Local(tape.clone(), parent.at().span_id)
                }
                _ => Origin::Outside,
            }),
            caller: Some(Caller::Actor(self.actor.clone())),
            consistency: self.consistency.clone(),
            ..Self::new(self.state.clone(), at, due, span)
        }))
    }

    fn new(state: Arc<Snapshot>, at: ActorIndex, due: Option<Instant>, mut span: Span) -> Self {
        span.set_revision(state.actor(at).app_revision);
        let actor = state.actor(at).actor.info.clone();
        let arrived = span.started();
        let own_deadline = arrived + actor.limits.timeout;

        Self {
            id: span.at().invocation(),
            cpu: CpuAccount::new(actor.limits.cpu_time),
            causes: Causes::default(),
            activity: Activity::default(),
            selected: SelectedLinks::default(),
            jobs: JobContext::default(),
            unread_bytes: AtomicUsize::new(0),
            actor,
            state,
            at,
            caller: None,
            hops: 0,
            arrived,
            answer_due: due.map_or(own_deadline, |due| due.min(own_deadline)),
            stream_end: OnceLock::new(),
            may_stream: AtomicBool::new(false),
            span,
            tape: None,
            consistency: OnceLock::new(),
            guest_spans: OnceLock::new(),
            last_row: OnceLock::new(),
            next_sql_deadline: parking_lot::Mutex::new(None),
            server_errors: parking_lot::Mutex::default(),
            instance: OnceLock::new(),
            awaited: OnceLock::new(),
            start_up: StartUp::default(),
            client: Client::default(),
            after_response: AfterResponse::default(),
            new_calls: NewCalls::default(),
            expired: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            log_bytes: AtomicU64::new(0),
            log_was_truncated: AtomicBool::new(false),
        }
    }

    /// The called actor, with its links.
    pub fn target(&self) -> &ActorState {
        self.state.actor(self.at)
    }

    /// The links that the guest's calls of `import` currently use.
    pub fn links(&self, import: Import) -> &Links {
        self.target().links.by(self.selected.of(import))
    }

    /// Whether `links` lead to a provider of another app that does not allow this actor. The invocation remembers such a denial.
    pub(crate) fn is_denied(&self, links: &Links, capability: Capability) -> bool {
        let is_denied = links.denies(capability);
        if is_denied {
            self.causes.note_denial(&"the use of another app's provider");
        }
        is_denied
    }

    /// Counts a failure of `callee` that this invocation handles, if both actors are in an app that is being rolled out. The
    /// request succeeds in spite of the failure, so the rollout would otherwise promote a broken callee.
    pub(crate) fn count_for_rollout(&self, callee: &str) {
        if callee.starts_with(self.actor.name.app_prefix())
            && !self.is_deserted()
            && let Some(split) = self.state.split(&self.actor.name)
        {
            split
                .stats
                .begin(self.target().app_revision == split.revision)
                .end(true);
        }
    }

    /// Counts a failure for the route of a client's request, which the listener has counted by its good status.
    pub(crate) fn count_failure_for_route(&self) {
        let Some(own) = self.activity.manifest_route() else {
            return;
        };
        let leads_here = |target| self.state.info(target).name == self.actor.name;
        let mut routes = self.state.routes.all();
        if let Some(route) =
            routes.find(|route| route.path == *own.path && route.target.is_some_and(leads_here))
        {
            self.actor
                .metrics
                .count_failed_response([route.host.as_deref().unwrap_or_default(), &route.path]);
        }
    }

    /// Counts an exception for a rollout, if the source of the call cannot see it in the answer.
    pub(crate) fn count_exception_for_rollout(&self, is_in_answer: bool) {
        let app = self.actor.name.app_prefix();
        let caller = self.caller.as_ref().map(Caller::as_str);
        if !is_in_answer {
            if let Some(split) = self.state.split(&self.actor.name) {
                split
                    .stats
                    .add_error(self.target().app_revision == split.revision);
            }
        } else if caller.is_some_and(|caller| caller.starts_with(app)) {
            self.count_for_rollout(app);
        }
    }

    /// Records that the invocation is about to be dropped because of its deadline, not because its caller left.
    pub fn expire(&self) {
        self.expired.store(true, Ordering::Relaxed);
        self.fail();
    }

    /// Marks the instance as about to be dropped before it has finished.
    pub fn fail(&self) {
        self.failed.store(true, Ordering::Release);
    }

    /// Whether [`fail`](Self::fail) was called. If so, a body that ends without being finished is truncated.
    pub fn is_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Whether [`expire`](Self::expire) was called.
    pub(crate) fn is_expired(&self) -> bool {
        self.expired.load(Ordering::Relaxed)
    }

    /// Logs a line from the guest, within the invocation's log budget and the actor's log rate.
    ///
    /// Excess lines are counted and dropped. A warning replaces the first line over the budget, and one line per second
    /// over the rate. A line that the log filter discards costs nothing.
    pub fn log(&self, line: LogLine<'_>) {
        if line.level == tracing::Level::ERROR {
            self.causes.note_logged_error();
        }

        let is_shown = logs::shows_guest_level(line.level) || verbosity::logs(&self.actor.caller, line.level);
        if !is_shown && !self.actor.is_replayed {
            return self.actor.metrics.log_lines(1, false);
        }
        let len = line.message.len() + line.context.map_or(0, str::len) + line.attributes.map_or(0, str::len);
        let cost = len as u64 + LOG_LINE_OVERHEAD;
        let used = self.log_bytes.fetch_add(cost, Ordering::Relaxed) + cost;
        let within = used <= self.actor.limits.log_bytes;
        // Lines over an invocation's budget don't count against the rate of its actor.
        let logged = within && self.actor.may_log(cost + LOG_LINE_FIELDS);
        self.actor.metrics.log_lines(1, !logged);
        if logged {
            line.emit(self);
        } else if within {
            if self.actor.may_log_truncation() {
                let bytes = self.actor.log_bytes_per_s();
                self.log_truncation(&format!(
                    "log cut: this actor wrote more than {bytes} bytes within a second"
                ));
            }
        } else if !self.log_was_truncated.swap(true, Ordering::Relaxed) && self.actor.may_log(LOG_LINE_FIELDS)
        {
            let bytes = self.actor.limits.log_bytes;
            self.log_truncation(&format!("log cut: this invocation wrote more than {bytes} bytes"));
        }
    }

    fn log_truncation(&self, message: &str) {
        let cut = LogLine {
            level: tracing::Level::WARN,
            source: "weft",
            context: None,
            attributes: None,
            message: message.as_bytes(),
        };
        cut.emit(self);
    }
}

/// The bytes charged for each line in addition to its text, so that empty lines are limited too.
const LOG_LINE_OVERHEAD: u64 = 32;
/// The size of the fields that the host adds to a line (time, actor, IDs), which count against the actor's rate.
/// Otherwise a flood of empty lines would produce nine times as much output as the rate allows.
const LOG_LINE_FIELDS: u64 = 272;

/// A future that charges its polls to an invocation's processor-time account, and runs them in the invocation's span.
pub struct Metered<F> {
    /// Fields are dropped in their order, and this field must be dropped before `future`.
    running: Running,
    future: F,
    nested: NestedCalls,
}

/// Notes an interruption before the guest is dropped. The guest's outgoing requests end on other threads, which would otherwise
/// take the interruption for the guest's own timeout, and blame the server.
struct Running {
    call: Arc<Invocation>,
    has_ended: bool,
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.has_ended {
            self.call.is_interrupted.store(true, Ordering::Relaxed);
        }
    }
}

impl<F> Metered<F> {
    /// Charges `future` to `call`.
    pub fn new(call: Arc<Invocation>, future: F) -> Self {
        Self {
            running: Running {
                call,
                has_ended: false,
            },
            future,
            nested: NestedCalls::default(),
        }
    }
}

impl<F: Future> Future for Metered<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // SAFETY: this is a pin projection, which requires that `future` never moves once `self` is pinned. The field
        // is private, and this is the only code that accesses it after construction. `Metered` has no `Drop` or `Unpin`
        // implementation of its own, and is not `repr(packed)`. The other fields are never treated as pinned.
        let (Running { call, has_ended }, future, nested) = unsafe {
            let this = self.get_unchecked_mut();
            (
                &mut this.running,
                Pin::new_unchecked(&mut this.future),
                &mut this.nested,
            )
        };
        let _entered = call.span.enter();
        let _tape = call.active_tape().map(Tape::enter);
        call.cpu.start_poll();
        let polled = future.poll(cx);
        *has_ended = polled.is_ready();
        nested.poll(&call.new_calls, *has_ended, cx);
        call.cpu.end_poll();
        polled
    }
}
