//! Runs a guest for an HTTP request, and returns its response.
//!
//! The guest runs in the connection's task until it produces the response head, so that a simple request wakes no other
//! thread. A CPU-bound guest is moved to separate threads ([`super::busy`]). After the head, the guest continues in a
//! separate task, for example to write the body. For a client's request, that task stays on the connection's thread.
//! It ends when the guest returns, the stream's deadline passes or the host stops. [`departure`] handles a client that leaves.

mod departure;

use std::fmt::Debug;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{FutureExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use wasmtime_wasi::I32Exit;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::{Error, WasiHttpView as _};
use weft_engine::admission::Permit;
use weft_engine::cpu::COMPUTED_LONG;
use weft_engine::engine::Abi;
use weft_observability::metrics::RequestResult;
use weft_runtime::artifact::lazy::ComponentGuard;
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::instance::{LiveInstance, watch_threads};
use weft_runtime::invocation::{Invocation, Metered};
use weft_runtime::record::{Answer, Record, classify};
use weft_runtime::service::{self, shared};

use self::departure::{Stage, Unanswered};
use super::body::{RequestBody, ResponseBody, may_have_content};
use super::busy::{BusyThreads, GuestFuture};
use super::capture::Observers;
use super::forward::move_on;
use super::packed;

/// Runs guests after their response's head, and ends them when the host stops.
#[derive(Clone)]
pub struct GuestTasks {
    /// Owns the tasks.
    pub tracker: TaskTracker,
    /// The work-stealing threads.
    pub shared: Handle,
    /// The threads for guests that compute for long.
    pub busy: BusyThreads,
    /// Cancelled when the drain timeout expires, to abort the guests that are still running.
    pub abort: CancellationToken,
}

impl GuestTasks {
    /// Lets a guest continue after its response's head, until `client_gone` or `end`.
    fn finish(&self, guest: Guest, end: Instant, client_gone: CancellationToken) {
        // On another thread than its connection's, each piece of a body would wake both threads.
        let current = guest.is_of_client.then(Handle::current);
        let threads = if guest.in_turn {
            self.busy.for_guest()
        } else {
            current.as_ref().unwrap_or(&self.shared)
        };
        let task = finish(self.clone(), guest, end, client_gone);
        self.tracker.spawn_on(task, threads);
    }

    /// Runs a guest until it returns or its deadline passes. A CPU-bound guest is moved to the busy threads.
    ///
    /// # Errors
    /// [`CallError`]; it has been logged and counted.
    pub fn run<T: Send + 'static>(
        &self,
        call: &Arc<Invocation>,
        guest: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> impl Future<Output = Result<T, CallError>> {
        self.run_boxed(call, Box::pin(Metered::new(call.clone(), guest)))
    }

    async fn run_boxed<T: Send + 'static>(
        &self,
        call: &Arc<Invocation>,
        mut guest: GuestFuture<Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let mut timer = pin!(tokio::time::sleep_until(call.answer_due.into()));
        let is_tried = !call.actor.cpu_bound.is_likely();
        if is_tried {
            let ended = poll_fn(|cx| {
                COMPUTED_LONG.set(false);
                match guest.as_mut().poll(cx) {
                    Poll::Ready(ended) => Poll::Ready(Some(Ok(ended))),
                    Poll::Pending if COMPUTED_LONG.get() => Poll::Ready(None),
                    Poll::Pending => timer.as_mut().poll(cx).map(|()| Some(Err(()))),
                }
            });

            match ended.await {
                Some(Ok(ended)) => return ended,
                Some(Err(())) => {
                    call.expire();
                    return Err(CallError::started(ErrorKind::Deadline));
                }
                None => call.actor.cpu_bound.record(true),
            }
        }

        let threads = &self.busy;
        let in_turn = threads.in_turn(guest, call);
        let runtime = threads.for_guest().clone();
        // The guest must outlive `expire`, or its thread could record the timeout as a cancellation.
        let mut moved = AbortOnDropHandle::new(self.tracker.spawn_on(in_turn, &runtime));

        tokio::select! {
            ended = &mut moved => {
                if !is_tried {
                    call.actor.cpu_bound.record(call.cpu.had_long_poll());
                }
                ended.map_err(|error| CallError {
                    source: Some(error.into()),
                    ..CallError::started(ErrorKind::Unavailable)
                })?
            }
            () = timer => {
                call.expire();
                Err(CallError::started(ErrorKind::Deadline))
            }
        }
    }
}

