//! The last hour of calls, errors and durations, in samples of what the metrics counted.
//!
//! Owns the samples and their bound. Must not know clocks or other hosts: times are seconds since 1970.

pub mod curves;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::metrics::{BUCKETS_MAX, CALL_NANOS};
use crate::trace::InvocationId;

/// The seconds between two samples.
pub const STEP_S: u64 = 10;
/// How many seconds are retained.
pub const RETAINED_S: u64 = 3_600;
/// Stands for the actor of the requests that have matched no route.
pub const NO_ROUTE: &str = "(no route)";
/// The most counts in all samples, some 9 MB: an hour of 90 series that are in constant use. With more, older samples are
/// merged, so they get coarser but lose no call.
const COUNTS_MAX: usize = 32_768;

/// The number of buckets in the admin API's field `buckets`. The last of them has all durations above 10 s.
const SHORT_BUCKETS: usize = 18;

/// Identifies the calls that a series counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Series {
    /// The invocations of an actor.
    Actor(Arc<str>),
    /// The requests for an actor over a route.
    Route(Arc<str>, Arc<str>),
    /// The requests for the routes of an actor that got one status, which is 0 if the client has left.
    Status(Arc<str>, u16),
    /// The calls from an actor to another.
    Call(Arc<str>, Arc<str>),
    /// The requests of an actor to a server outside the lattice.
    Server(Arc<str>, Arc<str>),
    /// The operations of a provider.
    Provider(Arc<str>),
    /// The operations of an actor on a provider in another region.
    Far(Arc<str>, Arc<str>),
    /// The deliveries to the connections that the host holds for an app.
    Push(Arc<str>),
    /// The jobs from an actor to another, or the messages between an actor and a provider.
    Handover(Handover, Arc<str>, Arc<str>),
    /// The invocations of an actor's endpoint.
    Endpoint(Arc<str>, Arc<str>),
    /// A part of the time of an actor's endpoint.
    Part(Arc<str>, Arc<str>, Part),
    /// The executions of an actor's statement.
    Statement(Arc<str>, Arc<str>),
}

/// A way in which work passes on without a caller that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handover {
    /// An actor stores a job for another actor.
    Job,
    /// An actor publishes a message to a provider.
    Published,
    /// An actor handles a message from a provider.
    Consumed,
}

impl Handover {
    pub const ALL: [Self; 3] = [Self::Job, Self::Published, Self::Consumed];

    /// The value of the attribute `weft.kind`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Job => "job",
            Self::Published => "published",
            Self::Consumed => "consumed",
        }
    }
}

/// Something for which an invocation waits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    pub kind: PartKind,
    /// The provider, the actor or the server.
    pub name: Option<Arc<str>>,
    /// Whether it is in another region.
    pub is_far: bool,
}

