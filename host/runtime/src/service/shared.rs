//! Instances that serve several requests at once (`instanceConcurrency`).
//!
//! A shared instance runs in its own task for as long as any of its requests runs. It needs no admission slot of its
//! own, because the slots of its requests cover it. A guest's task cannot be cancelled, so an instance with an
//! abandoned request accepts no new requests, and is dropped when its other requests have ended.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use wasmtime::component::Accessor;

use super::{Answer, Handler, Request, exchange, handler};
use crate::artifact::lazy::ComponentGuard;
use crate::error::{CallError, ErrorKind};
use crate::instance::{InvocationThread, LiveInstance};
use crate::invocation::Invocation;
use crate::record::{Record, classify};
use crate::store::InstanceState;

/// How long an instance accepts requests without becoming idle. This limit gives its task a deadline.
const OPEN_FOR: Duration = Duration::from_secs(60);

/// The shared instances of one actor.
#[derive(Default)]
pub(crate) struct SharedInstances(Mutex<Vec<Listed>>);

struct Listed {
    instance: Weak<Shared>,
    /// The snapshot that it runs on.
    state: u64,
    since: Instant,
    /// The requests that `reuse` still allows.
    requests_left: u32,
}

/// The handle to a shared instance that each of its requests holds.
struct Shared {
    /// The channel is bounded in practice, because each holder sends at most one job.
    jobs: mpsc::UnboundedSender<Job>,
    /// Closed when the instance has ended.
    failure: watch::Receiver<Option<(ErrorKind, String)>>,
    _cancel: DropGuard,
}

struct Job {
    call: Arc<Invocation>,
    request: Request,
    head: oneshot::Sender<Answer>,
    /// Dropped if the request ends with the instance.
    done: oneshot::Sender<Done>,
}

enum Done {
    Served {
        peak_memory: u64,
    },
    /// The instance ended first.
    NotStarted(Box<Request>),
}

/// The task of a new instance.
pub struct InstanceTask {
    /// The invocation that is charged for the instance, and that sets its deadline.
    pub call: Arc<Invocation>,
    /// Runs the instance. Its requests report any failure.
    pub future: BoxFuture<'static, ()>,
    /// Cancelled when its last request has ended.
    pub unused: CancellationToken,
}

impl SharedInstances {
    /// How many fewer instances there are than requests.
    pub(crate) fn instances_saved(&self) -> u64 {
        let all = self.0.lock();
        all.iter()
            .map(|listed| listed.instance.strong_count().saturating_sub(1) as u64)
            .sum()
    }

    /// Passes a job to an instance that has room, or to a new one, whose task is returned.
    fn assign(&self, mut job: Job, component: ComponentGuard) -> (Arc<Shared>, Option<InstanceTask>) {
        let actor = job.call.actor.clone();
        let state = job.call.state.id();
        let now = Instant::now();
        let limits = &actor.limits;

        let mut all = self.0.lock();
        all.retain(|listed| listed.instance.strong_count() > 0);
        for listed in &mut *all {
            let has_room = listed.requests_left > 0
                && listed.instance.strong_count() < limits.instance_concurrency as usize;
            if has_room
                && listed.state == state
                && now < listed.since + OPEN_FOR
                && let Some(instance) = listed.instance.upgrade()
            {
                match instance.jobs.send(job) {
                    Ok(()) => {
                        listed.requests_left -= 1;
                        return (instance, None);
                    }
                    Err(closed) => job = closed.0,
                }
            }
        }

        let call = job
            .call
            .for_instance(now + OPEN_FOR + limits.timeout.max(limits.stream_timeout) + limits.stream_timeout);
        let live = LiveInstance::of(&call, &component);

        let (jobs, inbox) = mpsc::unbounded_channel();
        let unused = CancellationToken::new();
        let (report, failure) = watch::channel(Some((
            ErrorKind::Unavailable,
            "the actor's instance was stopped".to_owned(),
        )));
        let instance = Arc::new(Shared {
            jobs,
            failure,
            _cancel: unused.clone().drop_guard(),
        });

        all.push(Listed {
            instance: Arc::downgrade(&instance),
            state,
            since: now,
            requests_left: limits.reuse.saturating_sub(live.served + 1),
        });

        let future = Box::pin(async move {
            report.send_replace(run(live, component, job, inbox).await);
        });
        (instance, Some(InstanceTask { call, future, unused }))
    }
}

/// Whether the requests of this actor share instances. They do not if the actor can select links, because one request's
/// selection would affect the other requests.
pub fn is_shared(call: &Invocation) -> bool {
    call.actor.limits.instance_concurrency > 1 && !call.target().actor.component.description.selects_links()
}

