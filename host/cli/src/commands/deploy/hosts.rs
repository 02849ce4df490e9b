//! Checks that no host has failed to load a change.

use weft_api::{Condition, ConditionKind, Conditions};

use crate::client::admin::AdminClient;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

/// Fails if a host could not load an actor of `app`, which may lack its namespace. Such a host counts as having applied the
/// change, although it does not run the new revision. Hosts that do not answer are named.
pub(crate) fn check_loads(client: &AdminClient, app: &str) -> Result<(), Failure> {
    let Conditions {
        conditions,
        unanswered,
        ..
    } = match client.get_with_retries("/v1/conditions?hosts=true") {
        Ok(conditions) => conditions,
        // Hosts of older versions may refuse the query.
        Err(failure) if failure.exit == Exit::Input => return Ok(()),
        Err(failure) => {
            let text = format!(
                "the change was made and stays in effect, but it is unknown whether the hosts have loaded it: {}",
                failure.message
            );
            return Err(Failure::text(Exit::Failed, text));
        }
    };
    if !unanswered.is_empty() {
        print_stderr(&format!(
            "weft: warning: these hosts do not answer, and may still serve the previous revision: {}",
            unanswered.join(", ")
        ));
    }
    let is_of_app = |full: &str| full == app || full.split_once('/').is_some_and(|(_, short)| short == app);
    let failed = conditions.iter().filter(|condition| {
        condition.kind == ConditionKind::ActorNotLoaded && condition.app.as_deref().is_some_and(is_of_app)
    });
    let lines = Vec::from_iter(failed.map(
        |Condition {
             subject,
             reason,
             hosts,
             ..
         }| match &hosts[..] {
            [] => format!("{subject}: {reason}"),
            hosts => format!("on {}: {subject}: {reason}", hosts.join(", ")),
        },
    ));
    if lines.is_empty() {
        return Ok(());
    }
    let text = format!(
        "the change stays in effect, but not every host serves it. The hosts keep trying: remove the cause, or run `weft rollback {app}`\n- {}",
        lines.join("\n- ")
    );
    Err(Failure::text(Exit::Failed, text))
}
