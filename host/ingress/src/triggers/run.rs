//! Runs event triggers: opens their sources, reads events and calls actors to handle them.
//!
//! Each running trigger has a task that reads events. An event is a root call, and is admitted, measured, traced and
//! limited like a request. The reading task never waits for an instance slot. Instead, each event waits for a slot
//! separately, and the number of waiting events is bounded. Only the [`EventSource`] knows the type of its events.
//!
//! A removed trigger stops reading, and its accepted events are handled on the last snapshot that contained its actor.
//! When a trigger changes, the new source is opened before the old source is removed. If a backend closes a source, the
//! reconciler is notified and reopens it.

use std::any::Any;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::{Notify, watch};
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;
use weft_capabilities::Backoff;
use weft_capabilities::queue::{Queued, Receiver};
use weft_compose::{ActorName, HostName};
use weft_observability::trace::{Kind, Name, Parent, Tracer};
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::call;
use weft_runtime::callee::{ActorIndex, Callee};
use weft_runtime::entry::CallSource;
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::invocation::Invocation;
use weft_runtime::snapshot::Snapshot;
use weft_runtime::step::Step;

use crate::host_lattice::HostLattice;
use crate::invoke::GuestTasks;

/// Events of one trigger that are handled at the same time: fewer if its actor has a lower concurrency limit.
const HANDLED_AT_ONCE_MAX: usize = 256;
/// Bytes of accepted events after which a trigger stops reading until some are handled. A value has up to 8 MiB.
const HANDLED_BYTES_MAX: usize = 64 << 20;
/// Sources that are opened at the same time: each takes a request to a server.
const OPENED_AT_ONCE: usize = 32;
/// How long a backend has to open a source. After that it is retried, and the other triggers run meanwhile.
const OPEN_MAX: Duration = Duration::from_secs(10);
/// The pause before reopening a source that its backend closed. It prevents a busy loop if the backend closes every
/// source immediately.
const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// How long an event that its backend does not store may wait for a slot, beyond the actor's own queue. Then it is lost.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(30);
/// The first pause before another attempt to get a slot; it doubles.
const SLOT_RETRY_MIN: Duration = Duration::from_millis(10);
const SLOT_RETRY_MAX: Duration = Duration::from_secs(1);
/// The first delay before a backend delivers a failed event again; it doubles.
const REDELIVERY_MIN: Duration = Duration::from_secs(1);
const REDELIVERY_MAX: Duration = Duration::from_secs(60);

/// The state that all triggers of a host share.
pub struct Context {
    /// The current snapshot of actors and links.
    pub state: Arc<ArcSwap<Snapshot>>,
    /// Where handlers run.
    pub tasks: GuestTasks,
    /// Starts the spans of events.
    pub tracer: Tracer,
    /// Cancelled when this host takes no more work.
    pub drain: CancellationToken,
    /// This host's name, if it is in a lattice.
    pub host: Option<HostName>,
    /// Notified when a backend has closed the source of a trigger that should run.
    pub closed: Notify,
    /// The lattice, as the workers of queues see it.
    pub lattice: Arc<dyn HostLattice>,
}

/// `None` while a trigger runs. After the trigger is removed, the last snapshot that contained its actor.
pub(super) type Removed = Option<Arc<Snapshot>>;

/// A trigger, and the backend that its events come from.
pub(super) trait EventSource: Clone + Send + Sync + 'static {
    /// A message or a key change.
    type Event: Queued + Send + 'static;

    /// The actor that handles the events.
    fn actor(&self) -> &ActorName;

    /// Whether `other` is the same trigger on the same backend, in which case the running source is kept.
    fn is_same(&self, other: &Self) -> bool;

    /// Starts to receive events.
    ///
    /// # Errors
    /// Returns a message for the operator if the source cannot be opened.
    fn open(
        &self,
        context: &Arc<Context>,
    ) -> impl Future<Output = Result<Receiver<Self::Event>, String>> + Send;

    /// Whether all events are handled one after the other.
    fn is_ordered(&self) -> bool {
        false
    }

    /// Events with the same key are handled one after the other, in their order. Those with `None` are independent.
    fn order_key(event: &Self::Event) -> Option<&str>;

    /// Calls the actor with an event, then acknowledges the event or returns it to the backend.
    fn handle(
        self,
        context: Arc<Context>,
        event: Self::Event,
        removed: watch::Receiver<Removed>,
    ) -> impl Future<Output = ()> + Send + 'static;

    /// Counts events that were dropped because more came than the actor handles.
    fn count_dropped(&self, info: &ActorInfo, dropped: u64);
}

