//! Keeps images in the memory of the host. Each image is the state of an actor after its start-up.
//!
//! An image is a cache. It belongs to one component with one set of settings, so a rotated secret leads to another image, and never
//! changes one. A deploy or the first call makes the image. While there is none, calls use the original component, which runs its
//! start-up for each of them. [`crate::start_up`] runs the guest, and this module must not know how.
//!
//! An unloaded image is small, and a loaded one holds a copy of the whole memory. Both share one budget, in which loaded images give way first.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use weft_capabilities::{Backoff, error_chain};
use weft_compose::ActorName;
use weft_compose::units::size_text;
use weft_engine::component::start_up::{Image, ImageError, State};
use weft_engine::digest::Digest;
use weft_engine::engine::Abi;
use weft_observability::metrics::{Eviction, StartUpOutcome};
use weft_observability::step;
use weft_observability::trace::step::traced_as;

use super::lazy::LazyComponent;
use super::{ArtifactError, Components, SLOTS_SLACK};
use crate::loader::LoadedComponent;
use weft_secrets::Redaction;

/// The most start-ups that calls can cause at once. Each holds an instance and two copies of its memory.
const RUNNING_MAX: usize = 2;
/// How long the first calls wait for an image, before they run the start-up themselves.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The first and the longest pause after an attempt for which the host lacked resources.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(10);

/// Why an actor has no image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoImage {
    /// Each invocation must run the start-up.
    Repeats {
        /// The words that follow "because".
        reason: String,
        /// The processor time that the start-up has used. It may have been stopped early.
        took: Duration,
        /// Whether it has attempted a write. Only a component that is deployed already may run nevertheless.
        writes: bool,
    },
    /// The start-up fails with these settings.
    Failed(String),
    /// The host lacked resources.
    Postponed(String),
}

impl NoImage {
    fn postponed(error: impl std::error::Error) -> Self {
        Self::Postponed(error_chain(&error))
    }

    /// The cause, without the kind.
    pub fn reason(&self) -> &str {
        match self {
            Self::Repeats { reason, .. } | Self::Failed(reason) | Self::Postponed(reason) => reason,
        }
    }
}

/// Runs the start-up of one actor with its settings.
pub(crate) trait Starter: Send + Sync {
    /// Returns the state after the start-up, and the processor time that it took.
    fn run(&self, sealed: Arc<LazyComponent>) -> BoxFuture<'_, Result<(State, Duration), NoImage>>;
}

/// Everything that is needed to make an image again.
pub(crate) struct Recipe {
    pub(crate) actor: ActorName,
    /// The seed of the guest's hash tables, which a replay needs.
    pub(crate) hash_seed: u128,
    /// The monotonic clock at the last run of the start-up, which a replay needs too.
    pub(crate) began_ns: Arc<AtomicU64>,
    pub(crate) redaction: Arc<Redaction>,
    pub(crate) starter: Box<dyn Starter>,
}

/// The start-up of one component with one set of settings.
pub struct Started {
    original: Arc<LazyComponent>,
    recipe: Recipe,
    image: Mutex<Option<Arc<Image>>>,
    has_image: Arc<AtomicBool>,
    /// Why the last attempt has made no image.
    refusal: Mutex<Option<NoImage>>,
    /// When the last attempt has ended.
    attempted_at: Mutex<SystemTime>,
    /// Held during an attempt.
    attempt: tokio::sync::Mutex<()>,
    /// Whether a task is trying to make the image for calls.
    has_task: AtomicBool,
}

impl Started {
    /// The seed of the hash tables in its image.
    pub fn hash_seed(&self) -> u128 {
        self.recipe.hash_seed
    }

    /// Hides the secrets that the start-up can read.
    pub(crate) fn redaction(&self) -> Arc<Redaction> {
        self.recipe.redaction.clone()
    }

    /// Whether calls begin from an image.
    pub fn has_image(&self) -> bool {
        self.has_image.load(Ordering::Acquire)
    }

