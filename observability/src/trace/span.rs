//! A span while it runs, and the context that it passes on.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use http::HeaderMap;
use parking_lot::Mutex;

use super::guest::{GuestSpan, NAME_LEN_MAX};
use super::record::{Exception, Subject};
use super::{Kind, Name, Peer, Position, Recorder, SpanRecord, Statement};
use crate::metrics::{Outcome, RequestResult, Timing, Value};
use crate::propagators::{Propagators, has_context};
use crate::{TraceContext, truncated, verbosity};

/// The longest cause and the longest text of an attribute, in bytes: guests and clients write them.
pub(super) const TEXT_LEN_MAX: usize = 512;

/// The trace context that arrived with a request, a call or a message.
#[derive(Debug, Clone, Default)]
pub struct Parent {
    /// Its W3C context.
    pub trace: Option<TraceContext>,
    /// What the sender says about sampling, beyond the flag of that context.
    pub sampling: Sampling,
    /// The sender's span, if that is a host of the lattice.
    pub at: Option<Position>,
    /// Its W3C baggage, as [`crate::baggage_of`] returns it.
    pub baggage: Option<Arc<str>>,
    /// Whether a probe of a rollout caused it, instead of real traffic.
    pub is_probe: bool,
    /// The bits that identify the injected faults whose header the original request had, or 0.
    pub fault_marks: u32,
}

/// The sampling states of B3 that W3C's context cannot express.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sampling {
    /// The context's flag is the sender's decision. Without a context, the host decides.
    #[default]
    ByContext,
    /// The sender gives a context, but leaves the decision to the host.
    Deferred,
    /// The sender gives only its decision.
    Requested(bool),
}

impl From<Option<TraceContext>> for Parent {
    fn from(trace: Option<TraceContext>) -> Self {
        Self {
            trace,
            ..Self::default()
        }
    }
}

/// A running span, which is recorded when it is dropped. Its outcome is `Cancelled` unless [`Self::end`] set another.
pub struct Span {
    at: Position,
    /// The context that the request came with, or that it got by being sampled.
    trace: Option<Arc<TraceContext>>,
    is_sampled: bool,
    inherited: Inherited,
    start: Instant,
    recording: Option<(&'static Recorder, Mutex<SpanRecord>)>,
    /// The name of an invocation whose span is not recorded.
    unrecorded_name: Option<Box<Name>>,
}

/// The values that a span passes on to the spans within it.
#[derive(Clone)]
struct Inherited {
    baggage: Option<Arc<str>>,
    propagators: Propagators,
    /// The revision of the actor's app, or 0 if it is unknown.
    revision: u32,
    fault_marks: u32,
    is_probe: bool,
    /// Whether hosts decide which requests are sampled. They do so only if they export spans.
    has_sampler: bool,
    /// Whether an operator's raised sampling has selected the request.
    is_raised: bool,
}

impl Span {
    pub(super) fn start(
        recorder: Option<&'static Recorder>,
        parent: Parent,
        kind: Kind,
        actor: &Arc<str>,
        name: Name,
        start: Instant,
    ) -> Self {
        let at = parent.at.map_or_else(Position::root, Position::next);
        let remote_id = parent.trace.as_ref().map(|trace| trace.span_id);
        let sender_id = parent.at.map(|at| at.span_id);

        let export = recorder.and_then(|recorder| recorder.export.as_ref());
        let is_sampled = export.is_some_and(|(sampler, _)| match &parent.trace {
            // In these two cases the sender has decided.
            None if sender_id.is_some() => false,
            Some(trace) if remote_id == sender_id => trace.sampled,
            Some(trace) if parent.sampling == Sampling::Deferred => sampler.decide(None, trace.trace_id),
            None if let Sampling::Requested(is_wanted) = parent.sampling => sampler.decide(
                Some(&TraceContext::new(at.root.0, at.span_id, is_wanted)),
                at.root.0,
            ),
            trace => sampler.decide(trace.as_ref(), at.root.0),
        });

        let new = || TraceContext::new(at.root.0, at.span_id, true);
        let propagators = recorder.map_or_else(Propagators::default, |recorder| recorder.propagators);
        let mut span = Self {
            at,
            trace: parent.trace.or_else(|| is_sampled.then(new)).map(Arc::new),
            is_sampled,
            inherited: Inherited {
                baggage: parent.baggage.filter(|_| propagators.baggage),
                propagators,
                revision: 0,
                is_probe: parent.is_probe,
                fault_marks: parent.fault_marks,
                has_sampler: export.is_some(),
                is_raised: false,
            },
            start,
            recording: None,
            unrecorded_name: None,
        };
        if verbosity::samples(actor, at.root.0) {
            span.raise();
        }

        if let Some(recorder) = recorder.filter(|recorder| span.is_sampled || recorder.recent.is_used()) {
            // An exported span must have a parent that is also exported.
            let parent_id = sender_id.filter(|_| !is_sampled).or(remote_id);
            let mut record = span.record(parent_id.unwrap_or_default(), kind, actor, name);
            // Nobody waits for a message's handler, so its failure is no failure of its publisher.
            record.is_entry = parent.at.is_none() || kind == Kind::Consumer;
            span.recording = Some((recorder, Mutex::new(record)));
        } else {
            span.unrecorded_name = Some(name.into());
        }

        span
    }

