//! Handles requests of other hosts: calls of actors, HTTP requests, records, the admin API.
//!
//! Owns the step from a received call to its handler. Nothing runs on the thread that reads from the connection.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use weft_api::protocol::CONTINUATION_FUNCTION;
use weft_api::protocol::{ADDRESS, API};
use weft_capabilities::sql::consistency::Consistency;
use weft_compose::{ActorName, FaultKind};
use weft_control_plane::view::ServedProvider;
use weft_ingress::IngressLimits;
use weft_ingress::body::RequestBody;
use weft_ingress::invoke::{GuestTasks, answer};
use weft_ingress::invoker::{Invoker, Purpose, SCHEDULE};
use weft_ingress::lattice_http::{
    HTTP, HostBody, IncomingRequest, PartialBody, ResponseStream, request_of, response_of,
};
use weft_lattice::codec::UnknownValues;
use weft_lattice::control::messages::RecordsRequest;
use weft_lattice::control::{ControlStore, Index, replica};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::{self, CallOrigin, Service};
use weft_observability::Outcome;
use weft_observability::trace::{Kind, Name, Span};
use weft_remote::{BLOB_STORE, KEY_VALUE, MIGRATION, PARTS, SQL, WATCH};
use weft_runtime::artifact::Components;
use weft_runtime::call;
use weft_runtime::call::remote::{NOT_HERE, failure_of};
use weft_runtime::callee::ActorIndex;
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::invocation::{Invocation, RemoteCall};
use weft_runtime::snapshot::{ActorState, Snapshot};
use weft_runtime::trace_context::parent_of;

use crate::Mesh;
use crate::control::control_store::COPY;
use crate::preparation::PREPARATION;
use crate::serve::permissions;

/// The records of the control store.
pub const RECORDS: &str = "weft:host/records@1.0.0";
/// The descriptions of components.
pub(crate) const DESCRIPTIONS: &str = "weft:host/descriptions@1.0.0";

/// How long a denied call waits for this host's records to catch up with the caller's. Changes arrive within
/// milliseconds.
const STALE_RECORDS_WAIT: Duration = Duration::from_millis(500);
/// How long a call waits for a revision or a provider that its caller has already. Opening a provider can take seconds.
const REVISION_WAIT: Duration = Duration::from_secs(10);
/// How long a call waits for links that this host does not know. The wait is short, because they may also be old.
const LINKS_WAIT: Duration = Duration::from_secs(1);
/// How often a waiting call checks the records.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Handles requests of the admin API, each with the name of its caller.
pub type Api = Arc<dyn Fn(Request<HostBody>, &str) -> BoxFuture<'static, Response<HostBody>> + Send + Sync>;

/// Handles calls of other hosts.
pub struct HostService {
    /// The snapshot for new invocations: actors, links and routes.
    pub state: Arc<ArcSwap<Snapshot>>,
    /// Where guests run.
    pub tasks: GuestTasks,
    /// Runs schedules.
    pub invoker: Invoker,
    /// Limits on bodies.
    pub limits: IngressLimits,
    /// Cancelled when this host drains.
    pub drain: CancellationToken,
    /// Has the engine, whose pool shows how busy this host is.
    pub components: Arc<Components>,
    /// The control store, or this host's copy.
    pub control: Arc<dyn ControlStore>,
    /// The mesh, for the providers of this host.
    pub mesh: Arc<Mesh>,
    /// The address of this run, once it has one.
    pub address: OnceLock<String>,
    /// The admin API, once it is served.
    pub api: OnceLock<Api>,
}

/// A handle that implements [`Service`]. It holds an `Arc`, because a call outlives the borrow of the service.
#[derive(Clone)]
pub struct HostServiceHandle(pub Arc<HostService>);

impl Service for HostServiceHandle {
    fn call(&self, invocation: rpc::Invocation) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let running = self.0.tasks.tracker.token();
        let answer = AssertUnwindSafe(self.0.clone().answer(invocation)).catch_unwind();
        // The panic hook has logged the panic by then.
        let broken = || {
            Failure::started(
                FailureKind::Unavailable,
                "the host panicked while handling this call",
            )
        };
        answer
            .map(move |answered| {
                drop(running);
                answered.unwrap_or_else(|_| Err(broken()))
            })
            .boxed()
    }

    fn computes(&self) -> bool {
        true
    }

    fn load(&self) -> u32 {
        let engine = self.0.components.engine();
        let live = engine.usage().live;
        let slots = engine.slots();
        u32::try_from(live * 1_000 / u64::from(slots.max(1))).unwrap_or(u32::MAX)
    }
}