    /// Why the last attempt has made no image.
    pub fn refusal(&self) -> Option<NoImage> {
        self.refusal.lock().clone()
    }

    /// When the start-up has failed with these settings, if it has.
    pub fn failed_at(&self) -> Option<SystemTime> {
        matches!(*self.refusal.lock(), Some(NoImage::Failed(_))).then(|| *self.attempted_at.lock())
    }

    /// Like [`Self::refusal`], but only if another attempt would end in the same way.
    pub(crate) fn final_refusal(&self) -> Option<NoImage> {
        self.refusal()
            .filter(|refusal| !matches!(refusal, NoImage::Postponed(_)))
    }

    fn set_image(&self, image: Option<Image>) {
        let mut own = self.image.lock();
        self.has_image.store(image.is_some(), Ordering::Release);
        *own = image.map(Arc::new);
    }
}

impl LazyComponent {
    /// Its start-up, if it stands for a component in the state after that start-up.
    pub fn start_up(&self) -> Option<&Started> {
        self.started.as_ref()
    }

    /// The monotonic clock at the start-up that has made its image, if it has an image.
    pub(crate) fn start_up_began_ns(&self) -> Option<u64> {
        let started = self.start_up().filter(|started| started.has_image())?;
        Some(started.recipe.began_ns.load(Ordering::Relaxed))
    }

    /// The bytes that its image occupies.
    fn image_len(&self) -> u64 {
        let image = self
            .started
            .as_ref()
            .and_then(|started| started.image.lock().clone());
        image.map_or(0, |image| {
            if self.is_loaded() {
                image.loaded_len()
            } else {
                image.unloaded_len()
            }
        })
    }
}

/// The start-ups of a host.
pub(super) struct Images {
    /// The components that are in use, by the digest of their settings.
    known: Mutex<HashMap<Digest, Weak<LazyComponent>>>,
    /// The components that have an image.
    saved: Mutex<Vec<Weak<LazyComponent>>>,
    running: Semaphore,
}

impl Default for Images {
    fn default() -> Self {
        Self {
            known: Mutex::default(),
            saved: Mutex::default(),
            running: Semaphore::new(RUNNING_MAX),
        }
    }
}

impl Components {
    /// Returns `original` in the state after its start-up with the settings that `key` identifies. Nothing runs yet.
    pub(crate) fn started(
        &self,
        original: &Arc<LazyComponent>,
        key: Digest,
        recipe: impl FnOnce() -> Recipe,
    ) -> Arc<LazyComponent> {
        let mut known = self.images.known.lock();
        if let Some(found) = known.get(&key).and_then(Weak::upgrade) {
            return found;
        }
        if known.len() >= known.capacity().max(SLOTS_SLACK) {
            known.retain(|_, component| component.strong_count() > 0);
            let len = known.len();
            known.reserve(len);
        }

        let mut made = self.lazy(original.digest, original.description.clone());
        made.started = Some(Started {
            original: original.clone(),
            recipe: recipe(),
            image: Mutex::default(),
            has_image: Arc::default(),
            refusal: Mutex::default(),
            attempted_at: Mutex::new(SystemTime::UNIX_EPOCH),
            attempt: tokio::sync::Mutex::default(),
            has_task: AtomicBool::new(false),
        });
        let made = Arc::new(made);
        known.insert(key, Arc::downgrade(&made));
        made
    }

    /// The bytes that all images occupy.
    pub fn images_len(&self) -> u64 {
        self.saved_images()
            .iter()
            .map(|component| component.image_len())
            .sum()
    }

