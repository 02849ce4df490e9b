//! `GET /v1/stats`: adds up the samples of all hosts in a window.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query, State};
use weft_api::{Load, Stats, StatsQuery, StatsRow, StatsSample};
use weft_observability::stats::{Counts, RETAINED_S, STEP_S, Sample, Series};

use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::other_hosts;
use crate::admin::transport::problem::{Checked, Problem, up_to};
use crate::admin::{Admin, with_query};

pub(crate) async fn read(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(query)): Checked<Query<StatsQuery>>,
) -> Result<Json<Stats>, Problem> {
    let window_s = up_to("window_s", query.window_s.unwrap_or(60), RETAINED_S)?;
    let mut sums = Sums::of_host(&admin, &scope, &query, window_s);
    if query.local {
        // Most actors are idle on most hosts.
        sums.actors
            .retain(|_, sum| sum.counts.calls > 0 || sum.load != Some(Load::default()));
        return Ok(Json(sums.finish(query.limit.filter(|limit| *limit == 0))));
    }
    let limit = query.limit.unwrap_or(20);
    let only = query.host.clone();
    let path = with_query("/v1/stats", &StatsQuery { local: true, ..query });
    let (others, unanswered) =
        other_hosts::gather_from(&admin, &scope, &sender, &path, only.as_deref()).await;
    others.into_iter().for_each(|other| sums.add(other));
    let mut stats = sums.finish(Some(limit));
    for sample in &mut stats.history {
        (sample.buckets, sample.long_buckets) = Default::default();
    }
    Ok(Json(Stats { unanswered, ..stats }))
}

#[derive(Default)]
struct Sums {
    start: u64,
    end: u64,
    actors: Rows,
    hosts: Rows,
    routes: Rows,
    calls: Rows,
    providers: Rows,
    far: Rows,
    push: Rows,
    history: BTreeMap<u64, Interval>,
}

/// The sums of one 10-second interval.
#[derive(Default)]
struct Interval {
    counts: Counts,
    failed_requests: u64,
}

/// Sums by name and target.
type Rows = BTreeMap<(String, Option<String>), Sum>;

#[derive(Default)]
struct Sum {
    counts: Counts,
    /// Calls per second. Rates are summed per host, because a host that started during the window covers less of it.
    rate: f64,
    load: Option<Load>,
    connections: Option<u64>,
    last_error_age_ms: Option<u64>,
}

fn row<'a>(rows: &'a mut Rows, name: &str, target: Option<&str>) -> &'a mut Sum {
    rows.entry((name.to_owned(), target.map(str::to_owned)))
        .or_default()
}

impl Sums {
    fn of_host(admin: &Admin, scope: &Scope, query: &StatsQuery, window_s: u64) -> Self {
        let is_named = |name: &str| {
            query
                .name
                .as_deref()
                .is_none_or(|only| name == only || app_of(name) == only)
        };
        let is_here = query
            .host
            .as_ref()
            .is_none_or(|host| *host == admin.status.host_id);
        let is_wanted = |name: &str| is_here && scope.can_see_actor(Some(name)) && is_named(name);
        // Permissions and the filter apply to names inside an app.
        let is_app_wanted = |app: &str| is_wanted(&format!("{app}/"));
        let now = jiff::Timestamp::now().as_millisecond() as f64 / 1e3;
        let until = query.until.unwrap_or(u64::MAX).min(now as u64 + 1);
        let (mut samples, last_errors) = admin.services.monitoring.samples();
        samples.retain(|sample| sample.end + window_s > until && sample.start < until);
        let mut sums = Self {
            start: samples.first().map_or(until, |first| first.start),
            end: samples.last().map_or(until, |last| last.end),
            ..Self::default()
        };
        let seconds = (now.min(sums.end as f64) - sums.start as f64).max(1.0);
        for sample in &samples {
            let mut interval = Interval::default();
            for (series, counts) in &sample.counts {
                let sum = match series {
                    Series::Actor(actor) if is_wanted(actor) => row(&mut sums.actors, actor, None),
                    Series::Route(actor, route) if is_wanted(actor) => {
                        interval.failed_requests += counts.errors;
                        row(&mut sums.routes, actor, Some(route))
                    }
                    Series::Call(caller, callee) if is_wanted(caller) || is_wanted(callee) => {
                        row(&mut sums.calls, caller, Some(callee))
                    }
                    Series::Provider(provider) if is_wanted(provider) => {
                        row(&mut sums.providers, provider, None)
                    }
                    Series::Far(actor, provider) if is_wanted(actor) => {
                        row(&mut sums.far, actor, Some(provider))
                    }
                    Series::Push(app) if is_app_wanted(app) => row(&mut sums.push, app, None),
                    _ => continue,
                };
                sum.counts.add(counts);
                sum.rate += counts.calls as f64 / seconds;
                let age = last_errors.get(series).map(|at| at.elapsed().unwrap_or_default());
                sum.last_error_age_ms = age.and_then(|age| age.as_millis().try_into().ok());
                if matches!(
                    (series, query.providers),
                    (Series::Actor(_), false) | (Series::Provider(_), true)
                ) {
                    interval.counts.add(counts);
                }
            }
            if query.history {
                steps(sample, &interval).for_each(|step| sums.add_sample(&step));
            }
        }
        for actor in admin
            .services
            .state
            .load()
            .actors()
            .iter()
            .map(|state| &state.actor)
            .filter(|actor| is_wanted(&actor.info.caller))
        {
            let load = Load {
                in_flight: actor.admission.running().into(),
                queued: actor.admission.waiting().into(),
                instances: actor.instances(),
            };
            row(&mut sums.actors, &actor.info.caller, None).add(&Sum {
                load: Some(load),
                ..Sum::default()
            });
        }
        for (app, connections) in admin.services.deployer.invoker.push.connections() {
            if is_app_wanted(app.as_str()) {
                row(&mut sums.push, app.as_str(), None).connections = Some(connections);
            }
        }
        for sum in sums.actors.values() {
            row(&mut sums.hosts, &admin.status.host_id, None).add(sum);
        }
        for actor in admin
            .services
            .deployer
            .progress()
            .desired
            .actors
            .keys()
            .filter(|actor| is_wanted(actor.as_str()))
        {
            row(&mut sums.actors, actor.as_str(), None)
                .load
                .get_or_insert_default();
        }
        sums
    }

