//! The sums of rows and samples, over time and over hosts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use weft_api::{Load, RequestsSample, Stats, StatsRow, StatsSample, TimePart};
use weft_observability::stats::{Counts, NO_ROUTE, RETAINED_S, STEP_S, Sample};

/// The kind of the part that remains of an endpoint's time.
const OWN: &str = "own";

#[derive(Default)]
pub(super) struct Sums {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) actors: Rows,
    pub(super) hosts: Rows,
    pub(super) routes: Rows,
    pub(super) statuses: Rows,
    pub(super) calls: Rows,
    pub(super) servers: Rows,
    pub(super) providers: Rows,
    pub(super) far: Rows,
    pub(super) push: Rows,
    pub(super) jobs: Rows,
    pub(super) published: Rows,
    pub(super) consumed: Rows,
    pub(super) endpoints: Rows,
    pub(super) statements: Rows,
    pub(super) history: BTreeMap<u64, Interval>,
}

/// The sums of one 10-second interval.
#[derive(Default)]
pub(super) struct Interval {
    pub(super) counts: Counts,
    pub(super) failed_requests: u64,
    /// The HTTP requests.
    pub(super) requests: Counts,
}

/// Sums by name and target.
pub(super) type Rows = BTreeMap<(String, Option<String>), Sum>;

#[derive(Default)]
pub(super) struct Sum {
    pub(super) counts: Counts,
    /// Calls per second. Rates are summed per host, because a host that started during the window covers less of it.
    pub(super) rate: f64,
    pub(super) load: Option<Load>,
    pub(super) connections: Option<u64>,
    pub(super) last_error_age_ms: Option<u64>,
    /// For an endpoint, its parts without the actor's own code.
    pub(super) parts: Vec<TimePart>,
    pub(super) example: Option<String>,
}

pub(super) fn row<'a>(rows: &'a mut Rows, name: &str, target: Option<&str>) -> &'a mut Sum {
    rows.entry((name.to_owned(), target.map(str::to_owned)))
        .or_default()
}

impl Sums {
    pub(super) fn add(&mut self, other: Stats) {
        (self.start, self.end) = (self.start.min(other.start), self.end.max(other.end));

        for (rows, more) in [
            (&mut self.actors, other.actors),
            (&mut self.hosts, other.hosts),
            (&mut self.routes, other.routes),
            (&mut self.statuses, other.statuses),
            (&mut self.calls, other.calls),
            (&mut self.servers, other.servers),
            (&mut self.providers, other.providers),
            (&mut self.far, other.far),
            (&mut self.push, other.push),
            (&mut self.jobs, other.jobs),
            (&mut self.published, other.published),
            (&mut self.consumed, other.consumed),
            (&mut self.endpoints, other.endpoints),
            (&mut self.statements, other.statements),
        ] {
            for one in more {
                let mut counts = Counts {
                    calls: one.calls,
                    errors: one.errors,
                    shed: one.shed,
                    rejected: one.rejected.unwrap_or_default(),
                    limited: one.limited.unwrap_or_default(),
                    unanswered: one.unanswered.unwrap_or_default(),
                    nanos: (one.total_ms * 1e6) as u64,
                    invocations: one.invocations.unwrap_or_default(),
                    loops: one.loops.unwrap_or_default(),
                    ..Counts::default()
                };
                counts.add_split_buckets(&one.buckets, &one.long_buckets);
                rows.entry((one.name, one.target)).or_default().add(&Sum {
                    counts,
                    rate: one.rate,
                    load: one.load,
                    connections: one.connections,
                    last_error_age_ms: one.last_error_age_ms,
                    parts: one.parts,
                    example: one.example,
                });
            }
        }

        other.history.iter().for_each(|sample| self.add_sample(sample));
    }

    pub(super) fn add_sample(&mut self, sample: &StatsSample) {
        let sum = self.history.entry(sample.end).or_default();
        sum.counts.calls = sum.counts.calls.saturating_add(sample.calls);
        sum.counts.errors = sum.counts.errors.saturating_add(sample.errors);
        sum.counts
            .add_split_buckets(&sample.buckets, &sample.long_buckets);
        sum.failed_requests = sum.failed_requests.saturating_add(sample.failed_requests);

        if let Some(requests) = &sample.requests {
            sum.requests.add(&Counts {
                calls: requests
                    .good
                    .saturating_add(requests.rejected)
                    .saturating_add(requests.failed)
                    .saturating_add(requests.unanswered),
                unanswered: requests.unanswered,
                rejected: requests.rejected,
                errors: requests.failed,
                ..Counts::default()
            });
            sum.requests.add_buckets(&requests.buckets);
        }
    }

