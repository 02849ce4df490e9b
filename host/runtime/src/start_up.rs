//! Runs the start-up of an actor once, with its real variables and secrets, so that all invocations can begin from the result.
//!
//! The start-up is an ordinary invocation in a separate snapshot. Its imports are [sealed](crate::bindings::sealed), and
//! [`crate::invocation::start_up`] notes whether its result may be shared. [`crate::artifact::started`] keeps that result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use wasmtime_wasi::HostMonotonicClock as _;
use weft_compose::{ActorRecord, Limits};
use weft_engine::admission::PoolSlots;
use weft_engine::component::preinitialize::handles;
use weft_engine::component::start_up::{StartUpExport, State};
use weft_engine::digest::Digest;
use weft_observability::ActorMetrics;
use weft_observability::trace::{Kind, Name, Tracer};
use weft_secrets::Secret;

use crate::actor::Actor;
use crate::actor_info::ActorInfo;
use crate::artifact::Components;
use crate::artifact::files::Files;
use crate::artifact::lazy::LazyComponent;
use crate::artifact::started::{NoImage, Recipe, Starter};
use crate::error::ErrorKind;
use crate::instance::LiveInstance;
use crate::instance::idle::ReusableSlots;
use crate::invocation::start_up::{ForImage, WriteAtStartUp};
use crate::invocation::{Invocation, Metered};
use crate::link::{LINK_KEYS, LinkTable};
use crate::record::classify;
use crate::routes::Routes;
use crate::snapshot::{ActorState, Snapshot};
use crate::store::HANDLES_MAX;
use weft_engine::clock::MonotonicClock;
use weft_secrets::Redaction;

/// A start-up that takes longer is probably in an endless loop.
const TIME_MAX: Duration = Duration::from_secs(60);

/// An actor whose start-up is to run.
pub struct StartUp<'a> {
    /// The actor's record.
    pub record: &'a ActorRecord,
    /// Its component as it was deployed.
    pub component: &'a Arc<LazyComponent>,
    /// Its files.
    pub files: Option<&'a Files>,
    /// Its variables, secrets and arguments. The links in the table are not used.
    pub links: &'a LinkTable,
    /// The metrics of its operations.
    pub metrics: &'a Arc<ActorMetrics>,
    /// The original's start-up, if this start-up is for a replay.
    pub replayed: Option<Replayed>,
}

/// The inputs of a recorded start-up that its replay repeats.
#[derive(Debug, Clone, Copy)]
pub struct Replayed {
    /// The seed of its hash tables.
    pub hash_seed: u128,
    /// The reading of the monotonic clock at its beginning.
    pub began: Duration,
}

