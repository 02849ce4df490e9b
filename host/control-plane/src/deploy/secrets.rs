//! Writes secrets, which are received and stored only in sealed form.

use weft_compose::deploy::{self, Change, Stored};
use weft_compose::encoding::decode;
use weft_compose::key::{self, Key};
use weft_compose::record::SecretRecord;
use weft_compose::{FaultKind, SecretName};
use weft_lattice::control::{CommitError, Entry, VALUE_LEN_MAX};

use super::empty_stores::Hold;
use super::left_data::Outcome;
use super::{DeployError, Deployed, Deployer, TRIES_MAX, read_all, standbys};
use crate::secret::Vault;

impl Deployer {
    /// Writes the next version of a secret. With `no_copy`, it may lead a provider away from its data.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_secret(&self, record: &SecretRecord, no_copy: bool) -> Result<Deployed, DeployError> {
        let plan = |current: Option<&Stored<SecretRecord>>| {
            let change = deploy::put_secret(current, record)?;
            if change.puts.iter().any(|(_, value)| value.len() > VALUE_LEN_MAX) {
                return Err(DeployError::refused(
                    "the value is too long, because its encrypted form must fit into a record of 64 KiB, which leaves room \
                     for a little more than 47 KiB: put a longer value into a file on each host, and name it as `file:NAME`",
                ));
            }
            Ok(change)
        };
        standbys::check_secret_of_standbys(&self.context, record).await?;
        let mut hold = Hold::default();
        if !no_copy {
            let desired = self.desired().await?;
            let outcome = Outcome::of_secret(record, &desired);
            let remedy = "To take the data along, put the new address into a second secret, name that secret in the manifest, and run `weft deploy --copy`";
            hold = self.refuse_left_data(&outcome, &desired, remedy, true).await?;
        }

        self.commit_held(hold, self.write_secret(&record.name, &record.by, plan))
            .await
    }

    /// Deletes a secret.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_secret(&self, name: &SecretName, by: &str) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let stores = desired.providers.values().map(|record| &**record);
        let app = name.app_name();
        let deployed = self.manifest(&app, None).await.ok();
        let (entries, _) = self.context.records(&[&key::revisions_of(&app)]).await?;
        let retained: Result<Vec<_>, _> = entries
            .iter()
            .map(|entry| decode(&entry.key, &entry.value))
            .collect();
        if let Some(text) = weft_checks::password::need_for(name, stores, deployed.as_ref(), &retained?) {
            return Err(DeployError::refused(text));
        }

        let plan = |current: Option<&Stored<SecretRecord>>| Ok(deploy::delete_secret(name, current)?);
        self.write_secret(name, by, plan).await
    }

    /// Reseals every secret that is not sealed to the newest root key. Each secret is committed separately, so a
    /// failure leaves the earlier secrets resealed.
    ///
    /// # Errors
    /// The [`DeployError`] of the first secret that fails.
    pub async fn reseal_secrets(&self, vault: &Vault, by: &str) -> Result<Deployed, DeployError> {
        let (entries, mut index) = read_all(&*self.control, &[key::SECRETS]).await?;
        let mut all = Change::default();
        let plan = |current: Option<&Stored<SecretRecord>>| {
            // A secret that was deleted meanwhile needs nothing.
            let Some(current) = current else {
                return Ok(Change::default());
            };
            Ok(match vault.reseal(&current.record)? {
                Some(sealed) => deploy::reseal_secret(current, &sealed.key, sealed.text),
                None => Change::default(),
            })
        };
        for Entry { key, .. } in &entries {
            let Some(Key::Secret(name)) = key::parse(key) else {
                continue;
            };
            let (change, written) = self.write_planned(&name, by, plan).await?;
            index = written;
            all.puts.extend(change.puts);
            all.summary.0.extend(change.summary.0);
        }
        Ok(self.wait_until_applied(index, &all).await)
    }

    async fn write_secret(
        &self,
        name: &SecretName,
        by: &str,
        plan: impl Fn(Option<&Stored<SecretRecord>>) -> Result<Change, DeployError>,
    ) -> Result<Deployed, DeployError> {
        let (change, index) = self.write_planned(name, by, plan).await?;
        Ok(self.wait_until_applied(index, &change).await)
    }

    /// Plans a change of one secret from the stored record, and writes it. Retries if another change came between.
    async fn write_planned(
        &self,
        name: &SecretName,
        by: &str,
        plan: impl Fn(Option<&Stored<SecretRecord>>) -> Result<Change, DeployError>,
    ) -> Result<(Change, weft_lattice::control::Index), DeployError> {
        let own = key::secret(name);
        let mut tries = 1;
        loop {
            // The read also returns secrets whose names merely start with this name.
            let (entries, index) = read_all(&*self.control, &[&own]).await?;
            let entry = entries.iter().find(|entry| entry.key == own);
            let current = entry.map(|entry| {
                Ok::<_, DeployError>(Stored {
                    revision: entry.modified.0,
                    record: decode(&own, &entry.value)?,
                })
            });

            let change = plan(current.transpose()?.as_ref())?;
            if change.is_empty() {
                return Ok((change, index));
            }

            match self.commit(&change, Some(&name.app_name()), by).await {
                Ok(index) => {
                    tracing::info!(secret = %name, by, %index, summary = %change.summary, "changed a secret");
                    return Ok((change, index));
                }
                Err(CommitError::Conflict { .. }) if tries < TRIES_MAX => tries += 1,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl From<FaultKind> for DeployError {
    fn from(kind: FaultKind) -> Self {
        Self::Refused(kind)
    }
}