/// A source of any kind.
pub struct Listener(Arc<dyn AnySource>);

impl Listener {
    pub(super) fn new(source: impl EventSource) -> Self {
        Self(Arc::new(source))
    }
}

/// A type-erased [`EventSource`].
trait AnySource: Send + Sync {
    fn is_same(&self, other: &dyn Any) -> bool;

    fn as_any(&self) -> &dyn Any;

    /// Opens the source. The result is the task that handles its events until it is removed or closed.
    fn open<'a>(
        &'a self,
        context: &'a Arc<Context>,
        removed: watch::Receiver<Removed>,
    ) -> BoxFuture<'a, Result<BoxFuture<'static, ()>, String>>;
}

impl<S: EventSource> AnySource for S {
    fn is_same(&self, other: &dyn Any) -> bool {
        other
            .downcast_ref()
            .is_some_and(|other| EventSource::is_same(self, other))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn open<'a>(
        &'a self,
        context: &'a Arc<Context>,
        removed: watch::Receiver<Removed>,
    ) -> BoxFuture<'a, Result<BoxFuture<'static, ()>, String>> {
        let opened = async move {
            let events = EventSource::open(self, context).await?;
            Ok(run(context.clone(), self.clone(), events, removed).boxed())
        };
        opened.boxed()
    }
}

struct Running {
    source: Arc<dyn AnySource>,
    removed: watch::Sender<Removed>,
    /// Set when the backend has closed the source.
    is_closed: Arc<AtomicBool>,
}

/// The event triggers that run on a host, by their keys in the control store.
pub struct Triggers {
    context: Arc<Context>,
    running: BTreeMap<String, Running>,
}

impl Triggers {
    /// Creates an empty set of triggers.
    pub fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            running: BTreeMap::new(),
        }
    }

    /// Waits until a trigger has to be opened again.
    pub async fn closed(&self) {
        self.context.closed.notified().await;
    }

    /// Runs the `desired` triggers and removes all others. Returns those that could not be opened, with the reason.
    /// `before` is the snapshot that was current until now.
    pub async fn apply(
        &mut self,
        desired: BTreeMap<String, Listener>,
        before: &Arc<Snapshot>,
    ) -> Vec<(String, String)> {
        let removed = self.running.extract_if(.., |key, _| !desired.contains_key(key));
        let removed: Vec<Running> = removed.map(|(_, running)| running).collect();

        let missing = desired.into_iter().filter(|(key, desired)| {
            !self
                .running
                .get(key)
                .is_some_and(|running| running.is_same(desired))
        });

        let context = &self.context;
        let opened = missing.map(|(key, Listener(source))| async move {
            let (removed, is_removed) = watch::channel(None);
            let opened = match tokio::time::timeout(OPEN_MAX, source.open(context, is_removed)).await {
                Ok(opened) => opened,
                Err(_) => Err(format!(
                    "the provider did not respond within {} s",
                    OPEN_MAX.as_secs()
                )),
            };
            (key, source, removed, opened)
        });

        let opened: Vec<_> = stream::iter(opened.collect::<Vec<_>>())
            .buffer_unordered(OPENED_AT_ONCE)
            .collect()
            .await;

        let mut failed = Vec::new();
        for (key, source, removed, opened) in opened {
            match opened {
                // The replaced source is removed after the new one is open, so that no event falls between them.
                Ok(task) => {
                    let running = Running {
                        source,
                        is_closed: self.spawn(task, removed.subscribe()),
                        removed,
                    };
                    if let Some(replaced) = self.running.insert(key, running) {
                        replaced.remove(before);
                    }
                }
                Err(reason) => failed.push((key, reason)),
            }
        }

        removed.into_iter().for_each(|running| running.remove(before));
        failed
    }

    /// Spawns the task of a source. If the task ends without a removal or a drain, the backend has closed the source.
    fn spawn(&self, task: BoxFuture<'static, ()>, removed: watch::Receiver<Removed>) -> Arc<AtomicBool> {
        let is_closed = Arc::<AtomicBool>::default();
        let context = self.context.clone();
        let closes = is_closed.clone();
        let task = async move {
            task.await;
            let should_end = || removed.borrow().is_some() || context.drain.is_cancelled();
            if !should_end() {
                drop(tokio::time::timeout(REOPEN_AFTER, context.drain.cancelled()).await);
            }
            if !should_end() {
                closes.store(true, Ordering::Release);
                context.closed.notify_one();
            }
        };
        let tasks = &self.context.tasks;
        tasks.tracker.spawn_on(task, &tasks.shared);
        is_closed
    }
}

