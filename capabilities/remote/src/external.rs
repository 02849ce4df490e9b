//! Calls to the processes of a custom or messaging provider, which can be replaced without losing a call.
//!
//! NATS can lose a message that is on its way to a member of a queue group while that member leaves. Only `find`, which
//! is safe to repeat, therefore goes to the provider's shared subject. It returns the name of one run, and calls go to the
//! subject of that run. A host uses a run for at most [`LEASE`] after a request that the run accepted. A run that stops
//! rejects calls for longer than that before it exits, and the host sends each rejected call to another run.

pub(crate) mod messaging;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weft_capabilities::Backoff;
use weft_lattice::envelope::{Failure, FailureKind, Trace};
use weft_lattice::rpc::{Call, Client, Targets};
use weft_lattice::subject::{SubjectError, Subjects};

use crate::cbor::{Read, decode};
use crate::{ENVELOPE_LEN_MAX, PROCESS};

/// How long a host sends calls to a run after the last request that the run accepted.
pub const LEASE: Duration = Duration::from_secs(2);
/// How often a host with traffic looks for further runs.
const FIND_INTERVAL: Duration = Duration::from_millis(250);
/// The time limit of `find` and `ping`, which do no work.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// How long a call waits for a process that is starting or restarting.
const PATIENCE: Duration = Duration::from_secs(5);
/// The pauses between the attempts of a waiting call.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The most runs among which one host spreads its calls.
const RUNS_MAX: usize = 64;
/// An empty array in CBOR.
const NO_ARGUMENTS: Bytes = Bytes::from_static(&[0x80]);

/// The interface, name and type of each function that a process serves.
pub type ServedFunctions = Vec<(String, String, String)>;

/// A client for the processes of one provider.
pub struct External {
    client: Client,
    subjects: Subjects,
    name: [String; 3],
    /// The name of this host, which is the caller of health checks and subscriptions.
    host: String,
    shared: Targets,
    runs: Mutex<Runs>,
    created: Instant,
}

struct Runs {
    /// The known runs, each with the end of its lease.
    leases: Vec<(Arc<Run>, Instant)>,
    next_find: Instant,
}

/// One process of the provider.
struct Run {
    name: String,
    targets: Targets,
}

/// A call of a provider's function.
pub struct ExternalCall<'a> {
    /// The interface, as the provider exports it.
    pub interface: &'a str,
    /// The function of that interface.
    pub function: &'a str,
    /// The arguments, as CBOR.
    pub args: Bytes,
    /// The full name of the calling actor.
    pub caller: &'a str,
    /// When the caller gives up.
    pub deadline: Instant,
    /// The place of the call in its trace.
    pub trace: Option<Trace>,
}

impl External {
    /// Creates the client with which `host` calls the provider `namespace/app/name`.
    ///
    /// # Errors
    /// A part of the provider's name is invalid in a subject.
    pub fn new(
        client: Client,
        subjects: Subjects,
        name: [&str; 3],
        host: &str,
    ) -> Result<Self, SubjectError> {
        Ok(Self {
            shared: client.subject_targets(subjects.provider(name[0], name[1], name[2])?),
            client,
            subjects,
            name: name.map(str::to_owned),
            host: host.to_owned(),
            runs: Mutex::new(Runs {
                leases: Vec::new(),
                next_find: Instant::now(),
            }),
            created: Instant::now(),
        })
    }

    /// Runs a function at most once, and returns its results as CBOR. If no process accepts the call, the call waits for
    /// a few seconds.
    ///
    /// # Errors
    /// Why there are no results, and whether the function may have run.
    pub async fn call(&self, call: &ExternalCall<'_>) -> Result<Bytes, Failure> {
        Ok(self.call_any(call, Instant::now() + PATIENCE).await?.1)
    }

