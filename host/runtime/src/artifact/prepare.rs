//! Prepares this host for an actor: fetches and compiles its component, and unpacks its files.
//!
//! That can take minutes, so it runs in a separate task, which deploys and the reconciler share. Loading a prepared actor
//! takes microseconds, and its first call waits for no compiler.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use weft_capabilities::error_chain;
use weft_compose::ActorRecord;
use weft_engine::component::compile::in_background;
use weft_engine::component::preinitialize::actor::Inputs;
use weft_engine::digest::Digest;
use weft_observability::step;
use weft_observability::trace::step::traced_as;

use super::files::UNPACKED;
use super::lazy::LazyComponent;
use super::preinitialized::{has_secret_variables, is_initialized};
use super::{ArtifactError, Components};

/// How long a fetch may take before it counts as failed. It continues, and a later preparation joins it.
const FETCH_MAX: Duration = Duration::from_mins(2);

/// The outcome of a preparation: the component, which stays loaded while this lives, or the reason for the failure.
pub type Prepared = Result<Arc<LazyComponent>, String>;

/// Returns the actors of the revisions that run, that are being rolled out, or that a rollback would run. Returns `None` until the
/// records have been read.
pub type DeployedActors = dyn Fn() -> Option<Vec<Arc<ActorRecord>>> + Send + Sync;

/// A preparation that has begun. It continues if this is dropped.
pub type Preparation = Shared<BoxFuture<'static, Prepared>>;

/// The artifacts and the machine code of an actor. Actors with equal needs share a preparation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Needs {
    /// The digest of the component.
    pub component: Digest,
    /// The digest of the actor's files.
    pub files: Option<Digest>,
    /// The name of the machine code, which differs from `component` if the actor is preinitialized.
    code: Digest,
    has_secret_variables: bool,
}

#[derive(Default)]
pub(super) struct Preparations {
    running: Mutex<HashMap<Needs, Preparation>>,
    /// Lets one preparation compile at a time, because a compiler uses all processors and up to a gigabyte.
    turn: tokio::sync::Mutex<()>,
    /// The number of components that wait to be compiled in the background.
    backlog: AtomicUsize,
    has_ended_backlog: AtomicBool,
    /// Each push holds a clone, because it may wait for a template that is being compiled in the background.
    pub(super) pushes: Arc<()>,
}

impl Components {
    /// Returns the needs of `actor`.
    ///
    /// # Errors
    /// Returns a message if the record has an invalid digest.
    pub fn needs(&self, actor: &ActorRecord) -> Result<Needs, weft_engine::digest::DigestError> {
        let component = actor.component.parse::<Digest>()?;
        let files = actor.files.as_deref().map(str::parse).transpose()?;

        let mut code = component;
        if actor.preinitialize {
            let mut inputs = Inputs::of(actor);
            inputs.folder = files.map(|files| self.path(files, UNPACKED));
            code = inputs.key(component);
        }
        Ok(Needs {
            component,
            files,
            code,
            has_secret_variables: actor.preinitialize && has_secret_variables(actor),
        })
    }

    /// Whether an actor can be loaded and called without a fetch or a compilation.
    pub fn is_prepared(&self, needs: Needs) -> bool {
        let runs_as_deployed = || {
            let described = self.described(needs.component);
            described.is_some_and(|component| !is_initialized(&component, needs.has_secret_variables))
        };
        let has_code =
            self.loader.has_code(needs.code) || self.loader.has_code(needs.component) && runs_as_deployed();
        has_code && self.has_artifacts(needs)
    }

    fn has_artifacts(&self, needs: Needs) -> bool {
        self.path(needs.component, "json").exists()
            && needs
                .files
                .is_none_or(|files| self.path(files, UNPACKED).exists())
    }

    /// Sets the function that says whose machine code must stay on disk. Only the first call has an effect.
    pub fn set_deployed(&self, actors: Box<DeployedActors>) {
        let _ = self.deployed.set(actors);

        let this = self.this.clone();
        self.loader.cache().set_deployed(Box::new(move || {
            let this = this.upgrade()?;
            let actors = this.deployed.get()?()?;
            let needs = actors.iter().filter_map(|actor| this.needs(actor).ok());
            Some(needs.flat_map(|needs| [needs.component, needs.code]).collect())
        }));
    }