    /// Starts a span within this one.
    pub fn child(&self, kind: Kind, actor: &Arc<str>, name: &Name, start: Instant) -> Self {
        let mut span = Self {
            at: self.at.next(),
            trace: self.trace.clone(),
            is_sampled: self.is_sampled,
            inherited: self.inherited.clone(),
            start,
            recording: None,
            unrecorded_name: None,
        };
        if let Some((recorder, _)) = self.recording {
            // The caller may belong to another app.
            if kind == Kind::Server && verbosity::samples(actor, span.at.root.0) {
                span.raise();
            }
            span.recording = Some((
                recorder,
                Mutex::new(span.record(self.at.span_id, kind, actor, name.clone())),
            ));
        } else if kind == Kind::Server {
            span.unrecorded_name = Some(name.clone().into());
        }
        span
    }

    /// Samples this span and the spans within it. A host that exports nothing only records their attributes.
    #[cold]
    fn raise(&mut self) {
        self.inherited.is_raised = true;
        if self.inherited.has_sampler {
            let new = TraceContext::new(self.at.root.0, self.at.span_id, true);
            self.trace.get_or_insert_with(|| Arc::new(new));
            self.is_sampled = true;
        }
    }

    /// Sets the revision of the app, for this span and for the spans that start within it.
    #[inline]
    pub fn set_revision(&mut self, revision: u64) {
        self.inherited.revision = revision.try_into().unwrap_or_default();
    }

    /// Records the provider that serves this operation.
    pub fn set_peer(&self, peer: Arc<Peer>) {
        if let Some((_, record)) = &self.recording
            && let Name::Operation(_, known) = &mut record.lock().name
        {
            *known = Some(peer);
        }
    }

    /// Records the route that the app's framework has matched.
    pub fn set_route(&self, route: Arc<str>) {
        self.change(|record| record.subject = Some(Subject::Route(route)));
    }

    /// Records the statement that this operation runs.
    pub fn set_statement(&self, statement: Arc<Statement>) {
        self.change(|record| record.subject = Some(Subject::Statement(statement)));
    }

    /// Makes the span internal, because another span is the server span of its request.
    pub fn set_internal(&self) {
        self.change(|record| record.kind = Kind::Internal);
    }

    /// Adds the attributes and the events that a guest has given to the span of its invocation.
    pub fn add_from_guest(&self, guest: &GuestSpan) {
        self.change(|record| {
            let details = record.details.get_or_insert_default();
            details.guest.get_or_insert_default().add(guest);
        });
    }

    fn change(&self, change: impl FnOnce(&mut SpanRecord)) {
        if let Some((_, record)) = &self.recording {
            change(&mut record.lock());
        }
    }

    /// Makes the span an error although it ends normally, because its answer reports a failure. Call it before
    /// [`Self::end`].
    pub fn set_failed(&self) {
        if let Some((_, record)) = &self.recording {
            record.lock().has_failed = true;
        }
    }

    /// Notes that nobody waits for its answer any more. Returns whether the wait was so long that this is a failure.
    #[cold]
    pub fn abandon(&self, now: Instant) -> bool {
        self.abandon_after(now.saturating_duration_since(self.start))
    }

    /// Like [`Self::abandon`], for a caller that has `waited` for only a part of the span.
    pub fn abandon_after(&self, waited: std::time::Duration) -> bool {
        let has_failed = RequestResult::is_abandoned(waited);
        if has_failed {
            self.set_failed();
            self.set_cause(&format_args!(
                "the caller gave up after {} s without an answer",
                waited.as_secs()
            ));
        }
        has_failed
    }

    /// Makes the guest's span `id` the parent of this span.
    pub fn set_parent(&self, id: u64) {
        if let Some((_, record)) = &self.recording {
            record.lock().parent_id = id;
        }
    }

