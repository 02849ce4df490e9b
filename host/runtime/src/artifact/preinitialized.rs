//! Provides the component of an actor with `preinitialize: true`.
//!
//! Each host initializes the component itself. The result exists only as machine code, which is cached under a digest of the
//! component and its [`Inputs`]. It is not an artifact, so it is never listed, sent to another host or backed up.

use std::sync::Arc;

use weft_compose::ActorRecord;
use weft_engine::component::description::Description;
use weft_engine::component::preinitialize::actor::Inputs;
use weft_engine::component::start_up::StartUpExport;
use weft_engine::digest::Digest;

use super::files::Files;
use super::lazy::LazyComponent;
use super::{ArtifactError, Components};
use crate::loader::LoadedComponent;

/// Everything that is needed to initialize a component again, if its machine code is evicted from the cache.
pub(crate) struct Preinitialized {
    inputs: Inputs,
    key: Digest,
    _original: Arc<LazyComponent>,
    _files: Option<Files>,
}

/// Whether a variable of `actor` refers to a secret.
pub(super) fn has_secret_variables(actor: &ActorRecord) -> bool {
    actor
        .env
        .values()
        .any(|text| weft_compose::secret::has_reference(text))
}

/// Whether `preinitialize` has an effect on a component. A start-up takes its place, and start functions must not see secret
/// variables as unset.
pub(super) fn is_initialized(component: &Description, has_secret_variables: bool) -> bool {
    component.has_initializer || component.start_up() == StartUpExport::None && !has_secret_variables
}

impl Components {
    /// Returns `original` in the state after its initialization for `actor`. `files` is the digest of the actor's files.
    /// The initialization runs now, unless its result is cached.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn preinitialized(
        self: &Arc<Self>,
        original: Arc<LazyComponent>,
        actor: &ActorRecord,
        files: Option<Digest>,
    ) -> Result<Arc<LazyComponent>, ArtifactError> {
        if !is_initialized(&original.description, has_secret_variables(actor)) {
            return Ok(original);
        }

        let files = match files {
            Some(digest) => Some(self.files(digest).await?),
            None => None,
        };
        let mut inputs = Inputs::of(actor);
        inputs.folder = files.as_ref().map(|files| files.folder.clone());
        let key = inputs.key(original.digest);

        let slot = self.slot(key);
        let mut slot = slot.lock().await;
        if let Some(found) = slot.upgrade() {
            return Ok(found);
        }

        let mut made = self.lazy(original.digest, original.description.clone());
        let preinitialized = Preinitialized {
            inputs,
            key,
            _original: original,
            _files: files,
        };

        let loaded = if self.loader.is_compiled(key, made.description.abi) {
            None
        } else {
            let loaded = self.initialize(made.digest, &preinitialized).await;
            self.metrics.component_load(loaded.is_ok());
            Some(loaded?)
        };

        made.preinitialized = Some(preinitialized);
        let made = Arc::new(made);
        if let Some(loaded) = loaded {
            self.put(&made, Arc::new(loaded));
        }

        *slot = Arc::downgrade(&made);
        Ok(made)
    }

    /// Returns the component that `actor` runs, which is preinitialized if the actor says so, and the actor's files.
    ///
    /// # Errors
    /// [`ArtifactError`].
    pub async fn of_actor(
        self: &Arc<Self>,
        actor: &ActorRecord,
        digest: Digest,
        files: Option<Digest>,
    ) -> Result<(Arc<LazyComponent>, Option<Files>), ArtifactError> {
        let mut component = self.get(digest).await?;
        if actor.preinitialize {
            component = self.preinitialized(component, actor, files).await?;
        }
        Ok(match files {
            Some(files) => (component, Some(self.files(files).await?)),
            None => (component, None),
        })
    }

    /// Loads a preinitialized component, from its machine code if that is cached.
    pub(super) async fn load_preinitialized(
        self: &Arc<Self>,
        component: &Arc<LazyComponent>,
        preinitialized: &Preinitialized,
    ) -> Result<LoadedComponent, ArtifactError> {
        let this = self.clone();
        let wanted = component.clone();
        let key = preinitialized.key;
        let cached = tokio::task::spawn_blocking(move || {
            this.loader.load_cached(wanted.digest, key, &wanted.description)
        });
        match cached.await.map_err(ArtifactError::Broken)?? {
            Some(loaded) => Ok(loaded),
            None => self.initialize(component.digest, preinitialized).await,
        }
    }

    async fn initialize(
        &self,
        digest: Digest,
        preinitialized: &Preinitialized,
    ) -> Result<LoadedComponent, ArtifactError> {
        let bytes = self.bytes_of(digest).await?;
        Ok(self
            .loader
            .load_with(&bytes, Some(&preinitialized.inputs))
            .await?)
    }
}