impl Running {
    fn is_same(&self, desired: &Listener) -> bool {
        self.source.is_same(desired.0.as_any()) && !self.is_closed.load(Ordering::Acquire)
    }

    fn remove(self, before: &Arc<Snapshot>) {
        self.removed.send_replace(Some(before.clone()));
    }
}

/// The accepted events of a trigger, which are either being handled or waiting for an earlier event with the same key.
struct Accepted<S: EventSource> {
    source: S,
    removed: watch::Receiver<Removed>,
    tasks: JoinSet<()>,
    /// The order key and the bytes of each event that is handled.
    handled: HashMap<Id, (Option<String>, usize)>,
    /// Waiting events by order key. A key has an entry whenever one of its events is being handled.
    waiting: HashMap<String, VecDeque<S::Event>>,
    waiting_len: usize,
    /// Bytes of all accepted events.
    bytes: usize,
}

impl<S: EventSource> Accepted<S> {
    fn has_room(&self, len_max: usize) -> bool {
        self.tasks.len() + self.waiting_len < len_max && self.bytes < HANDLED_BYTES_MAX
    }

    fn add(&mut self, context: &Arc<Context>, event: S::Event) {
        self.bytes += event.weight();
        match S::order_key(&event).and_then(|key| self.waiting.get_mut(key)) {
            Some(waiting) => {
                waiting.push_back(event);
                self.waiting_len += 1;
            }
            None => self.handle(context, event),
        }
    }

    fn handle(&mut self, context: &Arc<Context>, event: S::Event) {
        let key = S::order_key(&event).map(str::to_owned);
        let weight = event.weight();
        let handled = self
            .source
            .clone()
            .handle(context.clone(), event, self.removed.clone());
        let task = self.tasks.spawn(handled);
        if let Some(key) = &key {
            self.waiting.entry(key.clone()).or_default();
        }
        self.handled.insert(task.id(), (key, weight));
    }

    /// Waits until an event is handled, and starts the next one with the same key. `None` if none is being handled.
    async fn next(&mut self, context: &Arc<Context>) -> Option<()> {
        let id = match self.tasks.join_next_with_id().await? {
            Ok((id, ())) => id,
            Err(failed) => failed.id(),
        };
        let (key, weight) = self.handled.remove(&id).unwrap_or_default();
        self.bytes -= weight;
        if let Some(key) = key {
            match self.waiting.get_mut(&key).and_then(VecDeque::pop_front) {
                Some(event) => {
                    self.waiting_len -= 1;
                    self.handle(context, event);
                }
                None => drop(self.waiting.remove(&key)),
            }
        }
        Some(())
    }
}

/// Reads and handles events until the source ends and all accepted events are handled.
async fn run<S: EventSource>(
    context: Arc<Context>,
    source: S,
    mut events: Receiver<S::Event>,
    mut removed: watch::Receiver<Removed>,
) {
    let context = &context;
    let mut accepted = Accepted {
        removed: removed.clone(),
        tasks: JoinSet::new(),
        handled: HashMap::new(),
        waiting: HashMap::new(),
        waiting_len: 0,
        bytes: 0,
        source,
    };
    let mut is_ending = false;
    let mut dropped = 0;
    loop {
        let newly_dropped = events.dropped() - dropped;
        if newly_dropped > 0 {
            dropped += newly_dropped;
            let state = context.state.load();
            if let Some(at) = state.find(accepted.source.actor()) {
                let info = &state.actor(at).actor.info;
                info.note_dropped_events();
                accepted.source.count_dropped(info, newly_dropped);
            }
        }

        let at_once = if accepted.source.is_ordered() {
            1
        } else {
            context.handled_at_once(accepted.source.actor())
        };
        events.handle_at_once(at_once);
        let has_room = accepted.has_room(at_once);

        let should_end = async {
            tokio::select! {
                () = context.drain.cancelled() => {}
                _ = removed.changed() => {}
            }
        };
        let event = tokio::select! {
            biased;
            () = context.tasks.abort.cancelled() => return,
            () = should_end, if !is_ending => {
                is_ending = true;
                events.end();
                continue;
            }
            Some(()) = accepted.next(context) => continue,
            event = events.next(), if has_room => event,
        };
        let Some(event) = event else { break };
        accepted.add(context, event);
    }
    let handled = async { while accepted.next(context).await.is_some() {} };
    // Once the time to drain is over, waiting events are not started any more.
    context.tasks.abort.run_until_cancelled(handled).await;
}

