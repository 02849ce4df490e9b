//! Copies of the samples of other hosts, so that the past calls of a host stay in the figures after the host has gone.
//!
//! Each host sends each of its samples to one other host. It sends the running sample repeatedly, and each state replaces the
//! previous state.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weft_mesh::Mesh;
use weft_observability::stats::{Counts, Handover, History, RETAINED_S, Sample, Series};

/// The most runs of hosts whose samples are kept, each in up to 1 MB. The run that was heard longest ago gives way.
const RUNS_MAX: usize = 32;
/// A copy has the busiest rows of a sample, up to this number, which keeps a message below 200 KB.
const ROWS_MAX: usize = 500;
/// The most samples that are sent after a connection was lost.
const BACKLOG_MAX: usize = 30;

/// A sample on its way to another host.
#[derive(Serialize, Deserialize)]
struct Message {
    host: String,
    /// The sender's address, which changes with each start.
    run: String,
    start: u64,
    end: u64,
    rows: Vec<Row>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    kind: String,
    name: String,
    target: String,
    calls: u64,
    errors: u64,
    shed: u64,
    #[serde(default)]
    rejected: u64,
    #[serde(default)]
    limited: u64,
    #[serde(default)]
    unanswered: u64,
    nanos: u64,
    buckets: Vec<u64>,
}

impl Row {
    /// The rows of `sample`, without the counts of its earlier state `given`.
    fn all(sample: &Sample, given: Option<&Sample>) -> Vec<Self> {
        let given = BTreeMap::from_iter(
            given
                .iter()
                .flat_map(|given| &given.counts)
                .map(|row| (&row.0, row)),
        );

        let rest = |row: &(Series, Counts)| {
            let mut rest = Self::of(row)?;
            if let Some(given) = given.get(&row.0).and_then(|given| Self::of(given)) {
                let own = [
                    &mut rest.calls,
                    &mut rest.errors,
                    &mut rest.shed,
                    &mut rest.rejected,
                    &mut rest.limited,
                    &mut rest.unanswered,
                    &mut rest.nanos,
                ];
                let given = [
                    given.calls,
                    given.errors,
                    given.shed,
                    given.rejected,
                    given.limited,
                    given.unanswered,
                    given.nanos,
                ]
                .into_iter()
                .chain(given.buckets);
                for (own, given) in own.into_iter().chain(&mut rest.buckets).zip(given) {
                    *own = own.saturating_sub(given);
                }
            }
            Some(rest)
        };

        sample.counts.iter().filter_map(rest).collect()
    }

    fn of((series, counts): &(Series, Counts)) -> Option<Self> {
        let status;
        let (kind, name, target) = match series {
            Series::Actor(actor) => ("actor", actor, ""),
            Series::Provider(provider) => ("provider", provider, ""),
            Series::Push(app) => ("push", app, ""),
            Series::Route(actor, route) => ("route", actor, &**route),
            Series::Status(actor, code) => {
                status = code.to_string();
                ("status", actor, status.as_str())
            }
            Series::Call(actor, callee) => ("call", actor, &**callee),
            Series::Server(actor, address) => ("server", actor, &**address),
            Series::Far(actor, provider) => ("far", actor, &**provider),
            Series::Handover(kind, actor, peer) => (kind.as_str(), actor, &**peer),
            Series::Endpoint(..) | Series::Part(..) | Series::Statement(..) => return None,
        };
        Some(Self {
            kind: kind.to_owned(),
            name: name.to_string(),
            target: target.to_owned(),
            calls: counts.calls,
            errors: counts.errors,
            shed: counts.shed,
            rejected: counts.rejected,
            limited: counts.limited,
            unanswered: counts.unanswered,
            nanos: counts.nanos,
            buckets: counts.buckets.into(),
        })
    }

    /// Returns `None` for a kind of a later version.
    fn read(self) -> Option<(Series, Counts)> {
        let name = self.name.into();
        let target: Arc<str> = self.target.into();
        let series = match self.kind.as_str() {
            "actor" => Series::Actor(name),
            "provider" => Series::Provider(name),
            "push" => Series::Push(name),
            "route" => Series::Route(name, target),
            "status" => Series::Status(name, target.parse().ok()?),
            "call" => Series::Call(name, target),
            "server" => Series::Server(name, target),
            "far" => Series::Far(name, target),
            other => Series::Handover(
                Handover::ALL.into_iter().find(|kind| kind.as_str() == other)?,
                name,
                target,
            ),
        };
        let mut counts = Counts {
            calls: self.calls,
            errors: self.errors,
            shed: self.shed,
            rejected: self.rejected,
            limited: self.limited,
            unanswered: self.unanswered,
            nanos: self.nanos,
            ..Counts::default()
        };
        counts.add_buckets(&self.buckets);
        Some((series, counts))
    }
}