    fn add(&mut self, other: Stats) {
        (self.start, self.end) = (self.start.min(other.start), self.end.max(other.end));
        for (rows, more) in [
            (&mut self.actors, other.actors),
            (&mut self.hosts, other.hosts),
            (&mut self.routes, other.routes),
            (&mut self.calls, other.calls),
            (&mut self.providers, other.providers),
            (&mut self.far, other.far),
            (&mut self.push, other.push),
        ] {
            for one in more {
                let mut counts = Counts {
                    calls: one.calls,
                    errors: one.errors,
                    shed: one.shed,
                    nanos: (one.total_ms * 1e6) as u64,
                    ..Counts::default()
                };
                counts.add_split_buckets(&one.buckets, &one.long_buckets);
                rows.entry((one.name, one.target)).or_default().add(&Sum {
                    counts,
                    rate: one.rate,
                    load: one.load,
                    connections: one.connections,
                    last_error_age_ms: one.last_error_age_ms,
                });
            }
        }
        other.history.iter().for_each(|sample| self.add_sample(sample));
    }

    fn add_sample(&mut self, sample: &StatsSample) {
        let sum = self.history.entry(sample.end).or_default();
        sum.counts.calls = sum.counts.calls.saturating_add(sample.calls);
        sum.counts.errors = sum.counts.errors.saturating_add(sample.errors);
        sum.counts
            .add_split_buckets(&sample.buckets, &sample.long_buckets);
        sum.failed_requests = sum.failed_requests.saturating_add(sample.failed_requests);
    }

    /// Builds the response. Without `limit`, it includes all rows and their buckets, so that another host can merge
    /// them.
    fn finish(self, limit: Option<usize>) -> Stats {
        let mut apps = Rows::new();
        for ((actor, _), sum) in &self.actors {
            row(&mut apps, app_of(actor), None).add(sum);
        }
        let mut omitted = 0;
        let mut list = |rows: Rows| {
            let mut rows: Vec<_> = rows
                .into_iter()
                .map(|(key, sum)| sum.into_row(key, limit.is_none()))
                .collect();
            rows.sort_by_key(|row| std::cmp::Reverse((row.errors, row.calls)));
            omitted += rows.drain(rows.len().min(limit.unwrap_or(usize::MAX))..).count();
            rows
        };
        Stats {
            start: self.start,
            end: self.end,
            apps: list(apps),
            actors: list(self.actors),
            hosts: list(self.hosts),
            routes: list(self.routes),
            calls: list(self.calls),
            providers: list(self.providers),
            far: list(self.far),
            push: list(self.push),
            history: self
                .history
                .into_iter()
                .map(|(end, interval)| interval.into_sample(end))
                .collect(),
            omitted,
            unanswered: Vec::new(),
        }
    }
}

impl Sum {
    fn add(&mut self, other: &Self) {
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
        StatsRow {
            name,
            target,
            total_ms: nanos as f64 / 1e6,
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

fn app_of(name: &str) -> &str {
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
            p50_ms,
            p95_ms,
            p99_ms,
            buckets,
            long_buckets,
        }
    }
}

/// The counts of a sample, spread evenly over its steps.
fn steps(sample: &Sample, sums: &Interval) -> impl Iterator<Item = StatsSample> {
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
            buckets,
            long_buckets,
            ..StatsSample::default()
        }
    })
}
