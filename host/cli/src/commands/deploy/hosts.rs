//! Waits until all running hosts serve a change, so that a request after a deploy reaches the new revision on any host.
//! Also reports the hosts that failed to load the change.

use std::time::{Duration, Instant};

use weft_api::{Applied, Condition, Conditions};

use crate::client::admin::AdminClient;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

/// How long hosts may take. Each host fetches and compiles the components itself.
const WAIT_MAX: Duration = Duration::from_mins(10);

/// Waits for the change that the control store committed at `index`.
pub(crate) fn wait_until_applied(client: &AdminClient, index: u64, output: Output) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let Applied { pending, unable } = match client.get_with_retries(&format!("/v1/applied?index={index}"))
        {
            Ok(applied) => applied,
            Err(failure) => {
                // Hosts of older versions lack this route, and refuse it to clients of one namespace.
                if failure.exit != Exit::Input {
                    print_stderr(&format!(
                        "weft: warning: failed to ask the other hosts about the change: {}",
                        failure.message
                    ));
                }
                return Ok(());
            }
        };
        if pending.is_empty() {
            if !unable.is_empty() {
                let hosts = unable.join(", ");
                print_stderr(&format!(
                    "weft: warning: the change cannot reach {hosts}: see `weft get conditions`"
                ));
            }
            return Ok(());
        }
        let hosts = pending.join(", ");
        if started.elapsed() >= WAIT_MAX {
            let text = format!(
                "the change was made, but it is not served on {hosts} after {} minutes: see `weft get conditions` and `weft logs`",
                WAIT_MAX.as_secs() / 60
            );
            return Err(Failure::text(Exit::Failed, text));
        }
        if output == Output::Text {
            print_stderr(&format!(
                "weft: waiting for {hosts} to serve the change (Ctrl-C stops waiting)"
            ));
        }
    }
}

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
        // The other conditions of actors have no attempts, because the host is only waiting.
        let is_failed_load = subject.starts_with("actor ") && condition.attempts.is_some();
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
