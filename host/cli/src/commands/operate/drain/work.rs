//! The steps of `weft drain` that concern jobs, scheduled runs and streams.

use std::time::{Duration, Instant};

use weft_api::{Actors, Applied, AppliedQuery, Diagnostics, HostFacts, UsableQueue, ops};

use super::{POLL_INTERVAL, START_MAX};
use crate::client::admin::AdminClient;
use crate::failure::Failure;
use crate::output::print_stderr;

/// How long another host may take to start the worker of a queue whose actor it already runs.
const WORKER_START_MAX: Duration = Duration::from_secs(10);

/// A drained host still takes requests. Short ones are not counted, because at some moment of this time none is running.
const STREAMS_WAIT: Duration = Duration::from_secs(3);

/// Waits for the scheduled runs and the jobs that would end with the host. Returns a reason if they take too long.
pub(super) fn wait_for_running_work(client: &AdminClient, own: &str) -> Result<Option<String>, Failure> {
    let until = Instant::now() + START_MAX;
    let mut reported = String::new();

    // The host claims jobs until it has learned that it is drained.
    let Actors { index, .. } = client.get_with_retries(&ops::LIST_ACTORS.request())?;
    let is_pending = || {
        let applied = client.send::<_, Applied>(&ops::AWAIT_APPLIED.query(&AppliedQuery { index }));
        applied.is_ok_and(|applied| applied.pending.iter().any(|host| host == own))
    };
    while is_pending() && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }

    loop {
        let Diagnostics { hosts, .. } = client.get_with_retries(&ops::GET_DIAGNOSTICS.request())?;
        let facts = hosts
            .into_iter()
            .find(|facts| facts.host == own)
            .unwrap_or_default();
        let jobs = facts.running_jobs.unwrap_or_default();

        let work = match (facts.scheduled_runs.as_slice(), jobs.as_slice()) {
            ([], []) => return Ok(None),
            ([], actors) => format!("a job of {}", actors.join(", ")),
            (actors, _) => format!("a scheduled run of {}", actors.join(", ")),
        };

        if Instant::now() >= until {
            return Ok(Some(format!(
                "{work} is in progress, and would end with the host: run `weft drain {own}` again to keep waiting"
            )));
        }

        if work != reported {
            print_stderr(&format!("weft: waiting for {work}"));
            reported = work;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the number of uploads and streamed responses that keep running on the host `own`.
pub(super) fn lasting_streams(client: &AdminClient, own: &str) -> Result<u64, Failure> {
    let until = Instant::now() + STREAMS_WAIT;
    let mut fewest = u64::MAX;
    loop {
        let Diagnostics { hosts, .. } = client.get_with_retries(&ops::GET_DIAGNOSTICS.request())?;
        fewest = fewest.min(
            hosts
                .iter()
                .find(|facts| facts.host == own)
                .map_or(0, |facts| facts.streams),
        );
        if fewest == 0 || Instant::now() >= until {
            return Ok(fewest);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns a reason for each queue that the host `own` can use, and whose jobs no other host can run.
pub(super) fn stranded_queues(client: &AdminClient, own: &str) -> Result<Vec<String>, Failure> {
    let until = Instant::now() + WORKER_START_MAX;
    loop {
        let Diagnostics { hosts, .. } = client.get_with_retries(&ops::GET_DIAGNOSTICS.request())?;

        let runs = |facts: &HostFacts, queue: &UsableQueue| {
            let mut served = facts
                .usable_queues
                .iter()
                .flatten()
                .filter(|other| other.runs_jobs);
            served.any(|other| other.actor == queue.actor && other.provider == queue.provider)
        };

        let (own_facts, others): (Vec<_>, Vec<_>) = hosts.iter().partition(|facts| facts.host == own);
        let queues = own_facts
            .iter()
            .flat_map(|facts| facts.usable_queues.iter().flatten());
        let stranded = queues.filter(|queue| !others.iter().any(|facts| runs(facts, queue)));
        let reasons = Vec::from_iter(stranded.map(|UsableQueue { actor, provider, .. }| {
            format!(
                "no other host can run the jobs of {actor} in {provider}: place that actor on another host, or fix what \
                 `weft get conditions` reports, and run `weft drain {own}` again; `weft uncordon {own}` ends the drain"
            )
        }));

        if reasons.is_empty() || Instant::now() >= until {
            return Ok(reasons);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