impl Context {
    fn handled_at_once(&self, actor: &ActorName) -> usize {
        let state = self.state.load();
        let actor = state.find(actor).map(|at| &state.actor(at).actor.info);
        let concurrency = actor.map_or(1, |info| info.limits.concurrency as usize);
        concurrency.min(HANDLED_AT_ONCE_MAX)
    }

    /// The actor, and the snapshot that it runs in. An actor that is no longer on this host runs in the last snapshot
    /// that had it.
    pub(super) async fn find(
        &self,
        actor: &ActorName,
        mut removed: watch::Receiver<Removed>,
    ) -> Option<(Arc<Snapshot>, ActorIndex)> {
        let state = self.state.load_full();
        if let Some(Callee::Local(at)) = state.split(actor).and_then(|split| split.choose_for_event(actor)) {
            return Some((state, at));
        }
        if let Some(at) = state.find(actor) {
            return Some((state, at));
        }
        let last = removed.wait_for(Option::is_some).await.ok()?.clone()?;
        let at = last.find(actor)?;
        Some((last, at))
    }

    /// Calls the function at position `function` of an actor, in a span with this parent and name. `ended` gets the
    /// call and its output, and says whether the guest itself reported a failure.
    pub(super) async fn call<P: Step + 'static>(
        &self,
        (state, at): (&Arc<Snapshot>, ActorIndex),
        function: usize,
        (parent, name): (Parent, String),
        step: P,
        ended: impl FnOnce(&Invocation, Option<&P::Output>) -> bool,
    ) -> Result<P::Output, CallError>
    where
        P::Output: 'static,
    {
        let actor = &state.actor(at).actor.info.caller;
        let span = self.tracer.start(
            parent,
            Kind::Consumer,
            actor,
            Name::Event(name.into()),
            Instant::now(),
        );
        let call = Invocation::root(state.clone(), at, span);
        let entry = state.enter(&call.actor.name, CallSource::Assigned(at));
        let run = call::run(call.clone(), function, step);
        let result = self.tasks.run(&call, run).await;
        let has_failed = ended(&call, result.as_ref().ok());
        entry.finish(state.ending_of_assigned(at, &result).or_reported(has_failed));
        result
    }
}

/// Repeats a call that got no slot, until it gets one or [`SLOT_WAIT_MAX`] is over.
///
/// An event that `is_stored` waits for as long as its trigger runs, because returning it to the backend would use an attempt.
pub(super) async fn retry_until_admitted<T, F: Future<Output = Result<T, CallError>>>(
    context: &Context,
    removed: &watch::Receiver<Removed>,
    is_stored: bool,
    call: impl Fn() -> F,
) -> Result<T, CallError> {
    let give_up = Instant::now() + SLOT_WAIT_MAX;
    let is_running = || removed.borrow().is_none() && !context.drain.is_cancelled();
    let may_wait = || Instant::now() < give_up || is_stored && is_running();

    let mut backoff = Backoff::new(SLOT_RETRY_MIN, SLOT_RETRY_MAX);
    loop {
        match call().await {
            Err(CallError {
                kind: ErrorKind::Overloaded(_),
                may_have_started: false,
                ..
            }) if may_wait() => {
                tokio::time::sleep(backoff.next_pause()).await;
            }
            called => return called,
        }
    }
}

/// Returns the delay before redelivering an event whose handler failed on attempt number `attempt`.
pub(super) fn redelivery_delay(attempt: u32) -> Duration {
    let doublings = attempt.saturating_sub(1).min(16);
    (REDELIVERY_MIN * (1 << doublings)).min(REDELIVERY_MAX)
}
