//! The life cycle of a custom or messaging provider: it connects, becomes healthy, serves, and hands over its work.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_lattice::rpc::{Client, Locality, MonotonicClock, Server};
use weft_lattice::subject::{Address, Subject, Subjects};
use weft_lattice::transport::Served;
use weft_lattice::transport::nats::{NatsSettings, NatsTransport, Role};
use weft_remote::{LEASE, PROCESS};

use crate::context::Lattice;
use crate::dispatch::{Dispatcher, Function, Functions, log};
use crate::wit::Payload;
use crate::{Context, Outcome, ServeError, Settings};

/// How long a stopping process waits for its calls. A host kills the process after 35 s.
const DRAIN_WAIT: Duration = Duration::from_secs(32);
/// How long a stopping process waits for its tasks.
const TASK_WAIT: Duration = Duration::from_secs(5);
/// How long a request that was sent at the end of a lease may be in transit.
const TRANSIT_MAX: Duration = Duration::from_secs(1);
/// The time limit of a health check. Hosts wait one second longer.
const CHECK_WAIT: Duration = Duration::from_secs(4);
/// The pause between the health checks of a process that has never been healthy.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

type Work = BoxFuture<'static, Outcome<()>>;

/// A process that serves WIT interfaces or [messaging](crate::messaging).
///
/// ```no_run
/// # async fn example() -> weft_provider::Outcome<()> {
/// let mut provider = weft_provider::Provider::from_env().await?;
/// // Each exported interface has a generated function `serve`, which adds its functions to the provider.
/// provider.health_check(async || Ok(()));
/// provider.run().await
/// # }
/// ```
pub struct Provider {
    transport: NatsTransport,
    run: Address,
    functions: Functions,
    health: Health,
    tasks: Vec<Work>,
    pub(crate) context: Context,
    pub(crate) work: TaskTracker,
}

impl Provider {
    /// Connects to NATS with the [settings](Settings::from_env) that the host has put into the environment.
    ///
    /// # Errors
    /// A variable is missing or invalid, or connecting fails.
    pub async fn from_env() -> Outcome<Self> {
        let run = std::env::var("WEFT_RUN")
            .ok()
            .map(|run| Address::parse(&run))
            .transpose()?;
        let provider = Self::connect(&Settings::from_env()?).await?;
        Ok(Self {
            run: run.unwrap_or(provider.run),
            ..provider
        })
    }

    /// Connects to NATS. A process that a host starts must use [`Self::from_env`] instead.
    ///
    /// # Errors
    /// A name is invalid, or connecting fails.
    pub async fn connect(settings: &Settings) -> Outcome<Self> {
        let parts: Vec<_> = settings.provider.split('/').map(str::to_owned).collect();
        let name = <[String; 3]>::try_from(parts).map_err(|_| ServeError::Name(settings.provider.clone()))?;
        let subjects = Subjects::new(&settings.lattice)?;
        let run = Address::new("run", rand::random())?;
        let transport = NatsTransport::connect(&NatsSettings {
            auth: settings.auth.clone(),
            tls: settings.tls.clone(),
            inbox: format!("_INBOX_weft_provider.{}", name.join(".")),
            ..NatsSettings::new(settings.servers.clone(), &name[2], Role::Calls)
        })
        .await
        .with_context(|| format!("failed to connect as the provider {}", settings.provider))?;
        let clock = MonotonicClock::starting_at(0);
        let client = Client::new(
            Arc::new(transport.clone()),
            subjects.clone(),
            run.clone(),
            Locality::default(),
            clock,
            rand::random(),
        );
        let lattice = Arc::new(Lattice {
            client,
            subjects,
            name,
            stopping: CancellationToken::new(),
        });
        Ok(Self {
            transport,
            run,
            functions: Functions::new(),
            health: Health::default(),
            tasks: Vec::new(),
            context: Context {
                lattice,
                caller: None,
                trace: None,
                deadline: None,
            },
            work: TaskTracker::new(),
        })
    }

    #[doc(hidden)]
    pub fn add<A: Payload, R: Payload, F: Future<Output = Outcome<R>> + Send + 'static>(
        &mut self,
        (interface, name, signature): (&'static str, &'static str, &'static str),
        handler: impl Fn(Context, A) -> F + Send + Sync + 'static,
    ) {
        self.functions
            .insert((interface, name), Function::new(name, signature, handler));
    }