impl Part {
    /// The part of this kind that has no name.
    pub fn of(kind: PartKind) -> Self {
        Self {
            kind,
            name: None,
            is_far: false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartKind {
    /// The wait for a slot.
    Queue,
    Provider,
    Actor,
    /// A server that the actor names by its address.
    Server,
    /// Any other operation of the host, such as hashing a password.
    Other,
}

impl PartKind {
    /// The name of the kind in the admin API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Provider => "provider",
            Self::Actor => "actor",
            Self::Server => "server",
            Self::Other => "other",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    pub calls: u64,
    pub errors: u64,
    /// Errors that are refusals for overload.
    pub shed: u64,
    /// Requests with a 4xx status, which are no errors.
    pub rejected: u64,
    /// The rejected requests of a route that have the status 429.
    pub limited: u64,
    /// Requests whose client has left early, which are neither good nor errors.
    pub unanswered: u64,
    /// The sum of the durations.
    pub nanos: u64,
    /// For a statement, the invocations that ran it.
    pub invocations: u64,
    /// For a statement, the invocations that ran it ten times or more.
    pub loops: u64,
    /// Calls by duration, in the buckets of the metrics.
    pub buckets: [u64; BUCKETS_MAX],
}

/// The cumulative counts of a series since it began.
#[derive(Debug, Clone)]
pub struct Total {
    pub(crate) since: SystemTime,
    /// When the last error was counted.
    pub last_error: Option<SystemTime>,
    /// A recent request that was counted.
    pub example: Option<InvocationId>,
    pub(crate) counts: Counts,
}

impl Total {
    pub fn calls(&self) -> u64 {
        self.counts.calls
    }

    /// The total of a series that has no durations.
    pub fn of(since: SystemTime, calls: u64, errors: u64) -> Self {
        Self {
            since,
            last_error: None,
            example: None,
            counts: Counts {
                calls,
                errors,
                ..Counts::default()
            },
        }
    }
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, u64::saturating_sub);
    }

    pub fn add_buckets(&mut self, buckets: &[u64]) {
        for (sum, count) in self.buckets.iter_mut().zip(buckets) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns the admin API's `buckets`, and its `long_buckets`, which divide the last of those.
    pub fn split_buckets(&self) -> (Vec<u64>, Vec<u64>) {
        let (short, long) = self.buckets.split_at(SHORT_BUCKETS - 1);
        let above = long.iter().copied().fold(0, u64::saturating_add);
        (
            [short, &[above]].concat(),
            if above > 0 { long.into() } else { Vec::new() },
        )
    }

    /// Adds the result of [`Self::split_buckets`]. Without `long` buckets, long calls count as the shortest of those.
    pub fn add_split_buckets(&mut self, short: &[u64], long: &[u64]) {
        match short.get(..SHORT_BUCKETS - 1) {
            Some(below) if !long.is_empty() => self.add_buckets(&[below, long].concat()),
            _ => self.add_buckets(short),
        }
    }

    fn combine(&mut self, other: &Self, by: fn(u64, u64) -> u64) {
        (self.calls, self.errors, self.shed) = (
            by(self.calls, other.calls),
            by(self.errors, other.errors),
            by(self.shed, other.shed),
        );
        self.rejected = by(self.rejected, other.rejected);
        self.limited = by(self.limited, other.limited);
        self.unanswered = by(self.unanswered, other.unanswered);
        self.nanos = by(self.nanos, other.nanos);
        self.invocations = by(self.invocations, other.invocations);
        self.loops = by(self.loops, other.loops);
        self.buckets = std::array::from_fn(|at| by(self.buckets[at], other.buckets[at]));
    }

    /// The duration that this share of calls stays below, interpolated as by Prometheus's `histogram_quantile`.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut rank = share * self.buckets.iter().map(|count| *count as f64).sum::<f64>();
        let mut lower = 0.0;
        for (bucket, count) in self.buckets.iter().map(|count| *count as f64).enumerate() {
            let upper = CALL_NANOS.get(bucket).map_or(lower, |bound| *bound as f64);
            if count > 0.0 && rank <= count {
                return Some(Duration::from_nanos(
                    (lower + (upper - lower) * rank / count).round() as u64,
                ));
            }
            (rank, lower) = (rank - count, upper);
        }
        None
    }
}

/// The counts from `start` until `end`. Series without activity are omitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub start: u64,
    pub end: u64,
    pub counts: Vec<(Series, Counts)>,
}

/// The samples of a host, without gaps.
pub struct History {
    samples: VecDeque<Arc<Sample>>,
    /// When the last sample ended, and the totals then.
    end: u64,
    totals: BTreeMap<Series, Total>,
    counts_max: usize,
}

impl History {
    pub fn new(now: u64) -> Self {
        Self {
            samples: VecDeque::new(),
            end: now,
            totals: BTreeMap::new(),
            counts_max: COUNTS_MAX,
        }
    }

    /// Creates a history for the samples of another host, which has an eighth of the usual size.
    pub fn for_copies() -> Self {
        Self {
            counts_max: COUNTS_MAX / 8,
            ..Self::new(0)
        }
    }

    /// Adds a sample of another host. It replaces an earlier state of the same sample.
    pub fn add_copy(&mut self, sample: Sample) {
        self.samples
            .retain(|known| known.start < sample.start && known.end + RETAINED_S > sample.end);
        // The new sample must not be merged, because a later state may replace it.
        self.end = self
            .samples
            .iter()
            .map(|known| known.end)
            .fold(sample.end, u64::max);
        self.shrink();
        self.samples.push_back(sample.into());
    }

