//! Keeps a provider from returning to a store that a copy has left, because that store lacks the later writes.
//!
//! [`super::left_data`] covers most such returns. This list also covers an app that was deleted, and a current store that is empty.

use weft_compose::deploy::CurrentApp;
use weft_compose::migration::BackendConfig;
use weft_compose::{Manifest, ProviderRecord, credentials};

use super::places::Settings;
use super::{Context, DeployError, DeployOptions, schema};
use crate::desired::Desired;
use crate::secret::opened::Expanded;

/// Rejects a manifest that returns a provider to an abandoned store, unless the operator has asked for that.
pub(super) async fn check_abandoned_stores(
    context: &Context,
    manifest: &Manifest,
    desired: &Desired,
    options: &DeployOptions,
) -> Result<(), DeployError> {
    if options.no_copy {
        return Ok(());
    }
    let listed = |current: &CurrentApp, _: &_| Ok(current.abandoned().to_vec());
    let (abandoned, _) = context.planned(&manifest.app.value, listed).await?;

    for wanted in manifest.providers.values().map(|provider| provider.record()) {
        let returns = abandoned.iter().any(|left| left.is_named_by(&wanted));
        if !returns || options.copied.contains(&wanted.name) {
            continue;
        }

        let settings = |record| Settings {
            record,
            secrets: desired,
        };
        let is_current = match desired.providers.get(&wanted.name) {
            Some(current) => settings(&wanted).reaches(context, settings(current)).await == Some(true),
            None => false,
        };
        if !is_current {
            return Err(DeployError::Abandoned {
                provider: wanted.name,
                backend: wanted.backend,
            });
        }
    }
    Ok(())
}

/// A digest of the settings that select the store of `record`, with its secrets but without credentials.
pub async fn address_digest(context: &Context, record: &ProviderRecord, desired: &Desired) -> Option<String> {
    let used = schema::secrets_of(context, record, desired).await.ok()?;
    let expanded = Expanded::new(record, &used).ok()?;

    let mut address = BackendConfig::of(record);
    for (option, text) in &expanded.record().config {
        address
            .config
            .insert(option.clone(), credentials::shown(option, text));
    }
    Some(address.store_digest())
}
