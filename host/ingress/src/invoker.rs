//! Calls that the host itself initiates: probes and scheduled runs.
//!
//! Each is a root call, and is admitted, measured, traced and limited like a request. A call succeeds if it returns a
//! status below 400 with a complete body, a function result other than `err`, or the exit code 0.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::Request;
use http::header::{HOST, USER_AGENT};
use http_body_util::BodyExt as _;
use wasmtime::component::{Val, wasm_wave};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use weft_compose::call::ActorCall;
use weft_compose::text::one_line;
use weft_compose::{ActorName, manifest};
use weft_engine::admission::PoolSlots;
use weft_engine::component::description::Description;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc;
use weft_observability::trace::{Kind, Name, Parent, Tracer};
use weft_observability::{HostMetrics, Outcome};
use weft_runtime::actor::Actor;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::artifact::lazy::LazyComponent;
use weft_runtime::call::remote::failure_of;
use weft_runtime::call::{self, ByValue, command};
use weft_runtime::callee::{ActorIndex, Callee};
use weft_runtime::entry::{CallEnding, CallSource};
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::group::RemoteActor;
use weft_runtime::instance::idle::ReusableSlots;
use weft_runtime::invocation::Invocation;
use weft_runtime::link::LinkTable;
use weft_runtime::routes::Routes;
use weft_runtime::snapshot::{ActorState, Snapshot};

use super::IngressLimits;
use super::body::RequestBody;
use super::invoke::{GuestTasks, answer};
use super::push::hub::Hub;
use crate::lattice_http::whole;
use crate::schedule_state::ScheduleState;

/// The interface through which the leader runs a schedule on another host. The body is the call in manifest syntax.
pub const SCHEDULE: &str = "weft:host/schedule@1.0.0";
/// Maximum length of a failure description in characters, because it is stored in records and events.
const DETAIL_LEN_MAX: usize = 300;
/// How long the result of another host may take beyond the actor's timeout.
const REPLY_WAIT: Duration = Duration::from_secs(1);

/// Why an actor is called.
#[derive(Clone, Copy)]
pub enum Purpose {
    Probe,
    Schedule,
}

/// Calls actors.
#[derive(Clone)]
pub struct Invoker {
    /// The current snapshot.
    pub state: Arc<ArcSwap<Snapshot>>,
    pub tasks: GuestTasks,
    pub limits: IngressLimits,
    pub tracer: Tracer,
    pub slots: PoolSlots,
    /// The slots for instances that outlast their calls.
    pub reusable_slots: ReusableSlots,
    pub schedules: Arc<ScheduleState>,
    pub push: Arc<Hub>,
}

/// Describes the export that `component` lacks for `call`, if any. The string completes a sentence that begins with "it
/// exports".
pub fn missing_export(call: &ActorCall, component: &Description) -> Option<String> {
    match call {
        ActorCall::Http { .. } => {
            (!component.http).then(|| format!("no HTTP handler, so it can't answer `{call}`"))
        }
        ActorCall::Function { interface, function } => match component.export(interface, function) {
            Some((_, found)) if found.signature.starts_with("func()") && found.types.is_some() => None,
            Some((_, found)) => Some(format!(
                "`{call}` as {}, but the function must have no parameters",
                found.signature
            )),
            None => Some(format!("no `{call}`")),
        },
    }
}

/// Runs a schedule on a host that runs its actor.
async fn run_elsewhere(remote: &RemoteActor, actor: &ActorName, what: &ActorCall) -> Result<String, Failure> {
    let reach = remote.reach().map_err(|error| failed(&error))?;
    let call = rpc::Call {
        target: actor.to_string(),
        interface: SCHEDULE.to_owned(),
        function: "run".to_owned(),
        revision: remote.revision,
        links: remote.links,
        body: what.to_string().into(),
        deadline: tokio::time::Instant::now() + remote.limits().timeout + REPLY_WAIT,
        hops: 0,
        trace: None,
        caller: "schedule".to_owned(),
        idempotent: false,
        long_poll: false,
        stream: None,
    };
    let answer = reach.client.call(&reach.targets, call).await;
    answer.map(|answer| plain(&String::from_utf8_lossy(&answer.body)))
}

