//! Stores and checks the static files of a manifest's routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_compose::{FaultKind, Manifest};
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_runtime::artifact::lazy::LazyComponent;

use super::{DeployError, Deployer};

impl Deployer {
    /// Returns the artifacts of all static files by their keys. Each is taken from `packed`, or found by its digest.
    pub(super) async fn load_static_files(
        &self,
        manifest: &Manifest,
        packed: &mut BTreeMap<String, ComponentBytes>,
        digests: &BTreeMap<String, Digest>,
    ) -> Result<BTreeMap<String, Arc<LazyComponent>>, DeployError> {
        let mut loaded: BTreeMap<String, Arc<LazyComponent>> = BTreeMap::new();
        for (files, span) in manifest.static_files().collect::<Vec<_>>() {
            let fault =
                |text: String| DeployError::Faults(manifest.fault(span, FaultKind::Found(text)).into());
            let key = files.key();
            // Several routes may serve the same folder.
            let digest = files
                .source
                .parse()
                .ok()
                .or(digests.get(&key).copied())
                .or(loaded.get(&key).map(|known| known.digest));
            let artifact = self.artifact(packed.remove(&key), digest).await?.ok_or_else(|| {
                fault("the files of this route are not on this host: deploy with `weft deploy`, or set `files` to the digest that `weft push FOLDER` prints".to_owned())
            })?;
            let site = self.components.site(artifact.digest).await?;
            files.check_fallback(|path| site.contains(path)).map_err(fault)?;
            loaded.insert(key, artifact);
        }
        Ok(loaded)
    }
}
