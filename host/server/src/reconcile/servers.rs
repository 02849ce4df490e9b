//! Checks the servers that a new revision's providers name, before the revision is promoted.
//!
//! Both revisions of a rollout use the current providers, because writes must not go to two stores. Calls therefore do not
//! test a new server. Each host connects to it separately, and keeps checking it until the rollout ends.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use weft_capabilities::error_chain;
use weft_compose::ProviderRecord;
use weft_runtime::provider::health::HealthState;
use weft_runtime::provider::{Provider, SecretValues};

use crate::progress::CanaryStatus;
use crate::secret::opened::{Expanded, redacted};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until it is dropped, or until a server has failed.
pub(super) async fn check(
    servers: Vec<(ProviderRecord, SecretValues)>,
    folder: PathBuf,
    status: Arc<CanaryStatus>,
) {
    let mut open = Vec::new();
    let mut failure = None;
    for (record, secrets) in &servers {
        match connect(record, secrets, folder.clone()).await {
            Ok(provider) => open.push(provider),
            Err(reason) => failure = Some(redacted(reason, secrets)),
        }
    }
    while failure.is_none() {
        let mut untried = None;
        for (provider, (record, secrets)) in open.iter().zip(&servers) {
            let (health, name, backend) = (&provider.guard.health, record.name.name(), &record.backend);
            match health.state() {
                HealthState::Down { reason, .. } => {
                    let reason = redacted(reason, secrets);
                    failure = Some(format!(
                        "the new {backend} server of the provider {name} does not answer: {reason}"
                    ));
                }
                HealthState::Up(_) if health.failed_checks() == 0 => {}
                _ => {
                    untried = Some(format!(
                        "waiting for the new {backend} server of the provider {name}"
                    ))
                }
            }
        }
        if failure.is_none() {
            status.lock().untried = untried;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    status.lock().failed = failure;
}

async fn connect(
    record: &ProviderRecord,
    secrets: &SecretValues,
    folder: PathBuf,
) -> Result<Provider, String> {
    let wanted = Expanded::new(record, secrets)?;
    let opened = tokio::task::spawn_blocking(move || Provider::open(wanted.record(), &folder)).await;
    opened
        .map_err(|error| error_chain(&error))?
        .map_err(|error| error_chain(&error))
}
