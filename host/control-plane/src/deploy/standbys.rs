//! Refuses changes of a database's standbys that would send writes to the wrong server.

use weft_capabilities::sql::HEALTH_CHECK;
use weft_compose::capability::{STANDBY_PREFIX, standbys};
use weft_compose::{Manifest, ProviderRecord, SecretRecord};
use weft_providers::Backend;

use super::{DeployError, Deployer};
use crate::desired::Desired;
use crate::secret::opened::{name_of, sources_in};

impl Deployer {
    pub(super) async fn check_standbys(
        &self,
        manifest: &Manifest,
        desired: &Desired,
    ) -> Result<(), DeployError> {
        for provider in manifest
            .providers
            .values()
            .filter(|provider| provider.backend.value == "postgres")
        {
            let (record, deployed) = (provider.record(), desired.providers.get(&provider.name.value));
            let mut fault = deployed.and_then(|deployed| self.dropped_primary(deployed, &record));
            if fault.is_none() && deployed.is_none_or(|deployed| deployed.config != record.config) {
                fault = self.unrelated_standby(&record, desired).await;
            }
            if let Some(fault) = fault {
                return Err(DeployError::refused(fault));
            }
        }
        Ok(())
    }

    /// Checks the standbys whose addresses get a new `secret`.
    pub(super) async fn check_secret_of_standbys(&self, secret: &SecretRecord) -> Result<(), DeployError> {
        let (desired, app) = (self.desired().await?, secret.name.app_name());
        let uses_it = |record: &ProviderRecord| {
            let addresses = record
                .config
                .iter()
                .filter(|(key, _)| key.starts_with(STANDBY_PREFIX))
                .map(|(_, address)| address);
            sources_in(addresses).any(|source| name_of(&app, &source).as_ref() == Some(&secret.name))
        };
        for record in desired
            .providers
            .values()
            .filter(|record| record.name.app_name() == app && uses_it(record))
        {
            let mut changed = Desired {
                secrets: desired.secrets.clone(),
                ..Desired::default()
            };
            changed.secrets.insert(secret.name.clone(), secret.clone().into());
            if let Some(fault) = self.unrelated_standby(record, &changed).await {
                return Err(DeployError::refused(fault));
            }
        }
        Ok(())
    }

    fn dropped_primary(&self, deployed: &ProviderRecord, new: &ProviderRecord) -> Option<String> {
        let region = self
            .progress()
            .guards
            .get(&new.name)?
            .replication()?
            .promoted_standby()?;
        let is_kept = standbys(&new.config).any(|(own, _)| *own == *region);
        (!is_kept && deployed.config.get("url") == new.config.get("url")).then(|| {
            format!(
                "the standby of {} in the region {region} was promoted and has the newest data, but this change would return to \
                 the old primary: deploy that standby's address as `url`; if it was promoted by mistake, save its new writes \
                 and stop it first",
                new.name
            )
        })
    }

    /// A host that starts while the primary is down cannot tell an unrelated database from a promoted standby.
    async fn unrelated_standby(&self, record: &ProviderRecord, desired: &Desired) -> Option<String> {
        standbys(&record.config).next()?;
        let provider = self
            .open_in(record, desired, &self.clients.provider_folder)
            .await
            .ok()?;
        if let Backend::Sql(database) = &provider.backend {
            // The first statement waits until all servers have been probed.
            drop(database.query(HEALTH_CHECK, Vec::new(), None).await);
        }
        let region = provider
            .guard
            .replication()
            .and_then(|servers| servers.unrelated_standby());
        provider.close().await;
        Some(format!(
            "the standby of {} in the region {} has another database than `url`: correct its address, or remove it",
            record.name, region?
        ))
    }
}