/// `None` if the guest gave an error instead.
type GuestResponse = Option<Response<HyperOutgoingBody>>;

/// How often a WASI 0.3 guest is polled again after its response's head, before the response counts as a stream. Its
/// event loop yields between the head and the body, even if the body is ready.
const EXTRA_POLLS: usize = 3;

/// Longest error of a guest that is logged, in characters.
const REFUSAL_LEN_MAX: usize = 1_024;

/// Receives the response that the guest gives to `response-outparam.set`, or returns.
#[derive(Clone, Default)]
struct ResponseCell(Arc<Mutex<CellState>>);

#[derive(Default)]
struct CellState {
    response: Option<GuestResponse>,
    /// Whether the guest has given a response, even if that was taken since.
    answered: bool,
    method: Method,
    /// The status of its response, or 0.
    status: u16,
    /// Why the guest's answer is not a valid response.
    refusal: Option<String>,
}

impl ResponseCell {
    fn of(method: Method) -> Self {
        Self(Arc::new(Mutex::new(CellState {
            method,
            ..CellState::default()
        })))
    }

    fn put(
        &self,
        call: &Invocation,
        observers: &Observers,
        response: Result<Response<HyperOutgoingBody>, impl Debug>,
    ) {
        call.begin_stream();
        let response = response.map(|response| observers.response(response));
        let refusal = match &response {
            Ok(response) if response.status().is_informational() => Some(format!(
                "the handler responded with the informational status {} instead of a final status",
                response.status()
            )),
            Ok(response) => {
                // Called for its side effect: it tells the body that the head was delivered, so later writes will be
                // read.
                let _ = response.body().is_end_stream();
                None
            }
            // The `Debug` format has no control characters.
            Err(code) => Some(format!("{code:?}").chars().take(REFUSAL_LEN_MAX).collect()),
        };

        let mut state = self.0.lock();
        if response
            .as_ref()
            .is_ok_and(|response| !may_have_content(&state.method, response.status()))
        {
            call.causes.excuse_body();
        }
        state.answered = refusal.is_none();
        state.status = response.as_ref().map_or(0, |response| response.status().as_u16());
        state.refusal = refusal;
        state.response = Some(response.ok());
    }

    /// Why a guest that ended without a failure gave no response.
    fn refusal(&self) -> CallError {
        let said = self.0.lock().refusal.take();
        let said = said.unwrap_or_else(|| "the handler ended without a response".to_owned());
        CallError {
            source: Some(wasmtime::format_err!("{said}")),
            ..CallError::started(ErrorKind::RefusedByGuest)
        }
    }

    fn take(&self) -> Option<GuestResponse> {
        self.0.lock().response.take()
    }

    fn answer(&self) -> Answer {
        match RequestResult::of(self.0.lock().status, std::time::Duration::ZERO) {
            RequestResult::Failed => Answer::Failure,
            RequestResult::Rejected => Answer::Rejection,
            RequestResult::Good | RequestResult::Unanswered => Answer::Other,
        }
    }

    fn is_answered(&self) -> bool {
        self.0.lock().answered
    }
}

/// A running guest, up to its response's head.
struct Guest {
    future: GuestFuture<Result<(), CallError>>,
    /// Whether it waits for its turn before each poll, because it computed for long.
    in_turn: bool,
    /// Whether its request came on a client's connection.
    is_of_client: bool,
    call: Arc<Invocation>,
    cell: ResponseCell,
    /// The deadline timer. It is created lazily, because most guests finish in the first poll.
    timer: Option<Pin<Box<Sleep>>>,
}