    /// Loads the image of `component`, and makes it first if that takes only a moment. Otherwise it loads the original.
    pub(super) async fn load_started(
        self: &Arc<Self>,
        component: &Arc<LazyComponent>,
        started: &Started,
    ) -> Result<LoadedComponent, ArtifactError> {
        if !started.has_image()
            && started.final_refusal().is_none()
            && !started.has_task.swap(true, Ordering::AcqRel)
        {
            let stop_waiting = CancellationToken::new();
            let task = self
                .clone()
                .start_for_calls(Arc::downgrade(component), stop_waiting.clone());
            self.loads
                .spawn_on(self.stop.clone().run_until_cancelled_owned(task), &self.runtime);
            let _ = tokio::time::timeout(WAIT_MAX, stop_waiting.cancelled()).await;
        }

        let image = started.image.lock().clone();
        if let Some(image) = image {
            if let Ok(loaded) = self.load_image(component.digest, image.clone()).await {
                return Ok(loaded);
            }
            // The image needs the component's machine code, which is made again if it is missing or damaged.
            self.load_described(component).await?;
            return self.load_image(component.digest, image).await;
        }

        let mut original = self.load_described(component).await?;
        original.has_image = Some(started.has_image.clone());
        Ok(original)
    }

    async fn load_image(
        self: &Arc<Self>,
        digest: Digest,
        image: Arc<Image>,
    ) -> Result<LoadedComponent, ArtifactError> {
        let this = self.clone();
        let loaded = spawn_blocking(move || this.loader.load_image(digest, &image));
        Ok(loaded.await.map_err(ArtifactError::Broken)??)
    }

    /// Tries to make an image for as long as the component is in use.
    async fn start_for_calls(
        self: Arc<Self>,
        component: Weak<LazyComponent>,
        stop_waiting: CancellationToken,
    ) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            // The slow start-up of one app must not delay the calls of another app.
            if self.images.running.available_permits() == 0 {
                stop_waiting.cancel();
            }
            let turn = self.images.running.acquire().await;
            let Some(component) = component.upgrade() else {
                return;
            };

            let is_postponed = matches!(self.start(&component).await, Err(NoImage::Postponed(_)));
            if let Some(started) = component.start_up().filter(|_| !is_postponed) {
                started.has_task.store(false, Ordering::Release);
            }
            stop_waiting.cancel();
            if !is_postponed {
                return;
            }

            drop((turn, component));
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Makes the image of a component with a start-up, unless it has one.
    ///
    /// # Errors
    /// Returns why there is no image.
    pub async fn start(self: &Arc<Self>, component: &Arc<LazyComponent>) -> Result<(), NoImage> {
        let Some(started) = component.start_up() else {
            return Ok(());
        };
        let _attempt = started.attempt.lock().await;
        if started.has_image() {
            return Ok(());
        }
        started.final_refusal().map_or(Ok(()), Err)?;

        let actor = started.recipe.actor.as_str();
        let step = step!("start actor", weft.actor = actor, weft.component = %component.digest);
        let made = async {
            match self.make_image(started).await {
                // A start-up that each invocation repeats is not a failure.
                Err(repeats @ NoImage::Repeats { .. }) => Ok(Err(repeats)),
                made => made.map(Ok),
            }
        };
        let made = traced_as(step, made, |refusal| refusal.reason().to_owned())
            .await
            .flatten();

        self.report(actor, &made);
        *started.attempted_at.lock() = SystemTime::now();
        *started.refusal.lock() = made.as_ref().err().cloned();
        self.keep_image(component, started, made?);
        Ok(())
    }

    async fn make_image(self: &Arc<Self>, started: &Started) -> Result<Image, NoImage> {
        let (state, took) = started
            .recipe
            .starter
            .run(self.sealed(&started.original).await?)
            .await?;
        let repeats = |reason| NoImage::Repeats {
            reason,
            took,
            writes: false,
        };

        let this = self.clone();
        let digest = started.original.digest;
        let saved = spawn_blocking(move || this.loader.save_image(digest, state));
        let image = match saved.await.map_err(NoImage::postponed)? {
            Ok(image) => image,
            Err(error @ ImageError::Host(_)) => {
                // The next load makes the machine code again, if it has vanished from the disk.
                started.original.evict();
                return Err(NoImage::postponed(error));
            }
            Err(error) => return Err(repeats(error.to_string())),
        };

        if image.loaded_len() > self.residency.images_len_max {
            return Err(repeats(format!(
                "its image of {} MiB exceeds the {} that this host has for images",
                image.loaded_len() >> 20,
                size_text(self.residency.images_len_max)
            )));
        }
        Ok(image)
    }

