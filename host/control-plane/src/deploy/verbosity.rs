//! Raises the log level and the sampling of an app, and ends that.

use std::time::Duration;

use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::encode;
use weft_compose::units::duration_text;
use weft_compose::verbosity::VerbosityRecord;
use weft_compose::{AppName, key};

use super::{DeployError, Deployed, Deployer};

impl Deployer {
    /// Stores `record`, which lasts for `duration` and replaces an earlier record of its app.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_verbosity(
        &self,
        record: &VerbosityRecord,
        duration: Duration,
    ) -> Result<Deployed, DeployError> {
        let mut change = Change::default();
        let effect = format!("{}, for {}", record.effect(), duration_text(duration));
        change.summary.push(Sign::Added, record.subject(), vec![effect]);
        change.puts.push((key::verbosity(&record.app), encode(record)));

        let index = self.commit(&change, Some(&record.app), &record.by).await?;
        Ok(self.wait_until_applied(index, &change).await)
    }

    /// Returns an app to the settings of its hosts. It changes nothing if the app has no record.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_verbosity(&self, app: &AppName, by: &str) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let mut change = Change::default();
        let Some(record) = desired.verbosities.get(app) else {
            return Ok(self.wait_until_applied(desired.index, &change).await);
        };

        change.summary.push(Sign::Removed, record.subject(), Vec::new());
        change.deletes.push(key::verbosity(app));

        let index = self.commit(&change, Some(app), by).await?;
        Ok(self.wait_until_applied(index, &change).await)
    }
}