impl Invoker {
    /// Runs a schedule on this host, or on a host that runs its actor. Returns a short description of the result.
    pub async fn run_schedule(&self, actor: &ActorName, what: &ActorCall) -> Result<String, Failure> {
        let state = self.state.load_full();
        let _running = self.schedules.begin_run(actor);
        let entry = state.enter(actor, CallSource::Event);
        let result = match entry.canary().or_else(|| state.callee(actor)) {
            None => Err(Failure::not_started(
                FailureKind::NotFound,
                format!("{actor} is not running"),
            )),
            Some(Callee::Local(at)) => self.call_here(state.clone(), at, what, Purpose::Schedule).await,
            Some(Callee::Remote(at)) => run_elsewhere(state.remote(at), actor, what).await,
        };
        entry.finish(CallEnding::of_reply(&result));
        result
    }

    /// Runs an actor of this host as a command, and returns its exit code.
    pub async fn run_command(&self, actor: &ActorName) -> Result<i32, CallError> {
        let state = self.state.load_full();
        let at = state
            .find(actor)
            .ok_or(CallError::refused(ErrorKind::Unavailable, None))?;
        self.command(&own_call(self.tracer, Parent::default(), state, at, "command"))
            .await
    }

    async fn command(&self, call: &Arc<Invocation>) -> Result<i32, CallError> {
        let found = call
            .target()
            .actor
            .component
            .description
            .export(command::INTERFACE, command::FUNCTION);
        let (position, _) = found.ok_or(CallError::refused(ErrorKind::NotFound, None))?;
        self.tasks
            .run(call, call::run(call.clone(), position, command::RunCommand))
            .await
    }

    /// Calls an actor on this host. Returns a short description of the result.
    pub async fn call_here(
        &self,
        state: Arc<Snapshot>,
        at: ActorIndex,
        what: &ActorCall,
        purpose: Purpose,
    ) -> Result<String, Failure> {
        let (name, trigger) = match purpose {
            Purpose::Probe => ("probe", "other"),
            Purpose::Schedule => ("schedule", "timer"),
        };

        let actor = &state.actor(at).actor.info.name;
        let _running = matches!(purpose, Purpose::Schedule).then(|| self.schedules.begin_run(actor));
        let parent = Parent {
            is_probe: matches!(purpose, Purpose::Probe),
            ..Parent::default()
        };
        let call = own_call(self.tracer, parent, state, at, name);
        if matches!(purpose, Purpose::Schedule) {
            call.causes.set_unattended();
        }

        let result = match what {
            ActorCall::Http { method, path } => self.request(&call, (method, path), name).await,
            ActorCall::Function { interface, .. }
                if interface.split('@').next() == Some(command::INTERFACE) =>
            {
                match self.command(&call).await {
                    Ok(0) => Ok("the call returned".to_owned()),
                    Ok(code) => Err(refused(&format!("exit code {code}"))),
                    Err(error) => Err(failed(&error)),
                }
            }
            ActorCall::Function { interface, function } => self.function(&call, interface, function).await,
        };

        if let Err(failure) = &result {
            call.span.set_cause(&failure.detail);
            call.span.end(Outcome::RefusedByGuest, Instant::now());
        }
        call.span.describe(|| [("faas.trigger", trigger.into())]);
        result
    }