    /// Records a span of the guest of this invocation.
    pub fn record_guest(&self, actor: &Arc<str>, guest: GuestSpan) {
        let name = Name::Guest(
            truncated(&guest.name, NAME_LEN_MAX)
                .replace(char::is_control, " ")
                .into(),
        );
        let span = self.child(guest.kind, actor, &name, guest.time.start);
        let Some((recorder, record)) = &span.recording else {
            return;
        };
        if let Some(error) = &guest.error {
            span.set_cause(error);
        }
        span.end(
            if guest.error.is_some() {
                Outcome::RefusedByGuest
            } else {
                Outcome::Ok
            },
            guest.time.end,
        );
        let mut record = record.lock();
        (record.at.span_id, record.parent_id) = (guest.id, guest.parent.unwrap_or(self.at.span_id));
        if span.is_described(recorder, &record) {
            let details = record.details.get_or_insert_default();
            details.guest.get_or_insert_default().add(&guest);
        }
    }

    #[inline]
    fn is_described(&self, recorder: &Recorder, record: &SpanRecord) -> bool {
        self.is_sampled
            || record.retains.is_some()
            || self.inherited.is_raised
            || record.is_error()
            || record.is_rejected()
            || recorder.describes_all.load(Relaxed)
    }

    fn record(&self, parent_id: u64, kind: Kind, actor: &Arc<str>, name: Name) -> SpanRecord {
        SpanRecord {
            at: self.at,
            trace_id: self.trace_id().unwrap_or(self.at.root.0),
            parent_id,
            kind,
            actor: actor.clone(),
            name,
            start: self.start,
            duration: Duration::ZERO,
            outcome: Outcome::Cancelled,
            status: 0,
            revision: 0,
            has_failed: false,
            is_entry: false,
            is_sampled: self.is_sampled,
            retains: None,
            subject: None,
            details: None,
        }
    }

    /// Calls `read` with the name of the span, which must be the span of an invocation.
    pub fn with_name<T>(&self, read: impl FnOnce(&Name) -> T) -> Option<T> {
        match &self.recording {
            Some((_, record)) => Some(read(&record.lock().name)),
            None => self.unrecorded_name.as_deref().map(read),
        }
    }

    #[inline]
    pub fn at(&self) -> Position {
        self.at
    }

    #[inline]
    pub fn started(&self) -> Instant {
        self.start
    }

    #[inline]
    pub fn is_sampled(&self) -> bool {
        self.is_sampled
    }

    /// The id of its trace, if the request came with one or is sampled.
    #[inline]
    pub fn trace_id(&self) -> Option<u128> {
        self.trace.as_ref().map(|trace| trace.trace_id)
    }

    /// The W3C context to send to other systems. An unsampled span is not exported, so it forwards the context that it
    /// received.
    #[inline]
    pub fn context(&self) -> Option<TraceContext> {
        let mut context = TraceContext::clone(self.trace.as_ref()?);
        if self.is_sampled {
            (context.span_id, context.sampled) = (self.at.span_id, true);
        }
        Some(context)
    }

    /// Writes the trace context and the baggage into the headers of an HTTP request that is sent within this span.
    pub fn inject(&self, headers: &mut HeaderMap) {
        // The receiver learns of a decision against sampling too, so that it does not record a part of the trace.
        let declined = || TraceContext::new(self.at.root.0, self.at.span_id, false);
        let context = self
            .context()
            .or_else(|| self.inherited.has_sampler.then(declined));
        // A host that exports nothing must not break the trace of an app that has its own exporter.
        let context = context.filter(|_| self.inherited.has_sampler || !has_context(headers));
        self.inherited
            .propagators
            .inject(context.as_ref(), self.baggage(), headers);
    }

    /// The W3C baggage that its request arrived with.
    #[inline]
    pub fn baggage(&self) -> Option<&str> {
        self.inherited.baggage.as_deref()
    }

    /// Whether a probe of a rollout caused it, instead of real traffic.
    #[inline]
    pub fn is_probe(&self) -> bool {
        self.inherited.is_probe
    }

    /// See [`Parent::fault_marks`].
    pub fn fault_marks(&self) -> u32 {
        self.inherited.fault_marks
    }