impl HostService {
    /// Dispatches a call. Each kind of call is boxed separately, because a shared future would be as large as the
    /// largest kind.
    fn answer(self: Arc<Self>, invocation: rpc::Invocation) -> BoxFuture<'static, Result<Bytes, Failure>> {
        if let Err(denied) = permissions::check(invocation.origin, &invocation.caller, &invocation.interface)
        {
            return std::future::ready(Err(denied)).boxed();
        }
        match invocation.origin {
            CallOrigin::Host => {}
            CallOrigin::Forwarded => return self.actor(invocation).boxed(),
            CallOrigin::Front => return self.front(invocation).boxed(),
            CallOrigin::ApiRead | CallOrigin::ApiWrite => {
                return async move { self.tool(invocation).await }.boxed();
            }
        }
        match invocation.interface.as_str() {
            RECORDS => async move { self.records(&invocation).await }.boxed(),
            API => async move { self.api(invocation).await }.boxed(),
            ADDRESS => async move { self.address() }.boxed(),
            DESCRIPTIONS => async move { Ok(self.description(&invocation.body).unwrap_or_default()) }.boxed(),
            PREPARATION => async move { self.prepare(&invocation.body).await }.boxed(),
            HTTP => self.http(invocation).boxed(),
            SCHEDULE => async move { self.schedule(&invocation).await }.boxed(),
            KEY_VALUE | SQL | BLOB_STORE | PARTS | MIGRATION => {
                async move { self.provider(invocation).await }.boxed()
            }
            WATCH => self.watch(invocation).boxed(),
            _ => self.actor(invocation).boxed(),
        }
    }

    /// Handles a watch of keys. A drain cancels the watch, because the awaited change may never come.
    async fn watch(self: Arc<Self>, invocation: rpc::Invocation) -> Result<Bytes, Failure> {
        let answered = self.drain.run_until_cancelled(self.provider(invocation)).await;
        answered.unwrap_or_else(|| {
            Err(Failure::started(
                FailureKind::Unavailable,
                "this host is stopping",
            ))
        })
    }

    async fn records(&self, invocation: &rpc::Invocation) -> Result<Bytes, Failure> {
        let refused = |kind, detail: String| Failure::not_started(kind, detail);
        if let Some(unsupported) = invocation
            .from
            .as_ref()
            .and_then(|from| self.mesh.unsupported_at(from))
        {
            return Err(refused(FailureKind::Unavailable, unsupported.after_upgrade()));
        }

        let has_store = self
            .mesh
            .controllers()
            .status()
            .is_some_and(|status| status.is_member());
        if !has_store && invocation.function != COPY {
            let detail = "this host does not have the control store".to_owned();
            return Err(refused(FailureKind::NotFound, detail));
        }
        // A host with records notices that they come from another store. A host without records would accept the empty
        // store as complete, so its request is rejected.
        let has_none =
            RecordsRequest::decode(&invocation.body).is_ok_and(|asked| asked.copy.index == Index(0));
        if has_none && let Some(reason) = self.mesh.records().empty_store_fault() {
            return Err(refused(FailureKind::Unavailable, reason));
        }
        let now = tokio::time::Instant::now();
        let len_max = invocation.reply_len_max;
        let answer = |until| replica::answer(&*self.control, &invocation.body, until, len_max);
        let waited = answer((now + replica::FOLLOW_WAIT).min(invocation.deadline));
        // A drain does not wait for a change that may not come.
        let answered = match self.drain.run_until_cancelled(waited).await {
            Some(answered) => answered,
            None => answer(now).await,
        };
        answered.map_err(|error| Failure::not_started(FailureKind::Unavailable, error.to_string()))
    }

    async fn provider(&self, invocation: rpc::Invocation) -> Result<Bytes, Failure> {
        let providers = self.mesh.providers();
        let is_closed = |served: &ServedProvider| served.is_closed_to(&invocation.caller);
        let is_early = || {
            !providers.knows(&invocation.target)
                || providers
                    .served_provider(&invocation.target)
                    .as_ref()
                    .is_some_and(is_closed)
        };
        self.wait_while_behind(&invocation, REVISION_WAIT, is_early).await;

        let served = retry_while_denied(invocation.deadline, || {
            let served = providers
                .served_provider(&invocation.target)
                .filter(|served| !is_closed(served));
            let served = served.ok_or_else(|| {
                let provider = invocation.target.split('~').next().unwrap_or_default();
                let detail = format!("the provider {provider} is not open on this host");
                Failure::not_started(FailureKind::Unavailable, detail)
            })?;
            served.may_be_used_by(&invocation.caller)?;
            Ok(served)
        });
        let answer = served.await?.provided.call(invocation);
        weft_providers::usage::for_another_host(answer).await
    }

    /// The description of the component with this digest as JSON, if this host has it.
    fn description(&self, digest: &[u8]) -> Option<Bytes> {
        let description = self
            .components
            .known_description(str::from_utf8(digest).ok()?.parse().ok()?)?;
        serde_json::to_vec(&*description).ok().map(Bytes::from)
    }

    /// This host's address, for callers that used a subject of several hosts.
    pub(crate) fn address(&self) -> Result<Bytes, Failure> {
        let unknown =
            || Failure::not_started(FailureKind::Unavailable, "this host is still joining the lattice");
        let address = self.address.get().ok_or_else(unknown)?;
        Ok(Bytes::copy_from_slice(address.as_bytes()))
    }

    async fn api(&self, invocation: rpc::Invocation) -> Result<Bytes, Failure> {
        let Some(api) = self.api.get() else {
            let detail = "this host is still starting";
            return Err(Failure::not_started(FailureKind::Unavailable, detail));
        };
        if invocation.function == CONTINUATION_FUNCTION {
            return self.part_for_host(&invocation).await;
        }
        let came = request_of(&invocation.body, invocation.stream)?;
        let response = api(came.request, &invocation.caller).await;
        self.respond(response, came.stream, invocation.reply_len_max)
            .await
    }

    /// Finds the called actor, which must run here.
    fn find(&self, state: &Snapshot, invocation: &rpc::Invocation) -> Result<ActorIndex, Failure> {
        let target = &invocation.target;
        let not_here = || {
            let detail = format!("`{target}` {NOT_HERE}");
            Failure::not_started(FailureKind::NotFound, detail)
        };
        state
            .find_revision(target, invocation.revision)
            .ok_or_else(not_here)
    }

    /// Waits until this host has the revision that a call names, because the caller may have applied a deploy a moment earlier.
    async fn wait_for_revision(&self, invocation: &rpc::Invocation) {
        let is_behind = || {
            self.state
                .load()
                .is_behind(&invocation.target, invocation.revision)
        };
        self.wait_while_behind(invocation, REVISION_WAIT, is_behind).await;
    }

    /// Waits until this host knows the links that a call names, unless they belong to an earlier revision.
    async fn wait_for_links(&self, invocation: &rpc::Invocation, links: u32) {
        let is_behind = || {
            let state = self.state.load();
            let may_be_newer = state.revisions_of(&invocation.target).is_some_and(|known| {
                known.links != Some(links) && invocation.revision.is_none_or(|named| named >= known.current)
            });
            may_be_newer && !self.mesh.earlier.knows(&invocation.target, links)
        };
        self.wait_while_behind(invocation, LINKS_WAIT, is_behind).await;
    }

    /// Waits for up to `wait_max` while this host `is_behind` the caller, and can still catch up.
    async fn wait_while_behind(
        &self,
        invocation: &rpc::Invocation,
        wait_max: Duration,
        is_behind: impl Fn() -> bool,
    ) {
        if !is_behind() {
            return;
        }

        // Half of the time is left for another host, or for the operation.
        let now = tokio::time::Instant::now();
        let until = now + wait_max.min(invocation.deadline.saturating_duration_since(now) / 2);
        while is_behind() && self.mesh.staleness().is_none() && tokio::time::Instant::now() < until {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Like [`Self::find`] in the snapshot with the caller's providers. The current snapshot must allow the call.
    async fn find_allowed(
        &self,
        invocation: &rpc::Invocation,
    ) -> Result<(Arc<Snapshot>, ActorIndex), Failure> {
        let links = invocation.links.filter(|_| invocation.origin == CallOrigin::Host);
        self.wait_for_revision(invocation).await;
        if let Some(links) = links {
            self.wait_for_links(invocation, links).await;
        }

        let allowed = retry_while_denied(invocation.deadline, || {
            let state = self.state.load_full();
            let at = self.find(&state, invocation)?;
            may_call(state.actor(at), &invocation.caller)?;
            Ok((state, at))
        });
        let (current, at) = allowed.await?;

        let current_links = || current.revisions_of(&invocation.target)?.links;
        let earlier = links
            .filter(|links| Some(*links) != current_links())
            .and_then(|links| {
                let state = self.mesh.earlier.callable(&invocation.target, links)?;
                let at = state.find_revision(&invocation.target, invocation.revision)?;
                Some((state, at))
            });
        Ok(earlier.unwrap_or((current, at)))
    }

    /// Starts the span of a call that has arrived.
    pub(crate) fn span_of(&self, invocation: &rpc::Invocation, actor: &Arc<str>, name: Name) -> Span {
        self.invoker.tracer.start(
            parent_of(invocation.trace.as_ref()),
            Kind::Server,
            actor,
            name,
            Instant::now(),
        )
    }

    fn call_of(
        &self,
        state: Arc<Snapshot>,
        at: ActorIndex,
        invocation: &rpc::Invocation,
        name: Name,
    ) -> Arc<Invocation> {
        let from = RemoteCall {
            caller: invocation.caller.clone(),
            hops: invocation.hops,
            deadline: invocation.deadline.into_std(),
            parent: invocation
                .trace
                .as_ref()
                .and_then(|trace| trace.span)
                .map(|(_, span)| span),
            span: self.span_of(invocation, &state.actor(at).actor.info.caller, name),
        };
        let call = Invocation::remote(state, at, from);
        let trace = invocation
            .trace
            .as_ref()
            .filter(|_| invocation.origin == CallOrigin::Host);
        if let Some(consistency) = trace.and_then(|trace| Consistency::of_caller(&trace.reads)) {
            call.consistency.get_or_init(|| consistency);
        }
        call
    }

    async fn schedule(&self, invocation: &rpc::Invocation) -> Result<Bytes, Failure> {
        self.wait_for_revision(invocation).await;
        let state = self.state.load_full();
        let at = self.find(&state, invocation)?;
        let call = String::from_utf8_lossy(&invocation.body).parse();
        let call = call.map_err(|error: String| Failure::not_started(FailureKind::Denied, error))?;
        self.invoker
            .call_here(state, at, &call, Purpose::Schedule)
            .await
            .map(Bytes::from)
    }

    async fn http(self: Arc<Self>, mut invocation: rpc::Invocation) -> Result<Bytes, Failure> {
        let (state, at) = self.find_allowed(&invocation).await?;
        let IncomingRequest {
            request,
            secure,
            route,
            stream,
        } = request_of(&invocation.body, invocation.stream.take())?;
        let call = self.call_of(state, at, &invocation, Name::request(request.method()));
        // The host that has received a client's request records its server span.
        if invocation.caller == "http" {
            call.span.set_internal();
        }
        if let Some(route) = route {
            call.activity.set_manifest_route(route);
        }
        let limits = &self.limits;
        let request = request.map(|body| RequestBody::of_host(body, call.actor.clone(), limits));
        let scheme = if secure { Scheme::Https } else { Scheme::Http };
        let answered = answer(&self.tasks, &call, scheme, Box::new(request)).await;
        let mut response = answered.map_err(|error| failure_of(&error))?;
        if let Some(route) = call.activity.framework_route() {
            response.extensions_mut().insert(route);
        }
        report_writes(&call);
        call.span.respond(response.status().as_u16(), Instant::now());
        self.respond(response, stream, invocation.reply_len_max).await
    }

    /// Sends a response: the body with the head if it is short and complete soon, else over the stream.
    async fn respond<B>(
        &self,
        response: Response<B>,
        stream: ResponseStream,
        reply_len_max: usize,
    ) -> Result<Bytes, Failure>
    where
        B: http_body::Body<Data = Bytes, Error = wasmtime_wasi_http::Error> + Send + Unpin + 'static,
    {
        let (head, body) = response.into_parts();
        let mut begun = PartialBody::of(body).await;
        if let Some(body) = begun.take_whole(reply_len_max) {
            stream.close();
            return Ok(response_of(&head, Some(body)));
        }
        let sent = self
            .tasks
            .abort
            .clone()
            .run_until_cancelled_owned(stream.send(begun)?);
        self.tasks.tracker.spawn_on(sent, &self.tasks.shared);
        Ok(response_of(&head, None))
    }

    pub(crate) async fn actor(self: Arc<Self>, invocation: rpc::Invocation) -> Result<Bytes, Failure> {
        let (state, at) = self.find_allowed(&invocation).await?;
        let component = state.actor(at).actor.component.clone();
        let export = component
            .description
            .export(&invocation.interface, &invocation.function);
        let (position, _) = export.ok_or_else(|| {
            let detail = format!(
                "{} does not export the function `{}` of {}",
                invocation.target, invocation.function, invocation.interface
            );
            Failure::not_started(FailureKind::NotFound, detail)
        })?;

        let call = self.call_of(
            state,
            at,
            &invocation,
            Name::function(&invocation.interface, &invocation.function),
        );

        let unloaded = |error: CallError| {
            error.end_span(&call.span);
            failure_of(&error)
        };
        let loaded = tokio::time::timeout_at(call.answer_due.into(), component.get())
            .await
            .map_err(|_| unloaded(CallError::refused(ErrorKind::Deadline, None)))?
            .map_err(|error| unloaded(error.into()))?;
        let signature = loaded.signature(position);
        drop(loaded);

        let denied = |error: &dyn std::fmt::Display| {
            call.span.set_cause(&error);
            call.span.end(Outcome::Denied, Instant::now());
            Failure::not_started(FailureKind::Denied, error.to_string())
        };
        let signature =
            signature.ok_or_else(|| denied(&"this function cannot be called from another host"))?;
        let types = signature.get().map_err(|error| denied(&error))?;

        // Actors and the app's providers have generated bindings, but a client may have misspelled a name.
        let client = invocation.caller.strip_prefix(rpc::CLIENT_CALLER);
        let is_provider = client.is_some_and(|name| name.starts_with(call.actor.name.app_prefix()));
        let unknown = if invocation.origin == CallOrigin::Host || is_provider {
            UnknownValues::Drop
        } else {
            UnknownValues::Reject
        };
        let args = types.decode_args(&invocation.body, unknown, &call.actor.metrics);
        let step = call::ValueStep::new(types, args.map_err(|error| denied(&error))?);

        let result = self
            .tasks
            .run(&call, call::run(call.clone(), position, step))
            .await
            .map_err(|error| failure_of(&error))?;

        report_writes(&call);
        if call.causes.reports_failure() {
            rpc::report_failure();
        }

        let encoded = types.encode_result(&result);
        encoded.map_err(|error| Failure::started(FailureKind::Unavailable, error.to_string()))
    }
}

/// Adds the positions of the commits of `call` to its reply.
fn report_writes(call: &Invocation) {
    if let Some(consistency) = call.consistency.get() {
        rpc::report_writes(consistency.for_caller());
    }
}

/// Checks that `caller` may call `target`. An actor of another app needs permission in this host's records. Any other
/// caller is an operator or a trigger, whose permissions are checked where the request enters the lattice.
fn may_call(target: &ActorState, caller: &str) -> Result<(), Failure> {
    if caller.starts_with(target.actor.info.name.app_prefix()) {
        return Ok(());
    }
    match caller.parse::<ActorName>() {
        Ok(caller) if !target.allows(&caller.app_name()) => {
            let refused = FaultKind::not_allowed(&caller, target.actor.info.name.as_str());
            Err(Failure::not_started(FailureKind::Denied, refused.to_string()))
        }
        _ => Ok(()),
    }
}

/// Retries `look` briefly while it denies the call, because the caller passed the same check and may have newer
/// records.
async fn retry_while_denied<T>(
    deadline: tokio::time::Instant,
    look: impl Fn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let until = deadline.min(tokio::time::Instant::now() + STALE_RECORDS_WAIT);
    loop {
        match look() {
            Err(failure) if failure.kind == FailureKind::Denied && tokio::time::Instant::now() < until => {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
            looked => return looked,
        }
    }
}
