//! Reports the hosts that failed to load a change.

use weft_api::{Condition, ConditionKind, Conditions};

use crate::client::admin::AdminClient;
use crate::failure::Exit;
use crate::output::print_stderr;

/// Prints the actors of `app` that a host has failed to load, except for failures that `shown` already contains. Such a
/// host counts as having applied the change, although it does not run the new revision. `app` may lack its namespace.
pub(crate) fn report_failed_loads(client: &AdminClient, app: &str, shown: &[Condition]) {
    let conditions = match client.get("/v1/conditions?hosts=true") {
        Ok(Conditions { conditions, .. }) => conditions,
        Err(failure) => {
            // Hosts of older versions may refuse the query.
            if failure.exit != Exit::Input {
                print_stderr(&format!(
                    "weft: warning: failed to ask the other hosts whether they have loaded the change: {}",
                    failure.message
                ));
            }
            return;
        }
    };
    let is_of_app = |full: &str| full == app || full.split_once('/').is_some_and(|(_, short)| short == app);
    for condition in conditions {
        let Condition {
            subject,
            reason,
            hosts,
            ..
        } = &condition;
        let is_failed_load = condition.kind == ConditionKind::ActorNotLoaded;
        let is_shown = hosts.len() <= 1
            && shown
                .iter()
                .any(|own| own.subject == *subject && own.reason == *reason);
        if is_failed_load && !is_shown && condition.app.as_deref().is_some_and(is_of_app) {
            let place = if hosts.is_empty() {
                String::new()
            } else {
                format!(" on {}", hosts.join(", "))
            };
            print_stderr(&format!("weft: condition{place}: {subject}: {reason}"));
        }
    }
}
