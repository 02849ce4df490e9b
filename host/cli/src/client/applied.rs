//! Waits until all running hosts serve a change, so that a request after a command sees its effect on any host.

use std::time::{Duration, Instant};

use weft_api::{Applied, AppliedQuery, ops};

use super::admin::AdminClient;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

/// How long hosts may take. Each host fetches and compiles the components itself.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// How long a host may report that it refuses the controllers' records.
const REFUSAL_WAIT: Duration = Duration::from_secs(3);
/// How often the same hosts are named.
const TELL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for the change that the control store committed at `index`. Fails if a reachable host does not get the change, and
/// warns about the hosts that cannot be reached.
pub(crate) fn wait_until_applied(client: &AdminClient, index: u64, output: Output) -> Result<(), Failure> {
    let started = Instant::now();
    let mut told = None::<(String, Instant)>;
    loop {
        let request = ops::AWAIT_APPLIED.query(&AppliedQuery { index });
        let Applied {
            pending,
            unable,
            unreachable,
        } = client
            .get_with_retries(&request)
            .map_err(|failure| unconfirmed(&failure))?;

        // A host withdraws its refusal a moment after it has taken the records of an import.
        if pending.is_empty() && !unable.is_empty() && started.elapsed() < REFUSAL_WAIT {
            std::thread::sleep(REFUSAL_WAIT / 10);
            continue;
        }

        if pending.is_empty() {
            if !unreachable.is_empty() {
                print_stderr(&format!(
                    "weft: warning: these hosts cannot be reached, and get the change when they return: {}",
                    unreachable.join(", ")
                ));
            }

            if unable.is_empty() {
                return Ok(());
            }
            let text = format!(
                "the change stays in effect, but {} cannot receive it: see `weft get conditions`",
                unable.join(", ")
            );
            return Err(Failure::text(Exit::Failed, text));
        }

        let hosts = pending.join(", ");
        if started.elapsed() >= WAIT_MAX {
            let text = format!(
                "the change was made, but it is not served on {hosts} after {} minutes: see `weft get conditions` and `weft logs`",
                WAIT_MAX.as_secs() / 60
            );
            return Err(Failure::text(Exit::Failed, text));
        }

        let is_news = told
            .as_ref()
            .is_none_or(|(before, at)| *before != hosts || at.elapsed() >= TELL_INTERVAL);
        if output == Output::Text && is_news {
            print_stderr(&format!(
                "weft: waiting for {hosts} to serve the change (Ctrl-C stops waiting)"
            ));
            told = Some((hosts, Instant::now()));
        }
    }
}

/// The failure of a command that has made its change, and then could not ask the hosts about it.
pub(crate) fn unconfirmed(cause: &Failure) -> Failure {
    let text = format!(
        "the change was made and stays in effect, but it is unknown whether the hosts serve it: {}",
        cause.message
    );
    Failure::text(Exit::Failed, text)
}