    /// Checks the health of one process. Returns the interface, name and type of each function that the process serves.
    ///
    /// # Errors
    /// No process answers, or the process reports that its backend is unavailable.
    pub async fn check(&self) -> Result<ServedFunctions, Failure> {
        let call = self.own_call(PROCESS, "check", NO_ARGUMENTS, PATIENCE);
        // The short wait is enough to get past a run that is stopping or hangs.
        let (_, results) = self
            .call_any(&call, Instant::now() + ANSWER_WAIT + PAUSE_MAX)
            .await?;
        let checked: Result<_, String> = result_of(&call, &results)?;
        checked.map_err(|reason| Failure::started(FailureKind::Unavailable, reason))
    }

    /// Checks that the run with this name answers.
    async fn ping(&self, run: &str) -> Result<(), Failure> {
        let call = self.own_call(PROCESS, "ping", NO_ARGUMENTS, ANSWER_WAIT);
        self.send(&self.run(run)?.targets, &call).await.map(drop)
    }

    /// Asks the run with this name for its health. The inner error is the reason why its health check fails.
    ///
    /// # Errors
    /// The run does not answer.
    pub async fn check_run(&self, run: &str) -> Result<Result<ServedFunctions, String>, Failure> {
        let call = self.own_call(PROCESS, "check", NO_ARGUMENTS, PATIENCE);
        result_of(&call, &self.send(&self.run(run)?.targets, &call).await?)
    }