    /// Builds the response. Without `limit`, it includes all rows and their buckets, so that another host can merge
    /// them.
    pub(super) fn finish(self, limit: Option<usize>) -> Stats {
        let mut apps = Rows::new();
        for ((actor, _), sum) in &self.actors {
            row(&mut apps, app_of(actor), None).add(sum);
        }

        let mut requests = Sum::default();
        self.routes.values().for_each(|sum| requests.add(sum));
        for (_, unrouted) in self.statuses.iter().filter(|((name, _), _)| name == NO_ROUTE) {
            requests.counts.add(&all_rejected(&unrouted.counts));
            requests.rate += unrouted.rate;
        }

        let mut omitted = 0;
        let mut sorted = |rows: Rows, key: fn(&StatsRow) -> (u64, u64)| {
            let mut rows: Vec<_> = rows
                .into_iter()
                .map(|(key, sum)| sum.into_row(key, limit.is_none()))
                .collect();
            rows.sort_by_key(|row| Reverse(key(row)));
            omitted += rows.drain(rows.len().min(limit.unwrap_or(usize::MAX))..).count();
            rows
        };
        let [endpoints, statements] = [self.endpoints, self.statements]
            .map(|rows| sorted(rows, |row| ((row.total_ms * 1e3) as u64, 0)));
        let mut list = |rows: Rows| sorted(rows, |row| (row.errors, row.calls));

        Stats {
            start: self.start,
            end: self.end,
            apps: list(apps),
            actors: list(self.actors),
            hosts: list(self.hosts),
            routes: list(self.routes),
            requests: (requests.counts.calls > 0).then(|| requests.into_row(Default::default(), false)),
            statuses: list(self.statuses),
            calls: list(self.calls),
            servers: list(self.servers),
            providers: list(self.providers),
            far: list(self.far),
            push: list(self.push),
            jobs: list(self.jobs),
            published: list(self.published),
            consumed: list(self.consumed),
            endpoints,
            statements,
            history: self
                .history
                .into_iter()
                .map(|(end, interval)| interval.into_sample(end))
                .collect(),
            omitted,
            ..Stats::default()
        }
    }
}

