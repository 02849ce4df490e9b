//! Keeps changes within one transaction, whose limit cannot be raised because hosts of the last release decode no larger one.

use weft_compose::AppName;
use weft_compose::deploy::Change;
use weft_lattice::control::{CommitError, ControlStore, OPS_MAX, TRANSACTION_LEN_MAX};

use super::{DeployError, current, delete, transaction};

/// The records that one step deletes. Even with the longest keys, they fit into a transaction.
const STEP_LEN: usize = 500;

/// Checks that a change fits into a transaction.
pub(super) fn check(change: &Change, by: &str) -> Result<(), DeployError> {
    match transaction(change, by).check() {
        Err(CommitError::TooLarge { max, .. }) if [OPS_MAX, TRANSACTION_LEN_MAX].contains(&max) => {
            Err(DeployError::refused(format!(
                "the change writes or deletes {} records, but one change is limited to {} records and {} KiB. Each actor, link, provider \
             and route is one record: make the change in several deploys, or split the app",
                change.puts.len() + change.deletes.len(),
                OPS_MAX,
                TRANSACTION_LEN_MAX >> 10
            )))
        }
        Err(error @ CommitError::TooLarge { .. }) => Err(DeployError::refused(format!(
            "{error}: an actor's `env`, `config` and `args` share one record, so put long values into `files` or secrets"
        ))),
        checked => Ok(checked?),
    }
}

/// Deletes records of `app` until one transaction can delete the rest. The app's own record comes last, so a delete that is
/// interrupted can be repeated.
pub(super) async fn shrink_for_delete(
    control: &dyn ControlStore,
    app: &AppName,
    by: &str,
) -> Result<(), DeployError> {
    loop {
        let (mut whole, _) = current::planned(control, app, delete::delete).await?;
        // The last transaction also checks that the app has no new caller.
        whole.expects.push((super::review::callers_key(app), None));
        if whole.deletes.len() <= STEP_LEN || check(&whole, by).is_ok() {
            return Ok(());
        }
        whole.deletes.truncate(STEP_LEN);
        whole.expects.retain(|(key, _)| whole.deletes.contains(key));
        whole.puts.clear();
        control.commit(transaction(&whole, by)).await?;
    }
}