/// Serves a request in a shared instance. `respond` gets the response's head, `spawn` the task of a new instance.
///
/// # Errors
/// The failure of the instance, if the request ran in it.
pub async fn serve(
    record: &mut Record,
    mut request: Request,
    mut respond: impl FnMut(Answer),
    spawn: impl Fn(InstanceTask),
) -> Result<(), CallError> {
    let call = record.call.clone();
    let actor = &call.target().actor;
    // Each iteration ends at least one request, because an instance never hands back its first request.
    loop {
        let (head, answer) = oneshot::channel();
        let (done, ended) = oneshot::channel();
        let component = actor.component.get().await?;
        let (instance, task) = actor.shared.assign(
            Job {
                call: call.clone(),
                request,
                head,
                done,
            },
            component,
        );
        task.into_iter().for_each(&spawn);

        record.started = Some(call.arrived.elapsed());
        answer.await.into_iter().for_each(&mut respond);

        match ended.await {
            Ok(Done::NotStarted(returned)) => request = *returned,
            Ok(Done::Served { peak_memory }) => {
                record.peak_memory = Some(peak_memory);
                return Ok(());
            }
            Err(_) => {
                let mut failure = instance.failure.clone();
                let _ = failure.changed().await;
                return failure.borrow().as_ref().map_or(Ok(()), |(kind, detail)| {
                    Err(CallError {
                        source: Some(wasmtime::format_err!("{detail}")),
                        ..CallError::started(*kind)
                    })
                });
            }
        }
    }
}

/// Runs an instance until it has nothing to do. Returns its failure.
async fn run(
    mut live: LiveInstance,
    component: ComponentGuard,
    first: Job,
    mut inbox: mpsc::UnboundedReceiver<Job>,
) -> Option<(ErrorKind, String)> {
    let ended = async {
        let handler = handler(&mut live, component).await?;
        live.store
            .run_concurrent(async |accessor| run_jobs(accessor, handler, first, &mut inbox).await)
            .await?
    }
    .await;
    let failure = match ended {
        Ok((further, last)) => {
            let call = live.store.data().call().clone();
            live.served += further;
            release(last, live.keep(&call, InvocationThread::default()));
            None
        }
        Err(error) => Some(classify(error, &live.store)).map(|error| (error.kind, error.detail())),
    };
    inbox.close();
    while let Some(job) = inbox.recv().await {
        let _ = job.done.send(Done::NotStarted(Box::new(job.request)));
    }
    failure
}

fn release(request: Option<oneshot::Sender<Done>>, peak_memory: u64) {
    if let Some(done) = request {
        let _ = done.send(Done::Served { peak_memory });
    }
}

/// Returns the number of requests after the first, and the last request, which waits for the guest's remaining work.
async fn run_jobs(
    accessor: &Accessor<InstanceState>,
    handler: Handler,
    first: Job,
    inbox: &mut mpsc::UnboundedReceiver<Job>,
) -> wasmtime::Result<(u32, Option<oneshot::Sender<Done>>)> {
    let instance = accessor.with(|mut store| store.data_mut().call().clone());
    let start = |Job {
                     call,
                     request,
                     head,
                     mut done,
                 },
                 others: usize| {
        call.enter(&instance, u32::try_from(others).unwrap_or_default());
        async move {
            let is_served = tokio::select! {
                biased;
                () = done.closed() => false,
                served = exchange(accessor, handler, &call, request, |answer| drop(head.send(answer))) => served.map(|()| true)?,
            };
            wasmtime::Result::<_>::Ok((call, is_served.then_some(done)))
        }
    };

    let mut running = FuturesUnordered::from_iter([start(first, 0)]);
    let mut further = 0;
    let mut last = None;
    let mut charged = Duration::ZERO;
    let mut is_spent = false;

    loop {
        tokio::select! {
            biased;
            Some(ended) = running.next() => {
                let (call, done) = ended?;
                let used = instance.cpu.used_at(Instant::now());
                call.cpu.add(used.saturating_sub(std::mem::replace(&mut charged, used)));

                is_spent |= done.is_none();
                last = done;
                accessor.with(|mut store| {
                    store.data_mut().is_spent = is_spent;
                    store.data_mut().requests.end(&call);
                });
            }
            Some(job) = inbox.recv() => {
                further += 1;
                instance.actor.metrics.instance_reused();
                running.push(start(job, running.len()));
            }
            () = poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)), if running.is_empty() && !is_spent => break,
            else => break,
        }

        if is_spent {
            inbox.close();
        }
        if !running.is_empty() {
            release(
                last.take(),
                accessor.with(|mut store| store.data_mut().memory.peak()),
            );
        }
    }

    Ok((further, last))
}