enum Head {
    /// The guest has ended. Its response, if any, is in the cell.
    Ended(Result<(), CallError>),
    /// The guest has produced the head, and is still running.
    Streams(GuestResponse),
    /// The deadline passed before the guest produced a head.
    Late,
}

impl Guest {
    /// Makes the guest take turns with others that compute.
    fn take_turns(mut self, threads: &BusyThreads) -> Self {
        self.in_turn = true;
        self.future = threads.in_turn(self.future, &self.call);
        self
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Head> {
        if let Poll::Ready(ended) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Head::Ended(ended));
        }
        let is_async = self.call.target().actor.component.description.abi == Abi::Async;
        if is_async && !self.in_turn && self.cell.is_answered() {
            for _ in (0..EXTRA_POLLS).take_while(|_| !COMPUTED_LONG.get()) {
                if let Poll::Ready(ended) = self.future.as_mut().poll(cx) {
                    return Poll::Ready(Head::Ended(ended));
                }
            }
        }
        if let Some(response) = self.cell.take() {
            return Poll::Ready(Head::Streams(response));
        }

        // A piece of the request's body may have moved the deadline since the timer was set.
        let due = self.call.head_due().into();
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
        if timer.deadline() != due {
            timer.as_mut().reset(due);
        }
        timer.as_mut().poll(cx).map(|()| Head::Late)
    }
}

/// Calls the actor of `call` with `request`, and waits for the response head. The request is boxed because every nested
/// future would otherwise reserve space for a copy.
///
/// hyper drops the future when the client disconnects. A request that waits in the queue is then dropped, and a guest that has
/// started continues. The actor's `ignore_client_abort` keeps or drops both.
///
/// # Errors
/// [`CallError`]; it has been logged and counted.
pub async fn answer(
    tasks: &GuestTasks,
    call: &Arc<Invocation>,
    scheme: Scheme,
    request: Box<Request<RequestBody>>,
) -> Result<Response<ResponseBody>, CallError> {
    if call.actor.limits.ignore_client_abort != Some(true) {
        return invoke(tasks, call, scheme, request).await;
    }
    let own_tasks = tasks.clone();
    let own_call = call.clone();
    let detached = async move {
        tokio::select! {
            answered = invoke(&own_tasks, &own_call, scheme, request) => answered,
            () = own_tasks.abort.cancelled() => Err(CallError::started(ErrorKind::Unavailable)),
        }
    };
    let leaves = DropGuard::new(call, |call| call.leave_unanswered());
    let ended = tasks.tracker.spawn_on(detached, &tasks.shared).await;
    DropGuard::dismiss(leaves);
    ended.map_err(|error| CallError {
        source: Some(error.into()),
        ..CallError::started(ErrorKind::Unavailable)
    })?
}