impl StartUp<'_> {
    /// Returns the component in the state after the start-up, or `None` if the actor has no such state. The start-up runs at
    /// the first call, or in [`Components::start`]. `secrets` returns the values that its output must not show.
    pub fn component(
        &self,
        components: &Components,
        secrets: impl FnOnce() -> Vec<Secret>,
    ) -> Option<Arc<LazyComponent>> {
        // The result of `preinitialize` exists only as machine code, from which no template can be made.
        let is_initialized = self.record.preinitialize && self.component.description.has_initializer;
        let can_start = !is_initialized && self.links.missing_secret.is_none();
        self.component
            .description
            .start_up()
            .name()
            .filter(|_| can_start)?;

        Some(components.started(self.component, self.key(), || self.recipe(&secrets())))
    }

    /// Identifies everything that the start-up can read. The digest stays in memory, because it depends on secrets.
    fn key(&self) -> Digest {
        let Self { record, links, .. } = self;
        let plain = serde_json::json!([
            record.name,
            self.component.digest,
            record.files,
            record.config,
            links.args,
            record.limits.memory_bytes,
            self.replayed.map(|original| format!("{original:?}")),
            links.env.len(),
        ]);
        let mut hash = Sha256::new_with_prefix(plain.to_string());

        let variables = links.env.iter().map(|(name, value)| (name, Some(value)));
        let secrets = links
            .secrets
            .iter()
            .map(|(key, value)| (key, value.as_ref().ok()));
        for (name, value) in variables.chain(secrets) {
            let value = value.map(Secret::reveal);
            hash.update(format!("{name:?} {:?}:", value.map(<[u8]>::len)));
            hash.update(value.unwrap_or_default());
        }
        Digest::from_bytes(hash.finalize().into())
    }

    fn recipe(&self, hidden: &[Secret]) -> Recipe {
        let Self { record, links, .. } = self;
        let limits = Limits {
            timeout: TIME_MAX,
            cpu_time: TIME_MAX,
            reuse: 1,
            ..record.limits.clone()
        };
        let new_info = match self.replayed {
            Some(_) => ActorInfo::replayed,
            None => ActorInfo::new,
        };
        let config = record.config.clone().into_iter();
        let hash_seed = self
            .replayed
            .map_or_else(rand::random, |original| original.hash_seed);
        let began_ns = Arc::<AtomicU64>::default();
        let redaction = Arc::new(Redaction::of(hidden));

        Recipe {
            actor: record.name.clone(),
            hash_seed,
            began_ns: began_ns.clone(),
            redaction: redaction.clone(),
            starter: Box::new(Settings {
                info: new_info(record.name.clone(), limits, self.metrics.clone()),
                files: self.files.cloned(),
                env: links.env.clone(),
                secrets: links.secrets.clone(),
                args: links.args.clone(),
                config: config.filter(|(key, _)| !key.starts_with(LINK_KEYS)).collect(),
                hash_seed,
                replayed_clock: self.replayed.map(|original| original.began),
                began_ns,
                redaction,
            }),
        }
    }
}

/// Everything that a start-up can read.
struct Settings {
    info: Arc<ActorInfo>,
    files: Option<Files>,
    env: Vec<(String, Secret)>,
    secrets: BTreeMap<String, Result<Secret, String>>,
    args: Vec<String>,
    config: Arc<[(String, String)]>,
    hash_seed: u128,
    replayed_clock: Option<Duration>,
    began_ns: Arc<AtomicU64>,
    redaction: Arc<Redaction>,
}

impl Starter for Settings {
    fn run(&self, sealed: Arc<LazyComponent>) -> BoxFuture<'_, Result<(State, Duration), NoImage>> {
        Box::pin(async move {
            let call = self.invocation(sealed.clone())?;
            let ran =
                tokio::time::timeout(TIME_MAX, Metered::new(call.clone(), run_guest(&call, &sealed))).await;
            let took = call.cpu.used_at(Instant::now());

            let late = || {
                let cause = format!("it did not finish within {} s", TIME_MAX.as_secs());
                // Otherwise the machine may have been too busy.
                if took > TIME_MAX / 4 {
                    Ended::Failed(cause)
                } else {
                    Ended::Refused(NoImage::Postponed(cause))
                }
            };
            let export = sealed.description.start_up();
            match (ran.map_err(|_| late()).flatten(), export) {
                (Ok(state), _) => Ok((state, took)),
                (Err(Ended::Refused(refusal)), _) => Err(refusal),
                (Err(Ended::Repeats(reason)), _) => Err(NoImage::Repeats {
                    reason,
                    took,
                    writes: false,
                }),
                // Such a component may do anything within an invocation, so the invocation decides whether it works.
                (Err(Ended::Writes(write)), StartUpExport::Resume) => Err(NoImage::Repeats {
                    reason: format!("it attempts a write ({})", write.what()),
                    took,
                    writes: true,
                }),
                (Err(Ended::Failed(cause)), StartUpExport::Resume) => Err(NoImage::Repeats {
                    reason: format!("it fails outside a request ({cause})"),
                    took,
                    writes: false,
                }),
                (Err(Ended::Writes(write)), _) => Err(NoImage::Failed(write.to_string())),
                (Err(Ended::Failed(cause)), _) => Err(NoImage::Failed(cause + &call.start_up.errors())),
            }
        })
    }
}