    /// Adds a check of the provider's backend. The process gets no calls until the check has passed once. While the check
    /// fails afterwards, hosts report the provider as down.
    pub fn health_check<F: Future<Output = Outcome<()>> + Send + 'static>(
        &mut self,
        check: impl Fn() -> F + Send + Sync + 'static,
    ) {
        self.health.checks.push(Box::new(move || check().boxed()));
    }

    /// Adds a task, such as a source of events, which starts when the process is healthy. If the task fails, the provider
    /// stops with its error. The task has 5 s to return after [`Context::stopping`].
    pub fn task<F: Future<Output = Outcome<()>> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Context) -> F,
    ) {
        self.tasks.push(task(self.context.clone()).boxed());
    }

    /// Serves until SIGTERM or Ctrl-C, and then finishes the calls in progress.
    ///
    /// # Errors
    /// The NATS user may not serve the provider's subjects, or a task has failed.
    pub async fn run(self) -> Outcome<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        self.run_until(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        })
        .await
    }

    /// Like [`Self::run`], but stops when `stop` completes.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_until(mut self, stop: impl Future<Output = ()>) -> Outcome<()> {
        let health = self.add_process_functions();
        let Self {
            transport,
            run,
            functions,
            tasks,
            context,
            work,
            ..
        } = self;
        let lattice = context.lattice.clone();
        let [namespace, app, name] = &lattice.name;
        let dispatcher = Arc::new(Dispatcher {
            functions,
            context,
            work: work.clone(),
            leased: Mutex::default(),
        });
        let server = Server::new(
            run.clone(),
            MonotonicClock::starting_at(0),
            dispatcher.clone(),
            None,
        );
        let shared_subject = lattice.subjects.provider(namespace, app, name)?;
        let subscribe = async |subject: Subject| -> Outcome<Served> {
            let errors = transport.stats().server_errors;
            let served = server.serve_at(&transport, subject).await?;
            // The NATS server reports a permission violation before it completes this round trip.
            transport.round_trip().await?;
            anyhow::ensure!(
                transport.stats().server_errors == errors,
                ServeError::Refused {
                    subject: shared_subject.to_string()
                }
            );
            Ok(served)
        };
        let own = subscribe(
            lattice
                .subjects
                .provider_run(namespace, app, name, run.as_str())?,
        )
        .await?;
        let mut shared = None;
        let mut running = JoinSet::new();
        let serve = async {
            while !health.passes().await {
                sleep(CHECK_PAUSE).await;
            }
            shared = Some(subscribe(shared_subject.clone()).await?);
            health.serving.cancel();
            for task in tasks {
                running.spawn(task);
            }
            while let Some(ended) = running.join_next().await {
                ended?.context("a task of the provider failed")?;
            }
            std::future::pending().await
        };
        let outcome = tokio::select! {
            outcome = serve => outcome,
            () = stop => Ok(()),
        };

        lattice.stopping.cancel();
        work.close();
        let leased = *dispatcher.leased.lock();
        let drained = async {
            if let Some(shared) = shared {
                shared.finish().await;
            }
            let _ = timeout(TASK_WAIT, async { while running.join_next().await.is_some() {} }).await;
            running.abort_all();
            if let Some(leased) = leased {
                sleep_until(leased + LEASE + TRANSIT_MAX).await;
            }
            work.wait().await;
            own.finish().await;
        };
        if timeout(DRAIN_WAIT, drained).await.is_err() {
            log(format_args!(
                "stopping although calls are still running after {DRAIN_WAIT:?}"
            ));
        }
        transport.close().await;
        outcome
    }

    /// Adds the functions of `weft:provider/process`.
    fn add_process_functions(&mut self) -> Arc<Health> {
        let served = self.functions.iter().map(|((interface, name), function)| {
            (
                (*interface).to_owned(),
                (*name).to_owned(),
                function.signature.to_owned(),
            )
        });
        let served: Vec<_> = served.collect();
        let run = self.run.as_str().to_owned();
        let health = Arc::new(std::mem::take(&mut self.health));
        self.add((PROCESS, "find", ""), move |_, ()| ready(Ok(run.clone())));
        self.add((PROCESS, "ping", ""), |_, ()| ready(Ok(())));
        let checked = health.clone();
        self.add((PROCESS, "check", ""), move |_, ()| {
            let (health, served) = (checked.clone(), served.clone());
            async move {
                let is_healthy = health.serving.is_cancelled() && health.passes().await;
                let reason =
                    || "the health check of the process fails, and its output has the reason".to_owned();
                Ok(is_healthy.then_some(served).ok_or_else(reason))
            }
        });
        health
    }
}

#[derive(Default)]
struct Health {
    checks: Vec<Box<dyn Fn() -> Work + Send + Sync>>,
    /// Cancelled when hosts can find the process.
    serving: CancellationToken,
    /// The reason of the last failure, which is logged only once.
    reason: Mutex<Option<String>>,
}

impl Health {
    async fn passes(&self) -> bool {
        let checks = futures::future::try_join_all(self.checks.iter().map(|check| check()));
        let checked = timeout(CHECK_WAIT, checks).await;
        let error = checked
            .unwrap_or_else(|_| Err(anyhow!("it took longer than {CHECK_WAIT:?}")))
            .err();
        let reason = error.map(|error| format!("{error:#}"));
        if std::mem::replace(&mut *self.reason.lock(), reason.clone()) != reason {
            match &reason {
                Some(reason) => log(format_args!("the health check fails: {reason}")),
                None => log(format_args!("the health check passes again")),
            }
        }
        reason.is_none()
    }
}