/// Like [`answer`], but dropping the future always removes the request from the queue.
///
/// # Errors
/// [`CallError`]; it has been logged and counted.
async fn invoke(
    tasks: &GuestTasks,
    call: &Arc<Invocation>,
    scheme: Scheme,
    mut request: Box<Request<RequestBody>>,
) -> Result<Response<ResponseBody>, CallError> {
    let mut record = Record::new(call.clone());
    call.expect_stream();

    let admission = &call.target().actor.admission;
    let slot = if admission.has_processor()
        && let Some(slot) = admission.try_admit(call.hops == 0)
    {
        record.admitted = Some(Duration::ZERO);
        slot
    } else {
        let admitted = call.admit();
        // Boxed, so that the timer does not enlarge the future of every request.
        let Ok(admitted) = Box::pin(tokio::time::timeout_at(call.answer_due.into(), admitted)).await else {
            return record.finish(Err(CallError::refused(ErrorKind::Deadline, None)));
        };

        match admitted {
            Ok(slot) => {
                record.admitted = Some(call.arrived.elapsed());
                slot
            }
            Err(reason) => {
                let secure = matches!(scheme, Scheme::Https);
                return Box::pin(move_on(tasks, record, reason, secure, *request)).await;
            }
        }
    };

    request.body_mut().set_reader(call);
    let is_of_client = request.body().is_of_client();
    let cell = ResponseCell::of(request.method().clone());
    let sharing = shared::is_shared(call).then(|| Box::new(tasks.clone()));
    let guest = run_guest(sharing, record, slot, cell.clone(), scheme, request);
    let guest = Metered::new(call.clone(), guest);
    let guest = Guest {
        future: Box::pin(guest),
        in_turn: false,
        is_of_client,
        call: call.clone(),
        cell,
        timer: None,
    };
    let (guest, head) = Unanswered::new(tasks, Stage::Here(guest)).until_head().await?;
    response_of(tasks, guest, head)
}

/// Returns the response of a guest that has reached its `head`, and lets the guest continue.
fn response_of(tasks: &GuestTasks, guest: Guest, head: Head) -> Result<Response<ResponseBody>, CallError> {
    let call = guest.call.clone();
    let method = guest.cell.0.lock().method.clone();

    let end = || call.begin_stream();
    match head {
        Head::Ended(ended) => match guest.cell.take() {
            // After a complete response, how the guest ended only matters for the log.
            Some(Some(response)) if ended.is_ok() || guest.cell.is_answered() && !call.is_failed() => {
                let FinalResponse {
                    response,
                    announced,
                    unread,
                } = FinalResponse::of(&method, response);
                // A recording has the whole body, however quickly its guest has ended.
                if let Some(unread) = unread.filter(|_| call.tape.is_some()) {
                    tasks.tracker.spawn_on(discard(unread), &tasks.shared);
                }
                Ok(response.map(|body| ResponseBody::of_guest(body, call, None, announced)))
            }
            _ => Err(ended
                .err()
                .unwrap_or_else(|| CallError::started(ErrorKind::RefusedByGuest))),
        },
        Head::Streams(Some(response)) if guest.cell.is_answered() => {
            let FinalResponse {
                response,
                announced,
                unread,
            } = FinalResponse::of(&method, response);

            let client_gone = CancellationToken::new();
            // A response without content is complete after its head, so a dropped body does not mean that the client
            // left.
            let is_whole = unread.is_some() || announced == Some(0);
            let guard = (!is_whole).then(|| client_gone.clone());

            tasks.finish(guest, end(), client_gone);
            if let Some(unread) = unread {
                tasks.tracker.spawn_on(discard(unread), &tasks.shared);
            }
            Ok(response.map(|body| ResponseBody::of_guest(body, call, guard, announced)))
        }
        Head::Streams(_) => {
            tasks.finish(guest, end(), CancellationToken::new());
            Err(CallError::started(ErrorKind::RefusedByGuest))
        }
        Head::Late => {
            call.expire();
            drop(guest);
            Err(CallError::started(ErrorKind::Deadline))
        }
    }
}

/// A response as a client may receive it.
struct FinalResponse {
    response: Response<HyperOutgoingBody>,
    /// The announced length of its content.
    announced: Option<u64>,
    /// The body that the guest writes for a response that must not have content. It has to be discarded.
    unread: Option<HyperOutgoingBody>,
}