/// The progress of this host in sending its own samples.
#[derive(Default)]
pub(super) struct Sent {
    /// The samples that start earlier have been sent in their final state.
    final_before: u64,
    /// The last state that was sent, and the address of its receiver.
    last: Option<(Arc<Sample>, String)>,
    /// The state of a sample that an earlier receiver has. That host may return, so the next receiver gets only later calls.
    given: Option<Arc<Sample>>,
}

impl Sent {
    /// Sends the news in `samples`, of which the last one is still running.
    pub(super) async fn send(&mut self, mesh: &Mesh, samples: &[Arc<Sample>]) {
        let Some(run) = mesh.address() else { return };

        for sample in &samples[samples.len().saturating_sub(BACKLOG_MAX)..] {
            if sample.start < self.final_before {
                continue;
            }

            let before = self.last.as_ref().filter(|(last, _)| last.start == sample.start);
            if !sample.counts.is_empty() && before.is_none_or(|(last, _)| last.counts != sample.counts) {
                let Some(keeper) = mesh.monitor().keeper(before.map(|(_, keeper)| keeper.as_str())) else {
                    return;
                };
                if let Some((state, _)) = before.filter(|(_, earlier)| *earlier != keeper) {
                    self.given = Some(state.clone());
                }

                let given = self.given.as_deref().filter(|given| given.start == sample.start);
                let mut rows = Row::all(sample, given);
                rows.sort_by_key(|row| std::cmp::Reverse(row.calls));
                rows.truncate(ROWS_MAX);
                let message = Message {
                    host: mesh.name.to_string(),
                    run: run.clone(),
                    start: sample.start,
                    end: sample.end,
                    rows,
                };

                let encoded = serde_json::to_vec(&message).unwrap_or_default();
                if !mesh.monitor().send_sample(&keeper, encoded).await {
                    return;
                }
                self.last = Some((sample.clone(), keeper));
            }

            self.final_before = sample.start;
        }
    }
}

/// The samples that other hosts have sent, by run.
#[derive(Default)]
pub(super) struct Copies(BTreeMap<String, (String, History)>);

/// The samples of one run of another host.
pub(crate) struct Copied {
    pub(crate) host: String,
    pub(crate) run: String,
    pub(crate) samples: Vec<Arc<Sample>>,
}

impl Copies {
    /// Keeps the sample in `message`. An invalid message is ignored.
    pub(super) fn keep(&mut self, message: &[u8], now: u64) {
        let Ok(message) = serde_json::from_slice::<Message>(message) else {
            return;
        };
        // The sender's clock may differ, but a sample from another hour would never be shown.
        if message.end.abs_diff(now) > RETAINED_S || message.start > message.end {
            return;
        }
        let (_, history) = self
            .0
            .entry(message.run)
            .or_insert((message.host, History::for_copies()));
        history.add_copy(Sample {
            start: message.start,
            end: message.end,
            counts: message
                .rows
                .into_iter()
                .take(ROWS_MAX)
                .filter_map(Row::read)
                .collect(),
        });
        let heard = |history: &History| history.ended().next_back().map_or(0, |last| last.end);
        self.0.retain(|_, (_, history)| heard(history) + RETAINED_S > now);
        if self.0.len() > RUNS_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, (_, history))| heard(history))
        {
            self.0.remove(&oldest.clone());
        }
    }

    /// The samples of the runs that `is_wanted`.
    pub(super) fn of(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Copied> {
        let wanted = self.0.iter().filter(|(run, _)| is_wanted(run));
        let copied = wanted.map(|(run, (host, history))| Copied {
            host: host.clone(),
            run: run.clone(),
            samples: history.ended().cloned().collect(),
        });
        copied.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_keeper_gets_only_the_calls_that_the_earlier_keeper_lacks() {
        let sample = |calls: &[(&str, u64)]| {
            let row = |(actor, calls): &(&str, u64)| {
                let mut counts = Counts {
                    calls: *calls,
                    ..Counts::default()
                };
                counts.add_buckets(&[*calls]);
                (Series::Actor((*actor).into()), counts)
            };
            Sample {
                start: 0,
                end: 10,
                counts: calls.iter().map(row).collect(),
            }
        };
        let rows = Row::all(&sample(&[("a", 22), ("b", 1)]), Some(&sample(&[("a", 20)])));
        assert_eq!(
            Vec::from_iter(rows.iter().map(|row| [row.calls, row.buckets[0]])),
            [[2, 2], [1, 1]]
        );
    }
}