    /// Returns the component of another revision of `actor` that is stored here.
    fn stored_revision(&self, actor: &ActorRecord) -> Option<Digest> {
        let actors = self.deployed.get()?()?;
        let revisions = actors.iter().filter(|other| other.name == actor.name);
        revisions
            .filter_map(|other| other.component.parse().ok())
            .find(|digest| self.has(*digest))
    }

    /// Starts to prepare `actor`, or joins the running preparation for its `needs`.
    pub fn prepare(self: &Arc<Self>, actor: &ActorRecord, needs: Needs) -> Preparation {
        let mut running = self.preparations.running.lock();
        let preparation = running.entry(needs).or_insert_with(|| {
            let step = step!(
                "prepare actor",
                weft.actor = actor.name.as_str(),
                weft.component = actor.component
            );
            let this = self.clone();
            let actor = actor.clone();
            let task = async move {
                let prepared =
                    traced_as(step, this.fetch_and_compile(&actor, needs, true), String::clone).await;
                this.preparations.running.lock().remove(&needs);
                prepared
            };

            let task = self
                .loads
                .spawn_on(self.stop.clone().run_until_cancelled_owned(task), &self.runtime);
            let interrupted = || Err("loading the component was interrupted".to_owned());
            task.map(move |ended| ended.ok().flatten().unwrap_or_else(interrupted))
                .boxed()
                .shared()
        });
        preparation.clone()
    }

    /// Prepares an actor that this host may need later, at low priority. Dropping the future ends the compilation.
    ///
    /// # Errors
    /// Returns the reason for the failure.
    pub async fn prepare_in_background(self: &Arc<Self>, actor: &ActorRecord, needs: Needs) -> Prepared {
        let step = step!(
            "prepare takeover",
            weft.actor = actor.name.as_str(),
            weft.component = actor.component
        );
        let this = self.clone();
        let work = in_background(self.fetch_and_compile(actor, needs, false), move || {
            this.is_preparing()
        });
        traced_as(step, work, String::clone).await
    }

    /// Whether a push, a deploy or the reconciler waits for a compilation.
    pub fn is_preparing(&self) -> bool {
        Arc::strong_count(&self.preparations.pushes) > 1 || !self.preparations.running.lock().is_empty()
    }

    /// Reports how many components remain to be prepared in the background.
    pub fn set_backlog(&self, len: usize) {
        self.preparations.backlog.store(len, Relaxed);
    }

    /// Reports that everything in the backlog has been tried.
    pub fn end_backlog(&self) {
        self.preparations.has_ended_backlog.store(true, Relaxed);
    }

    /// Whether [`Self::end_backlog`] has been called since this host started.
    pub fn has_ended_backlog(&self) -> bool {
        self.preparations.has_ended_backlog.load(Relaxed)
    }

    /// The number of components that this host has yet to prepare, including the backlog.
    pub fn pending_len(&self) -> usize {
        self.preparations.running.lock().len() + self.preparations.backlog.load(Relaxed)
    }

    async fn fetch_and_compile(
        self: &Arc<Self>,
        actor: &ActorRecord,
        needs: Needs,
        takes_turns: bool,
    ) -> Prepared {
        if !self.has(needs.component)
            && let Some(base) = self.stored_revision(actor)
        {
            self.note_base(needs.component, base);
        }

        let mut fetching_since = None;
        loop {
            // A slow fetch gives up its turn after a moment, so that it does not delay other components.
            let _turn = if takes_turns && !self.loader.has_code(needs.code) {
                Some(self.preparations.turn.lock().await)
            } else {
                None
            };

            let prepared = async {
                let (component, _) = self.of_actor(actor, needs.component, needs.files).await?;
                if component.preinitialized.is_some() {
                    Ok(component)
                } else {
                    self.compiled(needs.component).await
                }
            };
            match prepared.await {
                Err(ArtifactError::Fetching(_))
                    if fetching_since.get_or_insert_with(Instant::now).elapsed() < FETCH_MAX => {}
                prepared => return prepared.map_err(|error| error_chain(&error)),
            }
        }
    }
}