impl FinalResponse {
    fn of(method: &Method, mut response: Response<HyperOutgoingBody>) -> Self {
        let status = response.status();
        if matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT) {
            // It must not announce a length (RFC 9110, section 8.6).
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        let announced = response.headers().get(CONTENT_LENGTH);
        let announced = announced.and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
        let is_empty = response.body().is_end_stream();
        if !may_have_content(method, status) || is_empty && announced.unwrap_or_default() == 0 {
            let empty = Empty::new().map_err(|never| match never {}).boxed_unsync();
            let unread = std::mem::replace(response.body_mut(), empty);
            return Self {
                response,
                announced: None,
                unread: Some(unread),
            };
        }
        if is_empty {
            // The announced content never comes, and a client would wait for it.
            let wrong = Err(Error::HttpResponseBodySize(Some(0)));
            *response.body_mut() = StreamBody::new(stream::once(async { wrong })).boxed_unsync();
        }
        Self {
            response,
            announced,
            unread: None,
        }
    }
}

/// Reads a body that no client gets, so that its guest can write it. Ends with the guest at the latest.
async fn discard(mut body: HyperOutgoingBody) {
    while let Some(Ok(_)) = body.frame().await {}
}

/// Runs a guest after its response's head, until `end` at most.
async fn finish(tasks: GuestTasks, mut guest: Guest, end: Instant, client_gone: CancellationToken) {
    let Guest {
        future,
        call,
        in_turn,
        ..
    } = &mut guest;

    let polled = poll_fn(|cx| {
        COMPUTED_LONG.set(false);
        match future.as_mut().poll(cx) {
            // The failure is in the guest's own record. The client sees a body that breaks off.
            Poll::Ready(_) => Poll::Ready(true),
            Poll::Pending if COMPUTED_LONG.get() && !*in_turn => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        }
    });

    let grace = async {
        client_gone.cancelled().await;
        match call.end_of_grace() {
            Some(end) => tokio::time::sleep_until(end.into()).await,
            // A shared instance has no client, and ends with its last request.
            None if !call.is_request() => {}
            None => std::future::pending().await,
        }
    };

    let is_over = tokio::select! {
        is_over = polled => is_over,
        () = grace => true,
        () = tasks.abort.cancelled() => {
            call.fail();
            true
        }
        () = tokio::time::sleep_until(end.into()) => {
            call.expire();
            true
        }
    };

    if !is_over {
        tasks.finish(guest.take_turns(&tasks.busy), end, client_gone);
    }
}

/// Runs an instance from start to end. Dropping the future ends it too: the record then says why.
async fn run_guest(
    sharing: Option<Box<GuestTasks>>,
    mut record: Record,
    slot: Permit,
    cell: ResponseCell,
    scheme: Scheme,
    request: Box<Request<RequestBody>>,
) -> Result<(), CallError> {
    let _slot = record.call.hold(slot);
    let component = match record.call.target().component().get().await {
        Ok(component) => component,
        Err(error) => return record.finish(Err(error.into())),
    };

    if let Some(tasks) = sharing.filter(|_| component.service.is_some()) {
        drop(component);
        return Box::pin(run_shared(&tasks, record, cell, scheme, request)).await;
    }

    let mut live = LiveInstance::of(&record.call, &component);
    record.instance = Some(live.origin());
    let (ended, ran_on) = {
        let work = pin!(handle(
            &mut live,
            component,
            &mut record,
            cell.clone(),
            scheme,
            request
        ));
        watch_threads(work).await
    };

    let has_returned = ended.is_ok();
    let result = match ended {
        // `exit(0)` counts as a normal return.
        Err(error) if error.downcast_ref::<I32Exit>().is_none_or(|exit| exit.0 != 0) => {
            Err(classify(error, &live.store))
        }
        _ if cell.is_answered() => Ok(()),
        _ => Err(cell.refusal()),
    };

    if result.is_err() && (!cell.is_answered() || live.store.data_mut().writes_response()) {
        // Must be set before the store is dropped, which ends the response's body.
        record.call.fail();
    }

    record.peak_memory = Some(if result.is_ok() && has_returned {
        live.keep(&record.call, ran_on)
    } else {
        live.store.data().memory.peak()
    });
    record.answer = cell.answer();
    record.finish(result)
}

