//! Rejects the settings of a manifest that would give wrong results, mix data or open access.
//!
//! Records with such settings keep serving, and a rollback may return to them. Only a new manifest is checked.

use futures::future::join_all;
use weft_checks::dangers::{endless_redirects, may_share_keys, of_keys_without_tls, of_manifest};
use weft_compose::capability::TIME_ZONE;

use weft_compose::fault::Collector;
use weft_compose::manifest::Provider;
use weft_compose::{FaultKind, Manifest};
use weft_providers::place::has_address;

use super::places::Settings;
use super::{Context, DeployError};
use crate::desired::Desired;

/// Finds all dangers.
pub(super) async fn check(
    context: &Context,
    manifest: &Manifest,
    desired: &Desired,
) -> Result<(), DeployError> {
    let mut faults = Collector::new(manifest.file.clone());
    of_manifest(manifest, &mut faults);

    if !context.allows_jwks_without_tls {
        of_keys_without_tls(manifest, &mut faults);
    }

    let checks = manifest
        .providers
        .values()
        .map(async |provider| Some((provider, of_provider(context, provider, manifest, desired).await?)));
    for (provider, text) in join_all(checks).await.into_iter().flatten() {
        faults.push(provider.name.span, || FaultKind::Found(text));
    }
    faults.finish(Some(())).map_err(DeployError::Faults)?;

    let endless = endless_redirects(manifest, &Vec::from_iter(desired.all_routes()))
        .into_iter()
        .next();
    endless.map_or(Ok(()), |text| Err(DeployError::refused(text)))
}

async fn of_provider(
    context: &Context,
    provider: &Provider,
    manifest: &Manifest,
    desired: &Desired,
) -> Option<String> {
    let record = &provider.record();
    let name = record.name.name();
    let settings = Settings {
        record,
        secrets: desired,
    };
    if !has_address(record) {
        return None;
    }

    let earlier = manifest
        .providers
        .values()
        .take_while(|other| other.name.value != record.name);
    for other in earlier.filter(|other| may_share_keys(manifest, provider, other)) {
        let other = &other.record();
        if settings
            .has_place_of(
                context,
                Settings {
                    record: other,
                    secrets: desired,
                },
            )
            .await
        {
            return Some(format!(
                "the providers `{}` and `{name}` name the same store, so each would overwrite the other's data: give them separate \
                 stores, give their links different values of `bucket`, or link to only one of them",
                other.name.name()
            ));
        }
    }

    // A missing secret is a condition of the provider.
    let expanded = settings.expanded(context).await?;
    if let Some(unmet) = weft_providers::unmet_tls(expanded.record()) {
        return Some(format!("in the provider `{name}`, {unmet}"));
    }
    if record.backend != "postgres" || record.config.contains_key(TIME_ZONE) {
        return None;
    }

    let zone = weft_providers::other_time_zone(expanded.record()).await?.name;
    Some(format!(
        "the database of `{name}` has the time zone {zone}, but Weft may have used it in UTC, so `now()` in a column of the type \
         `timestamp` differs from that of other clients: add `{TIME_ZONE}: database` to its `config` to use {zone} from now on, or \
         `{TIME_ZONE}: utc` to keep UTC"
    ))
}