impl Sum {
    pub(super) fn add_part(&mut self, part: &TimePart) {
        let is_same = |known: &&mut TimePart| {
            (&known.kind, &known.name, known.is_far) == (&part.kind, &part.name, part.is_far)
        };
        match self.parts.iter_mut().find(is_same) {
            Some(known) => {
                known.calls = known.calls.saturating_add(part.calls);
                known.total_ms += part.total_ms;
            }
            None if part.kind == OWN => {}
            None => self.parts.push(part.clone()),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        // The example comes from the host that has spent more time.
        if other.example.is_some() && (self.example.is_none() || other.counts.nanos > self.counts.nanos) {
            self.example.clone_from(&other.example);
        }
        other.parts.iter().for_each(|part| self.add_part(part));
        self.counts.add(&other.counts);
        self.rate += other.rate;
        self.connections = self
            .connections
            .into_iter()
            .chain(other.connections)
            .reduce(u64::saturating_add);
        self.last_error_age_ms = self
            .last_error_age_ms
            .into_iter()
            .chain(other.last_error_age_ms)
            .min();
        if let Some(other) = other.load {
            let load = self.load.get_or_insert_default();
            load.in_flight = load.in_flight.saturating_add(other.in_flight);
            load.queued = load.queued.saturating_add(other.queued);
            load.instances = load.instances.saturating_add(other.instances);
        }
    }

    fn into_row(self, (name, target): (String, Option<String>), with_buckets: bool) -> StatsRow {
        let Counts {
            calls,
            errors,
            shed,
            nanos,
            ..
        } = self.counts;
        let (buckets, long_buckets) = if with_buckets && calls > 0 {
            self.counts.split_buckets()
        } else {
            Default::default()
        };

        let [p50_ms, p95_ms, p99_ms] = percentiles(&self.counts);
        let total_ms = nanos as f64 / 1e6;
        let mut parts = self.parts;
        let is_statement = self.counts.invocations > 0 || self.counts.loops > 0;

        // Only endpoints have parts, and each has the part for its queue.
        if !parts.is_empty() {
            let waited_ms: f64 = parts.iter().map(|part| part.total_ms).sum();
            parts.push(TimePart {
                kind: OWN.to_owned(),
                total_ms: (total_ms - waited_ms).max(0.0),
                ..TimePart::default()
            });
            parts.sort_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
        }

        StatsRow {
            parts,
            invocations: is_statement.then_some(self.counts.invocations),
            loops: is_statement.then_some(self.counts.loops),
            rejected: Some(self.counts.rejected).filter(|count| *count > 0),
            limited: Some(self.counts.limited).filter(|count| *count > 0),
            unanswered: Some(self.counts.unanswered).filter(|count| *count > 0),
            example: self.example,
            name,
            target,
            total_ms,
            calls,
            errors,
            shed,
            p50_ms,
            p95_ms,
            p99_ms,
            rate: (self.rate * 1e4).round() / 1e4,
            load: self.load,
            connections: self.connections,
            last_error_age_ms: self.last_error_age_ms,
            buckets,
            long_buckets,
        }
    }
}

pub(super) fn app_of(name: &str) -> &str {
    name.rsplit_once('/').unwrap_or_default().0
}

/// The 50th, 95th and 99th percentile of the durations, in milliseconds.
fn percentiles(counts: &Counts) -> [Option<f64>; 3] {
    [0.5, 0.95, 0.99].map(|share| counts.quantile(share).map(|time| time.as_micros() as f64 / 1e3))
}

impl Interval {
    fn into_sample(self, end: u64) -> StatsSample {
        let [p50_ms, p95_ms, p99_ms] = percentiles(&self.counts);
        let (buckets, long_buckets) = p50_ms.map(|_| self.counts.split_buckets()).unwrap_or_default();
        StatsSample {
            end,
            calls: self.counts.calls,
            errors: self.counts.errors,
            failed_requests: self.failed_requests,
            requests: requests_sample(&self.requests, |count| count),
            p50_ms,
            p95_ms,
            p99_ms,
            buckets,
            long_buckets,
        }
    }
}

/// The counts of requests that have matched no route, as rejections.
pub(super) fn all_rejected(unrouted: &Counts) -> Counts {
    Counts {
        calls: unrouted.calls,
        rejected: unrouted.calls,
        ..Counts::default()
    }
}

/// The `share` of some requests, unless there are none.
fn requests_sample(requests: &Counts, share: impl Fn(u64) -> u64) -> Option<RequestsSample> {
    let [p50_ms, p95_ms, p99_ms] = percentiles(requests);
    let good = requests
        .calls
        .saturating_sub(requests.errors)
        .saturating_sub(requests.rejected)
        .saturating_sub(requests.unanswered);

    (requests.calls > 0).then(|| RequestsSample {
        good: share(good),
        rejected: share(requests.rejected),
        failed: share(requests.errors),
        unanswered: share(requests.unanswered),
        p50_ms,
        p95_ms,
        p99_ms,
        buckets: requests.buckets.map(&share).into(),
    })
}

/// The counts of a sample, spread evenly over its steps.
pub(super) fn steps(sample: &Sample, sums: &Interval) -> impl Iterator<Item = StatsSample> {
    let last = sample.end.div_ceil(STEP_S);
    let len = last
        .saturating_sub(sample.start / STEP_S)
        .clamp(1, RETAINED_S / STEP_S);
    (0..len).map(move |step| {
        let share = |count: u64| (count + step) / len;
        let shared = Counts {
            buckets: sums.counts.buckets.map(share),
            ..Counts::default()
        };
        let (buckets, long_buckets) = shared.split_buckets();
        StatsSample {
            end: last.saturating_sub(step) * STEP_S,
            calls: share(sums.counts.calls),
            errors: share(sums.counts.errors),
            failed_requests: share(sums.failed_requests),
            requests: requests_sample(&sums.requests, share),
            buckets,
            long_buckets,
            ..StatsSample::default()
        }
    })
}