/// Serves a request on an instance that is shared with other requests.
async fn run_shared(
    tasks: &GuestTasks,
    mut record: Record,
    cell: ResponseCell,
    scheme: Scheme,
    request: Box<Request<RequestBody>>,
) -> Result<(), CallError> {
    let observers = Observers::of(&record);
    let request = service_request(&observers, &scheme, *request);

    let spawn = |shared::InstanceTask { call, future, unused }| {
        let end = call.answer_due;
        let future = Box::pin(Metered::new(call.clone(), future.map(Ok)));
        tasks.finish(
            Guest {
                future,
                in_turn: false,
                is_of_client: false,
                call,
                cell: ResponseCell::default(),
                timer: None,
            },
            end,
            unused,
        );
    };

    let call = record.call.clone();
    let served = shared::serve(
        &mut record,
        request,
        |answer| cell.put(&call, &observers, answer),
        spawn,
    )
    .await;

    record.answer = cell.answer();
    record.finish(served.and_then(|()| {
        if cell.is_answered() {
            Ok(())
        } else {
            Err(cell.refusal())
        }
    }))
}

fn service_request(
    observers: &Observers,
    scheme: &Scheme,
    request: Request<RequestBody>,
) -> service::Request {
    let request = observers.request(scheme, request);
    let scheme = if matches!(scheme, Scheme::Https) {
        http::uri::Scheme::HTTPS
    } else {
        http::uri::Scheme::HTTP
    };
    (scheme, request)
}

async fn handle(
    live: &mut LiveInstance,
    component: ComponentGuard,
    record: &mut Record,
    cell: ResponseCell,
    scheme: Scheme,
    mut request: Box<Request<RequestBody>>,
) -> wasmtime::Result<()> {
    let observers = Observers::of(record);
    let call = record.call.clone();
    if component.service.is_some() {
        // Boxed, so that this branch does not enlarge the future of WASI 0.2 requests.
        return Box::pin(async {
            let request = service_request(&observers, &scheme, *request);
            service::serve(live, component, record, request, |answer| {
                cell.put(&call, &observers, answer)
            })
            .await
        })
        .await;
    }

    // Observers follow the reads of a body, so their requests take the standard path.
    if observers.is_empty()
        && LiveInstance::may_pack(&call, &component)
        && let Some(head) = packed::request(&scheme, &mut request)
    {
        return handle_packed(live, component, record, cell, (scheme, head), request).await;
    }

    let (handler, store) = live.http(component).await?;
    record.started = Some(record.call.arrived.elapsed());

    let mut http = store.data_mut().http();
    let request = if observers.is_empty() {
        http.new_incoming_request(scheme, *request)?
    } else {
        http.new_incoming_request(scheme.clone(), observers.request(&scheme, *request))?
    };
    let outparam =
        http.new_response_outparam_from_callback(move |response| cell.put(&call, &observers, response))?;

    handler
        .wasi_http_incoming_handler()
        .call_handle(store, request, outparam)
        .await
}

/// Calls the guest's packed handler. The guest either returns its whole response, or uses `wasi:http`.
async fn handle_packed(
    live: &mut LiveInstance,
    component: ComponentGuard,
    record: &mut Record,
    cell: ResponseCell,
    (scheme, packed): (Scheme, Bytes),
    request: Box<Request<RequestBody>>,
) -> wasmtime::Result<()> {
    let (handler, store) = live.packed_handler(component).await?;
    record.started = Some(record.call.arrived.elapsed());

    let mut http = store.data_mut().http();
    let request = http.new_incoming_request(scheme, *request)?;
    let observers = Observers::of(record);
    let call = record.call.clone();
    let streamed = cell.clone();
    let outparam =
        http.new_response_outparam_from_callback(move |response| streamed.put(&call, &observers, response))?;

    let (response,) = handler.call_async(store, (packed, request, outparam)).await?;
    if !response.is_empty() && !cell.is_answered() {
        cell.put(&record.call, &Observers::of(record), packed::response(&response));
    }
    Ok(())
}