impl Settings {
    fn invocation(&self, sealed: Arc<LazyComponent>) -> Result<Arc<Invocation>, NoImage> {
        // The start-up waits in no queue, so it needs none of the host's slots.
        let slots = PoolSlots::of_pool(1);
        let idle = ReusableSlots::of_pool(0);
        let mut actor = Actor::new(self.info.clone(), 0, sealed, slots, idle);
        actor.files.clone_from(&self.files);

        let mut links = LinkTable::default();
        links.env.clone_from(&self.env);
        links.secrets.clone_from(&self.secrets);
        links.args.clone_from(&self.args);
        links.config = self.config.clone();

        let actor = ActorState {
            actor: Arc::new(actor),
            started: None,
            app_revision: 0,
            links,
            elsewhere: None,
            allow_from: Vec::new(),
        };
        let state = Arc::new(Snapshot::new(vec![actor], Vec::new(), Routes::default()));
        let at = state.find(&self.info.name);
        let at = at.ok_or_else(|| NoImage::Failed("the actor has no valid name".to_owned()))?;

        let name = Name::Event("start-up".into());
        let span = Tracer::default().start(
            None.into(),
            Kind::Internal,
            &self.info.caller,
            name,
            Instant::now(),
        );

        let clock = self
            .replayed_clock
            .map_or_else(MonotonicClock::of_host, MonotonicClock::starting_at);
        self.began_ns.store(clock.now(), Ordering::Relaxed);

        let call = Invocation::root(state, at, span);
        call.start_up.make_image(ForImage {
            hash_seed: self.hash_seed,
            clock,
        });
        call.start_up.hide(self.redaction.clone());
        Ok(call)
    }
}

/// Why a guest has left no state that can be shared.
enum Ended {
    Repeats(String),
    Writes(WriteAtStartUp),
    Failed(String),
    /// The guest is not the cause.
    Refused(NoImage),
}

async fn run_guest(call: &Arc<Invocation>, sealed: &Arc<LazyComponent>) -> Result<State, Ended> {
    let postponed = |cause: String| Ended::Refused(NoImage::Postponed(cause));
    let redacted =
        |text: String| String::from_utf8_lossy(&call.start_up.redacted(text.as_bytes())).into_owned();
    let component = sealed.get().await.map_err(|error| postponed(error.to_string()))?;

    let mut live = LiveInstance::new(call, &component);
    let failure = match live
        .instantiate(&component)
        .await
        .map_err(wasmtime::Error::downcast)
    {
        Ok(_) => None,
        Err(Ok(write)) => return Err(Ended::Writes(write)),
        Err(Err(error)) => Some(classify(error, &live.store)),
    };
    if let Some(reason) = call.start_up.reason_to_repeat() {
        return Err(Ended::Repeats(redacted(reason)));
    }
    if let Some(failure) = failure {
        return Err(match failure.kind {
            ErrorKind::Overloaded(_) => postponed(failure.to_string()),
            ErrorKind::CpuExhausted => Ended::Failed(format!(
                "it used more than {} s of processor time",
                TIME_MAX.as_secs()
            )),
            ErrorKind::MemoryExhausted => {
                Ended::Failed("it used up the actor's memory: raise `limits.memory`".to_owned())
            }
            _ => Ended::Failed(redacted(failure.cause().to_string())),
        });
    }

    if let Some(len) = call.start_up.unshared_random_len() {
        return Err(Ended::Repeats(format!(
            "it takes {len} secure random bytes, which requests must not share (a key that is made from them differs in each \
             request, so read keys from secrets)"
        )));
    }

    let stdio = live.store.data_mut().stdio().clone();
    let handles = handles::find(live.store.data_mut(), HANDLES_MAX, |stream| {
        stdio.identify(stream)
    });
    let handles =
        handles.map_err(|_| Ended::Repeats("it leaves a file, a timer or another handle open".to_owned()))?;
    let memory = live.copy_memory().map_err(|error| postponed(error.to_string()))?;
    Ok(State { memory, handles })
}
