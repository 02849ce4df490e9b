//! Writes the policies of namespaces.

use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::{decode, encode};
use weft_compose::key;
use weft_compose::policy::PolicyRecord;
use weft_lattice::control::CommitError;

use super::{DeployError, Deployed, Deployer, TRIES_MAX};

impl Deployer {
    /// Applies `edit` to the policy of a namespace. `edit` returns a description of each change that it has made.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn change_policy(
        &self,
        namespace: &str,
        by: &str,
        edit: impl Fn(&mut PolicyRecord) -> Result<Vec<String>, String>,
    ) -> Result<Deployed, DeployError> {
        let key = key::policy(namespace);

        let mut tries = 1;
        loop {
            let index = self.desired().await?.index;
            let entry = self.control.get(&key).await?;
            let stored = entry
                .as_ref()
                .map(|entry| decode(&key, &entry.value))
                .transpose()?;
            let mut policy = stored.unwrap_or_else(|| PolicyRecord::default_of(namespace));
            let details = edit(&mut policy).map_err(DeployError::refused)?;

            let mut change = Change::default();
            if !details.is_empty() {
                by.clone_into(&mut policy.by);
                change
                    .expects
                    .push((key.clone(), entry.map(|entry| entry.modified.0)));
                change.puts.push((key.clone(), encode(&policy)));
                change
                    .summary
                    .push(Sign::Changed, format!("policy {namespace}"), details);
            }

            match self.write_once(&change, index, by).await {
                Err(DeployError::Commit(CommitError::Conflict { .. })) if tries < TRIES_MAX => tries += 1,
                written => return written,
            }
        }
    }

    /// Returns a namespace to the default policy.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_policy(&self, namespace: &str, by: &str) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let mut change = Change::default();
        if desired.policies.contains_key(namespace) {
            change.deletes.push(key::policy(namespace));
            change
                .summary
                .push(Sign::Removed, format!("policy {namespace}"), Vec::new());
        }
        self.write_once(&change, desired.index, by).await
    }
}
