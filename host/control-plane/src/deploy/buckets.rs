//! Checks before a deploy that the app's providers on NATS get the buckets and streams that they ask for.

use futures::future::join_all;
use weft_compose::{Manifest, ProviderRecord};
use weft_providers::bucket::{CHANGE_ON_SERVER, Differences, compare, has_bucket, has_streams};

use super::schema::record;
use super::{Context, DeployError, DeployOptions, schema};
use crate::desired::Desired;
use crate::secret::opened::Expanded;

/// Rejects a provider whose bucket would lose its data. Returns warnings about all other differences.
pub(super) async fn check_buckets(
    context: &Context,
    manifest: &Manifest,
    desired: &Desired,
    options: &DeployOptions,
) -> Result<Vec<String>, DeployError> {
    let records = manifest.providers.values().map(|provider| ProviderRecord {
        capability: provider.capability,
        ..record(
            provider.name.value.clone(),
            &provider.backend.value,
            provider.config.clone(),
        )
    });
    let records: Vec<_> = records.filter(has_streams).collect();
    let found = join_all(
        records
            .iter()
            .map(|record| compare_bucket(context, record, desired)),
    )
    .await;

    let mut warnings = Vec::new();
    for (record, found) in records.iter().zip(found) {
        let name = &record.name;
        let Differences {
            dangerous,
            weaker,
            harmless,
        } = found.unwrap_or_default();

        let deployed = desired.providers.get(name);
        let is_unchanged =
            deployed.is_some_and(|deployed| has_bucket(deployed) && deployed.config == record.config);
        if !dangerous.is_empty() {
            let message = format!(
                "the provider {name} cannot keep its data as it asks, because {}: set `bucket` to a name that no other app uses{}",
                dangerous.join(", and "),
                if deployed.is_some() {
                    ", and deploy with --copy"
                } else {
                    ""
                }
            );
            // The provider has a condition, and a rollback must stay possible.
            if !is_unchanged || !options.is_rollback() {
                return Err(DeployError::refused(message));
            }
        }

        let others = [weaker, harmless].concat();
        if has_bucket(record) {
            warnings.extend(others.iter().map(|clause| format!("provider {name}: {clause}")));
        } else if !others.is_empty() {
            warnings.push(format!(
                "provider {name}: {}. {CHANGE_ON_SERVER}",
                others.join(", and ")
            ));
        }
    }

    Ok(warnings)
}

/// Returns `None` if the bucket cannot be read now. Each host then compares it later, and reports a condition.
async fn compare_bucket(
    context: &Context,
    record: &ProviderRecord,
    desired: &Desired,
) -> Option<Differences> {
    let expanded = Expanded::new(record, &schema::secrets_of(context, record, desired).await.ok()?).ok()?;
    let deployed: Vec<_> = desired.providers.values().map(|other| &**other).collect();
    compare(expanded.record(), &deployed).await
}
