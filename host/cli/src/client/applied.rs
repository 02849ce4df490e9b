//! Waits until all running hosts serve a change, so that a request after a command sees its effect on any host.

use std::time::{Duration, Instant};

use weft_api::Applied;

use super::admin::AdminClient;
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