    async fn request(
        &self,
        call: &Arc<Invocation>,
        (method, path): (&str, &str),
        agent: &str,
    ) -> Result<String, Failure> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "localhost");
        let request = request.header(USER_AGENT, format!("weft-{agent}"));
        let body = RequestBody::of_host(whole(Bytes::new()), call.actor.clone(), &self.limits);
        let request = request.body(body).map_err(|error| refused(&error.to_string()))?;
        let response = answer(&self.tasks, call, Scheme::Http, Box::new(request)).await;
        let (head, mut body) = response.map_err(|error| failed(&error))?.into_parts();
        // Read the whole body, because the guest would otherwise take its client for gone.
        let read = async {
            while body.frame().await.transpose().ok()?.is_some() {}
            Some(())
        };
        let status = format!("status {}", head.status.as_u16());
        match tokio::time::timeout_at(call.answer_due.into(), read).await {
            Ok(Some(())) if head.status.as_u16() < 400 => Ok(status),
            Ok(Some(())) => Err(match call.causes.likeliest().filter(|_| !call.span.is_probe()) {
                Some(cause) => refused(&format!("{status}: {cause}")),
                None => refused(&status),
            }),
            Ok(None) | Err(_) => Err(refused(&format!("{status}, with a body that was not finished"))),
        }
    }

    async fn function(
        &self,
        call: &Arc<Invocation>,
        interface: &str,
        function: &str,
    ) -> Result<String, Failure> {
        let found = call
            .target()
            .actor
            .component
            .description
            .export(interface, function);
        let (position, export) =
            found.ok_or_else(|| refused(&format!("the actor exports no `{function}`")))?;

        let step = ByValue {
            params: Vec::new(),
            has_result: export.signature != "func()",
        };

        match self
            .tasks
            .run(call, call::run(call.clone(), position, step))
            .await
        {
            Ok(Some(error @ Val::Result(Err(_)))) => {
                if call.actor.may_log_failure() {
                    let returned = one_line(&wasm_wave::to_string(&error).unwrap_or_default(), 256);
                    let _entered = call.span.enter();
                    tracing::warn!(
                        actor = call.actor.name.as_str(),
                        function,
                        returned,
                        "a call returned an error"
                    );
                }

                Err(refused(
                    "the call returned an error; the host's own log has its text",
                ))
            }
            Ok(_) => Ok("the call returned".to_owned()),
            Err(error) => Err(failed(&error)),
        }
    }

    /// Makes an instance of an actor, and drops it.
    pub async fn instantiate(&self, state: Arc<Snapshot>, at: ActorIndex) -> Result<(), Failure> {
        // Load the component first, so that loading does not count against the actor's timeout.
        let loaded = state.actor(at).component().get().await;
        let _loaded = loaded.map_err(|error| failed(&error.into()))?;
        let call = own_call(Tracer::default(), Parent::default(), state, at, "instantiate");
        let made = self.tasks.run(&call, call::instantiate(call.clone())).await;
        made.map_err(|error| failed(&error))
    }

    /// Whether an actor that is not deployed yet fails when it is instantiated, with its limits and without links.
    pub async fn fails_to_start(
        &self,
        actor: &manifest::Actor,
        component: Arc<LazyComponent>,
        metrics: &HostMetrics,
    ) -> bool {
        let name = &actor.name.value;
        let info = ActorInfo::new(name.clone(), actor.limits.clone(), metrics.actor(name.as_str()));
        let actor = ActorState {
            actor: Arc::new(Actor::new(
                info,
                0,
                component,
                self.slots.clone(),
                ReusableSlots::of_pool(0),
            )),
            started: None,
            app_revision: 0,
            links: LinkTable::default(),
            elsewhere: None,
            allow_from: Vec::new(),
        };
        let state = Arc::new(Snapshot::new(vec![actor], Vec::new(), Routes::default()));
        let Some(at) = state.find(name) else { return false };
        let made = self.instantiate(state, at).await;
        made.is_err_and(|failure| failure.may_have_started)
    }
}

fn own_call(
    tracer: Tracer,
    parent: Parent,
    state: Arc<Snapshot>,
    at: ActorIndex,
    name: &str,
) -> Arc<Invocation> {
    let actor = &state.actor(at).actor.info.caller;
    let span = tracer.start(
        parent,
        Kind::Internal,
        actor,
        Name::Event(name.into()),
        Instant::now(),
    );
    Invocation::root(state, at, span)
}

fn failed(error: &CallError) -> Failure {
    let detail = match &error.source {
        Some(source) => plain(&format!("{}: {}", error.kind, source.root_cause())),
        None => error.kind.to_string(),
    };
    Failure {
        detail,
        ..failure_of(error)
    }
}

fn refused(detail: &str) -> Failure {
    Failure::started(FailureKind::RefusedByGuest, plain(detail))
}

/// Shortens a guest's message to one line of limited length.
fn plain(text: &str) -> String {
    weft_compose::text::one_line(text, DETAIL_LEN_MAX)
}

/// Removes the `User-Agent` by which an actor recognizes the requests of schedules and probes. No other sender may use it.
pub(crate) fn remove_agent_of_host(headers: &mut http::HeaderMap) {
    let is_of_host = |agent: &http::HeaderValue| {
        let agent = agent.as_bytes();
        let mut marks = [&b"weft-schedule"[..], b"weft-probe"].into_iter();
        marks.any(|mark| {
            agent
                .get(..mark.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(mark))
        })
    };

    if headers.get_all(USER_AGENT).iter().any(is_of_host) {
        headers.remove(USER_AGENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_may_name_itself_a_schedule_or_a_probe() {
        for (agents, stays) in [
            (&["curl/8"][..], true),
            (&["weft-schedule"], false),
            (&["Weft-Probe/1"], false),
            (&["curl/8", "weft-schedule"], false),
        ] {
            let mut headers =
                http::HeaderMap::from_iter(agents.iter().map(|agent| (USER_AGENT, agent.parse().unwrap())));
            remove_agent_of_host(&mut headers);
            assert_eq!(headers.contains_key(USER_AGENT), stays, "{agents:?}");
        }
    }
}