    /// Returns `original` with imports that reach no link.
    async fn sealed(&self, original: &Arc<LazyComponent>) -> Result<Arc<LazyComponent>, NoImage> {
        let loaded = original.get().await.map_err(NoImage::postponed)?;
        if loaded.abi == Abi::Async || !loaded.has_one_restorable_memory() {
            return Err(NoImage::Repeats {
                reason: "its component is composed, uses WASI 0.3, or cannot be restored".to_owned(),
                took: Duration::ZERO,
                writes: false,
            });
        }

        let sealed = self.loader.sealed(&loaded, original.description.start_up());
        Ok(LazyComponent::pinned(
            sealed.map_err(NoImage::postponed)?,
            original.description.clone(),
        ))
    }

    fn report(&self, actor: &str, made: &Result<Image, NoImage>) {
        self.metrics.start_up(match made {
            Ok(image) => {
                tracing::info!(
                    actor,
                    kib = image.unloaded_len() >> 10,
                    "saved the state after an actor's start-up"
                );
                StartUpOutcome::Saved
            }
            Err(NoImage::Repeats { reason, .. }) => {
                tracing::warn!(actor, reason, "each call runs the actor's start-up again");
                StartUpOutcome::Repeated
            }
            Err(NoImage::Failed(reason)) => {
                tracing::error!(actor, reason, "the start-up of an actor failed");
                StartUpOutcome::Failed
            }
            Err(NoImage::Postponed(reason)) => {
                tracing::warn!(
                    actor,
                    reason,
                    "failed to save the state after an actor's start-up: retrying later"
                );
                StartUpOutcome::Postponed
            }
        });
    }

    fn keep_image(&self, component: &Arc<LazyComponent>, started: &Started, image: Image) {
        started.set_image(Some(image));
        {
            // The component is still listed if its last image was dropped only a moment ago.
            let mut saved = self.images.saved.lock();
            saved.retain(|other| other.as_ptr() != Arc::as_ptr(component));
            saved.push(Arc::downgrade(component));
        }

        self.make_room(component);
    }

    /// Unloads other images until all fit into the budget, and then drops images if that is not enough. The images that were called least
    /// recently go first.
    pub(super) fn make_room(&self, kept: &Arc<LazyComponent>) {
        let mut others = self.saved_images();
        let len: u64 = others.iter().map(|component| component.image_len()).sum();
        let mut excess = len.saturating_sub(self.residency.images_len_max);
        if excess == 0 {
            return;
        }
        others.retain(|other| !Arc::ptr_eq(other, kept));
        others.sort_by_cached_key(|other| std::cmp::Reverse(other.idle_ticks()));

        for drops in [false, true] {
            for other in &others {
                if excess == 0 {
                    return;
                }
                let before = other.image_len();
                if let Some(started) = other.start_up().filter(|_| drops) {
                    started.set_image(None);
                }
                self.evict(other, Eviction::Bound);
                excess = excess.saturating_sub(before.saturating_sub(other.image_len()));
            }
        }
    }

    /// Returns the components that have an image, and removes all other entries from the list.
    fn saved_images(&self) -> Vec<Arc<LazyComponent>> {
        let mut saved = self.images.saved.lock();
        let all = saved.iter().filter_map(Weak::upgrade);
        let all =
            Vec::from_iter(all.filter(|component| component.start_up().is_some_and(Started::has_image)));
        *saved = all.iter().map(Arc::downgrade).collect();
        all
    }
}
