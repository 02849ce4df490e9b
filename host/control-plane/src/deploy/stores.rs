//! Checks the files of embedded stores before a deploy, and gives advice on the settings of stores.

use std::collections::BTreeMap;

use futures::future::join_all;
use weft_api::{StoreFiles, ops};
use weft_compose::capability::is_single_host;
use weft_compose::store::StoreRecord;
use weft_compose::{Capability, HostName, Manifest, ProviderName};
use weft_providers::{has_data, stored_path};

use super::{Context, DeployError, schema};
use crate::desired::Desired;
use crate::secret::opened::Expanded;

/// Rejects a new provider that would start empty, although its home has had a file for it.
pub(super) async fn check_missing_files(
    context: &Context,
    manifest: &Manifest,
    homes: &BTreeMap<String, HostName>,
    desired: &Desired,
) -> Result<(), DeployError> {
    let checks = manifest.providers.values().map(async |provider| {
        let name = &provider.name.value;
        let known = desired.stores.get(name).filter(|known| {
            !desired.providers.contains_key(name)
                && known.backend == provider.backend.value
                && homes.get(name.name()).is_none_or(|home| *home == known.host)
        })?;
        (!has_file(context, known, provider.capability).await?).then(|| {
            format!(
                "{name} would start empty, because the file that it had before it was deleted is missing on {}: put the file back, \
                 for example by mounting its volume, or add --no-copy to start without that data",
                known.host
            )
        })
    });
    let missing = join_all(checks).await.into_iter().flatten().next();
    missing.map_or(Ok(()), |text| Err(DeployError::LeavesData(text)))
}

/// Warnings about the parts of the addresses of Postgres and Redis that have no effect.
pub(super) async fn ineffective_parameters(
    context: &Context,
    manifest: &Manifest,
    desired: &Desired,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for provider in manifest
        .providers
        .values()
        .filter(|provider| ["postgres", "redis"].contains(&&*provider.backend.value))
    {
        let record = provider.record();
        // A missing secret is a condition of the provider.
        if let Ok(expanded) = schema::secrets_of(context, &record, desired)
            .await
            .and_then(|used| Expanded::new(&record, &used))
        {
            let found = weft_providers::ineffective_parameters(expanded.record()).into_iter();
            warnings.extend(found.map(|found| format!("in the settings of {}, {found}", record.name)));
        }
    }
    warnings
}

/// Whether the host of `known` has a file for its provider, or `None` if that host does not answer.
async fn has_file(context: &Context, known: &StoreRecord, capability: Capability) -> Option<bool> {
    let Some(mesh) = context.mesh.as_ref().filter(|mesh| *mesh.name() != known.host) else {
        let path = stored_path(
            &known.provider,
            capability,
            &known.backend,
            &context.clients.provider_folder,
        )?;
        return Some(has_data(&path));
    };
    let StoreFiles { files } = mesh.ask(&known.host, &ops::LIST_FILES.request()).await?;
    let mut files = files.iter();
    Some(files.any(|file| file.provider == known.provider.as_str() && file.backend == known.backend))
}

/// Warnings about providers whose backups would be lost together with their data.
pub(super) fn backups_beside_their_data(
    manifest: &Manifest,
    homes: &BTreeMap<String, HostName>,
    desired: &Desired,
) -> Vec<String> {
    let home = |name: &ProviderName| {
        homes
            .get(name.name())
            .or_else(|| desired.providers.get(name)?.host.as_ref())
    };
    let warnings = manifest.providers.values().filter_map(|provider| {
        let name = &provider.name.value;
        let to = &provider.backup.as_ref()?.value.to;
        if provider.record().uses_lattice_servers() {
return manifest.providers.get(to.name())?.record().uses_lattice_servers().then(|| format!("the backups of {name} go to {to} on the same NATS servers, and would be lost with them: choose a store elsewhere")); }
let is_local = is_single_host(&manifest.providers.get(to.name())?.backend.value);
        (is_local && home(name) == home(to)).then(|| crate::view::homes::backups_beside_their_data(name, to))
    });
    warnings.collect()
}

/// Warnings about open stores whose `cacheMiB` changes. A store sets the size of its cache only when it opens its file.
pub(super) fn resized_caches(manifest: &Manifest, desired: &Desired) -> Vec<String> {
    let resized = manifest.providers.values().filter(|provider| {
        desired.providers.get(&provider.name.value).is_some_and(|open| {
            open.backend == provider.backend.value
                && open.config.get("cacheMiB") != provider.config.get("cacheMiB")
        })
    });
    resized
        .map(|provider| {
            format!(
                "the new cacheMiB of {} takes effect when its host restarts",
                provider.name.value
            )
        })
        .collect()
}
