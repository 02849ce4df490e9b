//! Quotas of namespaces.

use weft_compose::deploy::Change;
use weft_compose::diff::{Line, Sign};
use weft_compose::encoding::encode;
use weft_compose::{FaultKind, QuotaRecord, key};

use super::{DeployError, Deployed, Deployer};

impl Deployer {
    /// Sets the quota of a namespace, replacing any previous one.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_quota(&self, quota: &QuotaRecord) -> Result<Deployed, DeployError> {
        let mut change = Change::default();
        change.puts.push((key::quota(&quota.namespace), encode(quota)));
        self.write_quota(Sign::Changed, change, &quota.namespace, &quota.by)
            .await
    }

    /// Deletes the quota of a namespace.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_quota(&self, namespace: &str, by: &str) -> Result<Deployed, DeployError> {
        if !self.desired().await?.quotas.contains_key(namespace) {
            let none =
                format!("the namespace `{namespace}` has no quota: `weft get quotas` lists all quotas");
            return Err(DeployError::Refused(FaultKind::Found(none)));
        }
        let mut change = Change::default();
        change.deletes.push(key::quota(namespace));
        self.write_quota(Sign::Removed, change, namespace, by).await
    }

    async fn write_quota(
        &self,
        sign: Sign,
        mut change: Change,
        namespace: &str,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        change.summary.0.push(Line {
            sign,
            what: format!("quota {namespace}"),
            details: Vec::new(),
        });
        let index = self.commit(&change, None, by).await?;
        tracing::info!(namespace, by, %index, "quota changed");
        Ok(self.wait_until_applied(index, &change).await)
    }
}