    /// The samples that have been added, oldest first.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = &Arc<Sample>> {
        self.samples.iter()
    }

    /// Ends a sample at `now`.
    pub fn push(&mut self, now: u64, totals: Vec<(Series, Total)>) {
        // Drop expired samples, and samples that lie in the future because the clock was set back.
        self.samples
            .retain(|sample| sample.end <= now && sample.end + RETAINED_S > now);
        self.samples.push_back(self.since_last(now, &totals));
        (self.end, self.totals) = (now, totals.into_iter().collect());
        self.shrink();
    }

    fn shrink(&mut self) {
        while self
            .samples
            .iter()
            .map(|sample| sample.counts.len())
            .sum::<usize>()
            > self.counts_max
            && self.merge()
        {}
    }

    /// All samples, oldest first. The last one has what was counted since the last [`Self::push`].
    pub fn samples(&self, now: u64, totals: &[(Series, Total)]) -> Vec<Arc<Sample>> {
        self.samples
            .iter()
            .cloned()
            .chain([self.since_last(now, totals)])
            .collect()
    }

    fn since_last(&self, now: u64, totals: &[(Series, Total)]) -> Arc<Sample> {
        let increases = totals.iter().filter_map(|(series, total)| {
            let mut counts = total.counts.clone();
            if let Some(before) = self
                .totals
                .get(series)
                .filter(|before| before.since == total.since)
            {
                counts.subtract(&before.counts);
            }
            (counts != Counts::default()).then(|| (series.clone(), counts))
        });
        let mut counts: Vec<_> = increases.collect();
        counts.shrink_to_fit();
        Arc::new(Sample {
            start: self.end.min(now),
            end: now,
            counts,
        })
    }

    /// Merges the two neighbouring samples that are shortest relative to their age. Returns whether anything changed.
    fn merge(&mut self) -> bool {
        let cost = |second: &usize| {
            let start = self.samples[second - 1].start;
            let end = self.samples[*second].end;
            end.saturating_sub(start) * RETAINED_S / (self.end - end + STEP_S)
        };
        let Some(second) = (1..self.samples.len()).min_by_key(cost) else {
            // Even a single sample is too large, because thousands of names came and went.
            return self.samples.pop_front().is_some();
        };
        let older = &self.samples[second - 1];
        let newer = &self.samples[second];
        let mut sums = BTreeMap::<Series, Counts>::new();
        for (series, counts) in older.counts.iter().chain(&newer.counts) {
            sums.entry(series.clone()).or_default().add(counts);
        }
        self.samples[second - 1] = Arc::new(Sample {
            start: older.start,
            end: newer.end,
            counts: sums.into_iter().collect(),
        });
        self.samples.remove(second).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Latency;

    fn totals(actors: u64, calls: u64, since: u64) -> Vec<(Series, Total)> {
        let total = Total {
            since: SystemTime::UNIX_EPOCH + Duration::from_secs(since),
            last_error: None,
            example: None,
            counts: Counts {
                calls,
                ..Counts::default()
            },
        };
        (0..actors)
            .map(|number| (Series::Actor(number.to_string().into()), total.clone()))
            .collect()
    }

    fn calls(samples: &[Arc<Sample>]) -> u64 {
        samples
            .iter()
            .flat_map(|sample| &sample.counts)
            .map(|(_, counts)| counts.calls)
            .sum()
    }

    #[test]
    fn samples_survive_new_counters_and_end_after_an_hour_or_a_jump_of_the_clock() {
        let mut history = History::new(100);
        history.push(110, totals(1, 5, 0));
        assert_eq!(calls(&history.samples(115, &totals(1, 7, 0))), 7);
        assert_eq!(calls(&history.samples(115, &totals(1, 7, 112))), 12);
        history.push(3_710, totals(1, 6, 0));
        assert_eq!(calls(&history.samples(3_710, &[])), 1);
        history.push(50, totals(1, 8, 0));
        assert_eq!(calls(&history.samples(50, &[])), 2);
    }

    #[test]
    fn later_state_of_a_copied_sample_replaces_the_earlier_state() {
        let mut own = History::new(0);
        let mut copies = History::for_copies();
        for second in (2..=3_000).step_by(2) {
            if second % STEP_S == 0 {
                own.push(second, totals(100, second, 0));
            }
            let samples = own.samples(second, &totals(100, second, 0));
            let newest = &samples[samples.len() - if second % STEP_S == 0 { 2 } else { 1 }..];
            newest
                .iter()
                .for_each(|sample| copies.add_copy(Sample::clone(sample)));
        }
        let kept = Vec::from_iter(copies.ended().cloned());
        assert_eq!(calls(&kept), 300_000);
        assert!(kept.len() < 50);
    }

    #[test]
    fn quantiles_are_interpolated_within_buckets() {
        let latency = Latency::default();
        assert_eq!(latency.total().counts.quantile(0.5), None);
        for millis in [7, 7, 7, 7, 60_000] {
            latency.record(false, Duration::from_millis(millis).into());
        }
        let counts = latency.total().counts;
        assert_eq!(counts.quantile(0.4), Some(Duration::from_micros(7_500)));
        assert_eq!(counts.quantile(0.99), Some(Duration::from_millis(58_500)));

        let (short, long) = counts.split_buckets();
        assert_eq!(
            (short.len(), short[17]),
            (18, 1),
            "other hosts add these by position"
        );
        let mut merged = Counts::default();
        merged.add_split_buckets(&short, &long);
        assert_eq!(merged.buckets, counts.buckets);
    }

    mod slow {
        use super::*;

        #[test]
        fn hour_of_many_busy_actors_stays_within_the_bound_and_loses_no_call() {
            let mut history = History::new(0);
            for step in 1..=360 {
                history.push(step * STEP_S, totals(1_000, step, 0));
            }
            let samples = history.samples(3_600, &[]);
            assert!(samples.iter().map(|sample| sample.counts.len()).sum::<usize>() <= COUNTS_MAX);
            assert_eq!(calls(&samples), 360_000);
            assert!(samples.windows(2).all(|pair| pair[0].end == pair[1].start));
            let last_minute = samples
                .iter()
                .filter(|sample| (3_540..3_600).contains(&sample.start));
            assert_eq!(last_minute.count(), 6);
        }
    }
}