    fn own_call<'a>(
        &'a self,
        interface: &'a str,
        function: &'a str,
        args: Bytes,
        within: Duration,
    ) -> ExternalCall<'a> {
        ExternalCall {
            interface,
            function,
            args,
            caller: &self.host,
            deadline: Instant::now() + within,
            trace: None,
        }
    }

    fn args_len_max(&self) -> usize {
        self.client.payload_len_max().saturating_sub(ENVELOPE_LEN_MAX)
    }

    /// The end of the time in which the process that was deployed with this provider may still be starting.
    fn starts_until(&self) -> Instant {
        self.created + PATIENCE
    }

    /// Offers a call to runs until one of them accepts it, or `until` has passed.
    async fn call_any(&self, call: &ExternalCall<'_>, until: Instant) -> Result<(Arc<Run>, Bytes), Failure> {
        if call.args.len() > self.args_len_max() {
            let detail = format!(
                "the arguments of `{}` have {} bytes, but NATS limits them to {} bytes: pass large data through a blob store",
                call.function,
                call.args.len(),
                self.args_len_max()
            );
            return Err(Failure::not_started(FailureKind::Denied, detail));
        }
        let mixed_until = self.starts_until().max(Instant::now() + ANSWER_WAIT);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let failure = match self.attempt(call).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let may_pass = match failure.kind {
                FailureKind::Unavailable => true,
                // During an update, another process may run a program that has the function.
                FailureKind::NotFound | FailureKind::RefusedByGuest => Instant::now() < mixed_until,
                _ => false,
            };
            let pause = backoff.next_pause();
            if failure.may_have_started || !may_pass || Instant::now() + pause >= until.min(call.deadline) {
                return Err(failure);
            }
            sleep(pause).await;
        }
    }

    async fn attempt(&self, call: &ExternalCall<'_>) -> Result<(Arc<Run>, Bytes), Failure> {
        let run = self.choose(call.deadline).await?;
        let sent = Instant::now();
        let answer = tokio::select! {
            biased;
            answer = self.send(&run.targets, call) => answer,
            () = self.until_gone(&run) => {
                Err(Failure::started(FailureKind::Unavailable, "the provider's process ended or lost its connection during the call"))
            }
        };
        let mut runs = self.runs.lock();
        match (
            runs.leases.iter().position(|(known, _)| known.name == run.name),
            &answer,
        ) {
            (Some(at), Ok(_)) => runs.leases[at].1 = runs.leases[at].1.max(sent + LEASE),
            (Some(at), Err(failure)) if !failure.may_have_started => drop(runs.leases.swap_remove(at)),
            _ => {}
        }
        Ok((run, answer?))
    }

    /// Returns a run whose lease has not ended.
    async fn choose(&self, deadline: Instant) -> Result<Arc<Run>, Failure> {
        let now = Instant::now();
        let has_others = {
            let mut runs = self.runs.lock();
            let known = runs.any();
            if let Some(run) = known.clone().filter(|_| now < runs.next_find) {
                return Ok(run);
            }
            runs.next_find = now + FIND_INTERVAL;
            known.is_some()
        };
        // A process that hangs must not use up the time of a call that another process can serve.
        let left = deadline.saturating_duration_since(now) / if has_others { 4 } else { 1 };
        let found = self.find(left.min(ANSWER_WAIT)).await;
        let mut runs = self.runs.lock();
        let run = match found {
            Ok(run) => Arc::new(run),
            Err(failure) => return runs.any().ok_or(failure),
        };
        runs.leases.retain(|(known, _)| known.name != run.name);
        runs.leases.truncate(RUNS_MAX - 1);
        runs.leases.push((run.clone(), now + LEASE));
        Ok(run)
    }

    async fn find(&self, within: Duration) -> Result<Run, Failure> {
        let call = self.own_call(PROCESS, "find", NO_ARGUMENTS, within);
        let results = self.send(&self.shared, &call).await.map_err(|failure| {
            let detail = format!(
                "no process of the provider is running and passes its health check ({})",
                failure.detail
            );
            Failure::not_started(FailureKind::Unavailable, detail)
        })?;
        self.run(&result_of::<String>(&call, &results)?)
    }

    fn run(&self, name: &str) -> Result<Run, Failure> {
        let [namespace, app, provider] = &self.name;
        let subject = self
            .subjects
            .provider_run(namespace, app, provider, name)
            .map_err(|error| {
                Failure::not_started(
                    FailureKind::Unavailable,
                    format!("the provider named an invalid run: {error}"),
                )
            })?;
        Ok(Run {
            name: name.to_owned(),
            targets: self.client.subject_targets(subject),
        })
    }

    /// Completes when NATS has reported twice in a row that the run is not subscribed. The first report may come from a
    /// process that is only reconnecting.
    async fn until_gone(&self, run: &Run) {
        let mut was_absent = false;
        loop {
            sleep(ANSWER_WAIT).await;
            let is_absent = self
                .ping(&run.name)
                .await
                .is_err_and(|failure| failure.kind == FailureKind::Unavailable && !failure.may_have_started);
            if is_absent && was_absent {
                return;
            }
            was_absent = is_absent;
        }
    }

    async fn send(&self, targets: &Targets, call: &ExternalCall<'_>) -> Result<Bytes, Failure> {
        let call = Call {
            target: self.name.join("/"),
            interface: call.interface.to_owned(),
            function: call.function.to_owned(),
            revision: None,
            links: None,
            body: call.args.clone(),
            deadline: call.deadline,
            hops: 0,
            trace: call.trace.clone(),
            caller: call.caller.to_owned(),
            idempotent: false,
            long_poll: false,
            stream: None,
        };
        Ok(self.client.call(targets, call).await?.body)
    }
}

impl Runs {
    /// Removes the runs whose lease has ended, and chooses one of the other runs at random.
    fn any(&mut self) -> Option<Arc<Run>> {
        let now = Instant::now();
        self.leases.retain(|(_, until)| now < *until);
        let (run, _) = self.leases.get(rand::random_range(0..self.leases.len().max(1)))?;
        Some(run.clone())
    }
}

fn result_of<T: Read>(call: &ExternalCall<'_>, results: &Bytes) -> Result<T, Failure> {
    let (result,) = decode(results).map_err(|error| {
        let detail = format!(
            "the provider's response to `{}` can't be decoded: {error}",
            call.function
        );
        Failure::started(FailureKind::Unavailable, detail)
    })?;
    Ok(result)
}