    /// Adds attributes, if it is sampled or has turned out to be worth retaining. Call it after it has ended.
    pub fn describe<const N: usize>(&self, attributes: impl FnOnce() -> [(&'static str, Value); N]) {
        let Some((recorder, record)) = &self.recording else {
            return;
        };
        let mut record = record.lock();
        if self.is_described(recorder, &record) {
            add_attributes(&mut record, attributes());
        }
    }

    /// Like [`Self::describe`], but adds the attributes to any span. It allocates memory.
    pub fn set_attributes<const N: usize>(&self, attributes: [(&'static str, Value); N]) {
        if let Some((_, record)) = &self.recording {
            add_attributes(&mut record.lock(), attributes);
        }
    }

    /// Records why the span failed. Only the first cause is kept.
    pub fn set_cause(&self, cause: &dyn fmt::Display) {
        let Some((_, record)) = &self.recording else {
            return;
        };
        let mut record = record.lock();
        if record.cause().is_none() {
            record.details.get_or_insert_default().cause = truncated(&cause.to_string(), TEXT_LEN_MAX);
        }
    }

    /// Records the class of the operation's error, such as an SQLSTATE.
    pub fn set_error_code(&self, code: Value) {
        self.change(|record| record.details.get_or_insert_default().error_code = Some(code));
    }

    /// Records an exception. The span keeps the first uncaught one, or else the last one.
    pub fn set_exception(&self, exception: &Exception) {
        self.change(|record| {
            let known = &mut record.details.get_or_insert_default().exception;
            if known.as_ref().is_none_or(|known| !known.is_uncaught) {
                *known = Some(Box::new(Exception {
                    kind: truncated(&exception.kind, NAME_LEN_MAX),
                    message: truncated(&exception.message, TEXT_LEN_MAX),
                    ..*exception
                }));
            }
        });
    }

    /// Records the outcome and the duration. A failure is never overwritten by a later outcome.
    pub fn end(&self, outcome: Outcome, now: Instant) -> Timing {
        self.update(now, |record| {
            if !record.outcome.is_failure() {
                record.outcome = outcome;
            }
        })
    }

    /// Records that the HTTP response headers are ready. Time after this, such as streaming, does not make the span
    /// slow.
    pub fn respond(&self, status: u16, now: Instant) -> Timing {
        self.update(now, |record| record.status = status)
    }

    fn update(&self, now: Instant, change: impl FnOnce(&mut SpanRecord)) -> Timing {
        let mut timing = Timing::from(now.saturating_duration_since(self.start));
        let Some((recorder, record)) = &self.recording else {
            return timing;
        };
        let mut record = record.lock();
        let is_slow = record.status == 0 && timing.duration >= recorder.slow;
        // Record at least 1 ns, because a duration of zero means that the span has not ended.
        record.duration = timing.duration.max(Duration::from_nanos(1));
        change(&mut record);
        if record.is_entry && record.retains.is_none() && (is_slow || record.is_error()) {
            record.retains = Some(recorder.retention.admit(&record.actor, now));
        }
        if self.is_sampled || record.retains == Some(true) {
            timing.span = Some((record.trace_id, self.at.span_id));
        }
        timing
    }

    /// Makes this the [`current`] span of the thread, whose ids log lines get.
    #[inline]
    pub fn enter(&self) -> Entered {
        let current = Current {
            at: self.at,
            trace_id: self.trace_id().unwrap_or(self.at.root.0),
            is_sampled: self.is_sampled,
            revision: self.inherited.revision,
        };
        Entered(CURRENT.replace(Some(current)), PhantomData)
    }
}

fn add_attributes<const N: usize>(record: &mut SpanRecord, attributes: [(&'static str, Value); N]) {
    let bounded = attributes.map(|(key, value)| match value {
        Value::Shared(text) if text.len() > TEXT_LEN_MAX => {
            (key, truncated(&text, TEXT_LEN_MAX).as_str().into())
        }
        value => (key, value),
    });
    record.details.get_or_insert_default().attributes.extend(bounded);
}

impl Drop for Span {
    fn drop(&mut self) {
        let Some((_, record)) = &mut self.recording else {
            return;
        };
        if record.get_mut().duration.is_zero() {
            self.end(Outcome::Cancelled, Instant::now());
        }
        let Some((recorder, record)) = self.recording.take() else {
            return;
        };
        let mut record = record.into_inner();
        record.revision = self.inherited.revision;
        if let Some((_, queue)) = recorder.export.as_ref().filter(|_| self.is_sampled) {
            if let Some(state) = self
                .trace
                .as_ref()
                .and_then(|trace| trace.state.as_ref()?.to_str().ok())
            {
                record.details.get_or_insert_default().state = state.to_owned();
            }
            queue.push(|| record.clone());
        }
        let retains = record.retains == Some(true);
        recorder.recent.push(record);
        if retains {
            recorder.retention.request(self.at.root, true);
        }
    }
}

/// The ids of the span that a thread works for.
#[derive(Debug, Clone, Copy)]
pub struct Current {
    pub at: Position,
    pub trace_id: u128,
    pub is_sampled: bool,
    /// The revision of the actor's app, or 0 if it is unknown.
    pub revision: u32,
}

thread_local!(static CURRENT: Cell<Option<Current>> = const { Cell::new(None) });

/// The span that was [entered](Span::enter) last on this thread, or else the current step of the control plane.
pub fn current() -> Option<Current> {
    CURRENT.get().or_else(super::step::current)
}

/// Restores the previous span when it is dropped. It is not `Send`, so a task can't hold it while it waits.
pub struct Entered(Option<Current>, PhantomData<*const ()>);

impl Drop for Entered {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}
